// time limit: 120 s
// real threads
// The commands for a running cluster.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { stateOf } from '../cluster/helpers.ts';
import { until, withCluster } from '../threads/fixtures.ts';
import { linesOf, tidemark } from './fixtures.ts';
import { launch, runOn, type Server, startServer } from './program-fixtures.ts';

let server: Server;

test.before(async () => {
  server = await startServer('--brokers', '2', '--durability', 'memory');
});
test.after(async () => {
  server.child.kill('SIGINT');
  await server.ended;
});

const run = (args: readonly string[], input?: string): Promise<string> => runOn(server, args, input);

test('topics are created, listed and deleted', async () => {
  assert.match(await run(['topics']), /no topics/);
  await run(['topics', 'create', 'a:2', 'b', '--config', 'cleanup.policy=compact']);
  assert.match(await run(['topics']), /^a +2 +2 +0 +ok\nb +1 +2 +0 +ok$/m);
  const [{ name, partitions }] = linesOf(await run(['topics', 'a', '--json']));
  assert.is(name, 'a');
  assert.equal(
    (partitions as { partition: number; replicas: number[]; hwm: number }[]).map((each) => [
      each.partition,
      each.replicas.length,
      each.hwm,
    ]),
    [
      [0, 2, 0],
      [1, 2, 0],
    ],
  );
  await run(['topics', 'delete', 'a']);
  assert.equal(
    linesOf(await run(['topics', '--json'])).map((topic) => topic.name),
    ['b'],
  );
  await run(['topics', 'delete', 'b']);
});

test('misspelt names of topics and groups get the ones that exist', async () => {
  await run(['topics', 'create', 'orders']);
  const client = await connect({ brokers: server.bootstrap.split(',') });
  await client.admin.resetOffsets('billing', { topics: 'orders', to: 0 });
  for (const [command, name, meant] of [
    ['topics', 'ordres', 'orders'],
    ['consume', 'ordres', 'orders'],
    ['groups', 'biling', 'billing'],
  ]) {
    const { exitCode, err } = await tidemark(command, name, '--bootstrap', server.bootstrap);
    assert.is(exitCode, 2);
    assert.match(err, `'${meant}'`);
  }
  await client.admin.deleteGroup('billing');
  await client.close();
  await run(['topics', 'delete', 'orders']);
});

test('a topic is printed up to a transaction that is under way, or with all records', async () => {
  const client = await connect({ brokers: server.bootstrap.split(',') });
  const producer = client.producer();
  await producer.send('orders', { value: 'before' });
  await producer.transaction(async (transaction) => {
    await transaction.send('orders', { value: 'within' });
    assert.is(await run(['consume', 'orders']), 'before\n');
    assert.is(await run(['consume', 'orders', '--isolation', 'read_uncommitted']), 'before\nwithin\n');
  });
  assert.is(await run(['consume', 'orders']), 'before\nwithin\n');
  await client.close();
  await run(['topics', 'delete', 'orders']);
});

test('records that are produced to a queue become its jobs', async () => {
  await run(['topics', 'create', 'tasks', '--config', 'cleanup.policy=queue']);
  await run(['produce', 'tasks', '--key-separator', '='], 'ada={"n":1}\nbob=plain\n');
  const jobs = linesOf(await run(['queues', 'jobs', 'tasks', '--json']));
  assert.equal(
    jobs.map(({ key, value, valueText }) => [key, value ?? valueText]),
    [
      ['ada', { n: 1 }],
      ['bob', 'plain'],
    ],
  );
  await run(['topics', 'delete', 'tasks']);
});

test('lines become records, and records become lines', async () => {
  // The last line has no end.
  await run(['produce', 'lines'], 'one\n\ntwo words\nümlaut');
  assert.is(await run(['consume', 'lines']), 'one\n\ntwo words\nümlaut\n');
  assert.is(await run(['consume', 'lines', '--count', '1']), 'one\n');
  assert.is(await run(['consume', 'lines', '--from', 'latest']), '');
  assert.is(await run(['consume', 'lines', '--from', '2000-01-01', '--count', '1']), 'one\n');
});

test('a long input of short lines is written completely', async () => {
  const lines = 300_000;
  await run(['produce', 'long'], 'x\n'.repeat(lines));
  assert.match(await run(['topics']), new RegExp(`^long .* ${lines} +ok$`, 'm'));
});

test('one partition is printed from an offset on', async () => {
  const client = await connect({ brokers: server.bootstrap.split(',') });
  await client.admin.createTopic('two', { partitions: 2 });
  for (const partition of [0, 1])
    for (const value of ['a', 'b', 'c'])
      await client.producer().send('two', { partition, value: `${value}${partition}` });
  const consume = (...args: string[]) =>
    tidemark('consume', 'two', '--partition', '1', ...args, '--bootstrap', server.bootstrap);
  assert.is((await consume()).out, 'a1\nb1\nc1\n');
  assert.is((await consume('--from', '1')).out, 'b1\nc1\n');
  assert.is((await consume('--from', '1', '--count', '1', '--follow')).out, 'b1\n');
  assert.is((await consume('--from', 'latest')).out, '');
  assert.is((await consume('--from', '4')).exitCode, 2);
  await client.admin.deleteTopic('two');
  await client.close();
});

test('keys are split off and printed again', async () => {
  await run(['produce', 'keyed', '--key-separator', '::'], 'k::v\n::no key\nl::a::b\n');
  assert.is(await run(['consume', 'keyed', '--key-separator', '=']), 'k=v\n=no key\nl=a::b\n');
  const { exitCode, err } = await launch(
    ['produce', 'keyed', '--key-separator', '=', '--bootstrap', server.bootstrap],
    'a=b\nc',
  ).ended;
  assert.is(exitCode, 2);
  assert.match(err, /Line 2 /);
});

