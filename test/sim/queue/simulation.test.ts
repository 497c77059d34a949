// time limit: 120 s
// Queues with failovers and unreliable workers. `npm run sim -- --only queue` runs many more seeds.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isQuick } from '../../tools/quick.ts';
import { assertSeedsPass } from '../seeds.ts';
import { runQueue } from './simulation.ts';

const SEEDS = isQuick ? 5 : 20;

test('a seed always gives the same run', async () => {
  const first = await runQueue(7, { seconds: 5 });
  assert.equal(await runQueue(7, { seconds: 5 }), first);
  assert.not.equal((await runQueue(8, { seconds: 5 })).hash, first.hash);
});

test('no job is lost, held twice or settled late, whatever fails', async () => {
  const { counts } = await assertSeedsPass('queue', SEEDS, 10);
  const { deliveries, rejected, dead, failovers } = counts;
  assert.ok(
    deliveries > SEEDS * 200 && rejected > SEEDS && dead > SEEDS && failovers > SEEDS,
    JSON.stringify(counts),
  );
});

test.run();
