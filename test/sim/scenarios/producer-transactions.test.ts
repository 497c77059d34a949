// Transactions of producers, and what readers get of them.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TRANSACTIONS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import type { ErrorCode, Producer, TidemarkError } from '../../../src/index.ts';
import { numbered, partitionOf, recordsOf, text, valuesOf } from '../../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../../engine/client/error-assertions.ts';
import { GROUP } from '../../threads/consumer-fixtures.ts';
import { committedValues } from './committed-values.ts';
import { sleep, takes, until, withCluster } from './fixtures.ts';

const options = { partitions: 2 };

async function codeOf(call: Promise<unknown>): Promise<ErrorCode | 'resolved'> {
  return call.then(
    () => 'resolved',
    (error: TidemarkError) => error.code,
  );
}

test('a transaction that resolves is committed, and one that throws is not', () =>
  withCluster(options, async (cluster) => {
    const producer = cluster.producer();
    const result = await producer.transaction(async (tx) => {
      void tx.send('t', { value: 'a', partition: 0 });
      await tx.sendBatch('t', [{ value: 'b', partition: 1 }]);
      return 'done';
    });
    assert.is(result, 'done');
    const failure = new Error('no');
    const rejected = producer.transaction(async (tx) => {
      await tx.send('t', { value: 'lost', partition: 0 });
      throw failure;
    });
    assert.is(await rejected.catch((error) => error), failure);
    for (let n = 0; n < 20; n++)
      await producer.transaction((tx) => void tx.send('t', { value: `${n}`, partition: 0 }));
    assert.equal(await valuesOf(cluster, 0), ['a', ...Array.from({ length: 20 }, (_, n) => `${n}`)]);
    assert.equal(await valuesOf(cluster, 1), ['b']);
  }));

test('transactions run side by side, unless they share an id', () =>
  withCluster(options, async (cluster) => {
    const producer = cluster.producer();
    await producer.transaction(async (outer) => {
      await producer.transaction((inner) => void inner.send('t', { value: 'inner', partition: 0 }));
      await outer.send('t', { value: 'outer', partition: 0 });
    });
    assert.equal(await valuesOf(cluster), ['inner', 'outer']);
    const named = cluster.producer({ transactionalId: 'one' });
    const nested = named.transaction(async (tx) => {
      await tx.send('t', { value: 'lost', partition: 0 });
      await named.transaction(() => undefined);
    });
    assert.is(await codeOf(nested), 'INVALID_TXN_STATE');
    assert.is((await valuesOf(cluster)).length, 2);
  }));

test('a transaction with a record that is rejected is aborted', () =>
  withCluster(options, async (cluster) => {
    const producer = cluster.producer();
    const call = producer.transaction(async (tx) => {
      await tx.send('t', { value: 'lost', partition: 0 });
      await tx.send('t', { value: 'nowhere', partition: 99 }).catch(() => undefined);
    });
    assert.is(await codeOf(call), 'UNKNOWN_TOPIC_OR_PARTITION');
    assert.equal(await valuesOf(cluster), []);
  }));

test('nothing can be written after the end of a transaction', () =>
  withCluster(options, async (cluster) => {
    const producer = cluster.producer();
    let late = (): Promise<unknown> => Promise.resolve();
    await producer.transaction(async (tx) => {
      late = () => tx.send('t', { value: 'late' });
    });
    assert.is(await codeOf(late()), 'INVALID_TXN_STATE');
  }));

test('a late call is an unhandled rejection after a commit, but not after an abort', () =>
  withCluster(options, async (cluster, { host }) => {
    const producer = cluster.producer();
    const unhandled: string[] = [];
    const onUnhandled = (error: unknown): void => void unhandled.push((error as TidemarkError).code);
    process.off('unhandledRejection', host.unhandled).on('unhandledRejection', onUnhandled);
    try {
      for (const end of ['throw', 'failed record', 'commit']) {
        const calls: Promise<unknown>[] = [];
        const ended = producer.transaction((tx) => {
          // The first one comes while the transaction is ending.
          for (const delayMs of [0, 500])
            void sleep(delayMs).then(() => void calls.push(tx.send('t', { value: 'late' })));
          void tx.send('t', { value: end, partition: 0 });
          if (end === 'failed record') void tx.send('t', { value: 'nowhere', partition: 99 });
          if (end === 'throw') throw new Error('no');
        });
        await outcomeOf(ended);
        await sleep(1_000);
        assert.is(unhandled.length, end === 'commit' ? 2 : 0, end);
        for (const call of calls) assert.is(await codeOf(call), 'INVALID_TXN_STATE');
      }
    } finally {
      process.off('unhandledRejection', onUnhandled).on('unhandledRejection', host.unhandled);
    }
    assert.equal([...(await valuesOf(cluster, 0)), ...(await valuesOf(cluster, 1))], ['commit']);
  }));

