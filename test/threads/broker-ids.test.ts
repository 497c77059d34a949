// Brokers with ids, racks and advertised addresses of the user's choice.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, type ClusterOptions } from '../../src/index.ts';
import { metadata } from '../../src/kafka/protocol/topics.ts';
import { startKafka } from '../../src/test-kit/index.ts';
import { withServer } from '../cli/program-fixtures.ts';
import { valuesOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { freePorts, LONG_SESSION } from './fixtures.ts';
import { WireClient } from './wire-client.ts';

/** What a Kafka client learns from the broker at this port. */
async function brokersAt(port: number): Promise<string[]> {
  const client = await WireClient.connect(`127.0.0.1:${port}`);
  const { brokers } = await client.ask(metadata, 9, { topics: [] });
  await client.close();
  return brokers.map((broker) => `${broker.nodeId} ${broker.rack} ${broker.host}:${broker.port}`);
}

test('ids, racks and ports stay the same after the first broker has left and the cluster has restarted', () =>
  withDirectory(async (dataDir) => {
    const port = await freePorts();
    const first = await Cluster.start({
      dataDir,
      brokerIds: [126, 125],
      racks: ['b', 'a'],
      listen: { port },
      config: LONG_SESSION,
    });
    try {
      await first.producer().send('t', { value: 'kept' });
      await assertRejected(first.addBroker({ id: 126 }), 'DUPLICATE_BROKER_REGISTRATION');
      await assertRejected(first.addBroker({ id: 128 }), 'INVALID_ARGUMENT');
      await assertRejected(first.addBroker({ advertise: 'a b' }), 'INVALID_ARGUMENT');
      await first.addBroker({ id: 127, rack: 'c', advertise: 'c.example' });
      assert.equal(first.addresses, [`127.0.0.1:${port}`, `127.0.0.1:${port + 1}`, `c.example:${port + 2}`]);
      await first.removeBroker(125, { reassign: true });
    } finally {
      await first.close();
    }
    await assertRejected(Cluster.start({ dataDir, brokerIds: [125, 126] }), 'DATA_DIRECTORY_INVALID');
    const second = await Cluster.start({
      dataDir,
      listen: { port, advertise: { 127: 'd.example:1' } },
      config: LONG_SESSION,
    });
    try {
      assert.equal(await brokersAt(port + 1), [`126 b 127.0.0.1:${port + 1}`, '127 c d.example:1']);
      assert.equal(await valuesOf(second), ['kept']);
    } finally {
      await second.close();
    }
  }));

test('startKafka and the command take the same ids, racks and addresses', async () => {
  const expected = ['7 a a.example:1', '8 b b.example:2'];
  const advertise = ['a.example:1', 'b.example:2'];
  const port = await freePorts();
  const kafka = await startKafka({
    brokerIds: [7, 8],
    racks: ['a', 'b'],
    listen: { port, advertise },
    config: LONG_SESSION,
  });
  try {
    assert.equal(await brokersAt(port), expected);
  } finally {
    await kafka.close();
  }
  const args = ['--port', `${port}`, '--broker-ids', '7,8', '--racks', 'a,b', '--advertise', `${advertise}`];
  await withServer(args, async () => assert.equal(await brokersAt(port), expected));
});

test('invalid ids and lists are rejected', async () => {
  const invalid: ClusterOptions[] = [
    ...[[], [0], [128], [1, 1], [1.5]].map((brokerIds) => ({ brokerIds })),
    { brokers: 3, brokerIds: [4, 5] },
    { brokerIds: [4, 5], racks: ['a'] },
    { brokers: 3, racks: ['a', 'b'] },
    { brokers: 3, listen: { port: 0, advertise: ['a', 'b'] } },
    { brokerIds: [4, 5], listen: { port: 0, advertise: ['a', 'b', 'c'] } },
    { brokerIds: [4], listen: { port: 0, advertise: ['a b'] } },
  ];
  for (const options of invalid)
    await assertRejected(Cluster.start({ ...options, durability: 'memory' }), 'INVALID_ARGUMENT');
});

test('a directory whose first start has failed keeps the ids of its voters', () =>
  withDirectory(async (dataDir) => {
    await assertRejected(Cluster.start({ dataDir, brokerIds: [5], racks: { 6: 'a' } }), 'INVALID_ARGUMENT');
    await assertRejected(Cluster.start({ dataDir, brokerIds: [6] }), 'DATA_DIRECTORY_INVALID');
  }));

test.run();
