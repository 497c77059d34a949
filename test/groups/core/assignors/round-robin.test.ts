import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { kafkajsRoundRobin, roundRobin } from '../../../../src/groups/core/assignors/built-in.ts';
import { namesOf, rebalancesOf } from './rebalances.ts';

test('roundrobin gives every member the partitions that the Java client gives it', () => {
  const rebalances = rebalancesOf('kafka-clients-4.4.0.json', 'roundrobin');
  assert.ok(rebalances.length > 40);
  for (const { name, partitionCounts, members, expected } of rebalances)
    assert.equal(namesOf(roundRobin.assign(partitionCounts, members)), namesOf(expected), name);
});

test('RoundRobinAssigner gives every member the partitions that kafkajs gives it', () => {
  const rebalances = rebalancesOf('kafkajs-2.2.4.json', 'RoundRobinAssigner');
  assert.is(rebalances.length, 3);
  for (const { name, partitionCounts, members, expected } of rebalances)
    assert.equal(namesOf(kafkajsRoundRobin.assign(partitionCounts, members)), namesOf(expected), name);
});

test.run();
