import type { TopicPartitions } from '../core/assignors/assignor.ts';
import { type FeedHost, type FetchedBatch, offsetOf, PartitionFeed } from './partition-feed.ts';
import type { StartPosition } from './types.ts';

/** The partitions that a consumer reads now. They take turns in handing out what they have fetched. */
export class Assignment {
  readonly #host: Omit<FeedHost, 'ready'>;
  #feeds: PartitionFeed[] = [];
  #turn = 0;
  #isPaused = false;
  #wake: () => void = () => undefined;

  constructor(host: Omit<FeedHost, 'ready'>) {
    this.#host = host;
  }

  get feeds(): readonly PartitionFeed[] {
    return this.#feeds;
  }

  /** `topicIds`: the topics for which the positions were found. */
  add(
    partitions: TopicPartitions,
    topicIds: ReadonlyMap<string, string | undefined>,
    startOf: (topic: string, partition: number) => StartPosition,
  ): void {
    const host: FeedHost = { ...this.#host, ready: () => this.wake() };
    for (const [topic, numbers] of partitions) {
      for (const partition of numbers) {
        if (this.find(topic, partition) !== undefined) continue;
        const start = startOf(topic, partition);
        const feed = new PartitionFeed(host, { topic, partition, topicId: topicIds.get(topic) }, start);
        feed.committed = offsetOf(start) ?? -1;
        if (this.#isPaused) feed.pause();
        this.#feeds.push(feed);
      }
    }
  }

  find(topic: string, partition: number): PartitionFeed | undefined {
    return this.#feeds.find((feed) => feed.topic === topic && feed.partition === partition);
  }

  /** Removes these partitions, of which nothing more is handed out, and returns their feeds. */
  remove(partitions: TopicPartitions): PartitionFeed[] {
    const isRemoved = ({ topic, partition }: PartitionFeed): boolean =>
      partitions.get(topic)?.includes(partition) === true;
    const removed = this.#feeds.filter(isRemoved);
    this.#feeds = this.#feeds.filter((feed) => !isRemoved(feed));
    for (const feed of removed) feed.close();
    return removed;
  }

  clear(): PartitionFeed[] {
    const all = this.#feeds;
    this.#feeds = [];
    for (const feed of all) feed.close();
    this.wake();
    return all;
  }

  /** Pauses all partitions until resume(), including those that are added later. */
  pause(): void {
    this.#isPaused = true;
    for (const feed of this.#feeds) feed.pause();
  }

  resume(): void {
    this.#isPaused = false;
    for (const feed of this.#feeds) feed.resume();
  }

  /** Returns what the next partition with records has fetched. */
  take(): FetchedBatch | undefined {
    const { length } = this.#feeds;
    for (let n = 1; n <= length; n++) {
      const index = (this.#turn + n) % length;
      const batch = this.#feeds[index].take();
      if (batch === undefined) continue;
      this.#turn = index;
      return batch;
    }
    return undefined;
  }

  /** Resolves when there may be records again, or when `wake` is called. */
  changed(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }

  wake(): void {
    this.#wake();
  }
}
