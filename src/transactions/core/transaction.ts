// What becomes of a transaction: each function takes its state and a request, and returns the next state, or
// Kafka's error. Nothing here is changed in place: a state counts once its record is committed.
import type { ErrorCode } from '../../engine/common/errors.ts';

/** The index of each state is the number with which Kafka stores it. */
export const TRANSACTION_STATES = [
  'Empty',
  'Ongoing',
  'PrepareCommit',
  'PrepareAbort',
  'CompleteCommit',
  'CompleteAbort',
] as const;
export type TransactionState = (typeof TRANSACTION_STATES)[number];

/** A producer never gets this epoch. It is left for fencing the last one. */
const EPOCH_MAX = 32_767;
export const NO_ID = -1;

/** The identity of a transactional producer. Each transaction has its own epoch, or id if epochs run out. */
export interface ProducerIdentity {
  readonly producerId: number;
  readonly producerEpoch: number;
}

/** The partitions of a topic. */
export interface TopicPartitions {
  readonly topic: string;
  readonly partitions: readonly number[];
}

/** The state of one transactional id, as __transaction_state stores it. */
export interface Transaction extends ProducerIdentity {
  readonly state: TransactionState;
  /** The producer id of the transaction before this one, if that had another. */
  readonly previousProducerId: number;
  /** The producer id that takes over after the transaction, because the present one has no epochs left. */
  readonly nextProducerId: number;
  /**
   * Another epoch that the producer may still name, because it missed the answer with the new one. Not
   * stored.
   */
  readonly lastEpoch: number;
  readonly timeoutMs: number;
  /** The partitions that have records or offsets of the transaction. */
  readonly topics: readonly TopicPartitions[];
  /** -1 if there is no transaction. */
  readonly startedAtMs: number;
  readonly updatedAtMs: number;
  /**
   * With version 2, markers have a newer epoch than the records, so that no partition takes a late record.
   */
  readonly version: number;
}

/** What a request leads to: the next state, or nothing but an answer. */
export type Decision = { readonly next: Transaction } | { readonly error: ErrorCode };

export function newTransaction(producerId: number, timeoutMs: number, nowMs: number): Transaction {
  return {
    state: 'Empty',
    producerId,
    producerEpoch: 0,
    previousProducerId: NO_ID,
    nextProducerId: NO_ID,
    lastEpoch: NO_ID,
    timeoutMs,
    topics: [],
    startedAtMs: -1,
    updatedAtMs: nowMs,
    version: 0,
  };
}

export function isEnding({ state }: Transaction): boolean {
  return state === 'PrepareCommit' || state === 'PrepareAbort';
}

/** Whether the next producer needs another id: this one has no epoch left. */
export function isExhausted({ producerEpoch }: Transaction): boolean {
  return producerEpoch >= EPOCH_MAX - 1;
}

/**
 * InitProducerId: a producer begins, and fences the one before it. `expected` is the identity that the
 * producer has had until now, if it goes on after an error (KIP-360). `newProducerId` is used if epochs have
 * run out.
 */
export function initialized(
  transaction: Transaction,
  expected: ProducerIdentity | undefined,
  timeoutMs: number,
  newProducerId: number,
  nowMs: number,
): Decision {
  const { producerId, producerEpoch, previousProducerId, lastEpoch } = transaction;
  if (expected !== undefined && !isPresent(transaction, expected)) return { error: 'PRODUCER_FENCED' };
  if (isEnding(transaction)) return { error: 'CONCURRENT_TRANSACTIONS' };
  // The producer asks again once the transaction has been aborted, and gets its epoch then.
  if (transaction.state === 'Ongoing') return { next: fenced(transaction, nowMs, expected?.producerEpoch) };
  const begun = { ...transaction, state: 'Empty', timeoutMs, topics: [], startedAtMs: -1 } as const;
  const common = { ...begun, updatedAtMs: nowMs, nextProducerId: NO_ID };
  // The producer has missed the answer that gave it the present epoch.
  const isRepeated =
    expected !== undefined && (expected.producerId !== producerId || expected.producerEpoch === lastEpoch);
  if (isRepeated) return { next: common };
  const last = expected?.producerEpoch ?? NO_ID;
  if (!isExhausted(transaction))
    return { next: { ...common, previousProducerId, producerEpoch: producerEpoch + 1, lastEpoch: last } };
  const fresh = { producerId: newProducerId, producerEpoch: 0, previousProducerId: producerId };
  return { next: { ...common, ...fresh, lastEpoch: last } };
}

