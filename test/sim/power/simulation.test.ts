// time limit: 300 s
// Power failures under a mixed workload. `npm run sim -- --only power` runs many more seeds.
// only in test:all: it simulates whole clusters
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isSampled } from '../../tools/quick.ts';
import { assertSeedsPass } from '../seeds.ts';

/** Odd seeds have one broker, and even seeds three. */
const SEEDS = isSampled ? 2 : 3;

test('after a power failure a cluster starts by itself, and has everything but the last two seconds', async () => {
  const { counts } = await assertSeedsPass('power', SEEDS, 10);
  assert.ok(counts.failures > 4 * SEEDS && counts.promises > 10 * counts.failures, JSON.stringify(counts));
});

test.run();
