import type { Buffer } from 'node:buffer';

/**
 * A record to send. Strings are written as UTF-8; a null value is a tombstone. Other fields are refused,
 * except that a record that was read may be sent on as it is: its key chooses the partition.
 */
export interface RecordInput<V = Uint8Array | string> {
  readonly key?: Uint8Array | string | null;
  readonly value?: V | null;
  readonly headers?: HeadersInput;
  /** Milliseconds since 1970. Default: the time of the call. */
  readonly timestamp?: number;
  /** The partition to write to. Default: the key chooses it. */
  readonly partition?: number;
}

/** How the records of a batch are compressed. */
export type Compression = 'none' | 'gzip' | 'snappy' | 'lz4' | 'zstd';

export type HeaderValueInput = Uint8Array | string | null;
export type HeadersInput =
  | { readonly [name: string]: HeaderValueInput }
  | readonly (readonly [string, HeaderValueInput])[];

/** The place where a record was written. With acks 0 the offset is unknown: -1. */
export interface RecordPlace {
  readonly partition: number;
  readonly offset: number;
}

export type Acks = 0 | 1 | 'all';
/**
 * The records of transactions that a reader gets. 'read_committed': only those of committed transactions, and
 * nothing behind one that is under way. 'read_uncommitted': all records, even aborted ones.
 */
export type Isolation = 'read_committed' | 'read_uncommitted';
/** The ways in which Kafka's clients prove that they know a password, without sending it. */
export type ScramMechanism = 'SCRAM-SHA-256' | 'SCRAM-SHA-512';

/**
 * The data that a server stores about a password: enough to check it, but not enough to log in. Bytes are in
 * base64.
 */
export interface ScramCredential {
  readonly mechanism: ScramMechanism;
  readonly salt: string;
  readonly iterations: number;
  readonly storedKey: string;
  readonly serverKey: string;
}

export type Durability = 'memory' | 'os' | 'fsync';

/** A partition as the coordinator knows it; brokers and clients hold copies. */
export interface PartitionInfo {
  /**
   * The index of the partition's slot in every broker's partition table. Ids are dense over the whole
   * cluster.
   */
  readonly id: number;
  readonly topic: string;
  readonly partition: number;
  /** Broker ids, the preferred leader first. */
  readonly replicas: readonly number[];
  readonly isr: readonly number[];
  /** The id of the leader, or -1 if no replica can lead the partition. */
  readonly leader: number;
  readonly epoch: number;
  /**
   * Replicas outside of the ISR that have every committed record. They left when the ISR was already too
   * small for commits. While there are any, nothing is committed.
   */
  readonly eligible?: readonly number[];
  /**
   * During a reassignment: replicas to add and to remove, and how many bytes per second each broker may fetch
   * for new ones.
   */
  readonly adding?: readonly number[];
  readonly removing?: readonly number[];
  readonly throttle?: number | null;
  /**
   * How many more replicas the partition gets, once brokers can take them. Too few were running when it was
   * created.
   */
  readonly missing?: number;
  /** Why the partition has no leader, and what to do, in words for the user. */
  readonly unavailable?: string;
  /**
   * Set if the disks or the logs of all replicas that could lead the partition have failed. Only the user can
   * repair that.
   */
  readonly failure?: 'KAFKA_STORAGE_ERROR' | 'DATA_DIRECTORY_INVALID';
}

/**
 * Whole batches in a range of memory. Valid until the next read of any log of the broker, or the next write
 * to this one.
 */
export interface Extent {
  readonly bytes: Uint8Array;
  readonly from: number;
  readonly to: number;
}

/** A reader of a ring. After using bytes it can tell whether they were overwritten meanwhile. */
export interface Guard {
  /** The position where the present frame begins, for intactSince(). */
  readonly framePosition: number;
  /** Whether the present frame has not been overwritten. */
  intact(): boolean;
  /** Whether no frame has been overwritten from the one that began at this position on. */
  intactSince(framePosition: number): boolean;
}

/** The end of a leader's epoch in a log: the offset after its last batch there. */
export interface EpochEnd {
  readonly epoch: number;
  readonly endOffset: number;
}

/** The result of a search by time: a record's offset and its timestamp. */
export interface TimestampedOffset {
  readonly offset: number;
  readonly timestamp: number;
}

