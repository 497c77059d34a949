import type { TopicPartitions } from '../core/assignors/assignor.ts';
import { type FetchedBatch, type FetcherOptions, offsetOf, PartitionFetcher } from './partition-fetcher.ts';
import type { StartPosition } from './types.ts';

type AssignmentOptions = Omit<FetcherOptions, 'onRecords'>;

/** The partitions that a consumer currently reads. Their fetched records are delivered round-robin. */
export class Assignment {
  readonly #options: AssignmentOptions;
  #fetchers: PartitionFetcher[] = [];
  #lastIndex = 0;
  #isPaused = false;
  #wake: () => void = () => undefined;

  constructor(options: AssignmentOptions) {
    this.#options = options;
  }

  get fetchers(): readonly PartitionFetcher[] {
    return this.#fetchers;
  }

  /** `topicIds` identifies the topics that the start positions belong to. */
  add(
    partitions: TopicPartitions,
    topicIds: ReadonlyMap<string, string | undefined>,
    startOf: (topic: string, partition: number) => StartPosition,
  ): void {
    const options: FetcherOptions = { ...this.#options, onRecords: () => this.wake() };
    for (const [topic, numbers] of partitions) {
      for (const partition of numbers) {
        if (this.find(topic, partition) !== undefined) continue;
        const start = startOf(topic, partition);
        const fetcher = new PartitionFetcher(
          options,
          { topic, partition, topicId: topicIds.get(topic) },
          start,
        );
        fetcher.committed = offsetOf(start) ?? -1;
        if (this.#isPaused) fetcher.pause();
        this.#fetchers.push(fetcher);
      }
    }
  }

  find(topic: string, partition: number): PartitionFetcher | undefined {
    return this.#fetchers.find((fetcher) => fetcher.topic === topic && fetcher.partition === partition);
  }

  /** Stops delivering the matching partitions, and returns their closed fetchers. */
  remove(isRemoved: (fetcher: PartitionFetcher) => boolean): PartitionFetcher[] {
    const removed = this.#fetchers.filter(isRemoved);
    this.#fetchers = this.#fetchers.filter((fetcher) => !isRemoved(fetcher));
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
}
