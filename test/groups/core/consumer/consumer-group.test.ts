import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { GroupTopics } from '../../../../src/groups/core/consumer/target.ts';
import { Dice } from '../../../sim/dice.ts';
import { isQuick } from '../../../tools/quick.ts';
import { GROUP, TestCoordinator } from '../group-fixtures.ts';
import { CONSUMER_SESSION_MS, ConsumerClient, idOf, topicsOf } from './consumer-client.ts';

const TOPICS = topicsOf({ t: 6, u: 3, 'logs.a': 2, 'logs.b': 1 });

/** Heartbeats of all until nothing changes any more. Returns how many rounds that took. */
function settle(clients: readonly ConsumerClient[], topics = TOPICS): number {
  for (let round = 1; ; round++) {
    const results = clients.map((client) => client.beat(topics));
    if (results.every((result) => result?.error === 'NONE' && result.assigned === undefined)) return round;
    assert.ok(round < 20, 'the group does not settle');
  }
}

function sizes(clients: readonly ConsumerClient[]): number[] {
  return clients.map(({ owned }) => owned.size).sort();
}

test('the first member gets all partitions with the first response', () => {
  const client = new ConsumerClient(new TestCoordinator(), 'a');
  const result = client.beat(TOPICS);
  assert.is(result?.epoch, 1);
  assert.is(client.owned.size, 6);
});

test('a partition goes to its next member once the one before has given it up', () => {
  const coordinator = new TestCoordinator();
  const [a, b] = ['a', 'b'].map((id) => new ConsumerClient(coordinator, id));
  a.beat(TOPICS);
  b.beat(TOPICS);
  assert.is(b.owned.size, 0, 'all are taken');
  const [usual, soon] = [a, b].map(({ id }) =>
    coordinator.shard.heartbeatIntervalMs(GROUP, id, coordinator.nowMs),
  );
  assert.ok(soon < usual, 'it asks again soon');
  const kept = new Set(a.owned);
  a.beat(TOPICS);
  assert.is(a.owned.size, 3);
  b.beat(TOPICS);
  assert.is(b.owned.size, 0, 'the other has not said yet that it has given them up');
  a.beat(TOPICS);
  b.beat(TOPICS);
  assert.equal(sizes([a, b]), [3, 3]);
  assert.ok([...a.owned].every((each) => kept.has(each)));
  assert.is(coordinator.shard.consumerGroups.get(GROUP)?.state, 'stable');
});

test('members choose the assignor range, and one that does not exist is rejected', () => {
  const coordinator = new TestCoordinator();
  const clients = ['a', 'b'].map(
    (id) => new ConsumerClient(coordinator, id, { topics: ['t', 'u'], assignor: 'range' }),
  );
  settle(clients);
  const first = [0, 1, 2].map((n) => `${idOf('t')}:${n}`).concat([`${idOf('u')}:0`, `${idOf('u')}:1`]);
  assert.equal([...clients[0].owned].sort(), first);
  const other = new ConsumerClient(coordinator, 'c', { topics: ['t'], assignor: 'none' });
  assert.is(other.beat(TOPICS)?.error, 'UNSUPPORTED_ASSIGNOR');
});

test('a pattern matches whole names, and finds topics that are created later', () => {
  const coordinator = new TestCoordinator();
  const client = new ConsumerClient(coordinator, 'a', { pattern: 'logs\\..' });
  client.beat(TOPICS);
  assert.is(client.owned.size, 3);
  coordinator.advance(1_000);
  settle([client], topicsOf({ 'logs.a': 2, 'logs.b': 1, 'logs.c': 4, 'logs.ab': 1, 'my.logs.a': 1 }));
  assert.is(client.owned.size, 7);
  new ConsumerClient(coordinator, 'by name').beat(TOPICS);
  const isSubscribed = (topic: string) => coordinator.shard.consumerGroups.get(GROUP)?.subscribesTo(topic);
  assert.equal(['t', 'logs.z', 'u'].map(isSubscribed), [true, true, false]);
  const other = new ConsumerClient(coordinator, 'b', { pattern: '(' });
  assert.is(other.beat(TOPICS)?.error, 'INVALID_REGULAR_EXPRESSION');
});

