// Finds the highest load that a cluster holds for a whole round. It offers falling loads, because a load that is too
// high shows within seconds, and one that holds takes the whole round.
import { ClusterScenario } from './cluster-scenario.ts';
import { callOnSchedule, callRecordsAt, type Load, sampleRecords } from './load.ts';
import { freeBytes } from './machine.ts';
import { type Bottleneck, type RoundResult, rateOf } from './scenario.ts';
import { percentilesOf } from './statistics.ts';

export const MAX_P99_MS = 100;

/** Records per second, falling in steps of a fifth. */
const LOADS = [1e7, 1e6, 1e5, 1e4, 1e3].flatMap((decade) =>
  [800, 630, 500, 400, 320, 250, 200, 160, 125, 100].map((share) => (decade * share) / 100),
);

const CPU_SAMPLE_MS = 10;
/** A thread that limits the rate runs all the time. With less than this many busy cores, all threads were waiting. */
const MIN_BUSY_CORES = 0.9;

/** The processor time of this process up to a point in time. */
export type CpuSample = readonly [atMs: number, cpuMs: number];

/**
 * Tells what held up a call between these times. It was the disk if the syncs had fallen behind, or if the threads were
 * blocked in writes instead of running.
 */
export function bottleneckOf(
  samples: readonly CpuSample[],
  fromMs: number,
  toMs: number,
  areSyncsBehind: boolean,
): Bottleneck {
  const first = samples.findLast(([atMs]) => atMs <= fromMs) ?? samples[0];
  const last = samples.find(([atMs]) => atMs >= toMs) ?? samples[samples.length - 1];
  const cores = Math.round((10 * (last[1] - first[1])) / (last[0] - first[0])) / 10;
  if (areSyncsBehind) return { cause: 'syncs', cores };
  return { cause: cores < MIN_BUSY_CORES ? 'writes' : 'processor', cores };
}

export class SustainedScenario extends ClusterScenario {
  /** The rate of the fastest burst of the warm-up. The first load lies just above it. */
  #burstRate = 0;
  #loads: readonly number[] | undefined;

  override async round(durationMs: number, index?: number): Promise<RoundResult> {
    if (index === undefined) {
      const burst = await super.round(durationMs);
      this.#burstRate = Math.max(this.#burstRate, rateOf(burst));
      return burst;
    }
    // The default retention keeps everything that a round writes.
    const fitting = (1000 * freeBytes()) / 2 / this.bench.bytesPerRecord / durationMs;
    this.#loads ??= LOADS.filter((load) => load <= Math.min(1.25 * this.#burstRate, fitting));
    return this.run(this.#trial(this.#loads[Math.min(index, this.#loads.length - 1)]), durationMs);
  }

  /** Each load begins with an empty topic, and with nothing left to sync. */
  override async afterRound(): Promise<void> {
    await this.bench.replaceTopic();
  }

  #trial(offered: number): Load {
    const records = sampleRecords(callRecordsAt(offered));
    return async (producer, topic, durationMs) => {
      const samples: CpuSample[] = [];
      const sample = (): void => {
        const { user, system } = process.cpuUsage();
        samples.push([performance.now(), (user + system) / 1000]);
      };
      sample();
      const timer = setInterval(sample, CPU_SAMPLE_MS);
      const allowedLate = (0.01 * offered * durationMs) / 1000 / records.length;
      let [late, slowest] = [0, { latencyMs: 0, endMs: 0 }];
      const send = (): Promise<unknown> => producer.sendBatch(topic, records);
      const result = await callOnSchedule(offered, durationMs, records.length, send, (latencyMs) => {
        if (latencyMs > slowest.latencyMs) slowest = { latencyMs, endMs: performance.now() };
        if (latencyMs >= MAX_P99_MS) late++;
        return late > allowedLate;
      }).finally(() => clearInterval(timer));
      sample();
      // Otherwise the page cache has absorbed the load, which it cannot do for ever.
      const isSynced = this.bench.cluster.health().durable.ok;
      const isFast = late <= allowedLate && percentilesOf(result.latenciesMs).p99 < MAX_P99_MS;
      if (isSynced && isFast && result.failed === 0) return { ...result, isReached: true };
      const bottleneck = bottleneckOf(samples, slowest.endMs - slowest.latencyMs, slowest.endMs, !isSynced);
      return { ...result, isReached: false, bottleneck };
    };
  }
}
