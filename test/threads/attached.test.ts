// Clients in other threads, which write at the same time, exit, or are terminated.
// time limit: 180 s
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { terminateSafely } from '../../src/engine/platform/thread-end.ts';
import type { Cluster } from '../../src/index.ts';
import { numbered, partitionOf, recordsOf, text } from '../cluster/helpers.ts';
import type { AttachedTask } from './attached-worker.ts';
import { GROUP } from './consumer-fixtures.ts';
import { assertReplicated, until, withCluster } from './fixtures.ts';

interface Written {
  readonly places: readonly { partition: number; offset: number; value: string }[];
  readonly topics: readonly string[];
}

function attach(cluster: Cluster, task: Partial<AttachedTask> = {}): Worker {
  const workerData = { handle: cluster.handle, name: 'w', records: 100, end: 'close', ...task };
  return new Worker(new URL('./attached-worker.js', import.meta.url), { workerData });
}

async function writtenBy(worker: Worker): Promise<Written> {
  const [[message], [code]] = await Promise.all([once(worker, 'message'), once(worker, 'exit')]);
  assert.is(code, 0);
  return message as Written;
}

/** Waits until the brokers have appended everything that ended threads had sent. */
async function quiet(cluster: Cluster): Promise<void> {
  const producer = cluster.producer();
  await until('no other records arrive', async () => {
    const before = partitionOf(cluster).hwm;
    await producer.send('t', { value: 'probe' });
    return partitionOf(cluster).hwm === before + 1;
  });
}

test('several threads write at once, and each record is at the offset that its writer got', () =>
  withCluster({ partitions: 3 }, async (cluster) => {
    const workers = ['a', 'b', 'c'].map((name) => attach(cluster, { name, records: 500 }));
    const own = cluster.producer().sendBatch('t', numbered(500));
    const all = await Promise.all(workers.map(writtenBy));
    await own;
    await assertReplicated(cluster, 2_000);
    const values = new Map<string, string | null>();
    for (const partition of [0, 1, 2])
      for (const { offset, value } of await recordsOf(cluster, partition))
        values.set(`${partition} ${offset}`, text(value));
    for (const { places } of all) {
      assert.is(places.length, 500);
      for (const { partition, offset, value } of places)
        assert.is(values.get(`${partition} ${offset}`), value);
    }
  }));

test('an attached thread creates a topic that other threads see', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const { topics, places } = await writtenBy(attach(cluster, { topic: 'theirs' }));
    assert.equal([...topics].sort(), ['t', 'theirs']);
    const { records } = await cluster.read('theirs', { partition: 0, offset: 99 });
    assert.is(text(records[0].value), places[99].value);
  }));

test('an attached thread writes with acks=all while the main thread is blocked', () =>
  withCluster({}, async (cluster) => {
    const acknowledged = new Int32Array(new SharedArrayBuffer(4));
    const worker = attach(cluster, { acknowledged, records: 1_000_000 });
    try {
      await until('the worker writes', () => Atomics.load(acknowledged, 0) > 0);
      const before = Atomics.load(acknowledged, 0);
      const during = (): number => Atomics.load(acknowledged, 0) - before;
      const untilMs = performance.now() + 20_000;
      while (during() <= 500 && performance.now() < untilMs)
        Atomics.wait(acknowledged, 0, before + during(), 5);
      assert.ok(during() > 500, `${during()} records were acknowledged`);
    } finally {
      await terminateSafely(() => worker.terminate());
    }
  }));

test('a thread that exits without closing its client does not disturb the cluster', () =>
  withCluster({}, async (cluster) => {
    for (let n = 0; n < 3; n++) {
      const [code] = await once(attach(cluster, { end: 'exit', records: 50 }), 'exit');
      assert.is(code, 0);
    }
    const producer = cluster.producer();
    const { offset } = await producer.send('t', { value: 'after' });
    assert.ok(offset >= 150);
    const { places } = await writtenBy(attach(cluster));
    assert.is(places.length, 100);
    await quiet(cluster);
    await assertReplicated(cluster, partitionOf(cluster).hwm);
  }));

test('a thread that is terminated while it writes does not disturb the cluster', () =>
  withCluster({}, async (cluster) => {
    for (let n = 0; n < 8; n++) {
      const acknowledged = new Int32Array(new SharedArrayBuffer(4));
      const worker = attach(cluster, { acknowledged, records: 1_000_000 });
      await until('the worker writes', () => Atomics.load(acknowledged, 0) > 100 * n);
      await terminateSafely(() => worker.terminate());
    }
    await quiet(cluster);
    await assertReplicated(cluster, partitionOf(cluster).hwm);
  }));

test('the memory of threads that exited without closing their clients is reused', () =>
  withCluster({ brokers: 12 }, async (cluster) => {
    // The links of one client to twelve brokers take 100 MB: 4 GiB of shared memory would hold forty clients.
    for (let n = 0; n < 5; n++) {
      const [code] = await once(attach(cluster, { end: 'exit', records: 10, clients: 10 }), 'exit');
      assert.is(code, 0);
    }
    const { places } = await writtenBy(attach(cluster));
    assert.is(places.length, 100);
  }));

test('when a thread is terminated, the others get its partitions long before its session ends', () =>
  withCluster({ brokers: 1, partitions: 4 }, async (cluster) => {
    const consumer = cluster.consumer({ ...GROUP, sessionTimeoutMs: 60_000 });
    await until('it has all partitions', () => consumer.assignment.length === 4);
    const workerData = { handle: cluster.handle, options: { ...GROUP, sessionTimeoutMs: 60_000 } };
    const thread = new Worker(new URL('./consumer-thread.js', import.meta.url), { workerData });
    await once(thread, 'message');
    await until('they share the partitions', () => consumer.assignment.length === 2);
    await terminateSafely(() => thread.terminate());
    await until('it has all partitions again', () => consumer.assignment.length === 4);
    await consumer.close();
  }));

test.run();
