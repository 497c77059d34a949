// Starts a cluster from its data: brokers open their logs, and leaders are elected from what they found.

import { join } from 'node:path';
import type { RecoveryReport } from '../common/status-types.ts';
import type { PartitionInfo } from '../common/types.ts';
import type { BrokerIdentity } from '../core/metadata/commands.ts';
import type { MetadataPartition } from '../core/metadata/image.ts';
import { type LogEnd, longestFirst, type RecoveredReplica } from '../core/metadata/startup-election.ts';
import type { RecoveryEvent } from '../log/recovery/recovery-events.ts';
import type { LeaderAssignment, OpenedReplica, PartitionAssignment } from '../shared/control-messages.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { CoordinatorContext } from './context.ts';
import type { TopicRegistry } from './topic-registry.ts';

/** How long it may take to commit the start of many thousands of partitions. */
const START_TIMEOUT_MS = 600_000;

/** The opened replicas, by broker id and then by partition id. */
type OpenedByBroker = ReadonlyMap<number, ReadonlyMap<number, OpenedReplica>>;

interface ClusterStartDeps
  extends Pick<
    CoordinatorContext,
    'metadata' | 'topics' | 'brokers' | 'availability' | 'logDirOf' | 'onLogsOpened'
  > {
  /** Receives reports of what brokers have repaired, cut or lost. */
  readonly recovery: RecoveryReport[];
  readonly identities: readonly BrokerIdentity[];
  /** Whether brokers may have files of an earlier run. */
  readonly hasRunBefore: boolean;
}

/** Opens all logs, elects leaders, commits the result, and announces it to the brokers. */
export async function reopenTopics(deps: ClusterStartDeps): Promise<void> {
  const { metadata, topics, brokers, availability, identities, recovery, logDirOf } = deps;
  const imageBefore = metadata.image;
  const before = new Map<number, PartitionInfo>();
  const assignments: PartitionAssignment[] = [];
  for (const { topicId, config, partitions } of topics.committed) {
    for (const info of partitions) {
      before.set(info.id, info);
      assignments.push({ info: { ...info, leader: -1 }, config, topicId, isExisting: true });
    }
  }
  for (const { handle } of brokers.alive) discardObsolete(handle, topics);
  // Brokers with files get the request even if no topics are left: they may have to clean up after deleted
  // ones.
  const openedByBroker: OpenedByBroker =
    before.size === 0 && !deps.hasRunBefore
      ? new Map()
      : await brokers.assign(assignments, Number.POSITIVE_INFINITY, { isComplete: true });
  const found = onlineReplicas(openedByBroker);
  const command = { type: 'start-cluster', brokers: identities, found } as const;
  const { epochs, leaderless } = await metadata.submit(command, START_TIMEOUT_MS);
  for (const [id, epoch] of epochs) availability.registered(id, epoch);
  for (const [id, opened] of openedByBroker) availability.opened(id, opened.values());
  if (before.size === 0) return;
  for (const id of leaderless) {
    const info = imageBefore.partition(id) as MetadataPartition;
    // If all logs are intact, the reason lies in the metadata, and TopicRegistry explains it.
    if (info.isr.every((broker) => openedByBroker.get(broker)?.get(id)?.state === 'online')) continue;
    topics.setLeaderlessReason(id, leaderlessReason(info, openedByBroker));
  }
  for (const [broker, opened] of openedByBroker)
    for (const { id, events } of opened.values())
      for (const event of events)
        recovery.push(reportOf(event, broker, before.get(id) as PartitionInfo, logDirOf(broker)));
  const infos = topics.committed.flatMap(({ partitions }) => partitions);
  // Topics become visible before brokers start to lead and follow, so that later changes are announced.
  for (const { name } of topics.committed) topics.publish(name);
  await announce(deps, infos, (info) =>
    leaderAssignmentOf(info, before.get(info.id) ?? info, openedByBroker),
  );
}

/**
 * Tells a starting broker to delete the logs of deleted topics, and of replicas that have moved to other brokers. Call
 * this before the broker opens its logs.
 */
