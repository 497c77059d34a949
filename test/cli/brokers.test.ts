// time limit: 180 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { runCommandLine } from '../../src/cli/program.ts';
import type { Cluster } from '../../src/index.ts';
import { numbered, partitionOf, stateOf, valuesOf } from '../cluster/helpers.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { type FixtureOptions, freePorts, until, withCluster } from '../threads/fixtures.ts';
import { type CommandResult, linesOf, tidemark } from './fixtures.ts';

const OPTIONS: FixtureOptions = { listen: { port: 0 } };

function brokers(cluster: Cluster, ...args: string[]): Promise<CommandResult> {
  return tidemark('brokers', ...args, '--bootstrap', cluster.addresses.join());
}

async function succeeds(cluster: Cluster, ...args: string[]): Promise<string> {
  const { exitCode, out, err } = await brokers(cluster, ...args);
  assert.is(exitCode, 0, `${args.join(' ')}: ${err}`);
  return out;
}

/** The command must fail with a message that names what helps, and change nothing. */
async function isRefused(cluster: Cluster, args: string, code: number, help: RegExp): Promise<void> {
  const state = (): unknown => [
    cluster.status().brokers.map(({ id, state }) => [id, state]),
    cluster.status().topics.map(({ partitions }) => partitions.map(({ replicas }) => replicas.toSorted())),
  ];
  const before = state();
  const { exitCode, out, err } = await brokers(cluster, ...args.split(' '));
  assert.equal([exitCode, out], [code, ''], `${args}: ${err}`);
  assert.match(err, help);
  assert.equal(state(), before, args);
}

test('brokers are stopped and started, but not if the cluster needs them', () =>
  withCluster({ ...OPTIONS, durability: 'os' }, async (cluster) => {
    await cluster.admin.createTopic('single', { assignments: [[3]] });
    await isRefused(cluster, 'add --id 2', 2, /tidemark brokers/);
    await isRefused(cluster, 'stop 9', 2, /tidemark brokers/);
    await isRefused(cluster, `kill ${2 ** 32 + 1}`, 2, /from 1 to 127/);
    await isRefused(cluster, 'remove 1', 2, /tidemark brokers add/);
    await isRefused(cluster, 'stop 3', 1, /tidemark reassign single/);

    // Clients take broker 1 for the controller, and it cannot report its own stop.
    const stopped = await tidemark('brokers', 'stop', '1', '--bootstrap', cluster.addresses[0]);
    assert.is(stopped.exitCode, 0, stopped.err);
    assert.match(stopped.err, `--bootstrap ${cluster.addresses[1]}`);
    await cluster.producer().sendBatch('t', numbered(5));
    const [first] = linesOf(await succeeds(cluster, '--json'));
    assert.equal(
      [first.id, first.state, first.replicas, first.outOfSync, first.lag],
      [1, 'stopped', 1, 1, 5],
    );
    await isRefused(cluster, 'stop 2', 1, /tidemark brokers start 1/);
    await isRefused(cluster, 'remove 2', 1, /tidemark brokers start 1/);
    await succeeds(cluster, 'start', '1');
    assert.ok(partitionOf(cluster).isr.includes(1));

    await succeeds(cluster, 'stop', '3', '--force');
    await isRefused(cluster, 'add --id 3', 2, /tidemark brokers/);
    await cluster.admin.deleteTopic('t');
    await isRefused(cluster, 'remove 3', 1, /tidemark brokers start 3/);
    await succeeds(cluster, 'kill', '2');
    assert.is(stateOf(cluster, 2), 'failed');
    for (const last of ['stop 1 --force', 'kill 1'])
      await isRefused(cluster, last, 2, /tidemark brokers add/);
    await isRefused(cluster, 'remove 1', 1, /tidemark brokers start 2/);
  }));

test('the brokers that forward the requests are removed at once', () =>
  withCluster({ ...OPTIONS, brokers: 6, partitions: 4 }, async (cluster) => {
    await Promise.all(['1', '2', '3'].map((id) => succeeds(cluster, 'remove', id)));
    assert.equal(
      cluster.status().brokers.map(({ id }) => id),
      [4, 5, 6],
    );
  }));

test('a removal that times out names the dead broker that a move waits for', () =>
  withCluster({ ...OPTIONS, brokers: 4, replicationFactor: 1 }, async (cluster) => {
    await cluster.admin.createTopic('shrinking', { assignments: [[1, 3, 4]] });
    await cluster.stopBroker(4);
    await cluster.admin.reassign([{ topic: 'shrinking', partition: 0, replicas: [1, 4] }]);
    await isRefused(cluster, 'remove 3 --timeout 300ms', 1, /broker 4\b/);
  }));

