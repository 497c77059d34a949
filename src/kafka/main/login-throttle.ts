import { reportUnhandled, TidemarkError } from '../../engine/common/errors.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import type { LoginId } from '../../engine/shared/control-messages.ts';
import { GUESS_INTERVAL_MS } from '../limits.ts';

/**
 * A failed login takes this long. No password check takes longer, so its duration cannot reveal whether the
 * user exists.
 */
export const RESULT_DELAY_MS = 200;
/**
 * The failed sources that are remembered per user name. Forgetting one only changes the order of waiting
 * logins.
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
  /** By id, in order of arrival. */
  readonly waiting: Map<string, WaitingLogin>;
  /** Maps a source to the time of its last failure, the latest last. */
  readonly failedAtMs: Map<string, number>;
}

/**
 * Limits password guesses per user. The logins of a name are checked one at a time, and after a failure the next
 * one waits for GUESS_INTERVAL_MS. The wait comes before the check, so it cannot depend on the password, and a
 * client that stops waiting has not guessed at all.
 *
 * Names are treated alike, whether or not such a user exists. A name takes memory only while it has logins, and
 * for one interval after a failure, so nothing is ever evicted.
 */
export class LoginThrottle {
  readonly #clock: Pick<Clock, 'nowMs' | 'schedule'>;
  readonly #queues = new Map<string, LoginQueue>();

  constructor(clock: Pick<Clock, 'nowMs' | 'schedule'>) {
    this.#clock = clock;
  }

  /** The number of names that take memory. */
  get size(): number {
    return this.#queues.size;
  }

  /** Runs `check` when the login is due, and resolves to its result. Rejects if the login is cancelled before. */
  run({ user, id }: LoginId, source: string, check: PasswordCheck): Promise<string | undefined> {
    return new Promise((resolve, reject) => {
      const running = this.#queues.get(user);
      const queue = running ?? { waiting: new Map(), failedAtMs: new Map() };
      queue.waiting.set(id, { source, check, resolve, reject });
      if (running === undefined) this.#serve(user, queue).catch(reportUnhandled);
    });
  }

  /** Drops a waiting login whose client has left, so that it delays no other. */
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
      // While a name is being guessed, right and wrong passwords take equally long.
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
 * Takes the oldest login of a source that has not failed, or else of the one whose failure is longest ago. So an
 * attacker's connections, however many, delay the user's logins from elsewhere by one interval.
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