/** What a partition remembers of an idempotent producer's batch. */
export interface ProducedBatch {
  readonly producerId: number;
  readonly producerEpoch: number;
  /** -1 if the batch has no sequence number. */
  readonly firstSequence: number;
  readonly baseOffset: number;
  readonly nextOffset: number;
  /** The largest timestamp of the batch's records. */
  readonly timestamp: number;
  /** 'records': the batch belongs to the producer's transaction, or begins it. A marker ends it. */
  readonly transaction?: 'records' | TransactionMarker;
}

/** The end of a transaction. */
export interface TransactionMarker {
  readonly isCommit: boolean;
  /**
   * The epoch of the transaction coordinator that has written the marker. A later coordinator has a higher
   * one.
   */
  readonly coordinatorEpoch: number;
}

/** A transaction whose records in a partition do not count. */
export interface AbortedTransaction {
  readonly producerId: number;
  /** The offset of the transaction's first batch in the partition. `lastOffset` is that of its marker. */
  readonly firstOffset: number;
  readonly lastOffset: number;
  /** The last stable offset when the marker was written. All transactions below it had ended. */
  readonly lastStableOffset: number;
}

/** A transaction whose records a reader must skip, from this offset to the producer's next marker. */
export type AbortedRecords = Pick<AbortedTransaction, 'producerId' | 'firstOffset'>;

/** What a partition knows of one producer. */
export interface ProducerState {
  readonly epoch: number;
  /** The producer's latest batches in this epoch, the oldest first. Empty if only its epoch is known. */
  readonly batches: readonly ProducedBatch[];
  /**
   * The coordinator epoch of the last marker that ended one of the producer's transactions, or -1 if there
   * was none.
   */
  readonly coordinatorEpoch: number;
}

/**
 * How a batch of an idempotent producer continues its sequence. Only 'next' may be appended. 'outside
 * transaction': the producer has begun a transaction here, and the batch does not belong to it.
 */
export type SequenceVerdict =
  | 'next'
  | 'duplicate'
  | 'gap'
  | 'stale epoch'
  | 'unknown producer'
  | 'outside transaction';

/** The idempotent producers of a log. */
export interface KnownProducers {
  /** Judges the batch at `at`. Staged batches count too. Loads the producer's state first if needed. */
  judge(bytes: Uint8Array, at: number): SequenceVerdict;
  /** Returns the batch of this log that the one at `at` repeats. */
  original(bytes: Uint8Array, at: number): ProducedBatch | undefined;
  /**
   * Returns the producers' state at an offset, in Kafka's snapshot format, for a replica whose log begins
   * there.
   */
  at(offset: number): Uint8Array;
  /** Returns all producers, by id. Loads their state first if needed. */
  entries(): Iterable<[producerId: number, state: ProducerState]>;
  /** Returns the state of one producer. */
  get(producerId: number): ProducerState | undefined;
  /**
   * Returns the first offset of the producer's transaction that is under way here, or -1 if there is none.
   */
  transactionStart(producerId: number): number;
  /** Whether a transaction of the producer is under way here, in this epoch. */
  hasOpenTransaction(producerId: number, epoch: number): boolean;
  /** Returns the last stable offset, if everything below `hwm` is committed. */
  stableEnd(hwm: number): number;
  /**
   * Returns the aborted transactions that have records from `from` up to `to`, which is not above the last
   * stable offset. This reads from the log, so extents of earlier reads are no longer valid.
   */
  aborted(from: number, to: number): AbortedTransaction[];
}

