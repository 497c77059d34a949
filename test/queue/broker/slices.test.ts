// No queue may hold its broker's thread for long, whatever it contains. So each loop over its jobs has to yield.
// only in test:all: it fills queues with thousands of jobs
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Meter, scenarios } from './slice-scenarios.ts';

const COUNT = 2_000;
const YIELDS_PER_SLICE = 500;

for (const [name, scenario] of Object.entries(scenarios))
  test(name, async () => {
    const operations = [{ operation: 'prepare', yields: 0, minYields: 0 }];
    const meter: Meter = {
      begin: (operation, yieldsPerJob = 0) =>
        operations.unshift({ operation, yields: 0, minYields: yieldsPerJob * COUNT }),
      // The broker checks its slice at each yield.
      startSlice: () => () => ++operations[0].yields % YIELDS_PER_SLICE === 0,
      iterate: (work) => work(),
    };
    await scenario(meter, COUNT);
    assert.equal(
      operations.filter(({ yields, minYields }) => yields < minYields),
      [],
    );
  });

test.run();
