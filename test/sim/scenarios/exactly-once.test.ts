// Consumers that process records exactly once: what they write is committed with their offsets, or not at all.
import { once } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { pause } from '../../../src/engine/platform/timers.ts';
import { MAX_PREFETCH_BYTES } from '../../../src/groups/limits.ts';
import type {
  Cluster,
  ConsumedRecord,
  Consumer,
  RecordOutput,
  RunOptions,
  TidemarkError,
} from '../../../src/index.ts';
import { numbered, partitionOf, text, valuesOf } from '../../cluster/helpers.ts';
import { GROUP } from '../../threads/consumer-fixtures.ts';
import { startClientThread } from './client-thread.ts';
import { committedValues } from './committed-values.ts';
import { allInSync, sleep, takes, until, withCluster } from './fixtures.ts';

const options = { partitions: 4 };
const exactlyOnce = true as const;

type Handler = (record: ConsumedRecord<Buffer | null>, output: RecordOutput) => unknown;
const copy: Handler = ({ key, value }, output) => output.send('out', { key, value });

/** All committed values of the topic 'out', in order of their numbers. */
async function written(cluster: Cluster): Promise<(string | null)[]> {
  if (!cluster.status().topics.some(({ name }) => name === 'out')) return [];
  return (await committedValues(cluster, 'out')).sort((one, other) => Number(one) - Number(other));
}

/** Waits until so many values are written, and a while longer for those that should not be. */
async function assertOnce(cluster: Cluster, count: number): Promise<void> {
  while ((await written(cluster)).length < count) await sleep(500);
  await sleep(1_000);
  assert.equal(
    await written(cluster),
    Array.from({ length: count }, (_, n) => `${n}`),
  );
}

async function sendInput(cluster: Cluster, count: number, from = 0): Promise<void> {
  const records = numbered(count, 0, from).map(({ value }) => ({ key: `key ${Number(value) % 10}`, value }));
  await cluster.producer().sendBatch('t', records);
}

test('each input has its output once, and the group continues behind it', () =>
  withCluster(options, async (cluster) => {
    await sendInput(cluster, 200);
    const first = cluster.consumer({ group: 'g', topics: 't' });
    const running = first.run(copy, { exactlyOnce, concurrency: 8 });
    await assertOnce(cluster, 200);
    await first.close();
    await running;
    await sendInput(cluster, 10, 200);
    const second = cluster.consumer({ group: 'g', topics: 't' });
    const runningAgain = second.run(copy, { exactlyOnce });
    await assertOnce(cluster, 210);
    await second.close();
    await runningAgain;
    const { partitions } = await cluster.admin.describeGroup('g');
    assert.is(
      partitions.reduce((sum, { lag }) => sum + lag, 0),
      0,
    );
  }));

test('a loop that commits its offsets in transactions of its own writes each output once', () =>
  withCluster(options, async (cluster) => {
    await sendInput(cluster, 200);
    const producer = cluster.producer();
    /** Ends after one batch of records, as a program that crashes then. Its group hears nothing of the end of the loop. */
    async function copyOne(isFailing: boolean): Promise<void> {
      const consumer = cluster.consumer({ group: 'g', topics: 't', commitEveryMs: 5 });
      for await (const { records } of consumer.batches()) {
        const copied = producer.transaction(async (transaction) => {
          void transaction.sendBatch(
            'out',
            records.map(({ key, value }) => ({ key, value })),
          );
          void transaction.commitOffsets(consumer, records);
          await sleep(30);
          if (isFailing) throw new Error('no');
        });
        await copied.catch(() => undefined);
        await sleep(30);
        break;
      }
      await consumer.close();
    }
    await copyOne(false);
    const { length } = await written(cluster);
    assert.ok(length > 0 && length < 200);
    await copyOne(true);
    assert.is((await written(cluster)).length, length);
    for (let partition = 1; partition < 4; partition++) await copyOne(false);
    await assertOnce(cluster, 200);
  }));

