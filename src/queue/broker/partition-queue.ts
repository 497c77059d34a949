import type { BrokerHost } from '../../engine/broker/broker-host.ts';
import { readVerified } from '../../engine/broker/storage/corrupt-segments.ts';
import { isQueue } from '../../engine/common/config.ts';
import type { ErrorCode } from '../../engine/common/errors.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS, MAX_READ_BYTES, TICK_INTERVAL_MS } from '../../engine/common/limits.ts';
import type { SteadyClock } from '../../engine/common/wall-time.ts';
import type { Replica, WaitingRead } from '../../engine/core/replication/replica.ts';
import {
  batchBytes,
  isControl,
  isJobCopies,
  isTransactional,
  matchesCrc,
  nextOffset,
  readAttributes,
} from '../../engine/log/batch/record-batch.ts';
import { type JobChange, JobQueue } from '../core/job-queue.ts';
import type { Holder, JobSpan, JobState } from '../core/job-spans.ts';
import { BegunJobs, MinuteCount } from '../core/rates.ts';
import { type SentId, SentIds } from '../core/sent-ids.ts';
import { outcomeOf, type Settlement } from '../core/settlement.ts';
import { applyChanges, type Changes, encodeChanges } from './change-records.ts';
import { addJobs, type Capacity, JobReader } from './job-batches.ts';
import { copyJobs, endOfOldPart, isWorthDeleting, jobsToMove } from './old-jobs.ts';
import type {
  FoundJob,
  JobListing,
  JobRange,
  JobRequest,
  ListedJobs,
  PartitionJobs,
  QueueActivity,
} from './queue-host.ts';
import { TransactionJobs } from './transaction-jobs.ts';

/** How many dedupe ids are logged again at a time. */
const MAX_IDS_MOVED = 2_000;
/** How many jobs a worker skips in one attempt, because other jobs with their keys are running. */
const MAX_PARKED = 1_000;
/** After this time without a tick, the broker counts as stalled. */
const STALL_MS = 2 * TICK_INTERVAL_MS;

/** What the queue of a partition needs from its coordinator. */
export interface PartitionQueueHost {
  readonly broker: BrokerHost;
  /** Whether a worker has ended together with its process. */
  isGone(host: string): boolean;
  /** Appends batches to the partition's log. Calls `done` once they are committed. */
  append(queue: PartitionQueue, batches: readonly Uint8Array[], done: (error: ErrorCode) => void): void;
  /** There may be something new for the workers that wait for this queue. */
  changed(queue: PartitionQueue): void;
}

/** The jobs of one partition, for as long as this broker leads it in one epoch. */
export class PartitionQueue {
  readonly replica: Replica;
  /** Retries the requests of workers that found no job. Called when there may be one. */
  readonly waiting = new Set<() => void>();
  /** Requests that wait until the queue has found all jobs that existed when they arrived. */
  readonly early: (() => void)[] = [];
  readonly #host: PartitionQueueHost;
  readonly #clock: SteadyClock;
  readonly #epoch: number;
  readonly #jobs = new JobQueue();
  readonly #ids = new SentIds();
  readonly #transactions: TransactionJobs;
  /** Counts what workers have reported since this broker became the leader. */
  readonly #done = new MinuteCount();
  readonly #failed = new MinuteCount();
  readonly #begun = new BegunJobs();
  readonly #reader: JobReader;
  /**
   * The offset after the batches that were read. The jobs of a transaction become known when its marker is
   * read.
   */
  #scanned: number;
  #state: 'loading' | 'active' | 'failed' = 'loading';
  /** Why the log could not be read. */
  #error: ErrorCode = 'NONE';
  /** When the log ended at `knownAt`, all jobs before `offset` were done. */
  #doneBefore = { offset: 0, knownAt: 0 };
  #isDeleting = false;
  /** When the broker was last seen to run. */
  #ranAtMs = 0;
  /** Whether the queue was paused at the last freeSpace(). */
  #wasPaused = false;
  /** A pending read that ends when more of the log is committed. */
  #expected: WaitingRead | undefined;

  constructor(host: PartitionQueueHost, replica: Replica) {
    this.#host = host;
    this.#clock = host.broker.steadyClock;
    this.#transactions = new TransactionJobs(this.#jobs, this.#ids, this.#clock);
    this.replica = replica;
    this.#epoch = replica.info.epoch;
    this.#reader = new JobReader(host.broker, replica);
    this.#scanned = replica.log.logStart;
    void this.#load();
  }

