// Exactly-once processing: a handler's output is committed in one transaction with the offsets of its input.
//
// Processing runs in rounds. First the handlers run and their output is buffered, so a failed handler leaves
// nothing behind and a slow one keeps no transaction open. Then one transaction writes the output and the
// offsets. An aborted transaction is retried without calling the handlers again.

import { ANY_TOPIC, checkRecord, snapshotOf, throwInvalidCall } from '../../engine/client/record-check.ts';
import { backoffMs } from '../../engine/client/session.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { RetryWarning, retry } from '../../engine/common/retry.ts';
import type { ReadRecord, RecordInput } from '../../engine/common/types.ts';
import { singleRecordBatchBytes } from '../../engine/log/batch/record-batch-writer.ts';
import type { Platform } from '../../engine/platform/ports.ts';
import { pause } from '../../engine/platform/timers.ts';
import { byTopic } from '../../rpc/protocol/by-topic.ts';
import { UnconfirmedCommitError } from '../../transactions/client/open-transaction.ts';
import type { Producer } from '../../transactions/client/producer.ts';
import type { Transaction } from '../../transactions/client/transaction.ts';
import { MAX_OUTPUT_BYTES } from '../limits.ts';
import type { Assignment } from './assignment.ts';
import { isPromise } from './failure-policy.ts';
import { type OffsetStore, type OffsetToCommit, REBALANCE_ERRORS } from './offsets.ts';
import type { FetchedBatch, PartitionFetcher } from './partition-fetcher.ts';
import { PartitionProgress } from './progress.ts';
import type { RecordRunner } from './record-runner.ts';

/** A round takes no further records after this time, so that its output becomes visible soon. */
const ROUND_MS = 100;
/** A round takes no further records once it has this much output, which is buffered in memory. */
const ROUND_BYTES = MAX_OUTPUT_BYTES / 2;
/**
 * The options of the producer that writes the output. With these timeouts, a stuck write fails soon enough for the
 * consumer to warn about its cause within ten seconds.
 */
export const OUTPUT_OPTIONS = { deliveryTimeoutMs: 8_000, maxBlockMs: 8_000 };

export interface ExactlyOnceOptions {
  readonly platform: Platform;
  readonly assignment: Assignment;
  readonly offsets: OffsetStore;
  readonly producer: Producer;
  isCancelled(): boolean;
  warn(error: TidemarkError): void;
}

interface OutputRecord {
  readonly topic: string;
  readonly record: RecordInput;
  readonly bytes: number;
}

/** All that the handler has written for the input record at `offset`. */
interface Output {
  readonly part: RoundPartition;
  readonly offset: number;
  readonly records: readonly OutputRecord[];
  readonly bytes: number;
}

/** The offsets that one transaction commits. */
type Ends = readonly (readonly [RoundPartition, number])[];

export class ExactlyOnce {
  readonly #options: ExactlyOnceOptions;
  readonly #warning: RetryWarning;
  /** The output for the batch whose handlers are running. */
  readonly #written: Omit<Output, 'part'>[] = [];
  #roundBytes = 0;

  constructor(options: ExactlyOnceOptions) {
    this.#options = options;
    this.#warning = new RetryWarning(options.platform.clock, 'The transaction of exactlyOnce', options.warn);
  }

  /** Calls the handler for the record `from`, and buffers its output if it succeeds. */
  handle(from: ReadRecord, handler: (output: RecordOutput) => unknown): unknown {
    const output = new RecordOutput();
    const succeeded = (): void => this.write(from, output.end());
    const result = handler(output);
    return isPromise(result) ? result.then(succeeded) : succeeded();
  }

  /** Buffers the output of an input record. */
  write({ offset }: ReadRecord, records: readonly OutputRecord[]): void {
    const bytes = bytesOf(records);
    this.#written.push({ offset, records, bytes });
    this.#roundBytes += bytes;
  }

