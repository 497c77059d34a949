// own process: it measures the heap
// Producers that the application keeps without using them, or drops without closing them.
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Producer } from '../../../src/index.ts';
import { valuesOf } from '../../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../../engine/client/error-assertions.ts';
import { connect, sleep, takes, until, withCluster } from './fixtures.ts';

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc') as () => void;

test('a cluster does not hold the producers that have no work', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const uses: ((producer: Producer) => unknown)[] = [
      () => undefined,
      (producer) => producer.send('t', { value: 'v' }),
      (producer) => producer.sendBatch('new', [{ value: 'v' }]),
      (producer) => outcomeOf(producer.send('no name', { value: 'v' })),
      (producer) => producer.transaction((tx) => tx.send('t', { value: 'v' })),
    ];
    const used = await Promise.all(
      uses.map(async (use) => {
        const producer = cluster.producer();
        await use(producer);
        return new WeakRef(producer);
      }),
    );
    await sleep(10_000);
    collectGarbage();
    assert.equal(
      used.map((each) => each.deref() === undefined),
      uses.map(() => true),
    );
  }));

test('closing a client flushes the sends of producers that nobody holds, and closes the idle ones', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const client = await connect(cluster.handle);
    const idle = client.producer();
    await idle.send('t', { value: 'first' });
    void client.producer({ lingerMs: 60_000 }).send('t', { value: 'lingering' });
    void client.producer().send('new', { value: 'unknown topic' });
    const transaction = client.producer().transaction(async (tx) => {
      await sleep(1_000);
      await tx.send('t', { value: 'transaction' });
    });
    const closed = client.close();
    await sleep(500);
    await assertRejected(idle.send('t', { value: 'late' }), 'CLOSED');
    await Promise.all([closed, transaction]);
    assert.equal(await valuesOf(cluster), ['first', 'lingering', 'transaction']);
    assert.equal(await valuesOf(cluster, 0, 'new'), ['unknown topic']);
  }));

test('a producer that was idle notices that its topic was recreated', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'old' });
    await cluster.admin.deleteTopic('t');
    await cluster.admin.createTopic('t', { partitions: 2, config: { 'cleanup.policy': 'compact' } });
    await assertRejected(producer.send('t', { value: 'no key' }), 'INVALID_RECORD');
    assert.equal(await producer.send('t', { key: 'k', value: 'new', partition: 1 }), {
      partition: 1,
      offset: 0,
    });
    assert.equal(await producer.send('t', { key: 'k', value: 'new', partition: 0 }), {
      partition: 0,
      offset: 0,
    });
  }));

test('closing a client waits for the request with which a new producer fences its predecessor', () =>
  withCluster({ brokers: 1 }, async (cluster, simulation) => {
    const client = await connect(cluster.handle);
    await client.producer().transaction((tx) => tx.send('t', { value: 'v' }));
    // A client detaches from every broker, so a stalled one would delay its close() anyway. Its session closes earlier.
    simulation.threadOf(1).strand.stall(500);
    client.producer({ transactionalId: 'orders' });
    await sleep(20);
    const closed = client.close();
    await takes(
      400,
      600,
      until('the session has closed', () => !client.session.isOpen),
    );
    await closed;
  }));

test.run();
