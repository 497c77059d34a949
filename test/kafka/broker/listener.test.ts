// A whole cluster, asked by clients over sockets.
// real threads

import { randomBytes } from 'node:crypto';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Broker } from '../../../src/engine/broker/broker.ts';
import { describeClusterConfig } from '../../../src/engine/common/cluster-config.ts';
import { topicConfig } from '../../../src/engine/common/config.ts';
import { errorNumber } from '../../../src/engine/common/errors.ts';
import { ITERATION_BYTES, MIN_BATCH_COST_BYTES } from '../../../src/engine/common/limits.ts';
import { systemPlatform } from '../../../src/engine/platform/system.ts';
import { AttachServer, newClusterHandle } from '../../../src/engine/shared/attach-channel.ts';
import type { ListenResult } from '../../../src/engine/shared/control-messages.ts';
import { type Cluster, connect as connectTo } from '../../../src/index.ts';
import { MAX_REQUEST_BYTES } from '../../../src/kafka/limits.ts';
import { apiVersions } from '../../../src/kafka/protocol/cluster.ts';
import { fetch, produce } from '../../../src/kafka/protocol/records.ts';
import { metadata } from '../../../src/kafka/protocol/topics.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { type Brokers, withBrokers } from '../../engine/broker/broker-fixtures.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { assertReplicated, until, withCluster } from '../../threads/fixtures.ts';
import { encodeRequest, WireClient } from '../../threads/wire-client.ts';
import { ENDLESS_MS, untilServed } from './long-polls.ts';

const options = { brokers: 1, listen: { port: 0 } };

function records(value = 'v', count = 1): Buffer {
  return Buffer.from(encodeBatch(Array.from({ length: count }, () => ({ value: Buffer.from(value) }))));
}

function produceRequest(acks: number, batch = records()) {
  return {
    acks,
    timeoutMs: 30_000,
    topicData: [{ name: 't', partitionData: [{ index: 0, records: batch }] }],
  };
}

function fetchRequest(maxWaitMs: number, minBytes = 1) {
  const partitions = [{ partition: 0, fetchOffset: 0, partitionMaxBytes: 1 << 20 }];
  return { maxWaitMs, minBytes, topics: [{ topic: 't', partitions }] };
}

function connect({ addresses }: Cluster, isRaw = false): Promise<WireClient> {
  return WireClient.connect(addresses[0], isRaw);
}

test('a client that wants no acknowledgements may close right after its last records', () =>
  withCluster(options, async (cluster) => {
    const client = await connect(cluster);
    const count = 500;
    const sent = Array.from({ length: count }, () => encodeRequest(produce, 9, produceRequest(0)));
    client.socket.end(Buffer.concat(sent));
    await client.ended;
    await until('all records are there', () => partitionOf(cluster).hwm === count);
  }));

test('a batch that a compacted topic rejects names its records without a key (KIP-467)', () =>
  withCluster({ ...options, topicConfig: { 'cleanup.policy': 'compact' } }, async (cluster) => {
    const client = await connect(cluster);
    const keys = ['a', null, '', null].map((key) => ({ key: key === null ? null : Buffer.from(key) }));
    const { responses } = await client.ask(produce, 9, produceRequest(-1, Buffer.from(encodeBatch(keys))));
    const { errorCode, recordErrors } = responses[0].partitionResponses[0];
    assert.is(errorCode, errorNumber('INVALID_RECORD'));
    assert.equal(
      recordErrors.map(({ batchIndex }) => batchIndex),
      [1, 3],
    );
    await client.close();
  }));

test('a producer learns the time of its records where the broker sets it', () =>
  withCluster({ ...options, topicConfig: { 'message.timestamp.type': 'LogAppendTime' } }, async (cluster) => {
    const client = await connect(cluster);
    for (const offset of [0, 1]) {
      const { responses } = await client.ask(produce, 9, produceRequest(-1));
      const { baseOffset, logAppendTimeMs } = responses[0].partitionResponses[0];
      const { records } = await cluster.read('t', { partition: 0, offset });
      assert.equal([baseOffset, logAppendTimeMs], [offset, records[0].timestamp]);
    }
    await client.close();
  }));

test('an error that no response can carry ends the connection', () =>
  withCluster(options, async (cluster) => {
    const client = await connect(cluster);
    const topicData = [{ name: 'missing', partitionData: [{ index: 0, records: records() }] }];
    client.socket.write(encodeRequest(produce, 9, { ...produceRequest(0), topicData }));
    await client.ended;
  }));

