// The scenarios that offer one load after another, to a cluster or to the control.
import { numbered } from './arrivals.ts';
import {
  type BatchSender,
  batchLoad,
  callOnSchedule,
  callRecordsAt,
  type Load,
  sampleRecords,
  steadyLoad,
} from './load.ts';
import { freeBytes } from './machine.ts';
import { type RoundResult, rateOf, type Scenario } from './scenario.ts';
import { percentilesOf } from './statistics.ts';

/** A cluster, or the control. `verify` also empties it. */
export interface Destination extends Required<Omit<Scenario, 'round'>> {
  /** The disk space that a record takes on all replicas together. */
  readonly bytesPerRecord: number;
  /** Whether the syncs keep up with the writes. */
  readonly isSynced: boolean;
  run(load: Load<BatchSender>, durationMs: number): Promise<RoundResult>;
}

const lifecycleOf = (destination: Destination): Omit<Scenario, 'round'> => ({
  start: () => destination.start(),
  afterRound: () => destination.afterRound(),
  verify: () => destination.verify(),
  close: () => destination.close(),
});

/** The records per second that the rounds of a curve offer. */
export const CURVE_LOADS = [1, 10, 100, 200, 400, 800, 1_600, 3_200, 6_400].map((load) => 1000 * load);
const WARM_UP_LOAD = 100_000;

export function curveScenario(destination: Destination): Scenario {
  return {
    ...lifecycleOf(destination),
    round: (durationMs, index) =>
      destination.run(steadyLoad(index === undefined ? WARM_UP_LOAD : CURVE_LOADS[index]), durationMs),
  };
}

export const MAX_P99_MS = 100;

/** Records per second, falling in steps of a fifth. */
const SUSTAINED_LOADS = [1e7, 1e6, 1e5, 1e4, 1e3].flatMap((decade) =>
  [800, 630, 500, 400, 320, 250, 200, 160, 125, 100].map((share) => (decade * share) / 100),
);

/** An open loop that ends as soon as its p99 cannot stay within the limit. */
function trial(offered: number, destination: Destination): Load<BatchSender> {
  const records = sampleRecords(callRecordsAt(offered));
  return async (producer, topic, durationMs) => {
    let lateLeft = (0.01 * offered * durationMs) / 1000 / records.length;
    const send = (): Promise<unknown> =>
      producer.sendBatch(
        topic,
        records.map((record) => numbered(topic, record)),
      );
    const isLost = (latencyMs: number): boolean => latencyMs >= MAX_P99_MS && --lateLeft < 0;
    const result = await callOnSchedule(offered, durationMs, records.length, send, isLost);
    const isFast = lateLeft >= 0 && percentilesOf(result.latenciesMs).p99 < MAX_P99_MS;
    // With the syncs behind, the page cache has absorbed the load, which it cannot do for ever.
    return { ...result, isReached: isFast && result.failed === 0 && destination.isSynced };
  };
}

/**
 * Finds the highest load that is held for a whole round. The loads fall, because one that is too high shows within
 * seconds, and one that holds takes the whole round.
 */
export function sustainedScenario(destination: Destination): Scenario {
  /** The rate of the fastest burst of the warm-up. The first load lies just above it. */
  let burstRate = 0;
  let loads: readonly number[] | undefined;
  return {
    ...lifecycleOf(destination),
    round: async (durationMs, index) => {
      if (index === undefined) {
        const burst = await destination.run(batchLoad, durationMs);
        burstRate = Math.max(burstRate, rateOf(burst));
        return burst;
      }
      // The default retention keeps everything that a round writes.
      const fitting = (1000 * freeBytes()) / 2 / destination.bytesPerRecord / durationMs;
      loads ??= SUSTAINED_LOADS.filter((load) => load <= Math.min(1.25 * burstRate, fitting));
      return destination.run(trial(loads[Math.min(index, loads.length - 1)], destination), durationMs);
    },
    // Each load begins with nothing left to sync.
    afterRound: () => destination.verify(),
  };
}
