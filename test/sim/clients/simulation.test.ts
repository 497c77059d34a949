// time limit: 180 s
// A careless application. `npm run sim -- --only clients` runs many more seeds.
// only in test:all: it simulates whole clusters
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isSampled } from '../../tools/quick.ts';
import { assertSeedsPass } from '../seeds.ts';
import { runClients } from './simulation.ts';

const SEEDS = isSampled ? 4 : 20;

test('a seed always gives the same run', async () => {
  const first = await runClients(3, { seconds: 2 });
  assert.equal(await runClients(3, { seconds: 2 }), first);
});

test('an application that throws and closes at any moment copies each record once', async () => {
  const { counts } = await assertSeedsPass('clients', SEEDS, 10);
  const { committed, aborted, closed } = counts;
  assert.ok(Math.min(committed, aborted, closed) > SEEDS * 5, JSON.stringify(counts));
});

test.run();
