import { InFlight } from '../../engine/common/in-flight.ts';
import { isSuccess } from './children.ts';
import {
  type GrantedLease,
  type IndexedJob,
  type Journal,
  type LeaseLoss,
  readText,
  StepEntry,
} from './job.ts';
import { digest } from './job-options.ts';
import { NOT_STARTED, type Outcome } from './outcomes.ts';
import type { LastEntry } from './steps.ts';
import type { Task } from './task.ts';

/**
 * While a worker has not rejoined a new leader, the leader periodically stores the time left on the worker's leases.
 * This is the initial interval, which then doubles.
 */
const MIN_ABSENCE_MS = 100;

export interface WorkerIdentity {
  readonly id: string;
  /** `name`, `concurrency` and `process` are only shown to users. */
  readonly name?: string | undefined;
  readonly concurrency: number;
  readonly process: string;
  /** Identifies the worker's client. The broker uses this name to report that the client's thread or process ended. */
  readonly client: string;
  /** How long the worker may be silent before its jobs count as stalled. */
  readonly leaseMs: number;
  /**
   * The epoch of the worker's latest join. A worker starts a new epoch after each failure. A delayed join request from
   * an earlier epoch is rejected, because its list of leases is out of date.
   */
  readonly epoch: number;
}

export interface StoredWorker extends WorkerIdentity {
  readonly losses?: Worker['losses'];
  /** The time left on the worker's leases. Stored only while the worker has not rejoined after a change of leader. */
  readonly leftMs?: number | undefined;
}

export interface Worker {
  identity: WorkerIdentity;
  /** When all of the worker's leases expire. Each SettleJobs or PollJobs request extends this time. */
  untilMs: number;
  /** When this leader began to wait for the worker to rejoin. Undefined once the worker has joined. */
  absentSinceMs: number | undefined;
  /** Whether the worker accepts jobs. False while it is paused or closing, and until it has joined this leader. */
  isActive: boolean;
  readonly leases: InFlight<number, GrantedLease>;
  nextLease: number;
  /** The numbers of the leases whose jobs were cancelled, and about which the worker has not been told yet. */
  cancelled: number[];
  /**
   * The lost leases that were last reported to the worker in a SettleJobs response, each with the reason. If that
   * response never arrives, the worker joins again and gets the same reasons. Without this list, it would wrongly be
   * told 'settled'.
   */
  losses: readonly (readonly [lease: number, loss: LeaseLoss])[];
}

/** The callbacks through which Workers reads and changes jobs in the state machine. */
interface JobRuns {
  get(id: string): IndexedJob | undefined;
  /** Updates the scheduler's counts of running handlers, when a lease begins (1) or ends (-1). */
  countRunning(key: string | undefined, change: 1 | -1): void;
  startRun(job: IndexedJob, lease: GrantedLease): void;
  endRun(job: IndexedJob, outcome: Outcome): void;
  stall(job: IndexedJob, leaseMs: number): void;
}

/** The workers of a queue and their leases. */
export class Workers {
  readonly #journal: Journal;
  readonly #jobs: JobRuns;
  readonly #byId = new Map<string, Worker>();
  /** When `advance` next has work to do. This time can be too early, because renewing a lease does not update it. */
  #dueMs = 0;

  constructor(journal: Journal, jobs: JobRuns) {
    this.#journal = journal;
    this.#jobs = jobs;
  }

  get size(): number {
    return this.#byId.size;
  }

  get dueMs(): number {
    return this.#dueMs;
  }

  get(id: string): Worker | undefined {
    return this.#byId.get(id);
  }

  values(): IterableIterator<Worker> {
    return this.#byId.values();
  }

  /** Stores which leases the worker has lost. Call this before sending the response that tells the worker. */
  setLosses(worker: Worker, losses: Worker['losses']): void {
    worker.losses = losses;
    this.#store(worker);
  }

