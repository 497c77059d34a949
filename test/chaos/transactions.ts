// Transactions under faults: producers that commit and abort, readers of committed records, and consumers that copy each record
// exactly once. In the end each transaction must be there as a whole or not at all, and each of its records once in the copy.
import type { Client, Cluster, Isolation, ReadRecord, TopicConfigInput } from '../../src/index.ts';
import { seededRandom } from '../engine/log/seeded-random.ts';
import { sleep, until } from '../threads/fixtures.ts';
import { countError } from './clients.ts';

const SOURCE = 'chaos-transactions';
const COPY = 'chaos-copies';
const GROUP = 'chaos-copiers';
const MAX_RECORDS = 12;
const STAY_MS = 3_000;
const TIMEOUT_MS = 4_000;
const READ_BYTES = 1 << 16;

export type Outcome = 'committed' | 'aborted' | 'unknown';

type State = 'writing' | 'copying' | 'over';

/** A record of a transaction: `index` of `size`. */
export interface Part {
  readonly transaction: string;
  readonly index: number;
  readonly size: number;
}

export interface TransactionHistory {
  /** What the producers were told. */
  readonly outcomes: ReadonlyMap<string, Outcome>;
  /** What readers of committed records got while there were faults. */
  readonly seen: readonly Part[];
  /** What they get in the end. */
  readonly source: readonly Part[];
  readonly copy: readonly Part[];
}

export interface TransactionAnomaly {
  readonly kind: /** Some records of a transaction are there, and others are not. */
    | 'half-transaction'
    /** Records of a transaction that was aborted. */
    | 'aborted-record'
    /** A transaction that was committed, and is not there. */
    | 'lost-transaction'
    /** A record that was copied twice, or is there twice. */
    | 'doubled-record'
    /** A record without its copy: its offset was committed, and its output was not. */
    | 'missing-copy';
  readonly partition: number;
  readonly message: string;
}

/** All anomalies of a history. Knows nothing of clusters. */
export function checkTransactions({
  outcomes,
  seen,
  source,
  copy,
}: TransactionHistory): TransactionAnomaly[] {
  const found: TransactionAnomaly[] = [];
  const add = (kind: TransactionAnomaly['kind'], message: string): void =>
    void found.push({ kind, partition: -1, message });
  const nameOf = ({ transaction, index, size }: Part): string =>
    `record ${index} of ${size} of ${transaction}`;
  const inSource = new Set<string>();
  const counts = new Map<string, { count: number; readonly size: number }>();
  for (const part of source) {
    const name = nameOf(part);
    if (inSource.has(name)) add('doubled-record', `${name} is there twice`);
    inSource.add(name);
    const known = counts.get(part.transaction) ?? { count: 0, size: part.size };
    known.count++;
    counts.set(part.transaction, known);
  }
  for (const [transaction, { count, size }] of counts) {
    if (outcomes.get(transaction) === 'aborted')
      add('aborted-record', `${transaction} was aborted, and is there`);
    if (count < size) add('half-transaction', `${transaction} has ${count} of ${size} records`);
  }
  for (const [transaction, outcome] of outcomes)
    if (outcome === 'committed' && !counts.has(transaction))
      add('lost-transaction', `${transaction} is not there`);
  for (const part of seen)
    if (!inSource.has(nameOf(part)))
      add('aborted-record', `a reader has seen ${nameOf(part)}, which is not there`);
  const copied = new Set<string>();
  for (const part of copy) {
    const name = nameOf(part);
    if (copied.has(name)) add('doubled-record', `${name} was copied twice`);
    else if (!inSource.has(name)) add('aborted-record', `${name} was copied, and is not there`);
    copied.add(name);
  }
  for (const name of inSource)
    if (!copied.has(name)) add('missing-copy', `${name} was passed without a copy`);
  return found;
}

export interface TransactionTask {
  readonly seed: number;
  readonly partitions: number;
  readonly config: TopicConfigInput;
}

/** The clients of one thread. */
export class TransactionClients {
  readonly #access: Cluster | Client;
  readonly #partitions: number;
  readonly #random: (below: number) => number;
  /** The number of failed calls by error code. */
  readonly errors: Record<string, number> = {};
  /** What the producers were told so far. */
  readonly outcomes = new Map<string, Outcome>();
  readonly #seen: Part[] = [];
  readonly #writing: Promise<void>[];
  readonly #copying: Promise<void>[];
  #state: State;

  private constructor(access: Cluster | Client, task: TransactionTask, state: State) {
    this.#access = access;
    this.#state = state;
    this.#partitions = task.partitions;
    this.#random = seededRandom(task.seed);
    this.#writing = [this.#write('a'), this.#write('b', 'chaos-writer'), this.#read()];
    this.#copying = [this.#copy(), this.#copy()];
  }

  static async start(cluster: Cluster, task: TransactionTask): Promise<TransactionClients> {
    const { partitions, config } = task;
    for (const name of [SOURCE, COPY])
      await cluster.admin.createTopic(name, { partitions, replicationFactor: 3, config });
    return new TransactionClients(cluster, task, 'writing');
  }

  /** Goes on copying in a cluster that has the topics already, and writes nothing new. */
  static resume(cluster: Cluster, task: TransactionTask): TransactionClients {
    return new TransactionClients(cluster, task, 'copying');
  }

