import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { clusterConfig } from '../../../src/engine/common/cluster-config.ts';
import { rejection } from '../client/error-assertions.ts';

const ENABLE = 'auto.leader.rebalance.enable';
const SESSION = 'broker.session.timeout.ms';
const INTERVAL = 'leader.imbalance.check.interval.seconds';

test("a cluster has Kafka's defaults", () => {
  const { rebalanceIntervalMs, topicCreation, groups, topics } = clusterConfig(undefined);
  assert.is(rebalanceIntervalMs, 300_000);
  assert.is(topicCreation.isAutomatic, true);
  assert.is(topicCreation.partitions, 1);
  assert.is(groups.offsetsRetentionMs, 7 * 24 * 3_600_000);
  assert.is(topics, undefined);
  assert.is(clusterConfig({ [ENABLE]: undefined }).rebalanceIntervalMs, 300_000);
});

test('values may be strings, and other properties are left to topics', () => {
  const given = { [INTERVAL]: '7', 'num.partitions': '4', 'retention.ms': 5, whatever: 1 };
  const { rebalanceIntervalMs, topicCreation, topics } = clusterConfig(given);
  assert.is(rebalanceIntervalMs, 7_000);
  assert.is(topicCreation.partitions, 4);
  assert.equal(topics, { 'retention.ms': 5, whatever: 1 });
  assert.is(clusterConfig({ [SESSION]: '700' }).sessionMs, 700);
  for (const off of [false, 'false'])
    assert.is(clusterConfig({ [ENABLE]: off }).rebalanceIntervalMs, undefined);
  assert.is(clusterConfig({ [ENABLE]: 'true', [INTERVAL]: 1 }).rebalanceIntervalMs, 1_000);
});

test('values out of range are rejected', () => {
  for (const [name, wrong] of [
    [ENABLE, 'yes'],
    [ENABLE, 1],
    [INTERVAL, 0],
    [SESSION, 499],
    [SESSION, 1e9],
    [INTERVAL, 1.5],
  ] as const)
    assert.throws(() => clusterConfig({ [name]: wrong }), rejection('INVALID_CONFIG', /must be/));
});

test('a configuration that is no object is left to the check of topic properties', () => {
  assert.is(clusterConfig(7).topics, 7);
});

test.run();
