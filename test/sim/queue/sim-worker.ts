import { type Ask, type Outcome, type ReceivedJob, TestWorker } from '../../queue/broker/queue-fixtures.ts';
import type { Dice } from '../dice.ts';
import type { Scheduler } from '../scheduler.ts';

const RETRY_MS = 50;
const INVALID_RECORD_STATE = 121;

/** Receives jobs and settles them, mostly in time. It stalls now and then, and forgets some jobs. */
export class SimWorker {
  /** It finishes every job in time from now on. */
  isReliable = false;
  readonly #worker: TestWorker;
  readonly #scheduler: Scheduler;
  readonly #dice: Dice;
  #isAlive = true;

  constructor(name: string, ask: Ask, scheduler: Scheduler, dice: Dice) {
    this.#worker = new TestWorker(name, ask);
    this.#scheduler = scheduler;
    this.#dice = dice;
  }

  begin(): void {
    void this.#receive();
  }

  die(): void {
    this.#isAlive = false;
  }

  async #receive(): Promise<void> {
    while (this.#isAlive) {
      const leaseMs = this.isReliable ? 5_000 : 100 + this.#dice.below(3_000);
      const wishes = {
        maxJobs: 1 + this.#dice.below(20),
        maxWaitMs: this.#dice.below(2_000),
        maxAttempts: 4,
      };
      const requestedMs = this.#scheduler.nowMs;
      const jobs = await this.#worker.receive({ ...wishes, leaseMs }).catch(() => undefined);
      if (jobs === undefined) await this.#pause(RETRY_MS);
      else {
        // It may get a job again while it still works on it.
        const works = Promise.all(jobs.map((job) => this.#work(job, requestedMs + leaseMs)));
        await Promise.race([works, this.#pause(leaseMs)]);
      }
    }
  }

  async #work(job: ReceivedJob, untilMs: number): Promise<void> {
    const leftMs = Math.max(1, untilMs - this.#scheduler.nowMs);
    if (this.isReliable) return this.#settle(job, 'DONE', 0, untilMs);
    if (this.#dice.percent(3)) return;
    await this.#pause(this.#dice.below(this.#dice.percent(10) ? 3 * leftMs : leftMs / 4));
    if (this.#dice.percent(10)) {
      const extraMs = this.#dice.below(5_000);
      await this.#settle(job, 'EXTEND', extraMs, untilMs);
      await this.#pause(this.#dice.below(extraMs + 1));
    }
    const outcome = this.#dice.percent(75)
      ? 'DONE'
      : this.#dice.pick<Outcome>(['RETRY', 'REJECT', 'RELEASE']);
    const delayMs = this.#dice.percent(50) ? this.#dice.below(3_000) : 0;
    await this.#settle(job, outcome, delayMs, untilMs);
  }

  /** Tries again after an error, as long as that may help. */
  async #settle(job: ReceivedJob, outcome: Outcome, delayMs: number, untilMs: number): Promise<void> {
    while (this.#isAlive) {
      const errors = await this.#worker.settle([job], outcome, delayMs, 'r').catch(() => [-1]);
      if (errors[0] === 0 || errors[0] === INVALID_RECORD_STATE || this.#scheduler.nowMs > untilMs + RETRY_MS)
        return;
      await this.#pause(RETRY_MS);
    }
  }

  #pause(delayMs: number): Promise<void> {
    return new Promise((resolve) => {
      this.#scheduler.schedule(delayMs, 'client', () => `${this.#worker.name} goes on`, resolve);
    });
  }
}
