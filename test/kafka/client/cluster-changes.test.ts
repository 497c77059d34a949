import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ErrorCode, errorNumber, TidemarkError } from '../../../src/engine/common/errors.ts';
import { ClusterChanges } from '../../../src/kafka/client/cluster-changes.ts';
import type { TcpSession } from '../../../src/kafka/client/tcp-session.ts';
import { rebalanceCluster } from '../../../src/kafka/protocol/rebalance.ts';
import { deleteRecords, listOffsets } from '../../../src/kafka/protocol/records.ts';
import {
  alterPartitionReassignments,
  createPartitions,
  createTopics,
  listPartitionReassignments,
  metadata,
} from '../../../src/kafka/protocol/topics.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { type FakeBroker, withFakeBroker } from './fake-broker.ts';

/** Controllers that take over from each other. `reachable` says whether each can be connected to. */
function changesWith(...reachable: readonly boolean[]): { changes: ClusterChanges; sent: number[] } {
  const sent: number[] = [];
  let present = 0;
  const controllers = reachable.map((isReachable, id) => ({
    connect: async () => {
      if (isReachable) return;
      throw new TidemarkError('BROKER_FAILED', `Nothing listens at broker ${id}.`);
    },
    request: async () => {
      sent.push(id);
      if (id === 1) return { topics: [] };
      throw new TidemarkError('BROKER_FAILED', 'The connection has ended.');
    },
  }));
  const session = {
    // A pause ends at once.
    clock: { nowMs: () => 0, schedule: (_delayMs: number, callback: () => void) => callback() },
    get controller() {
      return controllers[present];
    },
    outdated: () => present++,
    metadata: {
      refresh: async () => {
        present++;
      },
    },
  };
  return { changes: new ClusterChanges(session as unknown as TcpSession), sent };
}

const create = (changes: ClusterChanges): Promise<unknown> =>
  changes.request(createTopics, {}, 1_000, () => []);

test('a change goes to the next controller if the last one has died', async () => {
  const { changes, sent } = changesWith(false, true);
  await create(changes);
  assert.equal(sent, [1]);
});

test('a change that may have been made is not sent again', async () => {
  const { changes, sent } = changesWith(true, true);
  await assertRejected(create(changes), 'BROKER_FAILED');
  assert.equal(sent, [0]);
});

test('an idempotent change is sent again if its connection closes', async () => {
  const { changes, sent } = changesWith(true, true);
  await changes.requestTo(
    () => changes.connectToController(),
    createTopics,
    {},
    30_000,
    () => [],
    true,
  );
  assert.equal(sent, [0, 1]);
});

test('calls that only read from the controller are repeated if their connection closes', () => {
  let requests = 0;
  return withFakeBroker(
    (broker) => {
      const loseEveryOther = () => {
        if (++requests % 2 === 1) for (const socket of broker.sockets) socket.destroy();
        return {};
      };
      broker.serve(listPartitionReassignments, loseEveryOther);
      broker.serve(rebalanceCluster, loseEveryOther);
    },
    async ({ admin }) => {
      assert.equal(await admin.listReassignments(), []);
      assert.equal((await admin.rebalance({ dryRun: true })).moves, []);
      assert.is(await admin.rebalance().catch(({ code }) => code), 'BROKER_FAILED');
      assert.is(requests, 5);
    },
  );
});

test('deleteRecords is repeated if no broker responds to the lookup of its topic', () =>
  withFakeBroker(
    (broker) => {
      const partitions = [{ partitionIndex: 0, lowWatermark: 5 }];
      broker.serve(deleteRecords, () => ({ topics: [{ name: 't', partitions }] }));
    },
    async ({ admin }, broker) => {
      let lookups = 0;
      broker.serve(metadata, ({ topics }) => {
        // The first lookup tries the known broker, and then the bootstrap address.
        if (++lookups <= 2) for (const socket of broker.sockets) socket.destroy();
        return {
          brokers: [{ nodeId: 1, host: '127.0.0.1', port: broker.port }],
          topics: (topics ?? []).map(({ name }) => broker.describe(name ?? '')),
        };
      });
      await admin.deleteRecords('t', { 0: 5 });
      assert.ok(broker.arrived.includes(deleteRecords.key));
    },
  ));

