import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { coordinatorPartition } from '../../../src/engine/core/coordinator-partition.ts';

test('a group belongs to the partition that the hash code of a Java string gives it', () => {
  // "hello".hashCode() is 99162322.
  assert.is(coordinatorPartition('hello', 50), 22);
  assert.is(coordinatorPartition('', 50), 0);
});

test('a group whose hash code is the lowest integer belongs to the first partition', () => {
  assert.is(coordinatorPartition('polygenelubricants', 7), 0);
});

test('a negative hash code counts without its sign', () => {
  // "orders".hashCode() is -1008770331.
  assert.is(coordinatorPartition('orders', 50), 31);
});

test.run();
