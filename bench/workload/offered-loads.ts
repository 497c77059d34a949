// The scenarios that put the same loads on a cluster and on the control.

import { freeBytes } from '../measure/machine.ts';
import type { RoundResult, Scenario } from '../measure/scenario.ts';
import { type BatchSender, batchLoad, type Load, steadyLoad } from './load.ts';

/** A cluster, or the control. `verify` also empties it. */
export interface Destination extends Required<Omit<Scenario, 'round'>> {
  /** The disk space that a record takes on all replicas together. */
  readonly bytesPerRecord: number;
  run(load: Load<BatchSender>, durationMs: number): Promise<RoundResult>;
}

const scenarioOf = (destination: Destination, loadOf: (index?: number) => Load<BatchSender>): Scenario => ({
  start: () => destination.start(),
  round: (durationMs, index) => destination.run(loadOf(index), durationMs),
  afterRound: () => destination.afterRound(),
  verify: () => destination.verify(),
  close: () => destination.close(),
});

/** The records per second that the rounds of a curve offer. */
export const CURVE_LOADS = [1, 10, 100, 200, 400, 800, 1_600, 3_200, 6_400].map((load) => 1000 * load);
const WARM_UP_LOAD = 100_000;

export function curveScenario(destination: Destination): Scenario {
  return scenarioOf(destination, (index) =>
    steadyLoad(index === undefined ? WARM_UP_LOAD : CURVE_LOADS[index]),
  );
}

/**
 * Keeps a destination saturated for a whole round. Its figure is the rate that was delivered, so a stall costs only its
 * own duration. The brokers and the control have the same bound on what is not synced yet.
 */
export function sustainedScenario(destination: Destination): Scenario {
  // The default retention keeps everything that a round writes.
  const withinDiskSpace: Load<BatchSender> = (sender, topic, durationMs) =>
    batchLoad(sender, topic, durationMs, (0.75 * freeBytes()) / destination.bytesPerRecord);
  return scenarioOf(destination, () => withinDiskSpace);
}
