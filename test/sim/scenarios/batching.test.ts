// When a producer sends its batches. Replication costs about the same for a small batch as for a large one.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { SegmentLog } from '../../../src/engine/log/segments/segment-log.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import type { Cluster } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { batchesIn } from '../../engine/log/log-fixtures.ts';
import { type Simulation, sleep, takes, withCluster } from './fixtures.ts';

const CALLERS = 128;
const ROUNDS = 50;

/** Returns the number of batches in the leaders' logs. */
function batchCount(cluster: Cluster, simulation: Simulation): number {
  const counts = (cluster.coordinator.topics.get('t')?.partitions ?? []).map(({ id, leader }) => {
    const log = simulation.threadOf(leader).broker?.replicas[id]?.log;
    return log === undefined ? 0 : batchesIn(log as SegmentLog).length;
  });
  return counts.reduce((sum, count) => sum + count, 0);
}

test('the records of 128 callers with keys make little more than one batch for each partition', () =>
  withCluster({ partitions: 3 }, async (cluster, simulation) => {
    const producer = cluster.producer();
    let keys = 0;
    const call = async (): Promise<void> => {
      for (let round = 0; round < ROUNDS; round++) await producer.send('t', { key: `${keys++}`, value: 'v' });
    };
    await Promise.all(Array.from({ length: CALLERS }, call));
    const perRound = batchCount(cluster, simulation) / ROUNDS;
    // Three would be ideal. A producer that always sends in a microtask makes about five.
    assert.ok(perRound < 4.2, `${perRound} batches for ${CALLERS} records`);
  }));

test('a producer with nothing in flight sends before its event loop runs again', () =>
  withCluster({}, async (cluster, simulation) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'first' });
    const sent = producer.send('t', { value: 'second' });
    simulation.host.main?.stall(100);
    await sleep(50);
    assert.is(batchCount(cluster, simulation), 2);
    await sent;
  }));

test('a record does not wait for the batch of another partition, whose leader hangs', () =>
  withCluster({ partitions: 2, replicationFactor: 1 }, async (cluster) => {
    const producer = cluster.producer();
    const send = (partition: number) => producer.send('t', { partition, value: 'v' });
    await Promise.all([send(0), send(1)]);
    const { leader } = partitionOf(cluster);
    await cluster.faults.pause(leader);
    const blocked = send(0);
    await sleep(1);
    await takes(0, 1, send(1));
    await cluster.faults.resume(leader);
    await blocked;
  }));

test('a busy producer sends before its event loop runs again if it is flushed or closed', async () => {
  for (const method of ['flush', 'close'] as const) {
    await withCluster({ partitions: 2, replicationFactor: 1 }, async (cluster, simulation) => {
      const producer = cluster.producer();
      const send = (partition: number) => producer.send('t', { partition, value: 'v' });
      await Promise.all([send(0), send(1)]);
      const calls: Promise<unknown>[] = [send(0)];
      // The first batch leaves in a microtask.
      await Promise.resolve();
      calls.push(send(1), producer[method]());
      simulation.host.main?.stall(100);
      await sleep(50);
      assert.is(batchCount(cluster, simulation), 4, method);
      await Promise.all(calls);
    });
  }
});

test('an idle producer sends all batches of a large call before its event loop runs again', () =>
  withCluster({ partitions: 3 }, async (cluster, simulation) => {
    const producer = cluster.producer({ batchBytes: 1_000 });
    await producer.send('t', { value: 'first' });
    const records = [0, 0, 1].map((partition) => ({ partition, value: 'v'.repeat(400) }));
    const sent = producer.sendBatch('t', records);
    simulation.host.main?.stall(100);
    await sleep(50);
    assert.is(batchCount(cluster, simulation), 3);
    await sent;
  }));

// That is the case if a test runner has replaced setImmediate() before Tidemark was imported.
for (const bufferBytes of [1 << 20, 1_000])
  test(`a deferred batch is sent even if the event loop's next turn never comes, with a buffer of ${bufferBytes} bytes`, () =>
    withCluster({ partitions: 3 }, async (cluster, simulation) => {
      const producer = cluster.producer({ bufferBytes, batchBytes: 500 });
      await producer.send('t', { value: 'first' });
      const clock = simulation.host.main?.clock as Clock;
      const { yieldToEventLoop } = clock;
      clock.yieldToEventLoop = () => new Promise(() => undefined);
      let keys = 0;
      const call = async (): Promise<void> => {
        for (let round = 0; round < 5; round++)
          await producer.send('t', { key: `${keys++}`, value: 'v'.repeat(200) });
      };
      await takes(0, 1_000, Promise.all(Array.from({ length: 16 }, call)));
      clock.yieldToEventLoop = yieldToEventLoop;
    }));

test.run();
