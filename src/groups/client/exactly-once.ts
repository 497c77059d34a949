// Exactly-once processing: a handler's output is committed in one transaction with the offsets of its input.
//
// Processing runs in rounds. First the handlers run and their output is buffered, so a failed handler leaves
// nothing behind and a slow one keeps no transaction open. Then one transaction writes the output and the
// offsets. An aborted transaction is retried without calling the handlers again.

import { ANY_TOPIC, checkRecord, snapshotOf, throwInvalidCall } from '../../engine/client/record-check.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { retry } from '../../engine/common/retry.ts';
import type { ReadRecord, RecordInput } from '../../engine/common/types.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import { pause } from '../../engine/platform/timers.ts';
import { byTopic } from '../../rpc/protocol/by-topic.ts';
import type { Producer } from '../../transactions/client/producer.ts';
import type { Assignment } from './assignment.ts';
import { isPromise } from './failure-policy.ts';
import type { OffsetStore, OffsetToCommit } from './offsets.ts';
import type { FetchedBatch, PartitionFetcher } from './partition-fetcher.ts';
import { PartitionProgress } from './progress.ts';
import type { RecordRunner, WorkBatch } from './record-runner.ts';

/** A round ends after this time, so that its output becomes visible soon. */
const ROUND_MS = 100;
/** A round also ends at this many output records, because they are buffered in memory. */
const MAX_OUTPUT_RECORDS = 20_000;
const RETRY_MS = 50;

/** After these errors the transaction is retried with the partitions that this member still owns. */
const REBALANCE_ERRORS: ReadonlySet<string> = new Set([
  'ILLEGAL_GENERATION',
  'REBALANCE_IN_PROGRESS',
  'UNKNOWN_MEMBER_ID',
]);

export interface ExactlyOnceOptions {
  readonly clock: Clock;
  readonly assignment: Assignment;
  readonly offsets: OffsetStore;
  readonly producer: Producer;
  readonly concurrency: number;
  isCancelled(): boolean;
}

export class ExactlyOnce {
  readonly #options: ExactlyOnceOptions;
  readonly #parts = new Map<string, RoundPartition>();
  readonly #output: { readonly from: ReadRecord; readonly topic: string; readonly record: RecordInput }[] =
    [];

  constructor(options: ExactlyOnceOptions) {
    this.#options = options;
  }

  /** Calls the handler for the record `from`, and buffers its output if it succeeds. */
  handle(from: ReadRecord, handler: (output: RecordOutput) => unknown): unknown {
    const output = new RecordOutput();
    const succeeded = (): void => {
      for (const [topic, record] of output.end()) this.write(from, topic, record);
    };
    const result = handler(output);
    if (isPromise(result)) return result.then(succeeded);
    succeeded();
    return undefined;
  }

  /** Buffers an output record of the input record `from`. */
  write(from: ReadRecord, topic: string, record: RecordInput): void {
    this.#output.push({ from, topic, record });
  }

  /** Processes these records and others that are ready, and commits what is done. */
  async round(first: FetchedBatch, runner: RecordRunner): Promise<void> {
    const { assignment, concurrency } = this.#options;
    const endMs = this.#options.clock.nowMs() + ROUND_MS;
    try {
      let batch: FetchedBatch | undefined = first;
      // Slices start small and grow, because the handler's duration is not known in advance.
      for (let size = concurrency; batch !== undefined; size *= 2) {
        const part = this.#partOf(batch.fetcher);
        if (!part.isCurrent) {
          batch.fetcher.requeue(batch);
          break;
        }
        await runner.add(part.take(batch, size));
        await runner.settled();
        if (
          runner.isFailed ||
          this.#options.clock.nowMs() >= endMs ||
          this.#output.length >= MAX_OUTPUT_RECORDS
        )
          break;
        batch = assignment.take();
      }
      await this.#commit();
    } finally {
      for (const part of this.#parts.values()) part.end();
      this.#parts.clear();
      this.#output.length = 0;
    }
  }

  #partOf(fetcher: PartitionFetcher): RoundPartition {
    const key = keyOf(fetcher);
    const part = this.#parts.get(key) ?? new RoundPartition(fetcher);
    this.#parts.set(key, part);
    return part;
  }

