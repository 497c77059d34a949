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
import { type Outcome, UNUSED } from './outcomes.ts';
import type { LastEntry } from './steps.ts';
import type { Task } from './task.ts';

/** The first interval at which a leader stores what is left of the leases of an absent worker. It then doubles. */
const MIN_ABSENCE_MS = 100;

export interface WorkerIdentity {
  readonly id: string;
  /** `name`, `concurrency` and `process` are only shown to users. */
  readonly name?: string | undefined;
  readonly concurrency: number;
  readonly process: string;
  /** The name under which the broker reports that the worker's thread or process has ended. */
  readonly client: string;
  /** How long the worker may be silent before its jobs count as stalled. */
  readonly leaseMs: number;
  /** The epoch in which it last joined. A late join of an earlier epoch would list too few leases, and is rejected. */
  readonly epoch: number;
}

export interface StoredWorker extends WorkerIdentity {
  readonly losses?: Worker['losses'];
  /** What is left of its leases, if it has been absent from a leader. */
  readonly leftMs?: number | undefined;
}

export interface Worker {
  identity: WorkerIdentity;
  /** When all its leases expire, unless it sends a request before. */
  untilMs: number;
  /** Since when this leader has been able to serve the worker. Undefined once the worker has joined. */
  absentSinceMs: number | undefined;
  /** False while the worker is paused or closing. */
  isActive: boolean;
  readonly leases: InFlight<number, GrantedLease>;
  nextLease: number;
  /** The leases whose jobs were cancelled, until the worker is told. */
  cancelled: number[];
  /**
   * The losses in the last response to the worker. If that is lost, the next join repeats them instead of reporting
   * 'settled'.
   */
  losses: readonly (readonly [lease: number, loss: LeaseLoss])[];
}

/** The changes of jobs that leases cause. */
interface JobRuns {
  get(id: string): IndexedJob | undefined;
  /** Counts a lease that begins or ends against the limits of the queue. */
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
  /** When `advance` next has something to do. It may be too early, because renewals do not update it. */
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

  /** Stores the worker, with the losses that it is about to be told of. */
  setLosses(worker: Worker, losses: Worker['losses']): void {
    worker.losses = losses;
    this.#store(worker);
  }

  #store({ identity, losses }: Worker, leftMs?: number): void {
    this.#journal.put(`worker ${identity.id}`, { ...identity, losses, leftMs } satisfies StoredWorker);
  }

  /** Adds a worker, or updates its identity. That changes only memory. */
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

  /** Call this if no worker could renew its leases since `sinceMs`, because the leader has not served requests. */
  excuse(sinceMs: number, nowMs: number): void {
    for (const worker of this.#byId.values()) {
      if (worker.untilMs < sinceMs) continue;
      const isAbsent = worker.absentSinceMs !== undefined;
      worker.untilMs = nowMs + (isAbsent ? worker.untilMs - sinceMs : worker.identity.leaseMs);
      if (isAbsent) worker.absentSinceMs = nowMs;
    }
  }

  /** Dismisses the workers that have been silent for too long, and stores the silence that a next leader must count. */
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
   * Registers a worker, and compares the leases that it knows, by number and job id, with those that it has
   * here. They differ if a response was lost, or if the worker was silent for too long. A run also loses its lease if
   * the log lacks its entry in `lastEntries`, as after a restore or a power failure.
   */
  *join(
    identity: WorkerIdentity,
    nextLease: number,
    held: ReadonlyMap<number, string>,
    nowMs: number,
    lastEntries?: ReadonlyMap<number, LastEntry>,
  ): Task<{ worker: Worker; losses: Map<number, LeaseLoss> }> {
    // A worker is forgotten when its leases expire. So if it is known, it has ended the missing leases itself.
    const missing = this.get(identity.id) === undefined ? 'lost' : 'settled';
    const worker = this.restore(identity, nowMs);
    const earlier = new Map(worker.losses);
    worker.nextLease = Math.max(worker.nextLease, nextLease);
    worker.cancelled = [];
    worker.absentSinceMs = undefined;
    for (const number of [...worker.leases.keys()]) {
      if (!held.has(number)) this.settle(worker, number, UNUSED);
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
        // No other worker has started the job since it stalled, so its handler may go on.
        this.grant(worker, number, job);
      } else losses.set(number, earlier.get(number) ?? missing);
      yield;
    }
    // The worker is stored only now. A new leader that found it without its losses would report them as 'settled'.
    this.setLosses(worker, [...losses]);
    return { worker, losses };
  }

  #hasEntry(job: IndexedJob, last: LastEntry | undefined): boolean {
    if (last === undefined) return true;
    const text = readText(this.#journal, job.part(last[0]));
    // A retried child's success replaces the failure that the run has read.
    return last.includes(digest([text]), 1) || (isSuccess(text) && last[0].startsWith(StepEntry.CHILD));
  }

  /** Puts a job back at no cost. The lease holds its slot and key until its handler has settled. */
  #revoke(lease: GrantedLease, job: IndexedJob): void {
    this.#detach(lease);
    this.#jobs.endRun(job, { type: 'released' });
  }

  /**
   * Removes a worker that has closed. It has settled the jobs that it has started, so the others were still on their way
   * to it. If it still has handlers running, their keys stay held until its leases expire.
   */
  *leave(worker: Worker): Task {
    worker.isActive = false;
    for (const { number, job } of [...worker.leases.values()]) {
      if (job !== undefined) this.settle(worker, number, UNUSED);
      yield;
    }
    if (worker.leases.size === 0) this.#delete(worker);
  }

  /** Removes a worker whose leases have expired. Its jobs stall. */
  *#dismiss(worker: Worker): Task {
    // The worker is deleted first. After a failover halfway through, its ended leases would otherwise count as settled.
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

  /** Leases a job to a worker. */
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
   * Applies the outcome of a run. Returns false if the lease no longer counts. If the handler is still running,
   * the lease stays until it is settled once more.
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

  /** Lets a lease outlive its job's run. The job no longer stores the lease, so it gets its own record. */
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
