import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { clusterConfig, mergeProperties } from '../../../src/engine/common/cluster-config.ts';
import { rejection } from '../client/error-assertions.ts';

const ENABLE = 'auto.leader.rebalance.enable';
const SESSION = 'broker.session.timeout.ms';
const INTERVAL = 'leader.imbalance.check.interval.seconds';

test("a cluster has Kafka's defaults", () => {
  const { rebalanceIntervalMs, topicCreation, groups, values } = clusterConfig(undefined);
  assert.is(rebalanceIntervalMs, 300_000);
  assert.is(topicCreation.isAutomatic, true);
  assert.is(topicCreation.partitions, 1);
  assert.is(groups.offsetsRetentionMs, 7 * 24 * 3_600_000);
  assert.equal(values, {});
  assert.is(clusterConfig({ [ENABLE]: undefined }).rebalanceIntervalMs, 300_000);
});

test('values may be strings', () => {
  const given = { [INTERVAL]: '7', 'num.partitions': '4', 'retention.ms': '5' };
  const { rebalanceIntervalMs, topicCreation, values } = clusterConfig(given);
  assert.is(rebalanceIntervalMs, 7_000);
  assert.is(topicCreation.partitions, 4);
  assert.is(values['retention.ms'], 5);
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
    [SESSION, 2 ** 31],
    ['replica.fetch.max.bytes', -1],
    ['replica.fetch.response.max.bytes', -1],
    ['replica.fetch.min.bytes', -1],
    ['replica.fetch.wait.max.ms', -1],
    ['replica.lag.time.max.ms', 499],
    ['num.io.threads', 0],
    ['log.roll.hours', 0],
    ['log.cleanup.policy', 'queue'],
    [INTERVAL, 1.5],
  ] as const)
    assert.throws(() => clusterConfig({ [name]: wrong }), rejection('INVALID_CONFIG', /must be/));
});

test('a follower must not wait longer than it may lag', () => {
  const given = { 'replica.fetch.wait.max.ms': 600, 'replica.lag.time.max.ms': 600 };
  clusterConfig(given);
  assert.throws(
    () => clusterConfig({ ...given, 'replica.lag.time.max.ms': 599 }),
    rejection('INVALID_CONFIG', /above/),
  );
});

test("a broker's names set the defaults of topics, and the finest unit wins", () => {
  const retentionOf = (given: object) => clusterConfig(given).values['retention.ms'];
  assert.is(retentionOf({ 'log.retention.hours': '2' }), 7_200_000);
  assert.is(retentionOf({ 'log.retention.hours': -1 }), -1);
  assert.throws(() => retentionOf({ 'log.retention.hours': 0 }), rejection('INVALID_CONFIG', /at least 1/));
  assert.is(retentionOf({ 'log.retention.minutes': 1, 'log.retention.hours': 2 }), 60_000);
  assert.is(retentionOf({ 'log.retention.minutes': 1, 'log.retention.ms': 5 }), 5);
  assert.is(retentionOf({ 'retention.ms': 4, 'log.retention.ms': 5 }), 4);
});

test('a replication factor or connection limit below 1 is rejected', () => {
  for (const name of ['default.replication.factor', 'max.connections.per.ip'])
    assert.throws(() => clusterConfig({ [name]: 0 }), rejection('INVALID_CONFIG', /at least 1/));
});

test('a given property replaces the stored one of any name', () => {
  const stored = { 'retention.ms': 5, 'segment.ms': Number.MAX_SAFE_INTEGER };
  const { values } = clusterConfig(mergeProperties(stored, { 'log.retention.hours': 1 }));
  assert.equal(values, { 'retention.ms': 3_600_000, 'segment.ms': Number.MAX_SAFE_INTEGER });
});

test('a misspelt broker setting is rejected with a suggestion', () => {
  assert.throws(
    () => clusterConfig({ 'log.retention.hour': 1 }),
    rejection('INVALID_CONFIG', /'log.retention.hours'/),
  );
});

test.run();