test('a pattern finds no topics that the member may not know, also after a failover', () => {
  const coordinator = new TestCoordinator({ consumerAssignmentMs: 100 });
  const [client, other] = ['a', 'b'].map(
    (id) => new ConsumerClient(coordinator, id, { pattern: 'logs\\..' }),
  );
  const beat = (topics: GroupTopics): void => {
    client.beat(topics, { changes: { mayDescribe: (topic) => topic === 'logs.a' } });
    assert.ok([...client.owned].every((each) => each.startsWith(idOf('logs.a'))));
  };
  const before = topicsOf({ 'logs.a': 2, 'logs.b': 2 });
  for (let round = 0; round < 5; round++) {
    coordinator.advance(100);
    other.beat(before);
    beat(before);
  }
  assert.is(client.owned.size, 2);
  const { epoch } = client;
  coordinator.failOver();
  for (let round = 0; round < 5; round++) {
    coordinator.advance(1_000);
    other.beat(before);
    beat(before);
  }
  assert.is(coordinator.shard.consumerGroups.get(GROUP)?.epoch, epoch, 'nothing has changed');
  coordinator.failOver();
  // The other member comes first, when the new coordinator does not know yet what this one may see.
  const after = topicsOf({ 'logs.a': 2, 'logs.b': 2, 'logs.c': 8 });
  for (let round = 0; round < 5; round++) {
    coordinator.advance(1_000);
    other.beat(after);
    beat(after);
  }
  assert.is(other.owned.size, 10);
});

test('epochs that are not the present one are rejected, unless a response was lost', () => {
  const coordinator = new TestCoordinator();
  const [a, b] = ['a', 'b'].map((id) => new ConsumerClient(coordinator, id));
  settle([a, b]);
  const { epoch } = a;
  const errorAt = (changes: object) =>
    new ConsumerClient(coordinator, 'a').beat(TOPICS, { changes: { owned: undefined, ...changes } })?.error;
  assert.is(errorAt({ epoch: epoch + 1 }), 'FENCED_MEMBER_EPOCH');
  assert.is(errorAt({ epoch: epoch + 1, owned: new Map() }), 'FENCED_MEMBER_EPOCH');
  assert.is(errorAt({ epoch: epoch - 1 }), 'FENCED_MEMBER_EPOCH');
  assert.is(errorAt({ epoch, memberId: 'x' }), 'UNKNOWN_MEMBER_ID');
  const c = new ConsumerClient(coordinator, 'c');
  c.beat(TOPICS);
  a.beat(TOPICS, { isLost: true });
  assert.is(a.beat(TOPICS)?.error, 'NONE');
  settle([a, b, c]);
  assert.equal(sizes([a, b, c]), [2, 2, 2]);
});

test('members may commit with an older epoch what they have had since then', () => {
  const coordinator = new TestCoordinator();
  const [a, b] = ['a', 'b'].map((id) => new ConsumerClient(coordinator, id));
  a.beat(TOPICS);
  settle([a, b]);
  const own = Number([...a.owned][0].split(':')[1]);
  const lost = [0, 1, 2, 3, 4, 5].find((each) => !a.owned.has(`${idOf('t')}:${each}`)) as number;
  const commit = (epoch: number, partition: number, id = 'a') =>
    coordinator.commit(7, id, epoch, partition).result;
  assert.is(commit(a.epoch, own), 'NONE');
  assert.is(commit(a.epoch - 1, own), 'NONE');
  assert.is(commit(a.epoch - 1, lost), 'STALE_MEMBER_EPOCH');
  assert.is(commit(a.epoch + 1, own), 'STALE_MEMBER_EPOCH');
  assert.is(commit(a.epoch, own, 'x'), 'UNKNOWN_MEMBER_ID');
  const group = coordinator.shard.consumerGroups.get(GROUP);
  assert.is(group?.fetchError('a', a.epoch - 1), 'STALE_MEMBER_EPOCH');
  assert.is(group?.fetchError(null, -1), 'NONE');
});

test('a static member that returns has its partitions again, and the others are not affected', () => {
  const coordinator = new TestCoordinator();
  const first = new ConsumerClient(coordinator, 'a', { topics: ['t'], instanceId: 'i' });
  const other = new ConsumerClient(coordinator, 'b');
  settle([first, other]);
  const next = new ConsumerClient(coordinator, 'c', { topics: ['t'], instanceId: 'i' });
  assert.is(next.beat(TOPICS)?.error, 'UNRELEASED_INSTANCE_ID');
  first.beat(TOPICS, { changes: { epoch: -2 } });
  const { epoch } = other;
  assert.is(other.beat(TOPICS)?.assigned, undefined);
  next.beat(TOPICS);
  assert.equal(next.owned, first.owned);
  assert.is(other.beat(TOPICS)?.epoch, epoch);
  assert.is(
    new ConsumerClient(coordinator, 'a', { instanceId: 'i' }).beat(TOPICS, { changes: { epoch } })?.error,
    'FENCED_INSTANCE_ID',
  );
});

