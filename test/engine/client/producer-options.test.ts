import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { ProducerOptions } from '../../../src/engine/client/producer-options.ts';
import { json, requireSerializer } from '../../../src/engine/client/serializers.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import type { Compression, RecordMetadata } from '../../../src/engine/common/types.ts';
import { canCompress, decompress } from '../../../src/engine/log/batch/codecs.ts';
import {
  batchBytes,
  CODECS,
  checkProducedBatch,
  codecOf,
  readAttributes,
  readBaseSequence,
  readRecordCount,
} from '../../../src/engine/log/batch/record-batch.ts';
import type { Producer } from '../../../src/transactions/client/producer.ts';
import { readBatch } from '../log/batch/record-batch-fixtures.ts';
import { seededRandom } from '../log/seeded-random.ts';
import { assertRejected, outcomeOf, rejection } from './error-assertions.ts';
import { nextIteration, ProducerBench } from './producer-fixtures.ts';

const MAX_BYTES = 2_000;
const codecs = Object.entries(CODECS).filter(([, codec]) => canCompress(codec));
const rejected = () => new TidemarkError('NOT_LEADER_OR_FOLLOWER', 'Another broker leads the partition.');

/** A producer whose batches go to a list. The first attempt at each of them fails. */
function startBench(options: ProducerOptions) {
  const bench = new ProducerBench({ ...options, config: { 'max.message.bytes': MAX_BYTES } });
  const attempts: Buffer[] = [];
  let offset = 0;
  bench.responses.set(1, (batch) => {
    attempts.push(Buffer.from(batch.bytes));
    batch.sent();
    const isFirst = attempts.length % 2 === 1;
    queueMicrotask(() => {
      if (isFirst) {
        batch.fail(rejected());
        return bench.clock.advance(1_000);
      }
      const base = offset;
      offset += readRecordCount(batch.bytes, 0);
      batch.settle(base);
    });
  });
  return { bench, attempts };
}

test('batches of every codec are valid and carry their codec, also when they are sent again', async () => {
  for (const [compression, codec] of codecs) {
    const { bench, attempts } = startBench({ compression: compression as Compression });
    const records = Array.from({ length: 15 }, (_, n) => ({ value: `record ${n} `.repeat(10) }));
    const places = await outcomeOf(bench.producer.sendBatch('t', records));
    assert.is((places as RecordMetadata[])[14].offset, 14);
    assert.ok(attempts.length >= 2);
    for (const bytes of attempts) {
      assert.is(checkProducedBatch(bytes, 0, bytes.length, MAX_BYTES), 0);
      assert.is(batchBytes(bytes, 0), bytes.length);
      assert.is(codecOf(readAttributes(bytes, 0)), codec);
      assert.is(readBaseSequence(bytes, 0), 0);
    }
    assert.equal(attempts[0], attempts[1]);
    const read = readBatch(attempts[1], { decompress });
    assert.equal(
      read.map(({ value }) => Buffer.from(value ?? []).toString()),
      records.map(({ value }) => value),
    );
    assert.is(bench.producer.bufferedBytes, 0);
    if (codec !== 0) assert.ok(attempts[0].length < 15 * 80);
    await bench.producer.close();
  }
});

test('records that compression would make larger are sent as they are', async () => {
  const random = seededRandom(5);
  const noise = Uint8Array.from({ length: MAX_BYTES - 100 }, () => random(256));
  for (const value of [noise, new Uint8Array(1)]) {
    const { bench, attempts } = startBench({ compression: 'lz4' });
    assert.equal(await outcomeOf(bench.producer.send('t', { value })), { partition: 0, offset: 0 });
    assert.ok(attempts[0].length <= MAX_BYTES);
    assert.is(codecOf(readAttributes(attempts[0], 0)), 0);
    assert.equal(readBatch(attempts[0])[0].value, value);
    await bench.producer.close();
  }
});

test('zstd is rejected at once where Node has none', () => {
  if (canCompress(CODECS.zstd)) return;
  assert.throws(
    () => new ProducerBench({ compression: 'zstd' }),
    rejection('UNSUPPORTED_COMPRESSION_TYPE', /22\.15/),
  );
});

test('a batch lingers for more records, unless it is full or flushed', async () => {
  const bench = new ProducerBench({ lingerMs: 60, batchBytes: 400 });
  void bench.producer.send('t', { value: 'a' });
  await bench.pass(20);
  void bench.producer.send('t', { value: 'b' });
  // The timer adds a millisecond.
  assert.is(await bench.untilSent(), 41);
  assert.equal(bench.sent[0].values, ['a', 'b']);
  bench.settle(0);

  const full = Array.from({ length: 4 }, () => ({ value: 'x'.repeat(100) }));
  void bench.producer.sendBatch('t', full);
  assert.is(bench.sent.length, 1);
  bench.settle(2);
  const flushed = bench.producer.flush();
  assert.is(bench.sent.length, 1);
  bench.settle(5);
  await flushed;
  await bench.producer.close();
});

