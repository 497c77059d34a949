import { requireInteger, requireOptions } from '../engine/common/errors.ts';
import { MAX_BROKERS_PER_PROCESS, SYNC_INTERVAL_MS } from '../engine/common/limits.ts';
import type { Processes } from '../engine/common/status-types.ts';
import type { PartitionInfo } from '../engine/common/types.ts';
import type { BrokerHandle } from '../engine/coordinator/broker-handle.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import { isUnderMinIsr } from '../engine/core/replication/min-isr.ts';
import type { ClusterReading, GroupReading } from './cluster-reader.ts';
import { countOf } from './event-log.ts';

/** The result of one health check. */
export interface HealthCheck {
  readonly ok: boolean;
  /** One message per problem. Empty if all is well. */
  readonly problems: readonly string[];
}

export interface Health {
  /** Whether the cluster works at all. If it does not, only a restart helps. */
  readonly live: HealthCheck;
  /** Whether all topics can be written and read. */
  readonly ready: HealthCheck;
  /** Whether everything written more than two seconds ago is synced, so that a power failure would not lose it. */
  readonly durable: HealthCheck;
  /** The host, and the processes that share its data directory. Undefined while there is no host. */
  readonly processes?: Processes | undefined;
}

export interface HealthOptions {
  /** The cluster is not ready with fewer running brokers. Default: 1. */
  readonly brokersMin?: number;
}

export interface ProblemsOptions {
  /**
   * A group is a problem if it has committed nothing for this long, although records are waiting. Default:
   * 300000.
   */
  readonly idleMs?: number;
}

/** With less free space, a disk may fill up before an operator reacts. */
const LOW_DISK_BYTES = 1 << 30;
const IDLE_MS = 300_000;
/** A sync starts after one interval, and may take as long again. */
const MAX_UNSYNCED_MS = 2 * SYNC_INTERVAL_MS;

/** @internal */
export function healthOf(coordinator: Coordinator, isOpen: boolean, options: HealthOptions = {}): Health {
  requireOptions('health options', options, ['brokersMin']);
  const brokersMin = requireInteger('brokersMin', options.brokersMin ?? 1, 1, MAX_BROKERS_PER_PROCESS);
  if (!isOpen) {
    const closed = resultOf(['The cluster is closed.']);
    return { live: closed, ready: closed, durable: closed };
  }
  const brokers = coordinator.brokers.all.map(({ handle }) => handle);
  const running = brokers.filter(({ state }) => state === 'running').length;
  // A fenced broker may resume.
  const isDown = brokers.every(({ hasEnded, state }) => hasEnded || state === 'offline');
  const dead = isDown ? ['No broker runs.'] : [];
  const problems = [...dead];
  if (running < brokersMin)
    problems.push(`${running} of ${brokers.length} brokers run, fewer than ${brokersMin}.`);
  if (!coordinator.hasQuorum)
    problems.push('Too few voters run, so no topic, leader or in-sync replica can change.');
  const leaderless: PartitionInfo[] = [];
  const underMinIsr: PartitionInfo[] = [];
  for (const { partitions, config } of coordinator.topics.values()) {
    for (const info of partitions) {
      if (info.leader === -1) leaderless.push(info);
      else if (isUnderMinIsr(info, config['min.insync.replicas'])) underMinIsr.push(info);
    }
  }
  if (leaderless.length > 1) problems.push(`${countOf(leaderless)} no leader.`);
  if (leaderless.length > 0) problems.push(leaderless[0].unavailable as string);
  if (underMinIsr.length > 0)
    problems.push(
      `${countOf(underMinIsr)} too few in-sync replicas for writes with acks 'all', among them ${nameOf(underMinIsr)}. Start the brokers that are down. If all run, check min.insync.replicas.`,
    );
  return { live: resultOf(dead), ready: resultOf(problems), durable: resultOf(syncProblems(coordinator)) };
}

function syncProblems({ brokers, platform }: Coordinator): string[] {
  return brokers.all.flatMap(({ handle, metrics }) => {
    const unsyncedMs = handle.isAlive ? metrics.unsyncedMs(platform.clock.nowMs()) : 0;
    if (unsyncedMs <= MAX_UNSYNCED_MS) return [];
    return `Broker ${handle.id} has not synced what it wrote ${(unsyncedMs / 1000).toFixed(1)} seconds ago, and a power failure would lose that. Its disk is too slow for the load: write less, use fewer partitions, or use a faster disk.`;
  });
}

