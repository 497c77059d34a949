import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { range } from '../../../../src/groups/core/assignors/built-in.ts';
import { namesOf, rebalancesOf } from './rebalances.ts';

test('range gives every member the partitions that the Java client gives it', () => {
  const rebalances = rebalancesOf('kafka-clients-4.4.0.json', 'range');
  assert.ok(rebalances.length > 40);
  for (const { name, partitionCounts, members, expected } of rebalances)
    assert.equal(namesOf(range.assign(partitionCounts, members)), namesOf(expected), name);
});

test.run();
