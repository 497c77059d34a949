// A cluster under a steady load. It prints every change of its state.
import { replicasEqual } from '../../bench/measure/verify.ts';
import { Cluster, type ClusterStatus, type TopicConfigInput } from '../../src/index.ts';
import { sleep } from '../threads/fixtures.ts';
import { check } from './checker.ts';
import { TOPIC } from './clients.ts';
import { type Acknowledgement, valueNumbered } from './history.ts';
import { readLogs } from './logs.ts';

const WRITERS = [1, 2, 3, 4];
const POLL_INTERVAL_MS = 2;
const WAIT_LIMIT_MS = 30_000;
const ERROR_PAUSE_MS = 5;
const DELIVERY_TIMEOUT_MS = 10_000;

export interface StageOptions {
  readonly brokers: number;
  readonly replicationFactor: number;
  readonly config: TopicConfigInput;
  readonly sessionMs?: number | undefined;
}

/** The state of the cluster by subject. Each change is printed. */
function statesOf({ brokers, topics, quorum }: ClusterStatus): Map<string, string> {
  const states = new Map<string, string>();
  for (const { id, state } of brokers) states.set(`broker ${id}`, state);
  for (const { id, leader, epoch, isr, replicas } of topics[0]?.partitions ?? []) {
    const name = `${TOPIC}-${id}`;
    states.set(`${name} leader`, leader === -1 ? `none (epoch ${epoch})` : `${leader} (epoch ${epoch})`);
    states.set(`${name} ISR`, [...isr].sort().join(','));
    states.set(`${name} replicas`, replicas.join(','));
  }
  states.set('leader of the metadata quorum', `${quorum.leaderId ?? 'none'}`);
  return states;
}

export class Stage {
  readonly cluster: Cluster;
  readonly #print: (line: string) => void;
  readonly #startedMs = performance.now();
  readonly #begun = new Map<number, number>();
  readonly #acknowledged: Acknowledgement[] = [];
  /** The error codes printed so far. */
  readonly #errors = new Set<string>();
  readonly #writing: Promise<void>[];
  readonly #watcher: NodeJS.Timeout;
  #states: Map<string, string>;
  #isOver = false;

  private constructor(cluster: Cluster, print: (line: string) => void) {
    this.cluster = cluster;
    this.#print = print;
    this.#states = statesOf(cluster.status());
    for (const [subject, state] of this.#states) this.log(`${subject}: ${state}`);
    this.#watcher = setInterval(() => this.#logChanges(), POLL_INTERVAL_MS);
    this.#writing = WRITERS.map((id) => this.#write(id));
  }

  static async open(
    { brokers, replicationFactor, config, sessionMs }: StageOptions,
    print: (line: string) => void,
  ): Promise<Stage> {
    const deliveryTimeoutMs = DELIVERY_TIMEOUT_MS;
    const cluster = await Cluster.start({
      brokers,
      deliveryTimeoutMs,
      config: { 'broker.session.timeout.ms': sessionMs },
    });
    try {
      await cluster.admin.createTopic(TOPIC, { partitions: 1, replicationFactor, config });
      return new Stage(cluster, print);
    } catch (error) {
      await cluster.close();
      throw error;
    }
  }

  get leader(): number {
    return this.#partition.leader;
  }

  get isr(): readonly number[] {
    return this.#partition.isr;
  }

  get replicas(): readonly number[] {
    return this.#partition.replicas;
  }

  get acknowledged(): number {
    return this.#acknowledged.length;
  }

  get #partition() {
    return this.cluster.status().topics[0].partitions[0];
  }

  stateOf(broker: number): string | undefined {
    return this.cluster.status().brokers.find(({ id }) => id === broker)?.state;
  }

