import { TidemarkError } from '../common/errors.ts';
import { ADMIN_TIMEOUT_DEFAULT_MS } from '../common/limits.ts';
import type { Clock } from '../platform/ports.ts';

/** Runs changes of topics one after the other. Each one is decided on the result of the one before. */
export class TurnQueue {
  readonly #clock: Clock;
  #last: Promise<unknown> = Promise.resolve();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Runs `act` in its turn. Rejects without having begun if the turn does not come in time. Once begun, it
   * has no time limit.
   */
  run<T>(act: () => Promise<T>, limitMs = ADMIN_TIMEOUT_DEFAULT_MS): Promise<T> {
    let state: 'waiting' | 'begun' | 'refused' = 'waiting';
    return new Promise((resolve, reject) => {
      const cancel = this.#clock.scheduleKept(limitMs, () => {
        state = 'refused';
        reject(notBegun());
      });
      this.#last = this.#last.then(async () => {
        if (state === 'refused') return;
        state = 'begun';
        cancel();
        await act().then(resolve, reject);
      });
    });
  }
}

function notBegun(): TidemarkError {
  return new TidemarkError(
    'NOT_CONTROLLER',
    'Nothing was changed, because earlier changes have not finished: too few brokers with a vote on the metadata may be running, or one of them hangs. Check the status, and try again.',
  );
}
