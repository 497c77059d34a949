import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { produce } from '../../../src/engine/broker/api/produce.ts';
import { clusterConfig } from '../../../src/engine/common/cluster-config.ts';
import type { TopicConfigInput } from '../../../src/engine/common/config.ts';
import { errorNumber, TidemarkError } from '../../../src/engine/common/errors.ts';
import { OFFSETS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import { GroupCoordinator } from '../../../src/groups/broker/group-coordinator.ts';
import { consumerGroupHeartbeatHandler, groupHandlers } from '../../../src/groups/broker/handlers.ts';
import type { GroupShard } from '../../../src/groups/core/group-shard.ts';
import type { GroupError } from '../../../src/groups/core/membership.ts';
import type { CommittedOffset } from '../../../src/groups/core/offsets.ts';
import { consumerAssignment } from '../../../src/groups/protocol/consumer-protocol.ts';
import { decodeGroupRecordKey, offsetValue } from '../../../src/groups/protocol/group-records.ts';
import { consumerGroupDescribe } from '../../../src/groups/protocol/groups.ts';
import { TestConnection } from '../../engine/broker/api/fixtures.ts';
import { type Brokers, type BrokersOptions, withBrokers } from '../../engine/broker/broker-fixtures.ts';
import { encodeBatch, readBatch } from '../../engine/log/batch/record-batch-fixtures.ts';

const EPOCH = 3;
const SETTINGS = {
  ...clusterConfig(undefined).groups,
  initialRebalanceDelayMs: 0,
  groupMaxSize: 100,
  offsetsRetentionMs: 1_000_000,
};

/** Two brokers with one partition of __consumer_offsets, which the first one leads. */
class Coordinators {
  readonly brokers: Brokers;
  readonly partition: number;
  readonly #coordinators: readonly GroupCoordinator[];
  #epoch = EPOCH;

  constructor(brokers: Brokers, config: TopicConfigInput = {}) {
    this.brokers = brokers;
    this.partition = brokers.addPartition({ 'cleanup.policy': 'compact', ...config });
    let names = 0;
    this.#coordinators = [1, 2].map((id) => {
      const coordinator = new GroupCoordinator(
        brokers.get(id),
        { ...clusterConfig(undefined), groups: SETTINGS, startId: 'start' },
        () => `${++names}`,
      );
      return coordinator;
    });
  }

  of(brokerId: number): GroupCoordinator {
    return this.#coordinators[brokerId - 1];
  }

  /** The shard, or the error, that a request finds at a broker. */
  at(brokerId: number): GroupShard | GroupError {
    return this.of(brokerId).shardOf({ partitionFor: () => this.partition }, '');
  }

  async settled(brokerId: number): Promise<GroupShard> {
    this.at(brokerId);
    await this.brokers.settle();
    return this.at(brokerId) as GroupShard;
  }

  /** The broker leads in the next epoch. Returns what makes the other one follow it. */
  lead(brokerId: number): () => Promise<unknown> {
    const other = 3 - brokerId;
    const { leo, lastEpoch } = this.brokers.replica(other, this.partition).log;
    const { info } = this.brokers.replica(brokerId, this.partition);
    const next = { ...info, leader: brokerId, epoch: ++this.#epoch };
    this.brokers.get(brokerId).lead([{ info: next, followers: [{ leo, lastEpoch }] }]);
    return () => this.brokers.get(other).applyLeaderAndIsr([next]);
  }
}

function withCoordinators(
  run: (coordinators: Coordinators) => Promise<void>,
  config: TopicConfigInput = {},
  options: BrokersOptions = {},
): Promise<void> {
  return withBrokers(options, (brokers) => run(new Coordinators(brokers, config)));
}

const offsetOf = (offset: number, metadata = ''): CommittedOffset => ({
  offset,
  leaderEpoch: 2,
  metadata,
  committedAtMs: 900_000,
});

/** Commits an offset as a client that is no member. Returns the responses. */
function commit(shard: GroupShard, offset: number, partitions = 1, metadata = ''): GroupError[] {
  const responses: GroupError[] = [];
  const offsets = Array.from({ length: partitions }, (_, partition) => ({
    topic: 'orders',
    partition,
    value: offsetOf(offset, metadata),
  }));
  const request = { group: 'g', memberId: '', instanceId: null, generation: -1, offsets };
  shard.commit(request, 0, (error) => responses.push(error));
  return responses;
}

