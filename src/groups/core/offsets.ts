import { InFlight } from '../../engine/common/in-flight.ts';
import type { ProducerIdentity } from '../../transactions/core/transaction.ts';
import type { GroupError } from './membership.ts';

export interface CommittedOffset {
  /** The offset of the next record to read. */
  readonly offset: number;
  readonly leaderEpoch: number;
  readonly metadata: string;
  readonly committedAtMs: number;
}

export interface OffsetRecord {
  readonly kind: 'offset';
  readonly group: string;
  readonly topic: string;
  readonly partition: number;
  /** Null deletes the offset. */
  readonly value: CommittedOffset | null;
}

/** An offset of an open transaction. */
interface PendingOffset {
  readonly record: OffsetRecord;
  /** The number of the append that wrote this offset. A higher number means later in the log. */
  readonly sequence: number;
}

type Offsets = Map<string, Map<number, CommittedOffset>>;

type Append = (
  records: readonly OffsetRecord[],
  done: (error: GroupError) => void,
  producer?: ProducerIdentity,
) => void;

/**
 * The committed offsets of all groups of a shard. An offset takes effect once its record is committed, or, in a
 * transaction, once that transaction commits.
 */
export class GroupOffsets {
  readonly #append: Append;
  /** Keyed by group id. */
  readonly #offsets = new Map<string, Offsets>();
  /** Offsets that are appended but not committed yet. */
  readonly #writing = new InFlight<OffsetRecord>();
  /** Maps a producer id to the offsets of its open transaction. */
  readonly #pending = new Map<number, readonly PendingOffset[]>();
  /** The sequence number of the last append. */
  #sequence = 0;

  constructor(append: Append) {
    this.#append = append;
  }

  replay(record: OffsetRecord, producerId: number | undefined): void {
    if (producerId === undefined) this.#apply(record, ++this.#sequence);
    else this.#addPending(producerId, [record]);
  }

  clear(): void {
    this.#offsets.clear();
    this.#pending.clear();
  }

  groups(): Iterable<string> {
    return this.#offsets.keys();
  }

  has(group: string): boolean {
    return this.#offsets.has(group);
  }

  /** Whether an open transaction has an offset for this partition. */
  isUnstable(id: string, topic: string, partition: number): boolean {
    return this.#pendingRecords.some(
      (each) => each.group === id && each.topic === topic && each.partition === partition,
    );
  }

  committed(id: string, topic: string, partition: number): CommittedOffset | undefined {
    return this.#offsets.get(id)?.get(topic)?.get(partition);
  }

  /** All offsets of a group, keyed by topic and partition. */
  allCommitted(id: string): ReadonlyMap<string, ReadonlyMap<number, CommittedOffset>> {
    return this.#offsets.get(id) ?? new Map();
  }

  /** Applies a transaction marker: the producer's pending offsets take effect or are discarded. */
  endTransaction(producerId: number, isCommit: boolean): void {
    const offsets = this.#pending.get(producerId) ?? [];
    this.#pending.delete(producerId);
    if (isCommit) for (const { record, sequence } of offsets) this.#apply(record, sequence);
  }

  /** Appends offsets to the log. If `producer` is given, they take effect only when its transaction commits. */
  write(
    records: readonly OffsetRecord[],
    done: (error: GroupError) => void,
    producer?: ProducerIdentity,
  ): void {
    if (producer !== undefined) {
      // The offsets stay pending even if the append fails: the batch may be in the log anyway, and the
      // transaction's marker will follow.
      this.#addPending(producer.producerId, records);
      this.#append(
        records,
        (error) => {
          // This error means that the transaction had already ended, so the offsets never reached the log.
          if (error === 'INVALID_PRODUCER_EPOCH') this.#dropPending(producer.producerId, records);
          done(error);
        },
        producer,
      );
      return;
    }
    for (const record of records) this.#writing.add(record);
    const apply = this.reserve(records);
    this.#append(records, (error) => {
      for (const record of records) this.#writing.delete(record);
      if (error === 'NONE') apply();
      done(error);
    });
  }

  /**
   * Reserves a sequence number for records that the caller appends now. The returned function applies them.
   */
  reserve(records: readonly OffsetRecord[]): () => void {
    const sequence = ++this.#sequence;
    return () => {
      for (const record of records) this.#apply(record, sequence);
    };
  }

  recordsOf(group: string): OffsetRecord[] {
    return [...this.allCommitted(group)].flatMap(([topic, offsets]) =>
      Array.from(offsets, ([partition, value]) => ({ kind: 'offset', group, topic, partition, value })),
    );
  }

  /** The offsets that are being written or belong to an open transaction. */
  uncommitted(): OffsetRecord[] {
    return [...this.#writing, ...this.#pendingRecords];
  }

  get #pendingRecords(): OffsetRecord[] {
    return [...this.#pending.values()].flat().map(({ record }) => record);
  }

  #dropPending(producerId: number, records: readonly OffsetRecord[]): void {
    const kept = (this.#pending.get(producerId) ?? []).filter(({ record }) => !records.includes(record));
    if (kept.length > 0) this.#pending.set(producerId, kept);
    else this.#pending.delete(producerId);
  }

  #addPending(producerId: number, records: readonly OffsetRecord[]): void {
    const sequence = ++this.#sequence;
    const pending = records.map((record) => ({ record, sequence }));
    this.#pending.set(producerId, [...(this.#pending.get(producerId) ?? []), ...pending]);
  }

  #apply({ group, topic, partition, value }: OffsetRecord, sequence: number): void {
    this.#replacePending(group, topic, partition, sequence);
    const topics = this.#offsets.get(group) ?? new Map<string, Map<number, CommittedOffset>>();
    const offsets = topics.get(topic) ?? new Map<number, CommittedOffset>();
    if (value !== null) offsets.set(partition, value);
    else offsets.delete(partition);
    if (offsets.size > 0) topics.set(topic, offsets);
    else topics.delete(topic);
    if (topics.size > 0) this.#offsets.set(group, topics);
    else this.#offsets.delete(group);
  }

  /**
   * Drops the partition's transactional offsets whose sequence number is below `before`. A later record in the log has
   * superseded them, so they must not take effect when their transaction commits.
   */
  #replacePending(group: string, topic: string, partition: number, before: number): void {
    for (const [producerId, offsets] of this.#pending) {
      const kept = offsets.filter(
        ({ record, sequence }) =>
          sequence >= before ||
          record.group !== group ||
          record.topic !== topic ||
          record.partition !== partition,
      );
      if (kept.length < offsets.length) this.#pending.set(producerId, kept);
    }
  }
}
