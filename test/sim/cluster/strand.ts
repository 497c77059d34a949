import { wallTime } from '../../../src/engine/common/wall-time.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import { TEST_DATE_MS } from '../../tools/date.ts';
import type { EventKind, Scheduler } from '../scheduler.ts';

/** Thrown to end the code of a killed thread. It is never reported. */
export class Killed extends Error {}

/** Added to delays, because a rounded time must not be too early. */
const ROUNDING_MS = 1e-6;
const YIELD_MS = 0.002;

/** Runs the actions of one simulated thread in order. It can be blocked, and it can die. */
export class Strand {
  readonly name: string;
  readonly clock: Clock;
  /** Whether something else blocks the thread, such as an injected pause. */
  isBlocked: () => boolean = () => false;
  isDead = false;
  readonly #scheduler: Scheduler;
  readonly #failed: (error: unknown) => void;
  readonly #touched: () => void;
  readonly #held: (() => void)[] = [];
  #stillUntilMs = 0;
  #isDraining = false;

  /** `touched` is called before each action, `failed` with errors that it throws. */
  constructor(name: string, scheduler: Scheduler, touched: () => void, failed: (error: unknown) => void) {
    this.name = name;
    this.#scheduler = scheduler;
    this.#touched = touched;
    this.#failed = failed;
    this.clock = this.#newClock();
  }

  get isStill(): boolean {
    return this.#scheduler.nowMs < this.#stillUntilMs || this.isBlocked();
  }

  /** Blocks the thread for some time. */
  stall(durationMs: number): void {
    this.#stillUntilMs = Math.max(this.#stillUntilMs, this.#scheduler.nowMs + durationMs);
    this.#scheduler.schedule(
      durationMs + ROUNDING_MS,
      'fault',
      () => `${this.name} resumes`,
      () => this.poll(),
    );
  }

  resume(): void {
    this.#stillUntilMs = 0;
  }

  /** Runs the action now or after the held ones, unless the thread is dead by then. */
  run(action: () => void): void {
    if (this.isDead) return;
    if (this.#held.length > 0 || this.isStill) this.#held.push(action);
    else this.#perform(action);
  }

  after(delayMs: number, kind: EventKind, what: string, action: () => void): () => void {
    let isOff = false;
    const describe = (): string => `${this.name}: ${what}`;
    const event = this.#scheduler.schedule(delayMs + ROUNDING_MS, kind, describe, () => {
      this.run(() => {
        if (!isOff) action();
      });
    });
    return () => {
      isOff = true;
      event.action = undefined;
    };
  }

  /** Runs the held actions one by one, once the thread is no longer blocked. */
  poll(): void {
    if (this.#isDraining || this.#held.length === 0 || this.isStill || this.isDead) return;
    this.#isDraining = true;
    const describe = (): string => `${this.name} runs a held action`;
    this.#scheduler.schedule(0, 'timer', describe, () => {
      this.#isDraining = false;
      if (this.isStill || this.isDead) return;
      const action = this.#held.shift();
      if (action !== undefined) this.#perform(action);
      this.poll();
    });
  }

  #perform(action: () => void): void {
    this.#touched();
    try {
      action();
    } catch (error) {
      if (!(error instanceof Killed)) this.#failed(error);
    }
  }

  #newClock(): Clock {
    const scheduler = this.#scheduler;
    const schedule = (delayMs: number, callback: () => void): (() => void) =>
      this.after(delayMs, 'timer', 'a timer', callback);
    return {
      nowMs: () => scheduler.nowMs,
      wallClock: () => wallTime(TEST_DATE_MS + Math.floor(scheduler.nowMs)),
      schedule,
      scheduleKeepAlive: schedule,
      every: (periodMs, callback) => {
        let cancel = (): void => undefined;
        const next = (): void => {
          cancel = schedule(periodMs, () => {
            next();
            callback();
          });
        };
        next();
        return () => cancel();
      },
      yieldToEventLoop: () =>
        new Promise((resolve) => {
          this.after(YIELD_MS, 'timer', 'a yield', resolve);
        }),
    };
  }
}
