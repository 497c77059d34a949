import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Command } from '../../../../src/engine/core/metadata/commands.ts';
import { configOfTopic } from '../../../../src/engine/core/metadata/topic-config.ts';
import { TestCluster } from './fixtures.ts';

function altering(part: object): Command {
  return { type: 'alter-topic-config', topic: 't', ...part } as Command;
}

function clusterWith(config: object = {}): TestCluster {
  const cluster = new TestCluster(2);
  cluster.run({ type: 'create-topic', name: 't', config: { ...config } });
  return cluster;
}

test('setting and removing properties of a topic leaves its other properties unchanged', () => {
  const cluster = clusterWith({ 'retention.ms': 5, 'segment.ms': 7 });
  cluster.run(altering({ set: { 'max.message.bytes': '4096', 'segment.ms': 9 }, remove: ['retention.ms'] }));
  assert.equal(cluster.image.topic('t')?.config, { 'max.message.bytes': 4_096, 'segment.ms': 9 });
  assert.equal(cluster.image.topic('t')?.partitions, [0]);
});

test('a change to the same values writes no records', () => {
  const cluster = clusterWith({ 'retention.ms': 5 });
  for (const part of [
    {},
    { set: { 'retention.ms': '5' } },
    { remove: ['segment.ms'] },
    { set: { 'segment.ms': undefined } },
    { set: { 'segment.ms': 4 }, validateOnly: true },
  ]) {
    assert.equal(cluster.recordsOf(altering(part)), [], JSON.stringify(part));
  }
});

test('invalid changes of a topic configuration are rejected', () => {
  const cluster = clusterWith({ 'min.compaction.lag.ms': 5 });
  cluster.rejects(altering({ topic: 'u' }), 'UNKNOWN_TOPIC_OR_PARTITION');
  const wrong: [object, RegExp][] = [
    [{ set: { 'retention.mss': 1 } }, /Did you mean 'retention.ms'/],
    [{ set: { 'segment.bytes': 1 } }, /'segment.bytes' must be/],
    [{ set: { 'max.compaction.lag.ms': 4 } }, /must not be above/],
    [{ set: 7 }, /must be a plain object/],
    [{ remove: ['retention.mss'] }, /Did you mean 'retention.ms'/],
    [{ remove: [7] }, /Unknown property '7'/],
    [{ remove: 'retention.ms' }, /must be a list of names/],
    [{ set: { 'retention.ms': 1 }, remove: ['retention.ms'] }, /cannot be set and removed/],
    [{ remove: ['toString'] }, /Unknown property 'toString'/],
  ];
  for (const [part, message] of wrong) cluster.rejects(altering(part), 'INVALID_CONFIG', message);
});

test('the configuration of all brokers applies to topics that set nothing themselves', () => {
  const cluster = clusterWith({ 'retention.ms': 5 });
  cluster.run({
    type: 'alter-broker-config',
    broker: -1,
    set: { 'retention.ms': 1, 'segment.ms': 2 },
  });
  const config = configOfTopic(cluster.image, 't', cluster.world.defaults);
  assert.is(config['retention.ms'], 5);
  assert.is(config['segment.ms'], 2);
  assert.is(config['max.message.bytes'], cluster.world.defaults['max.message.bytes']);
});

test('a broker configuration can be set and removed', () => {
  const cluster = clusterWith();
  cluster.run({ type: 'alter-broker-config', broker: 2, set: { 'segment.ms': 2 } });
  assert.equal(cluster.image.brokerConfig(2), { 'segment.ms': 2 });
  assert.equal(cluster.image.brokerConfig(1), {});
  cluster.run({ type: 'alter-broker-config', broker: 2, remove: ['segment.ms'] });
  assert.equal(cluster.image.brokerConfig(2), {});
  const again: Command = { type: 'alter-broker-config', broker: 2, remove: ['segment.ms'] };
  assert.equal(cluster.recordsOf(again), []);
  const trial: Command = {
    type: 'alter-broker-config',
    broker: 2,
    set: { 'segment.ms': 3 },
    validateOnly: true,
  };
  assert.equal(cluster.recordsOf(trial), []);
});

test('invalid broker configurations are rejected', () => {
  const cluster = clusterWith({ 'min.compaction.lag.ms': 5 });
  const altered = (part: object) => ({ type: 'alter-broker-config', broker: -1, ...part }) as Command;
  cluster.rejects(altered({ broker: 9 }), 'BROKER_ID_NOT_REGISTERED');
  cluster.rejects(altered({ set: { nonsense: 1 } }), 'INVALID_CONFIG');
  const lag = altered({ set: { 'max.compaction.lag.ms': 4 } });
  cluster.rejects(lag, 'INVALID_CONFIG', /configuration of topic 't'/);
  const ofBytes = (bytes: number) =>
    altered({ set: { 'super.users': 'User:'.padEnd(bytes - '{"super.users":""}'.length, 'a') } });
  cluster.rejects(ofBytes(65_537), 'INVALID_CONFIG');
  assert.is(cluster.recordsOf(ofBytes(65_536)).length, 1);
});

test.run();
