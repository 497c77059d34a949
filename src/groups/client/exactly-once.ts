// Exactly once: what a handler writes is committed in one transaction with the offsets of the records that it
// has processed.
//
// The work comes in rounds. First handlers process records, and their output is kept here: a handler that
// fails leaves nothing, and a slow one holds up no transaction. Then one transaction writes the output and
// the offsets. If it is aborted, it is tried again without calling any handler.

import {
  ANY_TOPIC,
  checkFields,
  checkRecord,
  refuseCall,
  snapshotOf,
} from '../../engine/client/record-check.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import type { ReadRecord, RecordInput } from '../../engine/common/types.ts';
import { nowMs, systemClock } from '../../engine/platform/clock.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { Producer } from '../../transactions/client/producer.ts';
import type { Assignment } from './assignment.ts';
import { isPromise } from './failure-policy.ts';
import type { MemberIdentity } from './membership.ts';
import type { OffsetStore, PartitionOffset } from './offsets.ts';
import type { FetchedBatch, PartitionFeed } from './partition-feed.ts';
import { PartitionProgress } from './progress.ts';
import type { RecordRunner, WorkBatch } from './record-runner.ts';

/**
 * A round ends after this time, so that output becomes visible soon. The commit takes some milliseconds more.
 */
const ROUND_MS = 100;
/** A round also ends with this many output records, because they are kept in memory. */
const OUTPUT_MAX = 20_000;
const RETRY_MS = 50;

/** After these errors the transaction is tried again, with the partitions that this member still has. */
const REPEATED: ReadonlySet<string> = new Set([
  'ILLEGAL_GENERATION',
  'REBALANCE_IN_PROGRESS',
  'UNKNOWN_MEMBER_ID',
]);

export interface ExactlyOnceHost {
  readonly assignment: Assignment;
  readonly offsets: OffsetStore;
  member(): MemberIdentity;
  readonly producer: Producer;
  readonly concurrency: number;
  /** Whether nobody waits for the outcome any more. */
  isOver(): boolean;
}

/** Runs the rounds of a consumer. */
export class ExactlyOnce {
  readonly #host: ExactlyOnceHost;
  /** The partitions of this round, by name. */
  readonly #parts = new Map<string, RoundPart>();
  readonly #output: { readonly from: ReadRecord; readonly topic: string; readonly record: RecordInput }[] =
    [];

  constructor(host: ExactlyOnceHost) {
    this.#host = host;
  }

  /** Calls the handler for the record `from`. What it writes counts once it has succeeded. */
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

  /** Writes a record that belongs to the record `from`. */
  write(from: ReadRecord, topic: string, record: RecordInput): void {
    this.#output.push({ from, topic, record });
  }

  /** Processes these records and others that are ready, and commits what is done. */
  async round(first: FetchedBatch, work: RecordRunner): Promise<void> {
    const { assignment, concurrency } = this.#host;
    const endMs = nowMs() + ROUND_MS;
    try {
      let batch: FetchedBatch | undefined = first;
      // Portions begin small and grow, because only now it shows how long a handler takes.
      for (let size = concurrency; batch !== undefined; size *= 2) {
        const part = this.#partOf(batch.feed);
        if (!part.isCurrent) {
          batch.feed.giveBack(batch);
          break;
        }
        await work.add(part.take(batch, size));
        await work.settled();
        if (work.isFailed || nowMs() >= endMs || this.#output.length >= OUTPUT_MAX) break;
        batch = assignment.take();
      }
      await this.#commit();
    } finally {
      for (const part of this.#parts.values()) part.end();
      this.#parts.clear();
      this.#output.length = 0;
    }
  }

  #partOf(feed: PartitionFeed): RoundPart {
    const name = nameOf(feed);
    const part = this.#parts.get(name) ?? new RoundPart(feed);
    this.#parts.set(name, part);
    return part;
  }

  async #commit(): Promise<void> {
    const { producer, offsets, member, isOver } = this.#host;
    for (;;) {
      const parts = [...this.#parts.values()].filter((part) => part.isCurrent && part.hasDone);
      if (parts.length === 0) return;
      const present = (): PartitionOffset[] => {
        if (parts.every((part) => part.isCurrent)) return parts.map((part) => part.offset);
        throw new TidemarkError('REBALANCE_IN_PROGRESS', 'A partition of the transaction has another owner.');
      };
      try {
        await producer.transaction(async (transaction) => {
          for (const [topic, records] of this.#outputOf(parts)) void transaction.sendBatch(topic, records);
          await transaction.addOffsets((id) => offsets.commitIn(id, present, member));
        });
        for (const part of parts) part.committed();
        return;
      } catch (error) {
        if (!(error instanceof TidemarkError) || !(error.retriable || REPEATED.has(error.code))) throw error;
        if (isOver()) throw error;
      }
      await pause(systemClock, RETRY_MS);
      // If the answer was lost, the transaction may be committed all the same.
      if (await this.#isCommitted(parts)) {
        for (const part of parts) part.committed();
        return;
      }
    }
  }

  /**
   * Waits until no transaction is under way, and returns whether the offsets were committed. Looks only at
   * partitions that this member still has: the next owner of another one may have committed more.
   */
  async #isCommitted(parts: readonly RoundPart[]): Promise<boolean> {
    const partitions = new Map<string, number[]>();
    for (const { offset } of parts)
      partitions.set(offset.topic, [...(partitions.get(offset.topic) ?? []), offset.partition]);
    for (;;) {
      try {
        const found = await this.#host.offsets.fetch(partitions);
        const current = parts.filter((part) => part.isCurrent);
        return current.every(
          ({ offset: { topic, partition, offset } }) => found.get(topic)?.get(partition) === offset,
        );
      } catch (error) {
        if (!(error instanceof TidemarkError) || !error.retriable || this.#host.isOver()) throw error;
      }
      await pause(systemClock, RETRY_MS);
    }
  }

  /**
   * Maps each topic to the output of records that are done. Records behind an unfinished one come again, so
   * their output is left out.
   */
  #outputOf(parts: readonly RoundPart[]): ReadonlyMap<string, readonly RecordInput[]> {
    const ends = new Map(parts.map(({ offset }) => [nameOf(offset), offset.offset]));
    const byTopic = new Map<string, RecordInput[]>();
    for (const { from, topic, record } of this.#output) {
      if (from.offset >= (ends.get(nameOf(from)) ?? 0)) continue;
      const records = byTopic.get(topic);
      if (records === undefined) byTopic.set(topic, [record]);
      else records.push(record);
    }
    return byTopic;
  }
}

/**
 * A partition's part in a round. The progress of the partition itself changes only when a transaction is
 * committed.
 */
class RoundPart {
  readonly #feed: PartitionFeed;
  /**
   * The feed's progress when the round began. The feed gets a new one once the partition is lost, or
   * continues at another offset.
   */
  readonly #committed: PartitionProgress;
  readonly #done: PartitionProgress;
  readonly #start: number;
  /** The offset after the records that were taken. */
  #taken: number;

