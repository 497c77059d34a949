import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { RequestLink } from '../../../src/engine/client/link.ts';
import { errorNumber, TidemarkError } from '../../../src/engine/common/errors.ts';
import { yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import { type MetadataResponse, TcpMetadata } from '../../../src/kafka/client/tcp-metadata.ts';
import { apiVersions } from '../../../src/kafka/protocol/cluster.ts';
import { produce } from '../../../src/kafka/protocol/records.ts';
import { metadata } from '../../../src/kafka/protocol/topics.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';
import { type FakeBroker, withFakeBroker } from './fake-broker.ts';

interface FakeResponse {
  readonly clusterId?: string;
  readonly topicId?: string;
  readonly errorCode?: number;
  /** The leader and the leader epoch of each partition. */
  readonly leaders?: readonly (readonly [leaderId: number, leaderEpoch: number])[];
  readonly offlineReplicas?: readonly number[];
}

const IDS = ['A', 'B'].map((letter) => letter.repeat(22));

/** A metadata whose cluster knows a topic 't' as the test says. */
class Bench {
  response: FakeResponse = { leaders: [[1, 0]] };
  changes = 0;
  readonly clock = new FakeClock();
  readonly metadata: TcpMetadata;

  constructor() {
    const request = async (api: { readonly key: number }): Promise<unknown> =>
      api.key === metadata.key ? this.#response() : { results: [] };
    this.metadata = new TcpMetadata({
      clock: this.clock,
      cluster: { request } as unknown as RequestLink,
      onBrokers: () => undefined,
      topicsChanged: () => {
        this.changes++;
      },
    });
  }

  /** The leaders that the metadata knows, or undefined if it does not know the topic. */
  get leaders(): number[] | undefined {
    return this.metadata.known('t')?.partitions.map(({ leader }) => leader);
  }

  async learn(response: FakeResponse): Promise<void> {
    this.response = response;
    await this.metadata.refresh();
  }

  #response(): MetadataResponse {
    const { leaders = [], errorCode = 0, topicId = IDS[0], clusterId = 'one' } = this.response;
    const partitions = leaders.map(([leaderId, leaderEpoch], partitionIndex) => ({
      ...{ errorCode: 0, partitionIndex, leaderId, leaderEpoch },
      ...{ replicaNodes: [1, 2], isrNodes: [1, 2], offlineReplicas: this.response.offlineReplicas ?? [] },
    }));
    const topic = {
      name: 't',
      topicId,
      errorCode,
      partitions,
      isInternal: false,
      topicAuthorizedOperations: 0,
    };
    return {
      clusterId,
      brokers: [{ nodeId: 1 }, { nodeId: 2 }],
      topics: [topic],
    } as unknown as MetadataResponse;
  }
}

test('a change is announced once, and what an outdated broker says is ignored', async () => {
  const bench = new Bench();
  await bench.metadata.find('t');
  assert.equal([bench.leaders, bench.changes], [[1], 1]);
  await bench.learn({ leaders: [[2, 1]] });
  await bench.learn({ leaders: [[2, 1]] });
  await bench.learn({ leaders: [[1, 0]] });
  assert.equal([bench.leaders, bench.changes], [[2], 2]);
});

test('a topic is stale once no broker has described it for 30 seconds', async () => {
  const { clock, metadata: cache } = new Bench();
  await cache.find('t');
  for (let round = 0; round < 2; round++) {
    clock.advance(30_000);
    assert.not(cache.isStale('t'));
    clock.advance(1);
    assert.equal([cache.isStale('t'), cache.isStale('unknown')], [true, false]);
    await cache.refresh();
  }
});

test('partitions keep their ids until their topic is created again', async () => {
  const bench = new Bench();
  await bench.metadata.find('t');
  const idsOf = () => bench.metadata.known('t')?.partitions.map(({ id }) => id);
  await bench.learn({
    leaders: [
      [1, 0],
      [2, 0],
    ],
  });
  assert.equal(idsOf(), [0, 1]);
  await bench.learn({
    leaders: [
      [1, 3],
      [2, 4],
    ],
  });
  assert.equal(idsOf(), [0, 1]);
  await bench.learn({ topicId: IDS[1], leaders: [[1, 0]] });
  assert.equal(idsOf(), [2]);
  assert.equal(
    [0, 1, 2].map((id) => bench.metadata.partition(id).partition),
    [0, 1, 0],
  );
});

test('a topic counts as deleted only if it stays unknown for a second', async () => {
  const bench = new Bench();
  const unknown = { errorCode: 3 };
  await bench.metadata.find('t');
  await bench.learn(unknown);
  assert.ok(bench.metadata.isIncomplete);
  await bench.learn({ leaders: [[1, 0]] });
  assert.not(bench.metadata.isIncomplete);
  await bench.learn(unknown);
  bench.clock.advance(999);
  await bench.learn(unknown);
  bench.clock.advance(1);
  assert.equal(bench.leaders, [1]);
  await bench.learn(unknown);
  assert.is(bench.leaders, undefined);
});

