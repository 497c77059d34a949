// time limit: 600 s
// real threads
// The simulator must find each of these faults within a few hundred seeds. The search begins with a seed that is known to
// find the fault, where there is one. A change of the product may change the seeds: `npm run sim -- --planted` prints the
// new ones. Faults of whole clusters have a test of their own.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { sampleOf } from '../tools/quick.ts';
import { FAULTS, findFault, simulateWith } from './fault-run.ts';

for (const kind of ['quorum', 'queue', 'transactions', 'groups', 'corruption', 'clients'] as const)
  for (const { name, seed } of sampleOf(FAULTS[kind], FAULTS[kind].length / 6))
    test(`the simulator finds that ${name}`, async () => {
      assert.ok(await findFault(kind, name, seed), 'no seed has found it');
    });

test('an unknown fault is reported as such, and not as one that was not found', async () => {
  const outcome = await simulateWith('no such fault', []).catch((error: Error) => error);
  assert.instance(outcome, Error);
  assert.match((outcome as Error).message, "'no such fault'");
});

test.run();
