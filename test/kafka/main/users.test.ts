// Logins on a fake clock.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import { GUESS_INTERVAL_MS } from '../../../src/kafka/limits.ts';
import { LoginThrottle, RESULT_DELAY_MS } from '../../../src/kafka/main/login-throttle.ts';
import { scramMechanisms } from '../../../src/kafka/security/scram.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';
import { newUsers, PASSWORD, timesOf } from './login-fixtures.ts';

async function setUp() {
  const clock = new FakeClock();
  const users = await newUsers(clock);
  let ids = 0;
  const logIn = (user: string, secret: string, source = '/proxy') =>
    users.logIn({ user, id: `${ids++}`, source, secret });
  const guess = (user: string, count: number) => Array.from({ length: count }, () => logIn(user, 'wrong'));
  return { clock, users, logIn, guess };
}

/** When a login gets its result, if that many failures come before it. */
const after = (failures: number): number => failures * GUESS_INTERVAL_MS + RESULT_DELAY_MS;

test('wrong passwords delay the right one, and do not reject it', async () => {
  const { clock, logIn, guess } = await setUp();
  const logins = [...guess('alice', 25), logIn('alice', PASSWORD)];
  assert.is((await timesOf(clock, logins)).at(-1), after(25));
  assert.equal(await Promise.all(logins), [...Array(25).fill(undefined), '']);
});

test("other users at an attacker's address get in at once", async () => {
  const { clock, logIn, guess } = await setUp();
  const guesses = [
    ...guess('alice', 5),
    ...Array.from({ length: 200 }, (_, n) => logIn(`invented${n}`, 'x')),
  ];
  const login = logIn('bob', PASSWORD);
  assert.is((await timesOf(clock, [login, ...guesses]))[0], 0);
  assert.is(await login, '');
});

test('more connections and addresses buy no more guesses', async () => {
  const { clock, logIn } = await setUp();
  const guesses = ['/1', '/2', '/3', '/1', '/2'].map((source) => logIn('alice', 'wrong', source));
  assert.equal(await timesOf(clock, guesses), [0, 1, 2, 3, 4].map(after));
});

test("the user's own logins buy an attacker no more guesses", async () => {
  const { clock, logIn } = await setUp();
  const logins = ['wrong', PASSWORD, 'wrong', PASSWORD, 'wrong'].map((secret) => logIn('alice', secret));
  assert.equal(await timesOf(clock, logins), [0, 1, 1, 2, 2].map(after));
});

test('invented names buy no more guesses, and take memory for one interval', async () => {
  const clock = new FakeClock();
  const throttle = new LoginThrottle(clock);
  const fail = (user: string) => throttle.run({ user, id: 'id' }, '/1', async () => undefined);
  void fail('alice');
  for (let n = 0; n < 1_000; n++) void fail(`invented${n}`);
  assert.equal(await timesOf(clock, [fail('alice')]), [after(1)]);
  assert.is(throttle.size, 1);
  clock.advance(GUESS_INTERVAL_MS);
  await yieldToEventLoop();
  assert.is(throttle.size, 0);
});

test('an invented name is delayed like a real one', async () => {
  const { clock, guess } = await setUp();
  assert.equal(await timesOf(clock, guess('invented', 3)), await timesOf(clock, guess('alice', 3)));
});

test('an invented name gets a challenge like a real one, and the same each time', async () => {
  const { users } = await setUp();
  for (const mechanism of scramMechanisms) {
    const [real, decoy, again] = await Promise.all(
      ['alice', 'invented', 'invented'].map((user) => users.challengeFor({ user, mechanism })),
    );
    assert.equal(again, decoy);
    assert.equal({ ...decoy, salt: decoy.salt.length }, { ...real, salt: real.salt.length });
  }
});

test('the delay does not reveal whether a guess was right', async () => {
  for (const secret of [PASSWORD, 'wrong']) {
    const { clock, logIn, guess } = await setUp();
    assert.equal(await timesOf(clock, [...guess('alice', 2), logIn('alice', secret)]), [0, 1, 2].map(after));
  }
});

test('a client that hangs up during its delay learns nothing, not even from later logins', async () => {
  for (const secret of [PASSWORD, 'wrong']) {
    const { clock, users, logIn } = await setUp();
    const attempt = { user: 'alice', id: 'impatient', source: '/proxy', secret };
    const first = logIn('alice', 'wrong');
    const left = users.logIn(attempt).catch((error) => error.code);
    clock.schedule(GUESS_INTERVAL_MS - 1, () => users.cancelLogin(attempt));
    assert.equal(await timesOf(clock, [first, logIn('alice', 'wrong')]), [0, 1].map(after));
    assert.is(await left, 'CLOSED');
  }
});

test('a wrong guess counts even if its client hangs up during the check', async () => {
  const { clock, users, logIn } = await setUp();
  const attempt = { user: 'alice', id: 'impatient', source: '/proxy', secret: 'wrong' };
  void users.logIn(attempt);
  users.cancelLogin(attempt);
  assert.equal(await timesOf(clock, [logIn('alice', 'wrong')]), [after(1)]);
});

test('an attacked service reconnects from its own address after one interval, with all its connections', async () => {
  const { clock, logIn, guess } = await setUp();
  guess('alice', 500);
  const logins = Array.from({ length: 10 }, () => logIn('alice', PASSWORD, '/service'));
  assert.equal(await timesOf(clock, logins), Array(10).fill(after(1)));
});

test('an address that has failed once overtakes one that keeps failing', async () => {
  const { clock, logIn, guess } = await setUp();
  void logIn('alice', 'typo', '/laptop');
  guess('alice', 500);
  assert.equal(await timesOf(clock, [logIn('alice', PASSWORD, '/laptop')]), [after(2)]);
});

test('right passwords are never delayed, also once an attack is over', async () => {
  const { clock, logIn, guess } = await setUp();
  await timesOf(clock, guess('alice', 3));
  clock.advance(GUESS_INTERVAL_MS);
  await yieldToEventLoop();
  const logins = Array.from({ length: 10 }, () => logIn('alice', PASSWORD));
  assert.equal(await timesOf(clock, logins), Array(10).fill(0));
});

test.run();
