import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  ProposalError,
  type Voter,
  type VoterStore,
} from '../../../../src/engine/coordinator/metadata/voter.ts';
import { defaultRaftOptions, type Persist } from '../../../../src/engine/core/raft/index.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';
import { openStore, settled, TestMachine, TestQuorum } from './quorum-fixtures.ts';

/** An election takes one to two timeouts, and may have to be repeated. */
const ELECTION_MS = 3 * defaultRaftOptions.electionTimeoutMs;

async function rejectionOf(outcome: Promise<unknown>): Promise<ProposalError> {
  try {
    await outcome;
  } catch (error) {
    if (error instanceof ProposalError) return error;
    throw error;
  }
  throw new Error('it was not rejected');
}

test('three voters elect a leader, and all apply the proposals in order', async () => {
  const { quorum, clock, propose, texts, leaderId } = bound(await new TestQuorum(3).startAll());
  assert.ok(leaderId() !== undefined);
  const places = Promise.all(['a', 'b', 'c'].map(propose));
  await clock.advance(100);
  await places;
  await clock.advance(500);
  for (const id of [1, 2, 3]) assert.equal(texts(id), ['a', 'b', 'c'], `voter ${id}`);
  await quorum.close();
});

test('a single voter leads at once, without an election timeout', async () => {
  const test = new TestQuorum(1);
  await test.start(test.member(1));
  test.quorum.elect();
  for (let iteration = 0; iteration < 10; iteration++) await settled();
  assert.is(test.leaderId, 1);
  assert.is(test.clock.nowMs(), 0);
  await test.propose('a');
  assert.equal(test.texts(1), ['a']);
  await test.quorum.close();
});

test('a request that waits for a leader is sent when one is elected, before any timer fires', async () => {
  const test = new TestQuorum(1);
  await test.start(test.member(1));
  const proposed = test.propose('a');
  await settled();
  test.quorum.elect();
  await proposed;
  assert.equal(test.texts(1), ['a']);
  await test.quorum.close();
});

test('a request that waits for a leader is rejected at its timeout, or when the quorum closes', async () => {
  const test = new TestQuorum(3);
  await test.start(test.member(1));
  const [short, long] = [100, 60_000].map((timeoutMs) => rejectionOf(test.propose('a', timeoutMs)));
  await test.clock.advance(100);
  assert.is((await short).reason, 'TIMED_OUT');
  await test.quorum.close();
  assert.is((await long).reason, 'SHUTTING_DOWN');
});

test('when the leader dies another one leads within 100 ms, with everything committed', async () => {
  const test = await new TestQuorum(3).startAll();
  const proposed = test.propose('before');
  await test.clock.advance(50);
  await proposed;
  const dead = test.leaderId as number;
  const diedAtMs = test.clock.nowMs();
  test.quorum.kill(dead);
  const next = test.propose('after');
  await test.clock.advance(100);
  await next;
  assert.ok(test.clock.nowMs() - diedAtMs <= 100);
  assert.is.not(test.leaderId, dead);
  assert.equal(test.texts(test.leaderId as number), ['before', 'after']);
  await test.quorum.close();
});

test('when a leader transfers leadership, the proposal that is under way is committed', async () => {
  const test = await new TestQuorum(5).startAll();
  const first = test.leaderId as number;
  // Only one other voter has everything when the handover begins.
  const others = [1, 2, 3, 4, 5].filter((id) => id !== first);
  test.isLinked = (from, to) => ![from, to].some((id) => others.slice(1).includes(id));
  const before = test.propose('before');
  await test.clock.advance(1_000);
  test.isLinked = () => true;
  const handedOver = test.quorum.transferLeadership(first, ELECTION_MS);
  await test.clock.advance(ELECTION_MS);
  await Promise.all([before, handedOver]);
  assert.is.not(test.leaderId, first);
  assert.equal(test.texts(test.leaderId as number), ['before']);
  await test.quorum.close();
});

