import { DeadlineHeap } from './deadline-heap.ts';
import { bySequence, type IndexedJob, JOB_STATES, type JobState, Part, type StoredState } from './job.ts';
import { LargeMap } from './large-map.ts';
import { SortedSet } from './sorted-set.ts';
import { compareText, type Task } from './task.ts';

/**
 * A change by filter, such as `cancel({ key })`, works through the jobs in pages. Each page is atomic and cannot be
 * paused, so these limits keep it to a few milliseconds.
 */
export const MAX_CHANGED_PER_PAGE = 100;
const MAX_SCANNED_PER_PAGE = 10_000;
export const MAX_PAGE_BYTES = 1 << 20;

/** Selects the jobs for which `after < job.firstSequence <= last`. */
export type SequenceRange = readonly [after: number, last: number];

export interface JobFilter {
  readonly state?: JobState;
  readonly key?: string;
  readonly name?: string;
}

/**
 * Orders jobs by their arrival, which does not change with their state. The id breaks ties, which occur only if
 * corruption of the log or its repair has brought back a job.
 */
export const byArrival = (one: IndexedJob, other: IndexedJob): number =>
  one.firstSequence - other.firstSequence || compareText(one.id, other.id);

const isRetrying = (job: IndexedJob): boolean => {
  const { state, history } = job;
  const isQueued = state === 'waiting' || state === 'delayed';
  if (history === undefined || !(isQueued || state === 'suspended')) return false;
  return (isQueued && history.failures > 0) || job.part(Part.STEP_ERROR) !== undefined;
};

/**
 * Finds the jobs of a queue by id, arrival, state and deadline. `add` indexes a job by id and arrival, and `link` by
 * state and deadline. A replay of the log does not link jobs: QueueStateMachine links them afterwards.
 */
