import type { TopicPartitions } from '../core/assignors/assignor.ts';
import { MIN_SMALL_FETCH_BYTES, SMALL_FETCH_BYTES_PER_CLIENT } from '../limits.ts';
import type { Committed } from './offsets.ts';
import { type FetchedBatch, type FetcherOptions, offsetOf, PartitionFetcher } from './partition-fetcher.ts';
import type { StartPosition } from './types.ts';

type AssignmentOptions = Omit<FetcherOptions, 'onRecords' | 'smallFetchBytes'>;

/** The partitions that a consumer currently reads. Their fetched records are delivered round-robin. */
export class Assignment {
  readonly #options: FetcherOptions;
  #fetchers: PartitionFetcher[] = [];
  /** The number of fetchers, including those that add() is about to create. */
  #partitionCount = 0;
  #lastIndex = 0;
  #isPaused = false;
  #wake: () => void = () => undefined;

  constructor(options: AssignmentOptions) {
    this.#options = {
      ...options,
      onRecords: () => this.wake(),
      smallFetchBytes: () => this.#smallFetchBytes(),
    };
  }

  get fetchers(): readonly PartitionFetcher[] {
    return this.#fetchers;
  }

  /** Starts fetching these partitions. `topicIds` has the id of each topic when the start positions were looked up. */
  add(
    partitions: TopicPartitions,
    topicIds: ReadonlyMap<string, string | undefined>,
    startOf: (topic: string, partition: number) => StartPosition | Committed,
  ): void {
    const added = [...partitions].flatMap(([topic, numbers]) =>
      [...new Set(numbers)]
        .filter((partition) => this.find(topic, partition) === undefined)
        .map((partition) => ({ topic, partition, topicId: topicIds.get(topic) })),
    );
    // Update the count first. A new fetcher fetches immediately, and its fetch size depends on the partition count.
    this.#setPartitionCount(this.#fetchers.length + added.length);
    for (const each of added) {
      const start = startOf(each.topic, each.partition);
      // If the topic was unknown, it may have been deleted, and its offset must not apply to a new topic of that name.
      if (typeof start === 'object' && 'topicId' in start) each.topicId ??= start.topicId;
      const fetcher = new PartitionFetcher(this.#options, each, start);
      fetcher.committed = offsetOf(start) ?? -1;
      if (this.#isPaused) fetcher.pause();
      this.#fetchers.push(fetcher);
    }
  }

  find(topic: string, partition: number): PartitionFetcher | undefined {
    return this.#fetchers.find((fetcher) => fetcher.topic === topic && fetcher.partition === partition);
  }

  /** Stops delivering the matching partitions, and returns their closed fetchers. */
  remove(isRemoved: (fetcher: PartitionFetcher) => boolean): PartitionFetcher[] {
    const removed = this.#fetchers.filter(isRemoved);
    this.#fetchers = this.#fetchers.filter((fetcher) => !isRemoved(fetcher));
    this.#setPartitionCount(this.#fetchers.length);
    for (const fetcher of removed) fetcher.close();
    return removed;
  }

  clear(): PartitionFetcher[] {
    this.wake();
    return this.remove(() => true);
  }

  /** Pauses all partitions until resume(), including those that are added later. */
  pause(): void {
    this.#isPaused = true;
    for (const fetcher of this.#fetchers) fetcher.pause();
  }

  resume(): void {
    this.#isPaused = false;
    for (const fetcher of this.#fetchers) fetcher.resume();
  }

  /** Returns the next batch from the next partition that has one. */
  take(): FetchedBatch | undefined {
    const { length } = this.#fetchers;
    for (let n = 1; n <= length; n++) {
      const index = (this.#lastIndex + n) % length;
      const batch = this.#fetchers[index].take();
      if (batch === undefined) continue;
      this.#lastIndex = index;
      return batch;
    }
    return undefined;
  }

  /** Resolves when records may be available, or when wake() is called. */
  changed(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }

  wake(): void {
    this.#wake();
  }

  /** Sets the count. While the count is above zero, this consumer is one of the session's active readers. */
  #setPartitionCount(count: number): void {
    const { session } = this.#options;
    if (this.#partitionCount > 0) session.activeReaders--;
    this.#partitionCount = count;
    if (count > 0) session.activeReaders++;
  }

  #smallFetchBytes(): number {
    const consumerBytes = SMALL_FETCH_BYTES_PER_CLIENT / this.#options.session.activeReaders;
    return Math.max(MIN_SMALL_FETCH_BYTES, Math.floor(consumerBytes / this.#partitionCount));
  }
}