  /** Runs one round: processes `first` and any further fetched batches that fit, and commits the finished records. */
  async round(first: FetchedBatch, runner: RecordRunner): Promise<void> {
    const { assignment, platform, isCancelled } = this.#options;
    const endMs = platform.clock.nowMs() + ROUND_MS;
    const isFull = (): boolean => this.#roundBytes >= ROUND_BYTES || platform.clock.nowMs() >= endMs;
    const parts = new Map<PartitionFetcher, RoundPartition>();
    const outputs: Output[] = [];
    this.#roundBytes = 0;
    try {
      for (let batch: FetchedBatch | undefined = first; batch !== undefined; batch = assignment.take()) {
        const part = parts.get(batch.fetcher) ?? new RoundPartition(batch.fetcher);
        parts.set(batch.fetcher, part);
        await part.process(batch, runner, isFull);
        await runner.settled(isCancelled);
        const written = this.#written.splice(0).sort((one, other) => one.offset - other.offset);
        for (const { offset, records, bytes } of written) outputs.push({ part, offset, records, bytes });
        if (runner.isFailed || !part.isCurrent || isFull()) break;
      }
      await this.#commitAll([...parts.values()], outputs);
    } finally {
      for (const part of parts.values()) part.end();
    }
  }

  /** Commits the done records, normally in one transaction. `outputs` is in the order of the input. */
  async #commitAll(parts: readonly RoundPartition[], outputs: readonly Output[]): Promise<void> {
    const { platform, isCancelled } = this.#options;
    let maxBytes = MAX_OUTPUT_BYTES;
    let failures = 0;
    while (!isCancelled()) {
      // Records after an unfinished one are delivered again, so their output is dropped.
      const rest = outputs.filter(({ part, offset }) => part.isCommittable(offset));
      const taken = takeUpTo(maxBytes, rest);
      const ends = parts
        .map((part) => [part, rest.find((output) => output.part === part)?.offset ?? part.done] as const)
        .filter(([part, end]) => part.isCommittable(end - 1));
      if (ends.length === 0) return;
      const startedAtMs = platform.clock.nowMs();
      let sentBytes = 0;
      try {
        await this.#commit(ends, (transaction) => {
          sentBytes = bytesOf(taken);
          writeAll(transaction, taken);
        });
        for (const [part, end] of ends) part.committed(end);
        this.#warning.reset();
        failures = 0;
        maxBytes = Math.min(2 * Math.max(maxBytes, sentBytes), MAX_OUTPUT_BYTES);
      } catch (error) {
        if (!(error instanceof TidemarkError)) throw error;
        // Stop silently. A consumer that closes before the commit emits its own warning.
        if (isCancelled() || error.code === 'CLOSED') return;
        // After a rebalance, the transaction is retried with the partitions that this member still owns.
        const isRebalance = REBALANCE_ERRORS.has(error.code) || error.code === 'UNKNOWN_MEMBER_ID';
        const isFinal = !error.retriable && !isRebalance;
        if (isFinal && sentBytes === 0) throw error;
        // If the transaction had the output of only one input record, that record is at fault. Otherwise, retry with
        // smaller transactions, to find the faulty record and commit the records before it.
        if (isFinal && taken.length === 1) throw rejectedOutput(taken[0], error);
        // Halve the next transaction. It is then less likely to time out, and leaves fewer aborted records if it fails.
        if (sentBytes > 0) maxBytes = sentBytes / 2;
        if (isFinal) continue;
        this.#warning.failed(error, startedAtMs);
        await pause(platform.clock, backoffMs(++failures, platform.random()));
      }
    }
  }

  /**
   * Writes output and offsets in one transaction. If the coordinator does not confirm the commit, reads the group's
   * offsets to learn the outcome.
   */
  async #commit(ends: Ends, write: (transaction: Transaction) => void): Promise<void> {
    const { producer, offsets } = this.#options;
    const currentOffsets = (): OffsetToCommit[] => {
      if (ends.every(([part]) => part.isOwned)) return ends.map(([part, end]) => part.offsetAt(end));
      throw new TidemarkError('REBALANCE_IN_PROGRESS', 'A partition of the transaction has another owner.');
    };
    try {
      await producer.transaction((transaction) => {
        write(transaction);
        transaction.addOffsets((open) => offsets.commitIn(open, currentOffsets)).catch(() => undefined);
      });
    } catch (error) {
      if (!(error instanceof UnconfirmedCommitError && (await this.#isCommitted(ends)))) throw error;
    }
  }

  /**
   * Waits until no transaction is pending on these offsets, and returns whether they were committed. Ignores the
   * partitions that this member has lost, because their new owners may have committed later offsets.
   */
  async #isCommitted(ends: Ends): Promise<boolean> {
    const { platform, offsets, isCancelled } = this.#options;
    const topics = byTopic(ends.map(([part, end]) => part.offsetAt(end)));
    const partitions = new Map(
      Array.from(topics, ([topic, each]) => [topic, each.map(({ partition }) => partition)]),
    );
    const found = await retry(
      () => offsets.fetch(partitions),
      ({ retriable }) => retriable && !isCancelled(),
      (failures) => pause(platform.clock, backoffMs(failures, platform.random())),
    );
    return ends.every(([part, end]) => {
      const { topic, partition } = part.offsetAt(end);
      return !part.isOwned || found.get(topic)?.get(partition)?.offset === end;
    });
  }
}

