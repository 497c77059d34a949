// only in test:all: each simulated second takes many iterations of the event loop
// Connections that are slow, silent or forgotten. The sockets are real, and the client's clock is simulated.
import type { Socket } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { inspect } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { clientOf } from '../../../src/cluster/client/open.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import { joinGroup } from '../../../src/groups/protocol/groups.ts';
import { type Client, TidemarkError } from '../../../src/index.ts';
import { addressOf } from '../../../src/kafka/client/address.ts';
import { checkSecurity } from '../../../src/kafka/client/security.ts';
import { TcpSession } from '../../../src/kafka/client/tcp-session.ts';
import { fetch, listOffsets, produce } from '../../../src/kafka/protocol/records.ts';
import { metadata } from '../../../src/kafka/protocol/topics.ts';
import { QueueLeader } from '../../../src/queue/backends/tidemark/leader.ts';
import { pollJobs, sendJobs } from '../../../src/queue/protocol/requests.ts';
import { CoordinatorClient } from '../../../src/rpc/client/coordinator-client.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import {
  addOffsetsToTxn,
  addPartitionsToTxn,
  endTxn,
  initProducerId,
} from '../../../src/transactions/protocol/transactions.ts';
import { FakeClock, fakePlatform } from '../../engine/coordinator/environment-fixtures.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { until } from '../../threads/fixtures.ts';
import { advanceUntilSettled, FakeBroker } from './fake-broker.ts';

const DELIVERY_TIMEOUT_MS = 45_000;
/** A call fails at most this long after its timeout. */
const GRACE_MS = 2_000;
const BATCH = encodeBatch([{ value: Buffer.alloc(6_000) }]);
const FIRST = { partition: 0, offset: 0 };
const PRODUCED = { responses: [{ name: 't', partitionResponses: [{ index: 0, baseOffset: 0 }] }] };
const SYNCING_APIS = [addPartitionsToTxn, addOffsetsToTxn, endTxn, initProducerId] as unknown as Api[];

let clock: FakeClock;
let broker: FakeBroker;
let session: TcpSession;
let client: Client;

function openSession(security = checkSecurity({})): Promise<TcpSession> {
  const seeds = [addressOf('127.0.0.1', broker.port)];
  return TcpSession.open(seeds, DELIVERY_TIMEOUT_MS, undefined, security, fakePlatform(clock));
}

test.before.each(async () => {
  // The sockets are real, so the clock has to yield to the real event loop.
  clock = Object.assign(new FakeClock(), { yieldToEventLoop: () => setImmediate() });
  broker = await FakeBroker.start();
  for (const api of SYNCING_APIS) broker.serve(api, () => ({ producerId: 7 }));
  broker.serve(sendJobs, () => undefined);
  broker.serve(produce, () => PRODUCED);
  broker.serve(listOffsets, () => ({
    topics: [{ name: 't', partitions: [{ partitionIndex: 0, offset: 0 }] }],
  }));
  broker.serve(fetch, () => ({
    responses: [{ topic: 't', partitions: [{ partitionIndex: 0, highWatermark: 1, records: BATCH }] }],
  }));
  session = await openSession();
  client = clientOf(session);
  await session.topic('t');
});

test.after.each(async () => {
  await session.close('client');
  await broker.close();
});

const within = <T>(limitMs: number, work: Promise<T>): Promise<T> =>
  advanceUntilSettled(clock, limitMs, work);

async function failure(timeoutMs: number, work: Promise<unknown>): Promise<TidemarkError> {
  const error = await within(
    timeoutMs + GRACE_MS,
    work.catch((error) => error),
  );
  assert.instance(error, TidemarkError);
  return error as TidemarkError;
}

/** Sends 100 bytes per second, so that a response with BATCH takes a minute. */
async function trickle(socket: Socket, response: Uint8Array): Promise<void> {
  for (let start = 0; start < response.length; start += 100) {
    socket.write(response.subarray(start, start + 100));
    await pause(clock, 1_000);
  }
}

/** The connections that are open now get no more responses. New connections work. */
function forgetConnections(): void {
  const forgotten = new Set(broker.sockets);
  broker.transmit = (socket, response) => forgotten.has(socket) || socket.write(response);
}

