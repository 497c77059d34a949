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

const REGRESSIONS: Record<string, number> = {
  "a batch in a value is no copy, even if its length and its outer batch's header are destroyed": 84_380,
  'batches that a replica has cut do not return into its holes': 86_293,
  'a guessed epoch does not replace that of a batch with another fault': 86_398,
  'the checkpoint tells the epoch of a gap if a power failure has torn all lists of epochs': 1_422,
  'a hole in the tail does not cover what a power failure explains': 78,
};

for (const [name, seed] of Object.entries(isQuick ? {} : REGRESSIONS))
  test(name, async () => assert.is((await runCorruption(seed, { seconds: 10 })).violation, undefined));

test.run();
