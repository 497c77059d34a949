import type { ErrorCode } from '../../engine/common/errors.ts';
import {
  completed,
  type Decision,
  ended,
  extended,
  fenced,
  initialized,
  isEnding,
  isExhausted,
  NO_ID,
  newTransaction,
  type ProducerIdentity,
  successorOf,
  type TopicPartitions,
  type Transaction,
  verified,
} from './transaction.ts';

/** The end of a transaction, which each of its partitions gets as a record of its own. */
export interface Marker extends ProducerIdentity {
  readonly isCommit: boolean;
  /** See Transaction. */
  readonly version: number;
  readonly topics: readonly TopicPartitions[];
}

export interface TransactionShardHost {
  /** The longest time that a transaction may take. */
  readonly maxTimeoutMs: number;
  /** An id is forgotten after this time without a transaction. */
  readonly idExpirationMs: number;
  /**
   * Stores the state of an id; null deletes it. Calls `done` once it is committed, or with the reason why it
   * is not. Even then the state may be in the log.
   */
  append(id: string, transaction: Transaction | null, done: (error: ErrorCode, nowMs: number) => void): void;
  /** Calls `done` with an id that no producer has had, or with undefined if there is none now. */
  newProducerId(done: (producerId: number | undefined, nowMs: number) => void): void;
  /** Calls `done` once each partition has the marker, or was deleted. */
  writeMarkers(id: string, marker: Marker, done: (nowMs: number) => void): void;
}

/** An answer with the identity that the producer has from then on. */
export interface ProducerAnswer extends ProducerIdentity {
  readonly error: ErrorCode;
}

/** How long a producer waits for the markers of its transaction. Its outcome is certain before that. */
const MARKERS_WAIT_MS = 1_000;

interface Entry {
  readonly id: string;
  /** The state that was committed last. Undefined while a new id is being stored. */
  transaction: Transaction | undefined;
  /** Whether the next state is being decided or stored. Requests have to come again then. */
  isChanging: boolean;
  /** Whether all partitions have the marker, so that only the end has to be stored. */
  isMarked: boolean;
  /** The producer that waits for the end of its transaction. */
  waiting: { readonly untilMs: number; readonly answer: (error: ErrorCode) => void } | undefined;
}

/**
 * The transactional ids of one partition of __transaction_state, on the broker that leads it. What a request
 * changes is committed there before it is answered, and before any partition hears of the end of a
 * transaction.
 */
export class TransactionShard {
  readonly #host: TransactionShardHost;
  readonly #entries = new Map<string, Entry>();

  constructor(host: TransactionShardHost) {
    this.#host = host;
  }

  /** Applies a record of the partition's log. Call it for all of them in order, and then begin(). */
  replay(id: string, transaction: Transaction | null): void {
    if (transaction === null) this.#entries.delete(id);
    else this.#entryOf(id).transaction = transaction;
  }

