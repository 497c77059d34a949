// Leaders are killed, stopped and paused while clients write and read. The clients see no error: every record
// is acknowledged, is in the log once, at the offset that its writer got, and records of one key keep their
// order.
// time limit: 180 s
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  type Client,
  type Cluster,
  connect,
  type ProducerOptions,
  type RecordPlace,
  type TidemarkError,
} from '../../src/index.ts';
import { numbered, partitionOf, recordsOf, text } from '../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../engine/client/error-assertions.ts';
import { sampleOf } from '../tools/quick.ts';
import { allInSync, assertReplicated, sleep, until, withCluster } from './fixtures.ts';

const PARTITIONS = 2;
const SESSION_MS = 600;
const WINDOW = 40;

interface Writer {
  readonly name: string;
  /** Resolves to the outcome of each send, in order. */
  stop(): Promise<(RecordPlace | TidemarkError)[]>;
}

/** Sends records of one key, with up to 40 of them in flight. */
function startWriter(client: Cluster | Client, name: string, options: ProducerOptions = {}): Writer {
  const producer = client.producer({ batchBytes: 300, ...options });
  const outcomes: Promise<RecordPlace | TidemarkError>[] = [];
  let isOver = false;
  const run = async (): Promise<void> => {
    for (let n = 0; !isOver; n++) {
      outcomes.push(producer.send('t', { key: name, value: `${name} ${n}` }).catch((error) => error));
      if (n >= WINDOW) await outcomes[n - WINDOW];
      if (n % 10 === 0) await sleep(1);
    }
    await producer.close();
  };
  const running = run();
  return {
    name,
    stop: async () => {
      isOver = true;
      await running;
      return Promise.all(outcomes);
    },
  };
}

/** Reads a partition, and waits for new records, until it is stopped. */
function startReader(client: Cluster | Client, partition: number) {
  const seen: { offset: number; value: string }[] = [];
  let isOver = false;
  const run = async (): Promise<void> => {
    for (let offset = 0; !isOver; ) {
      const { records, nextOffset } = await client.read('t', { partition, offset, waitMs: 100 });
      for (const record of records) seen.push({ offset: record.offset, value: text(record.value) as string });
      offset = nextOffset;
    }
  };
  // stop() reports an error.
  const running = run().catch((error) => error);
  return {
    stop: async () => {
      isOver = true;
      assert.is(await running, undefined);
      return seen;
    },
  };
}

/** Maps each value to all places of the record. */
async function contents(cluster: Cluster): Promise<Map<string, RecordPlace[]>> {
  const found = new Map<string, RecordPlace[]>();
  for (let partition = 0; partition < PARTITIONS; partition++) {
    for (const { offset, value: bytes } of await recordsOf(cluster, partition)) {
      const value = text(bytes) as string;
      found.set(value, [...(found.get(value) ?? []), { partition, offset }]);
    }
  }
  return found;
}

/** Every record must be acknowledged, and be at that place alone, after the record before it. */
async function checkWriters(cluster: Cluster, writers: readonly Writer[]): Promise<void> {
  const outcomes = new Map<Writer, (RecordPlace | TidemarkError)[]>();
  for (const writer of writers) outcomes.set(writer, await writer.stop());
  await allInSync(cluster);
  const found = await contents(cluster);
  let total = 0;
  for (const [{ name }, places] of outcomes) {
    let last = -1;
    for (const [n, place] of places.entries()) {
      if (place instanceof Error) throw new Error(`${name} ${n}: ${place.message}`, { cause: place });
      assert.equal(found.get(`${name} ${n}`), [place], `${name} ${n}`);
      assert.ok(place.offset > last, `${name} ${n} is at ${place.offset}, but the one before it at ${last}`);
      last = place.offset;
    }
    total += places.length;
  }
  assert.is(found.size, total, 'the log has other records');
  await assertReplicated(cluster, total);
}

