// Requests that name very many topics, groups or partitions which do not exist.
// real threads
import { BroadcastChannel } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { deleteTopics } from '../../../src/kafka/protocol/topics.ts';
import { until, withCluster } from '../../threads/fixtures.ts';
import { encodeRequest, WireClient } from '../../threads/wire-client.ts';
import { changes, requestsFor } from './many-names.ts';

const NAMES = 1_000;
/** Topics that a request for metadata may create. */
const MAX_CREATED = 100;

const names = Array.from({ length: NAMES }, (_, n) => `missing-${n}`);

test('no thread gets a message for each name, and every request gets a response', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    const client = await WireClient.connect(cluster.addresses[0]);
    // All threads of the cluster hear what each of them asks the main thread.
    const channel = new BroadcastChannel(`tidemark ${cluster.handle.clusterId} ${cluster.handle.state[1]}`);
    channel.unref();
    let messages = 0;
    channel.onmessage = () => {
      messages += 1;
    };
    let created = 0;
    for (const [n, [api, version, request]] of requestsFor(names).entries()) {
      messages = 0;
      client.socket.write(encodeRequest(api, version, request, n));
      await until(`${api.name} gets a response`, () => client.responded.includes(n));
      const { brokers, topics } = cluster.status();
      created = Math.max(created, topics.filter(({ name }) => names.includes(name)).length);
      assert.equal(new Set(brokers.map(({ state }) => state)), new Set(['running']));
      if (api === deleteTopics) assert.ok(messages > 0, 'this is the channel of the cluster');
      // Each created topic takes two messages, which may also count toward the next request.
      const allowed = (changes.has(api) ? NAMES : 2 * MAX_CREATED) + NAMES / 5;
      assert.ok(messages < allowed, `${messages} messages for ${api.name}`);
    }
    assert.is(created, MAX_CREATED);
    channel.close();
    await client.close();
  }));

test.run();
