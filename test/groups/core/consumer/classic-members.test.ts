import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { writeAssignment } from '../../../../src/groups/core/consumer/classic-members.ts';
import type { GroupError } from '../../../../src/groups/core/membership.ts';
import { consumerSubscription, decodeAssignment } from '../../../../src/groups/protocol/consumer-protocol.ts';
import { GROUP, REBALANCE_MS, TestCoordinator } from '../group-fixtures.ts';
import { ConsumerClient, idOf, topicsOf } from './consumer-client.ts';

const TOPICS = topicsOf({ t: 6 });

/** A consumer in the classic protocol that keeps its partitions during a rebalance. */
class ClassicClient {
  id = '';
  generation = -1;
  owned: readonly number[] = [];
  readonly #coordinator: TestCoordinator;

  constructor(coordinator: TestCoordinator) {
    this.#coordinator = coordinator;
  }

  get protocols() {
    const ownedPartitions = this.owned.length > 0 ? [{ topic: 't', partitions: [...this.owned] }] : [];
    const metadata = consumerSubscription.encode({ topics: ['t'], ownedPartitions });
    return [{ name: 'cooperative-sticky', metadata }];
  }

  join() {
    const { protocols, id: memberId } = this;
    return this.#coordinator.join({ memberId, protocols });
  }

  /** Joins and fetches its partitions, in a group of the newer protocol. */
  rejoin(): GroupError {
    const { result } = this.join();
    if (result?.error !== 'NONE') return result?.error ?? 'NOT_COORDINATOR';
    this.id = result.memberId;
    this.generation = result.generation;
    const synced = this.#coordinator.sync(result).result;
    if (synced?.error === 'NONE')
      this.owned = decodeAssignment(synced.assignment).assignedPartitions.flatMap(
        ({ partitions }) => partitions,
      );
    return synced?.error ?? 'NOT_COORDINATOR';
  }

  beat(): void {
    const { id: memberId, generation } = this;
    const error = this.#coordinator.shard.heartbeat(
      GROUP,
      { memberId, instanceId: null },
      generation,
      this.#coordinator.nowMs,
    );
    if (error === 'REBALANCE_IN_PROGRESS') this.rejoin();
    else assert.is(error, 'NONE');
  }
}

/** A group of one member in the classic protocol, which has all partitions. */
function classicGroup(): { coordinator: TestCoordinator; classic: ClassicClient } {
  const coordinator = new TestCoordinator();
  const classic = new ClassicClient(coordinator);
  const joined = classic.join().result;
  if (joined === undefined) throw new Error('the member has not joined');
  classic.id = joined.memberId;
  classic.generation = joined.generation;
  classic.owned = [0, 1, 2, 3, 4, 5];
  const assignment = coordinator.shard.classicGroups.get(GROUP);
  assert.ok(assignment);
  const member = { memberId: classic.id, instanceId: null, generation: classic.generation };
  const bytes = writeAssignment(new Map([['t', classic.owned]]));
  const request = { ...member, protocolType: null, protocol: null };
  const assignments = [{ memberId: classic.id, assignment: bytes }];
  coordinator.shard.sync(GROUP, { ...request, assignments }, coordinator.nowMs, ({ error }) =>
    assert.is(error, 'NONE'),
  );
  return { coordinator, classic };
}

function numbers(client: ConsumerClient): number[] {
  return [...client.owned].map((each) => Number(each.slice(idOf('t').length + 1)));
}

function checkShares(...shares: readonly (readonly number[])[]): void {
  assert.equal(shares.flat().sort(), [0, 1, 2, 3, 4, 5]);
}

