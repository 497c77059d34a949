// What is done when a loop reads a consumer, and what closing it does.
import { getEventListeners, once } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_PREFETCH_BYTES } from '../../../src/groups/limits.ts';
import { json } from '../../../src/index.ts';
import { numbered, text } from '../../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../../engine/client/error-assertions.ts';
import { GROUP, nextOfGroup, take, texts } from '../../threads/consumer-fixtures.ts';
import { connect, sleep, takes, until, withCluster } from './fixtures.ts';

test('a record is done when the loop asks for the next one; break and throw leave it undone', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const consumer = cluster.consumer(GROUP);
    assert.equal(await take(consumer, 3), texts(3));
    const failing = async (): Promise<void> => {
      for await (const record of consumer) {
        if (text(record.value) === '4') throw new Error('no');
      }
    };
    assert.is(((await outcomeOf(failing())) as Error).message, 'no');
    assert.equal(await take(consumer, 2), texts(2, 4));
    await consumer.close();
    assert.is(await nextOfGroup(cluster), '5');
  }));

test("a client's consumers share one limit on prefetching, and those that have used it up stop no other", () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const producer = cluster.producer();
    // A fetch of maxBytes holds all three records. Among this many consumers, a fetch without a share holds one.
    for (let n = 0; n < 3; n++) await producer.send('t', { value: Buffer.alloc(260_000) });
    const maxBytes = 1 << 20;
    const open = () => cluster.consumer({ topics: 't', maxBytes });
    const batchSizes = async (): Promise<number[]> => {
      const consumer = open();
      const sizes = [];
      for await (const { records } of consumer.batches()) {
        sizes.push(records.length);
        if (records.at(-1)?.offset === 2) break;
      }
      await consumer.close();
      return sizes;
    };
    const stalled = Array.from({ length: MAX_PREFETCH_BYTES / maxBytes }, open);
    await sleep(100);
    assert.equal(await batchSizes(), [1, 1, 1]);
    await Promise.all(stalled.map((consumer) => consumer.close()));
    assert.equal(await batchSizes(), [3]);
  }));

test('a batch is done when the loop asks for the next one', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(5));
    const consumer = cluster.consumer(GROUP);
    const seen: (string | null)[] = [];
    for await (const { topic, partition, records } of consumer.batches()) {
      assert.equal([topic, partition], ['t', 0]);
      seen.push(...records.map(({ value }) => text(value)));
      if (seen.length === 6) break;
      if (seen.length === 5) await producer.send('t', { value: '5' });
    }
    assert.equal(seen, texts(6));
    await consumer.close();
    assert.is(await nextOfGroup(cluster), '5');
  }));

test('close() within a loop commits the earlier records, and does not wait for that loop', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(4));
    const open = () => cluster.consumer({ ...GROUP, commitEveryMs: 600_000 });
    const consumer = open();
    const stop = async (): Promise<void> => {
      await sleep(1);
      await consumer.close();
    };
    for await (const { offset } of consumer) {
      if (offset === 0) continue;
      await stop();
      assert.is((await cluster.admin.describeGroup(GROUP.group)).partitions[0].offset, 1);
    }
    assert.is((await cluster.admin.describeGroup(GROUP.group)).partitions[0].offset, 2);
    const batches = open();
    for await (const _ of batches.batches()) await batches.close();
    assert.is((await cluster.admin.describeGroup(GROUP.group)).partitions[0].offset, 4);
  }));

test('a loop that breaks after close() ends with the consumer closed, and its record uncommitted', () =>
  withCluster({}, async (cluster, { strand }) => {
    await cluster.producer().sendBatch('t', numbered(3));
    const consumer = cluster.consumer(GROUP);
    for await (const { offset } of consumer) {
      if (offset === 0) continue;
      // No function of the loop is on the stack of this call.
      await new Promise((resolve) => {
        strand.clock.schedule(1, () => resolve(consumer.close({ timeoutMs: 600_000 })));
      });
      break;
    }
    const { members, partitions } = await cluster.admin.describeGroup(GROUP.group);
    assert.equal([members, partitions[0].offset], [[], 1]);
  }));

test("the client's close() waits for the body of a loop, and commits its record", () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(2));
    const client = await connect(cluster.handle);
    const consumer = client.consumer(GROUP);
    let closed: Promise<void> | undefined;
    for await (const _ of consumer) {
      await consumer.close();
      closed = client.close();
      await sleep(300);
    }
    await closed;
    assert.is((await cluster.admin.describeGroup(GROUP.group)).partitions[0].offset, 1);
  }));

