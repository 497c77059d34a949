// The time on which a test of queues runs: real, unless the test runs in the simulator.
import * as assert from 'uvu/assert';
import { epochMs as epochMsOf, systemClock } from '../../src/engine/platform/clock.ts';
import type { Clock } from '../../src/engine/platform/ports.ts';
import { until as untilInRealTime } from '../threads/fixtures.ts';

interface Time {
  readonly clock: Clock;
  until(what: string, holds: () => boolean | Promise<boolean>): Promise<void>;
}

/** What a few requests and syncs take in the simulator. */
const SIMULATED_SLACK_MS = 10;

const REAL: Time = { clock: systemClock, until: untilInRealTime };
let time = REAL;

/** Runs a test on simulated time. No other test may run meanwhile. */
export function onTime(simulated: Time, run: () => Promise<void>): Promise<void> {
  time = simulated;
  return run().finally(() => {
    time = REAL;
  });
}

export const nowMs = (): number => time.clock.nowMs();
export const epochMs = (): number => epochMsOf(time.clock);
export const until: Time['until'] = (what, holds) => time.until(what, holds);

export function sleep(milliseconds: number): Promise<void> {
  return new Promise((resolve) => time.clock.scheduleKeepAlive(milliseconds, resolve));
}

/** Gives workers the time to do what they must not do. BullMQ has no request that would prove that they are done. */
export function letWorkersAct(): Promise<void> {
  return sleep(time === REAL ? 30 : 1_000);
}

/** Asserts that a delay has not ended early, and on simulated time that it has not ended late either. */
export function assertDelay(actualMs: number, expectedMs: number): void {
  const isLate = time !== REAL && actualMs > expectedMs + SIMULATED_SLACK_MS;
  assert.ok(actualMs >= expectedMs && !isLate, `it took ${actualMs} ms instead of ${expectedMs}`);
}