test('an offset is acknowledged once the followers have its record, which has the format of Kafka', () =>
  withCoordinators(async (coordinators) => {
    const { brokers, partition } = coordinators;
    const responses = commit(await coordinators.settled(1), 7);
    brokers.get(1).runOnce();
    assert.equal(responses, []);
    await brokers.settle();
    assert.equal(responses, ['NONE']);
    const [{ key, value }] = readBatch(brokers.bytes(2, partition));
    assert.equal(decodeGroupRecordKey(key as Uint8Array), {
      kind: 'offset',
      group: 'g',
      topic: 'orders',
      partition: 0,
    });
    assert.is(offsetValue.decode(value as Uint8Array).offset, 7);
  }));

test('the next leader of a partition loads its groups, and the last one refers clients to it', () =>
  withCoordinators(async (coordinators) => {
    const first = await coordinators.settled(1);
    commit(first, 7);
    const joined: string[] = [];
    const request = {
      memberId: '',
      instanceId: null,
      clientId: 'c',
      clientHost: '',
      sessionTimeoutMs: 10_000,
      rebalanceTimeoutMs: 10_000,
      protocolType: 'consumer',
      protocols: [{ name: 'range', metadata: new Uint8Array(0) }],
      needsKnownId: false,
    };
    for (let n = 0; n < 2; n++) first.join('h', request, 0, ({ error }) => joined.push(error));
    await coordinators.brokers.settle();
    assert.equal(joined, ['NONE']);
    assert.is(coordinators.at(2), 'NOT_COORDINATOR');

    await coordinators.lead(2)();
    coordinators.of(1).tick();
    assert.equal(joined, ['NONE', 'NOT_COORDINATOR']);
    assert.is(coordinators.at(1), 'NOT_COORDINATOR');
    assert.is(coordinators.at(2), 'COORDINATOR_LOAD_IN_PROGRESS');
    const second = await coordinators.settled(2);
    assert.equal(second.offsets.committed('g', 'orders', 0), offsetOf(7));
  }));

test('a broker that has not heard of its replacement yet does not respond with outdated offsets', () =>
  withCoordinators(async (coordinators) => {
    const { brokers, partition } = coordinators;
    commit(await coordinators.settled(1), 7);
    await brokers.settle();
    const toRead = () => coordinators.of(1).shardToRead({ partitionFor: () => partition }, '');
    assert.is((toRead() as GroupShard).offsets.committed('g', 'orders', 0)?.offset, 7);
    const follow = coordinators.lead(2);
    assert.is(toRead(), 'NOT_COORDINATOR');
    await follow();
    const responses = commit(await coordinators.settled(2), 8);
    await brokers.settle();
    assert.equal(responses, ['NONE']);
    const next = coordinators.of(2).shardToRead({ partitionFor: () => partition }, '') as GroupShard;
    assert.is(next.offsets.committed('g', 'orders', 0)?.offset, 8);
  }));

test('groups are served only once everything that the new leader has read is committed', () =>
  withCoordinators(async (coordinators) => {
    const { brokers, partition } = coordinators;
    const responses = commit(await coordinators.settled(1), 7);
    brokers.get(1).runOnce();
    const follow = coordinators.lead(1);
    for (let n = 0; n < 20; n++) {
      assert.is(coordinators.at(1), 'COORDINATOR_LOAD_IN_PROGRESS');
      brokers.get(1).runOnce();
      await new Promise((resolve) => setImmediate(resolve));
    }
    assert.is(brokers.replica(1, partition).hwm, 0);
    assert.equal(responses, []);
    await follow();
    const shard = await coordinators.settled(1);
    assert.is(shard.offsets.committed('g', 'orders', 0)?.offset, 7);
  }));

test('a shard of an earlier epoch cannot write any more', () =>
  withCoordinators(async (coordinators) => {
    const { brokers, partition } = coordinators;
    const outdated = await coordinators.settled(1);
    for (const leader of [2, 1]) {
      await coordinators.lead(leader)();
      await brokers.settle();
    }
    const { leo } = brokers.replica(1, partition).log;
    assert.equal(commit(outdated, 7), ['NOT_COORDINATOR']);
    assert.is(brokers.replica(1, partition).log.leo, leo);
    assert.is.not(await coordinators.settled(1), outdated);
  }));

