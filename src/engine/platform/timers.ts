import { clearInterval, queueMicrotask, setInterval } from './clock.ts';
import type { Clock } from './ports.ts';

/** The longest delay that setTimeout accepts. Longer ones end at once. */
const TIMER_MAX_MS = 2 ** 31 - 1;

/** Settles like the promise, or rejects with the error of `late` after the limit. Leaves no timer behind. */
export function timeLimit<T>(
  clock: Clock,
  promise: Promise<T>,
  limitMs: number,
  late: () => Error,
): Promise<T> {
  return new Promise((resolve, reject) => {
    const cancel = clock.scheduleKept(limitMs, () => reject(late()));
    promise.then(resolve, reject).finally(cancel);
  });
}

/** Resolves after this time. Does not keep the process alive. */
export function pause(clock: Clock, milliseconds: number): Promise<void> {
  return new Promise((resolve) => {
    clock.schedule(milliseconds, resolve);
  });
}

/** Keeps the process alive until the returned function is called. */
export function keepProcess(): () => void {
  const timer = setInterval(() => undefined, TIMER_MAX_MS);
  return () => clearInterval(timer);
}

/** A coarse clock tick that runs, and keeps the process alive, only while it is held. */
export class KeepAlive {
  readonly #timer: NodeJS.Timeout;
  readonly #tick: () => void;
  #held = false;

  constructor(everyMs: number, tick: () => void) {
    this.#tick = tick;
    this.#timer = setInterval(() => {
      if (this.#held) this.#tick();
    }, everyMs);
    this.#timer.unref();
  }

  hold(held: boolean): void {
    if (held === this.#held) return;
    this.#held = held;
    if (held) this.#timer.ref();
    else this.#timer.unref();
  }

  end(): void {
    clearInterval(this.#timer);
  }
}

/** A timer for the earliest time that was set. It does not keep the process alive. */
export class Alarm {
  readonly #clock: Clock;
  readonly #wake: () => void;
  #callOff: () => void = () => undefined;
  #atMs = Number.POSITIVE_INFINITY;

  constructor(clock: Clock, wake: () => void) {
    this.#clock = clock;
    this.#wake = wake;
  }

  set(atMs: number): void {
    if (atMs >= this.#atMs) return;
    this.clear();
    this.#atMs = atMs;
    // A timer may fire a fraction of a millisecond early.
    const delayMs = Math.max(0, Math.ceil(atMs - this.#clock.nowMs()) + 1);
    this.#callOff = this.#clock.schedule(delayMs, () => {
      this.#atMs = Number.POSITIVE_INFINITY;
      this.#wake();
    });
  }

  clear(): void {
    this.#callOff();
    this.#atMs = Number.POSITIVE_INFINITY;
  }
}

/** Reports an error of a callback as uncaught, while its caller goes on. */
export function throwLater(error: unknown): void {
  queueMicrotask(() => {
    throw error;
  });
}
