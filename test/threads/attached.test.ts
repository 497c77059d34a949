// time limit: 180 s
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Client } from '../../src/cluster/client/client.ts';
import { terminateSafely } from '../../src/engine/platform/thread-end.ts';
import { type Cluster, connect } from '../../src/index.ts';
import { numbered, partitionOf, recordsOf, text } from '../cluster/helpers.ts';
import { assertRejected, outcomeOf, rejection } from '../engine/client/error-assertions.ts';
import type { AttachedTask } from './attached-worker.ts';
import { assertReplicated, until, withCluster } from './fixtures.ts';

const SESSION_MS = 2_000;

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
  withCluster({}, async (cluster) => {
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

test('the thread that started the cluster can connect too, again and again', () =>
  withCluster({ brokers: 2 }, async (cluster) => {
    for (let n = 0; n < 12; n++) {
      const client = await connect(cluster.handle);
      const producer = client.producer();
      assert.equal(await producer.send('t', { value: `${n}` }), { partition: 0, offset: n });
      const { records } = await client.read('t', { partition: 0, offset: n, waitMs: 1_000 });
      assert.is(text(records[0].value), `${n}`);
      await client.close();
      await client.close();
      await assertRejected(producer.send('t', { value: 'late' }), 'CLOSED');
      await assertRejected(client.read('t', { partition: 0, offset: 0 }), 'CLOSED');
    }
  }));

test("a client gets the same errors as the cluster's own thread", () =>
  withCluster({ brokers: 2, config: { 'auto.create.topics.enable': false } }, async (cluster) => {
    const client = await connect(cluster.handle);
    await assertRejected(client.admin.createTopic('t'), 'TOPIC_ALREADY_EXISTS');
    await assertRejected(client.admin.createTopic('a b'), 'INVALID_TOPIC_EXCEPTION');
    await assertRejected(
      client.admin.createTopic('u', { replicationFactor: 3 }),
      'INVALID_REPLICATION_FACTOR',
    );
    await assertRejected(client.producer().send('nope', { value: 'v' }), 'UNKNOWN_TOPIC_OR_PARTITION');
    await assertRejected(client.read('nope', { partition: 0, offset: 0 }), 'UNKNOWN_TOPIC_OR_PARTITION');
    assert.equal(await client.status(), cluster.status());
    await client.close();
  }));

test('when the cluster closes, the pending requests of a client fail with CLOSED', () =>
  withCluster({}, async (cluster) => {
    const client = await connect(cluster.handle);
    const producer = client.producer();
    await producer.send('t', { value: 'v' });
    const poll = outcomeOf(client.read('t', { partition: 0, offset: 1, waitMs: 60_000 }));
    await cluster.close();
    await assertRejected(Promise.reject(await poll), 'CLOSED');
    await assertRejected(producer.send('t', { value: 'v' }), 'CLOSED');
    await assertRejected(client.read('t', { partition: 0, offset: 0 }), 'CLOSED');
    await producer.close();
    await client.close();
  }));

test('requests that need a hanging broker wait only until its session ends', () =>
  withCluster({ partitions: 3, replicationFactor: 1, sessionMs: SESSION_MS }, async (cluster) => {
    const hanging = 2;
    await cluster.faults.pause(hanging);
    const created = outcomeOf(cluster.admin.createTopic('u', { replicationFactor: 2 }));
    const changed = outcomeOf(cluster.admin.alterTopicConfig('t', { set: { 'retention.ms': 1_000_000 } }));
    // outcomeOf() waits for ten seconds, and a control request would wait for thirty.
    const client = (await outcomeOf(connect(cluster.handle))) as Client;
    assert.ok(client instanceof Client, `${client}`);
    // The topic may be created on the two other brokers, if the session ends first.
    const rejected = await created;
    const isRejected = rejection('BROKER_FAILED')(rejected);
    assert.ok(isRejected || rejected === undefined, `${rejected}`);
    assert.is(await changed, undefined);
    // Some records for each partition. The hanging broker has one of the partitions.
    const sent = client.producer().sendBatch(
      't',
      numbered(60).map(({ value }) => ({ key: value as string, value })),
    );
    await cluster.faults.resume(hanging);
    assert.is(new Set((await sent).map(({ partition }) => partition)).size, 3);
    await until('all brokers run', () => cluster.status().brokers.every(({ state }) => state === 'running'));
    await cluster.admin.createTopic('v', { replicationFactor: 3 });
    await client.close();
  }));

test.run();