export class JobIndex {
  readonly #byId = new LargeMap<IndexedJob>();
  readonly #byArrival = new SortedSet(byArrival);
  readonly #byState = Object.fromEntries(
    [...JOB_STATES, 'reserved'].map((state) => [state, new SortedSet(bySequence)]),
  ) as Record<StoredState, SortedSet<IndexedJob>>;
  /**
   * The waiting jobs, ordered by when they began to wait. This can differ from the order in `#byState`, because a
   * running job that is put back keeps its sequence number but gets a new time.
   */
  readonly #waitingByTime = new SortedSet<IndexedJob>(
    (one, other) => one.timeMs - other.timeMs || bySequence(one, other),
  );
  readonly #deadlines = new DeadlineHeap();
  /** The number of jobs that are waiting for a retry, either of the whole job or of one step. */
  retrying = 0;
  /** The sums of `IndexedJob.size` over the linked jobs, by their state. */
  unfinishedSize = 0;
  completedAndCancelledSize = 0;
  failedSize = 0;

  get(id: string): IndexedJob | undefined {
    return this.#byId.get(id);
  }

  /** Indexes a job by id and arrival. Its `firstSequence` must not change while the job is in the index. */
  add(job: IndexedJob): void {
    this.#byId.set(job.id, job);
    this.#byArrival.add(job);
  }

  delete(job: IndexedJob): void {
    this.#byId.delete(job.id);
    this.#byArrival.delete(job);
  }

  /**
   * Indexes a job by state and deadline. Call `unlink` before changing the job's state, sequence number, time, options
   * or failure count, because the indexes depend on these fields.
   */
  link(job: IndexedJob): void {
    this.#byState[job.state].add(job);
    if (isRetrying(job)) this.retrying++;
    this.countSize(job, job.size);
    if (job.state === 'waiting') this.#waitingByTime.add(job);
    const deadlineMs = deadlineOf(job);
    if (deadlineMs !== Number.POSITIVE_INFINITY) this.#deadlines.add(job, deadlineMs);
  }

  unlink(job: IndexedJob): void {
    this.#byState[job.state].delete(job);
    if (isRetrying(job)) this.retrying--;
    this.countSize(job, -job.size);
    if (job.state === 'waiting') this.#waitingByTime.delete(job);
    if (deadlineOf(job) !== Number.POSITIVE_INFINITY) this.#deadlines.delete(job);
  }

  /**
   * Adds `change` to the total size of the jobs in this job's state. The journal also calls this, when it adds or
   * deletes a part of a linked job.
   */
  countSize({ state }: IndexedJob, change: number): void {
    if (state === 'completed' || state === 'cancelled') this.completedAndCancelledSize += change;
    else if (state === 'failed') this.failedSize += change;
    else if (state !== 'reserved') this.unfinishedSize += change;
  }

  /** The jobs in a state, by sequence number. */
  inState(state: StoredState): Pick<SortedSet<IndexedJob>, 'first' | 'size' | 'values'> {
    return this.#byState[state];
  }

  get longestWaiting(): IndexedJob | undefined {
    return this.#waitingByTime.first;
  }

  /** The job with the earliest deadline. */
  get nextDue(): IndexedJob | undefined {
    return this.#deadlines.first;
  }

  /** Iterates over the jobs whose first sequence numbers are above `after`. */
  arrivals(after = -1): Iterable<IndexedJob> {
    return this.#byArrival.values(({ firstSequence }) => firstSequence <= after);
  }

  /**
   * Finds the next jobs for a bulk change such as `cancel({ key })`. Scans the range in order of arrival, and collects
   * the jobs that satisfy `isWanted`. The scan stops early at a limit such as MAX_CHANGED_PER_PAGE. In that case,
   * `next` is the range to pass to the next call.
   */
  page(
    [after, last]: SequenceRange,
    isWanted: (job: IndexedJob) => boolean,
  ): { found: IndexedJob[]; next?: SequenceRange } {
    const found: IndexedJob[] = [];
    let scanned = 0;
    let bytes = 0;
    let end: number | undefined;
    for (const job of this.arrivals(after)) {
      // A range cannot begin between jobs with the same number (see `byArrival`), so they share a page.
      if (job.firstSequence > (end ?? last)) break;
      if (isWanted(job)) {
        found.push(job);
        bytes += job.storedBytes;
      }
      if (
        ++scanned >= MAX_SCANNED_PER_PAGE ||
        found.length >= MAX_CHANGED_PER_PAGE ||
        bytes >= MAX_PAGE_BYTES
      )
        end = job.firstSequence;
    }
    return end === undefined ? { found } : { found, next: [end, last] };
  }

  /**
   * Returns up to `limit` jobs that match the filter. Scans at most `maxScanned` jobs in the order of their sequence
   * numbers, starting above `after`. With `isReversed`, scans downwards, starting below `after`.
   *
   * To continue the search, pass the returned `last` as `after`. If `last` is undefined, no jobs are left.
   */
  *search(
    filter: JobFilter,
    after: number,
    limit: number,
    maxScanned: number,
    isReversed = false,
  ): Task<{ jobs: IndexedJob[]; last: number | undefined }> {
    const direction = isReversed ? -1 : 1;
    const cursors = (filter.state === undefined ? JOB_STATES : [filter.state]).map((each) => {
      const rest = isReversed
        ? this.#byState[each].valuesBefore((job) => job.sequence < after)
        : this.#byState[each].values((job) => job.sequence <= after);
      return { rest, job: rest.next().value };
    });
    const jobs: IndexedJob[] = [];
    let last = after;
    for (let scanned = 0; scanned < maxScanned && jobs.length < limit; scanned++) {
      const cursor = cursors.reduce((one, other) =>
        other.job && (!one.job || direction * bySequence(other.job, one.job) < 0) ? other : one,
      );
      const { job } = cursor;
      if (job === undefined) return { jobs, last: undefined };
      if (matches(filter, job)) jobs.push(job);
      last = job.sequence;
      cursor.job = cursor.rest.next().value;
      yield;
    }
    return { jobs, last };
  }
}

export function matches({ state, key, name }: JobFilter, job: IndexedJob): boolean {
  const { options } = job;
  return (
    (state ?? job.state) === job.state &&
    (key ?? job.key) === job.key &&
    (name ?? options.name) === options.name
  );
}

/**
 * Returns when the job's delay, suspension or id reservation ends. For a waiting job that has `expiresInMs` and has not
 * started yet, returns when the job expires. Returns Infinity if the job has no deadline.
 */
export function deadlineOf(job: IndexedJob): number {
  if (job.state === 'delayed' || job.state === 'suspended' || job.state === 'reserved') return job.timeMs;
  const { expiresInMs } = job.options;
  const expires = expiresInMs > 0 && job.state === 'waiting' && !job.hasStarted;
  return expires ? job.timeMs + expiresInMs : Number.POSITIVE_INFINITY;
}
