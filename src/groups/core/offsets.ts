import type { GroupError } from './membership.ts';

/** The position up to which a group has read a partition. */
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

/** A transactional producer. The offsets that it commits are valid once its transaction is committed. */
export interface TransactionalProducer {
  readonly producerId: number;
  readonly producerEpoch: number;
}

/** An offset of a transaction that has not ended. */
interface PendingOffset {
  readonly record: OffsetRecord;
  /** Its place among the offsets in the log. */
  readonly place: number;
}

type Offsets = Map<string, Map<number, CommittedOffset>>;

type Append = (
  records: readonly OffsetRecord[],
  done: (error: GroupError) => void,
  producer?: TransactionalProducer,
) => void;

/** The committed offsets of all groups of a shard. An offset counts once its record is committed. */
export class GroupOffsets {
  readonly #append: Append;
  /** Maps a group's id to its committed offsets. */
  readonly #offsets = new Map<string, Offsets>();
  /** The offsets that are appended and not committed yet. */
  readonly #writing = new Set<OffsetRecord>();
  /** Maps a producer id to the offsets of its open transaction. */
  readonly #pending = new Map<number, readonly PendingOffset[]>();
  /** The place of the offset that was appended last. */
  #place = 0;

  constructor(append: Append) {
    this.#append = append;
  }

  /** Restores a record of the log. */
  replay(record: OffsetRecord, producerId: number | undefined): void {
    if (producerId === undefined) this.#apply(record, ++this.#place);
    else this.#await(producerId, [record]);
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

  /** Whether a transaction that has not ended commits an offset of this partition. */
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

  /** The log has the end of this producer's transaction: its offsets are valid now, or never were. */
  endTransaction(producerId: number, isCommit: boolean): void {
    const offsets = this.#pending.get(producerId) ?? [];
    this.#pending.delete(producerId);
    if (isCommit) for (const { record, place } of offsets) this.#apply(record, place);
  }

  /** With a producer, the offsets belong to its transaction. */
  write(
    records: readonly OffsetRecord[],
    answer: (error: GroupError) => void,
    producer?: TransactionalProducer,
  ): void {
    if (producer !== undefined) {
      // The offsets stay pending even if the append fails. The batch may be in the log all the same, and the
      // end of the transaction will come.
      this.#await(producer.producerId, records);
      this.#append(
        records,
        (error) => {
          // The transaction has ended already.
          if (error === 'INVALID_PRODUCER_EPOCH') this.#dropPending(producer.producerId, records);
          answer(error);
        },
        producer,
      );
      return;
    }
    for (const record of records) this.#writing.add(record);
    const apply = this.expect(records);
    this.#append(records, (error) => {
      for (const record of records) this.#writing.delete(record);
      if (error === 'NONE') apply();
      answer(error);
    });
  }

  /** Reserves a place for records that the caller appends now. They count once the result is called. */
  expect(records: readonly OffsetRecord[]): () => void {
    const place = ++this.#place;
    return () => {
      for (const record of records) this.#apply(record, place);
    };
  }

  /** All committed offsets of a group. */
  recordsOf(group: string): OffsetRecord[] {
    return [...this.allCommitted(group)].flatMap(([topic, offsets]) =>
      Array.from(offsets, ([partition, value]) => ({ kind: 'offset', group, topic, partition, value })),
    );
  }

  /** The offsets that are not committed yet, or whose transaction has not ended. */
  undecided(): OffsetRecord[] {
    return [...this.#writing, ...this.#pendingRecords];
  }

  get #pendingRecords(): OffsetRecord[] {
    return [...this.#pending.values()].flat().map(({ record }) => record);
  }

  /** Forgets offsets that are not in the log. */
  #dropPending(producerId: number, records: readonly OffsetRecord[]): void {
    const kept = (this.#pending.get(producerId) ?? []).filter(({ record }) => !records.includes(record));
    if (kept.length > 0) this.#pending.set(producerId, kept);
    else this.#pending.delete(producerId);
  }

  /** These offsets become valid when the transaction is committed. */
  #await(producerId: number, records: readonly OffsetRecord[]): void {
    const place = ++this.#place;
    const pending = records.map((record) => ({ record, place }));
    this.#pending.set(producerId, [...(this.#pending.get(producerId) ?? []), ...pending]);
  }

  #apply({ group, topic, partition, value }: OffsetRecord, place: number): void {
    this.#replacePending(group, topic, partition, place);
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
   * Drops the pending offsets of this partition that come before that place. They are outdated, even if their
   * transaction ends later.
   */
  #replacePending(group: string, topic: string, partition: number, before: number): void {
    for (const [producerId, offsets] of this.#pending) {
      const kept = offsets.filter(
        ({ record, place }) =>
          place >= before ||
          record.group !== group ||
          record.topic !== topic ||
          record.partition !== partition,
      );
      if (kept.length < offsets.length) this.#pending.set(producerId, kept);
    }
  }
}
