import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { PartitionProgress } from '../../../src/groups/client/progress.ts';

test('offsets without records are done once everything before them is', () => {
  const progress = new PartitionProgress(5);
  const ticket = progress.begin(6);
  progress.skip(6, 7);
  progress.skip(7, 9);
  assert.is(progress.done, 5);
  progress.finish(ticket);
  assert.is(progress.done, 9);
  // Later records come behind them.
  progress.finish(progress.begin(10));
  assert.is(progress.done, 10);
  progress.skip(10, 11);
  assert.is(progress.done, 11);
});

test('what is done never goes back, also when the next transaction ends behind records that are not done', () => {
  const progress = new PartitionProgress(5);
  progress.finish(progress.begin(6));
  progress.skip(6, 7);
  assert.is(progress.done, 7);
  const ticket = progress.begin(8);
  progress.skip(8, 9);
  assert.is(progress.done, 7);
  progress.advance(6);
  assert.is(progress.done, 7);
  progress.finish(ticket);
  assert.is(progress.done, 9);
});

test.run();