test('a group moves to the newer protocol while it runs, and back', () => {
  const { coordinator, classic } = classicGroup();
  const consumer = new ConsumerClient(coordinator, 'new');
  for (let round = 0; round < 5; round++) {
    consumer.beat(TOPICS);
    classic.beat();
    assert.is(
      new Set([...numbers(consumer), ...classic.owned]).size,
      consumer.owned.size + classic.owned.length,
    );
  }
  checkShares(numbers(consumer), classic.owned);
  assert.is(classic.owned.length, 3);
  assert.is(coordinator.heartbeat(classic.id, classic.generation), 'NONE');
  assert.equal([...coordinator.shard.classicGroups.keys()], []);
  assert.is(coordinator.commit(7, classic.id, classic.generation).result, 'NONE');
  assert.is(coordinator.commit(7, classic.id, classic.generation + 1).result, 'ILLEGAL_GENERATION');
  // The next coordinator finds the same group.
  coordinator.failOver();
  consumer.beat(TOPICS);
  classic.beat();
  checkShares(numbers(consumer), classic.owned);

  consumer.beat(TOPICS, { changes: { epoch: -1 } });
  assert.equal([...coordinator.shard.consumerGroups.keys()], []);
  const group = coordinator.shard.classicGroups.get(GROUP);
  assert.is(group?.state, 'joining');
  // Its generation is still valid: it loses nothing before it joins again.
  assert.is(coordinator.heartbeat(classic.id, classic.generation), 'REBALANCE_IN_PROGRESS');
  assert.is(coordinator.commit(8, classic.id, classic.generation).result, 'NONE');
  const joined = classic.join().result;
  assert.is(joined?.leader, classic.id);
  assert.ok(Number(joined?.generation) > classic.generation);
  coordinator.failOver();
  assert.equal([...coordinator.shard.classicGroups.keys()], [GROUP]);
});

test('the last member in the newer protocol may also die', () => {
  const { coordinator, classic } = classicGroup();
  const consumer = new ConsumerClient(coordinator, 'new');
  for (let round = 0; round < 5; round++) {
    consumer.beat(TOPICS);
    classic.beat();
  }
  for (let ms = 0; ms < 44_000; ms += 4_000) {
    coordinator.advance(4_000);
    classic.beat();
  }
  coordinator.advance(2_000);
  assert.equal([...coordinator.shard.classicGroups.keys()], [GROUP]);
});

test('a member in the classic protocol gets an id, joins and leaves beside members in the newer one', () => {
  const coordinator = new TestCoordinator();
  const consumer = new ConsumerClient(coordinator, 'new');
  consumer.beat(TOPICS);
  const request = { protocols: new ClassicClient(coordinator).protocols, needsKnownId: true };
  const { error, memberId = '' } = coordinator.join(request).result ?? {};
  assert.is(error, 'MEMBER_ID_REQUIRED');
  assert.is(coordinator.join({ ...request, memberId }).result?.error, 'NONE');
  assert.is(coordinator.join({ ...request, instanceId: 'i' }).result?.error, 'NONE');
  assert.is(coordinator.heartbeat(memberId, 1, 'i'), 'FENCED_INSTANCE_ID');
  const errors = coordinator.leave(memberId, 'x', { memberId: '', instanceId: 'i' });
  assert.equal(errors, ['NONE', 'UNKNOWN_MEMBER_ID', 'NONE']);
  assert.equal([...(coordinator.shard.consumerGroups.get(GROUP)?.members.keys() ?? [])], ['new']);
  assert.is(coordinator.heartbeat(memberId, 1), 'UNKNOWN_MEMBER_ID');
});

test('members that are no consumers keep their group for themselves', () => {
  const coordinator = new TestCoordinator();
  coordinator.join({ protocolType: 'connect' });
  const consumer = new ConsumerClient(coordinator, 'new');
  assert.is(consumer.beat(TOPICS)?.error, 'GROUP_ID_NOT_FOUND');
  const other = new TestCoordinator();
  new ConsumerClient(other, 'new').beat(TOPICS);
  assert.is(other.join({ protocolType: 'connect' }).result?.error, 'INCONSISTENT_GROUP_PROTOCOL');
});

test('an empty group takes the protocol of its next member, and keeps its offsets', () => {
  const { coordinator, classic } = classicGroup();
  coordinator.commit(5, classic.id, classic.generation);
  coordinator.leave(classic.id);
  const consumer = new ConsumerClient(coordinator, 'new');
  consumer.beat(TOPICS);
  assert.is(consumer.owned.size, 6);
  consumer.beat(TOPICS, { changes: { epoch: -1 } });
  assert.is(new ClassicClient(coordinator).join().result?.error, 'NONE');
  assert.equal([...coordinator.shard.consumerGroups.keys()], []);
  assert.is(coordinator.committed(), 5);
});

