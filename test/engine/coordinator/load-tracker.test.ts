import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { LoadTracker } from '../../../src/engine/coordinator/load-tracker.ts';
import { packReplicas } from '../../../src/engine/shared/measurements.ts';
import { TestCluster } from '../core/metadata/fixtures.ts';
import { FakeClock } from './environment-fixtures.ts';

test('traffic is a moving average, which outlives the broker that has counted it', async () => {
  const metadata = new TestCluster(2);
  metadata.createTopic('t', [[1, 2]]);
  const { id } = metadata.partition('t', 0);
  const counters = { id, logBytes: 500, recordsIn: 0, bytesIn: 0, recordsOut: 0, bytesOut: 0 };
  const alive = [{ handle: { request: async () => packReplicas([counters]) } }];
  const clock = new FakeClock();
  const loads = new LoadTracker(clock, { alive } as never, () => metadata.image);
  loads.start();
  const after = async (seconds: number): Promise<number[]> => {
    clock.lag(seconds * 1000);
    await loads.measure(1000);
    return [1, 2].map((broker) => Math.round(loads.ofBroker(broker).bytesPerSecond / 1e5) / 10);
  };
  for (let step = 0; step < 60; step++) {
    counters.bytesIn += 10e6;
    counters.bytesOut += 30e6;
    await after(10);
  }
  // The leader receives 1 MB/s, and sends them to its follower and to three consumers.
  assert.equal(await after(0), [5, 1]);
  alive.pop();
  assert.equal(await after(60), [1.8, 0.4]);
  assert.is(loads.ofPartition(id).bytes, 500);
});

test.run();
