// time limit: 120 s
// Consumer groups in the newer protocol. `npm run sim -- --only groups` runs many more seeds.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isQuick } from '../../tools/quick.ts';
import { assertSeedsPass } from '../seeds.ts';
import { runGroups } from './simulation.ts';

const SEEDS = isQuick ? 6 : 20;

test('a seed always gives the same run', async () => {
  const first = await runGroups(3, { seconds: 4 });
  assert.equal(await runGroups(3, { seconds: 4 }), first);
  assert.not.equal((await runGroups(4, { seconds: 4 })).hash, first.hash);
});

test('no partition has two members, whatever fails', async () => {
  const { counts } = await assertSeedsPass('groups', SEEDS, 10);
  assert.ok(counts.moves > SEEDS * 20, JSON.stringify(counts));
});

test.run();
