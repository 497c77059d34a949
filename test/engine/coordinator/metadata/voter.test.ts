import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  ProposalError,
  Voter,
  type VoterSetup,
  type VoterStore,
} from '../../../../src/engine/coordinator/metadata/voter.ts';
import type { Configuration, Member, RaftMessage } from '../../../../src/engine/core/raft/index.ts';
import { backgroundErrorsDuring } from '../../../tools/background-errors.ts';
import { settled, TestMachine } from './quorum-fixtures.ts';

function member(id: number): Member {
  return { id, directoryId: `directory-${id}` };
}

/** Persists at once, or when the test says so. */
class HeldStore implements VoterStore {
  readonly state = { hardState: undefined, snapshot: undefined, entries: [], events: [] };
  isHeld = false;
  isReleased = false;
  #waiting: { resolve: () => void; reject: (cause: unknown) => void }[] = [];

  async persist(): Promise<void> {
    if (!this.isHeld) return;
    await new Promise<void>((resolve, reject) => {
      this.#waiting.push({ resolve, reject });
    });
  }

  letGo(cause?: Error): void {
    this.isHeld = false;
    for (const { resolve, reject } of this.#waiting.splice(0)) {
      if (cause === undefined) resolve();
      else reject(cause);
    }
  }

  async close(): Promise<void> {
    this.release();
  }

  release(): void {
    this.isReleased = true;
  }
}

class TestVoter {
  readonly store = new HeldStore();
  readonly machine = new TestMachine();
  readonly sent: RaftMessage[] = [];
  readonly failures: unknown[] = [];
  readonly voter: Voter;
  nowMs = 0;

  constructor(voters: readonly number[] = [1], setup: Partial<VoterSetup> = {}) {
    const bootstrap: Configuration = { voters: voters.map(member) };
    this.voter = new Voter({
      clock: { schedule: () => () => undefined },
      self: member(1),
      store: this.store,
      machine: this.machine,
      bootstrap,
      random: () => 0.5,
      nowMs: () => this.nowMs,
      send: (message) => this.sent.push(message),
      onStep: () => undefined,
      onFailure: (_voter, cause) => this.failures.push(cause),
      ...setup,
    });
  }

  /** The only voter leads. */
  async lead(): Promise<this> {
    this.voter.handle({ kind: 'campaign' });
    await settled();
    assert.ok(this.voter.isLeader);
    return this;
  }

  propose(text: string, after?: number): Promise<unknown> {
    return this.voter.propose(Buffer.from(text), after);
  }
}

/** `reason`, with a question mark if the outcome is unknown. */
async function rejectionOf(outcome: Promise<unknown>): Promise<string> {
  try {
    await outcome;
  } catch (error) {
    if (error instanceof ProposalError) return `${error.reason}${error.isUnknown ? '?' : ''}`;
    throw error;
  }
  return 'none';
}

test('of two proposals decided on the same log one is committed, and the other is known to have failed', async () => {
  const { voter, machine, propose, store } = bound(await new TestVoter().lead());
  store.isHeld = true;
  const busy = propose('busy');
  await settled();
  // Both wait while the voter writes to its disk.
  const last = voter.node.lastIndex;
  const [first, second] = [propose('first', last), rejectionOf(propose('second', last))];
  store.letGo();
  await Promise.all([busy, first]);
  assert.is(await second, 'OVERTAKEN');
  assert.equal(machine.texts, ['busy', 'first']);
});

test('a proposal completes after it was applied, even if it is committed in the same step', async () => {
  const { machine, propose } = bound(await new TestVoter().lead());
  await propose('a');
  assert.equal(machine.texts, ['a']);
});

test('a change of voters completes after everything before it was applied', async () => {
  const { voter, machine, propose } = bound(await new TestVoter([1, 2], {}));
  // It needs the vote of the other one to lead.
  const grant = (isPreVote: boolean): void =>
    voter.handle({
      kind: 'message',
      message: { kind: 'vote-response', from: member(2), to: member(1), term: 1, isPreVote, isGranted: true },
    });
  const accept = (index: number): void =>
    voter.handle({
      kind: 'message',
      message: {
        kind: 'append-response',
        from: member(2),
        to: member(1),
        term: 1,
        isAccepted: true,
        index,
        conflictTerm: 0,
        conflictIndex: 0,
      },
    });
  voter.handle({ kind: 'campaign' });
  await settled();
  grant(true);
  await settled();
  grant(false);
  await settled();
  accept(1);
  await settled();
  const proposed = propose('a');
  const removed = voter.removeVoter(member(2)).then((place) => ({ place, texts: [...machine.texts] }));
  await settled();
  accept(3);
  await proposed;
  const { place, texts } = await removed;
  assert.is(place.index, 3);
  assert.equal(texts, ['a']);
});

