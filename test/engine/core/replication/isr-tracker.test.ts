import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { IsrTracker } from '../../../../src/engine/core/replication/isr-tracker.ts';
import type { Replica } from '../../../../src/engine/core/replication/replica.ts';
import * as fc from '../../../tools/fast-check.ts';
import { append, replicaOf } from './partition-fixtures.ts';

const EVERY_MS = 100;
const LIMIT_MS = 1_000;

/** A leader with two followers, checked at intervals. */
class CheckedPartition {
  readonly replica: Replica;
  readonly leos: Record<number, number> = { 2: 0, 3: 0 };
  readonly reports: string[] = [];
  readonly lags = new Map<number, readonly [behindMs: number, records: number]>();
  nowMs = 5_000;
  readonly #log;
  readonly #tracker = new IsrTracker(EVERY_MS);

  constructor(maxLagMessages = -1, isr: readonly number[] = [1, 2, 3]) {
    const config = { 'replica.lag.time.max.ms': LIMIT_MS, 'replica.lag.max.messages': maxLagMessages };
    const { replica, log } = replicaOf({ config, isr });
    this.replica = replica;
    this.#log = log;
  }

  append(records: number, isDurable = true): void {
    append(this.#log, 0, records);
    if (isDurable) this.replica.markStored(this.#log.written);
  }

  check(afterMs = EVERY_MS): void {
    this.nowMs += afterMs;
    this.#tracker.startRound(this.nowMs);
    const lagging = this.#tracker.check(
      this.replica,
      (broker) => this.leos[broker],
      (follower, behindMs, records) => this.lags.set(follower, [behindMs, records]),
    );
    for (const id of lagging) this.reports.push(`${id} at ${this.nowMs}`);
  }

  /** A round in which this partition has nothing uncommitted. */
  skip(): void {
    this.nowMs += EVERY_MS;
    this.#tracker.startRound(this.nowMs);
  }
}

test('followers that wait for the disk together with their leader are not reported', () => {
  const partition = new CheckedPartition(5);
  partition.append(10, false);
  for (let n = 0; n < (3 * LIMIT_MS) / EVERY_MS; n++) partition.check();
  assert.equal(partition.reports, []);
});

test('a follower that does not move is reported after the time limit, one that is caught up is not', () => {
  const partition = new CheckedPartition();
  partition.append(1);
  partition.leos[3] = 1;
  for (let n = 0; n <= 10; n++) partition.check();
  assert.equal(partition.reports, []);
  assert.equal(partition.lags.get(2), [1_000, 1]);
  assert.equal(partition.lags.get(3), [0, 0]);
  partition.check();
  assert.equal(partition.reports, [`2 at ${partition.nowMs}`]);
});

test('a follower that keeps up a little behind a busy leader stays in the ISR', () => {
  const partition = new CheckedPartition();
  for (let n = 0; n < 100; n++) {
    const before = partition.replica.log.leo;
    partition.append(50);
    // What the leader had at the last check, never what it has now.
    partition.leos[2] = before;
    partition.leos[3] = partition.replica.log.leo;
    partition.check();
  }
  assert.equal(partition.reports, []);
});

test('lag from an earlier leader epoch does not count', () => {
  const partition = new CheckedPartition();
  const { replica } = partition;
  partition.append(1);
  for (let n = 0; n < 5; n++) partition.check();
  assert.equal(partition.lags.get(2), [4 * EVERY_MS, 1]);
  replica.update({ ...replica.info, epoch: 1 });
  partition.check();
  assert.equal(partition.lags.get(2), [0, 1]);
});

test('a follower that advances more slowly than its leader is reported', () => {
  const partition = new CheckedPartition();
  for (let n = 0; n < 30 && partition.reports.length === 0; n++) {
    partition.append(10);
    partition.leos[2] += 3;
    partition.leos[3] = partition.replica.log.leo;
    partition.check();
  }
  assert.is(partition.reports.length, 1);
  assert.match(partition.reports[0], /^2 at/);
});

test('a follower without an LEO in the current leader epoch is reported', () => {
  const partition = new CheckedPartition();
  partition.append(1);
  partition.leos[2] = -1;
  partition.leos[3] = 1;
  for (let n = 0; n < 12; n++) partition.check();
  assert.is(partition.reports.length, 1);
  assert.equal(partition.lags.get(2)?.[1], 1);
});

test('the time for which the leader itself was blocked does not count', () => {
  const partition = new CheckedPartition();
  partition.append(1);
  partition.check();
  partition.check(60_000);
  partition.check(60_000);
  assert.equal(partition.reports, []);
  for (let n = 0; n < 10; n++) partition.check();
  assert.is(partition.reports.length, 2);
});

test('followers start as caught up after everything was committed', () => {
  const partition = new CheckedPartition();
  partition.append(1);
  for (let n = 0; n < 9; n++) partition.check();
  partition.skip();
  for (let n = 0; n < 10; n++) partition.check();
  assert.equal(partition.reports, []);
});

test('a lagging follower is reported once, and again if it is still in the ISR after the time limit', () => {
  const partition = new CheckedPartition();
  partition.append(1);
  partition.leos[3] = 1;
  for (let n = 0; n < 22; n++) partition.check();
  assert.is(partition.reports.length, 1);
  partition.check();
  assert.is(partition.reports.length, 2);
});

test('a follower outside the ISR is not reported until the leader admits it', () => {
  const partition = new CheckedPartition(-1, [1, 3]);
  partition.append(1);
  partition.leos[3] = 1;
  for (let n = 0; n < 30; n++) partition.check();
  assert.equal(partition.reports, []);
  assert.equal(partition.lags.get(2), [0, 1]);
  // The HWM waits for an admitted follower too, so it can lag.
  partition.replica.awaitFollower(2);
  for (let n = 0; n < 11; n++) partition.check();
  assert.equal(partition.reports, []);
  partition.check();
  assert.is(partition.reports.length, 1);
});

test('replica.lag.max.messages ignores a burst, but not a follower that stays behind', () => {
  const partition = new CheckedPartition(100);
  for (let n = 0; n < 20; n++) {
    partition.append(500);
    partition.check();
    partition.check();
    partition.leos[2] = partition.leos[3] = partition.replica.log.leo;
    partition.check();
  }
  assert.equal(partition.reports, []);
  partition.append(500);
  partition.leos[3] = partition.replica.log.leo;
  for (let n = 0; n < 3; n++) partition.check();
  assert.is(partition.reports.length, 1);
});

test('a follower that always reaches the leader’s earlier ends in time is never reported', () => {
  const step = fc.record({ more: fc.nat(5), takes: fc.nat(3), gapMs: fc.integer({ min: 1, max: 400 }) });
  fc.assert(
    fc.property(fc.array(step, { minLength: 20, maxLength: 60 }), (steps) => {
      const partition = new CheckedPartition();
      const ends: { atMs: number; leo: number }[] = [];
      for (const { more, takes, gapMs } of steps) {
        if (more > 0) partition.append(more);
        const { leo } = partition.replica.log;
        ends.push({ atMs: partition.nowMs, leo });
        // Has at least what there was half the limit ago.
        const due = ends.filter(({ atMs }) => partition.nowMs - atMs >= LIMIT_MS / 2).at(-1)?.leo ?? 0;
        for (const id of [2, 3])
          partition.leos[id] = Math.min(leo, Math.max(partition.leos[id] + takes, due));
        partition.check(gapMs);
      }
      assert.equal(partition.reports, []);
    }),
  );
});

test.run();
