import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TAIL_RING_BYTES } from '../../src/engine/common/limits.ts';
import { partitionOf } from '../cluster/helpers.ts';
import { assertReplicated, until, withCluster } from './fixtures.ts';

const value = new Uint8Array(10_000);
const hundred = Array(100).fill({ value });
const rounds = Math.ceil((2 * TAIL_RING_BYTES) / (hundred.length * value.length));

test('a follower that the ring has overtaken reads the log, and ends with the same bytes', () =>
  withCluster({ brokers: 2, topicConfig: { 'retention.bytes': -1 } }, async (cluster) => {
    const producer = cluster.producer({ acks: 1 });
    const counted = (name: 'laps' | 'catchUps' | 'corruptFrames'): number =>
      cluster.metrics().reduce((sum, { counters }) => sum + counters[name], 0);
    const follower = 3 - partitionOf(cluster).leader;
    // The follower reads from the ring only once it has caught up.
    await cluster.producer().sendBatch('t', hundred);
    await cluster.faults.pause(follower);
    for (let round = 0; round < rounds; round++) await producer.sendBatch('t', hundred);
    await cluster.faults.resume(follower);
    const written = (1 + rounds) * hundred.length;
    await until('the follower has all records', () => partitionOf(cluster).leo[follower] === written);
    assert.ok(counted('laps') > 0, 'the follower was not overtaken');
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

test.run();
