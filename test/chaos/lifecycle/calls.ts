// What a user does with topics, groups and queues. The same calls run in the process of the cluster and over TCP, so they
// take and return plain data.
import { type Client, type Cluster, TidemarkError, text } from '../../../src/index.ts';
import { sleep } from '../../threads/fixtures.ts';

type User = Client | Cluster;

export interface Place {
  readonly partition: number;
  readonly offset: number;
}

/** A group of consumers gives up after this time without the records that it waits for. */
const CONSUME_LIMIT_MS = 20_000;
/** Pretends to fail, so that the transaction is aborted. */
const CHANGED_MIND = 'changed my mind';

export const calls = {
  async createTopic(user: User, topic: string, partitions: number): Promise<void> {
    await user.admin.createTopic(topic, { partitions });
  },

  listTopics(user: User): Promise<string[]> {
    return user.admin.listTopics();
  },

  async deleteTopic(user: User, topic: string): Promise<void> {
    await user.admin.deleteTopic(topic);
  },

  async createPartitions(user: User, topic: string, total: number): Promise<void> {
    await user.admin.createPartitions(topic, total);
  },

  async deleteRecords(user: User, topic: string, partition: number, offset: number): Promise<void> {
    await user.admin.deleteRecords(topic, { [partition]: offset });
  },

  async setSegmentBytes(user: User, topic: string, bytes: number): Promise<void> {
    await user.admin.alterTopicConfig(topic, { set: { 'segment.bytes': bytes } });
  },

  async send(user: User, topic: string, values: readonly string[]): Promise<Place[]> {
    const producer = user.producer();
    const places = await producer.sendBatch(
      topic,
      values.map((value) => ({ key: value, value })),
    );
    await producer.close();
    return places.map(({ partition, offset }) => ({ partition, offset }));
  },

  /** Writes to all topics in one transaction. It is committed, or aborted. */
  async transact(user: User, topics: readonly string[], value: string, isCommitted: boolean): Promise<void> {
    const producer = user.producer();
    try {
      await producer.transaction(async (tx) => {
        for (const topic of topics) await tx.send(topic, { key: value, value });
        if (!isCommitted) throw new Error(CHANGED_MIND);
      });
    } catch (error) {
      if ((error as Error).message !== CHANGED_MIND) throw error;
    } finally {
      await producer.close();
    }
  },

  /** All records of a topic, by partition: their offsets and values. */
  async read(user: User, topic: string, partitions: number): Promise<[number, string][][]> {
    const logs: [number, string][][] = [];
    for (let partition = 0; partition < partitions; partition++) {
      const log: [number, string][] = [];
      // The oldest records may have been deleted.
      for (let offset: number | undefined; ; ) {
        const from = offset === undefined ? { timestamp: 0 } : { offset };
        const { records, nextOffset } = await user.read(topic, { partition, ...from });
        for (const record of records) log.push([record.offset, String(record.value)]);
        if (nextOffset === offset) break;
        offset = nextOffset;
      }
      logs.push(log);
    }
    return logs;
  },

  /** A member of the group reads until it has seen these values, and leaves. Resolves to all that it got. */
  async consume(user: User, group: string, topic: string, wanted: readonly string[]): Promise<string[]> {
    const signal = AbortSignal.timeout(CONSUME_LIMIT_MS);
    const consumer = user.consumer({ group, topics: topic, value: text, signal });
    const missing = new Set(wanted);
    const got: string[] = [];
    if (missing.size > 0) {
      for await (const { value } of consumer) {
        got.push(value as string);
        missing.delete(value as string);
        if (missing.size === 0) break;
      }
    }
    await consumer.close();
    return got;
  },

  /** Sends jobs, of which some are delayed, and processes all that the queue has. Resolves to their values. */
  async work(user: User, name: string, values: readonly string[], delayMs: number): Promise<string[]> {
    const queue = user.queue<string>(name);
    await queue.sendBatch(values.map((value, n) => ({ value, delayMs: n % 2 === 0 ? 0 : delayMs })));
    const done: string[] = [];
    queue.process(({ value }) => done.push(value));
    const untilMs = performance.now() + CONSUME_LIMIT_MS;
    const missing = new Set(values);
    while (missing.size > 0 && performance.now() < untilMs) {
      await sleep(5);
      for (const value of done) missing.delete(value);
    }
    await queue.close();
    return done;
  },
};

export type CallName = keyof typeof calls;

/** What one process tells another of an error. */
export function describeError(error: unknown): string {
  if (error instanceof TidemarkError) return `${error.code}: ${error.message}`;
  return String((error as Error).stack ?? error);
}
