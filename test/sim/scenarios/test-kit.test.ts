// The waits of `tidemark/test`, and reset() with Tidemark's own consumers. test/test-kit has other clients.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TestKafka } from '../../../src/test-kit/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { SILENT } from '../../queue/api-fixtures.ts';
import { simulate, sleep, takes, until } from './fixtures.ts';

/** Like startKafka() without its sockets, with the topic 'orders'. */
function withKafka(brokers: number, scenario: (kafka: TestKafka) => Promise<void>): Promise<void> {
  return simulate(async (simulation) => {
    const cluster = await simulation.start({
      brokers,
      durability: 'memory',
      logger: SILENT,
      config: { 'log.retention.bytes': -1 },
    });
    const orders = { partitions: 2 };
    await cluster.admin.createTopic('orders', orders);
    await scenario(new TestKafka(cluster, new Map([['orders', orders]])));
  });
}

/** A wait must end after its default timeout, and say what it has seen. */
async function assertTimeout(wait: () => Promise<unknown>, seen: RegExp): Promise<void> {
  await takes(4_000, 4_020, assertRejected(wait(), 'REQUEST_TIMED_OUT', seen));
}

test('waitForRecords() waits for a number of records or for a match, also in a topic that is yet to come', () =>
  withKafka(1, async (kafka) => {
    const counted = kafka.waitForRecords('later', 3);
    const matched = kafka.waitForRecords('later', (all) => all.some(({ value }) => `${value}` === 'c'));
    const producer = kafka.cluster.producer();
    for (const value of ['a', 'b', 'c']) await producer.send('later', { value });
    for (const records of await Promise.all([counted, matched]))
      assert.equal(
        records.map(({ value }) => `${value}`),
        ['a', 'b', 'c'],
      );
    await assertRejected(kafka.waitForRecords('later', '3' as never), 'INVALID_ARGUMENT');
    await assertRejected(kafka.waitForRecords('later', 3, { timeout: 1 } as never), 'INVALID_ARGUMENT');
  }));

test('after a timeout, waitForRecords() names the records, an open transaction, or the topics that exist', () =>
  withKafka(1, async (kafka) => {
    const producer = kafka.cluster.producer();
    await producer.send('orders', { partition: 1, key: 'ada', value: 'a teapot' });
    await producer.transaction(async (transaction) => {
      await transaction.send('orders', { partition: 0, value: 'pending' });
      const seen = /partition: 0, 1.*"ada".*"a teapot".*transaction.*partition 0/s;
      await Promise.all([
        assertTimeout(() => kafka.waitForRecords('orders', 2), seen),
        assertTimeout(() => kafka.waitForRecords('ordres', 1), /are: orders/),
      ]);
    });
    assert.is((await kafka.waitForRecords('orders', 2)).length, 2);
  }));

test('waitForGroup() waits for a group that is yet to come, and not for the marker of a transaction', () =>
  withKafka(1, async (kafka) => {
    const { cluster } = kafka;
    await cluster.producer().transaction(async (transaction) => {
      for (const partition of [0, 1]) await transaction.send('orders', { partition, value: 'v' });
    });
    await kafka.waitForRecords('orders', 2);
    const handled: number[] = [];
    const waiting = kafka.waitForGroup('g').then(() => handled.length);
    const consumer = cluster.consumer({ group: 'g', topics: 'orders' });
    const running = consumer.run(({ partition }) => handled.push(partition));
    assert.is(await waiting, 2);
    await consumer.close();
    await running;
    await cluster.admin.resetOffsets('g', { to: 1 });
    await kafka.waitForGroup('g');
  }));

test('after a timeout, waitForGroup() names the lag, also where the group has never committed', () =>
  withKafka(1, async (kafka) => {
    const { cluster } = kafka;
    await cluster.producer().sendBatch(
      'orders',
      [0, 1, 1].map((partition) => ({ partition, value: 'v' })),
    );
    await cluster.admin.resetOffsets('billing', {
      partitions: [{ topic: 'orders', partition: 0 }],
      to: 'latest',
    });
    await Promise.all([
      assertTimeout(() => kafka.waitForGroup('billing'), /Partition 1 .* lag 2/),
      assertTimeout(() => kafka.waitForGroup('biling'), /'billing'/),
    ]);
  }));

test('records are complete when they are more than one read returns', () =>
  withKafka(1, async (kafka) => {
    const value = 'x'.repeat(300_000);
    await kafka.cluster.producer().sendBatch('large', Array(20).fill({ value }));
    const records = await kafka.records('large');
    assert.equal(
      records.map(({ offset, value }) => [offset, value?.length]),
      Array.from({ length: 20 }, (_, offset) => [offset, 300_000]),
    );
  }));

test('records() rejects if retention has deleted records, but not if the test has', () =>
  withKafka(1, async (kafka) => {
    const { admin } = kafka.cluster;
    const producer = kafka.cluster.producer();
    await admin.createTopic('short', { config: { 'retention.bytes': 1, 'segment.bytes': 16_384 } });
    for (const topic of ['short', 'long'])
      for (let n = 0; n < 4; n++) await producer.send(topic, { value: Buffer.alloc(20_000) });
    await assertRejected(kafka.records('short'), 'OFFSET_OUT_OF_RANGE');
    await assertRejected(kafka.waitForRecords('short', 4), 'OFFSET_OUT_OF_RANGE');
    await admin.deleteRecords('long', { 0: 3 });
    assert.equal(
      (await kafka.records('long')).map(({ offset }) => offset),
      [3],
    );
  }));

