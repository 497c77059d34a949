import { type WallTime, wallTime } from '../common/wall-time.ts';
import type { Clock } from './ports.ts';

/**
 * Timers as they are at import. Test runners replace those of the process with fakes that stand still, and a
 * broker would not wait for them.
 */
export const { clearInterval, setInterval } = process.getBuiltinModule('node:timers');
const { clearTimeout, setImmediate, setTimeout } = process.getBuiltinModule('node:timers');
export const { queueMicrotask } = globalThis;
const sinceThreadStartMs = performance.now.bind(performance);

const { now } = Date;

export function wallClock(): WallTime {
  return wallTime(now());
}

/**
 * When this thread started, on the scale that all threads share. If the thread is interrupted between the two
 * readings, the result is too early, so the latest of several is right.
 */
const threadOriginMs = Math.max(...Array.from({ length: 5 }, readThreadOrigin));

function readThreadOrigin(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1000 + nanoseconds / 1e6 - sinceThreadStartMs();
}

/** Returns milliseconds on the same scale in all threads of the process, with sub-microsecond resolution. */
export function nowMs(): number {
  return sinceThreadStartMs() + threadOriginMs;
}

/** Resolves after ports, sockets and timers have had their turn. */
export function yieldToEventLoop(): Promise<void> {
  return new Promise((resolve) => {
    setImmediate(resolve);
  });
}

export const systemClock: Clock = {
  nowMs,
  wallClock,
  schedule: (delayMs, callback) => {
    const timer = setTimeout(callback, delayMs);
    timer.unref();
    return () => clearTimeout(timer);
  },
  scheduleKept: (delayMs, callback) => {
    const timer = setTimeout(callback, delayMs);
    return () => clearTimeout(timer);
  },
  every: (periodMs, callback) => {
    const timer = setInterval(callback, periodMs);
    timer.unref();
    return () => clearInterval(timer);
  },
  turn: yieldToEventLoop,
};
