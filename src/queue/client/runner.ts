import type { Clock } from '../../engine/platform/ports.ts';
import { DeadlineTimer } from '../../engine/platform/timers.ts';

/** How long synchronous handlers may block the event loop, which also receives the brokers' responses. */
const SLICE_MS = 5;

/** How much work is prefetched: more than a round trip to a broker takes, and too little to be noticeable. */
const PREFETCH_MS = 50;

/** What the runner asks of its worker. */
export interface RunnerHost<T> {
  timeoutMs(task: T): number;
  /** Processes the task. What it throws, or the promise that it returns, says whether it has failed. */
  handle(task: T): unknown;
  done(task: T, result: unknown): void;
  failed(task: T, error: unknown): void;
  /** The task's time is up. What its handler returns from now on is ignored. */
  expired(task: T): void;
  /** The runner can take more tasks: see `capacity`. */
  onCapacity(): void;
}

/**
 * Runs tasks side by side, up to `concurrency` at a time. There is no promise for a task whose handler makes
 * none.
 *
 *   running   tasks start as soon as there is capacity
 *   paused    tasks that were begun go on
 *   closed    paused for good
 */
export class Runner<T> {
  readonly #concurrency: number;
  readonly #host: RunnerHost<T>;
  readonly #clock: Clock;
  readonly #pace = new Pace();
  readonly #timer: DeadlineTimer;
  #state: 'running' | 'paused' | 'closed' = 'running';
  /** Tasks that wait, from #next on. */
  #tasks: T[] = [];
  #next = 0;
  /** Tasks whose handlers have returned promises, with the time at which each has to be done. */
  readonly #unfinished = new Map<T, number>();
  /** Whether a loop is starting tasks, now or after yielding to the event loop. */
  #isBeginning = false;
  #onIdle: (() => void) | undefined;

  constructor(concurrency: number, host: RunnerHost<T>, clock: Clock) {
    this.#concurrency = concurrency;
    this.#host = host;
    this.#clock = clock;
    this.#timer = new DeadlineTimer(clock, () => this.#expire());
  }

  get running(): number {
    return this.#unfinished.size;
  }

  get waiting(): number {
    return this.#tasks.length - this.#next;
  }

