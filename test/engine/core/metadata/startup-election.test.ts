import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  electAtStart,
  type RecoveredReplica,
  replicaAhead,
} from '../../../../src/engine/core/metadata/startup-election.ts';
import * as fc from '../../../tools/fast-check.ts';

const found = (broker: number, leo: number, lastEpoch = 0, hwm = 0): RecoveredReplica => ({
  broker,
  leo,
  lastEpoch,
  hwm,
});

const before = { leader: 2, isr: [1, 2, 3] };

test('the previous leader leads again if no log is longer', () => {
  const partitionState = electAtStart(before, [found(1, 10), found(2, 10), found(3, 9)]);
  assert.equal(partitionState, { leader: 2, isr: [1, 2, 3] });
});

test('a longer log leads, and a newer epoch counts more than a higher offset', () => {
  assert.is(electAtStart(before, [found(1, 11), found(2, 10), found(3, 9)]).leader, 1);
  assert.is(electAtStart(before, [found(1, 11), found(2, 10), found(3, 5, 1)]).leader, 3);
});

test('a replica that could not be opened leaves the ISR, and another one leads if it did', () => {
  assert.equal(electAtStart(before, [found(1, 10), found(3, 12)]), { leader: 3, isr: [1, 3] });
});

test('a replica that has lost committed records is out of sync and cannot lead', () => {
  assert.equal(electAtStart(before, [found(1, 0), found(2, 0), found(3, 20, 0, 15)]), {
    leader: 3,
    isr: [3],
  });
});

test('records that every replica has lost keep none of them out of the ISR', () => {
  assert.equal(electAtStart(before, [found(1, 5, 0, 9), found(2, 5, 0, 9), found(3, 4, 0, 9)]), {
    leader: 2,
    isr: [1, 2],
  });
});

test('a replica outside the ISR never leads, however long its log is', () => {
  const partitionState = electAtStart({ leader: 1, isr: [1, 2] }, [found(3, 100, 9, 100)]);
  assert.equal(partitionState, { leader: -1, isr: [1, 2] });
});

test('the leader is a member of the ISR, and no member has a longer log', () => {
  const replica = fc.record({
    leo: fc.nat(20),
    lastEpoch: fc.nat(3),
    hwm: fc.nat(20),
    isMember: fc.boolean(),
  });
  fc.assert(
    fc.property(fc.array(replica, { minLength: 1, maxLength: 5 }), fc.nat(4), (replicas, leader) => {
      const all = replicas.map((each, n) => ({ ...each, broker: n + 1 }));
      const isr = all.filter(({ isMember }) => isMember).map(({ broker }) => broker);
      const partitionState = electAtStart({ leader: leader + 1, isr }, all);
      if (isr.length === 0) return assert.is(partitionState.leader, -1);
      assert.ok(partitionState.isr.includes(partitionState.leader));
      const elected = all[partitionState.leader - 1];
      for (const broker of isr) {
        const other = all[broker - 1];
        assert.ok(other.lastEpoch <= elected.lastEpoch);
        assert.ok(other.lastEpoch < elected.lastEpoch || other.leo <= elected.leo);
      }
    }),
  );
});

test('of the replicas that are ahead, one with the most committed batches leads', () => {
  const ahead = (broker: number, leo: number, lastEpoch: number, committed: number): RecoveredReplica => ({
    ...found(broker, leo, lastEpoch),
    committed: { leo: committed, lastEpoch: 0 },
  });
  const elect = (...others: RecoveredReplica[]) =>
    replicaAhead({ leader: 1, isr: [1] }, [found(1, 100), ...others])?.broker;
  assert.is(elect(ahead(2, 1_000, 0, 1_000), ahead(3, 950, 1, 900)), 2);
  assert.is(elect(ahead(2, 1_000, 0, 1_000), ahead(3, 1_200, 0, 900)), 3);
});

test('a replica whose committed batches were all deleted is ahead only if it has higher offsets', () => {
  const emptied = (leo: number): RecoveredReplica => ({
    ...found(2, leo, 4),
    logStart: leo,
    committed: { leo, lastEpoch: 4 },
  });
  const elect = (other: RecoveredReplica) => replicaAhead({ leader: 1, isr: [1] }, [found(1, 7, 3), other]);
  assert.is(elect(emptied(5)), undefined);
  assert.is(elect(emptied(7)), undefined);
  assert.is(elect(emptied(8))?.broker, 2);
});

test.run();