/** A replica's log, as the replication logic sees it. Tests replace it with one without disk or threads. */
export interface PartitionLog {
  /** The first offset that can be read. */
  readonly logStart: number;
  /** The next offset to be assigned, staged batches included. */
  readonly leo: number;
  /**
   * The end of the batches that are written to the disk. Everything below can be read. Never above the LEO.
   */
  readonly written: number;
  /** Retention deletes nothing at or above this offset. The owner of the log keeps it at the HWM. */
  committed: number;
  /** The newest epoch that has begun here, or -1 if there is none. */
  readonly lastEpoch: number;
  /** The size of all batches. */
  readonly bytes: number;
  readonly producers: KnownProducers;
  /**
   * Stages a whole batch with its offsets set, which must begin at the LEO. `source` must not change until
   * flush(). With a guard it may be overwritten meanwhile; then everything that is staged is dropped. Flushes
   * by itself once enough is staged, so it returns and throws what flush() does.
   */
  append(source: Uint8Array, at: number, length: number, guard?: Guard): boolean;
  /**
   * Writes all staged batches, with one call if possible. Returns false if a guard found overwritten bytes.
   * The log is then as it was before they were staged. Throws a DiskError.
   */
  flush(): boolean;
  /** Syncs what was written before the call, and resolves to its end. Rejects with a DiskError. */
  sync(): Promise<number>;
  /**
   * Reads written batches below `endOffset`, from the one that holds `offset`: up to `maxBytes`, but at least
   * one. Returns undefined if there is none. The caller has checked that logStart <= offset <= LEO. With
   * `isChecked` the checksums are compared, which takes longer. That is for a reader that has got damaged
   * batches, or will not check them.
   */
  read(offset: number, maxBytes: number, endOffset: number, isChecked?: boolean): Extent | undefined;
  /** The largest timestamp of a written batch, or -1. */
  readonly maxTimestamp: number;
  /**
   * Finds the first record below `endOffset` that is not older than `timestamp`. Decodes at most `budget.batches`
   * batches, and counts them down. After that, it may return an earlier record.
   */
  offsetForTimestamp(
    timestamp: number,
    endOffset: number,
    budget?: { batches: number },
  ): TimestampedOffset | undefined;
  /** Drops every batch with records at or above `offset`, so that LEO <= offset afterwards. */
  truncateTo(offset: number): void;
  /**
   * Empties the log and begins it again at `offset`, for a replica whose leader has nothing older.
   * `producers` is the leader's snapshot of its idempotent producers there.
   */
  restartAt(offset: number, producers?: Uint8Array): void;
  /** Moves the start of the log up to `offset`, at most to its end. Batches below may be deleted. */
  deleteBefore(offset: number): void;
  /** Begins a leader epoch at the end of the log. The first batch of a newer epoch begins that by itself. */
  beginEpoch(epoch: number): void;
  /**
   * Returns the end of the newest epoch that is not above `epoch` (KIP-101), or epoch -1 if there is none.
   */
  endOfEpoch(epoch: number): EpochEnd;
  /** Returns the leader epoch of the record at `offset`, or -1 if it is no longer known. */
  epochAt(offset: number): number;
}

/** A replica's raw batches, for comparing it with its leader. */
export interface ReplicaBytes {
  readonly logStart: number;
  readonly leo: number;
  readonly hwm: number;
  /** Whole batches from the one that holds the requested offset. Empty at the end of the log. */
  readonly bytes: Uint8Array;
  readonly nextOffset: number;
}

/** A record that was read. Keys and values are copies; their toString() gives the text. */
export interface ReadRecord {
  readonly topic: string;
  readonly partition: number;
  readonly offset: number;
  readonly timestamp: number;
  readonly key: Buffer | null;
  readonly value: Buffer | null;
  readonly headers: readonly DecodedHeader[];
}

export interface ReadResult {
  readonly records: ReadRecord[];
  /** The offset for the next read. */
  readonly nextOffset: number;
  /**
   * The end of the records that this reader may have. With 'read_committed' it is the first transaction that
   * is under way.
   */
  readonly hwm: number;
}

export type DecodedHeader = readonly [name: string, value: Buffer | null];

/** Settings with which brokers coordinate consumer groups. */
export interface GroupSettings {
  /** How long the first rebalance of an empty group waits for further members. */
  readonly initialRebalanceDelayMs: number;
  readonly groupMaxSize: number;
  /** How long a group's offsets are kept after it has lost its last member. */
  readonly offsetsRetentionMs: number;
  /** How often members in the newer protocol should send heartbeats. The answers tell them about changes. */
  readonly consumerHeartbeatMs: number;
  /** How long a group in the newer protocol waits for others that join before it assigns its partitions. */
  readonly consumerAssignmentMs: number;
  /** A member in the newer protocol is removed after this time without a heartbeat. */
  readonly consumerSessionMs: number;
}

/** Settings with which brokers coordinate transactions. */
export interface TransactionSettings {
  /** The longest time that a transaction may take. */
  readonly timeoutMaxMs: number;
  /** A transactional id is forgotten after this time without a transaction. */
  readonly idExpirationMs: number;
}

/** The address under which clients in other processes reach a broker. */
export interface BrokerEndpoint {
  readonly id: number;
  readonly host: string;
  readonly port: number;
  readonly rack: string | null;
}
