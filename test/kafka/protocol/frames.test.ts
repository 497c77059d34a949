import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { FrameError, FrameSplitter } from '../../../src/kafka/protocol/frames.ts';
import * as fc from '../../tools/fast-check.ts';

const MAX_BYTES = 1_000;

function framed(body: Uint8Array): Buffer {
  const length = Buffer.alloc(4);
  length.writeInt32BE(body.length);
  return Buffer.concat([length, body]);
}

/** Pushes pieces of one stream, and returns the frames. */
function framesOf(pieces: readonly Buffer[], maxBytes = MAX_BYTES): Buffer[] {
  const frames: Buffer[] = [];
  const reader = new FrameSplitter(maxBytes, (frame) => frames.push(frame));
  for (const piece of pieces) reader.push(piece);
  return frames;
}

function rejectionOf(...pieces: Buffer[]): FrameError {
  let rejection: unknown;
  try {
    framesOf(pieces);
  } catch (error) {
    rejection = error;
  }
  assert.instance(rejection, FrameError);
  return rejection as FrameError;
}

test('frames are the same however the stream is split', () => {
  const body = fc.uint8Array({ minLength: 8, maxLength: 60 });
  const splits = fc.array(fc.nat(400), { maxLength: 12 });
  fc.assert(
    fc.property(fc.array(body, { maxLength: 6 }), splits, (bodies, at) => {
      const stream = Buffer.concat(bodies.map(framed));
      const edges = [0, ...at.filter((each) => each < stream.length), stream.length].sort((a, b) => a - b);
      const pieces = edges.slice(1).map((edge, n) => Buffer.from(stream.subarray(edges[n], edge)));
      const found = framesOf(pieces);
      assert.equal(
        found.map((frame) => frame.toString('hex')),
        bodies.map((each) => Buffer.from(each).toString('hex')),
      );
    }),
  );
});

test('with buffers, the frames stay when the memory of the stream is used again', () => {
  const bodies = [10, 300, 20, 900].map((length) => Buffer.alloc(length, length));
  const stream = Buffer.concat(bodies.map(framed));
  const given = new Set<Buffer>();
  const buffers = {
    acquire: (bytes: number) => Buffer.alloc(bytes),
    release: (buffer: Buffer) => given.add(buffer.fill(0)),
  };
  const frames: Buffer[] = [];
  const reader = new FrameSplitter(MAX_BYTES, (frame) => frames.push(frame), 8, buffers);
  const memory = Buffer.alloc(100);
  for (let at = 0; at < stream.length; at += memory.length)
    reader.push(memory.subarray(0, stream.copy(memory, 0, at, at + memory.length)));
  assert.equal(frames, bodies);
  assert.ok(given.size > 0, 'a buffer that has become too small is given back');
});

test('a claimed length allocates nothing', () => {
  const largest = 100_000_000;
  const reader = new FrameSplitter(largest, () => undefined);
  const head = Buffer.alloc(100);
  head.writeInt32BE(largest);
  reader.push(head);
  assert.ok(reader.bufferedBytes <= 4 * head.length, `${reader.bufferedBytes} bytes`);
  reader.push(Buffer.alloc(10_000));
  assert.ok(reader.bufferedBytes <= 4 * 10_100, `${reader.bufferedBytes} bytes`);
});

test('a frame without a reservation takes only the bytes that have arrived', () => {
  const buffers = {
    acquire: Buffer.alloc,
    release: () => undefined,
    reserve: (length: number) => length < 900,
  };
  const reader = new FrameSplitter(MAX_BYTES, () => undefined, 8, buffers);
  reader.push(framed(Buffer.alloc(900)).subarray(0, 100));
  assert.equal([reader.bufferedBytes, reader.missingBytes], [100, 804]);
});

test('lengths that no request can have are rejected', () => {
  for (const length of [-1, 0, 7, MAX_BYTES + 1, 0x7fffffff]) {
    const head = Buffer.alloc(4);
    head.writeInt32BE(length);
    assert.is(rejectionOf(head).speaks, 'unknown');
    // The same, a byte at a time.
    assert.is(rejectionOf(...Array.from(head, (byte) => Buffer.of(byte))).speaks, 'unknown');
  }
});

test('HTTP and TLS are recognised', () => {
  for (const method of ['GET / HTTP/1.1', 'POST /topics HTTP/1.1', 'PRI * HTTP/2.0', 'HEAD / HTTP/1.0'])
    assert.is(rejectionOf(Buffer.from(method)).speaks, 'HTTP');
  for (const version of [1, 3]) assert.is(rejectionOf(Buffer.of(22, 3, version, 2, 0, 1)).speaks, 'TLS');
});

test('the frames before a rejection are taken', () => {
  const taken: number[] = [];
  const reader = new FrameSplitter(MAX_BYTES, ({ length }) => taken.push(length));
  assert.throws(() => reader.push(Buffer.concat([framed(Buffer.alloc(9)), Buffer.alloc(4)])));
  assert.equal(taken, [9]);
});

test.run();