  constructor(feed: PartitionFeed) {
    if (feed.progress === undefined) throw new Error('a partition with records has no progress');
    this.#feed = feed;
    this.#committed = feed.progress;
    this.#start = feed.progress.done;
    this.#taken = this.#start;
    this.#done = new PartitionProgress(this.#start);
    feed.inHand++;
    feed.isInTransaction = true;
  }

  get isCurrent(): boolean {
    return this.#feed.progress === this.#committed;
  }

  get hasDone(): boolean {
    return this.#done.done > this.#start;
  }

  get offset(): PartitionOffset {
    const { topic, partition, topicId } = this.#feed;
    return { topic, partition, topicId, offset: this.#done.done };
  }

  /** Takes the first records of the batch, and gives the others back to the partition. */
  take(batch: FetchedBatch, size: number): WorkBatch {
    const feed = this.#feed;
    const records = batch.records.slice(0, size);
    const rest = batch.records.slice(size);
    if (rest.length > 0) feed.giveBack({ ...batch, records: rest });
    const nextOffset = rest[0]?.offset ?? batch.nextOffset;
    this.#taken = nextOffset;
    const part = this;
    const { topic, partition } = feed;
    const source = {
      topic,
      partition,
      progress: this.#done,
      inHand: 0,
      get isOpen() {
        return feed.isOpen && part.isCurrent;
      },
    };
    return { feed: source, records, nextOffset };
  }

  committed(): void {
    const { offset } = this.offset;
    this.#committed.advance(offset);
    if (this.isCurrent) this.#feed.committed = offset;
  }

  /** Ends the round for this partition. Records that are not committed come again. */
  end(): void {
    const feed = this.#feed;
    feed.inHand--;
    feed.isInTransaction = false;
    if (feed.isOpen && this.isCurrent && this.#committed.done < this.#taken)
      feed.seek({ offset: this.#committed.done });
  }
}

function nameOf({ topic, partition }: { readonly topic: string; readonly partition: number }): string {
  return `${partition} ${topic}`;
}

/** Takes what a handler writes for one record, until it has succeeded. */
export class RecordOutput {
  #records: [topic: string, record: RecordInput][] | undefined = [];

  /** Writes a record once the handler has succeeded. There is nothing to await. */
  send(topic: string, record: RecordInput): void;
  send(topic: string, record: RecordInput, surplus?: unknown): void {
    if (typeof topic !== 'string' || surplus !== undefined) refuseCall('send', topic, surplus);
    checkRecord(record, ANY_TOPIC);
    checkFields(record);
    if (this.#records === undefined) {
      const sentence =
        'The handler has ended: its output is complete. Await all your work inside the handler.';
      throw new TidemarkError('INVALID_TXN_STATE', sentence);
    }
    this.#records.push([topic, snapshotOf(record)]);
  }

  /**
   * Returns what was written, and refuses further records.
   *
   * @internal
   */
  end(): readonly (readonly [topic: string, record: RecordInput])[] {
    const records = this.#records ?? [];
    this.#records = undefined;
    return records;
  }
}
