import { setImmediate as settle } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { Membership } from '../../../src/groups/client/membership.ts';
import { retryDuringRebalance } from '../../../src/groups/client/offsets.ts';
import { describeGroups, joinGroup, syncGroup } from '../../../src/groups/protocol/groups.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';

test('a commit is retried during a rebalance, until its time is up', async () => {
  const clock = new FakeClock();
  let attempts = 0;
  const commit = () => Promise.reject(new TidemarkError('REBALANCE_IN_PROGRESS', `Attempt ${++attempts}.`));
  const rejected = assertRejected(retryDuringRebalance(clock, commit, 1_000), 'REBALANCE_IN_PROGRESS');
  await settle();
  clock.advance(1_000);
  await rejected;
  assert.is(attempts, 2);
});

test('a member sends its SyncGroup while it drains, and stops retrying once it has left', async () => {
  let isSyncCancelled: (() => boolean) | undefined;
  const send = async (api: unknown, _request: unknown, { isCancelled }: { isCancelled(): boolean }) => {
    if (api !== syncGroup) return { error: 'NONE', response: { memberId: 'm', leader: 'other' } };
    isSyncCancelled = isCancelled;
    return new Promise(() => undefined);
  };
  const listener = { topics: async () => ['t'], revoke: async () => undefined };
  const client = { send, clock: new FakeClock() };
  const membership = new Membership(client as never, { assignors: [] } as never, listener as never);
  await settle();
  const left = membership.leave();
  assert.is(isSyncCancelled?.(), false);
  await left;
  assert.is(isSyncCancelled?.(), true);
});

test('a static member joins again if a partition has no owner, but not if it cannot tell', async () => {
  const described = (error: string, groupState: string) => async () => ({
    error,
    response: { groups: [{ groupState, members: [] }] },
  });
  for (const [describe, expected] of [
    [described('NONE', 'Stable'), ['join', 'join']],
    [described('NONE', 'Dead'), ['join']],
    [described('GROUP_AUTHORIZATION_FAILED', ''), ['join']],
    [() => Promise.reject(new TidemarkError('REQUEST_TIMED_OUT', 'No response.')), ['join']],
    [() => Promise.reject(new TidemarkError('UNSUPPORTED', 'No such API.')), ['join']],
  ] as const) {
    const calls: string[] = [];
    const send = async (api: unknown) => {
      if (api === describeGroups) return describe();
      if (api === joinGroup) calls.push('join');
      return { error: 'NONE', response: { memberId: 'm', leader: 'other', assignment: new Uint8Array() } };
    };
    const listener = {
      topics: async () => ['t'],
      partitionCounts: async () => new Map([['t', 1]]),
      assign: async () => undefined,
      lose: () => calls.push('lose'),
    };
    const client = { send, clock: new FakeClock() };
    new Membership(client as never, { assignors: [], instanceId: 'one' } as never, listener as never);
    await settle();
    assert.equal(calls, expected);
  }
});

test.run();
