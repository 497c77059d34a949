import { show, TidemarkError } from '../../engine/common/errors.ts';
import type { RecordPosition } from '../../transactions/client/transaction.ts';
import type { TransactionalId } from '../../transactions/client/transactional-id.ts';
import type { MemberIdentity } from './membership.ts';
import type { OffsetStore } from './offsets.ts';
import type { PartitionFeed } from './partition-feed.ts';
import type { PartitionProgress } from './progress.ts';

interface End {
  readonly feed: PartitionFeed;
  /**
   * The feed's progress when the records were named. The feed gets a new one once the partition is lost, or
   * continues at another offset.
   */
  readonly progress: PartitionProgress | undefined;
  /** The offset after the last record. */
  readonly offset: number;
}

/**
 * A consumer's part in a transaction of the user's: the offsets of records that the consumer's loop has
 * handed out.
 *
 * @internal
 */
export class TransactionPart {
  readonly #offsets: OffsetStore;
  readonly #ends = new Map<PartitionFeed, End>();

  /** `feeds` are all partitions for which the consumer may still commit. */
  constructor(offsets: OffsetStore, records: readonly RecordPosition[], feeds: readonly PartitionFeed[]) {
    this.#offsets = offsets;
    if (!isPositions(records)) {
      const sentence = `commitOffsets takes an array of records that the consumer has handed out, such as [record] or batch.records; got ${show(records)}.`;
      throw new TidemarkError('INVALID_ARGUMENT', sentence);
    }
    for (const { topic, partition, offset } of records) {
      const feed = feeds.find((each) => each.partition === partition && each.topic === topic);
      if (feed === undefined) throw lost(topic, partition);
      const known = this.#ends.get(feed)?.offset ?? 0;
      this.#ends.set(feed, { feed, progress: feed.progress, offset: Math.max(known, offset + 1) });
    }
    for (const { topic, partition, progress } of this.#ends.keys()) {
      if (progress === undefined || progress.unfinished === 0) continue;
      const sentence = `Handlers of run() have records of partition ${partition} of '${topic}' in any order, so none of them can commit an offset. Use the option exactlyOnce of run(), or a loop over batches().`;
      throw new TidemarkError('INVALID_ARGUMENT', sentence);
    }
  }

  /**
   * Commits the offsets in the transaction. From now on only transactions may commit for these partitions,
   * until one has succeeded: an earlier offset that arrived later would bring the records again.
   */
  async commit(id: TransactionalId, member: () => MemberIdentity): Promise<void> {
    const ends = [...this.#ends.values()];
    if (ends.length === 0) return;
    for (const { feed } of ends) feed.isInTransaction = true;
    const offsets = () =>
      ends.map(({ feed: { topic, partition, topicId, progress }, offset, progress: before }) => {
        if (progress === undefined || progress !== before) throw lost(topic, partition);
        return { topic, partition, topicId, offset };
      });
    await this.#offsets.commitIn(id, offsets, member);
  }

  committed(): void {
    for (const { feed, progress, offset } of this.#ends.values()) {
      if (feed.progress !== progress) continue;
      progress?.advance(offset);
      feed.committed = offset;
      feed.isInTransaction = false;
    }
  }
}

function isPositions(records: unknown): records is readonly RecordPosition[] {
  const isPosition = ({ topic, partition, offset }: Partial<RecordPosition>): boolean =>
    typeof topic === 'string' && Number.isSafeInteger(partition) && Number.isSafeInteger(offset);
  return Array.isArray(records) && records.every((each) => isPosition(each ?? {}));
}

function lost(topic: string, partition: number): TidemarkError {
  const sentence = `The consumer does not read partition ${partition} of '${topic}' any more: whoever has it now gets these records again.`;
  return new TidemarkError('UNKNOWN_MEMBER_ID', sentence);
}
