import { requireInteger, requireOptions } from '../engine/common/errors.ts';
import { MAX_BROKERS_PER_PROCESS, SYNC_INTERVAL_MS } from '../engine/common/limits.ts';
import type { Processes } from '../engine/common/status-types.ts';
import type { BrokerHandle } from '../engine/coordinator/broker-handle.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import type { ClusterReading } from './cluster-reader.ts';
import { findProblems, IDLE_MS, type Problem } from './problems.ts';

/** The result of one health check. */
export interface HealthCheck {
  readonly ok: boolean;
  /** One message per problem. Empty if all is well. */
  readonly problems: readonly string[];
}

export interface Health {
  /** Whether the cluster works at all. The check fails if the cluster is closed, or if all brokers are down. */
  readonly live: HealthCheck;
  /**
   * Whether enough brokers and voters run, all partitions are available, and no broker, commit or metadata change has
   * stalled.
   */
  readonly ready: HealthCheck;
  /**
   * Whether the data is safe on disk: all writes older than two seconds are synced, no repair is postponed, and no
   * `.lost` file exists.
   */
  readonly durable: HealthCheck;
  /** The host, and the processes that share its data directory. Undefined while there is no host. */
  readonly processes?: Processes | undefined;
}

export interface HealthOptions {
  /** The minimum number of running brokers for the cluster to count as ready. Default: 1. */
  readonly minBrokers?: number;
}

export interface ProblemsOptions {
  /**
   * How long work may wait before that is reported as a major problem. It applies to waiting jobs, and to records whose
   * consumer has committed nothing in that time. Default: 300000.
   */
  readonly idleMs?: number;
}

/** Less free space than this is reported as a problem, so that an operator can react before the disk is full. */
const LOW_DISK_BYTES = 1 << 30;
/** How long a write may stay unsynced: one interval until its sync starts, and another for the sync itself. */
const MAX_UNSYNCED_MS = 2 * SYNC_INTERVAL_MS;
/**
 * How long a stall may last before it is reported. With the default broker session timeout, a failover takes less time
 * than this, even if all brokers had stopped sending heartbeats.
 */
const MAX_STALL_MS = 5_000;
/** How long the quorum may have too few voters before that is reported. New voters need time to catch up. */
const MAX_QUORUM_GROWTH_MS = 30_000;
/**
 * The hint for a blocked thread or a slow sync. It is not given for a stalled commit, which may be waiting for other
 * brokers instead.
 */
const CHECK_LOAD = 'Check whether the CPU or the disk is overloaded, or the disk hangs.';

/** @internal */
export function healthOf(coordinator: Coordinator, isOpen: boolean, options: HealthOptions = {}): Health {
  requireOptions('health options', options, ['minBrokers'], { brokersMin: 'Use minBrokers.' });
  const minBrokers = requireInteger('minBrokers', options.minBrokers ?? 1, 1, MAX_BROKERS_PER_PROCESS);
  if (!isOpen) {
    const closed = resultOf(['The cluster is closed.']);
    return { live: closed, ready: closed, durable: closed };
  }
  // Stalls and corruption do not fail the liveness check, because restarting the process would fix neither.
  return {
    live: resultOf(livenessProblems(coordinator)),
    ready: resultOf([...outagesOf(coordinator, minBrokers), ...stallProblems(coordinator)]),
    durable: resultOf([...syncProblems(coordinator), ...corruptionProblems(coordinator)]),
  };
}

function livenessProblems({ brokers }: Coordinator): string[] {
  // A fenced broker does not count as down, because it may resume.
  const isDown = brokers.all.every(({ handle }) => handle.hasEnded || handle.state === 'offline');
  return isDown ? ['No broker runs.'] : [];
}

/**
 * Describes what is unavailable because brokers, voters or in-sync replicas are missing.
 *
 * @internal
 */
export function outagesOf(coordinator: Coordinator, minBrokers = 1): string[] {
  const brokers = coordinator.brokers.all;
  const running = brokers.filter(({ handle }) => handle.state === 'running').length;
  const problems = livenessProblems(coordinator);
  if (running < minBrokers)
    problems.push(`${running} of ${brokers.length} brokers run, fewer than ${minBrokers}.`);
  const found = findProblems({ hasQuorum: coordinator.hasQuorum, topics: coordinator.topics.values() });
  return problems.concat(found.flatMap(({ severity, message }) => (severity === 'critical' ? message : [])));
}