function bytesOf(items: readonly { readonly bytes: number }[]): number {
  return items.reduce((sum, { bytes }) => sum + bytes, 0);
}

/** Removes and returns the first output, and as many further ones as fit into `maxBytes`. */
function takeUpTo(maxBytes: number, outputs: Output[]): Output[] {
  let bytes = 0;
  const end = outputs.findIndex((output, n) => {
    bytes += output.bytes;
    return n > 0 && bytes > maxBytes;
  });
  return outputs.splice(0, end === -1 ? outputs.length : end);
}

function writeAll(transaction: Transaction, outputs: readonly Output[]): void {
  for (const [topic, ofTopic] of byTopic(outputs.flatMap(({ records }) => records))) {
    const records = ofTopic.map(({ record }) => record);
    transaction.sendBatch(topic, records).catch(() => undefined);
  }
}

function rejectedOutput({ part, offset }: Output, cause: TidemarkError): TidemarkError {
  const { topic, partition } = part.offsetAt(offset);
  const message = `The output of the record at offset ${offset} in partition ${partition} of '${topic}' cannot be committed. ${cause.message}`;
  return new TidemarkError(cause.code, message, { cause });
}

/**
 * A partition's state within a round. The partition's own progress advances only when a transaction commits.
 */
class RoundPartition {
  readonly #fetcher: PartitionFetcher;
  /** The fetcher's progress at the start of the round. A seek or the loss of the partition replaces it. */
  readonly #progress: PartitionProgress;
  readonly #resets: number;
  readonly #done: PartitionProgress;
  /** The leader epoch to commit with the offsets. It is copied from the fetcher, because a seek clears it there. */
  #leaderEpoch = -1;
  /**
   * `#committed` is the offset after the last committed record. `#taken` is the offset after the last record that was
   * passed to the runner.
   */
  #committed: number;
  #taken: number;

  constructor(fetcher: PartitionFetcher) {
    if (fetcher.progress === undefined) throw new Error('a partition with records has no progress');
    this.#fetcher = fetcher;
    this.#progress = fetcher.progress;
    this.#resets = fetcher.resets;
    this.#committed = fetcher.progress.done;
    this.#taken = this.#committed;
    this.#done = new PartitionProgress(this.#committed);
    fetcher.inFlight++;
    fetcher.isInTransaction = true;
  }

  /**
   * Whether the finished records can still be committed. False once the partition was lost, truncated or recreated, but
   * still true after a seek.
   */
  get isOwned(): boolean {
    return this.#fetcher.resets === this.#resets;
  }