test('records that no coordinator has written do not keep groups from being loaded', () =>
  withCoordinators(async (coordinators) => {
    const { brokers, partition } = coordinators;
    const bytes = encodeBatch([{ key: Buffer.of(0, 1, 9), value: Buffer.of(0) }, { key: Buffer.of(1) }]);
    const batch = {
      origin: 'local',
      partitionId: partition,
      epoch: EPOCH,
      acks: 1,
      timeoutMs: 1_000,
    } as const;
    produce(brokers.get(1), new TestConnection(), 1, { ...batch, bytes, at: 0, length: bytes.length });
    await brokers.settle();
    assert.is(brokers.replica(1, partition).hwm, 2);
    assert.equal((await coordinators.settled(1)).ids(), []);
  }));

test('a commit fails while the partition has too few replicas in sync', () =>
  withCoordinators(
    async (coordinators) =>
      assert.equal(commit(await coordinators.settled(1), 7), ['COORDINATOR_NOT_AVAILABLE']),
    { 'min.insync.replicas': 3 },
  ));

test('offsets that do not fit into one batch are committed together all the same', () =>
  withCoordinators(
    async (coordinators) => {
      const { brokers, partition } = coordinators;
      const responses = commit(await coordinators.settled(1), 7, 1_500, 'm'.repeat(1_000));
      await brokers.settle();
      assert.equal(responses, ['NONE']);
      assert.is(brokers.replica(2, partition).log.leo, 1_500);
      await coordinators.lead(2)();
      assert.is((await coordinators.settled(2)).offsets.committed('g', 'orders', 1_499)?.offset, 7);
    },
    {},
    { ringCapacity: 1 << 23 },
  ));

test('the lag of a group covers all partitions of an assignment that lists a topic twice', () =>
  withCoordinators(async (coordinators) => {
    const { brokers } = coordinators;
    const partition = brokers.addPartition({}, { 1: { topic: OFFSETS_TOPIC }, 2: { topic: OFFSETS_TOPIC } });
    const find = () => coordinators.of(1).shardOf({ partitionFor: () => partition }, 'g');
    find();
    await brokers.settle();
    const shard = find() as GroupShard;
    const member = { memberId: '', instanceId: null, protocolType: 'consumer' };
    const timeouts = { sessionTimeoutMs: 10_000, rebalanceTimeoutMs: 10_000 };
    const protocols = [{ name: 'range', metadata: new Uint8Array(0) }];
    const join = { ...member, ...timeouts, clientId: 'c', clientHost: '', protocols, needsKnownId: false };
    shard.join('g', join, 0, ({ memberId }) => Object.assign(member, { memberId }));
    const assignedPartitions = [0, 1].map((each) => ({ topic: 'orders', partitions: [each] }));
    const assignments = [{ ...member, assignment: consumerAssignment.encode({ assignedPartitions }) }];
    shard.sync('g', { ...member, generation: 1, protocol: 'range', assignments }, 0, () => undefined);
    await brokers.settle();
    const [{ offsets }] = await coordinators.of(1).measure();
    // Each partition has three numbers, starting with its own.
    assert.equal(
      [...(offsets.get('orders') ?? [])].filter((_, n) => n % 3 === 0),
      [0, 1],
    );
  }));

test('a heartbeat is rejected if it is invalid, or if its host has no room for the subscription', () => {
  const coordinator = { shardOf: () => ({}), tryReserve: () => false };
  const { handle } = consumerGroupHeartbeatHandler(coordinator as never);
  const valid = {
    groupId: 'g',
    memberId: 'm',
    memberEpoch: 1,
    instanceId: null,
    subscribedTopicNames: ['t'],
  };
  const invalid = [
    { memberId: '' },
    { instanceId: '' },
    { rackId: '' },
    { memberEpoch: -2 },
    { memberEpoch: -3 },
  ];
  const codes: unknown[] = [];
  for (const change of [{}, ...invalid])
    handle({ version: 1, client: {} } as never, { ...valid, ...change }, ({ errorCode }) =>
      codes.push(errorCode),
    );
  assert.equal(codes, [
    errorNumber('GROUP_MAX_SIZE_REACHED'),
    ...invalid.map(() => errorNumber('INVALID_ARGUMENT')),
  ]);
});

test('a consumer group is not described while the metadata is unavailable', async () => {
  const broker = { metadata: () => Promise.reject(new TidemarkError('REQUEST_TIMED_OUT', 'No response.')) };
  const handler = groupHandlers({} as never).find(({ api }) => api.key === consumerGroupDescribe.key);
  const response = await new Promise((resolve) =>
    handler?.handle({ broker } as never, { groupIds: ['g'] }, resolve),
  );
  assert.equal(response, { groups: [{ groupId: 'g', errorCode: errorNumber('COORDINATOR_NOT_AVAILABLE') }] });
});

test.run();