test('a consumer goes on behind what a transaction has committed, also in its next loop', () =>
  withCluster({}, async (cluster) => {
    await sendInput(cluster, 10);
    const producer = cluster.producer();
    const consumer = cluster.consumer({ group: 'g', topics: 't' });
    for (let n = 0; n < 10; n++) {
      for await (const record of consumer) {
        await producer.transaction((transaction) => {
          void transaction.send('out', { key: record.key, value: record.value });
          void transaction.commitOffsets(consumer, [record]);
        });
        break;
      }
    }
    await assertOnce(cluster, 10);
    await consumer.close();
    assert.is((await cluster.admin.describeGroup('g')).partitions[0].offset, 10);
  }));

test('a transaction cannot commit records that another member has processed while its consumer was fenced', () =>
  withCluster({}, async (cluster, simulation) => {
    await sendInput(cluster, 3);
    const { client, strand } = await startClientThread(cluster, simulation);
    let assignments = 0;
    const member = client.consumer({ ...GROUP, sessionTimeoutMs: 1_000 });
    member.on('assigned', () => assignments++).on('warning', () => undefined);
    for await (const { records } of member.batches()) {
      strand.stall(600_000);
      const other = cluster.consumer(GROUP);
      const running = other.run(copy, { exactlyOnce });
      await assertOnce(cluster, 3);
      await Promise.all([other.close(), running]);
      strand.resume();
      await until('the partition is back', () => assignments > 1 && member.lag[0]?.lag === 0);
      const outcome = client.producer().transaction((transaction) => {
        for (const { value } of records) void transaction.send('out', { value });
        void transaction.commitOffsets(member, records);
      });
      assert.is(await outcome.catch(({ code }) => code), 'UNKNOWN_MEMBER_ID');
      break;
    }
    await assertOnce(cluster, 3);
    await client.close();
  }));

test('a transaction cannot commit records of a deleted topic for the new one of that name', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await sendInput(cluster, 3);
    const producer = cluster.producer();
    const consumer = cluster.consumer(GROUP).on('warning', () => undefined);
    const batches = consumer.batches();
    const next = async () => (await batches.next()).value?.records ?? [];
    const old = await next();
    await cluster.admin.deleteTopic('t');
    await cluster.admin.createTopic('t');
    await sendInput(cluster, 5);
    const current = await next();
    const commit = (records: typeof old): Promise<void> =>
      producer.transaction((tx) => tx.commitOffsets(consumer, records));
    assert.is(await commit(old).catch(({ code }) => code), 'UNKNOWN_MEMBER_ID');
    await commit(current);
    assert.is((await cluster.admin.describeGroup('g')).partitions[0].offset, 5);
    await batches.return();
  }));

test('a transaction rejects offsets that the consumer cannot commit', () =>
  withCluster({}, async (cluster) => {
    await sendInput(cluster, 2);
    const producer = cluster.producer();
    const codeOf = (consumer: Consumer, records: unknown): Promise<string> =>
      producer
        .transaction((transaction) => void transaction.commitOffsets(consumer, records as never))
        .then(
          () => 'committed',
          (error) => error.code,
        );
    const alone = cluster.consumer({ topics: 't' });
    const member = cluster.consumer({ group: 'g', topics: 't' });
    await once(member, 'assigned');
    const record = { topic: 't', partition: 0, offset: 0 };
    assert.is(await codeOf(alone, [record]), 'INVALID_ARGUMENT');
    assert.is(await codeOf(member, record), 'INVALID_ARGUMENT');
    assert.is(await codeOf(member, [{ ...record, partition: 7 }]), 'UNKNOWN_MEMBER_ID');
    const inHand = member.run(async (each) => assert.is(await codeOf(member, [each]), 'INVALID_ARGUMENT'), {
      attempts: 1,
    });
    await until('the records are done', () => member.lag[0]?.lag === 0);
    await member.close();
    await inHand;
    await alone.close();
  }));