/** Describes the threads, commits and metadata changes that have made no progress for more than MAX_STALL_MS. */
function stallProblems({ brokers, platform, metadataWaitMs }: Coordinator): string[] {
  const nowMs = platform.clock.nowMs();
  const problems = brokers.all.flatMap(({ handle, heartbeat, metrics }) => {
    if (!handle.isRunning) return [];
    const silentMs = nowMs - (heartbeat.lastBeatMs(nowMs) ?? nowMs);
    if (silentMs > MAX_STALL_MS)
      return `The thread of broker ${handle.id} has been blocked for ${seconds(silentMs)}. ${CHECK_LOAD}`;
    const stalledMs = metrics.stalledMs(nowMs);
    if (stalledMs <= MAX_STALL_MS) return [];
    return `Writes to broker ${handle.id} have waited for a commit for ${seconds(stalledMs)}. cluster.status() shows which replicas are behind.`;
  });
  if (metadataWaitMs > MAX_STALL_MS)
    problems.push(
      `A change of topics, leaders or in-sync replicas has waited for ${seconds(metadataWaitMs)}. A majority of the voters has to run, reach each other and store it. cluster.status().quorum lists them.`,
    );
  return problems;
}

function corruptionProblems({ brokers }: Coordinator): string[] {
  return brokers.all.flatMap(({ handle }) => handle.storageProblems);
}

function syncProblems({ brokers, platform }: Coordinator): string[] {
  return brokers.all.flatMap(({ handle, metrics }) => {
    const unsyncedMs = handle.isAlive ? metrics.unsyncedMs(platform.clock.nowMs()) : 0;
    if (unsyncedMs <= MAX_UNSYNCED_MS) return [];
    return `Broker ${handle.id} has not synced what it wrote ${seconds(unsyncedMs)} ago, and a power failure would lose that. ${CHECK_LOAD}`;
  });
}

/**
 * Describes what needs attention, even if the cluster still works.
 *
 * @internal
 */
export function problemsOf(
  coordinator: Coordinator,
  { brokers: readings, groups, queues }: Pick<ClusterReading, 'brokers' | 'groups' | 'queues'>,
  options: ProblemsOptions = {},
): Problem[] {
  requireOptions('options', options, ['idleMs']);
  const idleMs = requireInteger('idleMs', options.idleMs ?? IDLE_MS, 0);
  const { brokers, topics, hasQuorum, lifecycle } = coordinator;
  const rated = (severity: Problem['severity'], messages: string[]): Problem[] =>
    messages.map((message) => ({ severity, subject: 'brokers', message }));
  const atRisk = [diskProblems, syncProblems, corruptionProblems, quorumProblems].flatMap((find) =>
    find(coordinator),
  );
  const reported: Problem[] = readings.flatMap(({ measured }) => measured?.problems ?? []);
  for (const topic of new Set(readings.flatMap(({ measured }) => measured?.futureTimestampTopics ?? []))) {
    const message = `A record of '${topic}' has a timestamp in the future, so retention.ms keeps it and all later records of its partition. Check the clock, set retention.bytes, or use admin.deleteRecords().`;
    reported.push(...rated('minor', [message]));
  }
  const facts = {
    found: [...rated('critical', stallProblems(coordinator)), ...rated('major', atRisk), ...reported],
    brokers: brokers.all.map(({ handle }) => ({
      id: handle.id,
      state: handle.state,
      reason: brokerProblem(handle, lifecycle.isWanted(handle.id)),
    })),
    queues: queues.map((counts) => ({ name: counts.topic, counts })),
  };
  return findProblems({ ...facts, hasQuorum, topics: topics.values(), groups }, idleMs);
}

function quorumProblems({ quorum, quorumTooSmallForMs }: Coordinator): string[] {
  if (quorumTooSmallForMs <= MAX_QUORUM_GROWTH_MS) return [];
  return [
    `The metadata quorum has fewer voters than it should (${quorum.voters.join(', ')}), so it survives fewer failures. Start the brokers that are down, and check their disks. cluster.status().quorum.notes lists the voters that have failed.`,
  ];
}

function diskProblems({ brokers }: Coordinator): string[] {
  const disks = new Map(
    brokers.ids.map((id) => [brokers.diskSpaceOf(id).disk, { id, ...brokers.diskSpaceOf(id) }]),
  );
  return [...disks.values()]
    .filter(({ freeBytes, isUnknown }) => !isUnknown && freeBytes < LOW_DISK_BYTES)
    .map(
      ({ id, freeBytes }) =>
        `The disk of broker ${id} has ${Math.floor(freeBytes / 2 ** 20)} MiB left. Free some space, or let topics keep less with retention.bytes: brokers whose disk is full go offline.`,
    );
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

function seconds(milliseconds: number): string {
  return `${(milliseconds / 1000).toFixed(1)} seconds`;
}

function resultOf(problems: readonly string[]): HealthCheck {
  return { ok: problems.length === 0, problems };
}
