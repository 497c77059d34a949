import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Command } from '../../../src/engine/core/metadata/commands.ts';
import { QUEUE_FORMAT, queueTopicPolicy } from '../../../src/queue/core/topic-policy.ts';
import { TestCluster } from '../../engine/core/metadata/fixtures.ts';

function altering(part: object): Command {
  return { type: 'alter-topic-config', topic: 't', ...part } as Command;
}

function clusterWith(config: object): TestCluster {
  const cluster = new TestCluster(2);
  cluster.world.topicPolicy = queueTopicPolicy;
  cluster.run({ type: 'create-topic', name: 't', config: { ...config } });
  return cluster;
}

const QUEUE = { 'cleanup.policy': 'queue' };

test('a topic gets the format of this version when it becomes a queue, whatever the command says', () => {
  const created = clusterWith({ ...QUEUE, 'queue.format': 7 });
  const altered = clusterWith({ 'queue.format': 7 });
  assert.equal(altered.image.topic('t')?.config, {});
  altered.run(altering({ set: { ...QUEUE, 'queue.format': 7 } }));
  for (const { image } of [created, altered])
    assert.equal(image.topic('t')?.config, { ...QUEUE, 'queue.format': QUEUE_FORMAT });
});

test('a queue keeps its format, also that of another version', () => {
  const cluster = clusterWith(QUEUE);
  for (const part of [{ set: { 'queue.format': 7 } }, { remove: ['queue.format'] }, { set: QUEUE }])
    assert.equal(cluster.recordsOf(altering(part)), [], JSON.stringify(part));
  const topicId = cluster.image.topic('t')?.topicId as string;
  cluster.commit([{ type: 'topic-config', topicId, config: { ...QUEUE, 'queue.format': 7 } }]);
  cluster.run(altering({ set: { ...QUEUE, 'queue.format': QUEUE_FORMAT } }));
  assert.equal(cluster.image.topic('t')?.config, { ...QUEUE, 'queue.format': 7 });
});

test('a queue has one partition', () => {
  const cluster = clusterWith(QUEUE);
  cluster.run({ type: 'create-topic', name: 'two', partitions: 2 });
  const commands = [
    { type: 'create-topic', name: 'q', config: QUEUE, partitions: 2 },
    { type: 'create-topic', name: 'q', config: QUEUE, assignments: [[1], [2]] },
    { type: 'create-partitions', topic: 't', count: 2 },
    { type: 'alter-topic-config', topic: 'two', set: QUEUE },
  ];
  for (const command of commands)
    for (const validateOnly of [false, true])
      cluster.rejects({ ...command, validateOnly } as Command, 'INVALID_PARTITIONS', /one partition/);
});

test.run();