test('a handler that fails leaves no output, and its dead letter is written once', () =>
  withCluster(options, async (cluster) => {
    await sendInput(cluster, 50);
    const consumer = cluster.consumer({ group: 'g', topics: 't' });
    const attempts = new Map<string | null, number>();
    const flaky: Handler = async ({ value }, output) => {
      const name = text(value);
      const attempt = (attempts.get(name) ?? 0) + 1;
      attempts.set(name, attempt);
      output.send('out', { value });
      if (name === '7' || (name === '8' && attempt === 1)) throw new Error('no');
    };
    const settings: RunOptions & { exactlyOnce: true } = {
      exactlyOnce,
      attempts: 2,
      onFailure: { deadLetterTopic: 'dead' },
    };
    const running = consumer.run(flaky, settings);
    await until('all are done', async () => (await written(cluster)).length >= 49);
    await consumer.close();
    await running;
    assert.equal(
      await written(cluster),
      Array.from({ length: 50 }, (_, n) => `${n}`).filter((name) => name !== '7'),
    );
    assert.equal(await valuesOf(cluster, 0, 'dead'), ['7']);
  }));

test('a run that a record stops has committed those before it, and the next run begins with it', () =>
  withCluster({ partitions: 1 }, async (cluster) => {
    await sendInput(cluster, 20);
    const consumer = cluster.consumer({ group: 'g', topics: 't' });
    const failure = new Error('no');
    const seen: (string | null)[] = [];
    const stopping = consumer.run(
      (record, output) => {
        copy(record, output);
        if (text(record.value) === '9') throw failure;
      },
      { exactlyOnce, attempts: 1 },
    );
    assert.is(await stopping.catch((error) => error), failure);
    await until('9 are written', async () => (await written(cluster)).length === 9);
    const running = consumer.run(
      (record, output) => {
        seen.push(text(record.value));
        copy(record, output);
      },
      { exactlyOnce },
    );
    await assertOnce(cluster, 20);
    assert.is(seen[0], '9');
    await consumer.close();
    await running;
  }));

test('consumers that come and go, and brokers that die, change nothing', () =>
  withCluster(options, async (cluster) => {
    const running: Promise<void>[] = [];
    const start = (): Consumer => {
      const consumer = cluster.consumer({ group: 'g', topics: 't' });
      running.push(consumer.run(copy, { exactlyOnce, concurrency: 4 }));
      return consumer;
    };
    let oldest = start();
    let sent = 0;
    for (const broker of [1, 2, 3]) {
      await sendInput(cluster, 100, sent);
      const next = start();
      await cluster.faults.kill(broker);
      await sendInput(cluster, 100, sent + 100);
      sent += 200;
      await oldest.close();
      oldest = next;
      await cluster.faults.restart(broker);
      await allInSync(cluster);
    }
    await assertOnce(cluster, sent);
    await oldest.close();
    await Promise.all(running);
  }));

test('threads that hang leave no record without its output, and none with two when they go on', () =>
  withCluster(options, async (cluster, simulation) => {
    let sent = 0;
    const threads = [];
    for (let n = 0; n < 3; n++) {
      const { client, strand } = await startClientThread(cluster, simulation);
      threads.push({ client, strand });
      let handled = 0;
      const slowCopy: Handler = async (record, output) => {
        await pause(strand.clock, 5);
        handled++;
        copy(record, output);
      };
      const member = client.consumer({ ...GROUP, sessionTimeoutMs: 1_000 }).on('warning', () => undefined);
      void member.run(slowCopy, { exactlyOnce });
      await sendInput(cluster, 100, sent);
      sent += 100;
      await until('some records are handled', () => handled >= 30 + 10 * n);
      // The last thread leaves a transaction open.
      if (n === 2) {
        const { hwm } = partitionOf(cluster, 0, 'out');
        while (partitionOf(cluster, 0, 'out').hwm === hwm) await sleep(0.05);
      }
      strand.stall(600_000);
    }
    const consumer = cluster.consumer(GROUP);
    const running = consumer.run(copy, { exactlyOnce });
    await assertOnce(cluster, sent);
    for (const { strand } of threads) strand.resume();
    await assertOnce(cluster, sent);
    for (const { client } of threads) await client.close();
    await consumer.close();
    await running;
  }));

/** Collects the warnings of a consumer. */
function warningsOf(consumer: Consumer): TidemarkError[] {
  const warnings: TidemarkError[] = [];
  consumer.on('warning', (warning) => warnings.push(warning));
  return warnings;
}

