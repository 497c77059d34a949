import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import { RESULT_DELAY_MS } from '../../../src/kafka/main/login-throttle.ts';
import { Users } from '../../../src/kafka/main/users.ts';
import { verifyPassword } from '../../../src/kafka/security/scram.ts';
import type { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';

export const PASSWORD = 'right';

/** The users alice and bob. */
export async function newUsers(clock: Pick<Clock, 'nowMs' | 'schedule'>): Promise<Users> {
  const coordinator = { secret: 'of the cluster', platform: { clock }, image: { user: () => [] } };
  const users = new Users(coordinator as unknown as Coordinator);
  await users.configure(new Map(['alice', 'bob'].map((user) => [user, PASSWORD])));
  return users;
}

/** Advances the clock until all logins have settled, and returns how long each took. Hashing takes no time. */
export async function timesOf(clock: FakeClock, logins: readonly Promise<unknown>[]): Promise<number[]> {
  const startMs = clock.nowMs();
  const times = logins.map(() => -1);
  for (const [n, login] of logins.entries())
    void Promise.allSettled([login]).then(() => {
      times[n] = clock.nowMs() - startMs;
    });
  for (; ; clock.advance(RESULT_DELAY_MS)) {
    // Each login may start the hash of the next one.
    for (let n = 0; n <= logins.length; n++) await verifyPassword(undefined, '').then(yieldToEventLoop);
    if (!times.includes(-1)) return times;
  }
}
