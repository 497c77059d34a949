import type { ErrorCode } from '../../engine/common/errors.ts';
import {
  addPartitions,
  completeEnd,
  initProducer,
  isAhead,
  isEnding,
  isExhausted,
  NO_ID,
  newTransaction,
  type PartitionsOfTopic,
  type ProducerIdentity,
  prepareAbort,
  prepareEnd,
  successorOf,
  type TransactionMetadata,
  type Transition,
  verifyPartitions,
} from './transaction.ts';

/** The commit or abort marker that is written to each partition of a transaction. */
export interface Marker extends ProducerIdentity {
  readonly isCommit: boolean;
  /** See TransactionMetadata.version. */
  readonly version: number;
  readonly topics: readonly PartitionsOfTopic[];
}

export interface TransactionShardServices {
  /** The longest transaction timeout that a producer may request. */
  readonly maxTimeoutMs: number;
  /** An id expires after this time without a transaction. */
  readonly idExpirationMs: number;
  /**
   * Stores the state of an id; null deletes it. Calls `done` when it is committed or has failed. Even after a
   * failure, the state may be in the log.
   */
  append(
    id: string,
    transaction: TransactionMetadata | null,
    done: (error: ErrorCode, nowMs: number) => void,
  ): void;
  /** Calls `done` once the committed states would survive a power failure, or with an error. */
  sync(done: (error: ErrorCode, nowMs: number) => void): void;
  /** Calls `done` with an unused producer id, or with undefined if none is available. */
  newProducerId(done: (producerId: number | undefined, nowMs: number) => void): void;
  /** Calls `done` once each partition has the marker, or was deleted. */
  writeMarkers(marker: Marker, done: (nowMs: number) => void): void;
}

/** The result of InitProducerId or EndTxn, with the producer id and epoch that the producer uses from now on. */
export interface ProducerResult extends ProducerIdentity {
  readonly error: ErrorCode;
}

/** A producer that adds partitions to its transaction. */
export interface AddingProducer extends ProducerIdentity {
  /**
   * Whether the producer connects over TCP. Such a producer can survive a power failure of the broker's machine, and
   * may use one epoch for all its transactions. See needsSync().
   */
  readonly isOverTcp: boolean;
}

/**
 * How long the response to EndTxn waits for the markers to be written. After this time it reports success anyway,
 * because the outcome is already stored.
 */
const MARKERS_WAIT_MS = 1_000;

interface IdEntry {
  readonly id: string;
  /** The last committed state. Undefined while a new id is being stored. */
  transaction: TransactionMetadata | undefined;
  /**
   * The producer id that was loaded from the log. The next producer that starts gets a different id. After a power
   * failure, this log may have lost the latest epochs of the loaded id, while partitions still know them.
   */
  loadedProducerId?: number;
  /** Whether a state transition is in progress. Requests have to be retried meanwhile. */
  isChanging: boolean;
  /** Whether all partitions have the marker, so that only the completion remains to be stored. */
  hasMarkers: boolean;
  /** The producer's pending EndTxn request. */
  waiting: { readonly deadlineMs: number; readonly respond: (error: ErrorCode) => void } | undefined;
}

/**
 * The transactional ids of one partition of __transaction_state, on the broker that leads it. A change is
 * committed there before its request gets a response, and before any marker is written.
 */
export class TransactionShard {
  readonly #services: TransactionShardServices;
  readonly #entries = new Map<string, IdEntry>();

  constructor(services: TransactionShardServices) {
    this.#services = services;
  }

  /**
   * Applies a record from the partition's log. Call it for every record in order, and then finishLoading().
   */
  replay(id: string, transaction: TransactionMetadata | null): void {
    if (transaction === null) this.#entries.delete(id);
    else this.#entryOf(id).transaction = transaction;
  }

  /** Resumes the transactions that the previous coordinator had prepared to commit or abort. */
  finishLoading(): void {
    for (const entry of this.#entries.values()) {
      entry.loadedProducerId = entry.transaction?.producerId ?? NO_ID;
      this.#writeMarkers(entry);
    }
  }