  #store({ identity, losses }: Worker, leftMs?: number): void {
    this.#journal.put(`worker ${identity.id}`, { ...identity, losses, leftMs } satisfies StoredWorker);
  }

  /** Adds a worker, or updates the identity of a known worker. Writes nothing to the journal. */
  restore({ losses = [], leftMs, ...identity }: StoredWorker, nowMs: number): Worker {
    const worker = this.#byId.get(identity.id) ?? {
      identity,
      untilMs: 0,
      absentSinceMs: nowMs,
      isActive: false,
      leases: new InFlight(),
      nextLease: 0,
      cancelled: [],
      losses,
    };
    worker.identity = identity;
    this.#byId.set(identity.id, worker);
    this.expireAt(worker, nowMs + (leftMs ?? identity.leaseMs));
    return worker;
  }

  expireAt(worker: Worker, untilMs: number): void {
    worker.untilMs = untilMs;
    this.#dueMs = Math.min(this.#dueMs, untilMs);
  }

  /**
   * Extends leases after the leader was unable to serve requests from `sinceMs` to `nowMs`. Workers could not renew
   * their leases during that time, so it must not count against them.
   */
  excuse(sinceMs: number, nowMs: number): void {
    for (const worker of this.#byId.values()) {
      if (worker.untilMs < sinceMs) continue;
      const isAbsent = worker.absentSinceMs !== undefined;
      worker.untilMs = nowMs + (isAbsent ? worker.untilMs - sinceMs : worker.identity.leaseMs);
      if (isAbsent) worker.absentSinceMs = nowMs;
    }
  }

  /**
   * Removes the workers whose leases have expired. For each worker that has not rejoined this leader, stores the time
   * left on its leases, so that the next leader continues the countdown instead of restarting it.
   */
  *advance(nowMs: number): Task {
    this.#dueMs = Number.POSITIVE_INFINITY;
    for (const worker of this.#byId.values()) {
      const { untilMs, absentSinceMs } = worker;
      if (untilMs <= nowMs) yield* this.#dismiss(worker);
      else if (absentSinceMs === undefined) this.expireAt(worker, untilMs);
      else {
        this.#store(worker, untilMs - nowMs);
        this.#dueMs = Math.min(this.#dueMs, untilMs, nowMs + Math.max(MIN_ABSENCE_MS, nowMs - absentSinceMs));
        yield;
      }
    }
  }

  /**
   * Registers a worker, and reconciles its leases with the leader's. `held` maps each lease number that the worker
   * knows to a job id. The two sides can disagree if a response was lost, or if the worker was silent for too long.
   *
   * `lastEntries` names the newest step entry of each run. If the log lacks that entry, for example after a power
   * failure or after restoring a backup, the run loses its lease.
   */
  *join(
    identity: WorkerIdentity,
    nextLease: number,
    held: ReadonlyMap<number, string>,
    nowMs: number,
    lastEntries?: ReadonlyMap<number, LastEntry>,
  ): Task<{ worker: Worker; losses: Map<number, LeaseLoss> }> {
    // Decide what to report for leases that the worker lists but the leader does not have. A worker is deleted when its
    // leases expire. So if the worker is still known, those leases did not expire: the worker settled them.
    const missing = this.get(identity.id) === undefined ? 'lost' : 'settled';
    const worker = this.restore(identity, nowMs);
    const earlier = new Map(worker.losses);
    worker.nextLease = Math.max(worker.nextLease, nextLease);
    worker.cancelled = [];
    worker.absentSinceMs = undefined;
    for (const number of [...worker.leases.keys()]) {
      if (!held.has(number)) this.settle(worker, number, NOT_STARTED);
      yield;
    }
    const losses = new Map<number, LeaseLoss>();
    for (const [number, id] of held) {
      const job = this.#jobs.get(id);
      const expired = job?.state === 'running' ? undefined : job?.history?.lease;
      const lease = worker.leases.get(number);
      const last = lastEntries?.get(number);
      if (lease !== undefined && lease.job === undefined)
        losses.set(number, lease.hasOutcome ? 'settled' : (earlier.get(number) ?? 'cancelled'));
      else if (lease?.job !== undefined) {
        if (!this.#hasEntry(lease.job, last)) {
          losses.set(number, 'lost');
          this.#revoke(lease, lease.job);
        }
      } else if (
        job &&
        expired?.worker === identity.id &&
        expired.number === number &&
        this.#hasEntry(job, last)
      ) {
        // The job stalled, but no other worker has started it since. Give the lease back, so the handler can continue.
        this.grant(worker, number, job);
      } else losses.set(number, earlier.get(number) ?? missing);
      yield;
    }
    // Store the worker only now, together with its lost leases. If a new leader found the worker without that list, it
    // would report those leases as 'settled'.
    this.setLosses(worker, [...losses]);
    return { worker, losses };
  }

  #hasEntry(job: IndexedJob, last: LastEntry | undefined): boolean {
    if (last === undefined) return true;
    const text = readText(this.#journal, job.part(last[0]));
    // A child's outcome may differ without any data loss: if the child was retried, its success replaced the failure
    // that the run had read.
    return last.includes(digest([text]), 1) || (isSuccess(text) && last[0].startsWith(StepEntry.CHILD));
  }

  /**
   * Takes a job away from its worker, and puts it back in the queue without using up an attempt. The lease occupies its
   * slot and key until the handler settles.
   */
  #revoke(lease: GrantedLease, job: IndexedJob): void {
    this.#detach(lease);
    this.#jobs.endRun(job, { type: 'released' });
  }

  /**
   * Removes a worker that has closed. The worker has reported an outcome for every job that it started, so any job that
   * is still leased never reached a handler, and is put back. If some handlers are still running, the worker stays
   * registered and their keys stay blocked until the leases expire.
   */
  *leave(worker: Worker): Task {
    worker.isActive = false;
    for (const { number, job } of [...worker.leases.values()]) {
      if (job !== undefined) this.settle(worker, number, NOT_STARTED);
      yield;
    }
    if (worker.leases.size === 0) this.#delete(worker);
  }

  /** Removes a worker whose leases have expired. Its jobs stall. */
  *#dismiss(worker: Worker): Task {
    // Delete the worker first. Otherwise, after a failover in the middle of the loop, the new leader would still know
    // the worker, and `join` would report its expired leases as 'settled'.
    this.#delete(worker);
    for (const lease of [...worker.leases.values()]) {
      this.#endLease(worker, lease);
      if (lease.job !== undefined) this.#jobs.stall(lease.job, worker.identity.leaseMs);
      yield;
    }
  }

  #delete({ identity: { id } }: Worker): void {
    this.#byId.delete(id);
    this.#journal.put(`worker ${id}`, undefined);
  }

  // Leases

  grant(worker: Worker, number: number, job: IndexedJob): void {
    const lease = { worker: worker.identity.id, number, key: job.key, job };
    this.addLease(worker, lease);
    this.#jobs.startRun(job, lease);
  }

  /** Adds a new or a restored lease, without changing its job. */
  addLease(worker: Worker, lease: GrantedLease): void {
    worker.leases.set(lease.number, lease);
    worker.nextLease = Math.max(worker.nextLease, lease.number + 1);
    this.#jobs.countRunning(lease.key, 1);
  }

  /**
   * Applies the outcome of a run. Returns false if the lease is unknown or no longer has a job. `isRunning` means that
   * the handler is still running, as after a timeout. The lease then remains until `settle` is called again.
   */
  settle(worker: Worker, number: number, outcome: Outcome, isRunning = false): boolean {
    const lease = worker.leases.get(number);
    if (lease === undefined) return false;
    const { job } = lease;
    if (!isRunning) this.#endLease(worker, lease);
    if (job === undefined) return false;
    if (isRunning) {
      lease.hasOutcome = true;
      this.#detach(lease);
    }
    this.#jobs.endRun(job, outcome);
    return true;
  }

  /** If the job is running, tells its worker to abort the handler. */
  interrupt(job: IndexedJob): void {
    const lease = job.state === 'running' ? job.history?.lease : undefined;
    if (lease === undefined) return;
    this.#detach(lease);
    this.get(lease.worker)?.cancelled.push(lease.number);
  }

  /**
   * Separates a lease from its job, when the run is over but the handler is still running. A lease is normally stored
   * with its job, so a detached lease needs a journal record of its own.
   */
  #detach(lease: GrantedLease): void {
    lease.job = undefined;
    this.#journal.put(`lease ${lease.worker} ${lease.number}`, lease);
  }

  #endLease(worker: Worker, lease: GrantedLease): void {
    worker.leases.delete(lease.number);
    this.#jobs.countRunning(lease.key, -1);
    if (lease.job === undefined) this.#journal.put(`lease ${lease.worker} ${lease.number}`, undefined);
  }
}
