// The same random operations on a data directory, Redis and PostgreSQL give the same results, apart from the differences
// that src/docs/queue/backends.md declares. ROUNDS sets the number of rounds.
// only in interop: it needs Redis and PostgreSQL
// time limit: 600 s
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withPlanted } from '../sim/planted-tree.ts';
import { isSampled, sampleOf } from '../tools/quick.ts';
import { dice } from '../tools/seed.ts';
import { ALLOWANCES, BACKENDS, declaredFor } from './differential/differences.ts';
import { plantedFaults } from './differential/planted-faults.ts';
import { findDifference, type Target } from './differential/round.ts';
import { runProgram } from './programs.ts';
import { sharedServers, testWith } from './servers.ts';

const ROUNDS = Number(process.env.ROUNDS ?? (isSampled ? 2 : 10));
/** A search ends at the first difference, which is usually in its first rounds. */
const SEARCHED_ROUNDS = 50;
const SEARCH_LIMIT_MS = 300_000;

const serverOf = sharedServers();
const targets = (): Promise<Target[]> =>
  Promise.all(
    BACKENDS.map(async (backend) => ({
      backend,
      url: (await serverOf(backend)).url,
      declared: declaredFor(backend),
    })),
  );

const seeds = (count: number): number[] => Array.from({ length: count }, () => 1 + dice.below(1e9));

test('the test knows each difference that the guide declares, and no other', () => {
  assert.equal([...new Set(BACKENDS.flatMap(declaredFor))].sort(), Object.keys(ALLOWANCES).sort());
});

testWith(...BACKENDS)('random operations show no difference that the guide does not declare', async () => {
  const difference = await findDifference(await targets(), seeds(ROUNDS));
  assert.ok(difference === undefined, difference);
});

for (const fault of sampleOf(plantedFaults, 0))
  testWith(...BACKENDS)(`they find that ${fault.name}`, async () => {
    const given = JSON.stringify({ targets: await targets(), seeds: seeds(SEARCHED_ROUNDS) });
    const { output, errors } = await withPlanted(fault, (built) =>
      runProgram(
        process.execPath,
        [join(built, 'test/interop/differential/child.js'), given],
        SEARCH_LIMIT_MS,
      ),
    );
    assert.match(output, /differs from the data directory/, output + errors);
  });

test.run();