test('a batch that is too large for shared memory is replicated, and every client reads it', () =>
  withCluster({ listen: { port: 0 }, topicConfig: { 'max.message.bytes': 10 << 20 } }, async (cluster) => {
    const value = randomBytes(5 << 20);
    const { leader } = partitionOf(cluster);
    const client = await WireClient.connect(cluster.addresses[leader - 1]);
    const large = Buffer.from(encodeBatch([{ value }], { capacityBytes: 6 << 20 }));
    const batches = [records('before'), large, records('after'), large, large, records('end')];
    const replies = batches.map((batch) => client.ask(produce, 9, produceRequest(-1, batch)));
    for (const { responses } of await Promise.all(replies))
      assert.is(responses[0].partitionResponses[0].errorCode, 0);
    await assertReplicated(cluster, batches.length);
    const elsewhere = await connectTo({ brokers: cluster.addresses });
    for (const reader of [cluster, elsewhere]) {
      const { records: read } = await reader.read('t', { partition: 0, offset: 1 });
      assert.ok(value.equals(read[0].value ?? new Uint8Array()));
    }
    await elsewhere.close();
    await client.close();
  }));

test('a long poll completes as soon as there are records', () =>
  withCluster(options, async (cluster) => {
    const [reader, writer] = [await connect(cluster), await connect(cluster)];
    const fetched = reader.ask(fetch, 11, fetchRequest(ENDLESS_MS));
    await untilServed(reader);
    assert.equal(reader.responded, []);
    await writer.ask(produce, 9, produceRequest(-1));
    const { responses } = await fetched;
    assert.ok(responses[0].partitions[0].records?.length);
    await Promise.all([reader.close(), writer.close()]);
  }));

test('a long poll without records ends with its time', () =>
  withCluster(options, async (cluster) => {
    const client = await connect(cluster);
    const begunMs = performance.now();
    const { responses } = await client.ask(fetch, 11, fetchRequest(100));
    assert.ok(performance.now() - begunMs >= 99);
    assert.is(responses[0].partitions[0].errorCode, 0);
    // Some clients fail on null here.
    assert.is(responses[0].partitions[0].records?.length, 0);
    await client.close();
  }));

test('a cluster that closes ends its connections, also those with a long poll', () =>
  withCluster(options, async (cluster) => {
    const [idle, polling] = [await connect(cluster), await connect(cluster)];
    polling.socket.write(encodeRequest(fetch, 11, fetchRequest(60_000)));
    assert.is((await idle.ask(apiVersions, 0, {})).errorCode, 0);
    await cluster.close();
    await Promise.all([idle.ended, polling.ended]);
    let rejection: unknown;
    await WireClient.connect(`127.0.0.1:${idle.socket.remotePort ?? cluster.addresses[0]}`).catch((error) => {
      rejection = error;
    });
    assert.instance(rejection, Error);
  }));

test('a broker keeps its port when it starts again, and clients hear of brokers that are down', () =>
  withCluster({ brokers: 2, listen: { port: 0 } }, async (cluster) => {
    const { addresses } = cluster;
    const idsFor = async (address: string): Promise<number[]> => {
      const client = await WireClient.connect(address);
      const { brokers } = await client.ask(metadata, 9, { topics: [] });
      await client.close();
      return brokers.map(({ nodeId }) => nodeId).sort();
    };
    await cluster.stopBroker(2);
    await until('only one is left', async () => (await idsFor(addresses[0])).length === 1);
    await cluster.startBroker(2);
    assert.equal(cluster.addresses, addresses);
    await until('both are back', async () => (await idsFor(addresses[1])).length === 2);
  }));

test('producers that need more than the request memory take turns, and lose nothing', () =>
  withCluster({ ...options, config: { 'queued.max.request.bytes': 1 } }, async (cluster) => {
    const batch = Buffer.from(encodeBatch([{ value: Buffer.alloc(300_000) }], { capacityBytes: 400_000 }));
    const request = encodeRequest(produce, 9, produceRequest(0, batch));
    const clients = await Promise.all(Array.from({ length: 10 }, () => connect(cluster)));
    for (const { socket } of clients) socket.end(Buffer.concat([request, request, request]));
    await until('all records are there', () => partitionOf(cluster).hwm === 30);
  }));

