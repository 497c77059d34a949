// Logins without sockets and without waiting. FRAMES=100000 tries more of them.
// time limit: 300 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Login, type LoginHost } from '../../../../src/kafka/broker/api/login.ts';
import { metadata } from '../../../../src/kafka/protocol/topics.ts';
import { FailedLogins } from '../../../../src/kafka/security/failed-logins.ts';
import { credentialOf, ScramClient, saltPassword } from '../../../../src/kafka/security/scram.ts';
import { type Random, seededRandom } from '../../../engine/log/seeded-random.ts';
import { SEED } from '../../../tools/seed.ts';

const LOGINS = Number(process.env.FRAMES ?? 3_000);
const PASSWORD = 'right';
const salt = Buffer.from('salt');
const ITERATIONS = 4_096;

/** Delays pass at once. */
async function newHost(): Promise<LoginHost & { advance(ms: number): void }> {
  let now = 0;
  const salted = await saltPassword('SCRAM-SHA-256', PASSWORD, salt, ITERATIONS);
  const credential = credentialOf('SCRAM-SHA-256', salted, salt, ITERATIONS);
  return {
    clock: {
      nowMs: () => now,
      schedule: (_delayMs, callback) => {
        queueMicrotask(callback);
        return () => undefined;
      },
    },
    credentialOf: async () => credential,
    newNonce: () => `n${now++}`,
    sessionMs: 0,
    failures: new FailedLogins(),
    onRejected: () => undefined,
    advance: (ms) => {
      now += ms;
    },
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
  const host = await newHost();
  const known = new Login(host, '/1');
  const seen = await logIn(known, PASSWORD);
  assert.is(known.user, 'alice');
  const messages = [...seen, Buffer.from('\0alice\0wrong'), Buffer.from('alice\0alice\0'), Buffer.alloc(0)];
  for (let n = 0; n < LOGINS; n++) {
    const login = new Login(host, `/${n}`);
    for (let step = 0; step < 4; step++) {
      if (below(3) > 0) login.start(login.mechanisms[below(3)] ?? '');
      await login.authenticate(corrupted(messages[below(messages.length)], below));
      assert.is(login.user, undefined);
      assert.ok(login.rejectionReason(metadata));
    }
  }
});

test('after many failures a user is rejected from that address without a check, for a minute', async () => {
  const host = await newHost();
  const isLetIn = async (from: string, password: string): Promise<boolean> => {
    const login = new Login(host, from);
    login.start('PLAIN');
    await login.authenticate(Buffer.from(`\0alice\0${password}`));
    return login.user === 'alice';
  };
  for (let n = 0; n < 20; n++) assert.is(await isLetIn('/1', 'wrong'), false);
  assert.is(await isLetIn('/1', PASSWORD), false);
  assert.is(await isLetIn('/2', PASSWORD), true);
  host.advance(60_000);
  assert.is(await isLetIn('/1', PASSWORD), true);
});

/** Returns the responses to a SCRAM login with a wrong proof, without the challenge's bytes. */
async function guess(host: LoginHost, from: string, user: string): Promise<unknown[]> {
  const login = new Login(host, from);
  login.start('SCRAM-SHA-256');
  const { error, bytes } = await login.authenticate(Buffer.from(`n,,n=${user},r=c`));
  const [nonce] = Buffer.from(bytes).toString().split(',');
  const proof = Buffer.alloc(32).toString('base64');
  return [error, await login.authenticate(Buffer.from(`c=biws,${nonce},p=${proof}`))];
}

test('logins under invented names do not reset the failures of a user', async () => {
  const host = await newHost();
  const isLetIn = async (from: string): Promise<boolean> => {
    const login = new Login(host, from);
    await logIn(login, PASSWORD);
    return login.user === 'alice';
  };
  for (let n = 0; n < 20; n++) await guess(host, '/1', 'alice');
  for (let n = 0; n < 10_100; n++) await guess(host, n % 2 === 0 ? '/1' : '/2', `invented${n}`);
  assert.equal([await isLetIn('/1'), await isLetIn('/3')], [false, true]);
  host.advance(60_000);
  assert.is(await isLetIn('/1'), true);
});

test('a blocked address cannot tell its users from invented names, and does not lock them out', async () => {
  const host = await newHost();
  await logIn(new Login(host, '/1'), PASSWORD);
  for (let n = 0; n < 200; n++) await guess(host, '/1', n < 20 ? 'invented' : `invented${n}`);
  assert.equal(await guess(host, '/1', 'invented'), await guess(host, '/1', 'alice'));
  const login = new Login(host, '/1');
  await logIn(login, PASSWORD);
  assert.is(login.user, 'alice');
});

test('a connection keeps its user', async () => {
  const login = new Login(await newHost(), '/1');
  await logIn(login, PASSWORD);
  login.start('PLAIN');
  const { error } = await login.authenticate(Buffer.from(`\0bob\0${PASSWORD}`));
  assert.is(error, 'SASL_AUTHENTICATION_FAILED');
  assert.ok(login.rejectionReason(metadata));
});

test('logins that had begun before the others failed are no further guesses', async () => {
  const host = await newHost();
  const begun = Array.from({ length: 21 }, async (_, n) => {
    const login = new Login(host, '/1');
    const client = new ScramClient('SCRAM-SHA-256', 'alice', n < 20 ? 'wrong' : PASSWORD, 'c');
    login.start('SCRAM-SHA-256');
    const { bytes } = await login.authenticate(Buffer.from(client.first));
    return { login, proof: await client.prove(Buffer.from(bytes).toString()) };
  });
  const logins = await Promise.all(begun);
  for (const { login, proof } of logins) await login.authenticate(Buffer.from(proof));
  assert.is(logins[20].login.user, undefined);
});

test.run();
