// time limit: 120 s
// The simulation of metadata quorums. `npm run sim` runs many more seeds.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isQuick, oneIfQuick } from '../tools/quick.ts';
import { assertSeedsPass } from './seeds.ts';
import { runSeed } from './simulation.ts';

const SEEDS = isQuick ? 8 : 25;

test('a seed always gives the same run', async () => {
  for (const seed of oneIfQuick([1, 2, 3, 5, 8])) {
    const lines: string[] = [];
    const first = await runSeed(seed, { seconds: 10 });
    const again = await runSeed(seed, { seconds: 10, trace: (line) => lines.push(line) });
    assert.equal(again, first);
    assert.ok(first.events > 100, `${first.events} events`);
    assert.ok(lines.length > first.events / 2, 'the trace is too short');
  }
});

test('different seeds give different runs', async () => {
  const hashes = new Set<number>();
  for (const seed of [1, 2, 3, 4, 5]) hashes.add((await runSeed(seed, { seconds: 3 })).hash);
  assert.is(hashes.size, 5);
});

test('no invariant is violated, and entries are committed', async () => {
  const { seeds, simulatedMs, counts } = await assertSeedsPass('quorum', SEEDS, 30);
  assert.is(seeds, SEEDS);
  assert.ok(simulatedMs >= SEEDS * 30_000);
  const { entries, terms } = counts;
  assert.ok(entries > SEEDS * 20 && terms > SEEDS * 2, `${entries} entries, ${terms} terms`);
});

test.run();
