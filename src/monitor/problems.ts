// Decides what needs attention. problems(), the console and `tidemark status` all call findProblems(), each with the
// facts that are available to it.

import type { TopicConfig } from '../engine/common/config.ts';
import type { TidemarkError } from '../engine/common/errors.ts';
import type { PartitionInfo } from '../engine/common/types.ts';
import { isUnderMinIsr } from '../engine/core/replication/min-isr.ts';
import type { JobState } from '../queue/core/job.ts';
import type { QueueCounts } from '../queue/protocol/requests.ts';
import type { GroupReading } from './cluster-reader.ts';
import { countOf } from './event-log.ts';

/** Something that needs attention. */
export interface Problem {
  /**
   * - 'critical': something is down.
   * - 'major': work is delayed, or data is at risk.
   * - 'minor': worth checking, but does not fail any health check.
   */
  readonly severity: 'critical' | 'major' | 'minor';
  readonly message: string;
  readonly subject: 'brokers' | 'replication' | 'groups' | 'queues';
  /** The name of the affected group or queue, if any. */
  readonly name?: string;
  /** The state of the affected jobs, if any. */
  readonly state?: JobState;
}

type Add = (severity: Problem['severity'], message: string, fields?: Pick<Problem, 'name' | 'state'>) => void;
type Partition = Pick<PartitionInfo, 'leader' | 'replicas' | 'isr' | 'adding' | 'missing' | 'unavailable'>;

/** A queue's counts, or the error from reading them. `isGrowing` says whether the queue's backlog is growing. */
export type QueueFacts = { readonly name: string } & (
  | { readonly counts: QueueCounts; readonly isGrowing?: boolean }
  | { readonly error: TidemarkError }
);

export interface Facts {
  /** Problems that are already known, such as those with disks and threads, which only the host can detect. */
  readonly found?: readonly Problem[];
  /** `reason` is the message to report if the broker is not running. */
  readonly brokers?: readonly { readonly id: number; readonly state: string; readonly reason?: string }[];
  readonly hasQuorum?: boolean;
  readonly topics?: Iterable<{
    readonly name: string;
    readonly partitions: readonly Partition[];
    readonly config?: Pick<TopicConfig, 'min.insync.replicas'>;
  }>;
  readonly groups?: readonly GroupReading[];
  readonly growingLags?: readonly { readonly group: string; readonly lag: number }[];
  readonly queues?: readonly QueueFacts[];
}

export const IDLE_MS = 300_000;
/** A job that has waited this long is reported as a problem. The problem is major once the wait reaches `idleMs`. */
const LONG_WAIT_MS = 60_000;
const SEVERITIES = ['critical', 'major', 'minor'] as const;

export const isSerious = ({ severity }: Problem): boolean => severity !== 'minor';

/**
 * Returns the problems, most severe first. Within a severity, problems of brokers and replication come first, because
 * they may be the cause of problems with groups and queues.
 */
export function findProblems(facts: Facts, idleMs = IDLE_MS): Problem[] {
  const problems = [...(facts.found ?? [])];
  const about =
    (subject: Problem['subject']): Add =>
    (severity, message, fields) =>
      problems.push({ severity, message, subject, ...fields });
  checkBrokers(facts, about('brokers'));
  checkPartitions(facts, about('replication'));
  checkGroups(facts, idleMs, about('groups'));
  checkQueues(facts, idleMs, about('queues'));
  return SEVERITIES.flatMap((each) => problems.filter(({ severity }) => severity === each));
}

function checkBrokers({ brokers = [], hasQuorum = true }: Facts, add: Add): void {
  if (!hasQuorum) add('critical', 'Too few voters run, so no topic, leader or in-sync replica can change.');
  for (const { id, state, reason } of brokers)
    if (state !== 'running') add('critical', reason ?? `Broker ${id} is not running.`);
}