test('silent members lose their partitions, and so do members that do not give theirs up', () => {
  const coordinator = new TestCoordinator();
  const [a, b] = ['a', 'b'].map((id) => new ConsumerClient(coordinator, id));
  settle([a, b]);
  coordinator.advance(CONSUMER_SESSION_MS - 1_000);
  a.beat(TOPICS);
  coordinator.advance(1_000);
  settle([a]);
  assert.is(a.owned.size, 6);
  const c = new ConsumerClient(coordinator, 'c');
  for (let ms = 0; ms <= 61_000; ms += 1_000) {
    // It hears that it has to give up partitions, and does not.
    a.beat(TOPICS, { isLost: true, changes: { owned: undefined, epoch: a.epoch } });
    c.beat(TOPICS);
    coordinator.advance(1_000);
  }
  settle([c]);
  assert.is(c.owned.size, 6);
  assert.is(a.beat(TOPICS)?.error, 'UNKNOWN_MEMBER_ID');
});

test('a group with members cannot be deleted, and an empty one is gone for the next coordinator too', () => {
  const coordinator = new TestCoordinator();
  const client = new ConsumerClient(coordinator, 'a');
  client.beat(TOPICS);
  assert.is(coordinator.delete().result, 'NON_EMPTY_GROUP');
  client.beat(TOPICS, { changes: { epoch: -1 } });
  assert.is(coordinator.shard.consumerGroups.get(GROUP)?.state, 'empty');
  assert.is(coordinator.delete().result, 'NONE');
  coordinator.failOver();
  assert.equal(coordinator.shard.ids(), []);
});

test('a hundred members share a thousand partitions, and those that stay are not interrupted', () => {
  const topics = topicsOf({ t: 1_000 });
  const coordinator = new TestCoordinator();
  const clients = Array.from({ length: 100 }, (_, n) => new ConsumerClient(coordinator, `member ${n}`));
  settle(clients, topics);
  assert.equal(new Set(sizes(clients)), new Set([10]));
  const before = clients.map(({ owned }) => new Set(owned));
  clients[0].beat(topics, { changes: { epoch: -1 } });
  const rounds = settle(clients.slice(1), topics);
  assert.ok(rounds <= 3, `${rounds} rounds`);
  clients.slice(1).forEach(({ owned }, n) => {
    assert.ok([...before[n + 1]].every((each) => owned.has(each)));
  });
});

/** What a seed does to a group: each step is one event, and after each no partition may have two members. */
function simulate(seed: number): void {
  const dice = new Dice(seed);
  const coordinator = new TestCoordinator();
  let clients: ConsumerClient[] = [];
  let topics = TOPICS;
  let names = 0;
  const check = (): void => {
    const all = clients.flatMap(({ owned }) => [...owned]);
    assert.is(new Set(all).size, all.length, `seed ${seed}: a partition has two members`);
  };
  for (let step = 0; step < 300; step++) {
    const client = dice.pick(clients);
    const kind = dice.below(20);
    if (client === undefined || (kind === 0 && clients.length < 6)) {
      const subscription = dice.pick([{ topics: ['t'] }, { topics: ['t', 'u'] }, { pattern: 'logs.*|u' }]);
      clients.push(new ConsumerClient(coordinator, `m${++names}`, subscription));
    } else if (kind === 1) {
      client.beat(topics, { changes: { epoch: -1 } });
      clients = clients.filter((each) => each !== client);
    } else if (kind === 2) coordinator.failOver();
    else if (kind === 3) topics = topicsOf({ t: 1 + dice.below(8), u: dice.below(4), 'logs.a': 2 });
    else if (kind === 4) {
      // The write fails, and the client hears of it.
      coordinator.commitsAtOnce = false;
      client.beat(topics);
      while (coordinator.uncommitted > 0) coordinator.settle('COORDINATOR_NOT_AVAILABLE');
      coordinator.commitsAtOnce = true;
    } else client.beat(topics, { isLost: kind === 5 });
    coordinator.advance(dice.below(2) * 500);
    check();
  }
  if (clients.length === 0) return;
  coordinator.advance(1_000);
  for (let round = 0; round < 15; round++) for (const client of clients) client.beat(topics);
  check();
  assert.is(coordinator.shard.consumerGroups.get(GROUP)?.state, 'stable', `seed ${seed}`);
  const owned = clients.flatMap((each) => [...each.owned]);
  const target = clients.flatMap(({ id }) =>
    [...(coordinator.shard.consumerGroups.get(GROUP)?.targetOf(id) ?? [])].flatMap(([topicId, partitions]) =>
      partitions.map((partition) => `${topicId}:${partition}`),
    ),
  );
  assert.equal(owned.sort(), target.sort(), `seed ${seed}: all have what they should have`);
  coordinator.commitsAtOnce = false;
  for (const client of clients) client.beat(topics);
  assert.is(coordinator.uncommitted, 0, `seed ${seed}: a stable group writes nothing`);
}

