// Records as a producer sends them, and as reads return them.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { partitionOfKey } from '../../../src/engine/client/topic-sender.ts';
import { sinceEpochMs } from '../../../src/engine/common/wall-time.ts';
import type { Cluster, ReadRecord, RecordInput } from '../../../src/index.ts';
import { numbered, partitionOf, text } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { sleep, takes, until, withCluster } from './fixtures.ts';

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

test('keys, values, headers, timestamps and tombstones are read as they were sent', () =>
  withCluster({}, async (cluster, { strand: { clock } }) => {
    const producer = cluster.producer();
    const bytes = Uint8Array.from({ length: 256 }, (_, n) => n);
    const startedMs = sinceEpochMs(clock.wallClock());
    const sent: RecordInput[] = [
      { key: 'key', value: 'värde ✓' },
      { key: bytes, value: bytes, timestamp: 1_500_000_000_123 },
      { key: null, value: null },
      { value: '', headers: { one: '1', two: bytes, none: null } },
      {
        value: 'pairs',
        headers: [
          ['same', 'a'],
          ['same', 'b'],
        ],
        timestamp: 0,
      },
      {},
    ];
    const places = await producer.sendBatch('t', sent);
    assert.equal(
      places,
      [0, 1, 2, 3, 4, 5].map((offset) => ({ partition: 0, offset })),
    );
    const { records, nextOffset, hwm } = await cluster.read('t', { partition: 0, offset: 0 });
    assert.equal([nextOffset, hwm], [6, 6]);
    assert.equal(values(records), ['värde ✓', text(bytes), null, '', 'pairs', null]);
    assert.equal(
      records.map(({ key }) => key && Buffer.from(key).toString('hex')),
      [Buffer.from('key').toString('hex'), Buffer.from(bytes).toString('hex'), null, null, null, null],
    );
    assert.equal(
      records[3].headers.map(([name, value]) => [name, text(value)]),
      [
        ['one', '1'],
        ['two', text(bytes)],
        ['none', null],
      ],
    );
    assert.equal(
      records[4].headers.map(([name, value]) => [name, text(value)]),
      [
        ['same', 'a'],
        ['same', 'b'],
      ],
    );
    assert.equal([records[1].timestamp, records[4].timestamp], [1_500_000_000_123, 0]);
    for (const { timestamp } of [records[0], records[2], records[5]]) {
      assert.ok(timestamp >= startedMs && timestamp <= sinceEpochMs(clock.wallClock()));
    }
    for (const [n, { topic, partition, offset }] of records.entries()) {
      assert.equal([topic, partition, offset], ['t', 0, n]);
    }
  }));

test('a read returns private copies', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { key: 'the key', value: 'the value', headers: { name: 'the header' } });
    const { records } = await cluster.read('t', { partition: 0, offset: 0 });
    for (const data of [records[0].key, records[0].value, records[0].headers[0][1]]) {
      assert.instance(data?.buffer, ArrayBuffer);
      data?.fill(0);
    }
    await producer.sendBatch('t', numbered(2_000, 100));
    const [again] = (await cluster.read('t', { partition: 0, offset: 0 })).records;
    assert.equal(
      [text(again.key), text(again.value), text(again.headers[0][1])],
      ['the key', 'the value', 'the header'],
    );
  }));

test('records without a key stay on a partition for 16 KiB, and producers start at different ones', () =>
  withCluster({ partitions: 3 }, async (cluster) => {
    const record = { value: new Uint8Array(6_000) };
    const producer = cluster.producer();
    const partitions: number[] = [];
    while (partitions.length < 10) partitions.push((await producer.send('t', record)).partition);
    assert.equal(
      partitions.map((partition) => (partition - partitions[0] + 3) % 3),
      [0, 0, 0, 1, 1, 1, 2, 2, 2, 0],
    );
    const firsts = await Promise.all(Array.from({ length: 60 }, () => cluster.producer().send('t', record)));
    assert.is(new Set(firsts.map(({ partition }) => partition)).size, 3);
  }));

test('records of one key keep their order', () =>
  withCluster({ partitions: 3 }, async (cluster) => {
    const producer = cluster.producer({ batchBytes: 500 });
    for (let n = 0; n < 1_000; n++) void producer.send('t', { key: 'k', value: `${n}` });
    await producer.flush();
    const all = await readAll(cluster, partitionOfKey('k', 3));
    assert.equal(
      values(all).map(Number),
      all.map((_, n) => n),
    );
    assert.is(all.length, 1_000);
  }));

