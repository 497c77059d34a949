// Transactions of producers, and what readers get of them.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { ErrorCode, TidemarkError } from '../../../src/index.ts';
import { partitionOf, valuesOf } from '../../cluster/helpers.ts';
import { outcomeOf } from '../../engine/client/error-assertions.ts';
import { GROUP } from '../../threads/consumer-fixtures.ts';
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

test.run();
