import type { Buffer } from 'node:buffer';

/** A record to send. Strings are written as UTF-8; a null value is a tombstone. Other fields are rejected. */
export interface RecordInput<V = Uint8Array | string> {
  readonly key?: Uint8Array | string | null;
  readonly value?: V | null;
  readonly headers?: HeadersInput;
  /** Milliseconds since 1970. Default: the time of the call. */
  readonly timestamp?: number;
  /** The partition to write to. Default: the key chooses it. */
  readonly partition?: number;
  /** A record that was read cannot be sent as it is. Pass its fields, with or without `partition`. */
  readonly offset?: never;
}

/** How the records of a batch are compressed. */
export type Compression = 'none' | 'gzip' | 'snappy' | 'lz4' | 'zstd';

export type HeaderValueInput = Uint8Array | string | null;
export type HeadersInput =
  | { readonly [name: string]: HeaderValueInput }
  | readonly (readonly [string, HeaderValueInput])[];

/** Where a record was written. With acks 0 the offset is unknown, and is -1. */
export interface RecordPlace {
  readonly partition: number;
  readonly offset: number;
}

export type Acks = 0 | 1 | 'all';
/**
 * Which transactional records a reader gets. 'read_committed': only those of committed transactions, and
 * nothing after the start of an open one. 'read_uncommitted': all records, even aborted ones.
 */
export type Isolation = 'read_committed' | 'read_uncommitted';
/** SASL mechanisms in which a client proves that it knows a password without sending it. */
export type ScramMechanism = 'SCRAM-SHA-256' | 'SCRAM-SHA-512';

/** What a server stores for a password: enough to verify it, but not to log in. Bytes are in base64. */
export interface ScramCredential {
  readonly mechanism: ScramMechanism;
  readonly salt: string;
  readonly iterations: number;
  readonly storedKey: string;
  readonly serverKey: string;
}

export type Durability = 'memory' | 'os' | 'fsync';

/** Bounds the fetches of followers that catch up from a leader's log. One batch may exceed them. */
export interface ReplicaFetchSettings {
  /** Per partition. */
  readonly maxBytes: number;
  readonly responseMaxBytes: number;
}

/** A partition's metadata. The coordinator owns it; brokers and clients hold copies. */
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
  /** Rises with every change of the partition. Clients over TCP do not get it. */
  readonly partitionEpoch?: number;
  /**
   * Replicas outside the ISR that have every committed record, because they left when the ISR was already too
   * small to commit. While there are any, nothing is committed.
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
   * Replicas that the partition lacks, because too few brokers were running when it was created. They count as
   * missing until the reassignment that adds them is complete.
   */
  readonly missing?: number;
  /** Set until the first logs of the partition are on disk. It accepts no records, so missing files are no loss. */
  readonly isNew?: true;
  /** A message for the user: why the partition has no leader, and what to do. */
  readonly unavailable?: string;
  /** Set if the disk or log of every replica that could lead has failed. Only the user can repair that. */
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

/** Lets the reader of a ring check, after using bytes, whether they were overwritten meanwhile. */
export interface Guard {
  /** The start of the current frame, for intactSince(). */
  readonly framePosition: number;
  /** Whether the current frame has not been overwritten. */
  intact(): boolean;
  /** Whether no frame at or after this position has been overwritten. */
  intactSince(framePosition: number): boolean;
}

/** The offset after the last batch of a leader epoch. */
export interface EpochEnd {
  readonly epoch: number;
  readonly endOffset: number;
}

export interface TimestampedOffset {
  readonly offset: number;
  readonly timestamp: number;
}

/** The metadata that a partition keeps for an idempotent producer's batch. */
export interface ProducedBatch {
  readonly producerId: number;
  readonly producerEpoch: number;
  /** -1 if the batch has no sequence number. */
  readonly firstSequence: number;
  readonly baseOffset: number;
  readonly nextOffset: number;
  /** The largest timestamp of the batch's records. */
  readonly timestamp: number;
  /** 'records' if the batch starts or continues a transaction. A marker ends it. A hole has no producer, and aborts all. */
  readonly transaction?: 'records' | 'hole' | TransactionMarker;
}

export interface TransactionMarker {
  readonly isCommit: boolean;
  /** The epoch of the transaction coordinator that wrote the marker. */
  readonly coordinatorEpoch: number;
}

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
 * The result of checking a batch's sequence number. Only 'next' may be appended. 'outside transaction': the
 * producer has an open transaction, and the batch is not part of it.
 */
export type SequenceResult =
  | 'next'
  | 'duplicate'
  | 'gap'
  | 'stale epoch'
  | 'unknown producer'
  | 'outside transaction';

/** The idempotent producers of a log. */
export interface KnownProducers {
  /**
   * Checks the sequence of the batch at `at`, also against staged batches. Loads the state first if needed.
   */
  checkSequence(bytes: Uint8Array, at: number): SequenceResult;
  /** Returns the batch in the log that the one at `at` duplicates. */
  findDuplicate(bytes: Uint8Array, at: number): ProducedBatch | undefined;
  /**
   * Returns the producer state at an offset, in Kafka's snapshot format, for a replica whose log starts
   * there.
   */
  snapshotAt(offset: number): Uint8Array;
  /** Returns all producers, by id. Loads their state first if needed. */
  entries(): Iterable<[producerId: number, state: ProducerState]>;
  get(producerId: number): ProducerState | undefined;
  /** Returns the first offset of the producer's open transaction, or -1 if there is none. */
  transactionStart(producerId: number): number;
  hasOpenTransaction(producerId: number, epoch: number): boolean;
  /** Maps a producer id to the first offset of its open transaction. Undefined until the state is loaded. */
  readonly loadedTransactions: ReadonlyMap<number, number> | undefined;
  /** Returns the last stable offset for this high watermark. */
  stableEnd(hwm: number): number;
  /**
   * Returns the aborted transactions with records between `from` and `to`, which must not exceed the last
   * stable offset. This reads the log, which invalidates the extents of earlier reads.
   */
  aborted(from: number, to: number): AbortedTransaction[];
}