test('a batch that has lingered leaves as soon as the one before it gets a response', async () => {
  const bench = new ProducerBench({ lingerMs: 20 });
  void bench.producer.send('t', { value: 'a' });
  await bench.untilSent();
  void bench.producer.send('t', { value: 'b' });
  await bench.pass(40);
  assert.is(bench.sent.length, 1);
  bench.settle(0);
  await nextIteration();
  assert.equal(bench.sent[0]?.values, ['b']);
  bench.settle(1);
  await bench.producer.close();
});

test('a full buffer does not linger', async () => {
  const bench = new ProducerBench({ lingerMs: 50_000, bufferBytes: 50 });
  const sends = ['a', 'b', 'c'].map((value) => bench.producer.send('t', { value: value.repeat(60) }));
  assert.is((await bench.reconcileAll()).length, 3);
  await Promise.all(sends);
  await bench.producer.close();
});

test('records go to the partition that they name', async () => {
  const bench = new ProducerBench({ partitions: 3 });
  const records = [{ partition: 2 }, { partition: 0, key: 'k' }, { partition: 2 }, { partition: 1 }];
  const sent = bench.producer.sendBatch('t', records);
  const single = bench.producer.send('t', { value: 'one', partition: 1 });
  await bench.reconcileAll();
  assert.equal(
    (await sent).map(({ partition }) => partition),
    [2, 0, 2, 1],
  );
  assert.is((await single).partition, 1);
  await assertRejected(bench.producer.send('t', { partition: 3 }), 'UNKNOWN_TOPIC_OR_PARTITION');
});

test('a topic that has to be looked up first gets the records in their partitions too', async () => {
  const bench = new ProducerBench({ partitions: 3 });
  bench.isKnown = false;
  const sent = bench.producer.send('t', { value: 'v', partition: 2 });
  const missing = bench.producer.send('t', { value: 'v', partition: 3 });
  const rejection = assertRejected(missing, 'UNKNOWN_TOPIC_OR_PARTITION');
  await bench.reconcileAll();
  assert.is((await sent).partition, 2);
  await rejection;
});

test('values are encoded by the serializer of the producer', async () => {
  const bench = new ProducerBench({ value: json });
  const producer = bench.producer as unknown as Producer<unknown>;
  void producer.send('t', { value: { n: 1 } });
  void producer.sendBatch('t', [{ value: [2] }, { value: null }]);
  await assertRejected(producer.send('t', { value: 5n }), 'INVALID_RECORD');
  const [batch] = await bench.reconcileAll();
  assert.equal(batch.values, ['{"n":1}', '[2]', '']);
  for (const value of ['json', null, {}, JSON])
    assert.throws(() => requireSerializer(value, 'encode'), rejection('INVALID_ARGUMENT', /serializer/));
});

test('calls in the shape of other clients are rejected, with the right one', async () => {
  const { producer } = new ProducerBench();
  const send = producer.send.bind(producer) as (...args: unknown[]) => Promise<unknown>;
  const sendBatch = producer.sendBatch.bind(producer) as (...args: unknown[]) => Promise<unknown>;
  const message = { value: 'v' };
  const kafkajs = { topic: 't', messages: [message] };
  await assertRejected(send(kafkajs), 'INVALID_ARGUMENT', /topic first.*sendBatch\(topic, messages\)/);
  await assertRejected(sendBatch(kafkajs), 'INVALID_ARGUMENT', /topic first/);
  await assertRejected(send('t', 'key', 'value'), 'INVALID_ARGUMENT', /third was 'value'/);
  await assertRejected(sendBatch('t', [message], { acks: 1 }), 'INVALID_ARGUMENT', /third/);
  await assertRejected(send(['t'], message), 'INVALID_ARGUMENT', /name of a topic/);
  await assertRejected(send('t', [message]), 'INVALID_RECORD', /sendBatch/);
});

test('a wrong name or time-out for transactions is rejected', () => {
  for (const options of [
    { transactionalId: '' },
    { transactionalId: 7 as never },
    { transactionTimeoutMs: 0 },
  ])
    assert.throws(() => new ProducerBench(options), rejection('INVALID_ARGUMENT'));
});

test('a transaction needs a function', async () => {
  const { producer } = new ProducerBench();
  await assertRejected(producer.transaction(undefined as never), 'INVALID_ARGUMENT');
});

test.run();
