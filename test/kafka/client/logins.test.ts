// only in test:all: each simulated second takes many iterations of the event loop
// A client whose password is rejected, or whose SASL session expires. The sockets are real, and its clock is simulated.
import { setImmediate } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { clientOf } from '../../../src/cluster/client/open.ts';
import { errorNumber } from '../../../src/engine/common/errors.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import type { Client } from '../../../src/index.ts';
import { addressOf } from '../../../src/kafka/client/address.ts';
import { checkSecurity } from '../../../src/kafka/client/security.ts';
import { TcpSession } from '../../../src/kafka/client/tcp-session.ts';
import { saslAuthenticate, saslHandshake } from '../../../src/kafka/protocol/access.ts';
import { fetch, listOffsets, produce } from '../../../src/kafka/protocol/records.ts';
import { metadata } from '../../../src/kafka/protocol/topics.ts';
import { FakeClock, fakePlatform } from '../../engine/coordinator/environment-fixtures.ts';
import { advanceUntilSettled, FakeBroker, STEP_MS } from './fake-broker.ts';

const REJECTED = 'SASL_AUTHENTICATION_FAILED';
const PRODUCED = { responses: [{ name: 't', partitionResponses: [{ index: 0, baseOffset: 0 }] }] };
const SECURITY = checkSecurity({ sasl: { mechanism: 'PLAIN', username: 'ada', password: 'secret' } });

/** Counts the timers that would keep the process alive. */
class CountingClock extends FakeClock {
  readonly keepAlives = new Set<unknown>();

  override scheduleKeepAlive(delayMs: number, callback: () => void): () => void {
    const cancel = this.schedule(delayMs, () => this.keepAlives.delete(cancel) && callback());
    this.keepAlives.add(cancel);
    return () => this.keepAlives.delete(cancel) && cancel();
  }

  override yieldToEventLoop(): Promise<void> {
    return setImmediate();
  }
}

let clock: CountingClock;
let broker: FakeBroker;
let session: TcpSession;
let client: Client;
let isPasswordValid: boolean;
let loginsAtMs: number[];

function openSession(ports: number[]): Promise<TcpSession> {
  const seeds = ports.map((port) => addressOf('127.0.0.1', port));
  return TcpSession.open(seeds, 45_000, undefined, SECURITY, fakePlatform(clock));
}

test.before.each(async () => {
  clock = new CountingClock();
  broker = await FakeBroker.start();
  isPasswordValid = true;
  loginsAtMs = [];
  broker.serve(saslHandshake, () => ({}));
  broker.serve(saslAuthenticate, () => {
    loginsAtMs.push(clock.nowMs());
    return { errorCode: isPasswordValid ? 0 : errorNumber(REJECTED) };
  });
  broker.serve(produce, () => PRODUCED);
  broker.serve(fetch, () => undefined);
  broker.serve(listOffsets, () => undefined);
  session = await openSession([broker.port, broker.port, broker.port]);
  client = clientOf(session);
  await session.topic('t');
});

test.after.each(async () => {
  await session.close('client');
  await broker.close();
});

const within = <T>(limitMs: number, work: Promise<T>): Promise<T> =>
  advanceUntilSettled(clock, limitMs, work);

const pass = (ms: number): Promise<void> => within(ms + STEP_MS, pause(clock, ms));
const codeOf = (work: Promise<unknown>): Promise<string> =>
  work.then(
    () => 'NONE',
    (error) => error.code,
  );
const send = (options = {}): Promise<unknown> =>
  client.producer({ idempotent: false, ...options }).send('t', { value: 'v' });

/** Changes the password, and lets the client learn that. Its earlier connections have been idle for too long by then. */
async function rejectPassword(): Promise<void> {
  isPasswordValid = false;
  await pass(21_000);
  loginsAtMs = [];
  assert.is(await codeOf(session.metadata.refresh()), REJECTED);
}

test('after a rejected password, a client tries one login in five seconds, and all calls share its outcome', async () => {
  await rejectPassword();
  for (let round = 0; round < 3; round++) {
    const calls = [send(), client.admin.listTopics(), client.read('t', { partition: 0, offset: 0 })];
    assert.equal(await within(7_000, Promise.all(calls.map(codeOf))), [REJECTED, REJECTED, REJECTED]);
  }
  assert.is(loginsAtMs.length, 4);
  for (let n = 1; n < 4; n++) assert.ok(loginsAtMs[n] - loginsAtMs[n - 1] >= 5_000);
});

test('calls that wait for the next login succeed if the password is valid again', async () => {
  await rejectPassword();
  const calls = Promise.all([send(), client.admin.listTopics()].map(codeOf));
  await pass(2_000);
  isPasswordValid = true;
  assert.equal(await within(6_000, calls), ['NONE', 'NONE']);
});

