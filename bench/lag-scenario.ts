import { percentiles } from '../src/engine/shared/metrics.ts';
import { ClusterScenario } from './cluster-scenario.ts';
import { pacedLoad } from './load.ts';
import type { Details, Lags, RoundResult, Scenario } from './scenario.ts';

type Histograms = Readonly<Record<'hwm' | 'follower', readonly number[]>>;

/** The sampling interval of `lagOverTime`. */
const SAMPLE_INTERVAL_MS = 50;

/** Replication lag at a share of the highest rate that the same kind of cluster reached in this run. */
export class LagScenario implements Scenario {
  readonly #cluster: ClusterScenario;
  #total: Histograms | undefined;
  readonly #overTime: (Lags & { readonly atMs: number })[] = [];
  #measuredMs = 0;

  constructor() {
    this.#cluster = new ClusterScenario({ brokers: 3, acks: 'all', load: pacedLoad });
  }

  start(): Promise<void> {
    return this.#cluster.start();
  }

  async round(durationMs: number, recordsPerSecond: number): Promise<RoundResult> {
    const startedMs = performance.now();
    const first = this.#read();
    let last = first;
    const takeSample = (): void => {
      const now = this.#read();
      const atMs = this.#measuredMs + performance.now() - startedMs;
      this.#overTime.push({ atMs: Math.round(atMs), ...lagsOf(subtract(now.hwm, last.hwm)) });
      last = now;
    };
    const timer = setInterval(takeSample, SAMPLE_INTERVAL_MS);
    const result = await this.#cluster.round(durationMs, recordsPerSecond);
    clearInterval(timer);
    this.#measuredMs += result.elapsedMs;
    const now = this.#read();
    const { hwm, follower } = this.#total ?? { hwm: [], follower: [] };
    this.#total = {
      hwm: add(subtract(now.hwm, first.hwm), hwm),
      follower: add(subtract(now.follower, first.follower), follower),
    };
    return result;
  }

  endWarmUp(): void {
    this.#total = undefined;
    this.#overTime.length = 0;
    this.#measuredMs = 0;
  }

  get details(): Details {
    const { hwm, follower } = this.#total ?? this.#read();
    return { lagMs: lagsOf(hwm), followerLagMs: lagsOf(follower), lagOverTime: this.#overTime };
  }

  verify(): Promise<boolean> {
    return this.#cluster.verify();
  }

  close(): Promise<void> {
    return this.#cluster.close();
  }

  /** The counts of all brokers together. */
  #read(): Histograms {
    const sum = (which: keyof Histograms): number[] =>
      this.#cluster.cluster
        .lagHistograms()
        .reduce<number[]>((total, histograms) => add([...histograms[which]], total), []);
    return { hwm: sum('hwm'), follower: sum('follower') };
  }
}

function lagsOf(counts: readonly number[]): Lags {
  const { p50, p99, max } = percentiles(Uint32Array.from(counts));
  return { p50, p99, max };
}

function add(one: readonly number[], other: readonly number[]): number[] {
  return one.map((count, bucket) => count + (other[bucket] ?? 0));
}

function subtract(now: readonly number[], earlier: readonly number[]): number[] {
  return now.map((count, bucket) => count - earlier[bucket]);
}
