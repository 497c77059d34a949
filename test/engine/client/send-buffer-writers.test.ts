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
  const one = filled(pool.take(CAPACITY), 10);
  const other = filled(pool.take(CAPACITY), 10);
  assert.is.not(one, other);
  pool.giveBack(one);
  pool.giveBack(other);
  assert.is(pool.take(CAPACITY), other);
  assert.is(pool.take(CAPACITY), one);
  assert.ok(one.isEmpty);
  assert.is.not(pool.take(CAPACITY), one);
});

test('the pool keeps as much memory as unacknowledged records may take', () => {
  const pool = new WriterPool(16 * KIB, CAPACITY);
  const writers = Array.from({ length: 8 }, () => filled(pool.take(CAPACITY), 15 * KIB));
  for (const writer of writers) pool.giveBack(writer);
  const kept = Math.floor(CAPACITY / writers[0].allocatedBytes);
  const again = writers.map(() => pool.take(CAPACITY));
  assert.is(again.filter((writer) => writers.includes(writer)).length, kept);
  for (const writer of again) pool.giveBack(writer);
  assert.is(writers.includes(pool.take(CAPACITY)), false, 'small ones were given back last');
});

test('a writer that a large record has made grow is not kept', () => {
  const pool = new WriterPool(16 * KIB, CAPACITY);
  const large = filled(pool.take(CAPACITY), 17 * KIB);
  pool.giveBack(large);
  assert.is.not(pool.take(CAPACITY), large);
});

test('writers of different sizes are kept apart, and old sizes make room for new ones', () => {
  const pool = new WriterPool(16 * KIB, CAPACITY);
  const small = filled(pool.take(CAPACITY / 2), 15 * KIB);
  pool.giveBack(small);
  const large = filled(pool.take(CAPACITY), 15 * KIB);
  pool.giveBack(large);
  assert.is(pool.take(CAPACITY / 2), small);
  assert.is(pool.take(CAPACITY), large);
  const many = Array.from({ length: 4 }, () => filled(pool.take(CAPACITY / 2), 15 * KIB));
  for (const writer of many) pool.giveBack(writer);
  pool.giveBack(large);
  assert.is(pool.take(CAPACITY), large);
  assert.is(many.includes(pool.take(CAPACITY / 2)), false);
});

test('a batch of the usual size is kept even with the smallest buffer', () => {
  const pool = new WriterPool(16 * KIB, 1);
  const writer = filled(pool.take(CAPACITY), 15 * KIB);
  pool.giveBack(writer);
  assert.is(pool.take(CAPACITY), writer);
});

test.run();
