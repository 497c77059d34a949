import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  decodeAssignment,
  decodeSubscription,
  encodeAssignment,
  encodeSubscription,
} from '../../../src/groups/client/protocol.ts';
import { consumerAssignment, consumerSubscription } from '../../../src/groups/protocol/consumer-protocol.ts';
import { readVectors } from '../core/assignors/rebalances.ts';

const JAVA = 'kafka-clients-4.4.0.json';
const KAFKAJS = 'kafkajs-2.2.4.json';
const OWNED = new Map([
  ['orders', [1, 3]],
  ['payments', [0]],
]);

const bytesOf = (base64: string) => Buffer.from(base64, 'base64');

for (const file of [JAVA, KAFKAJS]) {
  const { rebalances } = readVectors(file);

  test(`subscriptions are written as in ${file}`, () => {
    for (const { assignor, group, members } of rebalances) {
      for (const member of members) {
        const metadata = bytesOf(member.metadata);
        const { topics, owned, generation } = decodeSubscription(assignor, { ...member, metadata });
        const keepsOwned = assignor === 'cooperative-sticky';
        const rack = consumerSubscription.decode(metadata).rackId;
        const written = encodeSubscription(assignor, { topics, owned, generation, keepsOwned, rack });
        assert.equal(written.toString('base64'), member.metadata, `${group}, ${assignor}, ${member.id}`);
      }
    }
  });

  test(`assignments are written as in ${file}`, () => {
    for (const { assignor, assignments } of rebalances)
      for (const assignment of Object.values(assignments))
        assert.is(
          encodeAssignment(assignor, decodeAssignment(bytesOf(assignment))).toString('base64'),
          assignment,
        );
  });
}

test('every version of the protocol is read and written', () => {
  const { versions } = readVectors(JAVA);
  assert.equal(
    versions.map(({ version }) => version),
    [0, 1, 2, 3],
  );
  for (const { version, subscription, assignment } of versions) {
    const member = { id: 'm1', instanceId: 'i1', metadata: bytesOf(subscription) };
    assert.equal(decodeSubscription('cooperative-sticky', member), {
      memberId: 'm1',
      instanceId: 'i1',
      topics: ['orders', 'payments'],
      owned: version === 0 ? new Map() : OWNED,
      generation: 7,
    });
    const message = consumerSubscription.decode(member.metadata);
    assert.is(consumerSubscription.encode(message, version).toString('base64'), subscription);
    assert.equal(decodeAssignment(bytesOf(assignment)), new Map([...OWNED, ['orders', [3, 1]]]));
    const assigned = consumerAssignment.decode(bytesOf(assignment));
    assert.is(consumerAssignment.encode(assigned, version).toString('base64'), assignment);
  }
});

test('a member tells sticky what it had, although it gave that up before it joined', () => {
  const subscription = { topics: ['orders'], owned: OWNED, generation: 7, keepsOwned: false, rack: null };
  const tell = (assignor: string) => {
    const metadata = encodeSubscription(assignor, subscription);
    return decodeSubscription(assignor, { id: 'm1', instanceId: null, metadata });
  };
  assert.equal(tell('sticky').owned, OWNED);
  for (const assignor of ['range', 'cooperative-sticky', 'RoundRobinAssigner'])
    assert.equal(tell(assignor).owned, new Map(), assignor);
});

test('user data of sticky may lack the generation, and is ignored if it cannot be read', () => {
  const ownedIn = (userData: Uint8Array) => {
    const metadata = consumerSubscription.encode({ topics: ['orders'], userData });
    const { owned, generation } = decodeSubscription('sticky', { id: 'm1', instanceId: null, metadata });
    return { owned, generation };
  };
  const metadata = encodeSubscription('sticky', {
    topics: ['orders'],
    owned: OWNED,
    generation: 7,
    keepsOwned: false,
    rack: null,
  });
  const userData = consumerSubscription.decode(metadata).userData ?? Buffer.alloc(0);
  assert.equal(ownedIn(userData), { owned: OWNED, generation: 7 });
  assert.equal(ownedIn(userData.subarray(0, -4)), { owned: OWNED, generation: -1 });
  assert.equal(ownedIn(userData.subarray(0, -5)), { owned: new Map(), generation: -1 });
});

test('a member that the leader left out is assigned nothing', () => {
  assert.is(decodeAssignment(new Uint8Array(0)).size, 0);
});

test('an assignment that lists a topic twice has the partitions of both places', () => {
  const assignedPartitions = [0, 2].map((partition) => ({ topic: 'orders', partitions: [partition] }));
  const assignment = consumerAssignment.encode({ assignedPartitions });
  assert.equal(decodeAssignment(assignment), new Map([['orders', [0, 2]]]));
});

test.run();
