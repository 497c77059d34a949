import { once } from 'node:events';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { Duplex } from 'node:stream';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CorruptFrameError } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { connectTo, listenAt } from '../../../src/engine/platform/local-socket.ts';
import { SocketPipe } from '../../../src/engine/shared/socket-pipe.ts';
import { until } from '../../threads/fixtures.ts';
import { withDirectory } from '../data-directory/directory-fixtures.ts';
import { seededRandom } from '../log/seeded-random.ts';

const ignore = (): void => undefined;

function withSockets(run: (one: Socket, other: Socket) => Promise<void>): Promise<void> {
  return withDirectory(async (root) => {
    const path = join(root, 'socket');
    let accepted: Socket | undefined;
    const server = await listenAt(path, (socket) => {
      accepted = socket;
    });
    const socket = connectTo(path);
    await until('the server has accepted', () => accepted !== undefined);
    await run(socket, accepted as Socket).finally(() => {
      socket.destroy();
      server.close();
    });
  });
}

test('frames of any length arrive whole and in order, and a reader that waits holds up the writer', () =>
  withSockets(async (one, other) => {
    const random = seededRandom(1);
    const lengths = Array.from({ length: 400 }, (_, n) => random(n % 20 === 0 ? 2 << 20 : 5_000));
    let written = 0;
    // The writer goes on only when the pipe says that there is capacity.
    const write = (): void => {
      for (; written < lengths.length; written++) {
        const at = writer.reserve(lengths[written], written);
        if (at === -1) break;
        writer.outgoing.bytes.fill(written, at, at + lengths[written]);
        writer.commit();
      }
      writer.flush();
    };
    const writer = new SocketPipe(one, { onChange: write, onClose: ignore });
    const reader = new SocketPipe(other, { onChange: ignore, onClose: ignore });
    write();
    await until('both sockets are full', () => other.isPaused() && one.writableLength > 0);
    assert.ok(written < lengths.length);
    let read = 0;
    await until('all frames have arrived', () => {
      for (let left = 1 + random(30); left > 0 && reader.next(); left--, read++) {
        const { kind, offset, length, incoming } = reader;
        assert.equal([kind, length, offset % 16], [read, lengths[read], 0]);
        assert.ok(incoming.bytes.subarray(offset, offset + length).equals(Buffer.alloc(length, read)));
      }
      reader.release();
      return read === lengths.length;
    });
  }));

test('frames can be read after their socket has closed, up to one with an impossible length', () =>
  withSockets(async (one, other) => {
    const reader = new SocketPipe(other.ref(), { onChange: ignore, onClose: ignore });
    new SocketPipe(one, { onChange: ignore, onClose: ignore }).greet('hello');
    one.end(Buffer.alloc(16, 0x7f));
    await once(other, 'close');
    assert.is(reader.readGreeting(), 'hello');
    assert.throws(
      () => reader.next(),
      (error: unknown) => error instanceof CorruptFrameError,
    );
  }));

test('frames stay intact in a socket that reports writes as done before it is connected', () => {
  // The sockets of msw and nock do this.
  const kept: Buffer[] = [];
  const socket = new Duplex({
    read: ignore,
    write(bytes, _, done) {
      kept.push(bytes);
      done();
    },
  });
  const pipe = new SocketPipe(socket as Socket, { onChange: ignore, onClose: ignore });
  for (const text of ['first', 'other']) pipe.greet(text);
  assert.equal(
    kept.map((frame) => frame.toString('utf8', 16, 21)),
    ['first', 'other'],
  );

  socket.emit('data', Buffer.alloc(1));
  pipe.greet('third');
  assert.ok(kept[2].buffer === pipe.outgoing.bytes.buffer, 'a connected pipe copies nothing');
});

test.run();
