// real threads
// The commands that change topics, replicas and leaders of a running cluster.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { partitionOf } from '../cluster/helpers.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { allInSync, until, withCluster } from '../threads/fixtures.ts';
import { linesOf, tidemark } from './fixtures.ts';
import { runOn, type Server, startServer } from './program-fixtures.ts';

let server: Server;

test.before(async () => {
  server = await startServer('--brokers', '2', '--durability', 'memory');
});
test.after(async () => {
  server.child.kill('SIGINT');
  await server.ended;
});

const run = (args: readonly string[]): Promise<string> => runOn(server, args);

test('topics are altered, but not by a dry run or with a mistake', async () => {
  await run(['topics', 'create', 'a', 'b', '--config', 'segment.ms=5000']);
  const change = [
    'topics',
    'alter',
    'a',
    'b',
    '--partitions',
    '2',
    '--config',
    'retention.ms=9',
    '--reset',
    'segment.ms',
  ];
  const expected = ['a', 'b'].flatMap((topic) => [
    { topic, what: 'partitions', before: 1, after: 2 },
    { topic, what: 'retention.ms', before: -1, after: '9' },
    { topic, what: 'segment.ms', before: 5000, after: 'default' },
  ]);
  const set = async (): Promise<unknown> =>
    linesOf(await run(['configs', '--json'])).map(({ topic, property, value }) => [topic, property, value]);
  assert.equal(linesOf(await run([...change, '--dry-run', '--json'])), expected);
  await run(['topics', 'delete', 'b']);
  const { exitCode } = await tidemark(...change, '--bootstrap', server.bootstrap);
  assert.is(exitCode, 2);
  assert.equal(await set(), [['a', 'segment.ms', 5000]]);
  await run(['topics', 'create', 'b', '--config', 'segment.ms=5000']);
  assert.equal(linesOf(await run([...change, '--json'])), expected);
  assert.equal(await set(), [
    ['a', 'retention.ms', 9],
    ['b', 'retention.ms', 9],
  ]);
  assert.match(await run(['configs', 'b']), /^b +retention.ms +9 +topic\nb +segment.bytes +\d+ +default$/m);
  assert.match(await run(['topics']), /^a +2 .*\nb +2 /m);
  await run(['topics', 'delete', 'a', 'b']);
});

test('replicas move, but not by a dry run', async () => {
  await run(['topics', 'create', 'm:2']);
  const replicas = async (): Promise<unknown> => {
    const [{ partitions }] = linesOf(await run(['topics', 'm', '--json']));
    return (partitions as { replicas: number[] }[]).map((each) => each.replicas);
  };
  const before = await replicas();
  const move = ['reassign', 'm', '--brokers', '2', '--replicas', '1', '--json'];
  const planned = linesOf(await run([...move, '--dry-run']));
  assert.equal(
    planned.map(({ partition, after }) => [partition, after]),
    [
      [0, [2]],
      [1, [2]],
    ],
  );
  assert.equal(await replicas(), before);
  assert.equal(linesOf(await run(move)), planned);
  await until('the replicas have moved', async () => JSON.stringify(await replicas()) === '[[2],[2]]');
  assert.match(await run(['reassign']), /No replicas move/);
  assert.match(await run(['elect']), /No partition needs/);

  await run(['topics', 'delete', 'm']);
});

test('reassign warns below a min.insync.replicas that is set, and rebalance fails if a broker keeps replicas', () =>
  withDirectory((dataDir) =>
    withCluster({ dataDir, durability: 'os', listen: { port: 0 } }, async (cluster) => {
      await cluster.admin.createTopic('set', { config: { 'min.insync.replicas': 2 } });
      for (const place of [`--bootstrap=${cluster.addresses}`, `--data=${dataDir}`]) {
        const run = (line: string) => tidemark(...line.split(' '), place);
        // The default of 't' is 2 as well, but follows the number of replicas.
        const { exitCode, err } = await run('reassign t set --replicas 1 --dry-run');
        assert.equal([exitCode, err.match(/topics alter \w+/g)], [0, ['topics alter set']]);
        assert.is((await run('reassign set --replicas 2 --dry-run')).err, '');
        assert.is((await run('reassign sett --cancel')).exitCode, 2);
        const kept = await run('rebalance --brokers 1,2');
        assert.is(kept.exitCode, 2);
        assert.match(kept.err, /Broker 3 cannot be drained/);
        assert.match(
          (await run('queues send t 1')).err,
          'tidemark topics alter t --config cleanup.policy=queue',
        );
      }
    }),
  ));

test('all topics move together, also those of the cluster', async () => {
  await run(['topics', 'create', 'm']);
  await run(['consume', 'm', '--group', 'g']);
  const move = ['reassign', '--replicas', '1', '--dry-run', '--json'];
  const topics = linesOf(await run([...move, '--all'])).map(({ topic }) => topic);
  assert.equal([...new Set(topics)].sort(), ['__consumer_offsets', 'm']);
  for (const wrong of [move, [...move, '--all', 'm'], [...move, '--all', '--cancel']])
    assert.is((await tidemark(...wrong, '--bootstrap', server.bootstrap)).exitCode, 2);
  await run(['topics', 'delete', 'm']);
});

test('a move is cancelled, and an election, but no dry run, restores a leader once it is back', () =>
  withCluster({ brokers: 2, partitions: 2, listen: { port: 0 } }, async (cluster) => {
    const run = (...args: string[]): Promise<string> =>
      runOn({ bootstrap: cluster.addresses.join(',') }, args);
    const elect = ['elect', 't', '--json'];
    const [leader] = partitionOf(cluster).replicas;
    const other = 3 - leader;
    await cluster.admin.createTopic('u', { assignments: [[leader]] });
    for (let n = 0; n < 3; n++) await cluster.producer().send('u', { value: 'x'.repeat(500_000) });
    // The throttle keeps the move going for days.
    await cluster.admin.reassign([{ topic: 'u', partition: 0, replicas: [other] }], {
      throttleBytesPerSecond: 1,
    });
    const cancelled = [{ topic: 'u', partition: 0, before: [other], after: [leader] }];
    assert.is(await run('reassign', 't', '--cancel', '--json'), '');
    assert.equal(linesOf(await run('reassign', '--cancel', '--json')), cancelled);
    assert.equal(await cluster.admin.listReassignments(), []);

    await cluster.stopBroker(leader);
    const predict = (...args: string[]) =>
      tidemark(...args, '--dry-run', '--bootstrap', cluster.addresses.join(','));
    await until('u-0 has no leader', async () =>
      /^u +0 +none/m.test((await predict('elect', '--unclean')).out),
    );
    const { exitCode, out } = await predict(...elect);
    assert.equal([exitCode, linesOf(out)[0].code], [1, 'PREFERRED_LEADER_NOT_AVAILABLE']);
    await cluster.startBroker(leader);
    await allInSync(cluster);
    const expected = [{ topic: 't', partition: 0, leader }];
    assert.equal(linesOf(await run(...elect, '--dry-run')), expected);
    assert.equal(linesOf(await run(...elect)), expected);
    assert.match(await run('elect', 't'), /No partition needs/);
  }));

test.run();
