// time limit: 120 s
// The command that manages groups, and what is shown to those who lack some permissions.
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { createConsole } from '../../src/console/index.ts';
import { coordinatorPartition, OFFSETS_TOPIC } from '../../src/engine/core/coordinator-partition.ts';
import { Cluster, connect } from '../../src/index.ts';
import { until, withCluster } from '../threads/fixtures.ts';
import { linesOf, tidemark } from './fixtures.ts';

const OPEN = { brokers: 1, listen: { port: 0 } };

/** A group that has read `count` of the records in 't', or none. */
async function read(cluster: Cluster, group: string, count: number): Promise<void> {
  const run = await tidemark('consume', 't', '--group', group, '--count', `${count}`, ...at(cluster));
  assert.equal([run.exitCode, run.err], [0, '']);
}

function at({ addresses }: Cluster): string[] {
  return ['--bootstrap', addresses.join()];
}

test('the offsets of a group are reset, but not by a dry run', () =>
  withCluster({ ...OPEN, partitions: 2 }, async (cluster) => {
    const now = Date.now();
    for (const partition of [0, 1])
      for (let n = 0; n < 10; n++)
        await cluster
          .producer()
          .send('t', { partition, value: `${n}`, timestamp: now - (10 - n) * 3_600_000 });
    await read(cluster, 'billing', 20);
    const reset = async (...args: string[]): Promise<unknown[]> => {
      const { exitCode, err, out } = await tidemark(
        ...['groups', 'reset', 'billing', ...args, '--json'],
        ...at(cluster),
      );
      assert.equal([exitCode, err], [0, '']);
      return linesOf(out).map(({ partition, before, after }) => [partition, before, after]);
    };
    const both = (before: number, after: number): unknown[] => [0, 1].map((each) => [each, before, after]);
    assert.equal(await reset('--to', 'earliest', '--dry-run'), both(10, 0));
    assert.equal(await reset('--to', 'earliest'), both(10, 0));
    assert.equal(await reset('--to', '4'), both(0, 4));
    assert.equal(await reset('--shift-by', '3', '--topic', 't'), both(4, 7));
    assert.equal(await reset('--shift-by', '-5', '--topic', 't:1'), [[1, 7, 2]]);
    // The record before this time is 3 hours old, the next one 2 hours.
    assert.equal(await reset('--to', '150min', '--topic', 't:0,1'), [
      [0, 7, 8],
      [1, 2, 8],
    ]);
    assert.equal(await reset('--to', new Date(now - 9.5 * 3_600_000).toISOString()), both(8, 1));
    assert.equal(await reset('--to', 'latest'), both(1, 10));
  }));

test('the lag of a group includes the partitions in which it has committed nothing', () =>
  withCluster({ ...OPEN, partitions: 3 }, async (cluster) => {
    const producer = cluster.producer();
    for (const partition of [0, 1, 2]) await producer.send('t', { partition, value: 'v' });
    await cluster.admin.resetOffsets('g', { partitions: [{ topic: 't', partition: 1 }], to: 'latest' });
    const [{ partitions }] = linesOf((await tidemark('groups', '--json', ...at(cluster))).out);
    assert.equal(partitions, [
      { topic: 't', partition: 0, offset: -1, lag: 1 },
      { topic: 't', partition: 1, offset: 1, lag: 0 },
      { topic: 't', partition: 2, offset: -1, lag: 1 },
    ]);
    const reset = await cluster.admin.resetOffsets('g', { to: 'earliest' });
    assert.equal(reset, [{ topic: 't', partition: 1, previous: 1, offset: 0 }]);
  }));

test('groups with members are neither reset nor deleted, and others are', () =>
  withCluster(OPEN, async (cluster) => {
    await cluster.producer().send('t', { value: 'v' });
    await read(cluster, 'old', 1);
    const consumer = cluster.consumer({ group: 'busy', topics: 't' });
    await until('the member has its partition', () => consumer.assignment.length === 1);
    const run = (...args: string[]) => tidemark('groups', ...args, ...at(cluster));
    const exitCodeOf = async (...args: string[]): Promise<number> => (await run(...args)).exitCode;
    assert.is(await exitCodeOf('reset', 'busy', '--to', 'latest', '--topic', 't'), 1);
    const dry = await run('reset', 'busy', '--to', 'latest', '--topic', 't', '--dry-run');
    assert.equal([dry.exitCode, dry.err.includes("'busy'")], [0, true]);
    assert.is(await exitCodeOf('delete', 'busy', 'old'), 1);
    await consumer.commit();
    assert.is(await exitCodeOf('delete', 'busy', '--topic', 't'), 1);
    await consumer.close();
    assert.equal(
      linesOf((await run('--json')).out).map(({ group }) => group),
      ['busy'],
    );
    assert.is(await exitCodeOf('delete', 'busy', '--topic', 'u'), 2);
    assert.is(await exitCodeOf('delete', 'busy', '--topic', 't'), 0);
    assert.equal(linesOf((await run('busy', '--json')).out)[0].partitions, []);
    assert.is(await exitCodeOf('delete', 'busy'), 0);
    assert.is((await run('--json')).out, '');
  }));