test('new partitions of a topic that is deleted meanwhile are not waited for', () =>
  withFakeBroker(
    (broker) =>
      broker.serve(createPartitions, () => {
        broker.topics.delete('t');
        return { results: [{ name: 't' }] };
      }),
    ({ admin }) => admin.createPartitions('t', 3, { timeoutMs: 60_000 }),
  ));

test('a topic is created once its leader serves every partition', () => {
  const errors: ErrorCode[] = ['UNKNOWN_TOPIC_OR_PARTITION', 'NOT_LEADER_OR_FOLLOWER', 'NONE'];
  return withFakeBroker(
    (broker) => {
      broker.serve(createTopics, () => {
        broker.topics.set('new', 2);
        return { topics: [{ name: 'new' }] };
      });
      broker.serve(listOffsets, () => {
        const late = { partitionIndex: 1, offset: 0, errorCode: errorNumber(errors.shift() as ErrorCode) };
        return { topics: [{ name: 'new', partitions: [{ partitionIndex: 0, offset: 0 }, late] }] };
      });
    },
    async ({ admin }) => {
      await admin.createTopic('new', { partitions: 2 });
      assert.equal(errors, []);
    },
  );
});

const EXISTS = { topics: [{ name: 't', errorCode: errorNumber('TOPIC_ALREADY_EXISTS') }] };

test('ifNotExists waits until a topic that another client has just created is served', () => {
  const errors: ErrorCode[] = ['NOT_LEADER_OR_FOLLOWER', 'NONE'];
  return withFakeBroker(
    (broker) => {
      broker.serve(createTopics, () => {
        broker.missTopicOnce();
        return EXISTS;
      });
      broker.serve(listOffsets, () => {
        const errorCode = errorNumber(errors.shift() as ErrorCode);
        return { topics: [{ name: 't', partitions: [{ partitionIndex: 0, offset: 0, errorCode }] }] };
      });
    },
    async ({ admin }) => {
      await admin.createTopic('t', { partitions: 2, ifNotExists: true });
      assert.equal(errors, []);
    },
  );
});

test('ifNotExists accepts a topic with an offline partition', () =>
  withFakeBroker(
    (broker) => {
      broker.serve(createTopics, () => EXISTS);
      const topic = broker.describe('t');
      topic.partitions[0].leaderId = -1;
      broker.describe = () => topic;
    },
    ({ admin }) => admin.createTopic('t', { ifNotExists: true }),
  ));

/** Creates a topic whose leader lacks the partition at the first request. `later` is called at that request. */
function createWithLateLeader(later: (broker: FakeBroker) => void): Promise<void> {
  return withFakeBroker(
    (broker) => {
      broker.serve(createTopics, () => ({ topics: [{ name: 't' }] }));
      let requests = 0;
      broker.serve(listOffsets, () => {
        const isServed = ++requests > 1 && broker.topics.has('t');
        if (requests === 1) later(broker);
        const errorCode = errorNumber(isServed ? 'NONE' : 'NOT_LEADER_OR_FOLLOWER');
        return { topics: [{ name: 't', partitions: [{ partitionIndex: 0, offset: 0, errorCode }] }] };
      });
    },
    ({ admin }) => admin.createTopic('t'),
  );
}

test('a new topic is not taken for deleted when one response lacks it', () =>
  createWithLateLeader((broker) => broker.missTopicOnce()));

test('a new topic that is deleted before its leader serves it is not waited for', () =>
  createWithLateLeader((broker) => broker.topics.delete('t')));

test('a leader that the client cannot reach does not fail the creation of a topic', () =>
  createWithLateLeader((broker) =>
    broker.serve(listOffsets, () => {
      for (const socket of broker.sockets) socket.destroy();
      return undefined;
    }),
  ));

test('a move that ends by itself does not fail the cancellation of all moves', () => {
  const moving = [{ name: 't', partitions: [{ partitionIndex: 0, replicas: [1] }] }];
  return withFakeBroker(
    (broker) => {
      broker.serve(listPartitionReassignments, () => ({ topics: moving.splice(0) }));
      const partitions = [{ partitionIndex: 0, errorCode: errorNumber('NO_REASSIGNMENT_IN_PROGRESS') }];
      broker.serve(alterPartitionReassignments, () => ({ responses: [{ name: 't', partitions }] }));
    },
    async ({ admin }) => {
      await admin.cancelReassignments();
      await assertRejected(
        admin.cancelReassignments([{ topic: 't', partition: 0 }]),
        'NO_REASSIGNMENT_IN_PROGRESS',
      );
    },
  );
});

test.run();
