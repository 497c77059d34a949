import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { GroupCommit } from '../../../../src/engine/broker/storage/durable-logs.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import { MAX_CONCURRENT_SYNCS } from '../../../../src/engine/common/limits.ts';
import type { PartitionLog } from '../../../../src/engine/common/types.ts';
import { Replica } from '../../../../src/engine/core/replication/replica.ts';
import { diskFull } from '../../log/segments/staged-log.ts';

/** A log whose syncs end or fail when the test says so. */
interface SyncedLog {
  logStart: number;
  written: number;
  readonly ends: (() => void)[];
  readonly fails: ((error: Error) => void)[];
}

interface Bench {
  readonly groups: GroupCommit;
  /** `<replica> to <offset>` for each settled replica, and `end` for each end of a group. */
  readonly events: string[];
  readonly errors: unknown[];
}

function newGroups(): Bench {
  const events: string[] = [];
  const errors: unknown[] = [];
  const groups = new GroupCommit(
    (replica, end) => events.push(`${replica.id} to ${end}`),
    () => events.push('end'),
    (error) => errors.push(error),
  );
  return { groups, events, errors };
}

function replicaOf(id: number): { replica: Replica; log: SyncedLog } {
  const log: SyncedLog & { sync(): Promise<number> } = {
    logStart: 0,
    written: 0,
    ends: [],
    fails: [],
    sync() {
      const end = log.written;
      return new Promise((resolve, reject) => {
        log.ends.push(() => resolve(end));
        log.fails.push(reject);
      });
    },
  };
  const info = { id, topic: 't', partition: id, replicas: [1], isr: [1], leader: 1, epoch: 0 };
  return { replica: new Replica(info, topicConfig({}), log as unknown as PartitionLog, 1), log };
}

function nextIteration(): Promise<void> {
  return new Promise((resolve) => {
    setImmediate(resolve);
  });
}

test('one group runs at a time, and logs added meanwhile go with the next', async () => {
  const { groups, events } = newGroups();
  const one = replicaOf(1);
  const two = replicaOf(2);
  one.log.written = 5;
  groups.add(one.replica);
  groups.start();
  assert.is(groups.isSyncing, true);
  for (let n = 6; n < 10; n++) {
    one.log.written = n;
    two.log.written = n;
    groups.add(one.replica);
    groups.add(two.replica);
    groups.start();
  }
  assert.is(one.log.ends.length, 1);
  assert.is(two.log.ends.length, 0);
  one.log.ends[0]();
  await nextIteration();
  assert.equal(events, ['1 to 5', 'end']);
  assert.equal([one.log.ends.length, two.log.ends.length], [2, 1]);
  one.log.ends[1]();
  await nextIteration();
  assert.is(events.length, 2, 'a group ends as a whole');
  two.log.ends[0]();
  await nextIteration();
  assert.equal(events.slice(2), ['1 to 9', '2 to 9', 'end']);
  assert.is(groups.isSyncing, false);
});

test('the syncs of a group run in parallel, but never more than MAX_CONCURRENT_SYNCS', async () => {
  const { groups, events } = newGroups();
  const all = Array.from({ length: 3 * MAX_CONCURRENT_SYNCS }, (_, id) => replicaOf(id));
  for (const { replica } of all) groups.add(replica);
  groups.start();
  let ended = 0;
  while (ended < all.length) {
    const running = all.filter(({ log }) => log.ends.length > 0);
    assert.is(running.length, Math.min(all.length, ended + MAX_CONCURRENT_SYNCS));
    all[ended++].log.ends[0]();
    await nextIteration();
  }
  assert.is(events.length, all.length + 1);
});

test('an empty group does not begin', () => {
  const { groups, events } = newGroups();
  groups.start();
  assert.is(groups.isSyncing, false);
  assert.equal(events, []);
});

test('a log that was truncated during a sync is not settled by it, and the others are', async () => {
  const { groups, events } = newGroups();
  const one = replicaOf(1);
  const two = replicaOf(2);
  for (const { replica, log } of [one, two]) {
    log.written = 9;
    groups.add(replica);
  }
  groups.start();
  one.log.written = 4;
  one.replica.onTruncated();
  one.log.written = 12;
  one.log.ends[0]();
  two.log.ends[0]();
  await nextIteration();
  assert.equal(events, ['2 to 9', 'end']);
});

test('after a failed sync nothing is settled or synced any more', async () => {
  const { groups, events, errors } = newGroups();
  const one = replicaOf(1);
  const two = replicaOf(2);
  groups.add(one.replica);
  groups.add(two.replica);
  groups.start();
  const error = diskFull();
  one.log.fails[0](error);
  await nextIteration();
  two.log.fails[0](diskFull());
  await nextIteration();
  assert.equal(errors, [error]);
  assert.equal(events, []);
  assert.is(groups.isSyncing, false);
  groups.add(one.replica);
  groups.start();
  assert.is(one.log.ends.length, 1);
});

test('a failed sync of an offline replica does not stop the others', async () => {
  const { groups, events, errors } = newGroups();
  const [gone, other] = [replicaOf(1), replicaOf(2)];
  for (const { replica, log } of [gone, other]) {
    log.written = 9;
    groups.add(replica);
  }
  groups.start();
  gone.replica.becomeOffline();
  gone.log.fails[0](diskFull());
  other.log.ends[0]();
  await nextIteration();
  assert.equal(errors, []);
  assert.ok(events.includes('2 to 9'));
  groups.add(other.replica);
  groups.start();
  assert.is(other.log.ends.length, 2, 'the next group goes on');
});

test('after close() there are no notifications', async () => {
  const { groups, events, errors } = newGroups();
  const { replica, log } = replicaOf(1);
  groups.add(replica);
  groups.start();
  groups.close();
  log.ends[0]();
  await nextIteration();
  assert.equal(events, []);
  assert.equal(errors, []);
});

test('a log that was truncated during its sync is synced again, even without another append', async () => {
  const { groups, events } = newGroups();
  const { replica, log } = replicaOf(1);
  log.written = 9;
  groups.add(replica);
  groups.start();
  await nextIteration();
  log.written = 7;
  replica.onTruncated();
  log.ends[0]();
  await nextIteration();
  await nextIteration();
  assert.is(log.ends.length, 2);
  log.ends[1]();
  await nextIteration();
  await nextIteration();
  assert.equal(events, ['end', '1 to 7', 'end']);
});

test.run();
