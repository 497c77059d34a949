// What Kafka's admin requests may do to the topic of a queue, on a cluster whose topics have several partitions.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ErrorCode, errorCode } from '../../src/engine/common/errors.ts';
import { Cluster } from '../../src/index.ts';
import { deleteRecords } from '../../src/kafka/protocol/records.ts';
import {
  alterConfigs,
  createPartitions,
  createTopics,
  incrementalAlterConfigs,
} from '../../src/kafka/protocol/topics.ts';
import { CONFIG_OPERATION, RESOURCE } from '../../src/rpc/protocol/numbers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { LONG_SESSION } from './fixtures.ts';
import { ask } from './wire-client.ts';

const timeoutMs = 30_000;
const POLICY = { name: 'cleanup.policy', value: 'queue' };

const cluster = await Cluster.start({
  brokers: 1,
  durability: 'memory',
  listen: { port: 0 },
  config: { ...LONG_SESSION, 'num.partitions': 4 },
});
test.after(() => cluster.close());

async function create(name: string, numPartitions: number): Promise<ErrorCode> {
  const topics = [{ name, numPartitions, replicationFactor: -1, configs: [POLICY] }];
  return errorCode((await ask(cluster, createTopics, { topics, timeoutMs })).topics[0].errorCode);
}

/** Sends either kind of AlterConfigs. A property without a value is removed. */
async function alter(
  isIncremental: boolean,
  resourceName: string,
  configs: readonly { name: string; value: string | null }[],
): Promise<ErrorCode> {
  const resource = { resourceType: RESOURCE.topic, resourceName };
  const operations = configs.map((each) => ({
    ...each,
    configOperation: each.value === null ? CONFIG_OPERATION.delete : CONFIG_OPERATION.set,
  }));
  const kept = configs.filter(({ value }) => value !== null);
  const { responses } = await (isIncremental
    ? ask(cluster, incrementalAlterConfigs, { resources: [{ ...resource, configs: operations }] })
    : ask(cluster, alterConfigs, { resources: [{ ...resource, configs: kept }] }));
  return errorCode(responses[0].errorCode);
}

async function assertTakesJobs(name: string): Promise<void> {
  const queue = cluster.queue(name);
  assert.is((await queue.get(await queue.send('a')))?.state, 'waiting');
  await queue.close();
}

test('a queue is created with one partition, and gets no more', async () => {
  await assertTakesJobs('opened');
  assert.is(await create('two', 2), 'INVALID_PARTITIONS');
  assert.is(await create('one', 1), 'NONE');
  await assertTakesJobs('one');
  assert.is(await create('default', -1), 'NONE');
  await assertTakesJobs('default');
  const topics = [{ name: 'one', count: 2, assignments: null }];
  const { results } = await ask(cluster, createPartitions, { topics, timeoutMs });
  assert.is(errorCode(results[0].errorCode), 'INVALID_PARTITIONS');
});

test('the records of a queue cannot be deleted', async () => {
  await assertTakesJobs('kept');
  await assertRejected(cluster.admin.deleteRecords('kept', { 0: -1 }), 'INVALID_TOPIC_EXCEPTION', /queue/);
  const topics = [{ name: 'kept', partitions: [{ partitionIndex: 0, offset: -1 }] }];
  const response = await ask(cluster, deleteRecords, { topics, timeoutMs });
  assert.is(errorCode(response.topics[0].partitions[0].errorCode), 'INVALID_TOPIC_EXCEPTION');
  assert.is((await cluster.queue('kept').list())[0].value, 'a');
});

for (const [api, isIncremental] of [
  ['AlterConfigs', false],
  ['IncrementalAlterConfigs', true],
] as const) {
  test(`${api} makes a queue only of a topic with one partition`, async () => {
    await cluster.admin.createTopic(`${api}-four`, { partitions: 4 });
    await cluster.admin.createTopic(`${api}-one`, { partitions: 1 });
    assert.is(await alter(isIncremental, `${api}-four`, [POLICY]), 'INVALID_PARTITIONS');
    assert.is(await alter(isIncremental, `${api}-one`, [POLICY]), 'NONE');
    await assertTakesJobs(`${api}-one`);
  });

  test(`${api} leaves the format of a queue as it is`, async () => {
    await assertTakesJobs(api);
    for (const value of [null, '1']) {
      assert.is(await alter(isIncremental, api, [POLICY, { name: 'queue.format', value }]), 'NONE');
      await assertTakesJobs(api);
    }
  });

  test(`${api} cannot expose the jobs of a queue to retention`, async () => {
    await assertTakesJobs(api);
    for (const value of [null, 'delete'])
      assert.is(await alter(isIncremental, api, [{ ...POLICY, value }]), 'INVALID_CONFIG');
    await assertTakesJobs(api);
  });
}

test.run();
