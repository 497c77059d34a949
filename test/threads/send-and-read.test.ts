// Records that real threads pass through shared memory.
// also in npm test: it covers memory ordering and wake-ups
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { partitionOfKey } from '../../src/engine/client/topic-sender.ts';
import type { Cluster, ReadRecord } from '../../src/index.ts';
import { partitionOf, text } from '../cluster/helpers.ts';
import { assertReplicated, withCluster } from './fixtures.ts';

/** All committed records of a partition. `maxBytes` makes the reads small. */
async function readAll(cluster: Cluster, partition = 0, maxBytes?: number): Promise<ReadRecord[]> {
  const all: ReadRecord[] = [];
  for (let offset = 0; ; ) {
    const { records, nextOffset, hwm } = await cluster.read('t', { partition, offset, maxBytes });
    all.push(...records);
    if (nextOffset === hwm) return all;
    assert.ok(nextOffset > offset, `a read at ${offset} returned nothing`);
    offset = nextOffset;
  }
}

const values = (records: readonly ReadRecord[]): (string | null)[] => records.map(({ value }) => text(value));

test('every record is at the offset that its promise returned, with and without keys, without gaps', () =>
  withCluster({ partitions: 4 }, async (cluster) => {
    const producer = cluster.producer({ batchBytes: 2_000 });
    const records = Array.from({ length: 3_000 }, (_, n) => ({
      key: n % 3 === 0 ? undefined : `key ${n % 11}`,
      value: `value ${n}`,
    }));
    const places = await Promise.all([
      ...records.slice(0, 1_500).map((record) => producer.send('t', record)),
      producer.sendBatch('t', records.slice(1_500)),
    ]).then((all) => all.flat());
    const found = new Map<string, string | null>();
    for (let partition = 0; partition < 4; partition++) {
      const all = await readAll(cluster, partition, 5_000);
      assert.equal(
        all.map(({ offset }) => offset),
        all.map((_, n) => n),
      );
      for (const { offset, value } of all) found.set(`${partition} ${offset}`, text(value));
    }
    assert.is(found.size, 3_000);
    for (const [n, { partition, offset }] of places.entries()) {
      assert.is(found.get(`${partition} ${offset}`), `value ${n}`);
      const { key } = records[n];
      if (key !== undefined) assert.is(partition, partitionOfKey(key, 4));
    }
    await assertReplicated(cluster, 3_000);
  }));

test('the largest possible batch can be written and read', () =>
  withCluster({ topicConfig: { 'max.message.bytes': 2 * 1024 * 1024 - 4096 } }, async (cluster) => {
    const producer = cluster.producer();
    const value = new Uint8Array(2 * 1024 * 1024 - 4096 - 61 - 14).map((_, n) => n * 7);
    for (let n = 0; n < 6; n++) await producer.send('t', { value });
    const { records, nextOffset } = await cluster.read('t', { partition: 0, offset: 4, maxBytes: 1 });
    assert.is(nextOffset, 5);
    assert.is(Buffer.compare(records[0].value as Uint8Array, value), 0);
    await assertReplicated(cluster, 6);
  }));

test('a follower returns every acknowledged record', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    const { leader, replicas } = partitionOf(cluster);
    for (let n = 0; n < 50; n++) {
      await producer.send('t', { value: `${n}` });
      for (const broker of replicas) {
        const { records, hwm } = await cluster.read('t', { partition: 0, offset: n, broker });
        assert.equal([values(records), hwm], [[`${n}`], n + 1], `broker ${broker}, leader ${leader}`);
      }
    }
  }));

test('a new record wakes a long poll, at the leader and at followers', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    for (let offset = 0; offset < 60; offset++) {
      const from = { partition: 0, offset, broker: 1 + (offset % 3) };
      // After a lost wake-up, this read outlasts the time limit of the file.
      const poll = cluster.read('t', { ...from, waitMs: 600_000 });
      // Every second time, a later read shows that the broker has parked the poll before the record comes.
      if (offset % 2 === 0) await cluster.read('t', from);
      await producer.send('t', { value: `${offset}` });
      assert.equal(values((await poll).records), [`${offset}`]);
    }
  }));

test.run();