/** A replica's log, as the replication logic sees it. Tests use a fake without disk or threads. */
export interface PartitionLog {
  /** The first offset that can be read. */
  readonly logStart: number;
  /** The next offset to be assigned, staged batches included. */
  readonly leo: number;
  /** The end of the batches written to disk, which can be read. Never above the LEO. */
  readonly written: number;
  /** Retention deletes nothing at or above this offset. Only its Replica writes it, and never below the HWM. */
  committed: number;
  /** The latest leader epoch, or -1 if there is none. */
  readonly lastEpoch: number;
  readonly bytes: number;
  readonly producers: KnownProducers;
  /** The seed with which its batches are stamped. They are appended and read with their stamps. */
  readonly stampSeed: number;
  /**
   * Stages a batch whose offsets are set and start at the LEO. `source` must not change until flush(), unless
   * there is a guard: then an overwrite drops everything staged. Flushes once enough is staged, so it returns
   * and throws what flush() does.
   */
  append(source: Uint8Array, at: number, length: number, guard?: Guard): boolean;
  /**
   * Writes all staged batches, with one call if possible. Returns false, and drops them all, if a guard
   * detected overwritten bytes. Throws a DiskError.
   */
  flush(): boolean;
  /** Syncs what was written before the call, and resolves to its end offset. Rejects with a DiskError. */
  sync(): Promise<number>;
  /** Whether the log would have the same start and end after a power loss. */
  readonly isSynced: boolean;
  /** A power failure cannot take the batches below `end`. On a disk that is not persistent, all written batches count. */
  readonly synced: { readonly end: number };
  /**
   * Reads written batches below `endOffset`, from the one that holds `offset`: up to `maxBytes`, but at least
   * one. Returns undefined if there is none. Requires logStart <= offset <= LEO. `isChecked` verifies the
   * checksums, which is slower; it is for readers that have received corrupt batches, or do not verify them.
   */
  read(offset: number, maxBytes: number, endOffset: number, isChecked?: boolean): Extent | undefined;
  /** Returns the size of the written batch that holds `offset`, or 0. Reads only headers. */
  batchBytesAt(offset: number): number;
  /** The largest timestamp of a written batch, or -1. */
  readonly maxTimestamp: number;
  /**
   * Finds the first record below `endOffset` that is not older than `timestamp`. Each decoded batch
   * decrements `budget.batches`; once that is spent, the result may be an earlier record.
   */
  offsetForTimestamp(
    timestamp: number,
    endOffset: number,
    budget?: { batches: number },
  ): TimestampedOffset | undefined;
  /**
   * Drops every batch with records at or above `offset`, so that LEO <= offset afterwards. Committed batches are kept in
   * `.lost` files, except below `unsavedTo`. Returns false while a checkpoint says that such a batch is on disk, or
   * those files are not synced. The log may be shorter already. Call it again once the checkpoints are written.
   */
  truncateTo(offset: number, unsavedTo?: number): boolean;
  /**
   * Empties the log and restarts it at `offset`, for a replica whose leader has nothing older. `producers` is
   * the leader's producer snapshot at that offset. It saves batches and returns false like truncateTo().
   * `unsavedTo` defaults to `offset`.
   */
  restartAt(offset: number, producers?: Uint8Array, unsavedTo?: number): boolean;
  /** Moves the start of the log up to `offset`, at most to its end. Batches below may be deleted. */
  deleteBefore(offset: number): void;
  /** Starts a leader epoch at the end of the log. Appending a batch of a newer epoch does this implicitly. */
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
   * The end of the records visible to this reader. With 'read_committed' it is the start of the first open
   * transaction.
   */
  readonly hwm: number;
}

export type DecodedHeader = readonly [name: string, value: Buffer | null];

export interface GroupSettings {
  /** How long the first rebalance of an empty group waits for further members. */
  readonly initialRebalanceDelayMs: number;
  readonly groupMaxSize: number;
  readonly minSessionMs: number;
  readonly maxSessionMs: number;
  readonly maxMetadataLength: number;
  /** How long a group's offsets are kept after it has lost its last member. */
  readonly offsetsRetentionMs: number;
  /** The heartbeat interval for group.protocol=consumer. Members learn of changes from the responses. */
  readonly consumerHeartbeatMs: number;
  /** With that protocol, how long a group waits for more members before it assigns partitions. */
  readonly consumerAssignmentMs: number;
  /** With that protocol, a member is removed after this time without a heartbeat. */
  readonly consumerSessionMs: number;
}

export interface TransactionSettings {
  readonly maxTimeoutMs: number;
  /** A transactional id expires after this time without a transaction. */
  readonly idExpirationMs: number;
}

/** The address at which remote clients reach a broker. */
export interface BrokerEndpoint {
  readonly id: number;
  readonly host: string;
  readonly port: number;
  readonly rack: string | null;
  /** Whether its disk is full or has failed. It still responds to requests. */
  readonly isOffline: boolean;
}