test('with two of three voters dead a proposal times out, and the next one succeeds once a voter is back', async () => {
  const test = await new TestQuorum(3).startAll();
  const [first, second] = [1, 2, 3].filter((id) => id !== test.leaderId);
  test.quorum.kill(first);
  test.quorum.kill(second);
  const rejected = rejectionOf(test.propose('lost?', 1_000));
  await test.clock.advance(1_500);
  assert.is((await rejected).reason.replace('LEADERSHIP_LOST', 'TIMED_OUT'), 'TIMED_OUT');
  await test.start(test.member(first));
  const proposed = test.propose('back');
  await test.clock.advance(ELECTION_MS);
  await proposed;
  const texts = test.texts(first);
  assert.is(texts.at(-1), 'back');
  await test.quorum.close();
});

test('no election follows when the thread was blocked for five seconds', async () => {
  const test = await new TestQuorum(3).startAll();
  const leader = test.quorum.leader?.voter;
  const term = leader?.node.term;
  test.clock.stall(5_000);
  await test.clock.advance(1_000);
  assert.is(test.quorum.leader?.voter, leader);
  assert.is(leader?.node.term, term);
  await test.quorum.close();
});

test('a blocked thread never costs the leader its leadership', async () => {
  const { electionTimeoutMs } = defaultRaftOptions;
  for (let share = 0; share <= 2; share += 0.05) {
    const test = await new TestQuorum(3).startAll();
    const leader = test.quorum.leader?.voter as Voter;
    const { term } = leader.node;
    // Just before the next heartbeat would have arrived.
    await test.clock.advance(leader.dueMs - test.clock.nowMs() - 1);
    test.clock.stall(share * electionTimeoutMs);
    await test.clock.advance(2 * electionTimeoutMs);
    assert.is(test.quorum.leader?.voter, leader, `after ${share} timeouts`);
    assert.is(leader.node.term, term, `after ${share} timeouts`);
    await test.quorum.close();
  }
});

test('messages that arrive after a block, before the timer fires, cause no election', async () => {
  const test = await new TestQuorum(3).startAll();
  const leader = test.quorum.leader?.voter as Voter;
  const { term } = leader.node;
  test.clock.stall(5_000);
  for (const id of [1, 2, 3]) test.quorum.voter(id)?.handle({ kind: 'tick' });
  await settled();
  await test.clock.advance(5_000);
  assert.is(test.quorum.leader?.voter, leader);
  assert.is(leader.node.term, term);
  await test.quorum.close();
});

/** Voters with slow disks. */
async function withSlowDisks(delayMs: () => number): Promise<TestQuorum> {
  const test = new TestQuorum(3);
  for (const id of [1, 2, 3]) {
    const member = test.member(id);
    const store = await openStore(new MemoryDisk(), member);
    const persist = async (given: Persist): Promise<void> => {
      await store.persist(given);
      await new Promise<void>((resolve) => test.clock.schedule(delayMs(), resolve));
    };
    const slow: VoterStore = {
      state: store.state,
      persist,
      close: () => store.close(),
      release: () => store.release(),
    };
    test.startWith(member, slow);
  }
  test.quorum.elect();
  await test.clock.advance(5_000);
  return test;
}

test('syncs that take hundreds of milliseconds are slow, but cause no election', async () => {
  for (const delayMs of [50, 150, 400]) {
    const test = await withSlowDisks(() => delayMs);
    const leader = test.quorum.leader?.voter as Voter;
    const { term } = leader.node;
    for (let n = 0; n < 10; n++) {
      const proposed = test.propose(`entry ${n}`);
      await test.clock.advance(3 * delayMs);
      await proposed;
    }
    assert.is(leader.node.term, term);
    assert.is(test.quorum.leader?.voter, leader);
    await Promise.all([test.quorum.close(), test.clock.advance(5_000)]);
  }
});