test('the leader of a partition can be asked for, and unknown ones are rejected', () =>
  withKafka(1, async (kafka) => {
    assert.is(kafka.leaderOf('orders'), 1);
    assert.is(kafka.leaderOf('orders', 1), 1);
    for (const [topic, partition] of [
      ['orders', 2],
      ['other', 0],
    ] as const) {
      const code = 'UNKNOWN_TOPIC_OR_PARTITION';
      assert.throws(
        () => kafka.leaderOf(topic, partition),
        (error: { code: string }) => error.code === code,
      );
    }
  }));

test('the consumers of a group get what follows a reset() at once, without joining again, and nothing twice', () =>
  withKafka(3, async (kafka) => {
    const { cluster } = kafka;
    const found: string[] = [];
    const consumers = [1, 2].map(() => cluster.consumer({ group: 'g', topics: 'orders' }));
    for (const consumer of consumers) void consumer.run(({ value }) => found.push(String(value)));
    await sleep(30_000);
    let changes = 0;
    for (const consumer of consumers) consumer.on('assigned', () => changes++).on('revoked', () => changes++);
    const producer = cluster.producer();
    for (let round = 1; round <= 4; round++) {
      const sent = Array.from({ length: 2 * round }, (_, n) => ({
        value: `${round} ${n}`,
        partition: n % 2,
      }));
      await producer.sendBatch('orders', sent);
      await sleep(2);
      assert.equal(
        found.splice(0).sort(),
        sent.map(({ value }) => value),
      );
      await takes(0, 50, kafka.reset());
    }
    await sleep(30_000);
    assert.equal([changes, found], [0, []]);
  }));

test('reset() empties a compacted topic with consumers, although deleteRecords() rejects it', () =>
  withKafka(1, async (kafka) => {
    const { cluster } = kafka;
    await cluster.admin.createTopic('table', { config: { 'cleanup.policy': 'compact' } });
    void cluster.consumer({ group: 'g', topics: 'table' }).run(() => undefined);
    const producer = cluster.producer();
    await producer.send('table', { key: 'a', value: 'old' });
    await kafka.waitForGroup('g');
    await assertRejected(cluster.admin.deleteRecords('table', { 0: -1 }), 'POLICY_VIOLATION');
    await kafka.reset();
    assert.is(partitionOf(cluster, 0, 'table').logStart, 1);
    await producer.send('table', { key: 'b', value: 'new' });
    assert.equal(
      (await kafka.records('table')).map(({ offset }) => offset),
      [1],
    );
  }));

test('a topic with consumers is in sync after reset(), and is recreated if emptying it is not enough', () =>
  withKafka(3, async (kafka) => {
    const { cluster } = kafka;
    const producer = cluster.producer();
    const orders = () => cluster.status().topics.find(({ name }) => name === 'orders')?.partitions ?? [];
    const found: string[] = [];
    void cluster.consumer({ group: 'g', topics: 'orders' }).run(({ value }) => found.push(String(value)));
    const passes = async (value: string): Promise<void> => {
      await producer.send('orders', { partition: 0, value });
      assert.equal(
        (await kafka.records('orders')).map((record) => String(record.value)),
        [value],
      );
      await until(`${value} has come`, () => found.includes(value));
    };
    await kafka.reset();
    await passes('first');
    await kafka.faults.kill(kafka.leaderOf('orders'));
    await kafka.reset();
    assert.equal(
      orders().map(({ isr }) => isr.length),
      [3, 3],
    );
    await passes('after a kill');

    await cluster.admin.createPartitions('orders', 3);
    await kafka.reset();
    assert.is(orders().length, 2);
    await passes('after more partitions');

    const aborted = cluster.producer().transaction(async (transaction) => {
      await transaction.send('orders', { partition: 0, value: 'open' });
      await kafka.reset();
      await passes('after an open transaction');
      throw new Error('aborted');
    });
    assert.is(await aborted.catch((error) => error.message), 'aborted');
  }));

for (const brokers of [1, 3])
  test(`groups and transactions work after reset(), although all of ${brokers} brokers have lost their state`, () =>
    withKafka(brokers, async (kafka) => {
      const { cluster } = kafka;
      const warnings: string[] = [];
      const consumer = cluster.consumer({ group: 'g', topics: 'orders' });
      void consumer.on('warning', ({ code }) => warnings.push(code)).run(() => undefined);
      const passes = async (): Promise<void> => {
        await cluster.producer().transaction((transaction) => transaction.send('orders', { value: 'v' }));
        await kafka.waitForGroup('g');
      };
      await passes();
      await Promise.all(cluster.status().brokers.map(({ id }) => kafka.faults.kill(id)));
      await takes(0, 4_000, kafka.reset());
      await passes();
      assert.equal(warnings, []);
    }));

test.run();