test('the next transaction does not commit the offsets that an aborted one has left unawaited', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(3));
    const consumer = cluster.consumer(GROUP);
    for await (const { records } of consumer.batches()) {
      const aborted = producer.transaction((tx) => {
        for (const record of records) void tx.commitOffsets(consumer, [record]);
        throw new Error('no');
      });
      await outcomeOf(aborted);
      await producer.transaction(async (tx) => {
        await tx.send('errors', { value: 'failed' });
        await sleep(100);
      });
      break;
    }
    await consumer.close();
    const { partitions } = await cluster.admin.describeGroup(GROUP.group);
    assert.equal(
      partitions.filter(({ offset }) => offset > 0),
      [],
    );
  }));

test('a producer that was closed during an outage does not fence its successor', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const write = (producer: Producer): Promise<unknown> =>
      producer.transaction((tx) => tx.send('t', { value: 'v' }));
    await write(cluster.producer());
    for (const broker of [1, 2, 3]) await cluster.faults.kill(broker);
    const closed = Array.from({ length: 5 }, () => cluster.producer({ transactionalId: 'same' }));
    for (const producer of closed) {
      await sleep(3);
      await producer.close();
    }
    const successor = cluster.producer({ transactionalId: 'same' });
    await Promise.all([1, 2, 3].map((broker) => cluster.faults.restart(broker)));
    await write(successor);
    await sleep(10_000);
    await write(successor);
  }));

test('a producer that closes aborts the transaction that is still running', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    const running = producer.transaction(async (tx) => {
      await sleep(9_000);
      await tx.send('t', { value: 'lost' });
      await sleep(2_000);
    });
    await producer.close();
    assert.is(partitionOf(cluster).hwm, 2, 'the abort marker follows the record');
    assert.is(await codeOf(running), 'CLOSED');
    assert.equal(await valuesOf(cluster), []);
  }));

test('a timeout in an outage does not fence a producer', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const producer = cluster.producer({ transactionalId: 'one' });
    const interrupted = producer.transaction(async (tx) => {
      await tx.send('t', { value: 'lost' });
      for (const broker of [1, 2, 3]) await cluster.faults.kill(broker);
      throw new Error('no');
    });
    await outcomeOf(interrupted);
    await sleep(15_000);
    await Promise.all([1, 2, 3].map((broker) => cluster.faults.restart(broker)));
    await sleep(15_000);
    await producer.transaction((tx) => tx.send('t', { value: 'next' }));
    assert.equal(await valuesOf(cluster), ['next']);
  }));

test('a producer is fenced by the next one with its id', () =>
  withCluster(options, async (cluster) => {
    const first = cluster.producer({ transactionalId: 'same' });
    await first.transaction((tx) => void tx.send('t', { value: 'a', partition: 0 }));
    let second = first;
    const fenced = first.transaction(async (tx) => {
      await tx.send('t', { value: 'lost', partition: 0 });
      second = cluster.producer({ transactionalId: 'same' });
      await second.transaction((other) => void other.send('t', { value: 'b', partition: 0 }));
    });
    assert.is(await codeOf(fenced), 'PRODUCER_FENCED');
    assert.is(await codeOf(first.transaction(() => undefined)), 'PRODUCER_FENCED');
    const outer = cluster.producer().transaction(() => first.transaction(() => undefined));
    assert.is(await codeOf(outer), 'PRODUCER_FENCED', 'the error of another producer is passed on');
    await second.transaction((tx) => void tx.send('t', { value: 'c', partition: 0 }));
    assert.equal(await valuesOf(cluster), ['a', 'b', 'c']);
  }));

test('a transaction that takes too long is aborted, and its producer goes on', () =>
  withCluster(options, async (cluster) => {
    const checks = [undefined, 'slow'].map(async (transactionalId, partition) => {
      const producer = cluster.producer({ transactionalId });
      const late = producer.transaction(async (tx) => {
        await tx.send('t', { value: 'lost', partition });
        const isAborted = (): boolean => partitionOf(cluster, partition).hwm > 1;
        await takes(9_900, 11_100, until('the abort marker follows the record', isAborted));
      });
      assert.is(await codeOf(late), 'TRANSACTION_ABORTABLE');
      await producer.transaction((tx) => void tx.send('t', { value: 'next', partition }));
      assert.equal(await valuesOf(cluster, partition), ['next']);
    });
    await Promise.all(checks);
  }));

test('a broker that gets the transactions by reassignment aborts one that takes too long', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const late = cluster.producer().transaction(async (tx) => {
      await tx.send('t', { value: 'lost' });
      const added = await cluster.addBroker();
      const partitions =
        cluster.status().topics.find(({ name }) => name === TRANSACTIONS_TOPIC)?.partitions ?? [];
      await cluster.admin.reassign(
        partitions.map((_, partition) => ({ topic: TRANSACTIONS_TOPIC, partition, replicas: [added] })),
      );
      await until('the abort marker follows the record', () => partitionOf(cluster).hwm > 1, 15_000);
    });
    await assertRejected(late, 'TRANSACTION_ABORTABLE');
  }));

