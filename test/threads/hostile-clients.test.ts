// Clients that want to stop a broker, or to take what belongs to others. Others are served all the same.
// time limit: 180 s
import { connect as connectSocket, type Socket } from 'node:net';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { errorCode as codeOf, errorNumber } from '../../src/engine/common/errors.ts';
import { MAX_CONNECTIONS } from '../../src/engine/common/limits.ts';
import { MAX_GROUP_BYTES_PER_HOST, NEW_OFFSETS_BYTES_PER_SECOND } from '../../src/groups/limits.ts';
import { findCoordinator, joinGroup, offsetCommit } from '../../src/groups/protocol/groups.ts';
import { type Cluster, connect } from '../../src/index.ts';
import { deleteRecords, describeProducers, produce } from '../../src/kafka/protocol/records.ts';
import { valuesOf } from '../cluster/helpers.ts';
import { encodeBatch } from '../engine/log/batch/record-batch-fixtures.ts';
import { until, withCluster } from './fixtures.ts';
import { ask, WireClient } from './wire-client.ts';

const sasl = { username: 'alice', password: 'secret' } as const;

function silentSocket({ addresses }: Cluster): Socket {
  const [host, port] = addresses[0].split(':');
  return connectSocket({ host, port: Number(port) }).on('error', () => undefined);
}

test('connections that are silent, or stop in the middle of a TLS handshake, keep no client out', () =>
  withCluster({ brokers: 1, listen: { port: 0, tls: true, users: { alice: 'secret' } } }, async (cluster) => {
    const security = { tls: { ca: cluster.certificate as string }, sasl };
    const earlier = await connect({ brokers: cluster.addresses, ...security });
    const silent = Array.from({ length: MAX_CONNECTIONS + 100 }, () => silentSocket(cluster));
    try {
      await until('the port is full', () => silent.filter(({ destroyed }) => destroyed).length >= 100);
      const client = await connect({ brokers: cluster.addresses, ...security });
      const { offset } = await client.producer().send('t', { value: 'a' });
      assert.is(offset, 0);
      // It was there before all of them.
      assert.is((await earlier.read('t', { partition: 0, offset: 0 })).records.length, 1);
      await client.close();
    } finally {
      for (const socket of silent) socket.destroy();
      await earlier.close();
    }
  }));

test('a user who has been let in gets in again, however many wrong passwords come from the same address', () =>
  withCluster({ brokers: 1, listen: { port: 0, users: { alice: 'secret' } } }, async (cluster) => {
    const login = async (password: string): Promise<string> => {
      const options = { brokers: cluster.addresses, sasl: { ...sasl, password } };
      const client = await connect(options).catch((error: Error) => error);
      if (client instanceof Error) return client.message;
      await client.close();
      return 'welcome';
    };
    assert.is(await login('secret'), 'welcome');
    const wrong = await Promise.all(Array.from({ length: 30 }, (_, n) => login(`guess ${n}`)));
    assert.ok(wrong.every((response) => response !== 'welcome'));
    assert.is(await login('secret'), 'welcome');
  }));

test('members that bring too much are rejected, and others still join their groups', () =>
  withCluster({ brokers: 1, listen: { port: 0 } }, async (cluster) => {
    const metadata = Buffer.alloc(1_500_000);
    const client = await WireClient.connect(cluster.addresses[0]);
    const join = async (groupId: string, protocols: object[]): Promise<string> => {
      const timeouts = { sessionTimeoutMs: 1_800_000, rebalanceTimeoutMs: 1_800_000 };
      const request = { groupId, ...timeouts, protocolType: 'consumer', protocols };
      let errorCode = errorNumber('COORDINATOR_LOAD_IN_PROGRESS');
      while (codeOf(errorCode) === 'COORDINATOR_LOAD_IN_PROGRESS')
        ({ errorCode } = await client.ask(joinGroup, 3, request as never));
      return codeOf(errorCode);
    };
    await client.ask(findCoordinator, 4, { keyType: 0, coordinatorKeys: ['g'] });
    const errors: string[] = [];
    while (!errors.includes('GROUP_MAX_SIZE_REACHED') && errors.length < 200)
      errors.push(await join(`greedy-${errors.length}`, [{ name: 'range', metadata }]));
    const kept = errors.filter((error) => error === 'NONE').length * metadata.length;
    assert.ok(kept > 0 && kept <= MAX_GROUP_BYTES_PER_HOST, `${kept} bytes`);
    assert.is(await join('modest', [{ name: 'range', metadata: Buffer.alloc(100) }]), 'NONE');
    await client.close();
  }));

