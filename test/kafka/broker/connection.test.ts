// One connection whose requests the test receives and responds to, over a real socket.
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { MetadataCache } from '../../../src/engine/broker/api/log-services.ts';
import { MAX_UNRESERVED_BYTES } from '../../../src/engine/common/limits.ts';
import { yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import { heartbeat } from '../../../src/groups/protocol/groups.ts';
import type { Login } from '../../../src/kafka/broker/api/login.ts';
import { BufferPool } from '../../../src/kafka/broker/buffer-pool.ts';
import { Connection, type ConnectionOwner } from '../../../src/kafka/broker/connection.ts';
import { RequestBudget } from '../../../src/kafka/broker/request-budget.ts';
import {
  CONNECTION_BUFFER_BYTES,
  MAX_IN_FLIGHT_REQUESTS,
  MAX_POOLED_BUFFER_BYTES,
} from '../../../src/kafka/limits.ts';
import { produce } from '../../../src/kafka/protocol/records.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';
import { until } from '../../threads/fixtures.ts';
import { encodeRequest, WireClient } from '../../threads/wire-client.ts';

/** What a socket reads at once, and what systems buffer between two of them, are not the connection's. */
const SLACK_BYTES = 1 << 20;
const LARGE_BYTES = 1 << 20;
/** More than systems buffer between two sockets. */
const HUGE_BYTES = 32 << 20;
const BUDGET_BYTES = 16 << 20;

interface Served {
  readonly client: WireClient;
  readonly connection: Connection;
  /** The connection's end of the socket. */
  readonly socket: Socket;
  readonly budget: RequestBudget;
  /** How much the owner believes to be held. */
  bufferedBytes: number;
  isClosed: boolean;
  /** Timers that were not cancelled. They never fire, unless they have no delay. */
  timers: number;
  /** How often the connection has waited for a timer with its socket paused. */
  yields: number;
}

async function withConnection(run: (served: Served) => Promise<void>): Promise<void> {
  const server = createServer();
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const accepted = once(server, 'connection');
  const client = await WireClient.connect(`127.0.0.1:${(server.address() as AddressInfo).port}`);
  const [socket] = await accepted;
  const state = { bufferedBytes: 0, isClosed: false, timers: 0, yields: 0 };
  const budget = new RequestBudget(BUDGET_BYTES, new FakeClock());
  const owner: ConnectionOwner = {
    cluster: {} as MetadataCache,
    buffers: new BufferPool(),
    budget,
    sessions: { created: 0, partitions: 0, topics: 0, waiting: 0 },
    onStalled: () => undefined,
    onRequests: () => undefined,
    onResponses: () => undefined,
    onBufferChange: (deltaBytes) => {
      state.bufferedBytes += deltaBytes;
    },
    onFrameError: () => undefined,
    onClose: () => {
      state.isClosed = true;
    },
    schedule: (delayMs, callback) => {
      if (socket.isPaused()) state.yields++;
      if (delayMs === 0) setImmediate(callback);
      else state.timers++;
      return () => state.timers--;
    },
  };
  const connection = new Connection(socket, owner);
  try {
    await run(Object.assign(state, { client, connection, socket, budget }));
  } finally {
    await client.close();
    server.close();
  }
}

function request(api: Api, correlationId: number, fill = 0): Buffer {
  const topicData = [{ name: 't'.repeat(fill) }];
  return encodeRequest(api, 0, api === (produce as Api) ? { topicData } : { groupId: 'g' }, correlationId);
}

/** Takes a request as soon as it is there. */
async function take({ connection }: Served): Promise<Buffer> {
  let taken: Buffer | undefined;
  await until('there is a request', () => {
    taken = connection.nextRequest();
    return taken !== undefined;
  });
  return taken as Buffer;
}

/** Whether the connection has stopped reading, although more has arrived. */
function isBlocked({ socket }: Served): boolean {
  return socket.isPaused() && socket.readableLength > 0;
}

/** A response with nothing but the correlation id, and zeros. */
function responseTo(request: Buffer, bytes = 8): Buffer[] {
  const response = Buffer.alloc(bytes);
  response.writeInt32BE(bytes - 4);
  request.copy(response, 4, 4, 8);
  return [response];
}

test('a request waits for the response to the one before', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    client.socket.write(Buffer.concat([request(heartbeat, 1), request(produce, 2), request(heartbeat, 3)]));
    for (const correlationId of [1, 2, 3]) {
      const taken = await take(served);
      assert.is(taken.readInt32BE(4), correlationId);
      const respond = connection.reserveResponse();
      assert.is(connection.nextRequest(), undefined);
      respond(responseTo(taken));
      connection.flush();
    }
    await until('all get responses', () => client.responded.length === 3);
  }));

