// What reads get of transactions, through shared memory and over TCP, while leaders change.
// time limit: 120 s

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Client, type Cluster, connect, type Isolation } from '../../src/index.ts';
import { partitionOf, text } from '../cluster/helpers.ts';
import { newKafka } from '../tools/kafkajs.ts';
import { until, withCluster } from './fixtures.ts';

process.env.KAFKAJS_NO_PARTITIONER_WARNING = '1';
const options = { listen: { port: 0 } };

/** All that a reader gets now. */
async function valuesOf(from: Cluster | Client, isolation?: Isolation): Promise<(string | null)[]> {
  const found: (string | null)[] = [];
  for (let offset = 0; ; ) {
    const { records, nextOffset } = await from.read('t', {
      partition: 0,
      offset,
      ...(isolation && { isolation }),
    });
    found.push(...records.map(({ value }) => text(value)));
    if (nextOffset === offset) return found;
    offset = nextOffset;
  }
}

test('readers get committed transactions, and nothing behind an open one, whichever broker leads', () =>
  withCluster(options, async (cluster) => {
    const client = await connect({ brokers: [...cluster.addresses] });
    const kafka = newKafka(cluster.addresses);
    const producer = kafka.producer({ transactionalId: 'id', maxInFlightRequests: 1, idempotent: true });
    await producer.connect();
    const begin = async (value: string) => {
      const transaction = await producer.transaction();
      await transaction.send({ topic: 't', messages: [{ value }] });
      return transaction;
    };
    await (await begin('a')).commit();
    await (await begin('b')).abort();
    const open = await begin('c');
    await cluster.producer().send('t', { value: 'd' });
    const check = async (committed: string[]): Promise<void> => {
      for (const entryPoint of [cluster, client]) {
        assert.equal(await valuesOf(entryPoint), committed);
        assert.equal(await valuesOf(entryPoint, 'read_uncommitted'), ['a', 'b', 'c', 'd']);
      }
    };
    await check(['a']);
    const { leader } = partitionOf(cluster);
    await cluster.faults.kill(leader);
    await until('another broker leads', () => ![leader, -1].includes(partitionOf(cluster).leader));
    await check(['a']);
    const waiting = cluster.read('t', { partition: 0, offset: 4, waitMs: 60_000 });
    await open.commit();
    assert.equal(
      (await waiting).records.map(({ value }) => text(value)),
      ['c', 'd'],
    );
    await check(['a', 'c', 'd']);
    await producer.disconnect();
    await client.close();
  }));

test.run();
