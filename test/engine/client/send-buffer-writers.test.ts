import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { WriterPool } from '../../../src/engine/client/send-buffer.ts';
import type { BatchWriter } from '../../../src/engine/log/batch/record-batch-writer.ts';

const KIB = 1024;
const CAPACITY = 64 * KIB;

function filled(writer: BatchWriter, bytes: number): BatchWriter {
  assert.ok(writer.tryAppend(1_700_000_000_000, null, 'x'.repeat(bytes)));
  return writer;
}

test('writers are reused empty, the latest first', () => {
  const pool = new WriterPool(16 * KIB, CAPACITY);
  const one = filled(pool.acquire(CAPACITY), 10);
  const other = filled(pool.acquire(CAPACITY), 10);
  assert.is.not(one, other);
  pool.release(one);
  pool.release(other);
  assert.is(pool.acquire(CAPACITY), other);
  assert.is(pool.acquire(CAPACITY), one);
  assert.ok(one.isEmpty);
  assert.is.not(pool.acquire(CAPACITY), one);
});

test('the pool keeps as much memory as unacknowledged records may take', () => {
  const pool = new WriterPool(16 * KIB, CAPACITY);
  const writers = Array.from({ length: 8 }, () => filled(pool.acquire(CAPACITY), 15 * KIB));
  for (const writer of writers) pool.release(writer);
  const kept = Math.floor(CAPACITY / writers[0].allocatedBytes);
  const again = writers.map(() => pool.acquire(CAPACITY));
  assert.is(again.filter((writer) => writers.includes(writer)).length, kept);
  for (const writer of again) pool.release(writer);
  assert.is(writers.includes(pool.acquire(CAPACITY)), false, 'small ones were given back last');
});

test('a writer that a large record has made grow is not kept', () => {
  const pool = new WriterPool(16 * KIB, CAPACITY);
  const large = filled(pool.acquire(CAPACITY), 17 * KIB);
  pool.release(large);
  assert.is.not(pool.acquire(CAPACITY), large);
});

test('writers of different sizes are kept apart, and old sizes are evicted for new ones', () => {
  const pool = new WriterPool(16 * KIB, CAPACITY);
  const small = filled(pool.acquire(CAPACITY / 2), 15 * KIB);
  pool.release(small);
  const large = filled(pool.acquire(CAPACITY), 15 * KIB);
  pool.release(large);
  assert.is(pool.acquire(CAPACITY / 2), small);
  assert.is(pool.acquire(CAPACITY), large);
  const many = Array.from({ length: 4 }, () => filled(pool.acquire(CAPACITY / 2), 15 * KIB));
  for (const writer of many) pool.release(writer);
  pool.release(large);
  assert.is(pool.acquire(CAPACITY), large);
  assert.is(many.includes(pool.acquire(CAPACITY / 2)), false);
});

test('a batch of the usual size is kept even with the smallest buffer', () => {
  const pool = new WriterPool(16 * KIB, 1);
  const writer = filled(pool.acquire(CAPACITY), 15 * KIB);
  pool.release(writer);
  assert.is(pool.acquire(CAPACITY), writer);
});

test.run();
