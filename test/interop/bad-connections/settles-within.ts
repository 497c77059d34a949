import { sleep } from '../../threads/fixtures.ts';

const TICK_MS = 50;
/** Work that gives up exactly at its limit still needs a moment to settle. */
const TOLERANCE_MS = 1_000;

/**
 * Resolves to whether the work settles within a limit that its own timers enforce. It counts short ticks instead of
 * reading a clock: a busy machine delays each tick, and so extends the limit by more than it delays those timers.
 */
export async function settlesWithin(limitMs: number, work: Promise<unknown>): Promise<boolean> {
  let isSettled = false;
  void Promise.allSettled([work]).then(() => {
    isSettled = true;
  });
  for (let ms = 0; ms < limitMs + TOLERANCE_MS && !isSettled; ms += TICK_MS) await sleep(TICK_MS);
  return isSettled;
}