test('if the connection of the next login is lost, a waiting connection tries instead', async () => {
  await rejectPassword();
  const link = session.link(1);
  assert.ok(link);
  const before = new Set(broker.sockets);
  const first = codeOf(link.connect());
  await pass(1_000);
  const lost = [...broker.sockets].filter((socket) => !before.has(socket));
  const second = codeOf(link.connect());
  await pass(1_000);
  isPasswordValid = true;
  for (const socket of lost) socket.destroy();
  assert.equal(await within(5_000, Promise.all([first, second])), ['BROKER_FAILED', 'NONE']);
});

const SHORT_CALLS: Record<string, () => Promise<unknown>> = {
  'a send': () => send({ deliveryTimeoutMs: 500 }),
  'a send to a new topic': () => client.producer({ deliveryTimeoutMs: 500 }).send('new', { value: 'v' }),
  'a read': () => client.read('t', { partition: 0, offset: 0, timeoutMs: 500 }),
  'a read by time': () => client.read('t', { partition: 0, timestamp: 0, timeoutMs: 500 }),
};
for (const [name, call] of Object.entries(SHORT_CALLS))
  test(`${name} that times out before the next login reports the rejected password`, async () => {
    await rejectPassword();
    assert.is(await within(4_000, codeOf(call())), REJECTED);
    assert.is(loginsAtMs.length, 1);
  });

test('closing ends the wait for the next login, and leaves no timer or socket', async () => {
  await rejectPassword();
  const calls = Promise.all([send(), client.admin.listTopics()].map(codeOf));
  await pass(2_000);
  await session.close('client');
  assert.equal(await within(0, calls), ['CLOSED', 'CLOSED']);
  await pass(1_000);
  assert.equal([clock.keepAlives.size, broker.sockets.size, loginsAtMs.length], [0, 0, 1]);
});

test('an idle client does not try a rejected password again', async () => {
  await rejectPassword();
  assert.is(await within(7_000, codeOf(send())), REJECTED);
  await pass(30_000);
  assert.equal([clock.keepAlives.size, loginsAtMs.length], [0, 2]);
});

test('connecting reports a wrong password or mechanism, although the last bootstrap address is down', async () => {
  const down = await FakeBroker.start();
  const ports = [broker.port, down.port];
  await down.close();
  isPasswordValid = false;
  assert.is(await codeOf(openSession(ports)), REJECTED);
  broker.serve(saslHandshake, () => ({ errorCode: errorNumber('UNSUPPORTED_SASL_MECHANISM') }));
  assert.is(await codeOf(openSession(ports)), 'UNSUPPORTED_SASL_MECHANISM');
});

const SESSION_MS = 10_000;
const RESPONSE_DELAY_MS = 300;

/**
 * Replaces the client's connections by some whose sessions expire. Returns a function that serves a request slowly, and
 * records the age of its connection's session.
 */
async function expireSessions(agesMs: number[]): Promise<(connection: number) => Promise<void>> {
  const loggedInAtMs = new Map<number, number>();
  broker.serve(saslAuthenticate, (_, connection) => {
    loggedInAtMs.set(connection, clock.nowMs());
    return { sessionLifetimeMs: SESSION_MS };
  });
  await pass(21_000);
  return (connection) => {
    agesMs.push(clock.nowMs() - (loggedInAtMs.get(connection) ?? 0));
    return pause(clock, RESPONSE_DELAY_MS);
  };
}

/** Makes 90 calls, three at a time, so that their connection always awaits a response. */
async function keepBusy(call: () => Promise<unknown>): Promise<void> {
  const callers = Array.from({ length: 3 }, async (_, caller) => {
    await pause(clock, caller * STEP_MS);
    for (let count = 0; count < 30; count++) await call();
  });
  await within(60_000, Promise.all(callers));
}

test('a busy producer changes its connection before the session expires, and after the last response', async () => {
  const agesMs: number[] = [];
  const serve = await expireSessions(agesMs);
  let serving = 0;
  let mostServing = 0;
  broker.serve(produce, async (_, connection) => {
    mostServing = Math.max(mostServing, ++serving);
    await serve(connection);
    serving--;
    return PRODUCED;
  });
  await keepBusy(() => send({ acks: 1 }));
  assert.equal([agesMs.length, agesMs.filter((ms) => ms > SESSION_MS), mostServing], [90, [], 1]);
});

test('the connection for quick requests is replaced before its session expires, although it is never idle', async () => {
  const agesMs: number[] = [];
  const serve = await expireSessions(agesMs);
  const brokers = [{ nodeId: 1, host: '127.0.0.1', port: broker.port }];
  broker.serve(metadata, (_, connection) => serve(connection).then(() => ({ brokers })));
  await keepBusy(() => session.requireLink(1).request(metadata, { topics: [] }, { timeoutMs: 5_000 }));
  assert.equal([agesMs.length >= 90, agesMs.filter((ms) => ms > SESSION_MS)], [true, []]);
});

test.run();
