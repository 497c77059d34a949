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
 * When this thread started, on the scale of `process.hrtime()`. adoptClock() may adjust it. A measurement is too low if
 * the thread is preempted in the middle of it, so the highest of five measurements is used.
 */
let threadOriginMs = Math.max(...Array.from({ length: 5 }, readThreadOrigin));

function readThreadOrigin(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1000 + nanoseconds / 1e6 - sinceThreadStartMs();
}

/**
 * Returns monotonic milliseconds, with sub-microsecond resolution. On Node.js, all threads get the same time. On Bun
 * and Deno, each thread's time starts at zero. A thread that exchanges times with other threads must therefore call
 * adoptClock() first.
 */
export function nowMs(): number {
  return sinceThreadStartMs() + threadOriginMs;
}

/** How many comparisons in a row must agree in adoptClock(). A single slow response could hide a difference. */
const AGREEING_COMPARISONS = 3;
const MAX_COMPARISONS = 50;

/** Responds to the time requests of adoptClock() at the other end of the port. Resolves when adoptClock() is done. */
export function serveClock(port: MessagePort): Promise<void> {
  return new Promise((resolve) => {
    port.on('message', (request) => (request === 'done' ? resolve() : port.postMessage(nowMs()))).unref();
  });
}

/**
 * Synchronizes this thread's nowMs() with the thread that runs serveClock() on the port, and then closes the port. If
 * the clocks already agree, nothing changes. Otherwise this thread's clock ends up slightly behind, by the transit time
 * of the fastest response. The wall clock cannot serve as a reference, because it may be set at any time.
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

/** Like queueMicrotask(), but without the cost of an AsyncResource for each call. The callback must not throw. */
export function inMicrotask(callback: () => void): void {
  void RESOLVED.then(callback);
}

/** Calls back once the microtask queue is empty, but before any I/O. */
export function afterMicrotasks(callback: () => void): void {
  // Call nextTick() from a microtask. If it were called from a nextTick callback, it would run before the microtasks.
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
