import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  nextQuorumChange,
  type VoterCandidate,
  votersFor,
} from '../../../../src/engine/core/metadata/voter-set.ts';
import { isSameMember, type Member } from '../../../../src/engine/core/raft/index.ts';

function member(id: number, incarnation = 1): Member {
  return { id, directoryId: `${id}.${incarnation}` };
}

function broker(id: number, isUp = true, incarnation = 1): VoterCandidate {
  return { ...member(id, incarnation), isUp };
}

/** Voters that are up. */
function members(...ids: number[]): VoterCandidate[] {
  return ids.map((id) => broker(id));
}

test('a quorum has an odd number of voters, at most five, and no more than requested', () => {
  const sizes = [1, 2, 3, 4, 5, 6, 20].map((brokers) => votersFor(brokers));
  assert.equal(sizes, [1, 1, 3, 3, 5, 5, 5]);
  assert.is(votersFor(5, 3), 3);
  assert.is(votersFor(5, 1), 1);
  assert.is(votersFor(2, 3), 1);
});

test('a quorum of the right size does not change, even if voters are down', () => {
  assert.is(nextQuorumChange(members(1, 2, 3), [broker(1), broker(2, false), broker(3)]), undefined);
  assert.is(nextQuorumChange(members(1), [broker(1), broker(2)]), undefined);
});

test('a voter whose directory was lost is removed first, and its broker gets a new one', () => {
  const brokers = [broker(1), broker(2, true, 2), broker(3)];
  assert.equal(nextQuorumChange(members(1, 2, 3), brokers), { remove: member(2) });
  assert.equal(nextQuorumChange(members(1, 3), brokers), { add: member(2, 2) });
});

test('from any start, single changes lead to the right number of voters', () => {
  for (const start of [members(1), members(1, 2, 3), members(4, 5, 6), members(1, 2, 3, 4, 5)]) {
    for (const count of [1, 3, 4, 5, 7]) {
      const brokers = Array.from({ length: count }, (_, n) => broker(n + 1));
      let voters = [...start];
      for (let steps = 0; ; steps++) {
        const change = nextQuorumChange(voters, brokers);
        if (change === undefined) break;
        assert.ok(steps < 20, 'it comes to an end');
        if ('add' in change) voters.push({ ...change.add, isUp: true });
        else voters = voters.filter((voter) => !isSameMember(voter, change.remove));
        assert.ok(voters.length > 0);
      }
      assert.is(voters.length, votersFor(count));
      assert.ok(voters.every((voter) => brokers.some((each) => isSameMember(each, voter))));
    }
  }
});

test('a broker that is down gets no vote, and loses its vote first', () => {
  assert.is(nextQuorumChange(members(1), [broker(1), broker(2, false), broker(3, false)]), undefined);
  const brokers = [broker(1, false), broker(2), broker(3), broker(4)];
  assert.equal(nextQuorumChange(brokers, brokers), { remove: member(1) });
});

test('a voter leaves only if a majority of the others is up', () => {
  const voters = [broker(1), broker(2), broker(3, false)];
  const staying = voters.slice(1);
  assert.equal(nextQuorumChange(voters, staying), { remove: member(3) });
  assert.equal(nextQuorumChange(voters, [...staying, broker(4)]), { add: member(4) });
  assert.is(nextQuorumChange(voters, [...staying, broker(4, false)]), undefined);
});

test.run();
