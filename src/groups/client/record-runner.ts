import type { ReadRecord } from '../../engine/common/types.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { FetchedBatch, PartitionFetcher } from './partition-fetcher.ts';
import type { PartitionProgress, Ticket } from './progress.ts';
import type { OrderBy } from './types.ts';

export type WorkSource = Pick<
  PartitionFetcher,
  'topic' | 'partition' | 'isOpen' | 'isPaused' | 'progress' | 'inFlight'
>;

export interface WorkBatch extends Omit<FetchedBatch, 'fetcher'> {
  readonly fetcher: WorkSource;
}

interface Task {
  readonly fetcher: WorkSource;
  readonly record: ReadRecord;
  /** The fetcher's `progress` object when the record was queued. After a seek, the fetcher has a different object. */
  readonly progress: PartitionProgress;
  readonly ticket: Ticket;
  readonly lane: string | undefined;
}

export interface RunnerOptions {
  readonly concurrency: number;
  readonly orderBy: OrderBy;
  /**
   * Processes one record, with retries. Returns false if it was cancelled and has to be delivered again. An
   * error stops the runner.
   */
  process(record: ReadRecord, isCancelled: () => boolean): boolean | Promise<boolean>;
  /** Resolves when wake() is called or a partition is closed. */
  changed(): Promise<void>;
  /** Called when a promise from process() has settled. */
  wake(): void;
}

/**
 * How many records may be queued per unit of `concurrency`. The queue lets records with other keys run while the
 * records of a busy key wait.
 */
const QUEUED_PER_SLOT = 16;

/** Runs a handler concurrently. Records in the same lane (a key or a partition) run in order. */
export class RecordRunner {
  readonly #options: RunnerOptions;
  /** Maps each lane to the tasks that are queued behind its running task. */
  readonly #lanes = new Map<string, Task[]>();
  #ready: Task[] = [];
  /**
   * The ready tasks of paused partitions. `count` includes the tasks behind them in their lanes. These do not count as
   * waiting, or they would fill the queue and block the other partitions.
   */
  readonly #parked = new Map<WorkSource, { readonly tasks: Task[]; count: number }>();
  #running = 0;
  #waiting = 0;
  #error: unknown;

  constructor(options: RunnerOptions) {
    this.#options = options;
  }

  get isFailed(): boolean {
    return this.#error !== undefined;
  }

