// What happens if there is no broker, or something else, where a client connects.
import { createServer, type Socket } from 'node:net';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/index.ts';
import { metadata } from '../../../src/kafka/protocol/topics.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { FakeBroker } from '../../kafka/client/fake-broker.ts';

/** Runs a server that does something else with a connection than Kafka. */
async function withServer(
  serve: (socket: Socket) => void,
  run: (address: string) => Promise<void>,
): Promise<void> {
  const sockets: Socket[] = [];
  const server = createServer((socket) => {
    sockets.push(socket);
    socket.on('error', () => undefined);
    serve(socket);
  });
  await new Promise<void>((resolve) => {
    server.listen(0, '127.0.0.1', resolve);
  });
  try {
    await run(`127.0.0.1:${(server.address() as { port: number }).port}`);
  } finally {
    server.close();
    for (const socket of sockets) socket.destroy();
  }
}

const otherServers: Readonly<Record<string, readonly [response: string | Uint8Array, reason: RegExp]>> = {
  'an HTTP server': ['HTTP/1.1 400 Bad Request\r\n\r\n', /HTTP/],
  'a port that wants TLS': [Uint8Array.of(0x15, 3, 3, 0, 2, 2, 40), /TLS/],
  'another server': ['SSH-2.0-OpenSSH_9.6\r\n', /does not speak/],
  'a server that closes the connection': ['', /closed/],
};

for (const [what, [response, reason]] of Object.entries(otherServers)) {
  test(`${what} is not taken for a broker`, () =>
    withServer(
      (socket) => socket.end(response),
      async (address) => {
        const error = await assertRejected(connect({ brokers: [address] }), 'BROKER_FAILED', reason);
        assert.ok(error.message.includes(address), error.message);
      },
    ));
}

test('if no address can be reached, the error names all of them', async () => {
  let closed = '';
  await withServer(
    () => undefined,
    async (address) => {
      closed = address;
    },
  );
  const brokers = [closed, 'no.such.host.invalid:9092'];
  const error = await assertRejected(connect({ brokers }), 'BROKER_FAILED');
  for (const address of brokers) assert.ok(error.message.includes(address), error.message);
});

test('one address that works is enough', async () => {
  const broker = await FakeBroker.start();
  const client = await connect({ brokers: ['', '127.0.0.1:1', `127.0.0.1:${broker.port}`] });
  assert.equal(await client.admin.listTopics(), []);
  await client.close();
  await broker.close();
});

test('a broker that is too old is rejected with the version that is needed', async () => {
  const broker = await FakeBroker.start();
  broker.serve(metadata, () => ({}), 5);
  await assertRejected(connect({ brokers: [`127.0.0.1:${broker.port}`] }), 'UNSUPPORTED', /version 10/);
  await broker.close();
});

test('a queue cannot be opened on a server that is not Tidemark', async () => {
  const broker = await FakeBroker.start();
  const client = await connect({ brokers: [`127.0.0.1:${broker.port}`] });
  const open = async (): Promise<unknown> => client.queue('emails');
  await assertRejected(open(), 'UNSUPPORTED', /Tidemark/);
  await client.close();
  await broker.close();
});

test('wrong addresses and options are rejected', async () => {
  for (const brokers of [[], [''], 'localhost:9092', ['a b'], [5], ['host:99999'], ['host:0'], undefined])
    await assertRejected(connect({ brokers } as never), 'INVALID_ARGUMENT', /127\.0\.0\.1:9092/);
  await assertRejected(connect({ brokers: ['h'], rock: 'a' } as never), 'INVALID_ARGUMENT', /rack/);
  await assertRejected(connect({ brokers: ['h'], deliveryTimeoutMs: 0 }), 'INVALID_ARGUMENT');
});

test.run();