  /** Goes on with the transactions whose end was decided by the coordinator before this one. */
  begin(): void {
    for (const entry of this.#entries.values()) this.#mark(entry);
  }

  /** Another broker coordinates these transactions from now on. */
  end(): void {
    const entries = [...this.#entries.values()];
    this.#entries.clear();
    for (const { waiting } of entries) waiting?.answer('NOT_COORDINATOR');
  }

  /** All ids with their committed states. */
  *transactions(): Iterable<readonly [id: string, transaction: Transaction]> {
    for (const { id, transaction } of this.#entries.values())
      if (transaction !== undefined) yield [id, transaction];
  }

  get(id: string): Transaction | undefined {
    return this.#entries.get(id)?.transaction;
  }

  /** Lets a producer begin to use the id. `expected` is the identity that it has had until now. */
  initialize(
    id: string,
    expected: ProducerIdentity | undefined,
    timeoutMs: number,
    nowMs: number,
    answer: (answer: ProducerAnswer) => void,
  ): void {
    if (id === '') answer(refusal('INVALID_ARGUMENT'));
    else if (timeoutMs <= 0 || timeoutMs > this.#host.maxTimeoutMs)
      answer(refusal('INVALID_TRANSACTION_TIMEOUT'));
    else {
      const entry = this.#entryOf(id);
      const needsId = entry.transaction === undefined || isExhausted(entry.transaction);
      this.#change(entry, needsId, nowMs, {
        decide: (transaction, newProducerId, atMs) =>
          transaction === undefined
            ? { next: newTransaction(newProducerId, timeoutMs, atMs) }
            : initialized(transaction, expected, timeoutMs, newProducerId, atMs),
        answer: (error) => {
          const { transaction } = entry;
          if (error !== 'NONE' || transaction === undefined) answer(refusal(error));
          // The transaction of the last producer is being aborted.
          else if (isEnding(transaction)) answer(refusal('CONCURRENT_TRANSACTIONS'));
          else answer({ error, ...successorOf(transaction) });
        },
      });
    }
  }

  /** Adds partitions to the producer's transaction, or begins it with them. */
  add(
    id: string,
    producer: ProducerIdentity,
    topics: readonly TopicPartitions[],
    nowMs: number,
    answer: (error: ErrorCode) => void,
  ): void {
    const entry = this.#entries.get(id);
    if (entry?.transaction === undefined) answer('INVALID_PRODUCER_ID_MAPPING');
    else
      this.#change(entry, false, nowMs, {
        decide: (transaction, _, atMs) => extended(transaction as Transaction, producer, topics, atMs),
        answer,
      });
  }

  /** Checks whether the partitions belong to the producer's transaction. */
  verify(id: string, producer: ProducerIdentity, topics: TopicPartitions): ErrorCode {
    const transaction = this.get(id);
    return transaction === undefined
      ? 'INVALID_PRODUCER_ID_MAPPING'
      : verified(transaction, producer, topics);
  }

