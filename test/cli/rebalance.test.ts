// time limit: 120 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ProgressLine } from '../../src/cli/progress.ts';
import { waitForMoves } from '../../src/cli/rebalance.ts';
import type { Rebalance } from '../../src/index.ts';
import { until } from '../threads/fixtures.ts';
import { linesOf } from './fixtures.ts';
import { launch, runOn, withServer } from './program-fixtures.ts';

test('partitions are spread over all brokers, but not by a dry run', () =>
  withServer(['--brokers', '3', '--topic', 't:9'], async (server) => {
    const run = (...args: string[]): Promise<string> => runOn(server, args);
    const lines = Array.from({ length: 3_000 }, (_, n) => `${n}:${'.'.repeat(100)}\n`).join('');
    await runOn(server, ['produce', 't', '--key-separator', ':'], lines);
    await run('reassign', 't', '--brokers', '1', '--replicas', '1');
    await until('all replicas are on broker 1', async () => /No replicas move/.test(await run('reassign')));

    const planned = linesOf(await run('rebalance', '--dry-run', '--json'))[0] as unknown as Rebalance;
    assert.equal(
      planned.before.map(({ leaders }) => leaders),
      [9, 0, 0],
    );
    assert.ok(planned.before[0].bytesPerSecond > 0);
    assert.match(
      await run('rebalance', '--dry-run'),
      /^ +1 {2}9 -> 3 .* MiB\/s\n.*\n.*\n\d partitions change/m,
    );
    // It ends once everything has moved.
    await run('rebalance', '--throttle', '10000000');
    const after = linesOf(await run('rebalance', '--dry-run', '--json'))[0] as unknown as Rebalance;
    assert.equal(after.moves, []);
    assert.equal(
      after.before.map(({ leaders }) => leaders),
      [3, 3, 3],
    );

    const { exitCode, err } = await launch(['rebalance', '--brokers', '7', '--bootstrap', server.bootstrap])
      .ended;
    assert.is(exitCode, 2);
    assert.match(err, /broker 7/);
  }));

test('a move counts as done although the broker that is asked learns of it late', async () => {
  const replicas = [[1], [1], [2]];
  const cluster = {
    client: { admin: { listReassignments: async () => [] } },
    describe: async () => ({ topics: [{ name: 't', partitions: [{ replicas: replicas.shift() }] }] }),
  };
  const move = { topic: 't', partition: 0, before: [1], after: [2], bytes: 0 };
  await waitForMoves(cluster as never, [move], new ProgressLine({} as never));
  assert.equal(replicas, []);
});

test.run();
