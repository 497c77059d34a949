import { setTimeout as sleep } from 'node:timers/promises';
import { Cluster, type PartitionStatus, type Producer } from '../src/index.ts';
import {
  type Details,
  type FailoverTimeline,
  RECORD_BYTES,
  type RoundResult,
  type Scenario,
} from './scenario.ts';
import { median } from './statistics.ts';
import { replicasEqual } from './verify.ts';

const TOPIC = 'bench';
const PARTITIONS = 3;
/** Shorter than the default, which would only make the benchmark longer. */
const HANG_SESSION_MS = 1_000;
/** The pause between two records that the background load sends to a partition. */
const LOAD_INTERVAL_MS = 1;
/** How long the load runs before the fault, and after the failover. */
const LOAD_AROUND_MS = 30;
const IN_SYNC_LIMIT_MS = 20_000;

/** Measures the time from the death or hang of a leader to the first acknowledgement by the next one. */
export class FailoverScenario implements Scenario {
  readonly #kind: 'kill' | 'hang';
  #cluster: Cluster | undefined;
  #producer: Producer | undefined;
  /** Maps each partition to a key that goes there. */
  #keys: string[] = [];
  #faultCount = 0;
  readonly #failovers: FailoverTimeline[] = [];
  #acknowledged = 0;
  #failed = 0;

  constructor(kind: 'kill' | 'hang') {
    this.#kind = kind;
  }

  async start(): Promise<void> {
    const config = { 'min.insync.replicas': 2 };
    const session =
      this.#kind === 'hang' ? { config: { 'broker.session.timeout.ms': HANG_SESSION_MS } } : undefined;
    this.#cluster = await Cluster.start({ brokers: 3, durability: 'os', ...session });
    await this.#cluster.admin.createTopic(TOPIC, { partitions: PARTITIONS, replicationFactor: 3, config });
    this.#producer = this.#cluster.producer({ acks: 'all' });
    this.#keys = [];
    for (let n = 0; this.#keys.filter((key) => key !== undefined).length < PARTITIONS; n++) {
      const { partition } = await this.#producer.send(TOPIC, { key: `${n}`, value: '' });
      this.#keys[partition] ??= `${n}`;
      this.#acknowledged += 1;
    }
  }

  /**
   * The faults rotate over the partitions, so that every third one also hits the leader of the metadata
   * quorum.
   */
  async round(durationMs: number): Promise<RoundResult> {
    const begunMs = performance.now();
    const acknowledged = this.#acknowledged;
    const failed = this.#failed;
    const latenciesMs: number[] = [];
    do latenciesMs.push(await this.#failover(this.#faultCount++ % PARTITIONS));
    while (performance.now() - begunMs < durationMs);
    const elapsedMs = performance.now() - begunMs;
    return {
      records: this.#acknowledged - acknowledged,
      failed: this.#failed - failed,
      elapsedMs,
      latenciesMs,
    };
  }

  endWarmUp(): void {
    this.#failovers.length = 0;
  }

  /** The median failover. */
  get details(): Details {
    const middle = median(this.#failovers.map(({ latencyMs }) => latencyMs));
    const distance = ({ latencyMs }: FailoverTimeline): number => Math.abs(latencyMs - middle);
    const [nearest] = [...this.#failovers].sort((one, other) => distance(one) - distance(other));
    return { failover: nearest };
  }

  /**
   * Failed records may be committed all the same. Otherwise the logs must hold exactly the acknowledged
   * records.
   */
  async verify(): Promise<boolean> {
    const cluster = this.#cluster as Cluster;
    await this.#inSync();
    const committed = this.#partitions().reduce((sum, { hwm }) => sum + hwm, 0);
    const isWithin = committed >= this.#acknowledged && committed <= this.#acknowledged + this.#failed;
    if (!isWithin) {
      console.error(
        `bench: ${this.#acknowledged} records were acknowledged, ${this.#failed} failed, and ${committed} are committed`,
      );
    }
    return isWithin && (await replicasEqual(cluster, TOPIC, committed));
  }

  async close(): Promise<void> {
    await this.#cluster?.close();
  }

  /** Resolves to the time from the fault to the acknowledgement. */
  async #failover(partition: number): Promise<number> {
    const { faults } = this.#cluster as Cluster;
    const { leader } = this.#partitions()[partition];
    const load = this.#load();
    await sleep(LOAD_AROUND_MS);
    const fromMs = performance.now();
    const faulted = this.#kind === 'kill' ? faults.kill(leader) : faults.pause(leader);
    // The old leader may still acknowledge a record in its last moment, which does not count.
    while (!(await this.#send(this.#keys[partition])) || this.#partitions()[partition].leader === leader);
    const latencyMs = performance.now() - fromMs;
    await faulted;
    await sleep(LOAD_AROUND_MS);
    const acknowledgedMs = (await load.end()).map((times) =>
      times.map((atMs) => Math.round((atMs - fromMs) * 10) / 10),
    );
    this.#failovers.push({ partition, acknowledgedMs, latencyMs });
    await (this.#kind === 'kill' ? faults.restart(leader) : faults.resume(leader));
    await this.#inSync();
    return latencyMs;
  }

  /** Sends records to each partition in the background. `end` resolves to the times of their acknowledgements. */
  #load(): { end(): Promise<number[][]> } {
    let isOver = false;
    const run = async (key: string): Promise<number[]> => {
      const acknowledgedMs: number[] = [];
      while (!isOver) {
        if (await this.#send(key)) acknowledgedMs.push(performance.now());
        await sleep(LOAD_INTERVAL_MS);
      }
      return acknowledgedMs;
    };
    const running = Promise.all(this.#keys.map(run));
    const end = (): Promise<number[][]> => {
      isOver = true;
      return running;
    };
    return { end };
  }

  async #send(key: string): Promise<boolean> {
    try {
      await this.#producer?.send(TOPIC, { key, value: new Uint8Array(RECORD_BYTES) });
      this.#acknowledged += 1;
      return true;
    } catch {
      this.#failed += 1;
      await sleep(1);
      return false;
    }
  }

  #partitions(): readonly PartitionStatus[] {
    return this.#cluster?.status().topics.find(({ name }) => name === TOPIC)?.partitions ?? [];
  }

  async #inSync(): Promise<void> {
    const isDone = ({ isr, replicas, hwm, leo, leader }: PartitionStatus): boolean =>
      isr.length === replicas.length && leo[leader] === hwm;
    for (let waitedMs = 0; !this.#partitions().every(isDone); waitedMs += 5) {
      if (waitedMs > IN_SYNC_LIMIT_MS)
        throw new Error(`a replica is not in sync after ${IN_SYNC_LIMIT_MS} ms`);
      await sleep(5);
    }
  }
}
