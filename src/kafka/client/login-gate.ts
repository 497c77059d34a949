import type { TidemarkError } from '../../engine/common/errors.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import { abortable } from '../../engine/platform/timers.ts';

const RETRY_DELAY_MS = 5_000;

/**
 * Paces the logins of a client after its password was rejected, because each wrong password delays the other logins of
 * that user. Until a login succeeds, one connection tries after RETRY_DELAY_MS, and the others wait for its outcome.
 */
export class LoginGate {
  readonly #clock: Clock;
  #rejection: TidemarkError | undefined;
  #retryAtMs = 0;
  /** The one login that is being retried, from the start of its delay. */
  #retry: Promise<number> | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** The last rejection of the password, while connections wait for the next attempt. */
  get error(): TidemarkError | undefined {
    return this.#retry && this.#rejection;
  }

  /** Calls `logIn` when that is allowed. Rejects without calling it if `closed` aborts, or if a retry is rejected. */
  async run(logIn: () => Promise<number>, closed: AbortSignal): Promise<number> {
    while (this.#retry !== undefined)
      await abortable(this.#retry, closed).catch((error) => {
        // Any other failure of the retry says nothing about the password, so the next connection tries.
        if (isWrongPassword(error) || closed.aborted) throw error;
      });
    if (this.#rejection === undefined) return this.#attempt(logIn);
    const delayMs = Math.max(0, this.#retryAtMs - this.#clock.nowMs());
    let cancelDelay: () => void;
    const due = new Promise<void>((wake) => (cancelDelay = this.#clock.scheduleKeepAlive(delayMs, wake)));
    this.#retry = abortable(due, closed).then(() => this.#attempt(logIn));
    return this.#retry.finally(() => {
      cancelDelay();
      this.#retry = undefined;
    });
  }

  async #attempt(logIn: () => Promise<number>): Promise<number> {
    try {
      const lifetimeMs = await logIn();
      this.#rejection = undefined;
      return lifetimeMs;
    } catch (error) {
      if (isWrongPassword(error)) this.#rejection = error as TidemarkError;
      this.#retryAtMs = this.#clock.nowMs() + RETRY_DELAY_MS;
      throw error;
    }
  }
}

export function isWrongPassword(error: unknown): boolean {
  return (error as TidemarkError).code === 'SASL_AUTHENTICATION_FAILED';
}