test('produce requests are served side by side, and get their responses in order', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    client.socket.write(Buffer.concat([request(produce, 1), request(produce, 2), request(produce, 3)]));
    const responses: (() => void)[] = [];
    for (const _ of [1, 2, 3]) {
      const taken = await take(served);
      const respond = connection.reserveResponse();
      responses.push(() => respond(responseTo(taken)));
    }
    responses[2]();
    responses[1]();
    connection.flush();
    assert.is(served.socket.bytesWritten, 0);
    responses[0]();
    connection.flush();
    await until('all get responses', () => client.responded.length === 3);
    assert.equal(client.responded, [1, 2, 3]);
  }));

test('nothing more is read while too many requests wait, and none is lost', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    const count = 400;
    for (let n = 1; n <= count; n++) client.socket.write(request(produce, n, 30_000));
    await until(
      'the client has to wait',
      () => served.bufferedBytes >= CONNECTION_BUFFER_BYTES && isBlocked(served),
    );
    assert.ok(
      served.bufferedBytes < CONNECTION_BUFFER_BYTES + SLACK_BYTES,
      `${served.bufferedBytes} bytes are held`,
    );
    assert.ok(client.socket.writableLength > 0);
    for (let n = 1; n <= count; n++) {
      const taken = await take(served);
      assert.is(taken.readInt32BE(4), n);
      connection.reserveResponse()([]);
      connection.flush();
    }
    assert.is(served.bufferedBytes, 0);
  }));

test('less waits for a client that has not logged in, and nothing once it has left', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    const login: { user: string | undefined } = { user: undefined };
    connection.expectLogin(login as Login, 60_000);
    const count = 100;
    for (let n = 1; n <= count; n++) client.socket.write(request(produce, n, 30_000));
    await until('the client has to wait', () => isBlocked(served));
    assert.ok(served.bufferedBytes < CONNECTION_BUFFER_BYTES / 2, `${served.bufferedBytes} bytes are held`);
    login.user = 'alice';
    for (let n = 1; n <= count; n++) {
      assert.is((await take(served)).readInt32BE(4), n);
      connection.reserveResponse()([]);
      connection.flush();
    }
    assert.is(served.timers, 1);
    await client.close();
    await until('it is closed', () => served.isClosed);
    assert.is(served.timers, 0);
  }));

test('a client that does not read its responses gets no more requests served', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    client.socket.pause();
    const count = 100;
    for (let n = 1; n <= count; n++) client.socket.write(request(heartbeat, n));
    await until('all requests have arrived', () => served.socket.bytesRead === client.socket.bytesWritten);
    let responded = 0;
    for (let taken = connection.nextRequest(); taken !== undefined; taken = connection.nextRequest()) {
      responded++;
      connection.reserveResponse()(responseTo(taken, LARGE_BYTES));
      connection.flush();
      await yieldToEventLoop();
    }
    assert.ok(responded < count / 2, `${responded} requests were served`);
    assert.ok(served.bufferedBytes < CONNECTION_BUFFER_BYTES + LARGE_BYTES + SLACK_BYTES);
    client.socket.resume();
    await until('the responses have arrived', () => client.responded.length === responded);
    assert.is((await take(served)).readInt32BE(4), responded + 1);
  }));

test('a client has a limited number of requests in flight', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    const all = Array.from({ length: MAX_IN_FLIGHT_REQUESTS + 1 }, (_, n) => request(produce, n));
    client.socket.write(Buffer.concat(all));
    const responses: ((pieces: readonly Buffer[]) => void)[] = [];
    for (let n = 0; n < MAX_IN_FLIGHT_REQUESTS; n++) {
      await take(served);
      responses.push(connection.reserveResponse());
    }
    assert.is(connection.nextRequest(), undefined);
    responses[0]([]);
    connection.flush();
    assert.is((await take(served)).readInt32BE(4), MAX_IN_FLIGHT_REQUESTS);
  }));

