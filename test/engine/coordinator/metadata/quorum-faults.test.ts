// A quorum whose network or disks fail, on a clock that the tests move.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Voter, VoterStore } from '../../../../src/engine/coordinator/metadata/voter.ts';
import type { Persist, RaftMessage } from '../../../../src/engine/core/raft/index.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { seededRandom } from '../../log/seeded-random.ts';
import { openStore, TestQuorum } from './quorum-fixtures.ts';

test('a voter neither applies nor acknowledges an entry before most voters have persisted it', async () => {
  const quorum = new TestQuorum(3);
  const held: (() => void)[] = [];
  let areHeld = false;
  for (const id of [1, 2, 3]) {
    const member = quorum.member(id);
    const store = await openStore(new MemoryDisk(), member);
    const persist = async (given: Persist): Promise<void> => {
      if (areHeld) await new Promise<void>((resolve) => held.push(resolve));
      await store.persist(given);
    };
    const slow: VoterStore = {
      state: store.state,
      persist,
      close: () => store.close(),
      release: () => store.release(),
    };
    quorum.startWith(member, slow);
  }
  quorum.quorum.elect();
  await quorum.clock.advance(5_000);
  areHeld = true;
  let isAcknowledged = false;
  const proposed = quorum.propose('a').then(() => {
    isAcknowledged = true;
  });
  await quorum.clock.advance(500);
  assert.ok(held.length > 0);
  // One of three voters persists the entry.
  held.shift()?.();
  await quorum.clock.advance(100);
  assert.is(isAcknowledged, false);
  for (const id of [1, 2, 3]) assert.equal(quorum.texts(id), []);
  areHeld = false;
  for (const release of held.splice(0)) release();
  await quorum.clock.advance(500);
  await proposed;
  for (const id of [1, 2, 3]) assert.equal(quorum.texts(id), ['a']);
  await quorum.quorum.close();
});

test('after a network partition the majority decides, and entries of the minority are dropped', async () => {
  const quorum = await new TestQuorum(3).startAll();
  const before = quorum.quorum.leader?.voter as Voter;
  const old = before.self.id;
  quorum.isLinked = (from, to) => (from === old) === (to === old);
  const lost = before.propose(Buffer.from('of the minority')).then(
    () => 'committed',
    () => 'rejected',
  );
  await quorum.clock.advance(10_000);
  assert.is(await lost, 'rejected');
  assert.is(before.isLeader, false);
  const proposed = quorum.propose('of the majority');
  await quorum.clock.advance(1_000);
  await proposed;
  assert.equal(quorum.texts(old), []);
  quorum.isLinked = () => true;
  await quorum.clock.advance(5_000);
  for (const id of [1, 2, 3]) assert.equal(quorum.texts(id), ['of the majority']);
  await quorum.quorum.close();
});

test('late, duplicate and reordered messages do not raise the term', async () => {
  const draw = seededRandom(17);
  let receive = (_message: RaftMessage): void => undefined;
  let deliver = (_delayMs: number, _act: () => void): void => undefined;
  const quorum = new TestQuorum(3, {
    send: (message) => {
      for (let copies = 1 + draw(2); copies > 0; copies--) deliver(draw(300), () => receive(message));
    },
  });
  deliver = (delayMs, act) => quorum.clock.schedule(delayMs, act);
  receive = (message) => quorum.quorum.receive(message);
  await quorum.startAll();
  await quorum.clock.advance(5_000);
  const leading = (): Voter => {
    const { leader } = quorum.quorum;
    if (leader === undefined) throw new Error('no voter leads');
    return leader.voter;
  };
  const { term } = leading().node;
  for (let n = 0; n < 20; n++) {
    const proposed = quorum.propose(`entry ${n}`);
    await quorum.clock.advance(5_000);
    await proposed;
  }
  assert.is(leading().node.term, term);
  await quorum.quorum.close();
});

test('a voter that is isolated a hundred times costs no election', async () => {
  const quorum = await new TestQuorum(3).startAll();
  const { voter } = quorum.quorum.leader as { voter: Voter };
  const { term } = voter.node;
  const other = (voter.self.id % 3) + 1;
  for (let n = 0; n < 100; n++) {
    quorum.isLinked = (from, to) => from !== other && to !== other;
    await quorum.clock.advance(5_000);
    quorum.isLinked = () => true;
    await quorum.clock.advance(1_000);
  }
  assert.is(quorum.quorum.leader?.voter, voter);
  assert.is(voter.node.term, term);
  await quorum.quorum.close();
});

test('voters without a leader elect the next one within two terms', async () => {
  const quorum = await new TestQuorum(5).startAll();
  for (let n = 0; n < 20; n++) {
    const { voter } = quorum.quorum.leader as { voter: Voter };
    const { id } = voter.self;
    const { term } = voter.node;
    quorum.isLinked = (from, to) => from !== id && to !== id;
    await quorum.clock.advance(12_000);
    const next = quorum.quorum.leader?.voter as Voter;
    assert.is.not(next.self.id, id);
    assert.ok(next.node.term <= term + 2, `from term ${term} to ${next.node.term}`);
    quorum.isLinked = () => true;
    await quorum.clock.advance(5_000);
  }
  await quorum.quorum.close();
});

test('the leader does not wait for a voter that stops just as it is being added', async () => {
  const voters = await new TestQuorum(1).startAll();
  const member = voters.member(2);
  await voters.start(member);
  let outcome = 'pending';
  const added = voters.quorum.request(30_000, (leader) => leader.addVoter(member));
  added.catch(() => (outcome = 'rejected'));
  await voters.quorum.kill(2);
  await voters.clock.advance(1_000);
  assert.is(outcome, 'rejected');
});

test.run();
