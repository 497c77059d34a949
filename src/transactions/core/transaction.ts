// The transaction state machine. A transition takes a state and a request, and returns the next state or a Kafka error
// code. States are immutable, and take effect once their record is committed.
import type { ErrorCode } from '../../engine/common/errors.ts';

/** Kafka stores each state as its index in this list. */
export const TRANSACTION_STATES = [
  'Empty',
  'Ongoing',
  'PrepareCommit',
  'PrepareAbort',
  'CompleteCommit',
  'CompleteAbort',
] as const;
export type TransactionState = (typeof TRANSACTION_STATES)[number];

/** The highest epoch. No producer gets it, so that a producer with epoch MAX_EPOCH - 1 can still be fenced. */
const MAX_EPOCH = 32_767;
export const NO_ID = -1;

/**
 * A producer id and its epoch. With KIP-890, the epoch increases with each transaction. When the epochs are exhausted,
 * the producer gets a new producer id.
 */
export interface ProducerIdentity {
  readonly producerId: number;
  readonly producerEpoch: number;
}

export interface PartitionsOfTopic {
  readonly topic: string;
  readonly partitions: readonly number[];
}

/** The state of one transactional id, as __transaction_state stores it. */
export interface TransactionMetadata extends ProducerIdentity {
  readonly state: TransactionState;
  /** The producer id that the current one has replaced, or NO_ID. */
  readonly previousProducerId: number;
  /** The producer id that takes over after this transaction, because the current one has no epochs left. */
  readonly nextProducerId: number;
  readonly timeoutMs: number;
  /** The partitions that were added to the transaction. Each of them gets a marker when the transaction ends. */
  readonly topics: readonly PartitionsOfTopic[];
  /** When the latest transaction started, or -1 in the state Empty. */
  readonly startedAtMs: number;
  readonly updatedAtMs: number;
  /**
   * The version of the transaction protocol that ended the transaction: 0, or 2 for KIP-890. In version 2, markers have
   * a newer epoch than the records, so that no partition accepts a late record.
   *
   * Between transactions, 2 also means that the epoch was increased for the same producer, rather than for a new
   * producer. That producer may still send its previous epoch: see hasMissedEpoch().
   */
  readonly version: number;
  /**
   * The original epoch and version of a commit that was still in progress when a backup was taken. fenceRestored()
   * keeps them here, because the commit's markers need them. This field is not stored.
   */
  readonly decidedAs?: Pick<TransactionMetadata, 'producerEpoch' | 'version'>;
}

/** The result of a request: the next state, or only an error code to respond with. */
export type Transition = { readonly next: TransactionMetadata } | { readonly error: ErrorCode };

export function newTransaction(producerId: number, timeoutMs: number, nowMs: number): TransactionMetadata {
  return {
    state: 'Empty',
    producerId,
    producerEpoch: 0,
    previousProducerId: NO_ID,
    nextProducerId: NO_ID,
    timeoutMs,
    topics: [],
    startedAtMs: -1,
    updatedAtMs: nowMs,
    version: 0,
  };
}

export function isEnding({ state }: TransactionMetadata): boolean {
  return state === 'PrepareCommit' || state === 'PrepareAbort';
}

/** Whether the producer id has no epochs left. */
export function isExhausted({ producerEpoch }: TransactionMetadata): boolean {
  return producerEpoch >= MAX_EPOCH - 1;
}

/**
 * Whether the producer has a later epoch than the coordinator. That happens if the coordinator's log lost its last
 * records in a power failure.
 */
export function isAhead(transaction: TransactionMetadata, producer: ProducerIdentity): boolean {
  return producer.producerId === transaction.producerId && producer.producerEpoch > transaction.producerEpoch;
}

/**
 * InitProducerId: a producer starts, and fences its predecessor. `expected` is its previous identity if it is
 * recovering from an error (KIP-360). `newProducerId` is NO_ID unless the producer has to change its id.
 */
export function initProducer(
  transaction: TransactionMetadata,
  expected: ProducerIdentity | undefined,
  timeoutMs: number,
  newProducerId: number,
  nowMs: number,
): Transition {
  const { producerId, producerEpoch } = transaction;
  const isRetry = expected !== undefined && hasMissedEpoch(transaction, expected);
  if (expected !== undefined && !isRetry && !hasCurrentEpoch(transaction, expected))
    return { error: 'PRODUCER_FENCED' };
  if (isEnding(transaction)) return { error: 'CONCURRENT_TRANSACTIONS' };
  // Abort the open transaction first. The producer retries its request, and gets its epoch once the abort is complete.
  if (transaction.state === 'Ongoing')
    return expected === undefined
      ? { next: prepareFence(transaction, nowMs) }
      : prepareAbort(transaction, newProducerId, nowMs);
  const begun = { ...transaction, state: 'Empty', timeoutMs, topics: [], startedAtMs: -1 } as const;
  // Version 2 records that the same producer continues, so that hasMissedEpoch() recognizes a retry with its old epoch.
  const common = { ...begun, updatedAtMs: nowMs, version: expected === undefined ? 0 : 2 };
  if (isRetry) return { next: common };
  if (newProducerId === NO_ID) return { next: { ...common, producerEpoch: producerEpoch + 1 } };
  return { next: { ...common, producerId: newProducerId, producerEpoch: 0, previousProducerId: producerId } };
}

