import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { inTime } from '../../../src/engine/client/host-watch.ts';
import { BrokerLink } from '../../../src/engine/client/local/broker-link.ts';
import { LocalSession } from '../../../src/engine/client/local/local-session.ts';
import type { ClientMetadata } from '../../../src/engine/client/session.ts';
import { yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import { SocketPipe } from '../../../src/engine/shared/socket-pipe.ts';
import { apiVersions } from '../../../src/kafka/protocol/cluster.ts';
import { withBrokers } from '../broker/broker-fixtures.ts';
import { FakeClock, fakePlatform } from '../coordinator/environment-fixtures.ts';
import { assertRejected } from './error-assertions.ts';

test('a held session sleeps until a request times out, even one that was sent while it slept', () =>
  withBrokers({ count: 1 }, async (brokers) => {
    const clock = new FakeClock();
    const session = new LocalSession({} as ClientMetadata, 1_000, undefined, fakePlatform(clock));
    let ticks = 0;
    session.listen({ tick: () => void ticks++, topicsChanged: () => undefined, ended: () => undefined });
    const link = brokers.connect(1, 1);
    session.addLink(link, null);
    session.hold();
    try {
      clock.advance(60_000);
      assert.is(ticks, 1);
      // The link's clock stands at 0, so its timeouts are points in time. The broker never runs.
      const response = link.request(apiVersions, {}, { timeoutMs: clock.nowMs() + 30_000 });
      clock.advance(30_000);
      assert.is(ticks, 2);
      clock.advance(1);
      await assertRejected(response, 'REQUEST_TIMED_OUT');
      assert.is(ticks, 3);
    } finally {
      await session.close('client');
    }
  }));

test('a request does not time out if its response has arrived, but is still unread', () =>
  withBrokers({ count: 1 }, async (brokers) => {
    const clock = new FakeClock();
    const session = new LocalSession({} as ClientMetadata, 1_000, undefined, fakePlatform(clock));
    const link = brokers.connect(1, 1);
    session.addLink(link, null);
    session.hold();
    try {
      const outcome = new Promise((resolve) => {
        const request = {
          partitionId: 0,
          timestamp: 0,
          epoch: -1,
          isolation: 'read_committed',
          fromAnyReplica: false,
          timeoutMs: 1_000,
        } as const;
        link.offsetForTime(
          request,
          () => resolve('response'),
          ({ code }) => resolve(code),
        );
      });
      // As with a socket, the link sees the response only after the event loop has run.
      clock.yieldToEventLoop = () => brokers.settle();
      clock.advance(10_000);
      assert.is(await outcome, 'response');
    } finally {
      await session.close('client');
    }
  }));

test('over a socket, a request does not time out while a response is arriving, but does once that stalls', async () => {
  const ignore = (): void => undefined;
  const clock = Object.assign(new FakeClock(), { yieldToEventLoop: async () => undefined });
  const session = new LocalSession({} as ClientMetadata, 1_000, undefined, fakePlatform(clock));
  const socket = Object.assign(new EventEmitter(), { bytesRead: 0, destroy: ignore });
  const pipe = new SocketPipe(socket as unknown as Socket, { onChange: ignore, onClose: ignore });
  const link = new BrokerLink(1, pipe, { crc32c: () => 0 }, () => clock.nowMs());
  session.addLink(link, null);
  session.hold();
  const codes: string[] = [];
  link.request(apiVersions, {}, { timeoutMs: 1_000 }).catch(({ code }) => codes.push(code));
  try {
    for (const bytes of [1, 1, 1, 0]) {
      assert.equal(codes, []);
      socket.bytesRead += bytes;
      socket.emit('data', Buffer.alloc(bytes));
      clock.advance(10_000);
      await yieldToEventLoop();
    }
    assert.equal(codes, ['REQUEST_TIMED_OUT']);
  } finally {
    await session.close('client');
  }
});

test("the time limit of a whole call also waits for the event loop to read the host's response", async () => {
  const clock = Object.assign(new FakeClock(), { yieldToEventLoop });
  const watch = { host: { error: () => new Error('timed out') } };
  const call = inTime(
    { clock, watch } as never,
    yieldToEventLoop().then(() => 'response'),
    1_000,
  );
  clock.advance(40_000);
  assert.is(await call, 'response');
});

test.run();