test('a proposal that arrives with the winning vote, and loses the leadership in the same step, completes', async () => {
  const { voter, propose } = bound(new TestVoter([1, 2, 3]));
  const vote = (isPreVote: boolean): RaftMessage => ({
    kind: 'vote-response',
    from: member(2),
    to: member(1),
    term: 1,
    isPreVote,
    isGranted: true,
  });
  voter.handle({ kind: 'campaign' });
  await settled();
  voter.handle({ kind: 'message', message: vote(true) });
  await settled();
  assert.is(voter.node.role, 'candidate');
  voter.handle({ kind: 'message', message: vote(false) });
  const proposed = rejectionOf(propose('a'));
  voter.handle({
    kind: 'message',
    message: { kind: 'heartbeat', from: member(3), to: member(1), term: 7, commit: 0 },
  });
  await settled();
  assert.is(voter.node.term, 7);
  assert.is(await Promise.race([proposed, settled().then(() => 'no result')]), 'LEADERSHIP_LOST?');
});

test('when a voter is killed, waiting requests are known to have failed, and the outcome of others is unknown', async () => {
  const { voter, store, propose } = bound(await new TestVoter().lead());
  store.isHeld = true;
  const begun = rejectionOf(propose('begun'));
  await settled();
  const waiting = rejectionOf(propose('waiting'));
  const killed = voter.kill();
  store.letGo();
  await killed;
  assert.is(await begun, 'LEADERSHIP_LOST?');
  assert.is(await waiting, 'NOT_LEADER');
  assert.ok(store.isReleased);
});

test('a voter reports a failed disk once, and waiting requests are known to have failed', async () => {
  const { voter, store, propose, failures } = bound(await new TestVoter().lead());
  store.isHeld = true;
  const begun = rejectionOf(propose('begun'));
  await settled();
  const waiting = rejectionOf(propose('waiting'));
  store.letGo(new Error('EIO'));
  assert.is(await begun, 'LEADERSHIP_LOST?');
  assert.is(await waiting, 'NOT_LEADER');
  assert.equal(failures.map(String), ['Error: EIO']);
  assert.ok(store.isReleased);
  await voter.close();
  assert.is(failures.length, 1);
});

test('a disk that fails under a killed voter is not reported', async () => {
  const { voter, store, propose, failures } = bound(await new TestVoter().lead());
  store.isHeld = true;
  const begun = rejectionOf(propose('begun'));
  await settled();
  const killed = voter.kill();
  store.letGo(new Error('EIO'));
  await killed;
  assert.is(await begun, 'LEADERSHIP_LOST?');
  assert.equal(failures, []);
});

test('an error of a callback is reported, and the voter goes on', async () => {
  let isFaulty = false;
  const test = await new TestVoter([1], {
    onStep: () => {
      if (isFaulty) throw new Error('stepped');
    },
    onFailure: () => {
      throw new Error('failed');
    },
  }).lead();
  const errors = await backgroundErrorsDuring(async () => {
    isFaulty = true;
    await test.propose('a');
    await settled();
    isFaulty = false;
    await test.propose('b');
    test.store.isHeld = true;
    const lost = rejectionOf(test.propose('c'));
    await settled();
    test.store.letGo(new Error('EIO'));
    await lost;
    await test.voter.close();
  });
  assert.equal(errors, ['stepped', 'failed']);
  assert.equal(test.machine.texts, ['a', 'b']);
});

test('a waiting tick is handled after the messages that arrived meanwhile', async () => {
  const { voter, store, test } = bound(new TestVoter([1, 2]));
  const from = { from: member(2), to: member(1), term: 1 };
  voter.handle({ kind: 'campaign' });
  await settled();
  voter.handle({
    kind: 'message',
    message: { kind: 'vote-response', ...from, isPreVote: true, isGranted: true },
  });
  await settled();
  voter.handle({
    kind: 'message',
    message: { kind: 'vote-response', ...from, isPreVote: false, isGranted: true },
  });
  await settled();
  assert.ok(voter.isLeader);
  store.isHeld = true;
  const proposed = rejectionOf(test.propose('a'));
  await settled();
  test.nowMs = 60_000;
  voter.handle({ kind: 'tick' });
  assert.is(voter.dueMs, Number.POSITIVE_INFINITY, 'one tick is enough');
  voter.handle({ kind: 'message', message: { kind: 'heartbeat-response', ...from } });
  store.letGo();
  await settled();
  assert.ok(voter.isLeader);
  await voter.kill();
  await proposed;
});

/** The parts of a fixture, bound to it, so that tests can destructure them. */
function bound(test: TestVoter) {
  const { voter, store, machine, failures } = test;
  const propose = (text: string, after?: number): Promise<unknown> => test.propose(text, after);
  return { test, voter, store, machine, failures, propose };
}

test.run();
