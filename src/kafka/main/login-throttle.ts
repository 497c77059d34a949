import { reportUnhandled, TidemarkError } from '../../engine/common/errors.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import type { LoginId } from '../../engine/shared/control-messages.ts';
import { GUESS_INTERVAL_MS } from '../limits.ts';

/**
 * The result of a failed login is delayed until this long after its password check began. A check normally takes less
 * time, so the response time does not reveal whether the user exists.
 */
export const RESULT_DELAY_MS = 200;
/**
 * How many sources (client addresses) of failed logins are remembered per user name. Forgetting a source only changes
 * the order in which waiting logins are checked.
 */
const MAX_FAILED_SOURCES = 100;

/** Checks a password. Resolves to undefined if it is wrong. */
type PasswordCheck = () => Promise<string | undefined>;

interface WaitingLogin {
  readonly source: string;
  readonly check: PasswordCheck;
  resolve(result: Promise<string | undefined>): void;
  reject(error: Error): void;
}

interface LoginQueue {
  /** The waiting logins by id, in order of arrival. */
  readonly waiting: Map<string, WaitingLogin>;
  /** The time of the last failed login from each source, ordered from oldest to newest. */
  readonly failedAtMs: Map<string, number>;
}

/**
 * Limits password guesses per user name. The logins for a name are checked one at a time. After a failure, the next
 * login waits for up to GUESS_INTERVAL_MS. The wait comes before the password check, so it reveals nothing about the
 * password, and a client that disconnects early learns nothing.
 *
 * All names are treated alike, whether or not the user exists. A name is tracked only while it has pending logins, and
 * for one interval after a failure, so no eviction is needed.
 */
export class LoginThrottle {
  readonly #clock: Pick<Clock, 'nowMs' | 'schedule'>;
  readonly #queues = new Map<string, LoginQueue>();

  constructor(clock: Pick<Clock, 'nowMs' | 'schedule'>) {
    this.#clock = clock;
  }

  get size(): number {
    return this.#queues.size;
  }

  /**
   * Queues a login, runs `check` when its turn comes, and resolves to the result. Rejects if the login is
   * cancelled while it waits.
   */
  run({ user, id }: LoginId, source: string, check: PasswordCheck): Promise<string | undefined> {
    return new Promise((resolve, reject) => {
      const running = this.#queues.get(user);
      const queue = running ?? { waiting: new Map(), failedAtMs: new Map() };
      queue.waiting.set(id, { source, check, resolve, reject });
      if (running === undefined) this.#serve(user, queue).catch(reportUnhandled);
    });
  }

  /** Drops a waiting login whose client has disconnected, so that it does not delay other logins. */
  cancel({ user, id }: LoginId): void {
    const waiting = this.#queues.get(user)?.waiting;
    waiting
      ?.get(id)
      ?.reject(new TidemarkError('CLOSED', 'The client has left before its login was checked.'));
    waiting?.delete(id);
  }

  async #serve(user: string, queue: LoginQueue): Promise<void> {
    const { failedAtMs } = queue;
    this.#queues.set(user, queue);
    for (let login = takeNext(queue); login !== undefined; login = takeNext(queue)) {
      const startMs = this.#clock.nowMs();
      const result = login.check();
      const hasFailed = (await result.catch(() => undefined)) === undefined;
      // After a recent failure for this name, delay successful logins too, so that right and wrong passwords
      // take equally long.
      const isDelayed = hasFailed || failedAtMs.size > 0;
      login.resolve(isDelayed ? this.#sleepUntil(startMs + RESULT_DELAY_MS).then(() => result) : result);
      if (!hasFailed) continue;
      failedAtMs.delete(login.source);
      failedAtMs.set(login.source, startMs);
      const [oldest] = failedAtMs.keys();
      if (failedAtMs.size > MAX_FAILED_SOURCES) failedAtMs.delete(oldest);
      await this.#sleepUntil(startMs + GUESS_INTERVAL_MS);
    }
    this.#queues.delete(user);
  }

  #sleepUntil(atMs: number): Promise<void> {
    return new Promise((resolve) => this.#clock.schedule(Math.max(0, atMs - this.#clock.nowMs()), resolve));
  }
}

/**
 * Removes and returns the next login to check. Logins from sources without a failure come first, in order of arrival.
 * Next is the source whose last failure is oldest. So however many connections an attacker opens from one address, a
 * login from another address waits for only one GUESS_INTERVAL_MS.
 */
function takeNext({ waiting, failedAtMs }: LoginQueue): WaitingLogin | undefined {
  let next: { readonly id: string; readonly login: WaitingLogin; readonly atMs: number } | undefined;
  for (const [id, login] of waiting) {
    const atMs = failedAtMs.get(login.source) ?? Number.NEGATIVE_INFINITY;
    if (next === undefined || atMs < next.atMs) next = { id, login, atMs };
    if (atMs === Number.NEGATIVE_INFINITY) break;
  }
  if (next !== undefined) waiting.delete(next.id);
  return next?.login;
}