  /**
   * Queues the records of a batch, and waits whenever the queue is at capacity. Resolves to the number of records that
   * it took from the batch.
   *
   * Stops early if `isFull` returns true, if a record has failed, or after a seek, a pause or a revocation of the
   * partition. After a failure, all records count as taken.
   */
  async add(batch: WorkBatch, isFull?: () => boolean): Promise<number> {
    const { fetcher, records, nextOffset } = batch;
    const { progress } = fetcher;
    const { concurrency } = this.#options;
    const isCurrent = (): boolean => fetcher.isOpen && fetcher.progress === progress;
    const hasCapacity = (taken: number): boolean => {
      if (this.#waiting >= concurrency * QUEUED_PER_SLOT) return false;
      // Queued records still run after `isFull` returns true, so keep the queue short if the caller has such a limit.
      // Add a record only while a slot is idle, and allow one more waiting record for each record that has finished.
      const finished = taken - this.#waiting - this.#running;
      return isFull === undefined || (this.#running < concurrency && this.#waiting < concurrency + finished);
    };
    for (const [n, record] of records.entries()) {
      if (progress === undefined || !isCurrent() || fetcher.isPaused || (n > 0 && isFull?.() === true))
        return n;
      const end = records[n + 1]?.offset ?? nextOffset;
      const ticket = progress.begin(end);
      this.#enqueue({ fetcher, record, progress, ticket, lane: this.#laneOf(batch, n) });
      while (this.#error === undefined && isCurrent() && !hasCapacity(n + 1)) {
        await this.#options.changed();
        this.runReady();
      }
      if (this.#error !== undefined) {
        // Mark the rest of the batch as unfinished, so that the next run() delivers those records again.
        if (end !== nextOffset) progress.begin(nextOffset);
        break;
      }
    }
    return records.length;
  }

  get isBusy(): boolean {
    return this.#running > 0;
  }

  /**
   * Waits for the running and queued records, or until `isCancelled` returns true. After a failure, waits only for the
   * running records.
   */
  async settled(isCancelled: () => boolean): Promise<void> {
    while ((this.isBusy || (this.#waiting > 0 && !this.isFailed)) && !isCancelled())
      await this.#options.changed();
  }

  throwIfFailed(): void {
    if (this.#error !== undefined) throw this.#error;
  }

  #laneOf({ fetcher: { topic, partition }, records }: WorkBatch, n: number): string | undefined {
    const { orderBy } = this.#options;
    const { key } = records[n];
    if (orderBy === 'none' || (orderBy === 'key' && key === null)) return undefined;
    const prefix = `${topic} ${partition}`;
    return orderBy === 'partition'
      ? prefix
      : `${prefix} ${Buffer.from(key as Uint8Array).toString('latin1')}`;
  }

  #enqueue(task: Task): void {
    const lane = task.lane === undefined ? undefined : this.#lanes.get(task.lane);
    this.#waiting++;
    if (lane !== undefined) {
      lane.push(task);
      return;
    }
    if (task.lane !== undefined) this.#lanes.set(task.lane, []);
    this.#ready.push(task);
    this.runReady();
  }

  /** Starts as many tasks as possible. Call it when a partition may have been resumed. */
  runReady(): void {
    while (this.#error === undefined) {
      // Check before each task, because the previous task's handler may have resumed a partition.
      if (this.#parked.size > 0) this.#unpark();
      if (this.#running >= this.#options.concurrency || this.#ready.length === 0) return;
      const task = this.#ready.shift() as Task;
      if (awaitsResume(task.fetcher)) {
        this.#park(task);
      } else {
        this.#waiting--;
        this.#run(task);
      }
    }
  }

  #park(task: Task): void {
    const parked = this.#parked.get(task.fetcher) ?? { tasks: [], count: 0 };
    const count = 1 + (task.lane === undefined ? 0 : (this.#lanes.get(task.lane)?.length ?? 0));
    this.#parked.set(task.fetcher, parked);
    parked.tasks.push(task);
    parked.count += count;
    this.#waiting -= count;
  }

  #unpark(): void {
    for (const [fetcher, { tasks, count }] of this.#parked) {
      if (awaitsResume(fetcher)) continue;
      this.#parked.delete(fetcher);
      this.#ready = [...tasks, ...this.#ready];
      this.#waiting += count;
    }
  }

  #run(task: Task): void {
    const { fetcher, record, progress } = task;
    // The partition may have been reassigned or moved to another offset by now.
    const isCancelled = (): boolean =>
      !fetcher.isOpen || fetcher.progress !== progress || this.#error !== undefined;
    this.#running++;
    fetcher.inFlight++;
    try {
      const isDone = !isCancelled() && this.#options.process(record, isCancelled);
      if (typeof isDone === 'boolean') {
        this.#complete(task, isDone);
        return;
      }
      isDone.then(
        (value) => this.#completeAsync(task, value),
        (error) => this.#completeAsync(task, false, error),
      );
    } catch (error) {
      this.#complete(task, false, error);
    }
  }

  #complete({ fetcher, progress, ticket, lane }: Task, isDone: boolean, error?: unknown): void {
    this.#running--;
    fetcher.inFlight--;
    if (isDone) progress.finish(ticket);
    this.#error ??= error;
    if (lane === undefined) return;
    const next = this.#lanes.get(lane)?.shift();
    if (next === undefined) this.#lanes.delete(lane);
    else this.#ready.push(next);
  }

  #completeAsync(task: Task, isDone: boolean, error?: unknown): void {
    this.#complete(task, isDone, error);
    this.runReady();
    this.#options.wake();
  }
}

/** Whether a partition's tasks must be parked. Those of a closed partition are cancelled instead, to free their lanes. */
function awaitsResume({ isPaused, isOpen }: WorkSource): boolean {
  return isPaused && isOpen;
}

/** Waits for the in-flight records of these partitions. Returns false on timeout. */
export async function waitForIdle(
  clock: Clock,
  fetchers: readonly PartitionFetcher[],
  deadlineMs: () => number,
): Promise<boolean> {
  const isBusy = (): boolean => fetchers.some(({ inFlight }) => inFlight > 0);
  while (isBusy() && clock.nowMs() < deadlineMs()) await pause(clock, 5);
  return !isBusy();
}