/** AddPartitionsToTxn and AddOffsetsToTxn: the first partition starts the transaction. */
export function addPartitions(
  transaction: TransactionMetadata,
  producer: ProducerIdentity,
  topics: readonly PartitionsOfTopic[],
  nowMs: number,
): Transition {
  const error = validateProducer(transaction, producer);
  if (error !== 'NONE') return { error };
  const isNew = transaction.state !== 'Ongoing';
  const before = isNew ? [] : transaction.topics;
  if (!isNew && topics.every((each) => includes(before, each))) return { error: 'NONE' };
  const startedAtMs = isNew ? nowMs : transaction.startedAtMs;
  const all = union(before, topics);
  return { next: { ...transaction, state: 'Ongoing', topics: all, startedAtMs, updatedAtMs: nowMs } };
}

/** Checks that these partitions are part of the producer's ongoing transaction. */
export function verifyPartitions(
  transaction: TransactionMetadata,
  producer: ProducerIdentity,
  topics: PartitionsOfTopic,
): ErrorCode {
  const error = validateProducer(transaction, producer);
  if (error !== 'NONE') return error;
  const isIn = transaction.state === 'Ongoing' && includes(transaction.topics, topics);
  return isIn ? 'NONE' : 'TRANSACTION_ABORTABLE';
}

/**
 * EndTxn. With `version` 2, the producer gets a new epoch for its next transaction; otherwise it keeps its
 * epoch. `newProducerId` is used if the epochs are exhausted.
 */
export function prepareEnd(
  transaction: TransactionMetadata,
  producer: ProducerIdentity,
  isCommit: boolean,
  version: number,
  newProducerId: number,
  nowMs: number,
): Transition {
  const { state, producerEpoch } = transaction;
  const isRetry = version >= 2 && state !== 'Empty' && hasMissedEpoch(transaction, producer);
  if (!isRetry && !hasCurrentEpoch(transaction, producer))
    return { error: fencingError(transaction, producer) };
  const wanted = isCommit ? 'Commit' : 'Abort';
  if (isEnding(transaction)) {
    // In version 2, a request that already has the new epoch belongs to the next transaction, and has to wait.
    const isNext = version >= 2 && !isRetry;
    const isRetriable = isNext || state === `Prepare${wanted}`;
    return { error: isRetriable ? 'CONCURRENT_TRANSACTIONS' : 'INVALID_TXN_STATE' };
  }
  const isComplete = isRetry || (version < 2 && state !== 'Ongoing');
  if (isComplete) return { error: state === `Complete${wanted}` ? 'NONE' : 'INVALID_TXN_STATE' };
  // Without an ongoing transaction, only an abort is valid. A producer sends one if it does not know whether its
  // transaction has started.
  if (state !== 'Ongoing' && isCommit) return { error: 'INVALID_TXN_STATE' };
  const next: TransactionMetadata = {
    ...transaction,
    state: `Prepare${wanted}`,
    topics: state === 'Ongoing' ? transaction.topics : [],
    startedAtMs: state === 'Ongoing' ? transaction.startedAtMs : nowMs,
    updatedAtMs: nowMs,
    version,
  };
  if (version < 2) return { next };
  const nextProducerId = isExhausted(transaction) ? newProducerId : NO_ID;
  return { next: { ...next, producerEpoch: producerEpoch + 1, nextProducerId } };
}

/**
 * Aborts an ongoing transaction on behalf of its producer, for example after a timeout. The producer is not fenced. It
 * learns the next epoch when it sends its own abort or InitProducerId.
 */
export function prepareAbort(
  transaction: TransactionMetadata,
  newProducerId: number,
  nowMs: number,
): Transition {
  return prepareEnd(transaction, transaction, false, 2, newProducerId, nowMs);
}

/**
 * Aborts the transaction because another producer has started. The epoch increases by two. If it increased by only one,
 * hasMissedEpoch() would still accept the fenced producer.
 */
function prepareFence(transaction: TransactionMetadata, nowMs: number): TransactionMetadata {
  const producerEpoch = Math.min(transaction.producerEpoch + 2, MAX_EPOCH);
  return { ...transaction, producerEpoch, version: 2, state: 'PrepareAbort', updatedAtMs: nowMs };
}

