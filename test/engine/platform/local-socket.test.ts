// What happens if Node.js no longer has the internals that DECISIONS.md lists for sockets.
import { once } from 'node:events';
import net, { type AddressInfo, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { refusalOf, UnrefWriter } from '../../../src/engine/platform/local-socket.ts';
import { readingInto } from '../../../src/engine/platform/tcp-server.ts';

async function withConnection(body: (accepted: Socket, client: Socket) => Promise<void>): Promise<void> {
  const server = net.createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const client = net.connect((server.address() as AddressInfo).port, '127.0.0.1');
  const [accepted] = await once(server, 'connection');
  try {
    await body(accepted, client);
  } finally {
    client.destroy();
    accepted.destroy();
    server.close();
  }
}

function hideInHandle(socket: Socket, property: string): void {
  Object.defineProperty(Reflect.get(socket, '_handle'), property, { value: undefined });
}

async function assertNormalReads(socket: Socket, accepted: Socket, client: Socket): Promise<void> {
  assert.ok(socket === accepted);
  client.write('hello');
  assert.is(`${await once(socket, 'data')}`, 'hello');
}

test('a socket whose handle cannot use a shared buffer is read normally', () =>
  withConnection((accepted, client) => {
    hideInHandle(accepted, 'useUserBuffer');
    return assertNormalReads(readingInto(Buffer.alloc(16), accepted), accepted, client);
  }));

test('a socket whose handle cannot be moved is read normally', () =>
  withConnection((accepted, client) => {
    const { Socket } = net;
    net.Socket = new Proxy(Socket, { construct: () => new Socket() });
    try {
      return assertNormalReads(readingInto(Buffer.alloc(16), accepted), accepted, client);
    } finally {
      net.Socket = Socket;
    }
  }));

test('a socket whose handle has no descriptor is written normally', () =>
  withConnection(async (accepted, client) => {
    hideInHandle(accepted, 'fd');
    new UnrefWriter(accepted).write('hello');
    accepted.end();
    assert.is(await text(client), 'hello');
  }));

test('a socket whose descriptor node:fs cannot use, as on Deno, is written normally', () =>
  withConnection(async (accepted, client) => {
    Object.defineProperty(Reflect.get(accepted, '_handle'), 'fd', { value: 2 ** 30 });
    new UnrefWriter(accepted).write('hello');
    accepted.end();
    assert.is(await text(client), 'hello');
  }));

test('a connection that is reset does not show that the socket cannot be reached', () => {
  assert.is(refusalOf('socket', Object.assign(new Error(), { code: 'ECONNRESET' })), 'refused');
});

test.run();
