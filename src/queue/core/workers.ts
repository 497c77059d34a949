import type { GrantedLease, IndexedJob, Journal, LeaseLoss } from './job.ts';
import { mustRunAlone } from './scheduler.ts';

export interface WorkerIdentity {
  readonly id: string;
  /** These two are only shown to users. */
  readonly name?: string | undefined;
  readonly concurrency: number;
  /** Workers of one process die together. */
  readonly process: string;
  /** The name under which the broker reports that the worker's thread or process has ended. */
  readonly client: string;
  /** How long the worker may be silent before its jobs count as stalled. */
  readonly leaseMs: number;
  /** The epoch in which it last joined. A late request of an earlier one knows too few of its leases. */
  readonly epoch: number;
}

export interface StoredWorker extends WorkerIdentity {
  readonly losses?: Worker['losses'];
}

export interface Worker {
  identity: WorkerIdentity;
  /** When all its leases expire, unless it sends a request before. */
  untilMs: number;
  /** False while the worker is paused or closing. */
  isActive: boolean;
  readonly leases: Map<number, GrantedLease>;
  nextLease: number;
  /** The leases whose jobs were cancelled, until the worker is told. */
  cancelled: number[];
  /** The last losses that the worker was told of. If that response is lost, they must not pass for stored outcomes. */
  losses: readonly (readonly [lease: number, loss: LeaseLoss])[];
}

/** The workers of a queue, and which of them may get a job that must run alone. */
export class Workers {
  readonly #journal: Journal;
  readonly #byId = new Map<string, Worker>();
  /** Maps the leases of jobs that run alone to their processes. */
  readonly #alone = new Map<GrantedLease, string>();
  /** No lease expires before this time. It may be too early, because renewals do not update it. */
  #expiryMs = Number.POSITIVE_INFINITY;

  constructor(journal: Journal) {
    this.#journal = journal;
  }

  get size(): number {
    return this.#byId.size;
  }

  get expiryMs(): number {
    return this.#expiryMs;
  }

  get(id: string): Worker | undefined {
    return this.#byId.get(id);
  }

  values(): IterableIterator<Worker> {
    return this.#byId.values();
  }

  /** Stores the worker. */
  setLosses(worker: Worker, losses: Worker['losses']): void {
    const { identity } = worker;
    worker.losses = losses;
    this.#journal.put(`worker ${identity.id}`, { ...identity, losses } satisfies StoredWorker);
  }

  /** Adds a worker, or updates its identity. That changes only memory. */
  restore({ losses = [], ...identity }: StoredWorker, nowMs: number): Worker {
    const worker = this.#byId.get(identity.id) ?? {
      identity,
      untilMs: 0,
      isActive: false,
      leases: new Map(),
      nextLease: 0,
      cancelled: [],
      losses,
    };
    worker.identity = identity;
    this.#byId.set(identity.id, worker);
    this.expireAt(worker, nowMs + identity.leaseMs);
    return worker;
  }

  /** The caller ends the worker's leases. */
  delete({ identity: { id } }: Worker): void {
    this.#byId.delete(id);
    this.#journal.put(`worker ${id}`, undefined);
  }

  expireAt(worker: Worker, untilMs: number): void {
    worker.untilMs = untilMs;
    this.#expiryMs = Math.min(this.#expiryMs, untilMs);
  }

  /** Returns the workers that have been silent for too long. The caller deletes them. */
  expired(nowMs: number): Worker[] {
    if (nowMs < this.#expiryMs) return [];
    const expired: Worker[] = [];
    this.#expiryMs = Number.POSITIVE_INFINITY;
    for (const worker of this.#byId.values()) {
      if (worker.untilMs <= nowMs) expired.push(worker);
      else this.expireAt(worker, worker.untilMs);
    }
    return expired;
  }

  addLease(worker: Worker, lease: GrantedLease): void {
    worker.leases.set(lease.number, lease);
    worker.nextLease = Math.max(worker.nextLease, lease.number + 1);
    if (lease.job !== undefined && mustRunAlone(lease.job)) this.#alone.set(lease, worker.identity.process);
  }

  deleteLease(worker: Worker, lease: GrantedLease): void {
    worker.leases.delete(lease.number);
    if (this.#alone.size > 0) this.#alone.delete(lease);
  }

  /**
   * Chooses a worker's next job. A job that must run alone starts only in an idle process, which gets nothing
   * else meanwhile. So that one becomes idle, the least busy process gets no other jobs while such a job waits.
   */
  choose(
    worker: Worker,
    next: IndexedJob | undefined,
    nextAlone: IndexedJob | undefined,
  ): IndexedJob | undefined {
    const { process } = worker.identity;
    // A handler that has outlived its timeout may never settle, so only leases with a job count here.
    if (this.#alone.size > 0)
      for (const [{ job }, owner] of this.#alone)
        if (job !== undefined && owner === process) return undefined;
    if (nextAlone === undefined) return next;
    const busy = new Map<string, number>();
    for (const { identity, leases } of this.#byId.values()) {
      const jobs = hasJob(leases) ? leases.size : 0;
      busy.set(identity.process, (busy.get(identity.process) ?? 0) + jobs);
    }
    const jobsIn = ({ identity }: Worker): number => busy.get(identity.process) ?? 0;
    if (jobsIn(worker) === 0) return nextAlone;
    const active = [...this.#byId.values()].filter(({ isActive }) => isActive);
    const leastBusy = active.reduce((one, other) => (jobsIn(other) < jobsIn(one) ? other : one), active[0]);
    return leastBusy?.identity.process === process ? undefined : next;
  }
}

function hasJob(leases: ReadonlyMap<number, GrantedLease>): boolean {
  for (const { job } of leases.values()) if (job !== undefined) return true;
  return false;
}