/**
 * Adjusts a state that was restored from a backup: fences the producer permanently, and aborts its open transaction.
 * After the backup, the producer may have reached any epoch, and written records that are now lost. The result need not
 * be stored, because every coordinator derives it from the same record.
 */
export function fenceRestored(transaction: TransactionMetadata): TransactionMetadata {
  const state = transaction.state === 'Ongoing' ? 'PrepareAbort' : transaction.state;
  const ids = { producerEpoch: MAX_EPOCH, previousProducerId: NO_ID, nextProducerId: NO_ID };
  const fenced = { ...transaction, ...ids, state, version: 2 };
  // An unfinished commit keeps its original epoch and version for its remaining markers. A marker with MAX_EPOCH would
  // not match the epoch of the transaction's records, and would not commit them.
  const { producerEpoch, version } = transaction;
  return state === 'PrepareCommit' ? { ...fenced, decidedAs: { producerEpoch, version } } : fenced;
}

/** Completes a transaction when all its partitions have the marker. */
export function completeEnd(transaction: TransactionMetadata, nowMs: number): TransactionMetadata {
  const { decidedAs: _, ...rest } = transaction;
  const { state, producerId, nextProducerId } = transaction;
  const done = {
    ...rest,
    state: state === 'PrepareCommit' ? 'CompleteCommit' : 'CompleteAbort',
    topics: [],
    updatedAtMs: nowMs,
    nextProducerId: NO_ID,
  } as const;
  if (nextProducerId === NO_ID) return done;
  return { ...done, producerId: nextProducerId, producerEpoch: 0, previousProducerId: producerId };
}

/** The producer's identity after this transaction has ended. */
export function successorOf({
  producerId,
  producerEpoch,
  nextProducerId,
}: TransactionMetadata): ProducerIdentity {
  return nextProducerId === NO_ID
    ? { producerId, producerEpoch }
    : { producerId: nextProducerId, producerEpoch: 0 };
}

function hasCurrentEpoch(
  transaction: TransactionMetadata,
  { producerId, producerEpoch }: ProducerIdentity,
): boolean {
  const isCurrent = producerId === transaction.producerId && producerEpoch === transaction.producerEpoch;
  return isCurrent && producerEpoch !== MAX_EPOCH;
}

/**
 * Whether the producer is one epoch behind without having been fenced. That happens if it missed a response, or if its
 * transaction timed out. The check uses only stored state, so that a new coordinator gets the same result.
 */
function hasMissedEpoch(
  transaction: TransactionMetadata,
  { producerId, producerEpoch }: ProducerIdentity,
): boolean {
  if (transaction.state === 'Ongoing' || transaction.version < 2) return false;
  // A producer that uses up its epochs gets a nextProducerId. So MAX_EPOCH without that id means that it was fenced.
  if (transaction.producerEpoch === MAX_EPOCH && transaction.nextProducerId === NO_ID) return false;
  if (producerId === transaction.producerId) return producerEpoch + 1 === transaction.producerEpoch;
  const isRenewed = transaction.producerEpoch === 0 && producerEpoch === MAX_EPOCH - 1;
  return isRenewed && producerId === transaction.previousProducerId;
}

function validateProducer(transaction: TransactionMetadata, producer: ProducerIdentity): ErrorCode {
  if (!hasCurrentEpoch(transaction, producer)) return fencingError(transaction, producer);
  return isEnding(transaction) ? 'CONCURRENT_TRANSACTIONS' : 'NONE';
}

function fencingError(transaction: TransactionMetadata, producer: ProducerIdentity): ErrorCode {
  const { producerId } = producer;
  const isKnown = producerId === transaction.producerId || producerId === transaction.previousProducerId;
  const isFenced = isKnown && producerId !== NO_ID && !isAhead(transaction, producer);
  return isFenced ? 'PRODUCER_FENCED' : 'INVALID_PRODUCER_ID_MAPPING';
}

function includes(topics: readonly PartitionsOfTopic[], { topic, partitions }: PartitionsOfTopic): boolean {
  const known = topics.find((each) => each.topic === topic)?.partitions ?? [];
  return partitions.every((partition) => known.includes(partition));
}

function union(one: readonly PartitionsOfTopic[], other: readonly PartitionsOfTopic[]): PartitionsOfTopic[] {
  const all = new Map(one.map(({ topic, partitions }) => [topic, new Set(partitions)]));
  for (const { topic, partitions } of other) {
    const known = all.get(topic) ?? new Set();
    all.set(topic, known);
    for (const partition of partitions) known.add(partition);
  }
  return Array.from(all, ([topic, partitions]) => ({ topic, partitions: [...partitions] }));
}
