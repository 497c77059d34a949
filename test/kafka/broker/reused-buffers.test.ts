import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BUFFER_POOL_BYTES, MAX_POOLED_BUFFER_BYTES } from '../../../src/engine/common/limits.ts';
import { ReusedBuffers } from '../../../src/kafka/broker/reused-buffers.ts';

test('a buffer is used again once it was given back', () => {
  const buffers = new ReusedBuffers();
  const first = buffers.take(100_000);
  assert.is(first.length, 100_000);
  assert.not(buffers.take(100_000).buffer === first.buffer);
  buffers.giveBack(first.subarray(10, 20));
  // One that is given back twice would soon be used twice.
  buffers.giveBack(first);
  const again = [buffers.take(120_000), buffers.take(120_000)];
  assert.is(again[0].buffer, first.buffer);
  assert.not(again[1].buffer === first.buffer);
});

test('memory from elsewhere is not taken', () => {
  const buffers = new ReusedBuffers();
  const tooSmall = buffers.take(100);
  const tooLarge = buffers.take(MAX_POOLED_BUFFER_BYTES + 1);
  for (const other of [Buffer.alloc(1 << 20), tooSmall, tooLarge]) assert.not(buffers.owns(other));
  const other = Buffer.alloc(1 << 20);
  buffers.giveBack(other);
  assert.not(buffers.take(1 << 20).buffer === other.buffer);
});

test('only so many bytes are kept', () => {
  const buffers = new ReusedBuffers();
  const count = BUFFER_POOL_BYTES / MAX_POOLED_BUFFER_BYTES;
  const taken = Array.from({ length: 2 * count }, () => buffers.take(MAX_POOLED_BUFFER_BYTES));
  const known = new Set(taken.map(({ buffer }) => buffer));
  for (const buffer of taken) buffers.giveBack(buffer);
  const again = taken.map(() => buffers.take(MAX_POOLED_BUFFER_BYTES));
  assert.is(again.filter(({ buffer }) => known.has(buffer)).length, count);
});

test.run();