test('voters elect a leader and keep it, even if each write takes longer than the election timeout', async () => {
  const test = await withSlowDisks(() => 3_000);
  await test.clock.advance(60_000);
  const leader = test.quorum.leader?.voter as Voter;
  const { term } = leader.node;
  const proposed = leader.propose(Buffer.from('slow'));
  await Promise.all([proposed, test.clock.advance(30_000)]);
  assert.equal([leader.isLeader, leader.node.term], [true, term]);
  await Promise.all([test.quorum.close(), test.clock.advance(30_000)]);
});

test('a leader that is isolated steps down even while its disk is always busy', async () => {
  let delayMs = 0;
  const test = await withSlowDisks(() => delayMs);
  const leader = test.quorum.leader?.voter as Voter;
  delayMs = 10;
  test.isLinked = (from, to) => from !== leader.self.id && to !== leader.self.id;
  const isolatedAtMs = test.clock.nowMs();
  while (leader.isLeader && test.clock.nowMs() - isolatedAtMs < 10_000) {
    leader.propose(Buffer.from('more')).catch(() => undefined);
    await test.clock.advance(4);
  }
  assert.ok(test.clock.nowMs() - isolatedAtMs < 3_000, `${test.clock.nowMs() - isolatedAtMs} ms`);
  await Promise.all([test.quorum.close(), test.clock.advance(5_000)]);
});

test('close waits for every voter, even if one fails, and no voter can start afterwards', async () => {
  const test = new TestQuorum(3);
  const disks = [1, 2, 3].map((seed) => new FaultyDisk({ seed }));
  for (const [n, disk] of disks.entries()) test.disks.set(n + 1, disk);
  await test.startAll();
  // The voters have a new end to record when they close.
  await test.propose('last');
  disks[0].fail({ kind: 'any', nth: 1, code: 'EIO', always: true });
  for (const disk of disks) disk.holdSyncs();
  let isClosed = false;
  const closed = test.quorum.close().then(
    () => 'closed',
    (error: unknown) => String(error),
  );
  void closed.then(() => {
    isClosed = true;
  });
  await settled();
  await settled();
  assert.not(isClosed, 'the others are still at work');
  for (const disk of disks) disk.releaseSyncs();
  await test.clock.advance(1_000);
  assert.match(await closed, /EIO/);
  let isReleased = false;
  const store: VoterStore = {
    state: { hardState: undefined, snapshot: undefined, entries: [], events: [] },
    persist: async () => undefined,
    close: async () => undefined,
    release: () => {
      isReleased = true;
    },
  };
  const begin = (): void => test.quorum.start({ member: test.member(1), store, machine: new TestMachine() });
  assert.throws(begin, /the quorum is closed/);
  assert.ok(isReleased);
});

test('a leader that reaches no voter steps down, and rejoins without a new election', async () => {
  const test = await new TestQuorum(3).startAll();
  const old = test.leaderId as number;
  test.isLinked = (from, to) => from !== old && to !== old;
  await test.clock.advance(ELECTION_MS);
  const next = test.leaderId as number;
  assert.is.not(next, old);
  assert.not(test.quorum.voter(old)?.isLeader, 'the isolated leader has stepped down');
  const { term } = test.quorum.voter(next)?.node ?? { term: -1 };
  test.isLinked = () => true;
  await test.clock.advance(2_000);
  assert.is(test.leaderId, next);
  assert.is(test.quorum.voter(next)?.node.term, term);
  await test.quorum.close();
});

test('a voter restarts with its persisted state after a crash that loses unsynced writes', async () => {
  const test = new TestQuorum(3);
  const disks = [1, 2, 3].map((id) => {
    const disk = new FaultyDisk({ seed: id });
    test.disks.set(id, disk);
    return disk;
  });
  await test.startAll();
  for (let n = 0; n < 30; n++) {
    const proposed = test.propose(`entry ${n}`);
    await test.clock.advance(50);
    await proposed;
  }
  for (const id of [1, 2, 3]) test.quorum.kill(id);
  for (const [n, disk] of disks.entries()) test.disks.set(n + 1, disk.crash());
  for (const id of [1, 2, 3]) await test.start(test.member(id));
  const proposed = test.propose('again');
  await test.clock.advance(ELECTION_MS);
  await proposed;
  const expected = [...Array.from({ length: 30 }, (_, n) => `entry ${n}`), 'again'];
  assert.equal(test.texts(test.leaderId as number), expected);
  await test.quorum.close();
});

