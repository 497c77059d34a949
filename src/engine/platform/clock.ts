import { sinceEpochMs, type WallTime, wallTime } from '../common/wall-time.ts';
import type { Clock } from './ports.ts';

/**
 * The timers are captured at import. Test runners replace the global ones with fake timers, which would stall
 * a broker.
 */
export const { clearInterval, setImmediate, setInterval } = process.getBuiltinModule('node:timers');
const { clearTimeout, setTimeout } = process.getBuiltinModule('node:timers');
export const { queueMicrotask } = globalThis;
const sinceThreadStartMs = performance.now.bind(performance);

const { now } = Date;
const { nextTick } = process;

export function wallClock(): WallTime {
  return wallTime(now());
}

/** Returns the wall clock's time in milliseconds since 1970. */
export function epochMs(clock: Clock = systemClock): number {
  return sinceEpochMs(clock.wallClock());
}

/**
 * When this thread started, on the scale that all threads share. If the thread is preempted between the two
 * readings, the result is too early, so the latest of several is used.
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

/** Resolves after the event loop has served ports, sockets and timers. */
export function yieldToEventLoop(): Promise<void> {
  return new Promise((resolve) => {
    setImmediate(resolve);
  });
}

const RESOLVED = Promise.resolve();

/** Like queueMicrotask(), which creates an AsyncResource for each call. The callback must not throw. */
export function inMicrotask(callback: () => void): void {
  void RESOLVED.then(callback);
}

/** Calls back once no promise has anything left to do, but before any I/O. */
export function afterMicrotasks(callback: () => void): void {
  // A tick that is requested from another tick would run before the microtasks.
  inMicrotask(() => nextTick(callback));
}

export const systemClock: Clock = {
  nowMs,
  wallClock,
  schedule: (delayMs, callback) => {
    const timer = setTimeout(callback, delayMs);
    timer.unref();
    return () => clearTimeout(timer);
  },
  scheduleKeepAlive: (delayMs, callback) => {
    const timer = setTimeout(callback, delayMs);
    return () => clearTimeout(timer);
  },
  every: (periodMs, callback) => {
    const timer = setInterval(callback, periodMs);
    timer.unref();
    return () => clearInterval(timer);
  },
  yieldToEventLoop,
};
