import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isQuick } from '../../tools/quick.ts';
import { GroupSimulation } from './group-simulation.ts';
import type { PlantedFault } from './simulated-log.ts';

const SEEDS = 25;

test('a group survives failures of its members, its coordinators and its log', () => {
  for (let seed = 1; seed <= (isQuick ? 3 : SEEDS); seed++) {
    const simulation = new GroupSimulation(seed);
    assert.equal(simulation.run().slice(0, 5), [], `seed ${seed}`);
    assert.ok(simulation.checker.assignments > 0);
  }
});

const planted: readonly PlantedFault[] = [
  'acknowledges before the commit',
  'never ticks',
  'forgets sessions in a failover',
];
for (const fault of planted)
  test(`the simulation detects a coordinator that ${fault}`, () => {
    let seed = 1;
    while (seed <= SEEDS && new GroupSimulation(seed, fault).run().length === 0) seed++;
    assert.ok(seed <= SEEDS);
  });

test.run();
