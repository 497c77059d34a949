import { bySequence, type IndexedJob, isFinished, type Journal } from './job.ts';
import { LargeMap } from './large-map.ts';
import type { Limits, QueueSettings } from './settings.ts';
import { SortedSet } from './sorted-set.ts';

/** A record that a job has started. It counts against a rate limit until `untilMs`. */
export interface RateLimitRecord {
  readonly sequence: number;
  readonly untilMs: number;
  /** The key whose `limit.perKey.rate` this start counts against. Undefined if it counts against `limit.rate`. */
  readonly key: string | undefined;
}

/**
 * Returns the name of the journal record for a start. The key is in the name, not in the JSON value, because
 * `JSON.parse` interns short strings. With a million keys, V8 would pause for 100 ms to rehash its string table while
 * the queue loads.
 */
export function nameOfStart({ sequence, key }: RateLimitRecord): string {
  return key === undefined ? `start ${sequence}` : `start ${sequence} ${key}`;
}

export const isNameOfStart = (name: string): boolean => name.startsWith('start ');

export function startOfName(name: string, untilMs: number): RateLimitRecord {
  const [, sequence, key] = /^start (\d+)(?: (.*))?$/s.exec(name) as RegExpExecArray;
  return { sequence: Number(sequence), key, untilMs };
}

/**
 * The setting that keeps a waiting job from starting, if any. For 'orderBy', `behind` is the id of the job that is
 * first in line for the same key.
 */
export interface Obstacle {
  readonly setting?: 'orderBy' | `limit.${'' | 'perKey.'}${keyof Limits}`;
  readonly behind?: string | undefined;
}

interface Usage {
  running: number;
  /** How many jobs have started within the last period of the rate limit. */
  starts: number;
}

/**
 * A line of jobs, of which only the first can start. With `orderBy: 'key'` or `limit.perKey`, each key has its own
 * lane. All other jobs share one common lane.
 */
class Lane implements Usage {
  readonly key: string | undefined;
  readonly jobs: SortedSet<IndexedJob>;
  running = 0;
  starts = 0;
  /** The lane's position in the round robin among keys. When one of its jobs starts, the lane moves to the back. */
  turn: number;
  /** Whether the lane is in the scheduler's `#ready` set, which means that its first job may start. */
  isReady = false;
  /** Ready lanes are served by highest `priority`, and then by lowest `rank`. */
  priority = 0;
  rank = 0;

  constructor(key: string | undefined, compare: typeof bySequence, turn: number) {
    this.key = key;
    this.jobs = new SortedSet(compare);
    this.turn = turn;
  }
}

const byPriority = (one: IndexedJob, other: IndexedJob): number =>
  other.options.priority - one.options.priority || one.sequence - other.sequence;
const byRank = (one: Lane, other: Lane): number => other.priority - one.priority || one.rank - other.rank;

/**
 * Decides which job starts next, based on priorities, key order, limits and the round robin among keys. Its settings
 * are fixed: when `orderBy` or `limit` changes, the state machine builds a new Scheduler.
 */
export class Scheduler {
  readonly #limit: QueueSettings['limit'];
  readonly #isOrdered: boolean;
  readonly #takesTurns: boolean;
  readonly #total: Usage = { running: 0, starts: 0 };
  readonly #lanes = new LargeMap<Lane>();
  /**
   * The lane for all jobs to which no per-key rule applies, which is usually most jobs. It is never added to `#ready`,
   * to save the cost of updating that set for each job.
   */
  readonly #common = new Lane(undefined, byPriority, 0);
  readonly #ready = new SortedSet(byRank);
  readonly starts = new SortedSet<RateLimitRecord>(
    (one, other) => one.untilMs - other.untilMs || one.sequence - other.sequence,
  );
  #turns = 0;

  constructor({ orderBy, limit }: QueueSettings) {
    this.#limit = limit;
    this.#isOrdered = orderBy === 'key';
    this.#takesTurns = limit.perKey !== null;
  }