for (const durability of sampleOf(['os', 'memory', 'fsync'] as const, 1)) {
  test(`${durability}: clients see no error when leaders are killed under load`, () =>
    withCluster({ durability, partitions: PARTITIONS }, async (cluster) => {
      const client = await connect(cluster.handle);
      const writers = [startWriter(cluster, 'a'), startWriter(cluster, 'b'), startWriter(client, 'c')];
      const reader = startReader(client, 0);
      for (let n = 0; n < 6; n++) {
        await sleep(80);
        const { leader } = partitionOf(cluster, n % PARTITIONS);
        await cluster.faults.kill(leader);
        await sleep(40);
        await cluster.faults.restart(leader);
        await allInSync(cluster);
      }
      await checkWriters(cluster, writers);
      const seen = await reader.stop();
      assert.ok(seen.length > 0);
      for (const [n, { offset }] of seen.entries())
        assert.is(offset, n, 'a record was skipped or read twice');
      await client.close();
    }));
}

test('clients see no error when leaders are stopped or hang', () =>
  withCluster({ partitions: PARTITIONS, durability: 'os', sessionMs: SESSION_MS }, async (cluster) => {
    const client = await connect(cluster.handle);
    const writers = [startWriter(cluster, 'a'), startWriter(client, 'b')];
    for (let n = 0; n < 4; n++) {
      await sleep(50);
      const { leader } = partitionOf(cluster, n % PARTITIONS);
      if (n % 2 === 0) await cluster.stopBroker(leader);
      else await cluster.faults.pause(leader);
      await until('another broker leads', () => partitionOf(cluster, n % PARTITIONS).leader !== leader);
      await sleep(50);
      if (n % 2 === 0) await cluster.startBroker(leader);
      else await cluster.faults.resume(leader);
      await allInSync(cluster);
    }
    await checkWriters(cluster, writers);
    await client.close();
  }));

test('an attached thread sees no error when leaders are killed', () =>
  withCluster({ partitions: PARTITIONS }, async (cluster) => {
    const acknowledged = new Int32Array(new SharedArrayBuffer(4));
    const workerData = { handle: cluster.handle, name: 'w', records: 3_000, end: 'close', acknowledged };
    const worker = new Worker(new URL('./attached-worker.js', import.meta.url), { workerData });
    const done = Promise.all([once(worker, 'message'), once(worker, 'exit')]);
    for (let n = 1; n <= 3; n++) {
      await until('the worker has written more', () => Atomics.load(acknowledged, 0) > 500 * n);
      const { leader } = partitionOf(cluster, n % PARTITIONS);
      await cluster.faults.kill(leader);
      await cluster.faults.restart(leader);
      await allInSync(cluster);
    }
    const [[{ places }]] = (await done) as [[{ places: (RecordPlace & { value: string })[] }], unknown];
    const found = await contents(cluster);
    assert.is(places.length, 3_000);
    assert.is(found.size, 3_000);
    for (const { value, ...place } of places) assert.equal(found.get(value), [place], value);
  }));

function isCommitted(cluster: Cluster): boolean {
  const { partitions = [] } = cluster.status().topics.find(({ name }) => name === 't') ?? {};
  return partitions.every(({ leo, hwm }) => Object.values(leo).every((end) => end === hwm));
}

for (const options of [{ acks: 1 }, { acks: 'all', idempotent: false }] as const) {
  test(`${JSON.stringify(options)}: no send fails when leaders are killed, though records may be duplicated`, () =>
    withCluster({ partitions: PARTITIONS }, async (cluster) => {
      const writers = [startWriter(cluster, 'a', options), startWriter(cluster, 'b', options)];
      for (let n = 0; n < 4; n++) {
        await sleep(50);
        const { leader } = partitionOf(cluster, n % PARTITIONS);
        await cluster.faults.kill(leader);
        await cluster.faults.restart(leader);
        await allInSync(cluster);
      }
      const outcomes = new Map<string, (RecordPlace | TidemarkError)[]>();
      for (const { name, stop } of writers) outcomes.set(name, await stop());
      // With acks=1 the last records are acknowledged before they are committed.
      await until('all records are committed', () => isCommitted(cluster));
      const found = await contents(cluster);
      for (const [name, places] of outcomes) {
        for (const [n, place] of places.entries()) {
          assert.not(place instanceof Error, `${name} ${n}: ${place}`);
          if (options.acks === 'all') assert.ok((found.get(`${name} ${n}`) ?? []).length > 0, `${name} ${n}`);
        }
      }
      let total = 0;
      for (const { length } of found.values()) total += length;
      await assertReplicated(cluster, total);
    }));
}