const countOf = ({ key }: { key: number }): number => broker.arrived.filter((each) => each === key).length;

test('a read does not start over while its response arrives', async () => {
  broker.transmit = trickle;
  const { records } = await within(70_000, client.read('t', { ...FIRST, timeoutMs: 90_000 }));
  assert.equal([records.length, countOf(fetch)], [1, 1]);
});

test('a read fails at its own timeout, although its response is arriving', async () => {
  broker.transmit = trickle;
  const { code } = await failure(40_000, client.read('t', { ...FIRST, timeoutMs: 40_000 }));
  assert.equal([code, countOf(fetch)], ['REQUEST_TIMED_OUT', 1]);
});

test('a read with a short timeout gets the empty response that follows its wait', async () => {
  const empty = { responses: [{ topic: 't', partitions: [{ partitionIndex: 0, highWatermark: 0 }] }] };
  broker.serve(fetch, () => pause(clock, 1_700).then(() => empty));
  const { records } = await within(3_000, client.read('t', { ...FIRST, waitMs: 1_000, timeoutMs: 1 }));
  assert.equal(records, []);
});

test('a consumer waits beyond deliveryTimeoutMs for a response that is arriving, and does not warn', async () => {
  broker.transmit = trickle;
  const warnings: string[] = [];
  const consumer = client.consumer({ topics: 't' }).on('warning', ({ message }) => warnings.push(message));
  const { value } = await within(70_000, consumer[Symbol.asyncIterator]().next());
  assert.equal([value.offset, warnings], [0, []]);
  await within(10_000, consumer.close());
});

test('a consumer warns and fetches again if a response stops halfway', async () => {
  broker.transmit = (socket, response) =>
    socket.write(countOf(fetch) > 1 ? response : response.subarray(0, 3_000));
  const warnings: string[] = [];
  const consumer = client.consumer({ topics: 't' }).on('warning', ({ code }) => warnings.push(code));
  const { value } = await within(35_000, consumer[Symbol.asyncIterator]().next());
  assert.equal([value.offset, warnings[0]], [0, 'REQUEST_TIMED_OUT']);
  await within(10_000, consumer.close());
});

test('a response keeps arriving although a quick request to the same broker times out', async () => {
  const [shared] = [...broker.sockets].slice(-1);
  broker.transmit = (socket, response) => socket === shared || trickle(socket, response);
  await within(
    70_000,
    Promise.all([client.read('t', { ...FIRST, timeoutMs: 90_000 }), client.admin.listTopics()]),
  );
  assert.equal([shared.destroyed, countOf(fetch)], [true, 1]);
});

test('a batch does not time out while the batches before it are uploaded slowly', async () => {
  const producer = client.producer({ batchBytes: 100 });
  const send = () => producer.send('t', { value: 'x'.repeat(90) });
  await send();
  broker.serve(produce, () => pause(clock, 10_000).then(() => PRODUCED));
  await within(DELIVERY_TIMEOUT_MS, Promise.all([send(), send(), send(), send()]));
  assert.is(countOf(produce), 5);
});

test('connections are used again after 19 seconds without traffic, and replaced after 20', async () => {
  const producer = client.producer();
  const useAll = async (): Promise<void> => {
    await producer.send('t', { value: 'v' });
    await client.read('t', FIRST);
    await client.admin.listTopics();
  };
  await useAll();
  const first = [...broker.sockets];
  clock.advance(19_000);
  await useAll();
  assert.ok([...broker.sockets].every((socket) => first.includes(socket)));
  clock.advance(20_000);
  forgetConnections();
  await within(4_000, useAll());
  assert.equal([countOf(produce), countOf(fetch)], [3, 3]);
  await until('the old connections are closed', () => first.every(({ destroyed }) => destroyed));
});

/** Sends `count` requests at once, and resolves to the numbers of the connections that have carried them. */
async function connectionsOfBurst(api: Api, count: number): Promise<Set<number>> {
  const used = new Set<number>();
  broker.serve(api, (_, connection) => {
    used.add(connection);
    return {};
  });
  const request = () => session.requireLink(1).request(api, {}, { timeoutMs: 2_000 });
  await Promise.all(Array.from({ length: count }, request));
  return used;
}