  get next(): IndexedJob | undefined {
    if (reached(this.#limit, this.#total)) return undefined;
    const lane = this.#ready.first;
    const common = this.#common;
    return (lane === undefined || (common.jobs.size > 0 && byRank(common, lane) < 0) ? common : lane).jobs
      .first;
  }

  /** How many of `starts` count against `limit.perKey.rate`, rather than against `limit.rate`. */
  get perKeyStarts(): number {
    return this.starts.size - this.#total.starts;
  }

  obstacleOf(job: IndexedJob): Obstacle {
    const lane = job.key === undefined ? undefined : this.#lanes.get(job.key);
    const first = lane?.jobs.first;
    if (lane !== undefined && this.#isOrdered && (first !== job || lane.running > 0))
      return { setting: 'orderBy', behind: first === job ? undefined : first?.id };
    const [ofKey, ofAll] = [lane && reached(this.#limit.perKey, lane), reached(this.#limit, this.#total)];
    return { setting: ofKey ? `limit.perKey.${ofKey}` : ofAll && `limit.${ofAll}` };
  }

  /** Whether the job keeps its place until it has finished, so that later jobs of its key wait for it. */
  keepsPlace(job: IndexedJob): boolean {
    return this.#isOrdered && job.key !== undefined && job.hasStarted;
  }

  /**
   * Adds a job to its lane, if it belongs in one. Call `delete` before changing a job's state, and `add` afterwards.
   */
  add(job: IndexedJob): void {
    const lane = this.#laneOf(job);
    if (lane === undefined) return;
    lane.jobs.add(job);
    this.#update(lane);
  }

  delete(job: IndexedJob): void {
    const lane = this.#laneOf(job);
    if (lane === undefined) return;
    lane.jobs.delete(job);
    this.#update(lane);
  }

  /** Updates the counts of running handlers. `change` is 1 when a lease begins, and -1 when it ends. */
  countRunning(key: string | undefined, change: 1 | -1): void {
    this.#total.running += change;
    if (!this.#isOrdered && !this.#takesTurns) return;
    const lane = this.#laneOfKey(key) ?? this.#common;
    lane.running += change;
    if (change === 1) lane.turn = ++this.#turns;
    this.#update(lane);
  }

  addStart(start: RateLimitRecord): void {
    this.starts.add(start);
    this.#countStart(start, 1);
  }

  /**
   * When a job starts, it counts against a rate limit for one period. This method deletes one record whose period
   * is over, which makes room for another job. Returns false if there is no such record.
   */
  expireStart(nowMs: number, journal: Journal): boolean {
    const start = this.starts.first;
    if (start === undefined || start.untilMs > nowMs) return false;
    this.starts.delete(start);
    this.#countStart(start, -1);
    journal.expire(nameOfStart(start));
    return true;
  }

  #countStart({ key }: RateLimitRecord, change: 1 | -1): void {
    if (key === undefined) this.#total.starts += change;
    const lane = this.#laneOfKey(key);
    if (lane === undefined) return;
    lane.starts += change;
    this.#update(lane);
  }

  /** Returns the lane in which the job belongs. Only waiting jobs and jobs that keep their place have a lane. */
  #laneOf(job: IndexedJob): Lane | undefined {
    const { state } = job;
    if (state !== 'waiting' && (isFinished(state) || !this.keepsPlace(job))) return undefined;
    return this.#laneOfKey(job.key) ?? this.#common;
  }

  #laneOfKey(key: string | undefined): Lane | undefined {
    if (key === undefined || (!this.#isOrdered && !this.#takesTurns)) return undefined;
    let lane = this.#lanes.get(key);
    if (lane === undefined) {
      lane = new Lane(key, this.#isOrdered ? bySequence : byPriority, ++this.#turns);
      this.#lanes.set(key, lane);
    }
    return lane;
  }

  /** Recomputes whether a lane's first job may start, after the lane has changed. Deletes the lane if it is unused. */
  #update(lane: Lane): void {
    if (lane.isReady) this.#ready.delete(lane);
    lane.isReady = false;
    const { key } = lane;
    const job = lane.jobs.first;
    if (job === undefined && key !== undefined && lane.running + lane.starts === 0) this.#lanes.delete(key);
    if (job?.state !== 'waiting') return;
    if (key !== undefined && (reached(this.#limit.perKey, lane) || (this.#isOrdered && lane.running > 0)))
      return;
    lane.priority = job.options.priority;
    lane.rank = this.#takesTurns ? lane.turn : job.sequence;
    if (lane === this.#common) return;
    lane.isReady = true;
    this.#ready.add(lane);
  }
}

/** Returns which limit has been reached, or undefined if another job may start. */
function reached(limits: Limits | null, usage: Usage): keyof Limits | undefined {
  if (limits === null) return undefined;
  if (limits.running !== null && usage.running >= limits.running) return 'running';
  return limits.rate !== null && usage.starts >= limits.rate.jobs ? 'rate' : undefined;
}