test('with acks=0 records may be lost when a leader dies, but none is duplicated', () =>
  withCluster({ partitions: PARTITIONS }, async (cluster) => {
    const writer = startWriter(cluster, 'a', { acks: 0 });
    for (let n = 0; n < 3; n++) {
      await sleep(30);
      const { leader } = partitionOf(cluster, n % PARTITIONS);
      await cluster.faults.kill(leader);
      await cluster.faults.restart(leader);
      await allInSync(cluster);
    }
    for (const outcome of await writer.stop()) assert.is((outcome as RecordPlace).offset, -1);
    for (const [value, places] of await contents(cluster)) assert.is(places.length, 1, value);
  }));

test('a batch that is not committed in time is sent again, until the delivery timeout', () =>
  withCluster({ brokers: 2, sessionMs: 60_000 }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    const producer = cluster.producer({ requestTimeoutMs: 50, deliveryTimeoutMs: 1_500 });
    await producer.send('t', { value: '0' });
    await cluster.faults.pause(3 - leader);
    const late = await assertRejected(producer.send('t', { value: '1' }), 'REQUEST_TIMED_OUT');
    assert.is(late.retriable, true);
    const patient = cluster.producer({ requestTimeoutMs: 50 }).send('t', { value: '2' });
    await sleep(300);
    await cluster.faults.resume(3 - leader);
    assert.equal(await patient, { partition: 0, offset: 2 });
    assert.equal(await producer.send('t', { value: '3' }), { partition: 0, offset: 3 });
    const { records } = await cluster.read('t', { partition: 0, offset: 0 });
    assert.equal(
      records.map(({ value }) => text(value)),
      ['0', '1', '2', '3'],
    );
  }));

test('closing a producer during a failover waits for its records', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'first' });
    const { leader } = partitionOf(cluster);
    const killed = cluster.faults.kill(leader);
    const sent = producer.sendBatch('t', numbered(500, 100));
    await producer.close();
    await killed;
    assert.is((await sent).length, 500);
    await cluster.faults.restart(leader);
    await allInSync(cluster);
    await assertReplicated(cluster, 501);
  }));

test('without a leader closing a producer or the cluster ends at the delivery timeout', () =>
  withCluster({ brokers: 1, deliveryTimeoutMs: 400 }, async (cluster) => {
    const client = await connect(cluster.handle);
    await cluster.faults.kill(1);
    const producers = [cluster.producer(), client.producer()];
    const sends = producers.map((producer) => outcomeOf(producer.send('t', { value: 'v' })));
    await producers[0].close();
    await cluster.close();
    for (const send of sends) {
      const { code } = (await send) as TidemarkError;
      assert.ok(code === 'LEADER_NOT_AVAILABLE' || code === 'CLOSED', code);
    }
    await client.close();
  }));

test('closing the cluster fails the requests of attached clients at once', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const client = await connect(cluster.handle);
    await client.producer().send('t', { value: 'v' });
    await cluster.faults.kill(1);
    const send = outcomeOf(client.producer().send('t', { value: 'v' }));
    const read = outcomeOf(client.read('t', { partition: 0, offset: 0 }));
    await sleep(20);
    await cluster.close();
    assert.is(((await send) as TidemarkError).code, 'CLOSED');
    assert.is(((await read) as TidemarkError).code, 'CLOSED');
  }));

test.run();
