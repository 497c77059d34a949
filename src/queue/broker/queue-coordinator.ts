import type { ClientConnection } from '../../engine/broker/api/handler-host.ts';
import { type BrokerHost, CONNECTION_NUMBERS } from '../../engine/broker/broker-host.ts';
import { isQueue } from '../../engine/common/config.ts';
import type { ErrorCode } from '../../engine/common/errors.ts';
import { MAX_READ_BYTES } from '../../engine/common/limits.ts';
import type { MeasuredQueue } from '../../engine/shared/measurements.ts';
import type { JobState } from '../core/job-spans.ts';
import type { Settlement } from '../core/settlement.ts';
import type { Capacity } from './job-batches.ts';
import { PartitionQueue, type PartitionQueueHost } from './partition-queue.ts';
import type { FoundJob, JobListing, JobRequest, ListBounds, PartitionJobs } from './queue-host.ts';

/** A timer cannot wait for longer than 24 days, so this one fires earlier and is set again. */
const MAX_TIMER_MS = 3_600_000;
/** How long a worker may take to come back after its connection has ended. */
const MISSING_MS = 5_000;
const MAX_JOBS_PER_RESPONSE = 10_000;
const MAX_RESPONSE_BYTES = MAX_READ_BYTES / 2;

export interface WorkerHosts {
  /** Whether a client was a thread of an earlier start of the process. */
  isGone(host: string): boolean;
}

/**
 * Hands out the jobs of the partitions that this broker leads. It runs in the broker loop. A partition is
 * loaded at the first request of a worker.
 */
export class QueueCoordinator implements ClientConnection, PartitionQueueHost {
  readonly client = CONNECTION_NUMBERS.queues;
  readonly broker: BrokerHost;
  readonly #hosts: WorkerHosts;
  readonly #wake: () => void;
  /** Maps the name of a partition to its queue: see nameOf(). */
  readonly #led = new Map<string, PartitionQueue>();
  /** Queues that may have something new for their waiting workers. */
  #changed = new Set<PartitionQueue>();
  /** Maps a function that ends the wait of a request to the worker that sent it. */
  readonly #waitingWorkers = new Map<() => void, string>();
  /**
   * Maps a worker in another process to when its connection ended. Only workers that were waiting are in
   * here.
   */
  readonly #missing = new Map<string, number>();
  #timer = { atMs: Number.POSITIVE_INFINITY, cancel: (): void => undefined };

  /** `wake` schedules an iteration of the broker loop. */
  constructor(broker: BrokerHost, hosts: WorkerHosts, wake: () => void) {
    this.broker = broker;
    this.#hosts = hosts;
    this.#wake = wake;
  }

  /**
   * Calls `respond` once there are jobs or an error, or after `maxWaitMs` at the latest. Adds a function to
   * `waits` that cancels the wait.
   */
  receive(
    request: JobRequest,
    waits: Set<() => void>,
    respond: (partitions: readonly PartitionJobs[]) => void,
  ): void {
    const deadlineMs = this.broker.steadyClock.nowMs() + request.maxWaitMs;
    const attempt = (): void => {
      if (!this.#take(request, respond)) this.#wait(request, deadlineMs, waits, attempt, respond);
    };
    let hasGone = false;
    const cancel = (): void => {
      hasGone = true;
    };
    waits.add(cancel);
    let loading = request.partitions.length + 1;
    const loaded = (): void => {
      if (--loading > 0) return;
      waits.delete(cancel);
      if (!hasGone) attempt();
    };
    for (const partition of request.partitions) this.#whenLoaded(request.topic, partition, loaded);
    loaded();
  }

  /** Responds to the requests in which this worker waits for jobs. */
  endWaits(worker: string): void {
    for (const [end, name] of this.#waitingWorkers) if (name === worker) end();
  }

  /** Calls `respond` once the outcomes are committed, with one error for all of them or one for each. */
  settle(
    topic: string,
    partition: number,
    worker: string,
    settlements: readonly Settlement[],
    respond: (error: ErrorCode, errors: readonly ErrorCode[]) => void,
  ): void {
    this.#whenLoaded(topic, partition, (queue) => {
      if (typeof queue === 'string') respond(queue, []);
      else queue.settle(worker, settlements, respond);
    });
  }

