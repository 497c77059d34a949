import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { systemClock, yieldToEventLoop } from '../../../../src/engine/platform/clock.ts';
import { SliceScheduler } from '../../../../src/engine/platform/slice-scheduler.ts';
import { offsetForLeaderEpochHandler } from '../../../../src/groups/broker/offset-bounds.ts';
import { offsetForLeaderEpoch } from '../../../../src/groups/protocol/groups.ts';
import { BatchChecks } from '../../../../src/kafka/broker/api/batch-checks.ts';
import { FetchSession } from '../../../../src/kafka/broker/api/fetch-session.ts';
import { remoteHandlers } from '../../../../src/kafka/broker/api/remote-handlers.ts';
import { describeLogDirs } from '../../../../src/kafka/protocol/cluster.ts';
import { describeProducers, fetch, listOffsets } from '../../../../src/kafka/protocol/records.ts';
import type { RemoteClient } from '../../../../src/rpc/broker/context.ts';
import { serveRequest } from '../../../../src/rpc/broker/requests.ts';
import type { Api } from '../../../../src/rpc/protocol/schema/message.ts';
import { withBrokers } from '../../../engine/broker/broker-fixtures.ts';
import { until } from '../../../threads/fixtures.ts';
import { encodeRequest } from '../../../threads/wire-client.ts';

const PARTITIONS = 100;
const NAMES = 100;

const partitions = [{ partition: 0, partitionIndex: 0 }];
const topics = Array.from({ length: NAMES }, (_, n) => {
  const name = `missing-${n}`;
  return { name, topic: name, partitions, partitionIndexes: [0] };
});

const requests: readonly (readonly [Api, number, object])[] = [
  [fetch, 12, { topics }],
  [listOffsets, 7, { topics }],
  [offsetForLeaderEpoch, 4, { topics }],
  [describeLogDirs, 2, { topics: topics.map(({ topic }) => ({ topic, partitions: [0] })) }],
  [describeProducers, 0, { topics }],
];

test('a broker does not look through its replicas for each unknown name', () =>
  withBrokers({ count: 1 }, async (brokers) => {
    let lookups = 0;
    for (let n = 0; n < PARTITIONS; n++) {
      const replica = brokers.replica(1, brokers.addPartition());
      const { info } = replica;
      const lookUp = () => {
        lookups += 1;
        return info;
      };
      Object.defineProperty(replica, 'info', { get: lookUp });
    }
    // The broker looks through its replicas after each assignment, which must not count.
    await yieldToEventLoop();
    const broker = brokers.get(1);
    const open = { authorizer: { isOpen: true }, partitionCount: PARTITIONS };
    const config = { 'fetch.max.wait.ms': { value: '500' } };
    const cluster = { topics: new Map(), brokers: new Map(), config, ...open };
    const session = new FetchSession({ created: 0, partitions: 0, topics: 0, waiting: 0 });
    const scheduler = new SliceScheduler(systemClock);
    const services = {
      handlers: remoteHandlers(
        { handlers: new Map([[offsetForLeaderEpoch.key, offsetForLeaderEpochHandler]]) } as never,
        new BatchChecks(scheduler),
      ),
      broker,
      scheduler,
    };
    const admit = () => ({ maxBytes: Number.POSITIVE_INFINITY, maxElements: Number.POSITIVE_INFINITY });
    const client = { cluster, session, admit, waits: new Set() } as unknown as RemoteClient;
    // A broker may hold a partition before it hears that clients know it.
    assert.is(broker.replicaOf('t', 1), brokers.replica(1, 1));
    for (const [api, version, request] of requests) {
      lookups = 0;
      let hasResponse = false;
      serveRequest(encodeRequest(api, version, request).subarray(4), services, client, () => {
        hasResponse = true;
      });
      await until(`${api.name} gets a response`, () => hasResponse);
      assert.ok(lookups <= PARTITIONS, `${lookups} lookups for ${api.name}`);
    }
  }));

test.run();
