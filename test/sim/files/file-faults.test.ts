// A sample of the faults in files. main.ts runs all of them.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isQuick, oneIfQuick } from '../../tools/quick.ts';
import { buildBaseStates } from './base-state.ts';
import { type Case, casesOf, controlOf, replayCommand, sampleCases } from './cases.ts';
import { outcomeOf } from './outcome.ts';
import { restartWith } from './restart.ts';
import { WORKLOADS } from './workloads.ts';

const bases = await buildBaseStates(WORKLOADS, oneIfQuick([1, 3]));
const cases = bases.flatMap(casesOf);
const fileKinds = new Set(cases.map(({ fileKind }) => fileKind));
const sampleSize = isQuick ? 10 : fileKinds.size;

async function assertNoFailure(sample: readonly Case[]): Promise<void> {
  const failures: string[] = [];
  for (const testCase of sample) {
    const { name, failure } = outcomeOf(testCase, await restartWith(testCase));
    if (failure !== undefined) failures.push(`${name}: ${failure}\n${replayCommand(testCase)}`);
  }
  assert.is(failures.length, 0, failures.join('\n\n'));
}

test('the workloads leave the kinds of files that only some clusters have', () => {
  for (const kind of ['N.timeindex', 'N.txnindex', 'N.snapshot', 'metadata N-N.checkpoint'])
    assert.ok(fileKinds.has(kind), kind);
});

test('a start without a fault has everything, and warns of nothing', () =>
  assertNoFailure(bases.map(controlOf)));

test('a fault in any kind of file changes nothing, or a sole replica reports its loss', () =>
  assertNoFailure(sampleCases(cases, sampleSize, ({ fileKind }) => fileKind)));

test.run();