function checkPartitions({ topics = [], brokers = [] }: Facts, add: Add): void {
  const [leaderless, rejecting, behind, incomplete]: string[][] = [[], [], [], []];
  let reason: string | undefined;
  for (const { name: topic, partitions, config } of topics)
    for (const [index, partition] of partitions.entries()) {
      const { leader, replicas, isr, adding = [], missing = 0 } = partition;
      const name = `${topic}-${index}`;
      reason ??= partition.unavailable;
      if (leader === -1) leaderless.push(name);
      else if (config && isUnderMinIsr(partition, config['min.insync.replicas'])) rejecting.push(name);
      // A replica that a reassignment is still adding is expected to be out of sync. It counts as a problem only if the
      // partition has fewer replicas than planned.
      else if (replicas.some((id) => !isr.includes(id) && (missing > 0 || !adding.includes(id))))
        behind.push(name);
      // Report missing replicas only if the cluster has another broker that could hold one.
      if (missing > adding.length && replicas.length < brokers.length) incomplete.push(name);
    }
  const report = (severity: Problem['severity'], names: string[], what: string, hint: string) =>
    names.length > 0 && add(severity, `${countOf(names)} ${what}, among them ${names[0]}. ${hint}`);
  const start = 'Start the brokers that are down.';
  const check = `${start} If all run, check min.insync.replicas.`;
  report('critical', leaderless, 'no leader', reason ?? start);
  report('critical', rejecting, "too few in-sync replicas for writes with acks 'all'", check);
  report('major', behind, 'replicas that are not in sync', 'They catch up while their brokers run.');
  report(
    'major',
    incomplete,
    'fewer replicas than planned',
    'Brokers that were down get theirs when they run.',
  );
}

function checkGroups({ groups = [], growingLags = [] }: Facts, idleMs: number, add: Add): void {
  for (const { group: name, partitions } of groups) {
    const stuck = partitions.filter((each) => each.idleMs > idleMs);
    if (stuck.length === 0) continue;
    const records = stuck.reduce((sum, { lag }) => sum + lag, 0);
    const idle = minutes(Math.min(...stuck.map((each) => each.idleMs)));
    const message = `Group '${name}' has committed nothing in ${stuck[0].topic}-${stuck[0].partition} for ${idle}, and ${records} records wait. Check whether its handler hangs or keeps failing.`;
    add('major', message, { name });
  }
  for (const { group: name, lag } of growingLags)
    add('major', `The lag of the group ${name} is growing: ${plural(lag, 'record')}.`, { name });
}

function checkQueues({ queues = [] }: Facts, idleMs: number, add: Add): void {
  // Report all unreadable queues as one problem, because they usually share the server that is down.
  const [unread, ...others] = queues.filter((queue) => 'error' in queue);
  const more = others.length === 0 ? '' : ` and ${plural(others.length, 'other queue')}`;
  if (unread)
    add('critical', `${unread.name}${more} cannot be read. ${unread.error.message}`, { name: unread.name });
  for (const { name, counts, isGrowing } of queues.filter((queue) => 'counts' in queue)) {
    const { waiting, failed, retrying = 0, heldDeadLetters: held, oldestWaitingMs: waitedMs } = counts;
    const has = (text: string, state: JobState, isMajor = false) =>
      add(isMajor ? 'major' : 'minor', `${name} ${text}.`, { name, state });
    const jobs = plural(waiting, 'waiting job');
    // A queue is routinely paused, or without workers during a deployment. That is major only if jobs wait too long.
    const isLate = waitedMs >= idleMs;
    if (waiting > 0 && counts.isPaused) has(`is paused, with ${jobs}`, 'waiting', isLate);
    else if (waiting > 0 && counts.workers === 0) has(`has no workers for its ${jobs}`, 'waiting', isLate);
    else if (isGrowing) has(`has a growing backlog of ${jobs}`, 'waiting', true);
    else if (waiting > 0 && (isLate || waitedMs >= LONG_WAIT_MS))
      has(`has ${jobs}, and the oldest has waited for ${minutes(waitedMs)}`, 'waiting', isLate);
    if (failed > 0) has(`has ${plural(failed, 'failed job')}`, 'failed');
    const next = counts.delayed > 0 ? 'delayed' : counts.suspended > 0 ? 'suspended' : 'waiting';
    if (retrying > 0) has(`has at least ${plural(retrying, 'job')} with a failed attempt`, next);
    if (counts.hasStuckDeadLetters)
      has(`holds ${plural(held, 'dead letter')}. Check its deadLetter queue`, 'failed');
  }
}

const plural = (count: number, noun: string): string =>
  `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`;

const minutes = (ms: number): string => plural(Math.floor(ms / 60_000), 'minute');
