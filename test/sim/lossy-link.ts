import type { Dice } from './dice.ts';
import type { Scheduler } from './scheduler.ts';

const MAX_DELAY_MS = 5;
/** What is not lost has arrived by then. */
export const MAX_SLOW_DELAY_MS = 500;

/** Carries requests and responses, each with a delay of its own. Some are lost. */
export class LossyLink {
  areFaultsOver = false;
  readonly #scheduler: Scheduler;
  readonly #dice: Dice;

  constructor(scheduler: Scheduler, dice: Dice) {
    this.#scheduler = scheduler;
    this.#dice = dice;
  }

  /** Calls `serve` where the request arrives. Resolves to undefined if no response has come in time. */
  request<T>(
    what: string,
    timeoutMs: number,
    serve: (respond: (response: T) => void) => void,
  ): Promise<T | undefined> {
    return new Promise((resolve) => {
      this.#carry(what, () =>
        serve((response) =>
          this.#carry(`the response to ${what}`, () => {
            timer.action = undefined;
            resolve(response);
          }),
        ),
      );
      const timer = this.#scheduler.schedule(
        timeoutMs,
        'timer',
        () => `${what} is given up`,
        () => resolve(undefined),
      );
    });
  }

  #carry(what: string, arrive: () => void): void {
    const isFaulty = !this.areFaultsOver;
    if (isFaulty && this.#dice.percent(2)) return;
    const delayMs = this.#dice.below(isFaulty && this.#dice.percent(5) ? MAX_SLOW_DELAY_MS : MAX_DELAY_MS);
    this.#scheduler.schedule(delayMs, 'message', () => what, arrive);
  }
}
