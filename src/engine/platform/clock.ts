import type { MessagePort } from 'node:worker_threads';
import { runGuarded } from '../common/errors.ts';
import { sinceEpochMs, type WallTime, wallTime } from '../common/wall-time.ts';
import type { Clock } from './ports.ts';

/**
 * The timers and clocks are captured at import. Test runners replace the global ones with fake timers, which would
 * stall a broker.
 */
export const { clearInterval, setImmediate, setInterval } = process.getBuiltinModule('node:timers');
const { clearTimeout, setTimeout } = process.getBuiltinModule('node:timers');
export const { queueMicrotask } = globalThis;
const { performance } = process.getBuiltinModule('node:perf_hooks');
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
 * When this thread started, on the scale of `process.hrtime()` until adoptClock() changes it. If the thread is
 * preempted between the two readings, the result is too early, so the latest of several is used.
 */
let threadOriginMs = Math.max(...Array.from({ length: 5 }, readThreadOrigin));

function readThreadOrigin(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1000 + nanoseconds / 1e6 - sinceThreadStartMs();
}

/**
 * Returns monotonic milliseconds, with sub-microsecond resolution. Only Node.js has one scale for all threads: on Bun
 * and Deno each starts at zero. So a thread that shares times with another calls adoptClock() first.
 */
export function nowMs(): number {
  return sinceThreadStartMs() + threadOriginMs;
}

/** A delayed response makes any clock look right, so one comparison is not enough. */
const AGREEING_COMPARISONS = 3;
const MAX_COMPARISONS = 50;

/** Serves this thread's time to adoptClock() at the other end of the port, and resolves when that has succeeded. */
export function serveClock(port: MessagePort): Promise<void> {
  return new Promise((resolve) => {
    port.on('message', (request) => (request === 'done' ? resolve() : port.postMessage(nowMs()))).unref();
  });
}

/**
 * Sets this thread's clock to that of the thread that serves the port, and closes the port. Clocks that agree already
 * stay as they are. Otherwise this one ends up behind by the delay of the quickest response. The wall clock is not
 * used, because it may be set at any time.
 */
export async function adoptClock(port: MessagePort): Promise<void> {
  let onResponse: (otherMs: number) => void;
  port.on('message', (otherMs) => onResponse(otherMs));
  for (let comparisons = 0, agreeing = 0; agreeing < AGREEING_COMPARISONS; comparisons++) {
    if (comparisons === MAX_COMPARISONS)
      throw new Error(
        "the clock of its thread disagrees with that of the thread that started it. Check that nothing replaces performance.now() of 'node:perf_hooks'",
      );
    const sentMs = nowMs();
    const otherMs = await new Promise<number>((resolve) => {
      onResponse = resolve;
      port.postMessage('time');
    });
    const receivedMs = nowMs();
    const agrees = sentMs <= otherMs && otherMs <= receivedMs;
    agreeing = agrees ? agreeing + 1 : 0;
    if (!agrees) threadOriginMs += otherMs - receivedMs;
  }
  port.postMessage('done');
  port.close();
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

/** Returns the real clock, whose timers pass their callbacks to `run`. */
export const realClock = (run: (callback: () => void) => void): Clock => ({
  nowMs,
  wallClock,
  schedule: (delayMs, callback) => {
    const timer = setTimeout(run, delayMs, callback);
    timer.unref();
    return () => clearTimeout(timer);
  },
  scheduleKeepAlive: (delayMs, callback) => {
    const timer = setTimeout(run, delayMs, callback);
    return () => clearTimeout(timer);
  },
  every: (periodMs, callback) => {
    const timer = setInterval(run, periodMs, callback);
    timer.unref();
    return () => clearInterval(timer);
  },
  yieldToEventLoop,
});

export const systemClock = realClock(runGuarded);
