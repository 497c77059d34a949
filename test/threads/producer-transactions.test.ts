// Transactions of producers, embedded and over TCP.
// time limit: 180 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Client, type Cluster, connect, type ErrorCode, type TidemarkError } from '../../src/index.ts';
import { partitionOf, valuesOf } from '../cluster/helpers.ts';
import { sleep, until, withCluster } from './fixtures.ts';

const options = { listen: { port: 0 }, partitions: 2 };

/** The same test run twice: in the cluster's process, and as a client in another one. */
function embeddedAndRemote(
  name: string,
  run: (client: Cluster | Client, cluster: Cluster) => Promise<void>,
): void {
  test(`${name}, embedded`, () => withCluster(options, (cluster) => run(cluster, cluster)));
  test(`${name}, over TCP`, () =>
    withCluster(options, async (cluster) => {
      const client = await connect({ brokers: cluster.addresses });
      try {
        await run(client, cluster);
      } finally {
        await client.close();
      }
    }));
}

async function codeOf(call: Promise<unknown>): Promise<ErrorCode | 'resolved'> {
  return call.then(
    () => 'resolved',
    (error: TidemarkError) => error.code,
  );
}

/** The first transaction of a cluster creates a topic, which a short transactionTimeoutMs must not include. */
function createTransactionsTopic(client: Cluster | Client): Promise<void> {
  return client.producer({ transactionTimeoutMs: 60_000 }).transaction(() => undefined);
}

embeddedAndRemote(
  'a transaction that resolves is committed, and one that throws is not',
  async (client, cluster) => {
    const producer = client.producer();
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
  },
);

embeddedAndRemote('transactions run side by side, unless they share an id', async (client, cluster) => {
  const producer = client.producer();
  await producer.transaction(async (outer) => {
    await producer.transaction((inner) => void inner.send('t', { value: 'inner', partition: 0 }));
    await outer.send('t', { value: 'outer', partition: 0 });
  });
  assert.equal(await valuesOf(cluster), ['inner', 'outer']);
  const named = client.producer({ transactionalId: 'one' });
  const nested = named.transaction(async (tx) => {
    await tx.send('t', { value: 'lost', partition: 0 });
    await named.transaction(() => undefined);
  });
  assert.is(await codeOf(nested), 'INVALID_TXN_STATE');
  assert.is((await valuesOf(cluster)).length, 2);
});

embeddedAndRemote('a transaction with a record that is rejected is aborted', async (client, cluster) => {
  const producer = client.producer();
  const call = producer.transaction(async (tx) => {
    await tx.send('t', { value: 'lost', partition: 0 });
    await tx.send('t', { value: 'nowhere', partition: 99 }).catch(() => undefined);
  });
  assert.is(await codeOf(call), 'UNKNOWN_TOPIC_OR_PARTITION');
  assert.equal(await valuesOf(cluster), []);
});

embeddedAndRemote('nothing can be written after the end of a transaction', async (client) => {
  const producer = client.producer();
  let late = (): Promise<unknown> => Promise.resolve();
  await producer.transaction(async (tx) => {
    late = () => tx.send('t', { value: 'late' });
  });
  assert.is(await codeOf(late()), 'INVALID_TXN_STATE');
});

embeddedAndRemote('a producer is fenced by the next one with its id', async (client, cluster) => {
  const first = client.producer({ transactionalId: 'same' });
  await first.transaction((tx) => void tx.send('t', { value: 'a', partition: 0 }));
  let second = first;
  const fenced = first.transaction(async (tx) => {
    await tx.send('t', { value: 'lost', partition: 0 });
    second = client.producer({ transactionalId: 'same' });
    await second.transaction((other) => void other.send('t', { value: 'b', partition: 0 }));
  });
  assert.is(await codeOf(fenced), 'PRODUCER_FENCED');
  assert.is(await codeOf(first.transaction(() => undefined)), 'PRODUCER_FENCED');
  await second.transaction((tx) => void tx.send('t', { value: 'c', partition: 0 }));
  assert.equal(await valuesOf(cluster), ['a', 'b', 'c']);
});

embeddedAndRemote(
  'a transaction that takes too long is aborted, and its producer goes on',
  async (client, cluster) => {
    await createTransactionsTopic(client);
    const checks = [undefined, 'slow'].map(async (transactionalId, partition) => {
      const producer = client.producer({ transactionalId, transactionTimeoutMs: 3_000 });
      const late = producer.transaction(async (tx) => {
        await tx.send('t', { value: 'lost', partition });
        await until('the abort marker follows the record', () => partitionOf(cluster, partition).hwm > 1);
      });
      assert.is(await codeOf(late), 'TRANSACTION_ABORTABLE');
      await producer.transaction((tx) => void tx.send('t', { value: 'next', partition }));
      assert.equal(await valuesOf(cluster, partition), ['next']);
    });
    await Promise.all(checks);
  },
);

embeddedAndRemote(
  'a producer that closes waits for its transactions, but not for ever',
  async (client, cluster) => {
    await createTransactionsTopic(client);
    const producer = client.producer({ transactionTimeoutMs: 3_000 });
    const quick = producer.transaction(async (tx) => {
      await sleep(50);
      await tx.send('t', { value: 'a', partition: 0 });
    });
    const endless = producer.transaction(() => new Promise(() => undefined));
    void endless;
    await producer.close();
    await quick;
    assert.is(await codeOf(producer.transaction(() => undefined)), 'CLOSED');
    assert.equal(await valuesOf(cluster), ['a']);
  },
);

embeddedAndRemote('a transaction outlives the leader of its partition', async (client, cluster) => {
  const producer = client.producer();
  await producer.transaction(async (tx) => {
    await tx.send('t', { value: 'a', partition: 0 });
    await cluster.faults.kill(partitionOf(cluster).leader);
    await tx.send('t', { value: 'b', partition: 0 });
  });
  assert.equal(await valuesOf(cluster), ['a', 'b']);
});

test.run();
