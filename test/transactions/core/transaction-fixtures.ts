import type { ErrorCode } from '../../../src/engine/common/errors.ts';
import type { ProducerIdentity, TransactionMetadata } from '../../../src/transactions/core/transaction.ts';
import {
  type Marker,
  type ProducerResult,
  TransactionShard,
} from '../../../src/transactions/core/transaction-shard.ts';
import { decodeState, encodeState } from '../../../src/transactions/protocol/transaction-records.ts';
import { steadyClock } from '../../engine/coordinator/environment-fixtures.ts';

export const ID = 'orders-1';
export const TIMEOUT_MS = 60_000;
export const TIMEOUT_MAX_MS = 900_000;
export const EXPIRATION_MS = 10_000_000;

interface StoredState {
  readonly key: Uint8Array;
  readonly value: Uint8Array | null;
}

interface Append extends StoredState {
  readonly done: (error: ErrorCode, nowMs: number) => void;
}

/** A coordinator whose log and partitions the test simulates. Its records have the format of Kafka. */
export class TestTransactions {
  nowMs = 1_000_000;
  /** Whether records are committed as soon as they are appended. */
  commitsAtOnce = true;
  /** Whether partitions get their markers as soon as they are asked for. */
  marksAtOnce = true;
  /** Whether there are new producer ids. */
  hasIds = true;
  /** If set, requests for a producer id wait here until the test calls them. */
  allocations: (() => void)[] | undefined;
  /** If set, syncs wait here until the test calls them with their outcome. */
  syncs: ((error: ErrorCode) => void)[] | undefined;
  isOverTcp = false;
  shard: TransactionShard;
  /** What the partitions were told. */
  readonly markers: Marker[] = [];
  readonly #log: StoredState[] = [];
  readonly #appends: Append[] = [];
  #unmarked: (() => void)[] = [];
  #producerIds = 0;

  constructor() {
    this.shard = this.#newShard();
  }

  get state(): TransactionMetadata {
    return this.shard.get(ID) as TransactionMetadata;
  }

  get uncommitted(): number {
    return this.#appends.length;
  }

  advance(milliseconds: number): void {
    const endMs = this.nowMs + milliseconds;
    while (this.nowMs < endMs) {
      this.nowMs = Math.min(endMs, this.nowMs + 1_000);
      this.shard.tick(this.nowMs);
    }
  }

  /** Commits what was appended first. With an error it is lost. */
  settle(error: ErrorCode = 'NONE'): void {
    const append = this.#appends.shift();
    if (append === undefined) throw new Error('nothing was appended');
    if (error === 'NONE') this.#log.push(append);
    append.done(error, this.nowMs);
  }

  /** All partitions have the markers that they were asked to write. */
  mark(): void {
    for (const done of this.#unmarked.splice(0)) done();
  }

  /** Another coordinator loads the committed records. */
  failOver(): void {
    this.shard.end();
    this.#appends.length = 0;
    this.#unmarked = [];
    this.shard = this.#newShard();
    for (const { key, value } of this.#log) {
      const record = decodeState(key, value, steadyClock);
      if (record !== undefined) this.shard.replay(record.id, record.transaction);
    }
    this.shard.finishLoading();
  }

  /** Each call returns the responses so far. */
  initialize(expected?: ProducerIdentity, id = ID, timeoutMs = TIMEOUT_MS): Partial<ProducerResult> {
    const outcome: Partial<ProducerResult> = {};
    this.shard.initialize(id, expected, timeoutMs, this.nowMs, (result) => Object.assign(outcome, result));
    return outcome;
  }

  /** Begins as a producer does that tries again while a transaction is being ended. */
  begin(): ProducerIdentity {
    for (;;) {
      const { error, producerId = -1, producerEpoch = -1 } = this.initialize();
      if (error === 'NONE') return { producerId, producerEpoch };
      if (error !== 'CONCURRENT_TRANSACTIONS') throw new Error(`the producer got ${error}`);
    }
  }

  add(producer: ProducerIdentity, topic = 't', partitions: readonly number[] = [0]): { error?: ErrorCode } {
    const outcome: { error?: ErrorCode } = {};
    this.shard.add(
      ID,
      { ...producer, isOverTcp: this.isOverTcp },
      [{ topic, partitions }],
      this.nowMs,
      (error) => {
        outcome.error = error;
      },
    );
    return outcome;
  }

  finish(producer: ProducerIdentity, isCommit = true, version = 2): Partial<ProducerResult> {
    const outcome: Partial<ProducerResult> = {};
    this.shard.finish(ID, producer, isCommit, version, this.nowMs, (result) =>
      Object.assign(outcome, result),
    );
    return outcome;
  }

  #newShard(): TransactionShard {
    return new TransactionShard({
      maxTimeoutMs: TIMEOUT_MAX_MS,
      idExpirationMs: EXPIRATION_MS,
      append: (id, transaction, done) => {
        this.#appends.push({ ...encodeState(id, transaction, steadyClock), done });
        if (this.commitsAtOnce) this.settle();
      },
      sync: (done) => {
        if (this.syncs === undefined) done('NONE', this.nowMs);
        else this.syncs.push((error) => done(error, this.nowMs));
      },
      newProducerId: (done) => {
        const allocate = (): void => done(this.hasIds ? ++this.#producerIds : undefined, this.nowMs);
        if (this.allocations === undefined) allocate();
        else this.allocations.push(allocate);
      },
      writeMarkers: (marker, done) => {
        this.markers.push(marker);
        this.#unmarked.push(() => done(this.nowMs));
        if (this.marksAtOnce) this.mark();
      },
    });
  }
}