test('close() within a handler waits for that handler until its own timeout, not that of a rebalance', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(3));
    const consumer = cluster.consumer({ ...GROUP, rebalanceTimeoutMs: 5_000 });
    const warned = once(consumer, 'warning');
    await takes(
      20_000,
      20_500,
      consumer.run(() => consumer.close({ timeoutMs: 20_000 })),
    );
    await warned;
    await assertRejected(take(consumer, 1), 'CLOSED');
    await assertRejected(
      consumer.run(() => {}),
      'CLOSED',
    );
    await consumer.close();
  }));

test('a consumer that closes before it has joined does not hold up the others', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(1));
    assert.is(await nextOfGroup(cluster), '0');
    for (let n = 0; n < 10; n++) {
      const consumer = cluster.consumer({ ...GROUP, sessionTimeoutMs: 60_000 });
      // At another point of its joining each time.
      if (n > 0) await sleep(n / 10);
      await consumer.close();
    }
    const consumer = cluster.consumer(GROUP);
    await until('another one has its partition', () => consumer.assignment.length === 1, 1_000);
    await consumer.close();
  }));

test('a consumer waits while too few brokers run to keep its offsets', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(1));
    for (const broker of [2, 3]) await cluster.stopBroker(broker);
    const consumer = cluster.consumer(GROUP);
    const taking = take(consumer, 1);
    await sleep(5_000);
    await cluster.startBroker(2);
    assert.equal(await taking, ['0']);
    await consumer.close();
  }));

test('a closed consumer leaves no listener at its signal', () =>
  withCluster({}, async (cluster) => {
    const { signal } = new AbortController();
    for (let n = 0; n < 3; n++) await cluster.consumer({ topics: 't', signal }).close();
    assert.is(getEventListeners(signal, 'abort').length, 0);
  }));

test('close() waits for a slow handler without a warning, and the record is done', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(2));
    const consumer = cluster.consumer(GROUP);
    const warnings: string[] = [];
    consumer.on('warning', ({ code }) => warnings.push(code));
    let begun = 0;
    const run = consumer.run(async () => {
      begun++;
      await sleep(6_000);
    });
    await until('the first record is in hand', () => begun === 1);
    await consumer.close();
    await run;
    assert.equal([warnings, await nextOfGroup(cluster)], [[], '1']);
  }));

test('a second close() with a shorter timeout gives up on a handler, with a warning', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(1));
    const consumer = cluster.consumer(GROUP);
    const warned = once(consumer, 'warning');
    await new Promise<void>((resolve) => void consumer.run(() => new Promise(() => resolve())));
    void consumer.close();
    await sleep(1_000);
    await takes(100, 200, consumer.close({ timeoutMs: 100 }));
    assert.is((await warned)[0].code, 'CLOSED');
  }));

test('a loop ends at once if its signal was aborted before', () =>
  withCluster({}, async (cluster) => {
    const consumer = cluster.consumer({ topics: 't', signal: AbortSignal.abort() });
    assert.equal(await takes(0, 0, take(consumer, 1)), []);
    await takes(
      0,
      0,
      consumer.run(() => {}),
    );
  }));

test('a value that cannot be decoded is named, and can be passed', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', [{ value: 'oops' }, { value: '1' }]);
    const consumer = cluster.consumer({ topics: 't', value: json });
    const values: number[] = [];
    const read = async (): Promise<void> => {
      for await (const { value } of consumer) {
        values.push(value);
        break;
      }
    };
    await assertRejected(read(), 'INVALID_RECORD');
    consumer.seek('t', 0, 1);
    await read();
    assert.equal(values, [1]);
    await consumer.close();
  }));

test('a consumer warns once about records that no loop has read for ten seconds', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(3));
    const warnings: string[] = [];
    const consumer = cluster.consumer({ ...GROUP, commitEveryMs: 1_000 });
    consumer.on('warning', ({ code }) => warnings.push(code));
    await take(consumer, 1);
    await takes(
      10_000,
      11_100,
      until('it warns', () => warnings.length > 0),
    );
    await sleep(12_000);
    assert.equal(warnings, ['SLOW_CONSUMER']);
  }));

test.run();