test('a client that commits offsets of ever new groups has to pause, and others commit theirs', () =>
  withCluster({ brokers: 1, partitions: 400, listen: { port: 0 } }, async (cluster) => {
    await cluster.producer().send('t', { value: 'a' });
    await ask(cluster, findCoordinator, { keyType: 0, coordinatorKeys: ['g'] }, 4);
    const partitions = Array.from({ length: 400 }, (_, partitionIndex) => ({
      ...{ partitionIndex, committedOffset: 1, committedMetadata: 'x'.repeat(4_000) },
    }));
    const client = await WireClient.connect(cluster.addresses[0]);
    const commit = (from: WireClient, groupId: string, count: number) =>
      from.ask(offsetCommit, 8, { groupId, topics: [{ name: 't', partitions: partitions.slice(0, count) }] });
    // An offset counts as 250 bytes and its metadata. The pause grows with the excess, so the last steps are small.
    const offsetBytes = 4_250;
    let groups = 0;
    while ((groups + 1) * 400 * offsetBytes < MAX_GROUP_BYTES_PER_HOST)
      await commit(client, `flood-${groups++}`, 400);
    const pauseMs = (1_000 * 10 * offsetBytes) / NEW_OFFSETS_BYTES_PER_SECOND;
    let pauses = 0;
    await until('the client has paused twice in a row', async () => {
      const startedMs = performance.now();
      await commit(client, `flood-${groups++}`, 10);
      pauses = performance.now() - startedMs > pauseMs / 2 ? pauses + 1 : 0;
      return pauses === 2;
    });
    const other = await WireClient.connect(cluster.addresses[0]);
    const { topics } = await commit(other, 'modest', 1);
    assert.is(topics[0].partitions[0].errorCode, 0);
    await Promise.all([client.close(), other.close()]);
  }));

test('only brokers write the topics that keep groups and transactions', () =>
  withCluster({ brokers: 1, listen: { port: 0 } }, async (cluster) => {
    const topic = '__consumer_offsets';
    await ask(cluster, findCoordinator, { keyType: 0, coordinatorKeys: ['g'] }, 4);
    const records = Buffer.from(encodeBatch([{ key: Buffer.from('k'), value: Buffer.from('v') }]));
    const topicData = [{ name: topic, partitionData: [{ index: 0, records }] }];
    const { responses } = await ask(cluster, produce, { acks: -1, timeoutMs: 30_000, topicData }, 9);
    assert.is(codeOf(responses[0].partitionResponses[0].errorCode), 'INVALID_TOPIC_EXCEPTION');
    const partitions = [{ partitionIndex: 0, offset: -1 }];
    const { topics } = await ask(cluster, deleteRecords, {
      topics: [{ name: topic, partitions }],
      timeoutMs: 30_000,
    });
    assert.is(codeOf(topics[0].partitions[0].errorCode), 'INVALID_TOPIC_EXCEPTION');
  }));

test('a record is stored although another client has used the numbers of its producer', () =>
  withCluster({ brokers: 1, listen: { port: 0 } }, async (cluster) => {
    const client = await connect({ brokers: cluster.addresses });
    const producer = client.producer();
    await producer.send('t', { value: 'first' });
    const [{ activeProducers }] = (
      await ask(cluster, describeProducers, { topics: [{ name: 't', partitionIndexes: [0] }] })
    ).topics[0].partitions;
    const [{ producerId, producerEpoch }] = activeProducers;
    const foreign = encodeBatch([{ value: Buffer.from('foreign') }], {
      producer: [producerId, producerEpoch, 1],
    });
    const partitionData = [{ index: 0, records: Buffer.from(foreign) }];
    await ask(
      cluster,
      produce,
      { acks: -1, timeoutMs: 30_000, topicData: [{ name: 't', partitionData }] },
      9,
    );
    await producer.send('t', { value: 'second' });
    await client.close();
    assert.equal(await valuesOf(cluster), ['first', 'foreign', 'second']);
  }));

test.run();