  get isLoading(): boolean {
    return this.#state === 'loading';
  }

  get error(): ErrorCode {
    return this.#error;
  }

  /** False once another broker may lead the partition, or the log could not be read. */
  get isCurrent(): boolean {
    return this.#state !== 'failed' && this.replica.leadsIn(this.#epoch);
  }

  /** The offset after the last job that was found. */
  get knownTo(): number {
    return this.#scanned;
  }

  /** The time at which the next delay, lease or limit period ends, if a worker waits for it. */
  get dueMs(): number {
    if (this.#state !== 'active' || this.waiting.size === 0) return Number.POSITIVE_INFINITY;
    return Math.min(this.#jobs.dueMs, this.#begun.dueMs);
  }

  /** Returns the priority of the next job, or -1 if none is available. Scans for new jobs first. */
  nextPriority(): number {
    if (this.#state !== 'active') return -1;
    this.#scanCommitted();
    this.#deduplicate();
    this.#tick();
    return this.#isPaused ? -1 : (this.#jobs.next?.priority ?? -1);
  }

  /** How many jobs are held by workers. */
  get running(): number {
    return this.#jobs.counts.running;
  }

  get #isPaused(): boolean {
    return this.replica.config['queue.paused'] === 'true';
  }

  /**
   * Gives jobs to a worker. If there are any, `done` is called once that is committed. The worker must not
   * get them earlier.
   */
  take(
    { holder, maxAttempts, byKey, limit }: Pick<JobRequest, 'holder' | 'maxAttempts' | 'byKey' | 'limit'>,
    capacity: Capacity,
    done: (error: ErrorCode) => void,
  ): PartitionJobs {
    const { partition } = this.replica.info;
    const changes: JobChange[] = [];
    const jobs: JobRange[] = [];
    const records: Uint8Array[] = [];
    const change = (each: JobChange): void => {
      changes.push(each);
      this.#jobs.change(each, each.state === 'running' ? holder : undefined);
    };
    const nowMs = this.#clock.nowMs();
    const untilMs = nowMs + holder.leaseMs;
    // Another partition may use the capacity that the rate limit leaves over.
    const heldBack =
      limit === undefined ? 0 : Math.max(0, capacity.jobs - this.#begun.capacity(limit, nowMs));
    capacity.jobs -= heldBack;
    let error: ErrorCode = this.replica.hasMinIsr ? 'NONE' : 'NOT_ENOUGH_REPLICAS';
    const keyOf = (offset: number): number | undefined => this.#reader.keyOf(offset);
    let parked = 0;
    try {
      if (byKey) this.#jobs.orderByKey(keyOf);
      while (error === 'NONE' && capacity.jobs > 0 && parked < MAX_PARKED) {
        const span = this.#jobs.next;
        if (span === undefined) break;
        const { from, attempts } = span;
        if (attempts >= (span.maxAttempts || maxAttempts)) {
          change({ from, to: span.to, state: 'dead', attempts, untilMs: 0, reason: span.reason });
          continue;
        }
        const firstId = from + span.idShift;
        const end = this.#jobs.admit(span, Math.min(span.to, from + capacity.jobs), keyOf);
        if (end === from) {
          parked++;
          continue;
        }
        const to = this.#reader.read(from, end, capacity, records);
        if (to === from) break;
        change({ from, to, state: 'running', attempts: attempts + 1, untilMs });
        jobs.push({ from, to, firstId, attempts: attempts + 1 });
        this.#begun.add(to - from);
      }
    } catch (cause) {
      // The jobs that were read before the error are valid.
      error = this.#host.broker.handleReadError(this.replica, cause);
    }
    capacity.jobs += heldBack;
    if (changes.length > 0) this.#log({ jobs: changes, holder }, jobs.length > 0 ? done : undefined);
    if (parked === MAX_PARKED) this.#host.changed(this);
    return { partition, error: jobs.length > 0 ? 'NONE' : error, jobs, records };
  }

  settle(
    worker: string,
    settlements: readonly Settlement[],
    respond: (error: ErrorCode, errors: readonly ErrorCode[]) => void,
  ): void {
    if (!this.replica.hasMinIsr) {
      respond('NOT_ENOUGH_REPLICAS', []);
      return;
    }
    const nowMs = this.#clock.nowMs();
    this.#tick();
    const changes: JobChange[] = [];
    const ids: SentId[] = [];
    let extended: Holder | undefined;
    const errors = settlements.map((settlement): ErrorCode => {
      const { from, to, attempts, outcome } = settlement;
      if (outcome === undefined) return 'INVALID_ARGUMENT';
      const wasDead = this.#jobs.since(from)?.state === 'dead';
      const isHeld =
        this.#jobs.isHeld(from, to, worker, attempts) ||
        this.#jobs.holdAgain(from, to, worker, attempts, nowMs);
      if (!isHeld) return 'INVALID_RECORD_STATE';
      const span = this.#jobs.since(from) as JobSpan;
      const holder = worker === '' ? undefined : span.holder;
      const change = outcomeOf(settlement, nowMs, span);
      if (change === undefined) return 'INVALID_RECORD_STATE';
      if (outcome === 'remove') ids.push(...this.#ids.free(from + span.idShift, to + span.idShift));
      if (holder !== undefined && outcome === 'done') this.#done.add(nowMs, to - from);
      if (holder !== undefined && (outcome === 'retry' || outcome === 'reject'))
        this.#failed.add(nowMs, to - from);
      // A new leader renews the lease of each running job anyway. So an extension is only logged if it is
      // longer than the lease, or makes a dead letter run again.
      const mustLog =
        holder !== undefined &&
        change.state === 'running' &&
        (wasDead || settlement.delayMs > holder.leaseMs);
      if (mustLog) {
        const leaseMs = Math.max(settlement.delayMs, holder.leaseMs, extended?.leaseMs ?? 0);
        extended = { ...holder, leaseMs };
      }
      if (mustLog || change.state !== 'running') changes.push(change);
      this.#jobs.change(change, change.state === 'running' ? (mustLog ? extended : holder) : undefined);
      return 'NONE';
    });
    if (changes.length === 0) respond('NONE', errors);
    else
      this.#log({ jobs: changes, holder: extended, ids }, (error) =>
        respond(error, error === 'NONE' ? errors : []),
      );
    // The end of a job may also allow the next job with its key to begin.
    if (this.waiting.size > 0) this.#host.changed(this);
  }

  list(
    state: JobState,
    fromOffset: number,
    capacity: Capacity,
    dedupeIds: readonly string[] = [],
  ): JobListing {
    const jobs: ListedJobs[] = [];
    const records: Uint8Array[] = [];
    let error = this.isCurrent || this.#error !== 'NONE' ? this.#error : 'NOT_LEADER_OR_FOLLOWER';
    let activity: QueueActivity | undefined;
    try {
      if (capacity.jobs === 0) activity = this.#activity();
      for (let span = this.#jobs.since(fromOffset); span !== undefined && capacity.jobs > 0; ) {
        if (span.state === state) {
          const { attempts, holder, idShift, priority } = span;
          const untilMs = this.#clock.toWall(span.untilMs);
          const from = Math.max(span.from, fromOffset);
          const to = this.#reader.read(from, span.to, capacity, records);
          if (to === from) break;
          const worker = state === 'running' ? (holder?.worker ?? '') : '';
          const unsettled = `It was begun ${attempts} times, and its worker never settled it.`;
          const reason = span.reason ?? (state === 'dead' ? unsettled : undefined);
          jobs.push({ from, to, firstId: from + idShift, attempts, untilMs, worker, reason, priority });
        }
        span = this.#jobs.since(span.to);
      }
    } catch (cause) {
      error = this.#host.broker.handleReadError(this.replica, cause);
    }
    const counts = { ...this.#jobs.counts };
    const firstIds = dedupeIds.map((id) => this.#ids.jobOf(id));
    return { partition: this.replica.info.partition, error, jobs, records, counts, activity, firstIds };
  }

  find(id: number, capacity: Capacity): FoundJob {
    const found = this.#jobs.find(id);
    const hasBeen = id < this.#scanned && !this.#transactions.has(id);
    const state = found?.state ?? (hasBeen ? 'done' : undefined);
    return {
      ...this.list(found?.state ?? 'dead', found?.offset ?? Number.POSITIVE_INFINITY, capacity),
      state,
    };
  }

  #activity(): QueueActivity {
    const nowMs = this.#clock.nowMs();
    const { sent, sinceMs } = this.#jobs.longestWaiting();
    const sentAt = sent === undefined ? undefined : this.#reader.sentAt(sent.from);
    const sentMs = sentAt === undefined ? nowMs : this.#clock.fromWall(sentAt);
    return {
      donePerMinute: this.#done.total(nowMs),
      failedPerMinute: this.#failed.total(nowMs),
      oldestWaitingMs: nowMs - Math.min(nowMs, sinceMs, sentMs),
      isPaused: this.#isPaused,
    };
  }

  /** The leases of workers that have ended expire at once, so that others get their jobs. */
  dropWorkers(isGone: (holder: Holder) => boolean): void {
    if (this.#state !== 'active') return;
    const nowMs = this.#clock.nowMs();
    this.#jobs.adjustLeases((holder, untilMs) => (isGone(holder) ? Math.min(nowMs, untilMs) : untilMs));
    this.#host.changed(this);
  }

  /** Calls the coordinator as soon as there may be new jobs. */
  expectJobs(): void {
    if (this.#state !== 'active' || this.#expected !== undefined) return;
    if (this.replica.hwm > this.#scanned) {
      this.#host.changed(this);
      return;
    }
    const scanned = (): number => this.#scanned;
    this.#expected = {
      get offset() {
        return scanned();
      },
      respond: () => {
        this.end();
        this.#host.changed(this);
      },
    };
    this.replica.reads.add(this.#expected);
  }

  /** Stops waiting for new jobs, because no worker waits for them any more. */
  end(): void {
    if (this.#expected !== undefined) this.replica.reads.delete(this.#expected);
    this.#expected = undefined;
  }

  /** Lets the log begin at the oldest job that is not done, which frees the space before it. */
  freeSpace(): void {
    // In a topic that is not a queue, records are also kept for other readers.
    if (this.#state !== 'active' || !this.isCurrent || !isQueue(this.replica.config)) return;
    this.#allowForStall(this.#clock.nowMs());
    if (this.#wasPaused && !this.#isPaused) this.#host.changed(this);
    this.#wasPaused = this.#isPaused;
    const { log, hwm } = this.replica;
    const { offset: doneBefore, knownAt } = this.#doneBefore;
    // Jobs whose end is not committed could come back with a failover.
    if (hwm < knownAt) return;
    if (!this.#isDeleting && isWorthDeleting(this.replica, doneBefore)) {
      this.#isDeleting = true;
      void this.#host.broker
        .deleteRecords(this.replica.id, doneBefore, DEFAULT_REQUEST_TIMEOUT_MS)
        .finally(() => {
          this.#isDeleting = false;
        });
    }
    this.#moveOld();
    // Old jobs may have been copied to offsets after others that were not read yet.
    const known = Math.min(this.#scanned, this.#transactions.oldest);
    const oldest = Math.min(known, this.#jobs.oldest?.from ?? known);
    if (this.#scanned >= hwm) this.#ids.evictExpired(this.#clock.nowMs());
    this.#doneBefore = { offset: Math.min(oldest, this.#ids.oldest), knownAt: log.leo };
  }

  /** Logs again what keeps the oldest part of the log from being deleted, if it is little. */
  #moveOld(): void {
    const { replica } = this;
    const { log } = replica;
    const end = endOfOldPart(replica);
    // The jobs after `scanned` are not known yet.
    if (end === -1 || end > this.#scanned || !replica.hasMinIsr) return;
    const ids = this.#ids.loggedBefore(end, MAX_IDS_MOVED);
    if (ids.length > 0) this.#log({ jobs: [], ids });
    const old = jobsToMove(this.#jobs, log.logStart, end);
    if (old.length === 0) return;
    try {
      const copied = copyJobs(old, this.#reader, log.leo);
      if (copied === undefined) return;
      for (const move of copied.moves) this.#jobs.move(move);
      const batches = [copied.batch, ...encodeChanges({ jobs: copied.moves }, this.#clock)];
      this.#append(batches, () => this.#host.changed(this));
    } catch (error) {
      this.#host.broker.handleReadError(replica, error);
    }
  }

  /** Drops duplicate jobs. Any later change of the other jobs is logged after this decision. */
  #deduplicate(): void {
    const { first: ids, repeated } = this.#ids.check();
    if (ids.length + repeated.length === 0) return;
    const jobs = repeated.map(
      (from) => ({ from, to: from + 1, state: 'done', attempts: 0, untilMs: 0 }) as const,
    );
    for (const change of jobs) this.#jobs.change(change);
    this.#log({ jobs, ids, checkedTo: this.#scanned });
  }

  /**
   * Expires delays and leases, and wakes waiting workers if any expired: the timer will not fire for them
   * again.
   */
  #tick(): void {
    const nowMs = this.#clock.nowMs();
    this.#allowForStall(nowMs);
    this.#begun.tick(nowMs);
    if (this.#jobs.tick(nowMs) && this.waiting.size > 0) this.#host.changed(this);
  }

  /** Leases do not run while the broker is stalled, because workers cannot renew them then. */
  #allowForStall(nowMs: number): void {
    const stalledMs = nowMs - this.#ranAtMs;
    this.#ranAtMs = nowMs;
    if (stalledMs > STALL_MS)
      this.#jobs.adjustLeases((_, untilMs) => (untilMs > nowMs - stalledMs ? untilMs + stalledMs : untilMs));
  }

  #log(changes: Changes, done: (error: ErrorCode) => void = () => undefined): void {
    const { leo } = this.replica.log;
    if (changes.ids !== undefined) this.#ids.learn(changes.ids, -1, leo);
    this.#append(encodeChanges(changes, this.#clock), done);
  }

  #append(batches: readonly Uint8Array[], done: (error: ErrorCode) => void): void {
    const { log } = this.replica;
    const from = log.leo;
    this.#host.append(this, batches, done);
    // These batches contain no new jobs. Skip them, unless there are unread batches before them.
    if (this.#scanned === from) this.#scanned = log.leo;
  }

  /**
   * Reads the whole log, including what is not committed yet. The queue is only used once that is committed,
   * because another failover could undo it.
   */
  async #load(): Promise<void> {
    const { replica } = this;
    const end = replica.log.leo;
    try {
      while (this.#scanned < end && this.isCurrent) {
        // Old records may have been deleted during the last event loop iteration.
        this.#scanned = Math.max(this.#scanned, replica.log.logStart);
        this.#scan(replica.log.written, true);
        await this.#host.broker.clock.yieldToEventLoop();
      }
    } catch (error) {
      this.#fail(this.#host.broker.handleReadError(replica, error));
      return;
    }
    // Waiting requests then look up the leader again. It may still be this broker, in another epoch.
    if (!this.isCurrent) this.#fail('NONE');
    else
      replica.whenCommitted((error) => {
        if (error === 'NONE') this.#activate();
        else this.#fail('NONE');
      }, end);
  }

  #activate(): void {
    const nowMs = this.#clock.nowMs();
    this.#jobs.adjustLeases(({ host, leaseMs }) => (this.#host.isGone(host) ? nowMs : nowMs + leaseMs));
    this.#ranAtMs = nowMs;
    this.#state = 'active';
    this.#host.changed(this);
  }

  /** Fails the waiting requests. The next request loads the partition again. */
  #fail(error: ErrorCode): void {
    this.#state = 'failed';
    this.#error = error;
    this.#host.changed(this);
  }

  /** Reads only a slice of the new batches at a time, so that other partitions do not starve. */
  #scanCommitted(): void {
    const { hwm, log } = this.replica;
    // A user may have deleted records, and jobs with them.
    if (log.logStart > (this.#jobs.oldest?.from ?? log.logStart))
      this.#jobs.change({ from: 0, to: log.logStart, state: 'done', attempts: 0, untilMs: 0 });
    this.#scanned = Math.max(this.#scanned, log.logStart);
    if (this.#scanned >= hwm) return;
    try {
      this.#scan(hwm, false);
    } catch (error) {
      this.#fail(this.#host.broker.handleReadError(this.replica, error));
    }
  }

  #scan(end: number, isReplay: boolean): void {
    const { replica } = this;
    const extent = isReplay
      ? readVerified(this.#host.broker, replica, this.#scanned, MAX_READ_BYTES, end)
      : replica.log.read(this.#scanned, MAX_READ_BYTES, end);
    if (extent === undefined) return;
    // The wall clock may have been set right before new jobs were sent.
    this.#clock.tick();
    const { bytes, from, to } = extent;
    for (let at = from; at < to; at += batchBytes(bytes, at)) {
      const attributes = readAttributes(bytes, at);
      if (isTransactional(attributes)) {
        this.#transactions.take(bytes, at);
      } else if (isControl(attributes)) {
        if (isReplay && matchesCrc(bytes, at))
          applyChanges(this.#jobs, this.#ids, this.#clock, bytes, at, to);
      } else if (!isJobCopies(attributes)) addJobs(this.#jobs, this.#ids, this.#clock, bytes, at);
      this.#scanned = nextOffset(bytes, at);
    }
  }
}
