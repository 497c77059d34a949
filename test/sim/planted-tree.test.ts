// Planted faults name modules and code, so a move or a rename can break them. The search for them takes minutes.
import { readFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { plantedFaults as queueFaults } from '../chaos/queue/planted-faults.ts';
import { plantedFaults as bullmqFaults } from '../interop/differential/planted-faults.ts';
import { FAULTS } from './fault-run.ts';
import { withFault } from './planted-tree.ts';

test('every fault can be planted', () => {
  const errors: string[] = [];
  for (const fault of [...Object.values(FAULTS).flat(), ...queueFaults, ...bullmqFaults]) {
    try {
      withFault(readFileSync(new URL(`../../src/${fault.module}.js`, import.meta.url), 'utf8'), fault);
    } catch (error) {
      errors.push((error as Error).message);
    }
  }
  assert.equal(errors, []);
});

test.run();