  /** Called when this broker stops coordinating these transactions. */
  end(): void {
    const entries = [...this.#entries.values()];
    this.#entries.clear();
    for (const { waiting } of entries) waiting?.respond('NOT_COORDINATOR');
  }

  *transactions(): Iterable<readonly [id: string, transaction: TransactionMetadata]> {
    for (const { id, transaction } of this.#entries.values())
      if (transaction !== undefined) yield [id, transaction];
  }

  get(id: string): TransactionMetadata | undefined {
    return this.#entries.get(id)?.transaction;
  }

  /** Handles InitProducerId. `last` is the producer's previous identity. */
  initialize(
    id: string,
    last: ProducerIdentity | undefined,
    timeoutMs: number,
    nowMs: number,
    respond: (result: ProducerResult) => void,
  ): void {
    if (id === '') respond(rejection('INVALID_ARGUMENT'));
    else if (timeoutMs <= 0 || timeoutMs > this.#services.maxTimeoutMs)
      respond(rejection('INVALID_TRANSACTION_TIMEOUT'));
    else {
      const entry = this.#entryOf(id);
      const { transaction: known, loadedProducerId } = entry;
      // If the producer's epoch is newer than the stored epoch, the log has lost records. The log then knows of no
      // producer that has replaced this one, so treat the producer as new instead of rejecting it.
      const expected = known !== undefined && last !== undefined && isAhead(known, last) ? undefined : last;
      const needsId =
        known === undefined ||
        isExhausted(known) ||
        (expected === undefined && known.producerId === loadedProducerId);
      this.#transition(entry, needsId, nowMs, {
        decide: (transaction, newProducerId, atMs) =>
          transaction === undefined
            ? { next: newTransaction(newProducerId, timeoutMs, atMs) }
            : initProducer(transaction, expected, timeoutMs, newProducerId, atMs),
        respond: (error) => {
          const { transaction } = entry;
          if (error !== 'NONE' || transaction === undefined) respond(rejection(error));
          // The previous producer's transaction is being aborted.
          else if (isEnding(transaction)) respond(rejection('CONCURRENT_TRANSACTIONS'));
          else respond({ error, ...successorOf(transaction) });
        },
      });
    }
  }

  /** Adds partitions to the producer's transaction, starting one if needed. */
  add(
    id: string,
    producer: AddingProducer,
    topics: readonly PartitionsOfTopic[],
    nowMs: number,
    respond: (error: ErrorCode) => void,
  ): void {
    const entry = this.#entries.get(id);
    if (entry?.transaction === undefined) respond('INVALID_PRODUCER_ID_MAPPING');
    else
      this.#transition(entry, false, nowMs, {
        decide: (transaction, _, atMs) =>
          addPartitions(transaction as TransactionMetadata, producer, topics, atMs),
        respond,
        isOverTcp: producer.isOverTcp,
      });
  }

  /** Checks whether the partitions belong to the producer's transaction. */
  verify(id: string, producer: ProducerIdentity, topics: PartitionsOfTopic): ErrorCode {
    const transaction = this.get(id);
    return transaction === undefined
      ? 'INVALID_PRODUCER_ID_MAPPING'
      : verifyPartitions(transaction, producer, topics);
  }

  /** Commits or aborts the producer's transaction. See TransactionMetadata for `version`. */
  finish(
    id: string,
    producer: ProducerIdentity,
    isCommit: boolean,
    version: number,
    nowMs: number,
    respond: (result: ProducerResult) => void,
  ): void {
    const entry = this.#entries.get(id);
    if (entry?.transaction === undefined) {
      respond(rejection('INVALID_PRODUCER_ID_MAPPING'));
      return;
    }
    this.#transition(entry, version >= 2 && isExhausted(entry.transaction), nowMs, {
      decide: (transaction, newProducerId, atMs) =>
        prepareEnd(transaction as TransactionMetadata, producer, isCommit, version, newProducerId, atMs),
      respond: (error, atMs) => {
        const { transaction } = entry;
        if (error !== 'NONE' || transaction === undefined) {
          respond(rejection(error));
          return;
        }
        const successor = successorOf(transaction);
        if (!isEnding(transaction)) respond({ error, ...successor });
        else
          entry.waiting = {
            deadlineMs: atMs + MARKERS_WAIT_MS,
            respond: (outcome) =>
              respond(outcome === 'NONE' ? { error: outcome, ...successor } : rejection(outcome)),
          };
      },
    });
  }

  /** Aborts transactions that have timed out. Returns whether the broker loop may have work to do. */
  tick(nowMs: number): boolean {
    let isBusy = false;
    for (const entry of this.#entries.values()) {
      const { transaction, waiting } = entry;
      isBusy ||=
        waiting !== undefined || entry.isChanging || entry.hasMarkers || transaction?.state === 'Ongoing';
      if (waiting !== undefined && waiting.deadlineMs <= nowMs) this.#respondToWaiting(entry);
      if (transaction === undefined || entry.isChanging) continue;
      const { state, startedAtMs, timeoutMs } = transaction;
      if (entry.hasMarkers) this.#complete(entry, nowMs);
      else if (state === 'Ongoing' && startedAtMs + timeoutMs <= nowMs)
        this.#transition(entry, isExhausted(transaction), nowMs, {
          decide: (_, newProducerId, atMs) => prepareAbort(transaction, newProducerId, atMs),
          respond: () => undefined,
        });
    }
    return isBusy;
  }

  ids(): string[] {
    return [...this.#entries.keys()];
  }

  /** Deletes those of the ids that have been unused for `idExpirationMs`. */
  expire(nowMs: number, ids: readonly string[]): void {
    const beforeMs = nowMs - this.#services.idExpirationMs;
    for (const id of ids) {
      const entry = this.#entries.get(id);
      if (entry?.transaction === undefined) continue;
      const { transaction, isChanging } = entry;
      if (isChanging || transaction.updatedAtMs > beforeMs) continue;
      if (transaction.state === 'Ongoing' || isEnding(transaction)) continue;
      entry.isChanging = true;
      this.#services.append(id, null, (error) => {
        entry.isChanging = false;
        if (error === 'NONE' && this.#entries.get(id) === entry) this.#entries.delete(id);
      });
    }
  }

  #entryOf(id: string): IdEntry {
    const known = this.#entries.get(id);
    if (known !== undefined) return known;
    const entry = { id, transaction: undefined, isChanging: false, hasMarkers: false, waiting: undefined };
    this.#entries.set(id, entry);
    return entry;
  }

  /**
   * Decides on a request, and responds once the next state is committed. An id has one transition at a time.
   */
  #transition(
    entry: IdEntry,
    needsId: boolean,
    nowMs: number,
    request: {
      decide(transaction: TransactionMetadata | undefined, newProducerId: number, nowMs: number): Transition;
      respond(error: ErrorCode, nowMs: number): void;
      readonly isOverTcp?: boolean;
    },
  ): void {
    if (entry.isChanging) {
      request.respond('CONCURRENT_TRANSACTIONS', nowMs);
      return;
    }
    const decide = (newProducerId: number, atMs: number): void => {
      const decision = request.decide(entry.transaction, newProducerId, atMs);
      if ('error' in decision) request.respond(decision.error, atMs);
      else this.#store(entry, decision.next, request.respond, request.isOverTcp);
    };
    // Do not allocate a producer id while the transaction is ending. No request can change such a transaction, and
    // #complete() may run at any time, which must not happen during an allocation.
    if (!needsId || (entry.transaction !== undefined && isEnding(entry.transaction))) {
      decide(NO_ID, nowMs);
      return;
    }
    entry.isChanging = true;
    this.#services.newProducerId((producerId, atMs) => {
      entry.isChanging = false;
      if (!this.#isCurrent(entry)) request.respond('NOT_COORDINATOR', atMs);
      else if (producerId !== undefined) decide(producerId, atMs);
      else {
        this.#removeIfNew(entry);
        request.respond('COORDINATOR_NOT_AVAILABLE', atMs);
      }
    });
  }

  /**
   * Stores the next state. The state takes effect once it is committed, and also synced if needsSync() requires that.
   */
  #store(
    entry: IdEntry,
    next: TransactionMetadata,
    done: (error: ErrorCode, nowMs: number) => void,
    isOverTcp = false,
  ): void {
    const onStored = (error: ErrorCode, nowMs: number): void => {
      entry.isChanging = false;
      const outcome = error === 'NONE' && !this.#isCurrent(entry) ? 'NOT_COORDINATOR' : error;
      if (outcome === 'NONE') entry.transaction = next;
      else this.#removeIfNew(entry);
      done(outcome, nowMs);
      if (outcome === 'NONE') this.#writeMarkers(entry);
    };
    entry.isChanging = true;
    this.#services.append(entry.id, next, (error, nowMs) => {
      if (error === 'NONE' && needsSync(next, isOverTcp)) this.#services.sync(onStored);
      else onStored(error, nowMs);
    });
  }

  /**
   * Writes the markers of a transaction in PrepareCommit or PrepareAbort, and completes it. Does nothing in other
   * states.
   */
  #writeMarkers(entry: IdEntry): void {
    const { transaction } = entry;
    if (transaction === undefined || !isEnding(transaction)) return;
    const { producerId, state, topics } = transaction;
    const { producerEpoch, version } = transaction.decidedAs ?? transaction;
    const marker = { producerId, producerEpoch, isCommit: state === 'PrepareCommit', version, topics };
    this.#services.writeMarkers(marker, (nowMs) => {
      if (!this.#isCurrent(entry)) return;
      entry.hasMarkers = true;
      this.#complete(entry, nowMs);
    });
  }

  /** Stores CompleteCommit or CompleteAbort, and responds to the producer. If the write fails, tick() retries. */
  #complete(entry: IdEntry, nowMs: number): void {
    const next = completeEnd(entry.transaction as TransactionMetadata, nowMs);
    this.#store(entry, next, (error) => {
      if (error !== 'NONE') return;
      entry.hasMarkers = false;
      this.#respondToWaiting(entry);
    });
  }

  #respondToWaiting(entry: IdEntry): void {
    const { waiting } = entry;
    entry.waiting = undefined;
    waiting?.respond('NONE');
  }

  #isCurrent(entry: IdEntry): boolean {
    return this.#entries.get(entry.id) === entry;
  }

  /** Removes an id whose first state was never stored. */
  #removeIfNew(entry: IdEntry): void {
    if (entry.transaction === undefined && this.#isCurrent(entry)) this.#entries.delete(entry.id);
  }
}

/**
 * Whether a state has to be synced before it takes effect. Losing one of the following states in a power failure could
 * commit records whose commit was never requested:
 *
 * - If PrepareAbort is lost, the transaction is open again, and the producer's next commit includes its records.
 * - If a transaction's first Ongoing is lost, the log can end at the previous PrepareCommit. The coordinator then
 *   resends that commit's markers. If the producer has kept its epoch, the markers also commit its new records.
 * - If a later Ongoing is lost, the coordinator forgets the partition that it added. An abort then misses that
 *   partition, and the producer's next commit includes the records there.
 *
 * Ongoing needs a sync only for producers that connect over TCP. Any other producer runs on this machine, so it does
 * not survive the power failure. It also uses a new epoch for each transaction.
 */
function needsSync({ state }: TransactionMetadata, isOverTcp: boolean): boolean {
  return state === 'PrepareAbort' || (state === 'Ongoing' && isOverTcp);
}

function rejection(error: ErrorCode): ProducerResult {
  return { error, producerId: NO_ID, producerEpoch: NO_ID };
}