test('a partition without a leader says which brokers could lead it', async () => {
  const bench = new Bench();
  await bench.metadata.find('t');
  await bench.learn({ leaders: [[-1, 1]] });
  assert.match(bench.metadata.known('t')?.partitions[0].unavailable ?? '', /1, 2/);
  assert.ok(bench.metadata.isIncomplete);
});

test('a failed disk is an error only if no broker has a working one', async () => {
  const bench = new Bench();
  await bench.metadata.find('t');
  bench.response = { leaders: [[1, 0]], offlineReplicas: [1] };
  assert.is(await bench.metadata.findDiskError(), undefined);
  bench.response = { leaders: [[1, 0]], offlineReplicas: [1, 2] };
  assert.is((await bench.metadata.findDiskError())?.code, 'KAFKA_STORAGE_ERROR');
});

test('the lookup of a cached topic for a send does not wait for missing leaders', async () => {
  const bench = new Bench();
  await bench.metadata.find('t');
  bench.response = { leaders: [[-1, 1]] };
  await Promise.race([bench.metadata.provide('t'), yieldToEventLoop().then(() => assert.unreachable())]);
  assert.equal(bench.leaders, [-1]);
});

test('a client that has lost no connection needs no refresh before a transaction', () =>
  withFakeBroker(
    () => undefined,
    async ({ session }, broker) => {
      // A broker that the client does not know makes the metadata outdated, as a partition without a leader does.
      session.link(2);
      await session.refreshAfterDisconnect?.();
      await session.metadata.find('t');
      const requests = broker.arrived.filter((key) => key === metadata.key);
      assert.is(requests.length, 3, 'the connect, the background refresh, and the lookup');
    },
  ));

test('a topic that is evicted while it is missing needs no more refreshes', async () => {
  const bench = new Bench();
  await bench.metadata.find('t');
  await bench.learn({ errorCode: 3 });
  assert.ok(bench.metadata.isIncomplete);
  bench.metadata.evict('t');
  assert.not(bench.metadata.isIncomplete);
});

/** Lets the broker respond with LEADER_NOT_AVAILABLE to so many requests that would create a topic. */
function delayCreation(broker: FakeBroker, attempts: number): void {
  let left = attempts;
  broker.serve(metadata, ({ topics, allowAutoTopicCreation }) => ({
    brokers: [{ nodeId: 1, host: '127.0.0.1', port: broker.port }],
    topics: (topics ?? []).map(({ name }) => {
      if (!allowAutoTopicCreation) return broker.describe(name ?? '');
      if (left-- > 0) return { name, errorCode: errorNumber('LEADER_NOT_AVAILABLE') };
      broker.topics.set(name ?? '', 1);
      return broker.describe(name ?? '');
    }),
  }));
}

test('a send waits for as long as the cluster cannot create its topic', () =>
  withFakeBroker(
    (broker) => {
      delayCreation(broker, 150);
      broker.serve(produce, () => ({
        responses: [{ name: 'new', partitionResponses: [{ index: 0, baseOffset: 0 }] }],
      }));
    },
    async (client) =>
      assert.equal(await client.producer().send('new', { value: 'v' }), { partition: 0, offset: 0 }),
  ));

test('a topic is not created with the defaults while its owner cannot create it', () =>
  withFakeBroker(
    (broker) => delayCreation(broker, 0),
    async ({ session }, broker) => {
      const error = new TidemarkError('LEADER_NOT_AVAILABLE', 'No broker is running.');
      for (const name of ['t', 'jobs']) session.topicOwners.set(name, { ready: () => Promise.reject(error) });
      await session.topic('t', true);
      assert.is(await session.topic('jobs', true).catch((each) => each), error);
      assert.not(broker.topics.has('jobs'));
    },
  ));

test('an empty list of brokers is no answer', () =>
  withFakeBroker(
    () => undefined,
    async ({ admin }, broker) => {
      const brokers = [{ nodeId: 1, host: '127.0.0.1', port: broker.port }];
      let starting = 3;
      broker.serve(metadata, () => (starting-- > 0 ? {} : { brokers, topics: [broker.describe('t')] }));
      assert.equal(await admin.listTopics(), ['t']);
      starting = Number.POSITIVE_INFINITY;
      await assertRejected(admin.listTopics(), 'BROKER_FAILED');
    },
  ));

test('a client that has been served is not advised to use TLS or a password', () =>
  withFakeBroker(
    () => undefined,
    async ({ admin }, broker) => {
      for (const api of [metadata, apiVersions]) {
        broker.serve(
          api as typeof metadata,
          () => void [...broker.sockets].map((socket) => socket.destroy()),
        );
        const error = await admin.listTopics().catch((each) => each);
        assert.is(error.code, 'BROKER_FAILED');
        assert.not.match(error.message, /tls|sasl/);
      }
    },
  ));

test.run();