export function discardObsolete(handle: BrokerHandle, topics: TopicRegistry): void {
  const logs = topics.obsoleteOn(handle.id);
  if (logs.directories.size + logs.topicIds.size > 0)
    handle.request({ type: 'discard', logs }).catch(() => undefined);
}

/** Maps a partition to the replicas whose logs could be opened. */
function onlineReplicas(openedByBroker: OpenedByBroker): Map<number, RecoveredReplica[]> {
  const found = new Map<number, RecoveredReplica[]>();
  for (const [broker, opened] of openedByBroker) {
    for (const { id, state, leo, lastEpoch, hwm, logStart, committed } of opened.values()) {
      if (state !== 'online') continue;
      const replica = { broker, leo, lastEpoch, hwm, logStart, committed };
      const others = found.get(id);
      if (others === undefined) found.set(id, [replica]);
      else others.push(replica);
    }
  }
  return found;
}

/** Announces the partitions to leaders first, so that followers find them ready. */
async function announce(
  { brokers, onLogsOpened }: ClusterStartDeps,
  infos: readonly PartitionInfo[],
  assignmentOf: (info: PartitionInfo) => LeaderAssignment,
): Promise<void> {
  const { alive } = brokers;
  await Promise.all(
    alive.map(({ handle }) => {
      const led = infos.filter(({ leader }) => leader === handle.id);
      if (led.length === 0) return undefined;
      return handle.request({ type: 'lead', assignments: led.map(assignmentOf) });
    }),
  );
  const updated = alive.map(async ({ handle }) => {
    const request = { type: 'leader-and-isr', partitions: infos } as const;
    onLogsOpened(handle.id, await handle.request(request, Number.POSITIVE_INFINITY));
  });
  await Promise.all(updated);
}

/** Returns what a partition's leader needs to know about the other replicas' logs, such as where they end. */
function leaderAssignmentOf(
  info: PartitionInfo,
  before: PartitionInfo,
  openedByBroker: OpenedByBroker,
): LeaderAssignment {
  const others = info.isr.filter((broker) => broker !== info.leader);
  const openedOn = (broker: number): OpenedReplica | undefined => openedByBroker.get(broker)?.get(info.id);
  const all = info.replicas.flatMap((broker) => openedOn(broker) ?? []);
  const firstUnusedOffset = Math.max(...all.map((opened) => opened.firstUnusedOffset ?? 0));
  // A leader from outside the ISR may have missed deletions of records, so it adopts the highest log start of the
  // replicas. Logs that are longer than the leader's do not count: such a log may have copied records to its end before
  // deleting the originals, and the leader lacks the copies.
  const shorter = all.filter((opened) => longestFirst(openedOn(info.leader) as LogEnd, opened) <= 0);
  const logStart = before.isr.includes(info.leader)
    ? 0
    : Math.max(...shorter.map((opened) => opened.logStart));
  return { info, followers: others.map((broker) => openedOn(broker) as LogEnd), firstUnusedOffset, logStart };
}

/** Explains why no in-sync replica can lead a partition, and what to do. */
export function leaderlessReason(info: MetadataPartition, openedByBroker: OpenedByBroker): string {
  const reasons = info.isr.map(
    (broker) => `broker ${broker}: ${openFailureReason(openedByBroker.get(broker)?.get(info.id))}`,
  );
  return `Partition ${info.partition} of '${info.topic}' has no leader, because no replica that was in sync could be opened: ${reasons.join(' ')} Fix this, and start again.`;
}

function openFailureReason(opened: OpenedReplica | undefined): string {
  if (opened === undefined) return 'it is not running.';
  // If the log opened without an error and still cannot lead, the broker's directory must have been replaced.
  const { error = 'it came back with another directory than the one that was in sync' } = opened;
  return error.replace(/\.?$/, '.');
}

export function reportOf(
  event: RecoveryEvent,
  broker: number,
  { topic, partition }: Pick<PartitionInfo, 'topic' | 'partition'>,
  logDir: string,
): RecoveryReport {
  const paths = { file: join(logDir, event.file), savedTo: event.savedTo && join(logDir, event.savedTo) };
  return { broker, topic, partition, ...event, ...paths };
}
