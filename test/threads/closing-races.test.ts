import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../engine/client/error-assertions.ts';
import { sleep, withCluster } from './fixtures.ts';

/** Rejections that would end a user's process. */
const unhandled: unknown[] = [];
process.on('unhandledRejection', (error) => unhandled.push(error));

test('a client and its cluster may be closed at the same time, in either order', async () => {
  for (const first of ['client', 'cluster'] as const) {
    await withCluster({ brokers: 2 }, async (cluster) => {
      const client = await connect(cluster.handle);
      const sent = client.producer().sendBatch('t', numbered(1_000, 100));
      const outcome = outcomeOf(sent);
      const closes =
        first === 'client' ? [client.close(), cluster.close()] : [cluster.close(), client.close()];
      for (const close of closes) assert.is(await outcomeOf(close), undefined, `${first} first`);
      assert.is.not(await outcome, 'still pending');
      await client.close();
    });
  }
  await sleep(20);
  assert.equal(unhandled, []);
});

test('a closed client rejects every call with CLOSED', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const client = await connect(cluster.handle);
    await client.close();
    await assertRejected(client.status(), 'CLOSED');
    await assertRejected(client.admin.createTopic('u'), 'CLOSED');
    await assertRejected(client.read('unknown', { partition: 0, offset: 0 }), 'CLOSED');
    await assertRejected((async () => client.producer())(), 'CLOSED');
    await assertRejected(connect(client as never), 'INVALID_ARGUMENT');
  }));

test('a closed cluster rejects sends to unknown topics with CLOSED too', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const producer = cluster.producer();
    await cluster.close();
    await assertRejected(producer.send('unknown', { value: 'v' }), 'CLOSED');
    await assertRejected(producer.sendBatch('unknown', numbered(2)), 'CLOSED');
  }));

test('closing the cluster waits for a producer that is being closed', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    const sent = outcomeOf(producer.sendBatch('t', numbered(20_000, 100)));
    const closed = producer.close();
    await cluster.close();
    assert.is(((await sent) as unknown[]).length, 20_000);
    await closed;
  }));

test('records that the caller changes while they wait for the buffer are written as they were sent', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer({ bufferBytes: 300, batchBytes: 100 });
    const bytes = new Uint8Array(50);
    const sent: Promise<unknown>[] = [];
    for (let n = 0; n < 40; n++) {
      bytes.fill(n);
      sent.push(producer.send('t', { value: bytes }));
    }
    const records = Array.from({ length: 50 }, () => ({ value: 'v'.repeat(50), headers: { a: 'b' } }));
    sent.push(producer.sendBatch('t', records));
    for (const record of records) (record as { value: unknown }).value = 5;
    records.length = 0;
    await Promise.all(sent);
    const { records: read } = await cluster.read('t', { partition: 0, offset: 0 });
    assert.is(read.length, 90);
    for (let n = 0; n < 40; n++) assert.is(read[n].value?.[49], n);
    for (const { value, headers } of read.slice(40)) {
      assert.is(Buffer.from(value ?? []).toString(), 'v'.repeat(50));
      assert.is(headers[0][0], 'a');
    }
    assert.equal(unhandled, []);
  }));

test('connecting to a closed cluster fails at once', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const { handle } = cluster;
    await cluster.close();
    await assertRejected(connect(handle), 'CLOSED');
    await assertRejected(connect({ kind: 'tidemark-cluster' } as never), 'INVALID_ARGUMENT');
  }));

test('a producer can be closed twice, many times over', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    for (let n = 0; n < 20; n++) {
      const producer = cluster.producer();
      await producer.send('t', { value: 'v' });
      await producer.close();
      await producer.close();
    }
    assert.is(partitionOf(cluster).hwm, 20);
  }));

test.run();