for (const api of SYNCING_APIS)
  test(`concurrent ${api.name} requests have a connection each, so that they can share a sync`, async () => {
    assert.is((await connectionsOfBurst(api, 3)).size, 3);
  });

test('each burst of transactions uses 64 connections', async () => {
  for (let burst = 0; burst < 2; burst++) assert.is((await connectionsOfBurst(SYNCING_APIS[0], 80)).size, 64);
});

function requestEnd(timeoutMs: number) {
  return session.requireLink(1).request(endTxn, {}, { timeoutMs });
}

/** Makes 64 requests wait for a sync at the broker. Resolves to a function that ends the sync. */
async function startSlowSync(): Promise<() => Promise<unknown>> {
  let endSync: (response: object) => void;
  const synced = new Promise<object>((resolve) => {
    endSync = resolve;
  });
  broker.serve(endTxn, () => synced);
  const settled = Promise.allSettled(Array.from({ length: 64 }, () => requestEnd(60_000)));
  await until('the requests have arrived', () => countOf(endTxn) === 64);
  return () => {
    endSync({});
    return settled;
  };
}

test('beyond 64 requests that wait for a sync, requests queue in the client and delay no others', async () => {
  const endSync = await startSlowSync();
  const queued = Promise.allSettled([requestEnd(60_000)]);
  await within(2_000, session.requireLink(1).request(metadata, {}, { timeoutMs: 2_000 }));
  assert.is(countOf(endTxn), 64);
  await endSync();
  assert.is((await queued)[0].status, 'fulfilled');
});

test('a request that times out in the queue is not sent', async () => {
  const endSync = await startSlowSync();
  assert.is((await failure(500, requestEnd(500))).code, 'BROKER_FAILED');
  await endSync();
  assert.is(countOf(endTxn), 64);
  assert.is((await connectionsOfBurst(SYNCING_APIS[0], 80)).size, 64);
});

test('a request that leaves the queue has its whole timeout for the response', async () => {
  const endSync = await startSlowSync();
  broker.serve(endTxn, () => pause(clock, 2_000).then(() => ({})));
  clock.schedule(2_000, endSync);
  assert.is((await within(6_000, requestEnd(3_000))).errorCode, 0);
});

test('a request that is cancelled in the queue is not sent', async () => {
  const endSync = await startSlowSync();
  session.coordinatorOf = async () => session.requireLink(1);
  let isCancelled = false;
  const options = { timeoutMs: 2_000, isCancelled: () => isCancelled };
  const queued = new CoordinatorClient(session, 'id', 'client').send(endTxn, {}, options);
  await setImmediate();
  isCancelled = true;
  const [{ code }] = await Promise.all([queued.catch((error) => error), endSync()]);
  assert.equal([code, countOf(endTxn)], ['CLOSED', 64]);
});

/** Resolves to the request's error code, and to how often the broker has received the request. */
async function cancelWhileConnecting(api: Api): Promise<[string, number]> {
  broker.serve(api, () => ({}));
  let isCancelled = false;
  const requireWanted = (): void => {
    if (isCancelled) throw new TidemarkError('CLOSED', 'The request was cancelled.');
  };
  const response = session.requireLink(1).request(api, {}, { timeoutMs: 2_000, requireWanted });
  isCancelled = true;
  return [
    await response.then(
      () => 'NONE',
      ({ code }) => code,
    ),
    countOf(api),
  ];
}

test('a JoinGroup that is cancelled while its connection opens is not sent', async () => {
  assert.equal(await cancelWhileConnecting(joinGroup as unknown as Api), ['CLOSED', 0]);
});

test('an EndTxn that is cancelled while its connection opens is still sent', async () => {
  assert.equal(await cancelWhileConnecting(endTxn as unknown as Api), ['NONE', 1]);
});

test('closing the session fails the queued requests', async () => {
  await startSlowSync();
  const codes = Array.from({ length: 100 }, () => requestEnd(60_000).catch(({ code }) => code));
  await session.close('client');
  assert.equal([...new Set(await Promise.all(codes))], ['CLOSED']);
});

