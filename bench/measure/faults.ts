import { setTimeout as sleep } from 'node:timers/promises';
import type { PartitionStatus, Producer } from '../../src/index.ts';
import { percentilesOf } from '../report/statistics.ts';
import { batchLoad, callRecordsAt, type Load, steadyLoad } from '../workload/load.ts';
import { NUMBER_BYTES, numbered } from '../workload/records.ts';
import { PARTITIONS } from './bench-cluster.ts';
import { ClusterScenario } from './cluster-scenario.ts';
import type { Crash, Point, RoundResult } from './scenario.ts';

/** The load lasts this long. The leader fails after a quarter of it, and returns after half, or after the failover. */
const LOAD_MS = { kill: 400, pause: 400, steady: 1_600 };
/** A hang lasts until the broker's session times out, whatever the load. */
const HANG_LOAD = 1_000;
const IN_SYNC_LIMIT_MS = 60_000;
/** At full speed, the load may keep a replica from catching up. */
const MAX_LOAD_PARTS = 5;

const isInSync = ({ isr, replicas }: PartitionStatus): boolean => isr.length === replicas.length;

/**
 * In each round a leader is killed under full load, or hangs. The round's one latency is the time until another leader
 * has acknowledged a record.
 */
export class FailoverScenario extends ClusterScenario {
  /** The broker that fails in this round, when it did, and when it was told to return. */
  protected fault = { broker: -1, atMs: 0, restartMs: 0 };
  readonly #kind: 'kill' | 'pause';
  /** Its records do not queue behind those of the load in the producer's buffer. */
  #probe!: Producer;
  #faults = 0;

  constructor(kind: 'kill' | 'pause') {
    super({ brokers: 3 });
    this.#kind = kind;
  }

  override async start(): Promise<void> {
    await super.start();
    this.#probe = this.bench.cluster.producer();
  }

  override round(): Promise<RoundResult> {
    return this.failUnder(
      this.#kind === 'kill' ? this.#fullLoad : steadyLoad(HANG_LOAD),
      LOAD_MS[this.#kind],
    );
  }

  /** Goes on until the broker is in sync again, so that the longest call includes its return. */
  readonly #fullLoad: Load = async (...args) => {
    const parts: RoundResult[] = [];
    const { restartMs } = this.fault;
    const hasReturned = (): boolean =>
      this.fault.restartMs !== restartMs && this.bench.partitions.every(isInSync);
    while (!hasReturned() && parts.length < MAX_LOAD_PARTS) parts.push(await batchLoad(...args));
    const sum = (key: 'records' | 'failed' | 'elapsedMs'): number =>
      parts.reduce((total, part) => total + part[key], 0);
    const latenciesMs = parts.flatMap((part) => part.latenciesMs);
    return { records: sum('records'), failed: sum('failed'), elapsedMs: sum('elapsedMs'), latenciesMs };
  };

  /** A new topic has its leaders spread evenly again. */
  override async afterRound(): Promise<void> {
    await this.bench.replaceTopic();
  }

  protected async failUnder(load: Load, durationMs: number): Promise<RoundResult> {
    const { faults } = this.bench.cluster;
    // The faults rotate over the brokers, so that some also hit the leader of the metadata quorum.
    const partition = this.#faults++ % PARTITIONS;
    const leader = (): number => this.bench.partitions[partition].leader;
    const broker = leader();
    this.fault.broker = broker;
    await this.#send(partition);
    const loaded = this.run(load, durationMs);
    await sleep(durationMs / 4);
    const atMs = performance.now();
    const faulted = faults[this.#kind](broker);
    // The old leader may still acknowledge a record in its last moment, which does not count.
    do await this.#send(partition);
    while (leader() === broker);
    const failoverMs = performance.now() - atMs;
    await Promise.all([faulted, sleep(Math.max(0, durationMs / 4 - failoverMs))]);
    this.fault = { broker, atMs, restartMs: performance.now() };
    await faults[this.#kind === 'kill' ? 'restart' : 'resume'](broker);
    const result = await loaded;
    for (
      const endMs = performance.now() + IN_SYNC_LIMIT_MS;
      !this.bench.partitions.every(isInSync);
      await sleep(5)
    )
      if (performance.now() > endMs) throw new Error(`a replica is not in sync after ${IN_SYNC_LIMIT_MS} ms`);
    // The calls that a hang holds up are no overload.
    const isReached = this.#kind === 'pause' || result.isReached !== false;
    return {
      ...result,
      isReached,
      latenciesMs: [failoverMs],
      stallMs: percentilesOf(result.latenciesMs).max,
    };
  }

  async #send(partition: number): Promise<void> {
    const { topic } = this.bench;
    await this.#probe.send(topic, numbered(topic, { partition, value: new Uint8Array(NUMBER_BYTES) }));
    this.bench.count({ records: 1, failed: 0 });
  }
}

export const CRASH_LOAD = 100_000;
const SAMPLE_MS = 10;

/** A leader is killed under a steady load, while latency and lag are recorded over time. */
export class CrashScenario extends FailoverScenario {
  constructor() {
    super('kill');
  }

  override async round(): Promise<RoundResult> {
    const latencyMs: Point[] = [];
    const lagMs: Point[] = [];
    const behind: Point[] = [];
    const ends: number[] = [];
    const newLags = this.bench.watchLags();
    const timer = setInterval(() => {
      const [nowMs, lags] = [performance.now(), newLags()];
      if (lags.length > 0) lagMs.push([nowMs, Math.max(...lags)]);
      let lacking = 0;
      for (const { id, hwm, leo } of this.bench.partitions) {
        // A broker that restarts shows no log end until it has opened its logs.
        ends[id] = Math.max(ends[id] ?? 0, leo[this.fault.broker] ?? hwm);
        lacking += Math.max(0, hwm - ends[id]);
      }
      behind.push([nowMs, lacking]);
    }, SAMPLE_MS);
    const load: Load = async (producer, topic, durationMs) => {
      const result = await steadyLoad(CRASH_LOAD)(producer, topic, durationMs);
      const startMs = performance.now() - result.elapsedMs;
      const calls = (SAMPLE_MS * CRASH_LOAD) / 1000 / callRecordsAt(CRASH_LOAD);
      for (let at = 0; at * calls < result.latenciesMs.length; at++)
        latencyMs.push([
          startMs + at * SAMPLE_MS,
          Math.max(...result.latenciesMs.slice(at * calls, (at + 1) * calls)),
        ]);
      return result;
    };
    const result = await this.failUnder(load, LOAD_MS.steady).finally(() => clearInterval(timer));
    const { atMs, restartMs } = this.fault;
    const sinceFault = (points: readonly Point[]): Point[] =>
      points.map(([ms, value]) => [Math.round(ms - atMs), Math.round(value * 100) / 100]);
    const crash: Crash = {
      restartMs: Math.round(restartMs - atMs),
      latencyMs: sinceFault(latencyMs),
      lagMs: sinceFault(lagMs),
      behind: sinceFault(behind),
    };
    return { ...result, crash };
  }
}
