// The start of a cluster with its data: brokers open their logs, and leaders are elected from what they
// found.

import { join } from 'node:path';
import type { RecoveryReport } from '../common/status-types.ts';
import type { PartitionInfo } from '../common/types.ts';
import type { BrokerIdentity } from '../core/metadata/commands.ts';
import type { LogEnd, RecoveredReplica } from '../core/metadata/startup-election.ts';
import { partitionDirectory } from '../log/files/file-names.ts';
import type { LeaderAssignment, OpenedReplica, PartitionAssignment } from '../shared/control-messages.ts';
import type { BrokerAvailability } from './broker-availability.ts';
import type { BrokerRegistry } from './broker-registry.ts';
import type { Metadata } from './metadata/metadata.ts';
import type { TopicRegistry } from './topic-registry.ts';

/** How long it may take to commit the start of many thousands of partitions. */
const START_LIMIT_MS = 600_000;

/** What each broker found of its replicas. Maps a broker, and then a partition id, to the replica. */
type Findings = ReadonlyMap<number, ReadonlyMap<number, OpenedReplica>>;

interface Needs {
  readonly metadata: Metadata;
  readonly topics: TopicRegistry;
  readonly brokers: BrokerRegistry;
  readonly availability: BrokerAvailability;
  /** Returns a broker's directory, or '' if it keeps no files. */
  homeOf(broker: number): string;
  /** A broker has repaired its logs of these partitions, so that they match those of the other replicas. */
  opened(broker: number, replicas: readonly OpenedReplica[]): void;
  /** Receives reports of what brokers had to cut from their logs. */
  readonly recovery: RecoveryReport[];
  readonly introductions: readonly BrokerIdentity[];
  /** Whether brokers may have files of an earlier run. */
  readonly hasRunBefore: boolean;
  readonly wasPowerLost: boolean;
}

/** Opens all logs, elects leaders, commits the result, and announces it to the brokers. */
export async function reopenTopics(cluster: Needs): Promise<void> {
  const { metadata, topics, brokers, availability, introductions, recovery, homeOf } = cluster;
  const before = new Map<number, PartitionInfo>();
  const assignments: PartitionAssignment[] = [];
  for (const { topicId, config, partitions } of topics.committed) {
    for (const info of partitions) {
      before.set(info.id, info);
      assignments.push({ info: { ...info, leader: -1 }, config, topicId, isKept: true });
    }
  }
  // Replicas may have moved away shortly before the last run ended.
  for (const { handle } of brokers.alive) {
    const directories = topics.takeDiscarded(handle.id);
    if (directories.size > 0) handle.request({ type: 'discard', directories }).catch(() => undefined);
  }
  // Brokers with files are asked even if there are no topics left: they may have to clean up after deleted
  // ones.
  const findings: Findings =
    before.size === 0 && !cluster.hasRunBefore
      ? new Map()
      : await brokers.assign(assignments, Number.POSITIVE_INFINITY, { areAll: true });
  const { wasPowerLost } = cluster;
  const found = foundIn(findings);
  const command = { type: 'start-cluster', brokers: introductions, found, wasPowerLost } as const;
  const { epochs, leaderless } = await metadata.submit(command, START_LIMIT_MS);
  for (const [id, epoch] of epochs) availability.registered(id, epoch);
  for (const [id, opened] of findings) availability.opened(id, opened.values());
  if (before.size === 0) return;
  for (const id of leaderless) {
    const info = before.get(id) as PartitionInfo;
    // If all logs are in order, the reason lies in the metadata, and Topics explains it.
    if (info.isr.every((broker) => findings.get(broker)?.get(id)?.state === 'online')) continue;
    topics.explain(id, reasonFor(info, findings, homeOf));
  }
  for (const [broker, opened] of findings)
    recovery.push(...reportsOf(broker, opened.values(), before, homeOf(broker)));
  const infos = topics.committed.flatMap(({ partitions }) => partitions);
  // Topics are shown before brokers begin to lead and follow, so that changes from then on are announced.
  for (const { name } of topics.committed) topics.show(name);
  await announce(cluster, infos, findings);
}

/** Maps a partition to the replicas whose logs could be opened. */
function foundIn(findings: Findings): Map<number, RecoveredReplica[]> {
  const found = new Map<number, RecoveredReplica[]>();
  for (const [broker, opened] of findings) {
    for (const { id, state, leo, lastEpoch, hwm } of opened.values()) {
      if (state !== 'online') continue;
      const replica = { broker, leo, lastEpoch, hwm };
      const others = found.get(id);
      if (others === undefined) found.set(id, [replica]);
      else others.push(replica);
    }
  }
  return found;
}

/** Announces the partitions to leaders first, so that followers find them ready. */
async function announce(
  { brokers, opened }: Needs,
  infos: readonly PartitionInfo[],
  findings: Findings,
): Promise<void> {
  const { alive } = brokers;
  await Promise.all(
    alive.map(({ handle }) => {
      const led = infos.filter(({ leader }) => leader === handle.id);
      if (led.length === 0) return undefined;
      const assignments = led.map((info) => leaderAssignmentOf(info, findings));
      return handle.request({ type: 'lead', assignments });
    }),
  );
  const reformed = alive.map(async ({ handle }) => {
    const request = { type: 'reform', partitions: infos } as const;
    opened(handle.id, (await handle.request(request, Number.POSITIVE_INFINITY)) as OpenedReplica[]);
  });
  await Promise.all(reformed);
}

/** Tells a leader where the logs of the other ISR members end. */
function leaderAssignmentOf(info: PartitionInfo, findings: Findings): LeaderAssignment {
  const others = info.isr.filter((broker) => broker !== info.leader);
  return { info, followers: others.map((broker) => findings.get(broker)?.get(info.id) as LogEnd) };
}

/** Says why no replica that was in sync can lead a partition, and what to do. */
export function reasonFor(
  info: PartitionInfo,
  findings: Findings,
  homeOf: (broker: number) => string,
): string {
  const reasons: string[] = [];
  let repair = '';
  for (const broker of info.isr) {
    const opened = findings.get(broker)?.get(info.id);
    reasons.push(`broker ${broker}: ${whyNot(opened)}`);
    if (opened?.state !== 'damaged') continue;
    const path = join(homeOf(broker), partitionDirectory(info.topic, info.partition));
    repair ||= ` Restore the files from a copy, or run \`npx tidemark log repair ${path}\` to see what a repair would drop. Then start again.`;
  }
  const advice = repair === '' ? ' Fix this, and start again.' : repair;
  return `Partition ${info.partition} of '${info.topic}' has no leader, because no replica that was in sync could be opened: ${reasons.join(' ')}${advice}`;
}

function whyNot(opened: OpenedReplica | undefined): string {
  if (opened === undefined) return 'it is not running.';
  // A replica without an error can lead, unless its directory is not the one that was in sync.
  const { error = 'it came back with another directory than the one that was in sync' } = opened;
  return error.replace(/\.?$/, '.');
}

/** Reports what a broker had to cut from its logs. */
export function reportsOf(
  broker: number,
  opened: Iterable<OpenedReplica>,
  infos: ReadonlyMap<number, PartitionInfo>,
  home: string,
): RecoveryReport[] {
  const reports: RecoveryReport[] = [];
  for (const { id, cuts } of opened) {
    const { topic, partition } = infos.get(id) as PartitionInfo;
    for (const cut of cuts) reports.push({ broker, topic, partition, ...cut, file: join(home, cut.file) });
  }
  return reports;
}