  list(
    topic: string,
    partition: number,
    state: JobState,
    { fromOffset, maxJobs, maxBytes, dedupeIds }: ListBounds,
    respond: (listing: JobListing) => void,
  ): void {
    this.#whenComplete(topic, partition, (queue) =>
      respond(
        typeof queue === 'string'
          ? noJobs(partition, queue)
          : queue.list(state, fromOffset, responseCapacity(maxJobs, maxBytes), dedupeIds),
      ),
    );
  }

  find(topic: string, partition: number, id: number, respond: (found: FoundJob) => void): void {
    this.#whenComplete(topic, partition, (queue) =>
      respond(
        typeof queue === 'string'
          ? { ...noJobs(partition, queue), state: undefined }
          : queue.find(id, responseCapacity(1, MAX_RESPONSE_BYTES)),
      ),
    );
  }

  /** Counts the jobs of every queue partition that this broker leads. */
  measure(): Promise<MeasuredQueue[]> {
    const bounds = { fromOffset: 0, maxJobs: 0, maxBytes: 0 };
    const counted = this.broker.replicas.flatMap((replica) => {
      if (replica?.isLeader !== true || replica.state !== 'online' || !isQueue(replica.config)) return [];
      const { topic, partition } = replica.info;
      return new Promise<MeasuredQueue>((resolve) => {
        this.list(topic, partition, 'waiting', bounds, ({ counts, activity }) =>
          resolve({ topic, partition, ...counts, oldestWaitingMs: activity?.oldestWaitingMs ?? 0 }),
        );
      });
    });
    return Promise.all(counted);
  }

  isGone(host: string): boolean {
    return this.#hosts.isGone(host);
  }

  changed(queue: PartitionQueue): void {
    this.#changed.add(queue);
    this.#wake();
  }

  append(
    { replica }: PartitionQueue,
    batches: readonly Uint8Array[],
    done: (error: ErrorCode) => void,
  ): void {
    for (const [index, bytes] of batches.entries()) {
      const isLast = index === batches.length - 1;
      // Only the last batch reports back, because batches are committed in order. The append is forced: the
      // log must get what the queue has already decided.
      this.broker.appendOwn(replica, bytes, isLast ? done : () => undefined, true);
    }
  }

  /** How many jobs are held by workers. */
  get running(): number {
    let running = 0;
    for (const queue of this.#led.values()) running += queue.running;
    return running;
  }

  /** Called a few times a second. Returns whether the broker loop has to run, to write new records. */
  tick(): boolean {
    this.#dropMissing();
    for (const [name, queue] of this.#led) {
      if (queue.isCurrent) queue.freeSpace();
      else if (queue.waiting.size > 0 || queue.early.length > 0) this.changed(queue);
      else this.#led.delete(name);
    }
    return this.#led.size > 0;
  }

  /**
   * Gives up on workers that have lost their connection and not come back. A running worker always has a
   * request waiting at its leaders.
   */
  #dropMissing(): void {
    for (const [worker, sinceMs] of this.#missing) {
      if (this.broker.steadyClock.nowMs() - sinceMs < MISSING_MS) continue;
      this.#missing.delete(worker);
      if ([...this.#waitingWorkers.values()].includes(worker)) continue;
      for (const queue of this.#led.values()) queue.dropWorkers((holder) => holder.worker === worker);
    }
  }

  hostEnded(ended: string): void {
    for (const queue of this.#led.values()) queue.dropWorkers(({ host }) => host === ended);
  }

  hasWork(): boolean {
    return this.#changed.size > 0;
  }

  serve(): boolean {
    if (this.#changed.size === 0) return false;
    const changed = this.#changed;
    this.#changed = new Set();
    for (const queue of changed) {
      if (!queue.isLoading || !queue.isCurrent) for (const serve of queue.early.splice(0)) serve();
      // A retry may begin to wait again at once, so iterate over a copy.
      for (const retry of [...queue.waiting]) {
        if (queue.isCurrent && queue.nextPriority() === -1) break;
        if (queue.waiting.has(retry)) retry();
      }
      if (queue.waiting.size > 0) queue.expectJobs();
    }
    this.#setTimer();
    return true;
  }

  flush(): void {
    // The responses go through the workers' own connections.
  }

  close(): void {
    this.#timer.cancel();
    for (const queue of this.#led.values()) queue.end();
  }

  /** Returns the queue of a partition, or why this broker cannot serve it. */
  #queueOf(topic: string, partition: number): PartitionQueue | ErrorCode {
    const name = nameOf(topic, partition);
    const led = this.#led.get(name);
    if (led?.isCurrent === true) return led;
    if (led !== undefined) {
      this.#led.delete(name);
      this.changed(led);
      if (led.error !== 'NONE') return led.error;
    }
    const replica = this.broker.replicaOf(topic, partition);
    if (replica === undefined) return 'UNKNOWN_TOPIC_OR_PARTITION';
    if (!replica.isLeader) return 'NOT_LEADER_OR_FOLLOWER';
    if (replica.state !== 'online') return 'KAFKA_STORAGE_ERROR';
    // Clients that are not allowed to read the topic's properties find out here that it is not a queue.
    if (!isQueue(replica.config)) return 'INVALID_ARGUMENT';
    const queue = new PartitionQueue(this, replica);
    if (queue.error !== 'NONE') return queue.error;
    this.#led.set(name, queue);
    return queue;
  }

  /** Calls `serve` with the queue once it is loaded, or with the reason why this broker cannot serve it. */
  #whenLoaded(topic: string, partition: number, serve: (queue: PartitionQueue | ErrorCode) => void): void {
    const queue = this.#queueOf(topic, partition);
    if (typeof queue === 'string' || !queue.isLoading) serve(queue);
    else queue.early.push(() => this.#whenLoaded(topic, partition, serve));
  }

  /** Like #whenLoaded(), but also waits until the queue has found all jobs that are committed now. */
  #whenComplete(topic: string, partition: number, serve: (queue: PartitionQueue | ErrorCode) => void): void {
    this.#whenLoaded(topic, partition, (queue) => {
      if (typeof queue === 'string') serve(queue);
      else this.#whenKnown(queue, queue.replica.hwm, () => serve(queue));
    });
  }

  /**
   * Calls `serve` once the queue has found all jobs before `end`. Each iteration of the broker loop finds
   * some.
   */
  #whenKnown(queue: PartitionQueue, end: number, serve: () => void): void {
    queue.nextPriority();
    if (queue.knownTo >= end || !queue.isCurrent) {
      serve();
      return;
    }
    queue.early.push(() => this.#whenKnown(queue, end, serve));
    this.changed(queue);
  }

  /**
   * Takes jobs from the partitions, the most urgent first. Returns false if there is nothing to respond with
   * yet.
   */
  #take(request: JobRequest, respond: (partitions: readonly PartitionJobs[]) => void): boolean {
    const { topic } = request;
    const results: PartitionJobs[] = [];
    const ready: { readonly queue: PartitionQueue; readonly priority: number }[] = [];
    for (const partition of request.partitions) {
      const queue = this.#queueOf(topic, partition);
      if (typeof queue === 'string') results.push({ partition, error: queue, jobs: [], records: [] });
      else ready.push({ queue, priority: queue.nextPriority() });
    }
    const capacity = responseCapacity(request.maxJobs, request.maxBytes);
    const failed = new Map<number, ErrorCode>();
    let uncommitted = 1;
    const committed = (): void => {
      if (--uncommitted > 0) return;
      respond(
        results.map((each) => {
          const error = failed.get(each.partition);
          return error === undefined ? each : { ...each, error, jobs: [], records: [] };
        }),
      );
    };
    for (const { queue, priority } of ready.sort((one, other) => other.priority - one.priority)) {
      if (priority === -1 || capacity.jobs <= 0 || (capacity.bytes <= 0 && !capacity.isEmpty)) break;
      uncommitted++;
      const done = (error: ErrorCode): void => {
        if (error !== 'NONE') failed.set(queue.replica.info.partition, error);
        committed();
      };
      const taken = queue.take(request, capacity, done);
      if (taken.jobs.length === 0) uncommitted--;
      if (taken.jobs.length > 0 || taken.error !== 'NONE') results.push(taken);
    }
    if (results.length === 0) return false;
    committed();
    return true;
  }

  #wait(
    request: JobRequest,
    deadlineMs: number,
    waits: Set<() => void>,
    attempt: () => void,
    respond: (partitions: readonly PartitionJobs[]) => void,
  ): void {
    const leftMs = deadlineMs - this.broker.steadyClock.nowMs();
    if (leftMs <= 0) {
      respond([]);
      return;
    }
    const queues = request.partitions
      .map((partition) => this.#queueOf(request.topic, partition))
      .filter((queue) => typeof queue !== 'string');
    const end = (): void => {
      stop();
      respond([]);
      this.#wake();
    };
    const stop = (): void => {
      cancel();
      this.#waitingWorkers.delete(end);
      waits.delete(disconnected);
      for (const queue of queues) {
        queue.waiting.delete(retry);
        if (queue.waiting.size === 0) queue.end();
      }
    };
    const disconnected = (): void => {
      stop();
      // Only a request without partitions shows that a worker is there. Other clients do not wait all the
      // time, but may still hold jobs.
      if (request.partitions.length === 0)
        this.#missing.set(request.holder.worker, this.broker.steadyClock.nowMs());
    };
    const retry = (): void => {
      stop();
      attempt();
    };
    const cancel = this.broker.clock.schedule(leftMs, end);
    this.#waitingWorkers.set(end, request.holder.worker);
    waits.add(disconnected);
    for (const queue of queues) {
      queue.waiting.add(retry);
      queue.expectJobs();
    }
    this.#setTimer();
  }

  /** Sets one timer for the first delay, lease or limit period that ends while a worker waits. */
  #setTimer(): void {
    let atMs = Number.POSITIVE_INFINITY;
    for (const queue of this.#led.values()) atMs = Math.min(atMs, queue.dueMs);
    if (atMs === this.#timer.atMs) return;
    this.#timer.cancel();
    this.#timer = { atMs, cancel: () => undefined };
    if (atMs === Number.POSITIVE_INFINITY) return;
    const delayMs = Math.min(Math.max(1, atMs - this.broker.steadyClock.nowMs()), MAX_TIMER_MS);
    this.#timer.cancel = this.broker.clock.schedule(delayMs, () => {
      this.#timer = { atMs: Number.POSITIVE_INFINITY, cancel: () => undefined };
      const nowMs = this.broker.steadyClock.nowMs();
      for (const queue of this.#led.values()) if (queue.dueMs <= nowMs) this.changed(queue);
      // Timers may fire early. If a queue has changed, serve() sets the timer again.
      if (this.#changed.size === 0) this.#setTimer();
    });
  }
}

function nameOf(topic: string, partition: number): string {
  return `${partition} ${topic}`;
}

function noJobs(partition: number, error: ErrorCode): JobListing {
  const counts = { waiting: 0, delayed: 0, running: 0, dead: 0 };
  return { partition, error, jobs: [], records: [], counts, activity: undefined };
}

/** Limits a response so that it fits a thread's channel, together with the list of jobs. */
function responseCapacity(jobs: number, bytes: number): Capacity {
  return {
    jobs: Math.min(jobs, MAX_JOBS_PER_RESPONSE),
    bytes: Math.min(bytes, MAX_RESPONSE_BYTES),
    isEmpty: true,
  };
}