test('JSON carries keys, headers, times, tombstones and bytes from topic to topic', async () => {
  const records = [
    { key: 'k', value: 'v', headers: { trace: '1' }, timestamp: 1_700_000_000_000 },
    { key: null, value: { item: 'teapot' } },
    { key: 'k', value: null, headers: [['raw', { base64: '/w==' }]] },
  ];
  await run(['produce', 'first', '--json'], records.map((record) => JSON.stringify(record)).join('\n'));
  const first = await run(['consume', 'first', '--json']);
  await run(['produce', 'second', '--json'], first);
  const second = linesOf(await run(['consume', 'second', '--json']));
  assert.equal(
    second.map(({ key, value, headers }) => ({ key, value, headers })),
    [
      { key: 'k', value: 'v', headers: [['trace', '1']] },
      { key: null, value: '{"item":"teapot"}', headers: [] },
      { key: 'k', value: null, headers: [['raw', { base64: '/w==' }]] },
    ],
  );
  assert.is(second[0].timestamp, 1_700_000_000_000);
  assert.equal(
    linesOf(first).map(({ offset, timestamp }) => [offset, timestamp]),
    second.map(({ offset, timestamp }) => [offset, timestamp]),
  );
});

test('a group continues after exactly what was printed, and its lag is shown', async () => {
  await run(['produce', 'jobs'], '1\n2\n3\n4\n5\n');
  assert.is(await run(['consume', 'jobs', '--group', 'workers', '--count', '2']), '1\n2\n');
  const lagOf = async (): Promise<unknown> => {
    const [{ group, state, partitions }] = linesOf(await run(['groups', '--json']));
    return { group, state, partitions };
  };
  const name = { topic: 'jobs', partition: 0 };
  assert.equal(await lagOf(), {
    group: 'workers',
    state: 'empty',
    partitions: [{ ...name, offset: 2, lag: 3 }],
  });
  assert.match(await run(['groups']), /^workers +empty +0 +3$/m);
  assert.match(await run(['groups', 'workers']), /^workers +jobs +0 +2 +3$/m);
  assert.is(await run(['consume', 'jobs', '--group', 'workers']), '3\n4\n5\n');
  assert.is(await run(['consume', 'jobs', '--group', 'workers']), '');
});

test('--follow prints records as they come, until Ctrl-C', async () => {
  await run(['produce', 'news'], 'old\n');
  const { child, ended } = launch(['consume', 'news', '--follow', '--bootstrap', server.bootstrap]);
  let printed = '';
  child.stdout?.on('data', (chunk) => {
    printed += chunk;
  });
  try {
    await until('the old record is printed', () => printed === 'old\n');
    await run(['produce', 'news'], 'new\n');
    await until('the new record is printed', () => printed === 'old\nnew\n');
  } catch (error) {
    child.kill('SIGKILL');
    throw new Error(`printed: ${JSON.stringify({ printed, ...(await ended) })}`, { cause: error });
  }
  child.kill('SIGINT');
  assert.is((await ended).exitCode, 0);
});

test('the status names brokers that are down, or have no disk', () =>
  withCluster({ durability: 'os', listen: { port: 0 } }, async (cluster) => {
    await cluster.faults.disk(2, 'failing');
    await cluster.producer().send('t', { value: 'v' });
    await until('the disk has failed', () => stateOf(cluster, 2) === 'offline');
    await cluster.stopBroker(3);
    const { out } = await tidemark('status', '--bootstrap', cluster.addresses[0]);
    assert.match(out, /^ +1 .* running .*\n +2 .* no disk .*\n +3 .* down /m);
  }));

test('the status shows brokers and topics', async () => {
  const out = await run(['status']);
  for (const [n, address] of server.brokers.entries())
    assert.match(out, new RegExp(`^ +${n + 1} +${address} +running `, 'm'));
  const [{ brokers }] = linesOf(await run(['status', '--json']));
  assert.equal(
    (brokers as { endpoint: string }[]).map(({ endpoint }) => endpoint),
    server.brokers,
  );
});

test('without a cluster, a topic or a group the commands end with an error', async () => {
  for (const [args, code, part] of [
    [['status', '--bootstrap', '127.0.0.1:1'], 1, /127\.0\.0\.1:1\b.*tidemark start/],
    [['consume', 'missing', '--bootstrap', server.bootstrap], 2, /'missing'/],
    [['topics', 'missing', '--bootstrap', server.bootstrap.replace(',', ', ')], 2, /'missing'/],
    [['topics', 'delete', 'missing', '--bootstrap', server.bootstrap], 2, /'missing'/],
    [['reassign', 'missing', '--replicas', '2', '--bootstrap', server.bootstrap], 2, /'missing'/],
    [['topics', 'alter', 'x', '--bootstrap', server.bootstrap], 2, /--config/],
    [['groups', 'missing', '--bootstrap', server.bootstrap], 2, /'missing'/],
    [['consume', 'x', '--from', 'yesterday'], 2, /latest/],
    [['consume', 'x', '--from', '5'], 2, /--partition/],
    [['consume', 'x', '--partition', '0', '--group', 'g'], 2, /--group/],
    [['status', '--bootstrap', 'a b'], 2, /host:port/],
  ] as const) {
    const { exitCode, out, err } = await tidemark(...args);
    assert.is(exitCode, code, args.join(' '));
    assert.match(err, part);
    assert.is(out, '');
  }
});

test.run();