test('a member that asks the next coordinator for its partitions joins again, and does not go without', () => {
  const { coordinator, classic } = classicGroup();
  const consumer = new ConsumerClient(coordinator, 'new');
  for (let round = 0; round < 5; round++) {
    consumer.beat(TOPICS);
    classic.beat();
  }
  const joined = classic.join().result;
  assert.ok(joined);
  coordinator.failOver();
  assert.is(coordinator.sync(joined).result?.error, 'REBALANCE_IN_PROGRESS');
  consumer.beat(TOPICS);
  assert.is(classic.rejoin(), 'NONE');
  checkShares(numbers(consumer), classic.owned);
});

test('a member in the newer protocol that is rejected leaves the group as it is', () => {
  const { coordinator, classic } = classicGroup();
  const consumer = new ConsumerClient(coordinator, 'new', { topics: ['t'], assignor: 'none' });
  assert.is(consumer.beat(TOPICS)?.error, 'UNSUPPORTED_ASSIGNOR');
  assert.is(coordinator.heartbeat(classic.id), 'NONE');
});

test('a member in the classic protocol leaves with its thread, also beside members in the newer one', () => {
  const { coordinator, classic } = classicGroup();
  new ConsumerClient(coordinator, 'new').beat(TOPICS);
  const members = (): string[] => [...(coordinator.shard.consumerGroups.get(GROUP)?.members.keys() ?? [])];
  assert.equal(members(), [classic.id, 'new']);
  coordinator.shard.dropMembers(() => true, coordinator.nowMs);
  assert.equal(members(), []);
});

test('a classic member that heartbeats but never rejoins a mixed group is removed after its rebalance timeout', () => {
  const { coordinator, classic } = classicGroup();
  const consumer = new ConsumerClient(coordinator, 'new');
  for (let ms = 0; ms < REBALANCE_MS; ms += 1_000) {
    consumer.beat(TOPICS);
    assert.is(consumer.owned.size, 0);
    assert.is(coordinator.heartbeat(classic.id, classic.generation), 'REBALANCE_IN_PROGRESS');
    coordinator.advance(1_000);
  }
  assert.is(coordinator.heartbeat(classic.id, classic.generation), 'UNKNOWN_MEMBER_ID');
  consumer.beat(TOPICS);
  checkShares(numbers(consumer));
});

test("a classic member's metadata counts toward the memory limit in a group of the newer protocol", () => {
  const coordinator = new TestCoordinator();
  new ConsumerClient(coordinator, 'new').beat(TOPICS);
  const { protocols } = new ClassicClient(coordinator);
  assert.is(coordinator.join({ clientHost: 'classic', protocols }).result?.error, 'NONE');
  assert.is(
    new Map(coordinator.shard.memberBytes()).get('classic'),
    't'.length + protocols[0].metadata.length,
  );
});

test('a classic member needs an assignor that the other classic members support', () => {
  const { coordinator, classic } = classicGroup();
  new ConsumerClient(coordinator, 'new').beat(TOPICS);
  const [shared] = new ClassicClient(coordinator).protocols;
  const other = { ...shared, name: 'range' };
  assert.is(coordinator.join({ protocols: [other] }).result?.error, 'INCONSISTENT_GROUP_PROTOCOL');
  assert.is(coordinator.join({ protocols: [other, shared] }).result?.error, 'NONE');
  assert.is(classic.join().result?.error, 'NONE');
});

test('a static classic member that was replaced is fenced, and its successor stays', () => {
  const coordinator = new TestCoordinator();
  new ConsumerClient(coordinator, 'new').beat(TOPICS);
  const { protocols } = new ClassicClient(coordinator);
  const join = (memberId = '') => coordinator.join({ memberId, instanceId: 'i', protocols }).result;
  const [replaced, successor] = [join(), join()];
  assert.is(join(replaced?.memberId)?.error, 'FENCED_INSTANCE_ID');
  assert.is(join(successor?.memberId)?.error, 'NONE');
});

test.run();