  log(line: string): void {
    const seconds = (performance.now() - this.#startedMs) / 1_000;
    this.#print(`${seconds.toFixed(3).padStart(8)} s  ${line}`);
  }

  /** Does something to the cluster. */
  async act(line: string, act: () => Promise<unknown>): Promise<void> {
    this.log(`>>> ${line}`);
    await act();
  }

  /** Throws unless a condition holds now. */
  require(holds: boolean, description: string): void {
    this.#logChanges();
    if (!holds) throw new Error(`This should be true, but is not: ${description}.`);
    this.log(`    as expected: ${description}`);
  }

  /** Waits until a condition holds. */
  async until(description: string, holds: () => boolean): Promise<void> {
    const sinceMs = performance.now();
    while (!holds()) {
      if (performance.now() - sinceMs > WAIT_LIMIT_MS)
        throw new Error(`This did not happen within ${WAIT_LIMIT_MS / 1_000} s: ${description}.`);
      await sleep(POLL_INTERVAL_MS);
    }
    this.#logChanges();
    this.log(`    after ${(performance.now() - sinceMs).toFixed(0)} ms: ${description}`);
  }

  /** Waits until another record is acknowledged. */
  async untilAcknowledged(): Promise<void> {
    const { acknowledged } = this;
    await this.until('a new record is acknowledged', () => this.acknowledged > acknowledged);
  }

  /** Throws if a record is both sent and acknowledged in this time. Earlier ones may be committed already. */
  async requireSilence(forMs: number): Promise<void> {
    const next = WRITERS.map((id) => valueNumbered(id, this.#begun.get(id) ?? 0));
    await sleep(forMs);
    this.require(
      !this.#acknowledged.some(({ value }) => next.includes(value)),
      `no new record was acknowledged for ${forMs} ms`,
    );
  }

  async untilInSync(): Promise<void> {
    await this.until('all replicas are in sync', () => this.isr.length === this.replicas.length);
  }

  /** Lets the load go on for some time. */
  async work(forMs: number): Promise<void> {
    await sleep(forMs);
    this.log(`    ${this.acknowledged} records are acknowledged so far`);
  }

  /** Ends the load. Every acknowledged record must be in the log once, and all replicas must be equal. */
  async finish(): Promise<void> {
    await this.untilInSync();
    this.#isOver = true;
    await Promise.all(this.#writing);
    const logs = await readLogs(this.cluster, 1);
    const { hwm } = logs[0];
    const anomalies = check({
      writers: WRITERS.map((id) => ({ id, acks: 'all', isIdempotent: true })),
      begun: this.#begun,
      acknowledged: this.#acknowledged,
      polls: [],
      logs,
    });
    for (const { kind, message } of anomalies.slice(0, 10)) this.log(`${kind}: ${message}`);
    this.require(
      anomalies.length === 0,
      `all ${this.acknowledged} acknowledged records are in the log once and in order; it has ${hwm} records`,
    );
    this.require(await replicasEqual(this.cluster, TOPIC, hwm), 'all replicas hold the same bytes');
  }

  async close(): Promise<void> {
    this.#isOver = true;
    clearInterval(this.#watcher);
    await this.cluster.close();
    await Promise.all(this.#writing);
  }

  async #write(id: number): Promise<void> {
    const producer = this.cluster.producer({ acks: 'all' });
    for (let n = 0; !this.#isOver; n++) {
      const value = valueNumbered(id, n);
      this.#begun.set(id, n + 1);
      try {
        const { partition, offset } = await producer.send(TOPIC, { value: `${value}`.padEnd(200) });
        this.#acknowledged.push({ value, partition, offset });
      } catch (error) {
        this.#logError(error as Error & { readonly code?: string });
        await sleep(ERROR_PAUSE_MS);
      }
      await sleep(0);
    }
  }

  #logError({ code = 'UNKNOWN', message }: Error & { readonly code?: string }): void {
    if (!this.#errors.has(code) && !this.#isOver) this.log(`    a writer gets ${code}: ${message}`);
    this.#errors.add(code);
  }

  #logChanges(): void {
    const states = statesOf(this.cluster.status());
    for (const [subject, state] of states) {
      const before = this.#states.get(subject);
      if (before !== state) this.log(`${subject}: ${before ?? 'unknown'} -> ${state}`);
    }
    this.#states = states;
  }
}
