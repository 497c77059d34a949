import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Command } from '../../../../src/engine/core/metadata/commands.ts';
import { TestCluster } from './fixtures.ts';

function cluster(): TestCluster {
  const made = new TestCluster(4);
  made.createTopic();
  return made;
}

test('a leader can shrink and expand the ISR, which keeps the order of the replicas', () => {
  const made = cluster();
  const result = made.run(made.proposal([1])) as object;
  assert.equal(made.partitionState(), [1, [1]]);
  assert.equal(result, made.partition());
  assert.is(made.partition().partitionEpoch, 1);
  assert.is(made.partition().epoch, 0, 'the leader stays in its epoch');
  made.run(made.proposal([3, 1]));
  assert.equal(made.partitionState(), [1, [1, 3]]);
});

test('proposing the present ISR writes no records', () => {
  const made = cluster();
  assert.equal(made.recordsOf(made.proposal([3, 2, 1])), []);
});

test('a proposal with older epochs is rejected', () => {
  const made = cluster();
  made.fence(1);
  made.run(made.proposal([2]));
  made.rejects(made.proposal([2, 3], { leaderEpoch: 0 }), 'FENCED_LEADER_EPOCH');
  made.rejects(made.proposal([2, 3], { partitionEpoch: 1 }), 'INVALID_UPDATE_VERSION');
  made.rejects(made.proposal([2, 3], { epoch: 0 }), 'STALE_BROKER_EPOCH');
});

test('a proposal with newer epochs is rejected, because another controller must know them', () => {
  const made = cluster();
  made.rejects(made.proposal([1], { leaderEpoch: 1 }), 'NOT_CONTROLLER');
  made.rejects(made.proposal([1], { partitionEpoch: 1 }), 'NOT_CONTROLLER');
});

test('only the leader can propose an ISR, for an existing partition and with valid members', () => {
  const made = cluster();
  const other = { broker: 2, epoch: made.epochOf(2) };
  made.rejects(made.proposal([1], other), 'INVALID_ARGUMENT', /Broker 2 does not lead/);
  made.rejects(made.proposal([1], { partition: 7 }), 'UNKNOWN_TOPIC_OR_PARTITION', /id 7/);
  made.rejects(made.proposal([1], { leaderEpoch: undefined }), 'INVALID_ARGUMENT');
  made.rejects(made.proposal([1], { partitionEpoch: undefined }), 'INVALID_ARGUMENT');
  for (const isr of [[], [2, 3], [1, 4], [1, 2, 2]]) {
    made.rejects(made.proposal(isr), 'INVALID_ARGUMENT', /must contain its leader 1/);
  }
});

test('a broker that is fenced, shutting down, dead or restarted cannot join the ISR', () => {
  const made = cluster();
  made.run(made.proposal([1]));
  made.world.dead.add(2);
  made.rejects(made.proposal([1, 2]), 'INELIGIBLE_REPLICA');
  made.fence(2);
  made.rejects(made.proposal([1, 2]), 'INELIGIBLE_REPLICA');
  made.run({ type: 'shut-down-broker', broker: 3, epoch: made.epochOf(3) });
  made.rejects(made.proposal([1, 3]), 'INELIGIBLE_REPLICA');
  const epoch = made.epochOf(2);
  made.register(2);
  made.unfence(2);
  const isr = [1, 2].map((broker) => ({ broker, epoch: broker === 2 ? epoch : made.epochOf(broker) }));
  made.rejects(made.proposal([1], { isr }), 'INELIGIBLE_REPLICA');
  made.run(made.proposal([1, 2]));
});

test('a leader that is shutting down can still change the ISR', () => {
  const made = cluster();
  made.run(made.proposal([1]));
  made.run({ type: 'shut-down-broker', broker: 1, epoch: made.epochOf(1) });
  made.run(made.proposal([1, 2]));
  assert.equal(made.partitionState(), [1, [1, 2]]);
});

function election(part: object = {}): Command {
  return { type: 'elect-leader', topic: 't', partition: 0, ...part } as Command;
}

test('the preferred leader can be elected once it is in sync', () => {
  const made = cluster();
  made.fence(1);
  made.unfence(1);
  made.rejects(election(), 'PREFERRED_LEADER_NOT_AVAILABLE');
  made.run(made.proposal([1, 2, 3]));
  made.world.closedLogs.add('1 0');
  made.rejects(election(), 'PREFERRED_LEADER_NOT_AVAILABLE');
  made.world.closedLogs.clear();
  assert.equal(made.run(election()), { leader: 1 });
  assert.equal(made.partitionState(), [1, [1, 2, 3]]);
  assert.is(made.partition().epoch, 2);
  made.rejects(election(), 'ELECTION_NOT_NEEDED');
});

test('an election for an unknown partition is rejected', () => {
  const made = cluster();
  made.rejects(election({ topic: 'u' }), 'UNKNOWN_TOPIC_OR_PARTITION', /no topic 'u'/);
  for (const partition of [1, -1, 0.5]) {
    made.rejects(election({ partition }), 'UNKNOWN_TOPIC_OR_PARTITION', /partitions 0 to 0/);
  }
});

test('balancing gives partitions back to preferred leaders that are in sync', () => {
  const made = new TestCluster(3);
  made.createTopic('t', [
    [1, 2],
    [1, 3],
    [2, 3],
  ]);
  made.fence(1);
  made.unfence(1);
  assert.equal(made.recordsOf({ type: 'balance-leaders' }), []);
  made.run(made.proposal([1, 2]));
  assert.equal(made.run({ type: 'balance-leaders' }), { moved: [0] });
  assert.equal(made.partitionState('t', 0), [1, [1, 2]]);
  assert.equal(made.partitionState('t', 1), [3, [3]]);
});

test.run();
