// time limit: 600 s
// real threads
// The simulator must find each of these faults in whole clusters. The search begins with a seed that is known
// to find the fault. A change of the product may change the seeds, which makes the test slower: `npm run sim
// -- --planted --only cluster` prints the new ones.
import { createHash } from 'node:crypto';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { sampleOf } from '../../tools/quick.ts';
import { findFault, simulateWith } from '../fault-run.ts';
import { clusterFaults } from './planted-faults.ts';

for (const { name, seed } of sampleOf(clusterFaults, clusterFaults.length / 6))
  test(`the simulator finds that ${name}`, async () => {
    assert.ok(await findFault('cluster', name, seed), 'no seed has found it');
  });

/** A run with restarts of brokers, which load modules that are rarely needed. */
const WITH_RESTARTS = 3;

for (const fault of sampleOf(
  [
    'a batch that the ring overwrote meanwhile is kept',
    'a follower truncates its log to the HWM instead of by epoch',
  ],
  1,
))
  test(`a seed gives the same run in every process, with the fault: ${fault}`, async () => {
    const args = ['--only', 'cluster', '--seed', String(WITH_RESTARTS)];
    const [one, other] = [await simulateWith(fault, args), await simulateWith(fault, args)];
    assert.match(one.output, /is restarted$/m);
    assert.is(digestOf(other.output), digestOf(one.output));
  });

function digestOf(history: string): string {
  return createHash('sha256').update(history).digest('hex');
}

test.run();