/**
 * Describes what needs attention, even if the cluster still works: one message per problem, with what to do.
 *
 * @internal
 */
export function problemsOf(
  coordinator: Coordinator,
  { groups }: Pick<ClusterReading, 'groups'>,
  options: ProblemsOptions = {},
): string[] {
  requireOptions('options', options, ['idleMs']);
  const idleMs = requireInteger('idleMs', options.idleMs ?? IDLE_MS, 0);
  const { brokers, topics } = coordinator;
  const partitions = [...topics.values()].flatMap((topic) => topic.partitions);
  const underReplicated = [...topics.values()].flatMap(({ partitions, config }) =>
    partitions.filter(
      (info) => info.isr.length < info.replicas.length && !isUnderMinIsr(info, config['min.insync.replicas']),
    ),
  );
  // With fewer brokers than replicas, starting brokers would not help.
  const incomplete = partitions.filter(
    ({ missing = 0, adding = [], replicas }) =>
      missing > adding.length && replicas.length < brokers.all.length,
  );
  const problems = [
    ...healthOf(coordinator, true).ready.problems,
    ...brokers.all.flatMap(
      ({ handle }) => brokerProblem(handle, coordinator.lifecycle.isWanted(handle.id)) ?? [],
    ),
    ...diskProblems(coordinator),
    ...syncProblems(coordinator),
    ...groups.flatMap((group) => idleGroupProblem(group, idleMs) ?? []),
  ];
  if (underReplicated.length > 0)
    problems.push(
      `${countOf(underReplicated)} replicas that are not in sync, among them ${nameOf(underReplicated)}. They catch up while their brokers run.`,
    );
  if (incomplete.length > 0)
    problems.push(
      `${countOf(incomplete)} fewer replicas than planned, among them ${nameOf(incomplete)}: brokers were down when the topic was created, and get theirs when they run.`,
    );
  return problems;
}

function diskProblems({ brokers }: Coordinator): string[] {
  const disks = new Map(
    brokers.ids.map((id) => [brokers.diskSpaceOf(id).disk, { id, ...brokers.diskSpaceOf(id) }]),
  );
  return [...disks.values()]
    .filter(({ freeBytes }) => freeBytes < LOW_DISK_BYTES)
    .map(
      ({ id, freeBytes }) =>
        `The disk of broker ${id} has ${Math.floor(freeBytes / 2 ** 20)} MiB left. Free some space, or let topics keep less with retention.bytes: brokers whose disk is full go offline.`,
    );
}

/** Explains why a group makes no progress although it has members. */
function idleGroupProblem({ group, members, partitions }: GroupReading, idleMs: number): string | undefined {
  const stuck = partitions.filter(({ lag, idleMs: sinceMs }) => lag > 0 && sinceMs >= idleMs);
  if (members === 0 || stuck.length === 0) return undefined;
  const [{ topic, partition }] = stuck;
  const records = stuck.reduce((sum, { lag }) => sum + lag, 0);
  const minutes = Math.floor(Math.min(...stuck.map(({ idleMs: sinceMs }) => sinceMs)) / 60_000);
  return `Group '${group}' has committed nothing in ${topic}-${partition} for ${minutes} minutes, and ${records} records wait. Check whether its handler hangs or keeps failing.`;
}

/** Explains why a broker is down, and what to do. Undefined while it is running. */
function brokerProblem({ id, state, error }: BrokerHandle, isWanted: boolean): string | undefined {
  switch (state) {
    case 'running':
      return undefined;
    case 'closed':
      return `Broker ${id} is stopped. Start it with cluster.startBroker(${id}), or remove it with cluster.removeBroker(${id}, { reassign: true }).`;
    case 'failed':
      return `${error} ${isWanted ? 'It restarts automatically.' : `Start it with cluster.startBroker(${id}).`}`;
    default:
      return error ?? `Broker ${id} is ${state}.`;
  }
}

function nameOf([{ topic, partition }]: readonly PartitionInfo[]): string {
  return `${topic}-${partition}`;
}

function resultOf(problems: readonly string[]): HealthCheck {
  return { ok: problems.length === 0, problems };
}
