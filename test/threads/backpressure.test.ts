import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { RecordPlace } from '../../src/index.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { outcomeOf, rejection } from '../engine/client/error-assertions.ts';
import { assertReplicated, until, withCluster } from './fixtures.ts';

test('sends beyond a small buffer wait, and all records arrive in order', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer({ bufferBytes: 20_000, batchBytes: 4_000 });
    const sends: Promise<RecordPlace>[] = [];
    let most = 0;
    for (const record of numbered(5_000, 500)) {
      sends.push(producer.send('t', record));
      most = Math.max(most, producer.bufferedBytes);
    }
    const watch = setInterval(() => {
      most = Math.max(most, producer.bufferedBytes);
    }, 1);
    const places = await Promise.all(sends);
    clearInterval(watch);
    assert.equal(
      places.map(({ offset }) => offset),
      places.map((_, n) => n),
    );
    assert.ok(most > 15_000 && most < 20_000 + 600, `${most} bytes were buffered`);
    assert.is(producer.bufferedBytes, 0);
    await assertReplicated(cluster, 5_000);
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

test('a send fails when the buffer is full for maxBlockMs, or when no response comes in time', () =>
  withCluster({ brokers: 1, deliveryTimeoutMs: 2_000, sessionMs: 60_000 }, async (cluster) => {
    const producer = cluster.producer({ bufferBytes: 1_000, batchBytes: 500, maxBlockMs: 200 });
    await producer.send('t', { value: 'v' });
    await cluster.faults.pause(1);
    const sends = numbered(20, 200).map((record) => outcomeOf(producer.send('t', record)));
    const outcomes = await Promise.all(sends);
    await cluster.faults.resume(1);
    const late = outcomes.filter(rejection('BUFFER_EXHAUSTED'));
    const pending = outcomes.filter(rejection('REQUEST_TIMED_OUT'));
    assert.equal([late.length > 10, pending.length > 0, late.length + pending.length], [true, true, 20]);
    const written = 1 + pending.length;
    assert.is(producer.bufferedBytes, 0);
    // Unacknowledged records were written all the same. Those that did not fit into the buffer were not.
    await until('the broker has caught up', () => partitionOf(cluster).hwm === written);
    assert.equal(await producer.send('t', { value: 'w' }), { partition: 0, offset: written });
  }));

test.run();
