import { once } from 'node:events';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_UNRESERVED_BYTES } from '../../../src/engine/common/limits.ts';
import { listenOnTcp } from '../../../src/engine/platform/tcp-server.ts';

const HOST = '127.0.0.1';

test('an address that is in use is an error', async () => {
  const { server } = await listenOnTcp(HOST, 0, () => undefined);
  const { port } = server.address() as AddressInfo;
  let code: unknown;
  await listenOnTcp(HOST, port, () => undefined).catch((error) => {
    code = error.code;
  });
  assert.is(code, 'EADDRINUSE');
  server.close();
});

test('a connection that cannot be accepted does not end the thread', async () => {
  const { server } = await listenOnTcp(HOST, 0, () => undefined);
  // As Node.js reports that the process has no file descriptors left.
  assert.is(server.emit('error', new Error('accept EMFILE')), true);
  server.close();
});

test('bytes arrive in order at each of several connections, also after a pause', async () => {
  const received = new Map<number, Buffer[]>();
  const { server } = await listenOnTcp(HOST, 0, (socket) => {
    const parts: Buffer[] = [];
    received.set(socket.remotePort as number, parts);
    // The memory of an event is used for the next one.
    socket.on('data', (bytes) => {
      parts.push(Buffer.from(bytes));
      socket.pause();
      setImmediate(() => socket.resume());
    });
    socket.on('end', () => socket.end('thanks'));
  });
  const { port } = server.address() as AddressInfo;
  const sent = await Promise.all(
    [1, 2, 3].map(async (fill) => {
      const client = connect(port, HOST);
      const bytes = Buffer.alloc(2_000_000, fill);
      bytes.writeInt32BE(fill, bytes.length - 4);
      client.end(bytes);
      const [response] = await once(client, 'data');
      assert.is(`${response}`, 'thanks');
      return { from: client.localPort as number, bytes };
    }),
  );
  for (const { from, bytes } of sent) assert.ok(Buffer.concat(received.get(from) ?? []).equals(bytes));
  server.close();
});

test('a socket is read no further than its reader has memory for', async () => {
  const reservedBytes = 1_000;
  const reads: number[] = [];
  const accept = (socket: Socket) => socket.on('data', ({ length }) => reads.push(length));
  const { server } = await listenOnTcp(HOST, 0, accept, { reservedBytesOf: () => reservedBytes });
  const client = connect((server.address() as AddressInfo).port, HOST).resume();
  await once(client.end(Buffer.alloc(4_000_000)), 'close');
  assert.ok(reads[0] <= MAX_UNRESERVED_BYTES);
  assert.is(Math.max(...reads), reservedBytes + MAX_UNRESERVED_BYTES);
  server.close();
});

test.run();