test('members that join together get their partitions together', () => {
  const coordinator = new TestCoordinator({ consumerAssignmentMs: 100 });
  const clients = ['a', 'b', 'c'].map((id) => new ConsumerClient(coordinator, id));
  for (const client of clients) {
    assert.is(client.beat(TOPICS)?.epoch, 1);
    assert.is(client.owned.size, 0, 'others may follow');
    coordinator.nowMs += 20;
  }
  const heartbeatMs = coordinator.shard.heartbeatIntervalMs(GROUP, 'a', coordinator.nowMs);
  assert.is(heartbeatMs, 80, 'until 100 ms after the last one has joined');
  coordinator.nowMs += heartbeatMs;
  for (const client of clients) client.beat(TOPICS);
  assert.equal(sizes(clients), [2, 2, 2]);
  assert.is(coordinator.shard.consumerGroups.get(GROUP)?.epoch, 2);
});

test('a member that begins alone gets its partitions soon, also if the group was used before', () => {
  const coordinator = new TestCoordinator({ consumerAssignmentMs: 100 });
  for (const id of ['a', 'b']) {
    const client = new ConsumerClient(coordinator, id);
    client.beat(TOPICS);
    const heartbeatMs = coordinator.shard.heartbeatIntervalMs(GROUP, id, coordinator.nowMs);
    assert.is(heartbeatMs, 25);
    coordinator.nowMs += heartbeatMs;
    client.beat(TOPICS);
    assert.is(client.owned.size, 6);
    client.beat(TOPICS, { changes: { epoch: -1 } });
    coordinator.advance(1_000);
  }
});

test('members that keep joining do not keep the others waiting for long', () => {
  const coordinator = new TestCoordinator({ consumerAssignmentMs: 100 });
  const first = new ConsumerClient(coordinator, 'first');
  first.beat(TOPICS);
  for (let n = 0; n < 5; n++) {
    coordinator.nowMs += 50;
    new ConsumerClient(coordinator, `member ${n}`).beat(TOPICS);
  }
  first.beat(TOPICS);
  assert.is(first.owned.size, 0);
  coordinator.nowMs += 50;
  first.beat(TOPICS);
  assert.is(first.owned.size, 1);
});

test('no partition ever has two members, whatever fails, and in the end each has one', () => {
  for (let seed = 1; seed <= (isQuick ? 5 : 30); seed++) simulate(seed);
});

test('offsets expire once their group has been empty for the retention time, also after a failover', () => {
  const retentionMs = 1_000_000;
  const coordinator = new TestCoordinator({ offsetsRetentionMs: retentionMs });
  const client = new ConsumerClient(coordinator, 'a');
  client.beat(TOPICS);
  assert.is(coordinator.commit(1, 'a', client.epoch).result, 'NONE');
  coordinator.nowMs += 2 * retentionMs;
  client.beat(TOPICS, { changes: { epoch: -1 } });
  coordinator.failOver();
  coordinator.nowMs += retentionMs - 1;
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  assert.is(coordinator.committed(), 1);
  coordinator.nowMs += 1;
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  assert.not(coordinator.shard.has(GROUP));
});

test('a member that joins while its group is being deleted keeps its place, also after a failover', () => {
  const coordinator = new TestCoordinator();
  const client = new ConsumerClient(coordinator, 'a');
  client.beat(TOPICS);
  client.beat(TOPICS, { changes: { epoch: -1 } });
  coordinator.commitsAtOnce = false;
  coordinator.delete();
  new ConsumerClient(coordinator, 'b').beat(TOPICS);
  while (coordinator.uncommitted > 0) coordinator.settle();
  for (let n = 0; n < 2; n++) {
    assert.equal([...(coordinator.shard.consumerGroups.get(GROUP)?.members.keys() ?? [])], ['b']);
    coordinator.failOver();
  }
});

test.run();
