import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { sinceEpochMs } from '../../../src/engine/common/wall-time.ts';
import type { ReadOptions } from '../../../src/index.ts';
import { text } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { until, withCluster } from './fixtures.ts';

const TIMES = [100, 300, 200, 400, 2 ** 33, 2 ** 33];

test('a read by timestamp begins with the first record that is not older, at every replica', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    // One batch for each record, so that the search passes several batches.
    for (const [n, timestamp] of TIMES.entries()) await producer.send('t', { value: `${n}`, timestamp });
    const from = async (timestamp: number, broker?: number): Promise<(string | null)[]> => {
      const { records } = await cluster.read('t', { partition: 0, timestamp, broker });
      return records.map(({ value }) => text(value));
    };
    const all = ['0', '1', '2', '3', '4', '5'];
    assert.equal(await from(0), all);
    assert.equal(await from(101), all.slice(1));
    assert.equal(await from(350), all.slice(3));
    assert.equal(await from(401), all.slice(4));
    for (const broker of [1, 2, 3]) {
      await until(
        'the replica knows that all records are committed',
        async () => (await from(0, broker)).length === 6,
      );
      assert.equal(await from(2 ** 33, broker), all.slice(4), `broker ${broker}`);
    }
  }));

test('a read by timestamp begins at the end if every record is older, and can wait there', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const producer = cluster.producer();
    await producer.sendBatch('t', [
      { value: 'a', timestamp: 1 },
      { value: 'b', timestamp: 2 },
    ]);
    assert.equal(await cluster.read('t', { partition: 0, timestamp: 3 }), {
      records: [],
      nextOffset: 2,
      hwm: 2,
    });
    const waiting = cluster.read('t', { partition: 0, timestamp: 3, waitMs: 5_000 });
    await producer.send('t', { value: 'c', timestamp: 3 });
    const { records } = await waiting;
    assert.equal(
      records.map(({ offset, timestamp }) => [offset, timestamp]),
      [[2, 3]],
    );
  }));

test('LogAppendTime: records have the time at which the leader appended them', () =>
  withCluster({ topicConfig: { 'message.timestamp.type': 'LogAppendTime' } }, async (cluster, { strand }) => {
    const before = sinceEpochMs(strand.clock.wallClock());
    await cluster.producer().send('t', { value: 'a', timestamp: 5 });
    const { records } = await cluster.read('t', { partition: 0, timestamp: before });
    assert.is(records.length, 1);
    assert.ok(
      records[0].timestamp >= before && records[0].timestamp <= sinceEpochMs(strand.clock.wallClock()),
    );
  }));

test('a read takes either an offset or a timestamp', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const read = (options: Partial<ReadOptions>) => cluster.read('t', { partition: 0, ...options });
    await assertRejected(read({ offset: 0, timestamp: 0 }), 'INVALID_ARGUMENT', /offset.*timestamp/);
    await assertRejected(read({}), 'INVALID_ARGUMENT', /offset/);
    for (const timestamp of [-1, 1.5, Number.NaN])
      await assertRejected(read({ timestamp }), 'INVALID_ARGUMENT', /timestamp/);
  }));

test.run();
