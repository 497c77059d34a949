// Logins without sockets and without waiting. FRAMES=100000 tries more of them.
// time limit: 300 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Login, type LoginServices } from '../../../../src/kafka/broker/api/login.ts';
import { GUESS_INTERVAL_MS } from '../../../../src/kafka/limits.ts';
import { RESULT_DELAY_MS } from '../../../../src/kafka/main/login-throttle.ts';
import { metadata } from '../../../../src/kafka/protocol/topics.ts';
import { ScramClient } from '../../../../src/kafka/security/scram.ts';
import { FakeClock } from '../../../engine/coordinator/environment-fixtures.ts';
import { type Random, seededRandom } from '../../../engine/log/seeded-random.ts';
import { SEED } from '../../../tools/seed.ts';
import { newUsers, PASSWORD, timesOf } from '../../main/login-fixtures.ts';

const LOGINS = Number(process.env.FRAMES ?? 3_000);

/** A clock on which delays pass at once. */
const NO_DELAYS = {
  nowMs: () => 0,
  schedule: (_delayMs: number, callback: () => void): (() => void) => {
    queueMicrotask(callback);
    return () => undefined;
  },
};

async function loginServices(clock = NO_DELAYS): Promise<LoginServices> {
  let nonces = 0;
  return {
    clock,
    authenticator: await newUsers(clock),
    newNonce: () => `n${nonces++}`,
    sessionMs: 0,
    onRejected: () => undefined,
  };
}

async function logIn(login: Login, password: string): Promise<Buffer[]> {
  const client = new ScramClient('SCRAM-SHA-256', 'alice', password, 'c');
  const first = Buffer.from(client.first);
  login.start('SCRAM-SHA-256');
  const challenge = await login.authenticate(first);
  const final = Buffer.from(await client.prove(Buffer.from(challenge.bytes).toString()));
  await login.authenticate(final);
  return [first, final];
}

/** Changes, cuts or repeats a few bytes. */
function corrupted(message: Buffer, below: Random): Buffer {
  const copy = Buffer.from(message);
  for (let left = below(3); left > 0; left--) copy[below(copy.length)] = below(256);
  return below(4) === 0 ? copy.subarray(0, below(copy.length + 1)) : copy;
}

test(`${LOGINS} corrupt, replayed and disordered logins let no client in`, async () => {
  const below = seededRandom(SEED);
  const services = await loginServices();
  const known = new Login(services, '/1');
  const seen = await logIn(known, PASSWORD);
  assert.is(known.user, 'alice');
  const messages = [...seen, Buffer.from('\0alice\0wrong'), Buffer.from('alice\0alice\0'), Buffer.alloc(0)];
  for (let n = 0; n < LOGINS; n++) {
    const login = new Login(services, `/${n}`);
    for (let step = 0; step < 4; step++) {
      if (below(3) > 0) login.start(login.mechanisms[below(3)] ?? '');
      await login.authenticate(corrupted(messages[below(messages.length)], below));
      assert.is(login.user, undefined);
      assert.ok(login.rejectionReason(metadata));
    }
  }
});

function sendPlain(login: Login, password: string, user = 'alice') {
  login.start('PLAIN');
  return login.authenticate(Buffer.from(`\0${user}\0${password}`));
}

/** Sends a wrong proof. */
async function guessWithScram(login: Login, mechanism: string, user = 'alice') {
  login.start(mechanism);
  const { bytes } = await login.authenticate(Buffer.from(`n,,n=${user},r=c`));
  const [nonce] = Buffer.from(bytes).toString().split(',');
  return login.authenticate(Buffer.from(`c=biws,${nonce},p=${Buffer.alloc(32).toString('base64')}`));
}

test('all mechanisms and reauthentication share one limit on guesses', async () => {
  const clock = new FakeClock();
  const services = await loginServices(clock);
  const known = new Login(services, '/1');
  await logIn(known, PASSWORD);
  const times = await timesOf(clock, [
    sendPlain(known, 'wrong'),
    sendPlain(new Login(services, '/1'), 'wrong'),
    guessWithScram(new Login(services, '/1'), 'SCRAM-SHA-256'),
    guessWithScram(new Login(services, '/1'), 'SCRAM-SHA-512'),
  ]);
  assert.equal(
    times,
    [0, 1, 2, 3].map((n) => n * GUESS_INTERVAL_MS + RESULT_DELAY_MS),
  );
});

test('a reauthentication overtakes the guesses from its address', async () => {
  const clock = new FakeClock();
  const services = await loginServices(clock);
  const known = new Login(services, '/1');
  await logIn(known, PASSWORD);
  const guesses = Array.from({ length: 5 }, () => sendPlain(new Login(services, '/1'), 'wrong'));
  const [waitMs] = await timesOf(clock, [sendPlain(known, PASSWORD), ...guesses]);
  assert.is(waitMs, GUESS_INTERVAL_MS + RESULT_DELAY_MS);
  assert.is(known.rejectionReason(metadata), undefined);
});

test('a wrong proof and an invented name get the same response', async () => {
  const services = await loginServices();
  assert.equal(
    await guessWithScram(new Login(services, '/1'), 'SCRAM-SHA-256', 'invented'),
    await guessWithScram(new Login(services, '/1'), 'SCRAM-SHA-256'),
  );
});

test('a connection keeps its user', async () => {
  const login = new Login(await loginServices(), '/1');
  await logIn(login, PASSWORD);
  login.start('PLAIN');
  const { error } = await login.authenticate(Buffer.from(`\0bob\0${PASSWORD}`));
  assert.is(error, 'SASL_AUTHENTICATION_FAILED');
  assert.ok(login.rejectionReason(metadata));
});

test("a reauthentication does not reveal whether another user's password is right", async () => {
  const services = await loginServices();
  const responses = [PASSWORD, 'wrong'].map(async (password) => {
    const login = new Login(services, '/1');
    await logIn(login, PASSWORD);
    return sendPlain(login, password, 'bob');
  });
  assert.equal(await responses[0], await responses[1]);
});

test("SCRAM's first message gets no challenge if its name is too long, or is not the connection's user", async () => {
  const services = await loginServices();
  const errorFor = async (user: string, login = new Login(services, '/1')): Promise<string> => {
    login.start('SCRAM-SHA-256');
    return (await login.authenticate(Buffer.from(`n,,n=${user},r=c`))).error;
  };
  assert.is(await errorFor('x'.repeat(255)), 'NONE');
  assert.is(await errorFor('x'.repeat(255 + 1)), 'SASL_AUTHENTICATION_FAILED');
  const alice = new Login(services, '/1');
  await logIn(alice, PASSWORD);
  assert.is(await errorFor('bob', alice), 'SASL_AUTHENTICATION_FAILED');
});

test.run();
