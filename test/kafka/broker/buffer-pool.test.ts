import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BufferPool } from '../../../src/kafka/broker/buffer-pool.ts';
import { BUFFER_POOL_BYTES, MAX_POOLED_BUFFER_BYTES } from '../../../src/kafka/limits.ts';

test('a buffer is used again once it was given back', () => {
  const buffers = new BufferPool();
  const first = buffers.acquire(100_000);
  assert.is(first.length, 100_000);
  assert.not(buffers.acquire(100_000).buffer === first.buffer);
  buffers.release(first.subarray(10, 20));
  // One that is given back twice would soon be used twice.
  buffers.release(first);
  const again = [buffers.acquire(120_000), buffers.acquire(120_000)];
  assert.is(again[0].buffer, first.buffer);
  assert.not(again[1].buffer === first.buffer);
});

test('memory from elsewhere is not taken', () => {
  const buffers = new BufferPool();
  const tooSmall = buffers.acquire(100);
  const tooLarge = buffers.acquire(MAX_POOLED_BUFFER_BYTES + 1);
  for (const other of [Buffer.alloc(1 << 20), tooSmall, tooLarge]) assert.not(buffers.owns(other));
  const other = Buffer.alloc(1 << 20);
  buffers.release(other);
  assert.not(buffers.acquire(1 << 20).buffer === other.buffer);
});

test('only so many bytes are kept', () => {
  const buffers = new BufferPool();
  const count = BUFFER_POOL_BYTES / MAX_POOLED_BUFFER_BYTES;
  const taken = Array.from({ length: 2 * count }, () => buffers.acquire(MAX_POOLED_BUFFER_BYTES));
  const known = new Set(taken.map(({ buffer }) => buffer));
  for (const buffer of taken) buffers.release(buffer);
  const again = taken.map(() => buffers.acquire(MAX_POOLED_BUFFER_BYTES));
  assert.is(again.filter(({ buffer }) => known.has(buffer)).length, count);
});

test.run();