  /** Call it without faults. Resolves once everything is copied. */
  async stop(cluster: Cluster): Promise<TransactionHistory> {
    this.#state = 'copying';
    await Promise.all(this.#writing);
    await this.#untilDecided(SOURCE);
    const source = await this.#all(SOURCE);
    let copy: Part[] = [];
    // If some are missing for good, the checker says which.
    await until('everything is copied', async () => {
      copy = await this.#all(COPY);
      const { partitions } = await cluster.admin.describeGroup(GROUP);
      return (
        copy.length >= source.length || (partitions.length > 0 && partitions.every(({ lag }) => lag === 0))
      );
    }).catch((error) => this.#failed(error));
    this.#state = 'over';
    await Promise.all(this.#copying);
    await this.#untilDecided(COPY);
    copy = await this.#all(COPY);
    return { outcomes: this.outcomes, seen: this.#seen, source, copy };
  }

  /** The round has failed, and the cluster closes. */
  abandon(): void {
    this.#state = 'over';
  }

  #failed(error: unknown): void {
    countError(this.errors, error);
  }

  async #write(name: string, transactionalId?: string): Promise<void> {
    const options = { batchBytes: 4_096, transactionalId, transactionTimeoutMs: TIMEOUT_MS };
    let producer = this.#access.producer(options);
    for (let n = 0; this.#state === 'writing'; n++) {
      const transaction = `${name}${n}`;
      const size = 1 + this.#random(MAX_RECORDS);
      const isAborted = this.#random(4) === 0;
      try {
        await producer.transaction(async (tx) => {
          for (let index = 0; index < size; index++) {
            const value = JSON.stringify({ transaction, index, size } satisfies Part);
            const sent = tx.send(SOURCE, { value, partition: this.#random(this.#partitions) });
            if (this.#random(3) === 0) await sent;
          }
          if (this.#random(100) === 0) await sleep(TIMEOUT_MS + 500);
          if (isAborted) throw new Error('aborted on purpose');
        });
        this.outcomes.set(transaction, 'committed');
      } catch (error) {
        const { retriable } = error as { readonly retriable?: boolean };
        this.outcomes.set(transaction, isAborted || retriable !== true ? 'aborted' : 'unknown');
        if (!isAborted) this.#failed(error);
      }
      // Another producer takes the id over. The first one may still write.
      if (this.#state === 'writing' && this.#random(50) === 0) {
        const before = producer;
        producer = this.#access.producer(options);
        void before.close();
      }
      await sleep(this.#random(10));
    }
    await producer.close();
  }

  async #read(): Promise<void> {
    const ends = new Array<number>(this.#partitions).fill(0);
    while (this.#state === 'writing') {
      const partition = this.#random(this.#partitions);
      try {
        const options = {
          partition,
          offset: ends[partition],
          maxBytes: READ_BYTES,
          waitMs: this.#random(30),
        };
        const { records, nextOffset } = await this.#access.read(SOURCE, options);
        this.#seen.push(...records.map(partOf));
        ends[partition] = nextOffset;
      } catch (error) {
        this.#failed(error);
        await sleep(10);
      }
    }
  }

  /** Joins the group and leaves it, again and again. */
  async #copy(): Promise<void> {
    while (this.#state !== 'over') {
      const options = { sessionTimeoutMs: 1_000, rebalanceTimeoutMs: 3_000 };
      const consumer = this.#access.consumer({ group: GROUP, topics: SOURCE, ...options });
      consumer.on('warning', () => undefined);
      const endsMs = performance.now() + this.#random(STAY_MS);
      const leaving = setInterval(() => {
        const mayLeave = this.#state === 'over' || (this.#state === 'writing' && performance.now() > endsMs);
        if (mayLeave) void consumer.close();
      }, 20);
      try {
        await consumer.run(
          async ({ value }, output) => {
            output.send(COPY, { value });
            if (this.#random(500) === 0) await sleep(this.#random(20));
            if (this.#random(2_000) === 0) throw new Error('The handler fails now and then.');
          },
          { exactlyOnce: true, concurrency: 1 + this.#random(8), attempts: 1 + this.#random(3) },
        );
      } catch (error) {
        this.#failed(error);
      }
      clearInterval(leaving);
      await consumer.close();
    }
  }

  /** A transaction that has failed may be open until its timeout, and hides the committed ones behind it. */
  async #untilDecided(topic: string): Promise<void> {
    for (let partition = 0; partition < this.#partitions; partition++) {
      const endOf = async (isolation: Isolation): Promise<number> =>
        (await this.#access.read(topic, { partition, offset: 0, maxBytes: 1, isolation })).hwm;
      const end = await endOf('read_uncommitted');
      await until(`${topic} has no open transaction`, async () => (await endOf('read_committed')) >= end);
    }
  }

  async #all(topic: string): Promise<Part[]> {
    const found: Part[] = [];
    for (let partition = 0; partition < this.#partitions; partition++) {
      for (let offset = 0; ; ) {
        const { records, nextOffset } = await this.#access.read(topic, { partition, offset });
        found.push(...records.map(partOf));
        if (nextOffset === offset) break;
        offset = nextOffset;
      }
    }
    return found;
  }
}

function partOf({ value }: ReadRecord): Part {
  return JSON.parse(String(Buffer.from(value ?? ''))) as Part;
}