test('mistakes in a reset are named', () =>
  withCluster(OPEN, async (cluster) => {
    await cluster.producer().send('t', { value: 'v' });
    await read(cluster, 'billing', 1);
    for (const [args, part] of [
      ['billing', /--to.*--shift-by/],
      ['billing --to 1 --shift-by 1', /--to.*--shift-by/],
      ['billing --to yesterday', /earliest.*latest/],
      ['billing --shift-by x', /-100/],
      ['biling --to latest', /'billing'.*--topic/],
      ['billing --to latest --topic t:5', /partition 5/],
      ['billing --to latest --topic u', /'u'/],
    ] as const) {
      const { exitCode, err, out } = await tidemark('groups', 'reset', ...args.split(' '), ...at(cluster));
      assert.equal([exitCode, out], [2, ''], args);
      assert.match(err, part);
    }
    // A new group may get its first offsets, but the name may be a mistake.
    const { exitCode, err } = await tidemark(
      ...'groups reset biling --to latest --topic t'.split(' '),
      ...at(cluster),
    );
    assert.equal([exitCode, err.includes("'billing'")], [0, true]);
  }));

test('what a user may see is shown, and the rest is named with the missing right', async () => {
  const cluster = await Cluster.start({
    durability: 'memory',
    listen: { port: 0 },
    config: { 'allow.everyone.if.no.acl.found': false },
  });
  const allow = (
    operation: 'describe' | 'describeConfigs' | 'read',
    resourceType: 'topic' | 'group' | 'cluster',
    resourceName: string,
  ) =>
    cluster.admin.createAcls([
      {
        ...{ operation, resourceType, resourceName, patternType: 'literal' },
        ...{ principal: 'User:ANONYMOUS', host: '*', permission: 'allow' },
      },
    ]);
  const show = async (...args: string[]): Promise<[number, unknown[], string]> => {
    const { exitCode, out, err } = await tidemark(...args, '--json', ...at(cluster));
    const names = out === '' ? [] : linesOf(out).map(({ group, name }) => group ?? name);
    return [exitCode, names, err];
  };
  await cluster.producer().send('t', { value: 'v' });
  for (const group of ['seen', 'hidden']) await cluster.admin.resetOffsets(group, { topics: 't', to: 0 });
  // A user who may describe the cluster learns the names of all groups.
  await allow('describe', 'cluster', 'kafka-cluster');
  await allow('describe', 'group', 'seen');
  await allow('describe', 'topic', 't');
  for (const args of [['groups'], ['groups', 'seen', 'hidden']]) {
    const [exitCode, names, err] = await show(...args);
    assert.equal([exitCode, names], [1, ['seen']]);
    assert.match(err, /'describe'.*'hidden'/);
    assert.is(err.trimEnd().split('\n').length, 1);
  }
  // To see a topic is enough to see how far a group is behind.
  const [{ partitions }] = linesOf((await tidemark('groups', 'seen', '--json', ...at(cluster))).out);
  assert.equal(partitions, [{ topic: 't', partition: 0, offset: 0, lag: 1 }]);

  // What its members read is shown as far as possible.
  await cluster.admin.createTopic('secret');
  const consumer = cluster.consumer({ group: 'seen', topics: ['t', 'secret'] });
  await until('the member has its partitions', () => consumer.assignment.length === 2);
  const partial = await tidemark('groups', 'seen', '--json', ...at(cluster));
  assert.is(partial.exitCode, 1);
  assert.match(partial.err, /'describe'.*'secret'/);
  const [{ partitions: shown }] = linesOf(partial.out);
  assert.equal(
    (shown as { topic: string }[]).map(({ topic }) => topic),
    ['t'],
  );
  await consumer.close();

  for (const queue of ['mine', 'others']) await cluster.queue(queue).send('job');
  // Who works on a queue need not see its properties. This one shows them, so that it is known to be none.
  await allow('describeConfigs', 'topic', 't');
  await allow('read', 'topic', 'mine');
  await allow('describe', 'topic', 'others');
  for (const args of [['queues'], ['queues', 'mine', 'others']]) {
    const [exitCode, names, err] = await show(...args);
    assert.equal([exitCode, names], [1, ['mine']]);
    assert.match(err, /'read'.*'others'/);
  }
  await cluster.close();
});

test('while a coordinator is down, the console lists the other groups, and a reset of its group waits', () =>
  withCluster(
    { ...OPEN, brokers: 2, config: { 'offsets.topic.num.partitions': 2 }, durability: 'os' },
    async (cluster) => {
      const [up, down] = [0, 1].map(
        (partition) => [...'abcd'].find((group) => coordinatorPartition(group, 2) === partition) as string,
      );
      for (const group of [up, down]) await cluster.admin.resetOffsets(group, { topics: ['t'], to: 0 });
      await cluster.admin.reassign(
        [0, 1].map((partition) => ({ topic: OFFSETS_TOPIC, partition, replicas: [partition + 1] })),
      );
      await cluster.stopBroker(2);
      const reset = tidemark('groups', 'reset', down, '--to', 'latest', ...at(cluster));
      const client = await connect({ brokers: cluster.addresses });
      const handler = createConsole(client);
      try {
        const response = await handler.fetch(new Request('http://127.0.0.1/?call=groups'));
        const { rows } = (await response.json()) as { rows: { group: string }[] };
        assert.equal(
          rows.map(({ group }) => group),
          [up],
        );
      } finally {
        await handler.close();
        await client.close();
        await cluster.startBroker(2);
      }
      const { exitCode, err } = await reset;
      assert.equal([exitCode, err], [0, '']);
    },
  ));

test.run();
