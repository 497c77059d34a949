// time limit: 120 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { startKafka, type TestKafka } from '../../src/test-kit/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { until } from '../threads/fixtures.ts';

const PATIENT = { timeoutMs: 30_000 };
const BRIEF = { timeoutMs: 50 };

let kafka: TestKafka;
test.before(async () => {
  kafka = await startKafka({ topics: { orders: 2 }, brokers: 1 });
});
test.after.each(() => kafka.reset());
test.after(() => kafka.close());

/** On a busy machine, a wait may time out before it has seen anything. */
function assertTimeout(wait: () => Promise<unknown>, seen: RegExp): Promise<void> {
  return until(`the error matches ${seen}`, async () => {
    const { message } = await assertRejected(wait(), 'REQUEST_TIMED_OUT');
    return seen.test(message);
  });
}

test('waitForRecords() waits for a number of records or for a match, also in a topic that is yet to come', async () => {
  const counted = kafka.waitForRecords('later', 3, PATIENT);
  const matched = kafka.waitForRecords(
    'later',
    (all) => all.some(({ value }) => `${value}` === 'c'),
    PATIENT,
  );
  const producer = kafka.cluster.producer();
  for (const value of ['a', 'b', 'c']) await producer.send('later', { value });
  for (const records of await Promise.all([counted, matched]))
    assert.equal(
      records.map(({ value }) => `${value}`),
      ['a', 'b', 'c'],
    );
  await assertRejected(kafka.waitForRecords('later', '3' as never), 'INVALID_ARGUMENT');
  await assertRejected(kafka.waitForRecords('later', 3, { timeout: 1 } as never), 'INVALID_ARGUMENT');
});

test('after a timeout, waitForRecords() names the records, an open transaction, or the topics that exist', async () => {
  const producer = kafka.cluster.producer();
  await producer.send('orders', { partition: 1, key: 'ada', value: 'a teapot' });
  await producer.transaction(async (transaction) => {
    await transaction.send('orders', { partition: 0, value: 'pending' });
    const seen = /partition: 0, 1.*"ada".*"a teapot".*transaction.*partition 0/s;
    await Promise.all([
      assertTimeout(() => kafka.waitForRecords('orders', 2, BRIEF), seen),
      assertTimeout(() => kafka.waitForRecords('ordres', 1, BRIEF), /are: orders/),
    ]);
  });
  assert.is((await kafka.waitForRecords('orders', 2, PATIENT)).length, 2);
});

test('waitForGroup() waits for a group that is yet to come, and not for the marker of a transaction', async () => {
  const { cluster } = kafka;
  await cluster.producer().transaction(async (transaction) => {
    for (const partition of [0, 1]) await transaction.send('orders', { partition, value: 'v' });
  });
  await kafka.waitForRecords('orders', 2, PATIENT);
  const handled: number[] = [];
  const waiting = kafka.waitForGroup('g', PATIENT).then(() => handled.length);
  const consumer = cluster.consumer({ group: 'g', topics: 'orders' });
  const running = consumer.run(({ partition }) => handled.push(partition));
  assert.is(await waiting, 2);
  await consumer.close();
  await running;
  await cluster.admin.resetOffsets('g', { to: 1 });
  await kafka.waitForGroup('g', PATIENT);
});

test('after a timeout, waitForGroup() names the lag, also where the group has never committed', async () => {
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
    assertTimeout(() => kafka.waitForGroup('billing', BRIEF), /Partition 1 .* lag 2/),
    assertTimeout(() => kafka.waitForGroup('biling', BRIEF), /'billing'/),
  ]);
});

test.run();