test('the memory of a response is used again only after it is sent', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    const parts: Buffer[] = [];
    client.socket.removeAllListeners('data').pause();
    client.socket.write(Buffer.concat([1, 2, 3, 4].map((n) => request(produce, n))));
    const responses: ReturnType<Connection['reserveResponse']>[] = [];
    for (let n = 1; n <= 4; n++) {
      await take(served);
      responses.push(connection.reserveResponse());
    }
    const used = new Set<ArrayBufferLike>();
    for (const [n, respond] of responses.entries()) {
      const records = connection.bufferFor(MAX_POOLED_BUFFER_BYTES).fill(n);
      assert.not(used.has(records.buffer));
      used.add(records.buffer);
      respond([Buffer.alloc(4), records]);
      connection.flush();
    }
    client.socket.on('data', (bytes) => parts.push(bytes)).resume();
    await until('all has arrived', () => client.socket.bytesRead === 4 * (MAX_POOLED_BUFFER_BYTES + 4));
    const all = Buffer.concat(parts);
    for (const n of responses.keys()) {
      const end = (n + 1) * (MAX_POOLED_BUFFER_BYTES + 4);
      const expected = Buffer.alloc(MAX_POOLED_BUFFER_BYTES, n);
      assert.ok(all.subarray(end - MAX_POOLED_BUFFER_BYTES, end).equals(expected), `response ${n}`);
    }
    assert.ok(used.has(connection.bufferFor(MAX_POOLED_BUFFER_BYTES).buffer));
  }));

test('long polls end with their connection', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    let cancelled = 0;
    connection.waits.add(() => cancelled++);
    await client.close();
    await until('it is closed', () => served.isClosed);
    assert.is(cancelled, 1);
  }));

test('records that arrived before the client closed are still taken, even behind a long poll', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    client.socket.write(request(heartbeat, 1));
    await take(served);
    connection.reserveResponse();
    client.socket.end(Buffer.concat([request(produce, 2), request(heartbeat, 3)]));
    await until('it is closed', () => served.isClosed);
    assert.is(connection.nextRequest()?.readInt32BE(4), 2);
    connection.reserveResponse()([]);
    assert.is(connection.nextRequest(), undefined);
    connection.flush();
    assert.is(served.bufferedBytes, 0);
  }));

test('completed responses are sent before the connection ends', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    client.socket.write(request(heartbeat, 1));
    const taken = await take(served);
    connection.reserveResponse()(responseTo(taken));
    connection.end();
    await client.ended;
    assert.equal(client.responded, [1]);
  }));

test('a response that comes too late for its connection does not discard those before it', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    client.socket.pause();
    client.socket.write(Buffer.concat([request(produce, 1), request(produce, 2)]));
    const [first, second] = [await take(served), await take(served)];
    const [respondFirst, respondSecond] = [connection.reserveResponse(), connection.reserveResponse()];
    respondFirst(responseTo(first, HUGE_BYTES));
    connection.end();
    respondSecond(responseTo(second));
    connection.flush();
    client.socket.removeAllListeners('data').resume();
    await client.ended;
    assert.is(client.socket.bytesRead, HUGE_BYTES);
  }));

test('records count even if their client never took the responses before them', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    client.socket.pause();
    client.socket.write(request(heartbeat, 1));
    const first = await take(served);
    connection.reserveResponse()(responseTo(first, HUGE_BYTES));
    connection.flush();
    const { bufferedBytes } = served;
    client.socket.write(request(produce, 2));
    await until('the next request is there', () => served.bufferedBytes > bufferedBytes);
    assert.is(connection.nextRequest(), undefined);
    await client.close();
    await until('it is closed', () => served.isClosed);
    assert.is(connection.nextRequest()?.readInt32BE(4), 2);
    connection.reserveResponse()([]);
    connection.flush();
    assert.is(served.bufferedBytes, 0);
  }));