test('a drain shows its progress and outlives Ctrl-C, and one that cannot finish is cancelled', () =>
  withCluster({ ...OPTIONS, brokers: 1 }, async (cluster) => {
    const producer = cluster.producer();
    for (let batch = 0; batch < 20; batch++) await producer.sendBatch('t', numbered(10, 10_000));
    await isRefused(cluster, 'remove 1', 2, /tidemark brokers add/);
    const [added] = linesOf(await succeeds(cluster, 'add', '--id', '7', '--rack', 'b', '--json'));
    assert.equal([added.id, added.rack, added.address], [7, 'b', cluster.addresses[1]]);
    await isRefused(cluster, 'remove 1 --throttle 1 --timeout 300ms', 1, /--throttle/);
    assert.equal(await cluster.admin.listReassignments(), []);

    const interrupt = (event: string) => event === 'SIGINT' && setImmediate(() => process.emit('SIGINT'));
    process.on('newListener', interrupt);
    for (const command of ['brokers remove 1', 'rebalance --brokers 7']) {
      const line = `${command} --throttle 1 --bootstrap ${cluster.addresses.join()}`;
      const { exitCode, err } = await tidemark(...line.split(' '));
      assert.equal([exitCode, (await cluster.admin.listReassignments()).length], [1, 1], err);
      assert.match(err, 'tidemark reassign');
      await cluster.admin.cancelReassignments([{ topic: 't', partition: 0 }]);
    }
    process.off('newListener', interrupt);

    let shown = '';
    const show = (text: string): void => {
      shown += text;
    };
    const terminal = { out: show, err: show, showsProgress: true, hasColors: false, keys: undefined };
    const args = ['brokers', 'remove', '1', '--throttle', '1', '--bootstrap', cluster.addresses.join()];
    const removed = runCommandLine(args, terminal);
    await until('it shows progress', () => /1 replicas have to move, with [1-9]\d* records/.test(shown));
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [7] }]);
    assert.is(await removed, 0, shown);
    assert.is(stateOf(cluster, 1), undefined);
    assert.is((await valuesOf(cluster)).length, 200);
  }));

test('listing brokers needs the permission to describe the cluster, and changing them the one to alter it', () =>
  withCluster(
    { ...OPTIONS, brokers: 2, config: { 'allow.everyone.if.no.acl.found': false } },
    async (cluster) => {
      const allow = async (operation: 'describe' | 'alter', ...args: string[]): Promise<void> => {
        await cluster.admin.createAcls([
          {
            resourceType: 'cluster',
            resourceName: 'kafka-cluster',
            patternType: 'literal',
            principal: 'User:ANONYMOUS',
            host: '*',
            operation,
            permission: 'allow',
          },
        ]);
        await until('it is allowed', async () => (await brokers(cluster, ...args)).exitCode === 0);
      };
      await isRefused(cluster, 'list', 1, /'describe'/);
      await allow('describe', 'list');
      for (const change of ['add', 'remove 2', 'stop 2', 'start 2', 'kill 2'])
        await isRefused(cluster, change, 1, /'alter'/);
      await allow('alter', 'stop', '2');
      assert.is(stateOf(cluster, 2), 'closed');
    },
  ));

test('brokers are managed through a data directory too, whatever TIDEMARK_BOOTSTRAP says', () =>
  withDirectory((dataDir) =>
    withCluster({ dataDir, durability: 'os', brokers: 1 }, async () => {
      for (const args of [['add'], ['remove', '1']])
        assert.is((await tidemark('brokers', ...args, '--data', dataDir)).err, '');
      assert.is((await tidemark('brokers', '--data', dataDir, '--bootstrap', 'kafka:9092')).exitCode, 2);
      process.env.TIDEMARK_BOOTSTRAP = 'kafka:9092';
      const { exitCode, out } = await tidemark('brokers', '--json', '--data', dataDir);
      delete process.env.TIDEMARK_BOOTSTRAP;
      assert.is(exitCode, 0);
      const listed = linesOf(out);
      assert.equal(
        listed.map(({ id, replicas }) => [id, replicas]),
        [[2, 1]],
      );
    }),
  ));

test('no broker is stopped, killed or started in a directory that nobody hosts', () =>
  withDirectory(async (dataDir) => {
    await withCluster({ dataDir, durability: 'os', brokers: 2, replicationFactor: 2 }, async () => {
      assert.is((await tidemark('brokers', 'stop', '2', '--force', '--data', dataDir)).exitCode, 0);
    });
    for (const action of ['stop', 'kill', 'start']) {
      const { exitCode, out } = await tidemark('brokers', action, '2', '--data', dataDir);
      assert.equal([exitCode, out], [1, ''], action);
    }
  }));

test('without a cluster, the error says how to start one', async () => {
  const { exitCode, err } = await tidemark(
    'brokers',
    'add',
    '--bootstrap',
    `127.0.0.1:${await freePorts(1)}`,
  );
  assert.is(exitCode, 1);
  assert.match(err, /tidemark start/);
});

test('a forgotten login is a wrong command line, and not an outage', () =>
  withCluster({ brokers: 1, listen: { port: 0, users: { ada: 'secret' } } }, async (cluster) => {
    const { exitCode, err } = await tidemark('brokers', '--bootstrap', `${cluster.addresses},127.0.0.1:1`);
    assert.is(exitCode, 2);
    assert.match(err, '--login');
    assert.not.match(err, 'tidemark start');
  }));

test.run();