test('a missing output topic causes one warning, and the output is written once it exists', () =>
  withCluster({ config: { 'auto.create.topics.enable': false } }, async (cluster) => {
    await sendInput(cluster, 5);
    const consumer = cluster.consumer(GROUP);
    const warnings = warningsOf(consumer);
    void consumer.run(copy, { exactlyOnce });
    await until('it warns', () => warnings.length > 0, 10_000);
    await sleep(60_000);
    assert.equal(
      warnings.map(({ code }) => code),
      ['UNKNOWN_TOPIC_OR_PARTITION'],
    );
    await cluster.admin.createTopic('out');
    await assertOnce(cluster, 5);
  }));

test('output without a leader causes a warning within ten seconds, and closing ends the retries', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    await cluster.admin.createTopic('out', { replicationFactor: 1 });
    await cluster.faults.kill(partitionOf(cluster, 0, 'out').leader);
    await sendInput(cluster, 5);
    const consumer = cluster.consumer(GROUP);
    const warnings = warningsOf(consumer);
    const running = consumer.run(copy, { exactlyOnce });
    await until('it warns', () => warnings.length > 0, 10_000);
    await consumer.close({ timeoutMs: 0 });
    await takes(0, 100, running);
  }));

for (const fault of ['kill', 'pause'] as const)
  test(`a consumer warns within ten seconds if its coordinator is lost by ${fault}`, () =>
    withCluster(
      { brokers: 1, durability: 'os', config: { 'broker.session.timeout.ms': 600_000 } },
      async (cluster) => {
        await cluster.admin.resetOffsets('other', { topics: 't', to: 'earliest' });
        await cluster.faults[fault](1);
        const warnings = warningsOf(cluster.consumer(GROUP));
        await until('it warns', () => warnings.length > 0, 10_000);
        assert.ok(warnings[0].retriable && warnings[0].cause);
        await cluster.faults.restart(1);
      },
    ));

test('a failover during a long rebalance causes no warning', () =>
  withCluster({ config: { 'offsets.topic.num.partitions': 1 } }, async (cluster) => {
    await sendInput(cluster, 1);
    const member = { ...GROUP, assignors: ['range' as const] };
    void cluster.consumer(member).run(() => sleep(15_000));
    await sleep(1_000);
    const warnings = warningsOf(cluster.consumer(member));
    await sleep(8_000);
    await cluster.faults.kill(partitionOf(cluster, 0, '__consumer_offsets').leader);
    await sleep(20_000);
    assert.equal(warnings, []);
  }));

test('a handler that never ends does not keep the run of a closed consumer from ending', () =>
  withCluster({}, async (cluster) => {
    await sendInput(cluster, 1);
    const consumer = cluster.consumer(GROUP).on('warning', () => undefined);
    const running = consumer.run(() => new Promise(() => undefined), { exactlyOnce });
    await sleep(1_000);
    await consumer.close({ timeoutMs: 0 });
    await takes(0, 100, running);
  }));

test('a seek keeps the output of the records that are done', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await sendInput(cluster, 6);
    const consumer = cluster.consumer(GROUP);
    const skipping: Handler = (record, output) => {
      copy(record, output);
      if (record.offset === 2) consumer.seek('t', 0, 5);
    };
    void consumer.run(skipping, { exactlyOnce });
    await sleep(2_000);
    assert.equal(await written(cluster), ['0', '1', '2', '5']);
  }));

test('records with the same key do not keep later keys from running beside them', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const records = Array.from({ length: 1_000 }, (_, n) => ({ key: `${n >> 4}`, value: 'v' }));
    await cluster.producer().sendBatch('t', records);
    let [running, most, done] = [0, 0, 0];
    const handler = async (): Promise<void> => {
      most = Math.max(most, ++running);
      await sleep(1);
      running--;
      done++;
    };
    void cluster.consumer(GROUP).run(handler, { exactlyOnce, concurrency: 16 });
    await until('all are done', () => done === records.length);
    assert.ok(most >= 12, `${most}`);
  }));

const LARGE = Buffer.alloc(500_000);