/** AddPartitionsToTxn and AddOffsetsToTxn: the first partition begins the transaction. */
export function extended(
  transaction: Transaction,
  producer: ProducerIdentity,
  topics: readonly TopicPartitions[],
  nowMs: number,
): Decision {
  const error = memberError(transaction, producer);
  if (error !== 'NONE') return { error };
  const isNew = transaction.state !== 'Ongoing';
  const before = isNew ? [] : transaction.topics;
  if (!isNew && topics.every((each) => includes(before, each))) return { error: 'NONE' };
  const startedAtMs = isNew ? nowMs : transaction.startedAtMs;
  const all = union(before, topics);
  return { next: { ...transaction, state: 'Ongoing', topics: all, startedAtMs, updatedAtMs: nowMs } };
}

/** Whether records of this producer belong to its transaction in these partitions. */
export function verified(
  transaction: Transaction,
  producer: ProducerIdentity,
  topics: TopicPartitions,
): ErrorCode {
  const error = memberError(transaction, producer);
  if (error !== 'NONE') return error;
  const isIn = transaction.state === 'Ongoing' && includes(transaction.topics, topics);
  return isIn ? 'NONE' : 'TRANSACTION_ABORTABLE';
}

/**
 * EndTxn. With `version` 2, the producer takes a new epoch for its next transaction. Otherwise it keeps the
 * one it has. `newProducerId` is used if epochs have run out.
 */
export function ended(
  transaction: Transaction,
  producer: ProducerIdentity,
  isCommit: boolean,
  version: number,
  newProducerId: number,
  nowMs: number,
): Decision {
  const { state, producerEpoch } = transaction;
  const isRepeated = version >= 2 && isRepetition(transaction, producer);
  if (!isRepeated && transaction.producerId !== producer.producerId)
    return { error: 'INVALID_PRODUCER_ID_MAPPING' };
  if (!isRepeated && (producerEpoch !== producer.producerEpoch || producerEpoch === EPOCH_MAX))
    return { error: 'PRODUCER_FENCED' };
  const wanted = isCommit ? 'Commit' : 'Abort';
  if (isEnding(transaction)) {
    // With a new epoch it is the next transaction, which has to wait for the end of this one.
    const isNext = version >= 2 && !isRepeated;
    const isLikely = isNext || state === `Prepare${wanted}`;
    return { error: isLikely ? 'CONCURRENT_TRANSACTIONS' : 'INVALID_TXN_STATE' };
  }
  const isOver = isRepeated || (version < 2 && state !== 'Ongoing');
  if (isOver) return { error: state === `Complete${wanted}` ? 'NONE' : 'INVALID_TXN_STATE' };
  // A producer that does not know whether its transaction has begun aborts it, to be safe.
  if (state !== 'Ongoing' && isCommit) return { error: 'INVALID_TXN_STATE' };
  const next: Transaction = {
    ...transaction,
    state: `Prepare${wanted}`,
    topics: state === 'Ongoing' ? transaction.topics : [],
    startedAtMs: state === 'Ongoing' ? transaction.startedAtMs : nowMs,
    updatedAtMs: nowMs,
    version,
  };
  if (version < 2) return { next };
  const nextProducerId = isExhausted(transaction) ? newProducerId : NO_ID;
  return { next: { ...next, producerEpoch: producerEpoch + 1, lastEpoch: producerEpoch, nextProducerId } };
}