  /** Commits or aborts the producer's transaction. See Transaction for `version`. */
  finish(
    id: string,
    producer: ProducerIdentity,
    isCommit: boolean,
    version: number,
    nowMs: number,
    answer: (answer: ProducerAnswer) => void,
  ): void {
    const entry = this.#entries.get(id);
    if (entry?.transaction === undefined) {
      answer(refusal('INVALID_PRODUCER_ID_MAPPING'));
      return;
    }
    this.#change(entry, version >= 2 && isExhausted(entry.transaction), nowMs, {
      decide: (transaction, newProducerId, atMs) =>
        ended(transaction as Transaction, producer, isCommit, version, newProducerId, atMs),
      answer: (error, atMs) => {
        const { transaction } = entry;
        if (error !== 'NONE' || transaction === undefined) {
          answer(refusal(error));
          return;
        }
        const successor = successorOf(transaction);
        if (!isEnding(transaction)) answer({ error, ...successor });
        else
          entry.waiting = {
            untilMs: atMs + MARKERS_WAIT_MS,
            answer: (outcome) =>
              answer(outcome === 'NONE' ? { error: outcome, ...successor } : refusal(outcome)),
          };
      },
    });
  }

  /** Aborts the transactions whose time is up. */
  tick(nowMs: number): void {
    for (const entry of this.#entries.values()) {
      const { transaction, waiting } = entry;
      if (waiting !== undefined && waiting.untilMs <= nowMs) this.#answerWaiting(entry);
      if (transaction === undefined || entry.isChanging) continue;
      const { state, startedAtMs, timeoutMs } = transaction;
      if (entry.isMarked) this.#complete(entry, nowMs);
      else if (state === 'Ongoing' && startedAtMs + timeoutMs <= nowMs)
        this.#store(entry, fenced(transaction, nowMs), () => undefined);
    }
  }

  /** Deletes the ids that nobody has used for a long time. */
  expire(nowMs: number): void {
    const beforeMs = nowMs - this.#host.idExpirationMs;
    for (const entry of this.#entries.values()) {
      const { id, transaction, isChanging } = entry;
      if (transaction === undefined || isChanging || transaction.updatedAtMs > beforeMs) continue;
      if (transaction.state === 'Ongoing' || isEnding(transaction)) continue;
      entry.isChanging = true;
      this.#host.append(id, null, (error) => {
        entry.isChanging = false;
        if (error === 'NONE' && this.#entries.get(id) === entry) this.#entries.delete(id);
      });
    }
  }

  #entryOf(id: string): Entry {
    const known = this.#entries.get(id);
    if (known !== undefined) return known;
    const entry = { id, transaction: undefined, isChanging: false, isMarked: false, waiting: undefined };
    this.#entries.set(id, entry);
    return entry;
  }

  /**
   * Decides on a request, and answers it once the next state is committed. An id has one change at a time.
   */
  #change(
    entry: Entry,
    needsId: boolean,
    nowMs: number,
    request: {
      decide(transaction: Transaction | undefined, newProducerId: number, nowMs: number): Decision;
      answer(error: ErrorCode, nowMs: number): void;
    },
  ): void {
    if (entry.isChanging) {
      request.answer('CONCURRENT_TRANSACTIONS', nowMs);
      return;
    }
    const decide = (newProducerId: number, atMs: number): void => {
      const decision = request.decide(entry.transaction, newProducerId, atMs);
      if ('error' in decision) request.answer(decision.error, atMs);
      else this.#store(entry, decision.next, request.answer);
    };
    if (!needsId) {
      decide(NO_ID, nowMs);
      return;
    }
    entry.isChanging = true;
    this.#host.newProducerId((producerId, atMs) => {
      entry.isChanging = false;
      if (!this.#isHere(entry)) request.answer('NOT_COORDINATOR', atMs);
      else if (producerId !== undefined) decide(producerId, atMs);
      else {
        this.#forgetNew(entry);
        request.answer('COORDINATOR_NOT_AVAILABLE', atMs);
      }
    });
  }

  #store(entry: Entry, next: Transaction, done: (error: ErrorCode, nowMs: number) => void): void {
    entry.isChanging = true;
    this.#host.append(entry.id, next, (error, nowMs) => {
      entry.isChanging = false;
      const outcome = error === 'NONE' && !this.#isHere(entry) ? 'NOT_COORDINATOR' : error;
      if (outcome === 'NONE') entry.transaction = next;
      else this.#forgetNew(entry);
      done(outcome, nowMs);
      if (outcome === 'NONE') this.#mark(entry);
    });
  }

  /** Tells the partitions of the end of their transaction, if it has been decided. */
  #mark(entry: Entry): void {
    const { id, transaction } = entry;
    if (transaction === undefined || !isEnding(transaction)) return;
    const { producerId, producerEpoch, state, version, topics } = transaction;
    const marker = { producerId, producerEpoch, isCommit: state === 'PrepareCommit', version, topics };
    this.#host.writeMarkers(id, marker, (nowMs) => {
      if (!this.#isHere(entry)) return;
      entry.isMarked = true;
      this.#complete(entry, nowMs);
    });
  }

  /** If the end cannot be stored now, tick() tries again. */
  #complete(entry: Entry, nowMs: number): void {
    const next = completed(entry.transaction as Transaction, nowMs);
    this.#store(entry, next, (error) => {
      if (error !== 'NONE') return;
      entry.isMarked = false;
      this.#answerWaiting(entry);
    });
  }

  #answerWaiting(entry: Entry): void {
    const { waiting } = entry;
    entry.waiting = undefined;
    waiting?.answer('NONE');
  }

  #isHere(entry: Entry): boolean {
    return this.#entries.get(entry.id) === entry;
  }

  /** An id whose first state was not stored is as if it had never been used. */
  #forgetNew(entry: Entry): void {
    if (entry.transaction === undefined && this.#isHere(entry)) this.#entries.delete(entry.id);
  }
}

function refusal(error: ErrorCode): ProducerAnswer {
  return { error, producerId: NO_ID, producerEpoch: NO_ID };
}
