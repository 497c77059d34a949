// Channels and rings that fill up, and offsets that other threads read while they change.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TAIL_RING_BYTES } from '../../src/engine/common/limits.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { assertReplicated, until, withCluster } from './fixtures.ts';

const value = new Uint8Array(10_000);
const hundred = Array(100).fill({ value });
const rounds = Math.ceil((2 * TAIL_RING_BYTES) / (hundred.length * value.length));

test('a follower that the ring has overtaken reads the log, and ends with the same bytes', () =>
  withCluster({ brokers: 2, topicConfig: { 'retention.bytes': -1 } }, async (cluster) => {
    const producer = cluster.producer({ acks: 1 });
    const counted = (name: 'ringOverruns' | 'catchUps' | 'corruptFrames'): number =>
      cluster.metrics().reduce((sum, { counters }) => sum + counters[name], 0);
    const follower = 3 - partitionOf(cluster).leader;
    // The follower reads from the ring only once it has caught up.
    await cluster.producer().sendBatch('t', hundred);
    await cluster.faults.pause(follower);
    for (let round = 0; round < rounds; round++) await producer.sendBatch('t', hundred);
    await cluster.faults.resume(follower);
    const written = (1 + rounds) * hundred.length;
    await until('the follower has all records', () => partitionOf(cluster).leo[follower] === written);
    assert.ok(counted('ringOverruns') > 0, 'the follower was not overtaken');
    assert.ok(counted('catchUps') > 0);
    await assertReplicated(cluster, written);
    await producer.sendBatch('t', hundred);
    await assertReplicated(cluster, written + hundred.length);
    assert.is(counted('corruptFrames'), 0);
  }));

test('a follower appends nothing once pause() has resolved', () =>
  withCluster({ brokers: 2, topicConfig: { 'retention.bytes': -1 } }, async (cluster) => {
    const producer = cluster.producer({ acks: 1 });
    const follower = 3 - partitionOf(cluster).leader;
    for (let round = 0; round < 20; round++) {
      // The follower is busy with the records of the round before.
      await cluster.faults.pause(follower);
      const { leo } = partitionOf(cluster);
      await producer.sendBatch('t', hundred);
      assert.is(partitionOf(cluster).leo[follower], leo[follower]);
      await cluster.faults.resume(follower);
      await producer.send('t', { value });
    }
  }));

test('more records than the channels hold can be in flight, and all arrive', () =>
  withCluster({ partitions: 3 }, async (cluster) => {
    for (const acks of [0, 1, 'all'] as const) {
      const producer = cluster.producer({ acks, bufferBytes: 64 << 20, batchBytes: 200_000 });
      const value = new Uint8Array(20_000);
      await Promise.all(Array.from({ length: 20 }, () => producer.sendBatch('t', Array(50).fill({ value }))));
      await producer.close();
    }
    const committed = () =>
      [0, 1, 2].reduce((sum, partition) => sum + partitionOf(cluster, partition).hwm, 0);
    await until('all records are committed', () => committed() === 3_000);
    await assertReplicated(cluster, 3_000);
  }));

test('responses that together exceed a channel arrive one by one', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    const value = new Uint8Array(900_000);
    for (let n = 0; n < 4; n++) await producer.send('t', { value });
    const reads = Array.from({ length: 30 }, (_, n) =>
      cluster.read('t', { partition: 0, offset: n % 4, maxBytes: 1 }),
    );
    for (const [n, { records }] of (await Promise.all(reads)).entries()) {
      assert.equal([records.length, records[0].offset, records[0].value?.length], [1, n % 4, 900_000]);
    }
    assert.equal(await producer.send('t', { value: 'after' }), { partition: 0, offset: 4 });
  }));

test('under load the HWM never goes back, and is never above any LEO', () =>
  withCluster({ partitions: 2 }, async (cluster) => {
    const producer = cluster.producer({ batchBytes: 3_000 });
    const seen = [0, 0];
    for (let round = 0; round < 40; round++) {
      let pending = true;
      const sent = producer.sendBatch('t', numbered(500, 100)).then(() => {
        pending = false;
      });
      while (pending) {
        for (const partition of [0, 1]) {
          // status() reads the HWM before the LEOs, which only go up.
          const { hwm, leo } = partitionOf(cluster, partition);
          assert.ok(hwm >= seen[partition], `HWM went from ${seen[partition]} to ${hwm}`);
          for (const end of Object.values(leo)) assert.ok(hwm <= end, `HWM ${hwm} above ${end}`);
          seen[partition] = hwm;
        }
        await new Promise((resolve) => setImmediate(resolve));
      }
      await sent;
    }

    await assertReplicated(cluster, 20_000);
  }));

test.run();