test('a producer that closes waits for its transactions, but not for ever', () =>
  withCluster(options, async (cluster) => {
    const producer = cluster.producer();
    const quick = producer.transaction(async (tx) => {
      await sleep(50);
      await tx.send('t', { value: 'a', partition: 0 });
    });
    void producer.transaction(() => new Promise(() => undefined));
    await takes(10_000, 10_100, producer.close());
    await quick;
    assert.is(await codeOf(producer.transaction(() => undefined)), 'CLOSED');
    assert.equal(await valuesOf(cluster), ['a']);
  }));

test('a transaction outlives the leader of its partition', () =>
  withCluster(options, async (cluster) => {
    const producer = cluster.producer();
    await producer.transaction(async (tx) => {
      await tx.send('t', { value: 'a', partition: 0 });
      await cluster.faults.kill(partitionOf(cluster).leader);
      await tx.send('t', { value: 'b', partition: 0 });
    });
    assert.equal(await valuesOf(cluster), ['a', 'b']);
  }));

test('a consumer has no lag behind the end of the last transaction', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    const consumer = cluster.consumer(GROUP);
    const found: string[] = [];
    void consumer.run(({ value }) => void found.push(String(value)));
    for (const value of ['a', 'b', 'c']) {
      const ended = producer.transaction(async (tx) => {
        await tx.send('t', { value });
        if (value === 'b') throw new Error('no');
      });
      await outcomeOf(ended);
    }
    await until('it has everything', () => consumer.lag.some(({ offset, lag }) => offset === 6 && lag === 0));
    assert.equal(found, ['a', 'c']);
  }));

test('producers reuse the generated ids of closed ones, and never share one', () =>
  withCluster(options, async (cluster) => {
    const sendAndClose = async (): Promise<void> => {
      const producer = cluster.producer();
      await producer.transaction((tx) => tx.send('t', { value: 'v', partition: 0 }));
      await producer.close();
      producer.abandon(new Error('closed twice') as TidemarkError);
    };
    for (let n = 0; n < 5; n++) await Promise.all([sendAndClose(), sendAndClose()]);
    assert.is((await valuesOf(cluster)).length, 10);
    const ids = new Set<string | null>();
    const topic = cluster.status().topics.find(({ name }) => name === TRANSACTIONS_TOPIC);
    for (const { id } of topic?.partitions ?? [])
      for (const { key } of await recordsOf(cluster, id, TRANSACTIONS_TOPIC)) ids.add(text(key));
    assert.is(ids.size, 2);
  }));

test('an expired id is renewed if it was generated, and fails one transaction if it is named', () =>
  withCluster({ brokers: 1, config: { 'transactional.id.expiration.ms': 1_000 } }, async (cluster) => {
    const [generated, named] = [cluster.producer(), cluster.producer({ transactionalId: 'one' })];
    const send = (producer: Producer, value: string) => producer.transaction((tx) => tx.send('t', { value }));
    await send(generated, 'a');
    await send(named, 'b');
    await sleep(11 * 60_000);
    await send(generated, 'c');
    await assertRejected(send(named, 'lost'), 'TRANSACTION_ABORTABLE', /transactional\.id\.expiration\.ms/);
    await send(named, 'd');
    assert.equal(await valuesOf(cluster), ['a', 'b', 'c', 'd']);
  }));

test('a transaction whose send times out is abortable, and running it again writes its record once', () =>
  withCluster({ config: { 'broker.session.timeout.ms': 60_000 } }, async (cluster) => {
    const producer = cluster.producer({ deliveryTimeoutMs: 1_000 });
    const run = (value: string, before?: () => Promise<void>) =>
      producer.transaction(async (tx) => {
        await tx.send('t', { value: `${value}1` });
        await before?.();
        await tx.send('t', { value: `${value}2` });
      });
    const { leader } = partitionOf(cluster);
    const failed = assertRejected(
      run('a', () => cluster.faults.pause(leader)),
      'TRANSACTION_ABORTABLE',
    );
    await sleep(3_000);
    await cluster.faults.resume(leader);
    const { cause, message } = await failed;
    assert.is((cause as TidemarkError).code, 'REQUEST_TIMED_OUT');
    assert.not.match(message, 'may have been written');
    await run('a');
    assert.equal(await committedValues(cluster, 't'), ['a1', 'a2']);
  }));

test('a transaction that cannot begin in time is abortable', () =>
  withCluster({ brokers: 1, config: { 'broker.session.timeout.ms': 60_000 } }, async (cluster) => {
    await cluster.producer().transaction((tx) => tx.send('t', { value: 'a' }));
    await cluster.faults.pause(1);
    const producer = cluster.producer({ transactionTimeoutMs: 1_000 });
    await assertRejected(
      producer.transaction(() => undefined),
      'TRANSACTION_ABORTABLE',
    );
    await cluster.faults.resume(1);
  }));

test.run();