test('surplus connections are reused within a second, and close when the client is quiet', async () => {
  const burst = () => connectionsOfBurst(fetch as unknown as Api, 10);
  const first = await burst();
  const countReused = async () => [...(await burst())].filter((each) => first.has(each)).length;
  for (let round = 0; round < 3; round++) {
    clock.advance(999);
    assert.is(await countReused(), 10);
  }
  const open = broker.sockets.size;
  clock.advance(1_000);
  await until('six connections are closed', () => broker.sockets.size <= open - 6);
  assert.is(await countReused(), 4);
});

test('a timeout closes the idle connections, so that the retry gets a new one', async () => {
  const request = () => session.requireLink(1).request(fetch, {}, { timeoutMs: 2_000 });
  await Promise.all([request(), request(), request()]);
  forgetConnections();
  assert.is((await failure(2_000, request())).code, 'BROKER_FAILED');
  await within(2_000, request());
});

test('a response that has arrived while the event loop was blocked is no timeout', async () => {
  const request = () => session.requireLink(1).request(fetch, {}, { timeoutMs: 9_000 });
  await request();
  broker.transmit = (socket, response) => {
    broker.transmit = (next, bytes) => next.write(bytes);
    socket.write(response);
    clock.lag(10_000);
    // After a block, the event loop runs its timers before it reads the sockets.
    setTimeout(() => clock.advance(0));
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
  };
  assert.is((await request()).responses.length, 1);
});

test('connecting to a server that never responds fails with its address, and without the password', async () => {
  broker.transmit = () => undefined;
  const error = await failure(
    10_000,
    openSession(checkSecurity({ sasl: { username: 'ada', password: 'hunter2' } })),
  );
  assert.is(error.code, 'BROKER_FAILED');
  assert.match(error.message, `127.0.0.1:${broker.port}`);
  assert.not.match(inspect(error, { depth: null }), 'hunter2');
});

const CALLS: Record<string, [timeoutMs: number, call: () => Promise<unknown>]> = {
  'a send': [3_000, () => client.producer({ deliveryTimeoutMs: 3_000 }).send('t', { value: 'v' })],
  'a send to a new topic': [DELIVERY_TIMEOUT_MS, () => client.producer().send('new', { value: 'v' })],
  'a read': [3_000, () => client.read('t', { ...FIRST, timeoutMs: 3_000 })],
  'a read by time': [7_000, () => client.read('t', { partition: 0, timestamp: 0, timeoutMs: 7_000 })],
  'a job': [DELIVERY_TIMEOUT_MS, () => client.queue('q').send('a')],
  'a list of topics': [DELIVERY_TIMEOUT_MS, () => client.admin.listTopics()],
  'a description of a group': [30_000, () => client.admin.describeGroup('g')],
};
for (const [name, [timeoutMs, call]] of Object.entries(CALLS))
  test(`${name} fails within its timeout if the server never responds, and names the address`, async () => {
    broker.transmit = () => undefined;
    const { message } = await failure(timeoutMs, call());
    assert.match(message, `127.0.0.1:${broker.port}`);
    assert.not.match(message, 'Start ');
  });

test('an error gives the time of all attempts, and the advertised address that does not respond', async () => {
  const silent = await FakeBroker.start();
  try {
    silent.transmit = () => undefined;
    const brokers = [{ nodeId: 1, host: '127.0.0.1', port: silent.port }];
    broker.serve(metadata, () => ({ brokers, topics: [broker.describe('t')] }));
    await session.metadata.refresh();
    for (const call of [
      () => new QueueLeader(session, 't').request(pollJobs, {}, clock.nowMs() + 13_000),
      () => client.read('t', { partition: 0, timestamp: 0, timeoutMs: 13_000 }),
    ]) {
      const { message } = await failure(13_000, call());
      assert.ok(Number(/(\d+) ms/.exec(message)?.[1]) >= 13_000, message);
      assert.match(message, `127.0.0.1:${silent.port}`);
    }
  } finally {
    await silent.close();
  }
});

test.run();
