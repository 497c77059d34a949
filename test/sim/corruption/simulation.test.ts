// Corrupt and missing files. `npm run sim -- --only corruption` runs many more seeds.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isQuick } from '../../tools/quick.ts';
import { assertSeedsPass } from '../seeds.ts';
import { runCorruption } from './simulation.ts';

/** Every third seed has one broker, from the first on. */
const SEEDS = isQuick ? 2 : 12;

test('a record is lost only if every copy of it is, and never in silence', async () => {
  const { counts } = await assertSeedsPass('corruption', SEEDS, 10);
  assert.ok(counts.repaired > 0 && counts.lost > 0, JSON.stringify(counts));
});

if (!isQuick)
  test('batches that a replica has cut do not return into its holes', async () => {
    assert.is((await runCorruption(86_293, { seconds: 10 })).violation, undefined);
  });

test.run();
