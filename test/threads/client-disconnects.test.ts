// A client that sends garbage is disconnected from the broker, and nothing else.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ChannelWriter, ringBell } from '../../native-free/sharedarraybuffer-utils/index.ts';
import type { ThreadAttachment } from '../../src/cluster/client/thread-client.ts';
import { ArenaView } from '../../src/engine/shared/arena.ts';
import { AttachClient } from '../../src/engine/shared/attach-channel.ts';
import { channelsOf } from '../../src/engine/shared/client-frames.ts';
import { connect } from '../../src/index.ts';
import { partitionOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { until, withCluster } from './fixtures.ts';

/** Connects a client, and returns the addresses of its links too. */
async function attached<T>(attach: () => Promise<T>): Promise<[T, ThreadAttachment]> {
  const { request } = AttachClient.prototype;
  let seen: ThreadAttachment | undefined;
  AttachClient.prototype.request = async function (name, argument) {
    const response = await request.call(this, name, argument);
    if (name === 'attach') seen = response as ThreadAttachment;
    return response;
  };
  try {
    return [await attach(), seen as unknown as ThreadAttachment];
  } finally {
    AttachClient.prototype.request = request;
  }
}

test('a broker survives garbage from a client, which can still use the other brokers', () =>
  withCluster({}, async (cluster) => {
    const [client, { memory, attachment }] = await attached(() => connect(cluster.handle));
    const { leader } = partitionOf(cluster);
    const endpoint = attachment.endpoints.find(({ broker }) => broker === leader);
    const { addresses } = endpoint as NonNullable<typeof endpoint>;
    const { request } = channelsOf(addresses);
    const { int32, buffer } = new ArenaView(memory);
    const pending = client.producer({ deliveryTimeoutMs: 1_500 });
    const requests = new ChannelWriter(buffer, request, addresses.requestCapacity);
    requests.reserve(64, 99);
    requests.commit();
    requests.publish();
    ringBell(int32, addresses.brokerBell / 4);
    const counted = (): number =>
      cluster.metrics().find(({ broker }) => broker === leader)?.counters.corruptRequests ?? 0;
    await until('the garbage is counted', () => counted() === 1);
    await assertRejected(pending.send('t', { value: 'v' }), 'BROKER_FAILED', /partition 0 of 't'/);
    await cluster.producer().send('t', { value: 'v' });
    const other = cluster.status().brokers.find(({ id }) => id !== leader)?.id as number;
    await cluster.admin.createTopic('u', { partitions: 3, replicationFactor: 3 });
    const partition = cluster.status().topics[1].partitions.findIndex((each) => each.leader === other);
    const { hwm } = await client.read('u', { partition, offset: 0 });
    assert.is(hwm, 0);
    assert.equal(
      cluster.status().brokers.map(({ state }) => state),
      ['running', 'running', 'running'],
    );
    await client.close();
  }));

test.run();
