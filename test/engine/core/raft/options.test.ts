import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { checkedOptions, defaultRaftOptions } from '../../../../src/engine/core/raft/options.ts';
import { isInvariantError } from './raft-cluster.ts';

test('omitted options have defaults', () => {
  assert.equal(checkedOptions(undefined), defaultRaftOptions);
  assert.is(checkedOptions({ heartbeatMs: 10 }).heartbeatMs, 10);
});

test('options that contradict each other are rejected', () => {
  assert.throws(() => checkedOptions({ heartbeatMs: 1_001 }), isInvariantError);
  assert.throws(() => checkedOptions({ heartbeatMs: Number.NaN }), isInvariantError);
  assert.throws(() => checkedOptions({ lostLeaderDelayMs: 2_001 }), isInvariantError);
  assert.throws(() => checkedOptions({ maxAppendEntries: 0 }), isInvariantError);
  assert.throws(() => checkedOptions({ maxInFlightEntries: 1 }), isInvariantError);
});

test.run();