  /** Whether the fetcher's next records follow those of this round. False after a seek or the loss of the partition. */
  get isCurrent(): boolean {
    return this.#fetcher.progress === this.#progress;
  }

  get done(): number {
    return this.#done.done;
  }

  /**
   * Whether the record at `offset` is ready to be committed: it is uncommitted, and it and all earlier records are
   * done.
   */
  isCommittable(offset: number): boolean {
    return this.isOwned && offset >= this.#committed && offset < this.done;
  }

  offsetAt(offset: number): OffsetToCommit {
    const { topic, partition, topicId } = this.#fetcher;
    return { topic, partition, topicId, leaderEpoch: this.#leaderEpoch, offset };
  }

  /** Starts the handlers for the batch until the round is full, and returns the rest to the fetcher. */
  async process(batch: FetchedBatch, runner: RecordRunner, isFull: () => boolean): Promise<void> {
    const fetcher = this.#fetcher;
    const { progress, topic, partition } = fetcher;
    if (this.isCurrent) this.#leaderEpoch = fetcher.leaderEpoch;
    const part = this;
    const source = {
      topic,
      partition,
      progress: this.#done,
      inFlight: 0,
      // A round finishes the records that it has taken, because its transaction cannot wait for resume().
      isPaused: false,
      get isOpen() {
        return fetcher.isOpen && part.isCurrent;
      },
    };
    const takesNoMore = (): boolean => isFull() || fetcher.isPaused;
    const rest = batch.records.slice(await runner.add({ ...batch, fetcher: source }, takesNoMore));
    this.#taken = rest[0]?.offset ?? batch.nextOffset;
    // Put the remaining records back, unless a handler has moved the fetcher with seek().
    if (rest.length > 0 && fetcher.progress === progress) fetcher.requeue({ ...batch, records: rest });
  }

  committed(offset: number): void {
    this.#committed = offset;
    this.#progress.advance(offset);
    if (this.isOwned) this.#fetcher.committed = offset;
  }

  /** Ends the round, and seeks back to the first record that it has taken but not committed. */
  end(): void {
    const fetcher = this.#fetcher;
    fetcher.inFlight--;
    fetcher.isInTransaction = false;
    if (fetcher.isOpen && this.isCurrent && this.#progress.done < this.#taken)
      fetcher.seek({ offset: this.#progress.done, leaderEpoch: fetcher.leaderEpoch });
  }
}

export function outputRecord(topic: string, record: RecordInput): OutputRecord {
  return { topic, record, bytes: singleRecordBatchBytes(record.key, record.value, record.headers) };
}

/** Buffers the output of a handler for one record until the handler has succeeded. */
export class RecordOutput {
  #records: OutputRecord[] | undefined = [];
  #bytes = 0;

  /**
   * Adds a record to the output, which is written once the handler has succeeded. There is nothing to await. Throws if
   * the output for one input record exceeds 8 MiB.
   */
  send(topic: string, record: RecordInput): void;
  send(topic: string, record: RecordInput, surplus?: unknown): void {
    if (typeof topic !== 'string' || surplus !== undefined) throwInvalidCall('send', topic, surplus);
    checkRecord(record, ANY_TOPIC);
    if (this.#records === undefined) {
      const message =
        'The handler has ended: its output is complete. Await all your work inside the handler.';
      throw new TidemarkError('INVALID_TXN_STATE', message);
    }
    const added = outputRecord(topic, snapshotOf(record));
    if (this.#bytes + added.bytes > MAX_OUTPUT_BYTES) {
      const message = `The output of one record exceeds ${MAX_OUTPUT_BYTES} bytes. Write larger output with producer.transaction().`;
      throw new TidemarkError('MESSAGE_TOO_LARGE', message);
    }
    this.#bytes += added.bytes;
    this.#records.push(added);
  }

  /**
   * Returns the buffered records, and rejects further ones.
   *
   * @internal
   */
  end(): readonly OutputRecord[] {
    const records = this.#records ?? [];
    this.#records = undefined;
    return records;
  }
}
