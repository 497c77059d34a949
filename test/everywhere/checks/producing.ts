import * as zlib from 'node:zlib';
import * as assert from 'uvu/assert';
import { partitionOfKey } from '../../../src/engine/client/topic-sender.ts';
import { json, type TidemarkError } from '../../../src/index.ts';
import { numbered } from '../../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../../engine/client/error-assertions.ts';
import type { Checks } from '../trial.ts';

const CODECS = ['none', 'gzip', 'snappy', 'lz4', ...('zstdCompressSync' in zlib ? ['zstd'] : [])] as const;

export const producing: Checks = {
  async 'records keep their key, value, headers and time'({ client, topic, records }) {
    const name = await topic(2);
    const producer = client.producer<{ n: number }>({ value: json });
    // Retention could delete a much older record before it is read.
    const time = Date.now() - 60_000;
    const record = { key: 'k', value: { n: 1 }, headers: { h: 'x' }, timestamp: time, partition: 1 };
    assert.equal(await producer.send(name, record), { partition: 1, offset: 0 });
    await producer.send(name, { value: null, partition: 1 });
    const [{ key, value, headers, timestamp }, tombstone] = await records(name, 1);
    assert.equal([String(key), json.decode(value), timestamp], ['k', { n: 1 }, time]);
    assert.equal(
      headers.map(([header, each]) => [header, String(each)]),
      [['h', 'x']],
    );
    assert.equal([tombstone.key, tombstone.value, tombstone.headers], [null, null, []]);
  },

  async 'the key chooses the partition'({ client, topic }) {
    const name = await topic(4);
    const keys = Array.from({ length: 20 }, (_, n) => `customer-${n}`);
    const places = await client.producer().sendBatch(
      name,
      keys.map((key) => ({ key, value: 'v' })),
    );
    assert.equal(
      places.map(({ partition }) => partition),
      keys.map((key) => partitionOfKey(key, 4)),
    );
  },

  async 'records arrive with all acks'({ client, topic, values }) {
    const name = await topic();
    for (const acks of [0, 1, 'all'] as const) {
      const producer = client.producer({ acks });
      const { offset } = await producer.send(name, { value: `${acks}` });
      // There is no response with acks 0.
      await producer.close();
      assert.is(offset === -1, acks === 0);
      if (acks === 0) await client.read(name, { partition: 0, offset: 0, waitMs: 10_000 });
    }
    assert.equal(await values(name), ['0', '1', 'all']);
  },

  async 'records arrive with all codecs'({ client, topic, values }) {
    const name = await topic();
    const expected: string[] = [];
    for (const compression of CODECS) {
      const records = numbered(100, 50).map(({ value }) => ({ value: `${compression} ${value}` }));
      const places = await client.producer({ compression: compression as 'none' }).sendBatch(name, records);
      assert.is(places[99].offset - places[0].offset, 99);
      expected.push(...records.map(({ value }) => value));
    }
    assert.equal(await values(name), expected);
  },

  async 'records that are not awaited are written once, and in order'({ client, topic, values }) {
    const name = await topic();
    const producer = client.producer({ idempotent: true, batchBytes: 1_000 });
    const sent = numbered(2_000).map((record) => producer.send(name, record));
    const places = await Promise.all(sent);
    assert.equal(
      places.map(({ offset }) => offset),
      sent.map((_, n) => n),
    );
    assert.equal(
      await values(name),
      sent.map((_, n) => `${n}`),
    );
  },

  async 'the first record creates its topic'({ client, name, values }) {
    const topic = name();
    await client.producer().send(topic, { value: 'first', partition: 0 });
    assert.equal(await values(topic), ['first']);
  },

  async 'records that cannot be written are rejected'({ client, topic }) {
    const name = await topic(1, { 'max.message.bytes': 10_000 });
    const producer = client.producer();
    await assertRejected(producer.send(name, { value: 'x'.repeat(20_000) }), 'MESSAGE_TOO_LARGE');
    await assertRejected(producer.send(name, { value: 'v', partition: 7 }), 'UNKNOWN_TOPIC_OR_PARTITION');
    await assertRejected(producer.send('no topic?', { value: 'v' }), 'INVALID_TOPIC_EXCEPTION');
    const compacted = await topic(1, { 'cleanup.policy': 'compact' });
    await assertRejected(producer.send(compacted, { value: 'v' }), 'INVALID_RECORD');
  },

  async 'more min.insync.replicas than replicas'({ client, name }) {
    const topic = name();
    const config = { 'min.insync.replicas': 2 };
    await client.admin.createTopic(topic, { replicationFactor: 1, config });
    const producer = client.producer({ deliveryTimeoutMs: 8_000 });
    const outcome = await outcomeOf(producer.send(topic, { value: 'v' }));
    if (!(outcome instanceof Error)) return 'means all of them';
    assert.is((outcome as TidemarkError).code, 'NOT_ENOUGH_REPLICAS');
    return 'rejects records';
  },

  async 'a read begins at an offset or a time, and waits for records'({ client, topic }) {
    // Retention would delete records from 1970.
    const name = await topic(1, { 'retention.ms': -1 });
    const producer = client.producer();
    // Each in a batch of its own.
    for (const timestamp of [10, 20, 30]) await producer.send(name, { value: `${timestamp}`, timestamp });
    const found = await client.read(name, { partition: 0, timestamp: 15 });
    assert.equal(
      found.records.map(({ offset }) => offset),
      [1, 2],
    );
    const atEnd = await client.read(name, { partition: 0, timestamp: 31 });
    assert.equal([atEnd.records.length, atEnd.nextOffset, atEnd.hwm], [0, 3, 3]);
    const waiting = client.read(name, { partition: 0, offset: 3, waitMs: 20_000 });
    await producer.send(name, { value: 'late' });
    assert.equal(
      (await waiting).records.map(({ value }) => String(value)),
      ['late'],
    );
  },

  async 'a read outside of the log names its range'({ client, name, topic }) {
    const known = await topic();
    await client.producer().sendBatch(known, numbered(5));
    const read = (topicName: string, partition: number, offset: number): Promise<unknown> =>
      client.read(topicName, { partition, offset });
    await assertRejected(read(known, 0, 9), 'OFFSET_OUT_OF_RANGE', /from 0 up to 5/);
    await assertRejected(read(known, 1, 0), 'UNKNOWN_TOPIC_OR_PARTITION');
    await assertRejected(read(name(), 0, 0), 'UNKNOWN_TOPIC_OR_PARTITION');
  },
};