  async #commit(): Promise<void> {
    const { producer, offsets, isCancelled } = this.#options;
    for (;;) {
      const parts = [...this.#parts.values()].filter((part) => part.isCurrent && part.hasDone);
      if (parts.length === 0) return;
      const currentOffsets = (): OffsetToCommit[] => {
        if (parts.every((part) => part.isCurrent)) return parts.map((part) => part.offset);
        throw new TidemarkError('REBALANCE_IN_PROGRESS', 'A partition of the transaction has another owner.');
      };
      try {
        await producer.transaction(async (transaction) => {
          for (const [topic, records] of this.#outputOf(parts)) void transaction.sendBatch(topic, records);
          await transaction.addOffsets((id) => offsets.commitIn(id, currentOffsets));
        });
        for (const part of parts) part.committed();
        return;
      } catch (error) {
        if (!(error instanceof TidemarkError) || !(error.retriable || REBALANCE_ERRORS.has(error.code)))
          throw error;
        if (isCancelled()) throw error;
      }
      await pause(this.#options.clock, RETRY_MS);
      // If the response was lost, the transaction may have committed anyway.
      if (await this.#isCommitted(parts)) {
        for (const part of parts) part.committed();
        return;
      }
    }
  }

  /**
   * Waits until no transaction is pending, and returns whether the offsets were committed. Checks only the
   * partitions that this member still owns: the next owner of any other may have committed further.
   */
  async #isCommitted(parts: readonly RoundPartition[]): Promise<boolean> {
    const partitions = new Map<string, number[]>();
    for (const { offset } of parts)
      partitions.set(offset.topic, [...(partitions.get(offset.topic) ?? []), offset.partition]);
    const { clock, offsets, isCancelled } = this.#options;
    const found = await retry(
      () => offsets.fetch(partitions),
      ({ retriable }) => retriable && !isCancelled(),
      () => pause(clock, RETRY_MS),
    );
    return parts
      .filter((part) => part.isCurrent)
      .every(
        ({ offset: { topic, partition, offset } }) => found.get(topic)?.get(partition)?.offset === offset,
      );
  }

  /**
   * Groups the output of done records by topic. Records after an unfinished one are redelivered, so their
   * output is dropped.
   */
  #outputOf(parts: readonly RoundPartition[]): [topic: string, records: RecordInput[]][] {
    const ends = new Map(parts.map(({ offset }) => [keyOf(offset), offset.offset]));
    const done = this.#output.filter(({ from }) => from.offset < (ends.get(keyOf(from)) ?? 0));
    return Array.from(byTopic(done), ([topic, output]) => [topic, output.map(({ record }) => record)]);
  }
}

/**
 * A partition's state within a round. The partition's own progress advances only when a transaction commits.
 */
class RoundPartition {
  readonly #fetcher: PartitionFetcher;
  /** The fetcher's progress at the start of the round. A seek or the loss of the partition replaces it. */
  readonly #committed: PartitionProgress;
  readonly #done: PartitionProgress;
  readonly #start: number;
  /** The offset after the records that were taken. */
  #taken: number;

  constructor(fetcher: PartitionFetcher) {
    if (fetcher.progress === undefined) throw new Error('a partition with records has no progress');
    this.#fetcher = fetcher;
    this.#committed = fetcher.progress;
    this.#start = fetcher.progress.done;
    this.#taken = this.#start;
    this.#done = new PartitionProgress(this.#start);
    fetcher.inFlight++;
    fetcher.isInTransaction = true;
  }

  get isCurrent(): boolean {
    return this.#fetcher.progress === this.#committed;
  }

  get hasDone(): boolean {
    return this.#done.done > this.#start;
  }

  get offset(): OffsetToCommit {
    const { topic, partition, topicId, leaderEpoch } = this.#fetcher;
    return { topic, partition, topicId, leaderEpoch, offset: this.#done.done };
  }

  /** Takes the first `size` records of the batch, and returns the rest to the fetcher. */
  take(batch: FetchedBatch, size: number): WorkBatch {
    const fetcher = this.#fetcher;
    const records = batch.records.slice(0, size);
    const rest = batch.records.slice(size);
    if (rest.length > 0) fetcher.requeue({ ...batch, records: rest });
    const nextOffset = rest[0]?.offset ?? batch.nextOffset;
    this.#taken = nextOffset;
    const part = this;
    const { topic, partition } = fetcher;
    const source = {
      topic,
      partition,
      progress: this.#done,
      inFlight: 0,
      get isOpen() {
        return fetcher.isOpen && part.isCurrent;
      },
    };
    return { fetcher: source, records, nextOffset };
  }

  committed(): void {
    const { offset } = this.offset;
    this.#committed.advance(offset);
    if (this.isCurrent) this.#fetcher.committed = offset;
  }

  /** Ends the round, and seeks back to the first record that it has taken but not committed. */
  end(): void {
    const fetcher = this.#fetcher;
    fetcher.inFlight--;
    fetcher.isInTransaction = false;
    if (fetcher.isOpen && this.isCurrent && this.#committed.done < this.#taken)
      fetcher.seek({ offset: this.#committed.done, leaderEpoch: fetcher.leaderEpoch });
  }
}

function keyOf({ topic, partition }: { readonly topic: string; readonly partition: number }): string {
  return `${partition} ${topic}`;
}

/** Buffers the output of a handler for one record until the handler has succeeded. */
export class RecordOutput {
  #records: [topic: string, record: RecordInput][] | undefined = [];

  /** Writes a record once the handler has succeeded. There is nothing to await. */
  send(topic: string, record: RecordInput): void;
  send(topic: string, record: RecordInput, surplus?: unknown): void {
    if (typeof topic !== 'string' || surplus !== undefined) throwInvalidCall('send', topic, surplus);
    checkRecord(record, ANY_TOPIC);
    if (this.#records === undefined) {
      const message =
        'The handler has ended: its output is complete. Await all your work inside the handler.';
      throw new TidemarkError('INVALID_TXN_STATE', message);
    }
    this.#records.push([topic, snapshotOf(record)]);
  }

  /**
   * Returns the buffered records, and rejects further ones.
   *
   * @internal
   */
  end(): readonly (readonly [topic: string, record: RecordInput])[] {
    const records = this.#records ?? [];
    this.#records = undefined;
    return records;
  }
}
