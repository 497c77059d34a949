// time limit: 120 s
// Queues with failovers and unreliable workers. `npm run sim -- --only queue` runs many more seeds.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isQuick } from '../../tools/quick.ts';
import { assertSeedsPass } from '../seeds.ts';
import { runQueue } from './simulation.ts';

const SEEDS = isQuick ? 5 : 20;

test('a seed always gives the same run', async () => {
  const first = await runQueue(7, { seconds: 3 });
  assert.equal(await runQueue(7, { seconds: 3 }), first);
  assert.not.equal((await runQueue(8, { seconds: 3 })).hash, first.hash);
});

test('a queue keeps its promises, whatever fails', async () => {
  const { counts } = await assertSeedsPass('queue', SEEDS, 10);
  const { runs, stalls, failovers, deletions, replays, entries } = counts;
  assert.ok(
    Math.min(runs / 30, stalls * 2, failovers, deletions, replays, entries) > SEEDS,
    JSON.stringify(counts),
  );
});

(isQuick ? test.skip : test)('a worker may come back before the stall of its jobs is committed', async () => {
  assert.is((await runQueue(980_873_156, { seconds: 10 })).violation, undefined);
});

test.run();