  /** How many tasks it would take now. */
  get capacity(): number {
    if (this.#state !== 'running') return 0;
    const ahead = this.#pace.measure(this.#clock.nowMs(), this.#concurrency);
    return Math.max(0, this.#concurrency + ahead - this.running - this.waiting);
  }

  add(tasks: readonly T[]): void {
    if (tasks.length === 0) return;
    this.#pace.begin(this.#clock.nowMs());
    if (this.waiting === 0) {
      this.#tasks = tasks.slice();
      this.#next = 0;
    } else {
      for (const task of tasks) this.#tasks.push(task);
    }
    this.#begin();
  }

  /** Returns the tasks that were not begun. */
  pause(): T[] {
    if (this.#state === 'running') this.#state = 'paused';
    return this.#takeBack();
  }

  resume(): void {
    if (this.#state === 'paused') this.#state = 'running';
    this.#begin();
    this.#host.onCapacity();
  }

  /** Returns the tasks that were not begun. Those that were begun go on: see idle(). */
  close(): T[] {
    this.#state = 'closed';
    return this.#takeBack();
  }

  /** Resolves when no handler is running. */
  async idle(): Promise<void> {
    while (this.running > 0) {
      await new Promise<void>((resolve) => {
        this.#onIdle = resolve;
      });
    }
  }

  /** Ends the wait for handlers that are still running: what they return is ignored. */
  abandon(): T[] {
    const tasks = [...this.#unfinished.keys()];
    this.#unfinished.clear();
    this.#rest();
    return tasks;
  }

  #takeBack(): T[] {
    const tasks = this.#tasks.slice(this.#next);
    this.#tasks = [];
    this.#next = 0;
    if (this.running === 0) this.#rest();
    return tasks;
  }

  get #canBegin(): boolean {
    return this.#state === 'running' && this.waiting > 0 && this.running < this.#concurrency;
  }

  #begin(): void {
    // A handler may add tasks, or resume the worker.
    if (this.#isBeginning) return;
    this.#isBeginning = true;
    let nowMs = this.#clock.nowMs();
    const untilMs = nowMs + SLICE_MS;
    while (this.#canBegin && nowMs < untilMs) {
      const task = this.#tasks[this.#next];
      // Drops the reference, so that the memory of tasks that are done is free.
      this.#tasks[this.#next++] = undefined as T;
      this.#run(task, nowMs);
      if (this.waiting === this.#pace.ahead >> 1) this.#host.onCapacity();
      nowMs = this.#clock.nowMs();
    }
    if (this.#canBegin) {
      void this.#clock.yieldToEventLoop().then(this.#continue);
      return;
    }
    this.#isBeginning = false;
    if (this.waiting === 0 && this.running === 0) this.#rest();
    if (this.running < this.#concurrency) this.#host.onCapacity();
  }

  readonly #continue = (): void => {
    this.#isBeginning = false;
    this.#begin();
  };

  #run(task: T, nowMs: number): void {
    let result: unknown;
    try {
      result = this.#host.handle(task);
    } catch (error) {
      this.#pace.ended();
      this.#host.failed(task, error);
      return;
    }
    if (!isPromise(result)) {
      this.#pace.ended();
      this.#host.done(task, result);
      return;
    }
    const deadlineMs = nowMs + this.#host.timeoutMs(task);
    this.#unfinished.set(task, deadlineMs);
    this.#timer.set(deadlineMs);
    result.then(
      (value) => {
        if (this.#finish(task)) this.#host.done(task, value);
        this.#begin();
      },
      (error) => {
        if (this.#finish(task)) this.#host.failed(task, error);
        this.#begin();
      },
    );
  }

  /** Returns false if the handler is too late. */
  #finish(task: T): boolean {
    if (!this.#unfinished.delete(task)) return false;
    this.#pace.ended();
    return true;
  }

  #rest(): void {
    this.#pace.rest(this.#clock.nowMs());
    this.#onIdle?.();
    this.#onIdle = undefined;
  }

  #expire(): void {
    const nowMs = this.#clock.nowMs();
    for (const [task, deadlineMs] of this.#unfinished) {
      if (deadlineMs > nowMs) this.#timer.set(deadlineMs);
      else {
        this.#unfinished.delete(task);
        this.#host.expired(task);
      }
    }
    this.#begin();
  }
}

function isPromise(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as { then?: unknown } | null | undefined)?.then === 'function';
}

const MAX_PREFETCH = 10_000;
/** After this much working time, earlier measurements are forgotten. */
const MEMORY_MS = 100;

/**
 * Decides how many jobs a worker takes ahead: as many as it finishes in a moment. So fast handlers never wait
 * for a broker, and slow ones keep no job from other workers.
 */
class Pace {
  /** Tasks since the last measurement was forgotten. */
  #ended = 0;
  #endedInAll = 0;
  #grownAt = 0;
  #busyMs = 0;
  #busySinceMs = -1;
  #ahead = 0;

  /** How many jobs to take ahead, according to the last measurement. */
  get ahead(): number {
    return this.#ahead;
  }

  /** The worker has jobs from now on. */
  begin(nowMs: number): void {
    if (this.#busySinceMs === -1) this.#busySinceMs = nowMs;
  }

  /** The worker has no job any more. Time without jobs does not count. */
  rest(nowMs: number): void {
    if (this.#busySinceMs === -1) return;
    this.#busyMs += nowMs - this.#busySinceMs;
    this.#busySinceMs = -1;
  }

  ended(): void {
    this.#ended++;
    this.#endedInAll++;
  }

  /**
   * Measures again how many jobs to take ahead. The number grows step by step, each time after as many tasks
   * as were taken ahead, because the first jobs may be faster than the others.
   */
  measure(nowMs: number, concurrency: number): number {
    const busyMs = this.#busyMs + (this.#busySinceMs === -1 ? 0 : nowMs - this.#busySinceMs);
    if (this.#ended === 0 || busyMs <= 0) return this.#ahead;
    const inTime = Math.min(MAX_PREFETCH, Math.floor((this.#ended / busyMs) * PREFETCH_MS));
    if (inTime <= this.#ahead) {
      this.#ahead = inTime;
    } else if (this.#endedInAll - this.#grownAt >= this.#ahead) {
      this.#ahead = Math.min(inTime, 2 * this.#ahead + concurrency);
      this.#grownAt = this.#endedInAll;
    }
    if (busyMs < MEMORY_MS) return this.#ahead;
    this.#ended = 0;
    this.#busyMs = 0;
    if (this.#busySinceMs !== -1) this.#busySinceMs = nowMs;
    return this.#ahead;
  }
}
