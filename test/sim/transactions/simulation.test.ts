// time limit: 180 s
// Transactional producers in whole clusters. `npm run sim -- --only transactions` runs many more seeds.
// only in test:all: it simulates whole clusters
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isSampled } from '../../tools/quick.ts';
import { assertSeedsPass } from '../seeds.ts';
import { runTransactions } from './simulation.ts';

const SEEDS = isSampled ? 8 : 20;

test('a seed always gives the same run', async () => {
  const first = await runTransactions(3, { seconds: 4 });
  assert.equal(await runTransactions(3, { seconds: 4 }), first);
  assert.not.equal((await runTransactions(4, { seconds: 4 })).hash, first.hash);
});

test('no transaction is half committed, and none without its offsets, whatever fails', async () => {
  const { counts } = await assertSeedsPass('transactions', SEEDS, 10);
  const { transactions, committed, fenced } = counts;
  assert.ok(transactions > SEEDS * 15 && committed > SEEDS * 8 && fenced > SEEDS, JSON.stringify(counts));
});

test.run();
