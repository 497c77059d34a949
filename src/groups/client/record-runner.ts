import type { ReadRecord } from '../../engine/common/types.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { FetchedBatch, PartitionFeed } from './partition-feed.ts';
import type { PartitionProgress, Ticket } from './progress.ts';
import type { OrderBy } from './types.ts';

/** What the work needs of the partition that its records come from. */
export type WorkSource = Pick<PartitionFeed, 'topic' | 'partition' | 'isOpen' | 'progress' | 'inHand'>;

export interface WorkBatch extends Omit<FetchedBatch, 'feed'> {
  readonly feed: WorkSource;
}

interface Task {
  readonly feed: WorkSource;
  readonly record: ReadRecord;
  /** The progress of the feed when the record was taken: a seek begins another. */
  readonly progress: PartitionProgress;
  readonly ticket: Ticket;
  readonly lane: string | undefined;
}

export interface WorkOptions {
  readonly concurrency: number;
  readonly orderBy: OrderBy;
  /**
   * Processes one record, and tries again after a failure unless `isOver`. Returns false if the record was
   * given up, and has to come again. An error stops the work.
   */
  process(record: ReadRecord, isOver: () => boolean): boolean | Promise<boolean>;
  /** Resolves after a call of `wake`, and when a partition is closed. */
  changed(): Promise<void>;
  /** Called when a record is done or has failed. After a failure, nothing more is begun. */
  wake(): void;
}

/**
 * How many records are taken ahead for each running one. Behind a busy key there may be records that can
 * begin.
 */
const AHEAD = 16;

/** Runs a handler for many records side by side, and keeps the order where it counts. */
export class RecordRunner {
  readonly #options: WorkOptions;
  /** Maps each lane to the tasks that wait for its running one. */
  readonly #lanes = new Map<string, Task[]>();
  #free: Task[] = [];
  #running = 0;
  #waiting = 0;
  #error: unknown;

  constructor(options: WorkOptions) {
    this.#options = options;
  }

  get isFailed(): boolean {
    return this.#error !== undefined;
  }

  /**
   * Takes the records of a batch, and resolves when there is room for more, when a record has failed, or when
   * the partition is given up: a handler may never end.
   */
  async add(batch: WorkBatch): Promise<void> {
    const { feed, records, nextOffset } = batch;
    const { progress } = feed;
    const isRead = (): boolean => feed.isOpen && feed.progress === progress;
    for (const [n, record] of records.entries()) {
      if (progress === undefined || !isRead()) return;
      const end = n === records.length - 1 ? nextOffset : record.offset + 1;
      const ticket = progress.begin(end);
      this.#start({ feed, record, progress, ticket, lane: this.#laneOf(batch, n) });
      while (this.#error === undefined && isRead() && this.#waiting >= this.#options.concurrency * AHEAD)
        await this.#options.changed();
      if (this.#error !== undefined) {
        // The rest counts as unfinished, so that the next run begins with it.
        if (end !== nextOffset) progress.begin(nextOffset);
        return;
      }
    }
  }

  get isBusy(): boolean {
    return this.#running > 0;
  }

  /** Resolves once all records are processed, or given up. */
  async settled(): Promise<void> {
    while (this.isBusy || (this.#waiting > 0 && !this.isFailed)) await this.#options.changed();
  }

  /** Throws the error of the record that has stopped the work, if one has. */
  throwError(): void {
    if (this.#error !== undefined) throw this.#error;
  }

  #laneOf({ feed: { topic, partition }, records }: WorkBatch, n: number): string | undefined {
    const { orderBy } = this.#options;
    const { key } = records[n];
    if (orderBy === 'none' || (orderBy === 'key' && key === null)) return undefined;
    const place = `${topic} ${partition}`;
    return orderBy === 'partition' ? place : `${place} ${Buffer.from(key as Uint8Array).toString('latin1')}`;
  }

  #start(task: Task): void {
    const lane = task.lane === undefined ? undefined : this.#lanes.get(task.lane);
    if (lane !== undefined) {
      lane.push(task);
      this.#waiting++;
    } else {
      if (task.lane !== undefined) this.#lanes.set(task.lane, []);
      this.#free.push(task);
      this.#waiting++;
      this.#runFree();
    }
  }

  #runFree(): void {
    while (this.#error === undefined && this.#running < this.#options.concurrency && this.#free.length > 0) {
      const task = this.#free.shift() as Task;
      this.#waiting--;
      this.#run(task);
    }
  }

  #run(task: Task): void {
    const { feed, record, progress } = task;
    // The partition may belong to another member by now, or be read on from another offset.
    const isOver = (): boolean => !feed.isOpen || feed.progress !== progress || this.#error !== undefined;
    this.#running++;
    feed.inHand++;
    try {
      const isDone = !isOver() && this.#options.process(record, isOver);
      if (typeof isDone === 'boolean') {
        this.#ended(task, isDone);
        return;
      }
      isDone.then(
        (value) => this.#endedLater(task, value),
        (error) => this.#endedLater(task, false, error),
      );
    } catch (error) {
      this.#ended(task, false, error);
    }
  }

  #ended({ feed, progress, ticket, lane }: Task, isDone: boolean, error?: unknown): void {
    this.#running--;
    feed.inHand--;
    if (isDone) progress.finish(ticket);
    this.#error ??= error;
    if (lane === undefined) return;
    const next = this.#lanes.get(lane)?.shift();
    if (next === undefined) this.#lanes.delete(lane);
    else this.#free.push(next);
  }

  #endedLater(task: Task, isDone: boolean, error?: unknown): void {
    this.#ended(task, isDone, error);
    this.#runFree();
    this.#options.wake();
  }
}

/**
 * Waits until the records of these partitions that are being processed are done, at most this long. Returns
 * whether they are.
 */
export async function finished(feeds: readonly PartitionFeed[], limitMs: number): Promise<boolean> {
  const endMs = systemClock.nowMs() + limitMs;
  const isBusy = (): boolean => feeds.some(({ inHand }) => inHand > 0);
  while (isBusy() && systemClock.nowMs() < endMs) await pause(systemClock, 5);
  return !isBusy();
}