/** A broker with the topic 't', which runs its iterations and timers when the test says so. */
function withBroker(
  run: (broker: Broker, listen: (port: number) => Promise<ListenResult>, brokers: Brokers) => Promise<void>,
): Promise<void> {
  const cluster = newClusterHandle('c');
  return withBrokers({ count: 1, cluster }, async (brokers) => {
    const broker = brokers.get(1);
    const { info } = brokers.replica(1, brokers.addPartition());
    await brokers.settle();
    const view = {
      clusterId: 'c',
      config: describeClusterConfig({}, topicConfig({})),
      brokers: [],
      topics: [
        { topicId: 'A'.repeat(22), name: 't', config: topicConfig({}), partitions: [info], version: 0 },
      ],
      access: { acls: [] },
      version: 0,
    };
    const server = new AttachServer(systemPlatform, cluster, () => view);
    try {
      await run(broker, (port) => broker.messages.listen({ host: '127.0.0.1', port }), brokers);
    } finally {
      await broker.close();
      server.close();
    }
  });
}

test('a broker closes without waiting for a long poll', () =>
  withBroker(async (broker, listen, brokers) => {
    const client = await WireClient.connect(`127.0.0.1:${portOf(await listen(0))}`);
    client.socket.write(encodeRequest(fetch, 11, fetchRequest(ENDLESS_MS)));
    await until('the request waits', () => {
      broker.runOnce();
      return brokers.replica(1, 0).reads.size === 1;
    });
    await broker.close();
    await client.ended;
  }));

test('a client with very many requests does not keep the others waiting', () =>
  withBroker(async (broker, listen, brokers) => {
    const address = `127.0.0.1:${portOf(await listen(0))}`;
    const [busy, other] = [await WireClient.connect(address), await WireClient.connect(address)];
    const request = encodeRequest(apiVersions, 0, {});
    const perIteration = ITERATION_BYTES / MIN_BATCH_COST_BYTES;
    for (const { socket } of [busy, other]) socket.write(request);
    await until('the broker has accepted both', () => {
      broker.runOnce();
      return busy.responded.length + other.responded.length === 2;
    });
    // What is written to a local socket is read in the next iteration of the event loop.
    busy.socket.write(Buffer.concat(Array.from({ length: 3 * perIteration }, () => request)));
    await brokers.deliver();
    other.socket.write(request);
    await brokers.deliver();
    broker.runOnce();
    broker.runOnce();
    await until('the other client gets a response', () => other.responded.length === 2);
    assert.ok(busy.responded.length <= 2 * perIteration);
    await Promise.all([busy.close(), other.close()]);
  }));

test('incomplete requests are not read beyond the request memory, and do not keep others waiting', () =>
  withBroker(async (broker, listen, brokers) => {
    const address = `127.0.0.1:${portOf(await listen(0))}`;
    const unfinished = Buffer.alloc(MAX_REQUEST_BYTES);
    unfinished.writeInt32BE(MAX_REQUEST_BYTES);
    const clients = await Promise.all(Array.from({ length: 20 }, () => WireClient.connect(address)));
    let sent = 0;
    for (const { socket } of clients) socket.write(unfinished, (error) => error ?? sent++);
    await until('two requests have been read', () => {
      // Timers separate the slices of a large request.
      brokers.clock.advance(0);
      return sent >= 2;
    });
    const other = await WireClient.connect(address);
    const batch = Buffer.from(encodeBatch([{ value: Buffer.alloc(900_000) }], { capacityBytes: 1 << 20 }));
    other.socket.write(encodeRequest(produce, 9, produceRequest(1, batch)));
    await until('the other client gets a response', () => {
      broker.runOnce();
      return other.responded.length === 1;
    });
    assert.is(sent, 2);
    await Promise.all([...clients, other].map((client) => client.close()));
  }));

test('a broker that cannot listen keeps nothing of the attempt', () =>
  withBroker(async (_broker, listen) => {
    const ports = (): number =>
      process.getActiveResourcesInfo().filter((kind) => kind === 'MessagePort').length;
    const used = portOf(await listen(0));
    const before = ports();
    assert.equal(await listen(used), { failure: 'EADDRINUSE' });
    await until('the way to the main thread is closed', () => ports() === before);
  }));

function portOf(result: ListenResult): number {
  return 'port' in result ? result.port : 0;
}

test.run();