test('a voter whose disk rejects a write ends and reports it, and the others go on', async () => {
  const test = new TestQuorum(3);
  const disk = new FaultyDisk();
  test.disks.set(2, disk);
  await test.startAll();
  disk.fail({ kind: 'write', nth: 1, code: 'EIO', always: true });
  const proposed = test.propose('a');
  await test.clock.advance(1_000);
  await proposed.catch(() => undefined);
  const again = test.propose('b');
  await test.clock.advance(1_000);
  await again;
  assert.equal(
    test.failures.map(({ id }) => id),
    [2],
  );
  assert.match(String(test.failures[0].cause), /EIO/);
  assert.equal(
    test.quorum.members.map(({ id }) => id),
    [1, 3],
  );
  assert.is(test.texts(1).at(-1), 'b');
  await test.quorum.close();
});

test('a voter with a new directory has no vote until it is added, and gets a snapshot if the log is compacted', async () => {
  const test = await new TestQuorum(3).startAll();
  const lost = [1, 2, 3].find((id) => id !== test.leaderId) as number;
  test.quorum.kill(lost);
  test.disks.delete(lost);
  const fresh = test.member(lost, 2);
  await test.start(fresh);
  const proposed = test.propose('without it');
  await test.clock.advance(1_000);
  await proposed;
  assert.equal(test.texts(lost), [], 'a directory without a vote gets no entries');
  const removed = test.quorum.request(5_000, (leader) => leader.removeVoter(test.member(lost)));
  await test.clock.advance(1_000);
  await removed;
  const added = test.quorum.request(5_000, (leader) => leader.addVoter(fresh));
  await test.clock.advance(2_000);
  await added;
  assert.equal(test.texts(lost), ['without it']);
  assert.ok(test.quorum.voter(lost)?.node.isVoter);
  await test.quorum.close();
});

test('a leader steps down when its only other voter is known to be dead', async () => {
  const test = await new TestQuorum(3).startAll();
  const leader = test.leaderId as number;
  const [dead, leaving] = [1, 2, 3].filter((id) => id !== leader);
  void test.quorum.kill(dead);
  const removed = rejectionOf(test.quorum.request(1_500, (voter) => voter.removeVoter(test.member(leaving))));
  await test.clock.advance(2_000);
  assert.ok((await removed).isUnknown);
  assert.is(test.leaderId, undefined);
  await test.start(test.member(dead));
  await test.clock.advance(ELECTION_MS);
  assert.ok(test.leaderId !== undefined);
  await test.quorum.close();
});

test('the voters are known even without a leader', async () => {
  const test = await new TestQuorum(3).startAll();
  await test.start(test.member(4));
  const ids = (): number[] => test.quorum.configuration.voters.map(({ id }) => id);
  assert.equal(ids(), [1, 2, 3]);
  for (const id of [1, 2, 3]) if (id !== 3) void test.quorum.kill(id);
  await test.clock.advance(10_000);
  assert.is(test.leaderId, undefined);
  assert.equal(ids(), [1, 2, 3], 'neither those that run, nor one that only listens');
  await test.quorum.close();
});

/** The functions of a fixture, bound to it, so that tests can destructure them. */
function bound(test: TestQuorum) {
  return {
    quorum: test.quorum,
    clock: test.clock,
    propose: (text: string) => test.propose(text),
    texts: (id: number) => test.texts(id),
    leaderId: () => test.leaderId,
  };
}

test('a voter that does not lead has no leadership to transfer', async () => {
  const test = await new TestQuorum(3).startAll();
  const first = test.leaderId as number;
  await test.quorum.transferLeadership((first % 3) + 1, ELECTION_MS);
  await test.clock.advance(ELECTION_MS);
  assert.is(test.leaderId, first);
  await test.quorum.close();
});

test.run();
