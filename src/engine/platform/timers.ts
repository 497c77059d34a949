import { InFlight } from '../common/in-flight.ts';
import { clearInterval, queueMicrotask, setInterval } from './clock.ts';
import type { Clock, KeepAlive } from './ports.ts';

/** The longest delay that setTimeout accepts. Longer ones fire immediately. */
export const MAX_TIMER_MS = 2 ** 31 - 1;

/** Settles like the promise, or rejects with `timeoutError()` after the timeout. Leaves no timer running. */
export function withTimeout<T>(
  clock: Clock,
  promise: Promise<T>,
  timeoutMs: number,
  timeoutError: () => Error,
): Promise<T> {
  return new Promise((resolve, reject) => {
    const cancel = clock.scheduleKeepAlive(timeoutMs, () => reject(timeoutError()));
    promise.then(resolve, reject).finally(cancel);
  });
}

/** Deno can run immediates before it polls the sockets, so there only a timer lets it read them. */
const DENO_POLL_MS = 20;

/**
 * Resolves once the event loop has read what has already arrived. Call it before a request times out. After a thread
 * was blocked, its timers run first, while responses that came in time are still unread.
 */
export async function afterPendingIo(clock: Clock): Promise<void> {
  await clock.yieldToEventLoop();
  if ('deno' in process.versions)
    await new Promise<void>((resolve) => clock.scheduleKeepAlive(DENO_POLL_MS, resolve));
}

/** Like withTimeout(), but a response that has arrived unread still counts. */
export function withResponseTimeout<T>(
  clock: Clock,
  response: Promise<T>,
  timeoutMs: number,
  timeoutError: () => Error,
): Promise<T> {
  return new Promise<T>((resolve, reject) => {
    const cancel = clock.scheduleKeepAlive(timeoutMs, () =>
      afterPendingIo(clock).then(timeoutError).then(reject, reject),
    );
    response.then(resolve, reject).finally(cancel);
  });
}

/**
 * The `reject` functions of the pending abortable() calls, by signal. The calls share one 'abort' listener, because
 * addEventListener() scans all existing listeners.
 */
const callsOfSignals = new WeakMap<AbortSignal, InFlight<(reason: unknown) => void>>();

function rejectCalls(this: AbortSignal): void {
  for (const reject of callsOfSignals.get(this) ?? []) reject(this.reason);
}

/**
 * Settles like `work`, but rejects with the signal's reason as soon as the signal aborts. The work is not cancelled.
 */
export function abortable<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return work;
  return new Promise((resolve, reject) => {
    if (signal.aborted) reject(signal.reason);
    const calls = callsOfSignals.get(signal) ?? new InFlight();
    callsOfSignals.set(signal, calls);
    if (calls.size === 0) signal.addEventListener('abort', rejectCalls);
    calls.add(reject);
    work.then(resolve, reject).finally(() => {
      calls.delete(reject);
      if (calls.size === 0) signal.removeEventListener('abort', rejectCalls);
    });
  });
}

/** Resolves after a delay. Does not keep the process alive. */
export function pause(clock: Pick<Clock, 'schedule'>, milliseconds: number): Promise<void> {
  return new Promise((resolve) => {
    clock.schedule(milliseconds, resolve);
  });
}

/** Keeps the process alive until the returned function is called. */
export function keepProcessAlive(): () => void {
  const timer = setInterval(() => undefined, MAX_TIMER_MS);
  return () => clearInterval(timer);
}

/** A KeepAlive that reuses one timer. */
export class TimerKeepAlive implements KeepAlive {
  readonly #timer = setInterval(() => undefined, MAX_TIMER_MS).unref();
  #held = false;

  get isHeld(): boolean {
    return this.#held;
  }

  hold(held: boolean): void {
    if (held === this.#held) return;
    this.#held = held;
    if (held) this.#timer.ref();
    else this.#timer.unref();
  }

  stop(): void {
    clearInterval(this.#timer);
  }
}

/** A timer that fires at the earliest time that was set. It does not keep the process alive. */
export class DeadlineTimer {
  readonly #clock: Clock;
  readonly #onExpired: () => void;
  #cancel: () => void = () => undefined;
  #atMs = Number.POSITIVE_INFINITY;

  constructor(clock: Clock, onExpired: () => void) {
    this.#clock = clock;
    this.#onExpired = onExpired;
  }

  set(atMs: number): void {
    if (atMs >= this.#atMs) return;
    this.clear();
    this.#atMs = atMs;
    // Add 1 ms, because a timer may fire a fraction of a millisecond early.
    const delayMs = Math.min(Math.max(0, Math.ceil(atMs - this.#clock.nowMs()) + 1), MAX_TIMER_MS);
    this.#cancel = this.#clock.schedule(delayMs, () => {
      this.#atMs = Number.POSITIVE_INFINITY;
      this.#onExpired();
    });
  }

  clear(): void {
    this.#cancel();
    this.#atMs = Number.POSITIVE_INFINITY;
  }
}

/** Reports an error as uncaught, without interrupting the caller. */
export function throwLater(error: unknown): void {
  queueMicrotask(() => {
    throw error;
  });
}

/**
 * Runs an `emit()` or a callback, and returns its result. If it throws, this reports the error as uncaught and returns
 * true, which is what `emit()` returns when the event had listeners.
 */
export function callListener<T>(call: () => T): T | true {
  try {
    return call();
  } catch (error) {
    throwLater(error);
    return true;
  }
}
