import { PublishedImage } from '../../src/engine/coordinator/metadata/controller.ts';
import type { Quorum, QuorumClock } from '../../src/engine/coordinator/metadata/quorum.ts';
import type { Scheduler } from './scheduler.ts';
import type { SimMachine } from './sim-machine.ts';

const ROUNDING_MS = 1e-6;

/** A thread with its own clock and its voters. It can be paused. */
export class SimProcess {
  readonly name: string;
  readonly clock: QuorumClock;
  readonly quorum: Quorum<SimMachine>;
  /** Voters of one process share images. */
  readonly published = new PublishedImage(() => undefined);
  readonly #scheduler: Scheduler;
  #isDead = false;
  #resumesMs = 0;
  readonly #held: (() => void)[] = [];

  constructor(
    name: string,
    scheduler: Scheduler,
    /** The speed of its clock, relative to the simulator's. */
    rate: number,
    quorumOf: (process: SimProcess) => Quorum<SimMachine>,
  ) {
    this.name = name;
    this.#scheduler = scheduler;
    const beganMs = scheduler.nowMs;
    this.clock = {
      nowMs: () => (scheduler.nowMs - beganMs) * rate,
      yieldToEventLoop: () => new Promise((resolve) => this.clock.schedule(0, resolve)),
      schedule: (delayMs, callback) => {
        let isCancelled = false;
        const due = (): void => {
          if (!isCancelled) callback();
        };
        // A little later, because a rounded time must not be too early.
        const leftMs = delayMs / rate + ROUNDING_MS;
        const event = scheduler.schedule(
          leftMs,
          'timer',
          () => `of ${name}`,
          () => this.whenRunning(due),
        );
        return () => {
          isCancelled = true;
          event.action = undefined;
        };
      },
    };
    this.quorum = quorumOf(this);
  }

  get isDead(): boolean {
    return this.#isDead;
  }

  end(): void {
    this.#isDead = true;
  }

  /** Holds back all its events for some time. */
  pause(durationMs: number): void {
    this.#resumesMs = Math.max(this.#resumesMs, this.#scheduler.nowMs + durationMs);
    const describe = (): string => `${this.name} resumes`;
    this.#scheduler.schedule(durationMs + ROUNDING_MS, 'fault', describe, () => {
      if (!this.#isPaused) this.resume();
    });
  }

  /** Runs all held events at once, in order. */
  resume(): void {
    this.#resumesMs = 0;
    for (const action of this.#held.splice(0)) if (!this.#isDead) action();
  }

  /** Runs the action now or after the pause, unless the thread is dead by then. */
  whenRunning(action: () => void): void {
    if (this.#isDead) return;
    if (this.#isPaused) this.#held.push(action);
    else action();
  }

  get #isPaused(): boolean {
    return this.#scheduler.nowMs < this.#resumesMs;
  }
}