/**
 * The coordinator aborts the transaction, because its time is up or another producer begins. The epoch grows
 * by two. If it grew by one, the fenced producer could take it for the answer that it has missed. `survivor`
 * is the epoch of the producer that asks for it.
 */
export function fenced(transaction: Transaction, nowMs: number, survivor = NO_ID): Transaction {
  const producerEpoch = Math.min(transaction.producerEpoch + 2, EPOCH_MAX);
  const fence = { producerEpoch, lastEpoch: survivor, nextProducerId: NO_ID, version: 2 };
  return { ...transaction, ...fence, state: 'PrepareAbort', updatedAtMs: nowMs };
}

/** Completes a transaction when all its partitions have the marker. */
export function completed(transaction: Transaction, nowMs: number): Transaction {
  const { state, producerId, nextProducerId } = transaction;
  const done = {
    ...transaction,
    state: state === 'PrepareCommit' ? 'CompleteCommit' : 'CompleteAbort',
    topics: [],
    updatedAtMs: nowMs,
    nextProducerId: NO_ID,
  } as const;
  if (nextProducerId === NO_ID) return done;
  return { ...done, producerId: nextProducerId, producerEpoch: 0, previousProducerId: producerId };
}

/** The identity that a producer has after it has ended this transaction. */
export function successorOf({ producerId, producerEpoch, nextProducerId }: Transaction): ProducerIdentity {
  return nextProducerId === NO_ID
    ? { producerId, producerEpoch }
    : { producerId: nextProducerId, producerEpoch: 0 };
}

/** Whether no other producer has begun since this one. */
function isPresent(transaction: Transaction, { producerId, producerEpoch }: ProducerIdentity): boolean {
  const isKnownEpoch = producerEpoch === transaction.producerEpoch || producerEpoch === transaction.lastEpoch;
  if (producerId === transaction.producerId) return isKnownEpoch;
  return producerId === transaction.previousProducerId && producerEpoch === transaction.lastEpoch;
}

/**
 * Whether a producer that takes a new epoch with each transaction has ended this one before, and missed the
 * answer.
 */
function isRepetition(transaction: Transaction, { producerId, producerEpoch }: ProducerIdentity): boolean {
  const { state } = transaction;
  if (state === 'Empty' || state === 'Ongoing') return false;
  if (producerId === transaction.producerId) return producerEpoch + 1 === transaction.producerEpoch;
  const isRenewed = transaction.producerEpoch === 0 && producerEpoch === EPOCH_MAX - 1;
  return isRenewed && producerId === transaction.previousProducerId;
}

function memberError(transaction: Transaction, { producerId, producerEpoch }: ProducerIdentity): ErrorCode {
  if (producerId !== transaction.producerId) return 'INVALID_PRODUCER_ID_MAPPING';
  if (producerEpoch !== transaction.producerEpoch || producerEpoch === EPOCH_MAX) return 'PRODUCER_FENCED';
  return isEnding(transaction) ? 'CONCURRENT_TRANSACTIONS' : 'NONE';
}

function includes(topics: readonly TopicPartitions[], { topic, partitions }: TopicPartitions): boolean {
  const known = topics.find((each) => each.topic === topic)?.partitions ?? [];
  return partitions.every((partition) => known.includes(partition));
}

function union(one: readonly TopicPartitions[], other: readonly TopicPartitions[]): TopicPartitions[] {
  const all = new Map(one.map(({ topic, partitions }) => [topic, new Set(partitions)]));
  for (const { topic, partitions } of other) {
    const known = all.get(topic) ?? new Set();
    all.set(topic, known);
    for (const partition of partitions) known.add(partition);
  }
  return Array.from(all, ([topic, partitions]) => ({ topic, partitions: [...partitions] }));
}