test('a large request is read in slices, between which other sockets are read', () =>
  withConnection(async (served) => {
    const partitionData = [{ index: 0, records: Buffer.alloc(8 * LARGE_BYTES) }];
    const request = encodeRequest(produce, 9, { acks: 1, topicData: [{ name: 't', partitionData }] });
    served.client.socket.write(request);
    await until('it has arrived', () => served.connection.nextRequest()?.length === request.length - 4);
    assert.ok(served.yields >= 8, `${served.yields} slices`);
  }));

/** A request that needs a reservation. */
function largeRequest(api: Api): Buffer {
  const bytes = Buffer.alloc(4 * MAX_UNRESERVED_BYTES);
  request(api, 1).copy(bytes);
  bytes.writeInt32BE(bytes.length - 4);
  return bytes;
}

/** Reserves all memory for another client, until the returned function is called. */
function exhaust({ budget }: Served): () => void {
  const ignore = (): void => undefined;
  const state = { principal: 'User:other', clientHost: '/1', progressBytes: 0, isWaitingForBroker: true };
  const reservation = budget.reserve({ ...state, onGranted: ignore, onStalled: ignore }, BUDGET_BYTES);
  return () => budget.release(reservation);
}

const allRead = ({ socket, client }: Served): Promise<void> =>
  until('all has been read', () => socket.bytesRead === client.socket.bytesWritten);

test('without memory, small requests are served, and a large one is not read until there is some', () =>
  withConnection(async (served) => {
    const { client, socket, budget } = served;
    const release = exhaust(served);
    const large = largeRequest(produce);
    client.socket.write(Buffer.concat([request(heartbeat, 1), large]));
    await until('the large request waits', () => isBlocked(served));
    await take(served);
    assert.ok(socket.isPaused());
    release();
    assert.ok((await take(served)).equals(large.subarray(4)));
    assert.is(budget.utilization, 0);
  }));

for (const [what, bytes] of [
  ['incomplete', largeRequest(produce).subarray(0, -1)],
  ['complete', largeRequest(heartbeat)],
] as const)
  for (const how of ['the client leaves', 'the broker ends the connection'])
    test(`the memory of a request that is ${what} is released when ${how}`, () =>
      withConnection(async (served) => {
        served.client.socket.write(bytes);
        await allRead(served);
        assert.ok(served.budget.utilization > 0);
        if (how === 'the client leaves') await served.client.close();
        else served.connection.end();
        await until('it is closed', () => served.isClosed);
        assert.equal([served.budget.utilization, served.bufferedBytes], [0, 0]);
      }));

test('a connection that is closed while it waits for memory reserves none later', () =>
  withConnection(async (served) => {
    const release = exhaust(served);
    served.client.socket.write(largeRequest(produce));
    await until('the request waits', () => isBlocked(served));
    served.connection.onStalled();
    await until('it is closed', () => served.isClosed);
    release();
    assert.is(served.budget.utilization, 0);
  }));

test('responses behind a cancelled long poll hold neither memory nor the last records of their client', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    client.socket.write(request(heartbeat, 1));
    await take(served);
    connection.reserveResponse();
    client.socket.end(Buffer.concat([request(produce, 2), largeRequest(produce)]));
    await until('it is closed', () => served.isClosed);
    connection.reserveResponse()(responseTo(await take(served), CONNECTION_BUFFER_BYTES));
    assert.ok(connection.nextRequest());
    assert.equal([served.budget.utilization, served.bufferedBytes], [0, 0]);
  }));

test('a request waits for the broker behind records, but not behind a long poll or unread responses', () =>
  withConnection(async (served) => {
    const { client, connection } = served;
    client.socket.pause();
    assert.is(connection.isWaitingForBroker, false);
    client.socket.write(Buffer.concat([request(heartbeat, 1), request(produce, 2), request(heartbeat, 3)]));
    await allRead(served);
    assert.is(connection.isWaitingForBroker, true);
    await take(served);
    const endLongPoll = connection.reserveResponse();
    assert.is(connection.isWaitingForBroker, false);
    endLongPoll([]);
    const records = await take(served);
    const acknowledge = connection.reserveResponse();
    assert.is(connection.isWaitingForBroker, true);
    acknowledge(responseTo(records, HUGE_BYTES));
    assert.is(connection.isWaitingForBroker, false);
  }));

test.run();
