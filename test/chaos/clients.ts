// The writers and readers of one thread. They record every response.
import type { Client, Cluster, Producer, ReadOptions, RecordInput } from '../../src/index.ts';
import { seededRandom } from '../engine/log/seeded-random.ts';
import { sleep } from '../threads/fixtures.ts';
import { consumeRepeatedly, type Handled } from './group.ts';
import type { Successes } from './health-check.ts';
import { type Acknowledgement, type Poll, valueNumbered, type WriterSetup, writerOf } from './history.ts';

export const TOPIC = 'chaos';
/** The pause after an error, so that clients do not spin while a partition has no leader. */
const ERROR_PAUSE_MS = 10;
const MAX_RECORDS_PER_CALL = 20;
const MAX_VALUE_BYTES = 400;
/** The size of a few records that exceed a batch. */
const LARGE_VALUE_BYTES = 30_000;

export interface ClientTask {
  readonly seed: number;
  readonly writers: readonly WriterSetup[];
  /** Each reader reads all partitions, from their leaders or from any replica. */
  readonly readers: readonly { readonly name: string; readonly asks: 'leaders' | 'replicas' }[];
  readonly partitions: number;
  readonly brokers: number;
  /** Members of the consumer group. */
  readonly members?: { readonly count: number; readonly handled: Handled; readonly mayStall: boolean };
  readonly successes?: Successes;
}

export interface ClientHistory {
  readonly begun: ReadonlyMap<number, number>;
  readonly acknowledged: readonly Acknowledgement[];
  readonly polls: readonly Poll[];
  /** The number of failed calls by error code. */
  readonly errors: Readonly<Record<string, number>>;
}

/** One word of shared memory that counts acknowledged records, to show progress. */
export type Counter = Int32Array;

type Access = Cluster | Client;

export class ChaosClient {
  readonly #access: Access;
  readonly #task: ClientTask;
  readonly #counter: Counter;
  readonly #random: (below: number) => number;
  readonly #begun = new Map<number, number>();
  readonly #acknowledged: Acknowledgement[] = [];
  readonly #polls: Poll[] = [];
  readonly #errors: Record<string, number> = {};
  readonly #running: Promise<void>[];
  #isOver = false;

  constructor(access: Access, task: ClientTask, counter: Counter) {
    this.#access = access;
    this.#task = task;
    this.#counter = counter;
    this.#random = seededRandom(task.seed);
    this.#running = [
      ...task.writers.map((writer) => this.#write(writer)),
      ...task.readers.map(({ name, asks }) => this.#read(name, asks)),
      ...Array.from({ length: task.members?.count ?? 0 }, () => this.#consume()),
    ];
  }

  /** How many entries the history's `acknowledged` has so far. */
  get acknowledged(): number {
    return this.#acknowledged.length;
  }

  /** Resolves when every call has its response. */
  async stop(): Promise<ClientHistory> {
    this.#isOver = true;
    await Promise.all(this.#running);
    return {
      begun: this.#begun,
      acknowledged: this.#acknowledged,
      polls: this.#polls,
      errors: this.#errors,
    };
  }

  async #write({ id, acks }: WriterSetup): Promise<void> {
    const producer = this.#access.producer({ acks, batchBytes: 16_384 });
    for (let n = 0; !this.#isOver; ) {
      const count = 1 + this.#random(MAX_RECORDS_PER_CALL);
      const values = Array.from({ length: count }, (_, m) => valueNumbered(id, n + m));
      n += count;
      // Before a reader can see one of them.
      this.#begun.set(id, n);
      const hasFailed = await this.#send(producer, values);
      await sleep(hasFailed ? ERROR_PAUSE_MS : this.#random(4));
    }
    await producer.close();
  }

  /**
   * Sends the values in one call, or in one call each, so that several batches are in flight. Resolves to
   * whether one failed.
   */
  async #send(producer: Producer, values: readonly number[]): Promise<boolean> {
    const records = values.map((value) => this.#recordOf(value));
    let hasFailed = false;
    const failed = (error: unknown): void => {
      hasFailed = true;
      this.#countError(error);
    };
    if (this.#random(3) > 0) {
      await producer.sendBatch(TOPIC, records).then((places) => {
        for (const [m, place] of places.entries()) this.#acknowledge(values[m], place);
      }, failed);
      return hasFailed;
    }
    const sent: Promise<void>[] = [];
    for (const [m, record] of records.entries()) {
      sent.push(producer.send(TOPIC, record).then((place) => this.#acknowledge(values[m], place), failed));
      if (this.#random(4) === 0) await sleep(0);
    }
    await Promise.all(sent);
    return hasFailed;
  }

  #recordOf(value: number): RecordInput {
    const isLarge = this.#random(300) === 0;
    const length = isLarge ? LARGE_VALUE_BYTES : this.#random(MAX_VALUE_BYTES);
    return { key: `key ${this.#random(1_000)}`, value: `${value}`.padEnd(length) };
  }

  #acknowledge(value: number, place: { readonly partition: number; readonly offset: number }): void {
    this.#acknowledged.push({ value, partition: place.partition, offset: place.offset });
    Atomics.add(this.#counter, 0, 1);
    const { successes, writers } = this.#task;
    const isCommitted = writers.some(({ id, acks }) => id === writerOf(value) && acks === 'all');
    if (successes !== undefined && isCommitted) Atomics.add(successes.writes, place.partition, 1);
  }

  async #consume(): Promise<void> {
    if (this.#task.members === undefined) return;
    await consumeRepeatedly(this.#access, {
      ...this.#task.members,
      topic: TOPIC,
      random: this.#random,
      isOver: () => this.#isOver,
      onError: (error) => this.#countError(error),
    });
  }

  async #read(name: string, asks: 'leaders' | 'replicas'): Promise<void> {
    const ends = new Array<number>(this.#task.partitions).fill(0);
    while (!this.#isOver) {
      const partition = this.#random(this.#task.partitions);
      const options: ReadOptions = {
        partition,
        offset: ends[partition],
        maxBytes: 1 + this.#random(1 << 17),
        waitMs: this.#random(40),
      };
      const broker = 1 + this.#random(this.#task.brokers);
      const poll = await this.#poll(name, asks === 'leaders' ? options : { ...options, broker });
      if (poll === undefined) await sleep(ERROR_PAUSE_MS);
      else ends[partition] = poll.next;
    }
  }

  async #poll(reader: string, options: ReadOptions): Promise<Poll | undefined> {
    const { partition, offset: from = 0 } = options;
    try {
      const { records, nextOffset: next } = await this.#access.read(TOPIC, options);
      const { successes } = this.#task;
      if (successes !== undefined && options.broker === undefined) Atomics.add(successes.reads, partition, 1);
      const offsets = records.map(({ offset }) => offset);
      const values = records.map(({ value }) => numberIn(value));
      const poll = { reader, partition, from, next, offsets, values };
      if (records.length > 0 || next !== from) this.#polls.push(poll);
      return poll;
    } catch (error) {
      this.#countError(error);
      return undefined;
    }
  }

  #countError(error: unknown): void {
    countError(this.#errors, error);
  }
}

/** `errors` are numbers by error code. */
export function countError(errors: Record<string, number>, error: unknown): void {
  const { code = 'UNKNOWN', message } = error as { code?: string; message: string };
  const name = code === 'UNKNOWN' || code.startsWith('ERR_') ? `${code}: ${message}` : code;
  errors[name] = (errors[name] ?? 0) + 1;
}

export function numberIn(value: Uint8Array | null): number {
  return value === null ? Number.NaN : Number(Buffer.from(value).toString());
}
