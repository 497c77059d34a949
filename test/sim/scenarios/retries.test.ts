// Clients repeat their requests while leaders are killed, stopped and paused.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { DEFAULT_DELIVERY_TIMEOUT_MS } from '../../../src/engine/common/limits.ts';
import type { Client, Cluster, TidemarkError } from '../../../src/index.ts';
import { numbered, partitionOf, text } from '../../cluster/helpers.ts';
import type { Load } from '../../cluster/load.ts';
import { assertRejected, outcomeOf } from '../../engine/client/error-assertions.ts';
import { allInSync, assertReplicated, connect, sleep, takes, until, withCluster } from './fixtures.ts';
import { startLoad, timesOut } from './replica-fixtures.ts';

/** Reads the first partition, and waits for new records. The returned function stops it, and returns the offsets. */
function startReader(client: Client): () => Promise<number[]> {
  const seen: number[] = [];
  let isOver = false;
  const run = async (): Promise<number[]> => {
    for (let offset = 0; !isOver; ) {
      const { records, nextOffset, hwm } = await client.read('t', { partition: 0, offset, waitMs: 100 });
      assert.ok(nextOffset <= hwm, `read up to ${nextOffset}, above the HWM of ${hwm}`);
      for (const record of records) seen.push(record.offset);
      offset = nextOffset;
    }
    return seen;
  };
  const running = run();
  return () => {
    isOver = true;
    return running;
  };
}

type Fault = 'kill' | 'stop' | 'pause';

/** Applies each fault to a leader while records are in flight, repairs it, and ends the loads. */
async function replaceLeaders(
  cluster: Cluster,
  loads: readonly Load[],
  faults: readonly Fault[],
): Promise<void> {
  const more = () => Promise.all(loads.map((load) => load.more()));
  for (const [n, fault] of faults.entries()) {
    await more();
    const { leader } = partitionOf(cluster, n % 2);
    await (fault === 'stop' ? cluster.stopBroker(leader) : cluster.faults[fault](leader));
    await until('another broker leads', () => partitionOf(cluster, n % 2).leader !== leader);
    await more();
    await (fault === 'pause' ? cluster.faults.resume(leader) : cluster.startBroker(leader));
    await allInSync(cluster);
  }
  for (const load of loads) await load.end();
}

for (const [durability, faults] of [
  ['memory', ['kill', 'kill', 'kill']],
  ['fsync', ['kill', 'kill']],
  ['os', ['kill', 'stop', 'pause']],
] as const)
  test(`${durability}: clients see no error, and each record once and in order, after: ${faults.join(', ')}`, () =>
    withCluster({ durability, partitions: 2 }, async (cluster) => {
      await using client = await connect(cluster.handle);
      const loads = [startLoad(cluster), startLoad(cluster, { client })];
      const stopReader = startReader(client);
      await replaceLeaders(cluster, loads, faults);
      const seen = await stopReader();
      assert.ok(seen.length > 0);
      assert.equal(seen, [...seen.keys()]);
      for (const load of loads) {
        await load.assertKept();
        const lastOffsets = new Map<string, number>();
        for (const [value, { partition, offset }] of load.acknowledged) {
          const sequence = `${value.split(' ')[0]} ${partition}`;
          assert.ok(offset > (lastOffsets.get(sequence) ?? -1), `${value} has overtaken an earlier record`);
          lastOffsets.set(sequence, offset);
        }
      }
      await assertReplicated(cluster, loads[0].acknowledged.size + loads[1].acknowledged.size);
    }));

for (const [outcome, options, least, most] of [
  ['records may be lost or duplicated', { acks: 1 }, 0, Number.POSITIVE_INFINITY],
  ['no record is lost', { idempotent: false }, 1, Number.POSITIVE_INFINITY],
  ['no record is duplicated', { acks: 0 }, 0, 1],
] as const)
  test(`${JSON.stringify(options)}: when leaders are killed no send fails, and ${outcome}`, () =>
    withCluster({ partitions: 2 }, async (cluster) => {
      const load = startLoad(cluster, options);
      await replaceLeaders(cluster, [load], ['kill', 'kill']);
      // With acks=0 and acks=1 the last records are acknowledged before they are committed.
      await sleep(100);
      const found = await load.committed();
      for (const value of load.acknowledged.keys()) {
        const copies = found.get(value)?.length ?? 0;
        assert.ok(copies >= least && copies <= most, `${value} is in the log ${copies} times`);
      }
      await assertReplicated(cluster, [...found.values()].flat().length);
    }));

test('a batch that is not committed in time is sent again, until the delivery timeout', () =>
  withCluster({ brokers: 2, config: { 'broker.session.timeout.ms': 60_000 } }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    const producer = cluster.producer({ requestTimeoutMs: 50, deliveryTimeoutMs: 1_500 });
    await producer.send('t', { value: '0' });
    await cluster.faults.pause(3 - leader);
    const late = await timesOut(
      1_500,
      assertRejected(producer.send('t', { value: '1' }), 'REQUEST_TIMED_OUT'),
    );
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
  withCluster({ brokers: 1 }, async (cluster) => {
    const client = await connect(cluster.handle);
    await cluster.faults.kill(1);
    const producers = [cluster.producer(), client.producer()];
    const sends = producers.map((producer) => outcomeOf(producer.send('t', { value: 'v' })));
    await timesOut(DEFAULT_DELIVERY_TIMEOUT_MS, producers[0].close());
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
    await takes(0, 10, Promise.all([cluster.close(), send, read]));
    assert.is(((await send) as TidemarkError).code, 'CLOSED');
    assert.is(((await read) as TidemarkError).code, 'CLOSED');
  }));

test.run();