/** The sizes of the transactions in the topic 'large', in records. A marker takes one offset. */
async function transactionSizes(cluster: Cluster): Promise<number[]> {
  const sizes: number[] = [];
  let last = -2;
  for (let offset = 0; offset < partitionOf(cluster, 0, 'large').hwm; ) {
    const { records, nextOffset } = await cluster.read('large', { partition: 0, offset });
    for (const record of records) {
      if (record.offset === last + 1) sizes[sizes.length - 1]++;
      else sizes.push(1);
      last = record.offset;
    }
    offset = nextOffset;
  }
  return sizes;
}

test('large output is committed in several transactions, and no handler runs twice', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await sendInput(cluster, 140);
    let calls = 0;
    const expand: Handler = async (record, output) => {
      calls++;
      copy(record, output);
      if (record.offset >= 100) output.send('large', { value: LARGE });
    };
    void cluster.consumer(GROUP).run(expand, { exactlyOnce, concurrency: 64 });
    await assertOnce(cluster, 140);
    assert.is(calls, 140);
    const sizes = await transactionSizes(cluster);
    assert.is(
      sizes.reduce((sum, size) => sum + size),
      40,
    );
    assert.ok(Math.max(...sizes) * LARGE.length <= 8 << 20, `${sizes}`);
  }));

test('more than 8 MiB of output for one record fails its handler like any other error', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await sendInput(cluster, 2);
    const failures: unknown[] = [];
    const consumer = cluster.consumer(GROUP);
    consumer.on('failed', ({ error }) => failures.push((error as TidemarkError).code));
    const expand: Handler = ({ offset }, output) => {
      for (let n = 0; n < [17, 16][offset]; n++) output.send('large', { value: LARGE });
    };
    void consumer.run(expand, { exactlyOnce, attempts: 2, onFailure: { deadLetterTopic: 'dead' } });
    await sleep(2_000);
    assert.equal(failures, ['MESSAGE_TOO_LARGE', 'MESSAGE_TOO_LARGE']);
    assert.equal(await committedValues(cluster, 'dead'), ['0']);
    assert.equal(await transactionSizes(cluster), [16]);
  }));

test('a run that an invalid output stops has committed the records before it', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await sendInput(cluster, 50);
    const handler: Handler = (record, output) => {
      copy(record, output);
      if (record.offset === 33) output.send('out', { value: Buffer.alloc(2_000_000) });
    };
    const running = cluster.consumer(GROUP).run(handler, { exactlyOnce });
    assert.is(await running.catch(({ code }) => code), 'MESSAGE_TOO_LARGE');
    assert.is((await written(cluster)).length, 33);
  }));

test('exactlyOnce needs a group and committed records, and output needs exactlyOnce', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const alone = cluster.consumer({ topics: 't' });
    const hasty = cluster.consumer({ group: 'g', topics: 't', isolation: 'read_uncommitted' });
    for (const consumer of [alone, hasty])
      assert.is(await consumer.run(copy, { exactlyOnce }).catch(({ code }) => code), 'INVALID_ARGUMENT');
    assert.is(await alone.run(copy as never).catch(({ code }) => code), 'INVALID_ARGUMENT');
  }));

test('a small backlog takes one transaction, even while a stalled consumer holds the whole prefetch limit', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const count = 20;
    const producer = cluster.producer();
    for (let n = 0; n < count; n++) await producer.send('t', { value: Buffer.alloc(20_000) });
    await cluster.admin.createTopic('out');
    // Only partitions that are behind can take the whole limit, so each gets more than one small fetch of records.
    const maxBytes = 1 << 20;
    const partitions = MAX_PREFETCH_BYTES / maxBytes;
    await cluster.admin.createTopic('unread', { partitions });
    const value = Buffer.alloc(140_000);
    for (let n = 0; n < 2 * partitions; n++)
      await producer.send('unread', { partition: n % partitions, value });
    cluster.consumer({ topics: 'unread', maxBytes });
    await sleep(100);
    const consumer = cluster.consumer(GROUP);
    const running = consumer.run(({ offset }, output) => output.send('out', { value: `${offset}` }), {
      exactlyOnce,
    });
    await assertOnce(cluster, count);
    await consumer.close();
    await running;
    // The marker of each transaction takes one offset.
    const { hwm } = await cluster.read('out', { partition: 0, offset: 0 });
    assert.is(hwm - count, 1);
  }));

test.run();