test('a read from the middle of a batch begins with the requested record', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    await cluster.producer().sendBatch('t', numbered(10, 0, 10));
    for (const offset of [0, 1, 5, 9, 10, 13, 19]) {
      const { records, nextOffset, hwm } = await cluster.read('t', { partition: 0, offset });
      assert.equal([nextOffset, hwm], [20, 20]);
      assert.equal(
        records.map((record) => [record.offset, Number(text(record.value))]),
        Array.from({ length: 20 - offset }, (_, n) => [offset + n, offset + n]),
      );
    }
  }));

test('maxBytes limits a read, but not below one batch', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    for (let n = 0; n < 5; n++) await producer.sendBatch('t', numbered(10, 100, n * 10));
    const read = (maxBytes: number) => cluster.read('t', { partition: 0, offset: 0, maxBytes });
    assert.is((await read(1)).nextOffset, 10);
    assert.is((await read(2_500)).nextOffset, 20);
    assert.is((await read(1 << 30)).nextOffset, 50);
    assert.equal(values(await readAll(cluster, 0, 1)).length, 50);
  }));

test('a read at the end returns nothing at once, and a read beyond it fails', () =>
  withCluster({}, async (cluster) => {
    assert.equal(await takes(0, 1, cluster.read('t', { partition: 0, offset: 0 })), {
      records: [],
      nextOffset: 0,
      hwm: 0,
    });
    await cluster.producer().send('t', { value: 'v' });
    assert.equal(await takes(0, 1, cluster.read('t', { partition: 0, offset: 1 })), {
      records: [],
      nextOffset: 1,
      hwm: 1,
    });
    await assertRejected(
      cluster.read('t', { partition: 0, offset: 2 }),
      'OFFSET_OUT_OF_RANGE',
      /from 0 up to 1/,
    );
    await assertRejected(
      cluster.read('t', { partition: 0, offset: 2 ** 53 - 1, waitMs: 5_000 }),
      'OFFSET_OUT_OF_RANGE',
    );
  }));

test('a long poll completes as soon as a new record is committed, at the leader and at followers', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'before' });
    const polls = [undefined, 1, 2, 3].map((broker) =>
      cluster.read('t', { partition: 0, offset: 1, waitMs: 20_000, broker }),
    );
    await sleep(1_000);
    await producer.send('t', { value: 'after' });
    for (const { records, nextOffset, hwm } of await takes(0, 2, Promise.all(polls)))
      assert.equal([values(records), nextOffset, hwm], [['after'], 2, 2]);
  }));

test('a long poll without a record ends after waitMs', () =>
  withCluster({}, async (cluster) => {
    const response = await takes(150, 152, cluster.read('t', { partition: 0, offset: 0, waitMs: 150 }));
    assert.equal(response, { records: [], nextOffset: 0, hwm: 0 });
  }));

test('retention drops the oldest records at all replicas, and the error names the new start', () =>
  withCluster({ topicConfig: { 'retention.bytes': 100_000, 'segment.bytes': 32_768 } }, async (cluster) => {
    const producer = cluster.producer({ batchBytes: 4_000 });
    for (let n = 0; n < 40; n++) await producer.sendBatch('t', numbered(100, 100, n * 100));
    const rejection = await assertRejected(
      cluster.read('t', { partition: 0, offset: 0 }),
      'OFFSET_OUT_OF_RANGE',
    );
    const first = Number(/from (\d+) up to 4000/.exec(rejection.message)?.[1]);
    assert.ok(first > 0 && first < 4_000, rejection.message);
    const { records } = await cluster.read('t', { partition: 0, offset: first });
    assert.equal([records[0].offset, Number.parseInt(text(records[0].value) ?? '', 10)], [first, first]);
    await until('all replicas have all records', () =>
      Object.values(partitionOf(cluster).leo).every((leo) => leo === 4_000),
    );
    for (const broker of partitionOf(cluster).replicas) {
      const { logStart } = await cluster.inspect('t', { broker, partition: 0 });
      assert.ok(logStart > 0, `broker ${broker}`);
    }
  }));

test.run();
