// Followers that lag, and requests that time out, on a clock that the test controls.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TICK_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import type { PartitionInfo } from '../../../src/engine/common/types.ts';
import { FakeClock } from '../coordinator/environment-fixtures.ts';
import { type Brokers, type BrokersOptions, withBrokers } from './broker-fixtures.ts';

const LIMIT_MS = 2_000;
const config = { 'replica.lag.time.max.ms': LIMIT_MS };

function withTime(
  options: BrokersOptions,
  run: (brokers: Brokers, clock: FakeClock) => Promise<void> | void,
): Promise<void> {
  const clock = new FakeClock();
  return withBrokers({ count: 3, ...options, clock }, (brokers) => run(brokers, clock));
}

/** Announces a change of the partition to some of the brokers. */
function announce(
  brokers: Brokers,
  partition: number,
  change: Partial<PartitionInfo>,
  ...to: number[]
): void {
  const info = { ...brokers.replica(1, partition).info, ...change };
  for (const id of to) void brokers.get(id).applyLeaderAndIsr([info]);
}

function hwmOf(brokers: Brokers, partition: number): number {
  return brokers.get(1).table.loadHwm(partition);
}

test('a follower that lags is reported, and the HWM waits for it until the smaller ISR is announced', () =>
  withTime({}, (brokers, clock) => {
    const partition = brokers.addPartition(config);
    brokers.append(partition, 3);
    brokers.get(2).runOnce();
    clock.advance(LIMIT_MS + TICK_INTERVAL_MS);
    assert.equal(brokers.notifications, []);
    clock.advance(TICK_INTERVAL_MS);
    assert.equal(brokers.notifications, [{ type: 'lagging', partition, epoch: 3, followers: [3] }]);
    // The report alone changes nothing: the controller decides on the ISR.
    brokers.get(1).runOnce();
    assert.is(hwmOf(brokers, partition), 0);
    announce(brokers, partition, { isr: [1, 2] }, 1);
    brokers.get(1).runOnce();
    assert.is(hwmOf(brokers, partition), 3);
    assert.is(brokers.counters(1).isrShrinks, 1);
  }));

test('no follower is reported while all records are committed, however long that lasts', () =>
  withTime({}, async (brokers, clock) => {
    const partition = brokers.addPartition(config);
    brokers.append(partition);
    await brokers.settle();
    assert.is(hwmOf(brokers, partition), 1);
    clock.advance(100 * LIMIT_MS);
    assert.equal(brokers.notifications, []);
  }));

test('a follower that keeps up is not reported, even if it never has the newest record', () =>
  withTime({}, (brokers, clock) => {
    const partition = brokers.addPartition(config);
    for (let n = 0; n < 50; n++) {
      brokers.append(partition);
      brokers.get(2).runOnce();
      brokers.get(3).runOnce();
      brokers.append(partition);
      brokers.get(1).runOnce();
      clock.advance(TICK_INTERVAL_MS);
    }
    assert.equal(brokers.notifications, []);
    assert.is(hwmOf(brokers, partition), 99);
  }));

test('metrics show how far each follower is behind, in time and in records', () =>
  withTime({}, async (brokers, clock) => {
    const partition = brokers.addPartition(config);
    brokers.append(partition, 7);
    brokers.get(2).runOnce();
    clock.advance(6 * TICK_INTERVAL_MS);
    const lags = () => brokers.get(1).metrics.read(1).followers;
    assert.equal(lags(), [
      { follower: 2, behindMs: 0, records: 0 },
      { follower: 3, behindMs: 5 * TICK_INTERVAL_MS, records: 7 },
    ]);
    assert.equal(brokers.get(2).metrics.read(2).followers, []);
    await brokers.settle();
    clock.advance(TICK_INTERVAL_MS);
    assert.equal(lags().at(-1), { follower: 3, behindMs: 0, records: 0 });
  }));

test('a batch that is not committed in time gets one REQUEST_TIMED_OUT, and is committed later', () =>
  withTime({}, async (brokers, clock) => {
    const partition = brokers.addPartition(config);
    const responses = brokers.attach(1, 7);
    brokers.appendStaged(partition, 2, 100, undefined, { client: 7, correlation: 1, timeoutMs: 500 });
    brokers.appendStaged(partition, 1, 100, undefined, { client: 7, correlation: 2, timeoutMs: 5_000 });
    brokers.get(1).runOnce();
    clock.advance(400);
    assert.equal(responses, []);
    clock.advance(TICK_INTERVAL_MS);
    assert.equal(responses, [{ correlation: 1, error: 'REQUEST_TIMED_OUT', baseOffset: 0 }]);
    assert.is(brokers.counters(1).requestsTimedOut, 1);
    assert.is(brokers.replica(1, partition).log.leo, 3);
    await brokers.settle();
    assert.is(hwmOf(brokers, partition), 3);
    assert.equal(responses.slice(1), [{ correlation: 2, error: 'NONE', baseOffset: 2 }]);
    clock.advance(10_000);
    assert.is(responses.length, 2);
    assert.ok(brokers.isEqual(partition, 1, 2) && brokers.isEqual(partition, 1, 3));
  }));

test('an admitted follower that lags is reported, and the HWM waits until the ISR is announced', () =>
  withTime({}, async (brokers, clock) => {
    const partition = brokers.addPartition(config);
    announce(brokers, partition, { isr: [1, 2] }, 1, 2, 3);
    await brokers.settle();
    assert.is(brokers.get(1).admit(partition, 3, 3), true);
    brokers.append(partition);
    brokers.get(2).runOnce();
    brokers.get(1).runOnce();
    assert.is(hwmOf(brokers, partition), 0);
    brokers.notifications.length = 0;
    clock.advance(LIMIT_MS + 2 * TICK_INTERVAL_MS);
    assert.equal(brokers.notifications, [{ type: 'lagging', partition, epoch: 3, followers: [3] }]);
    announce(brokers, partition, {}, 1);
    brokers.get(1).runOnce();
    assert.is(hwmOf(brokers, partition), 1);
  }));

test('requests are not throttled for a follower outside of the ISR', () =>
  withTime({ ringCapacity: 1 << 23 }, async (brokers) => {
    const partition = brokers.addPartition(config);
    announce(brokers, partition, { isr: [1, 2] }, 2, 3);
    for (let n = 0; n < 45; n++) {
      brokers.append(partition, 1, 60_000);
      brokers.get(2).runOnce();
    }
    brokers.get(3).runOnce();
    for (let n = 0; n < 45; n++) {
      brokers.append(partition, 1, 60_000);
      brokers.get(2).runOnce();
    }
    brokers.get(1).runOnce();
    assert.is(brokers.get(1).isThrottled, true);
    announce(brokers, partition, { isr: [1, 2] }, 1);
    assert.is(brokers.get(1).isThrottled, false);
    await brokers.settle();
    assert.is(brokers.get(1).admit(partition, 3, 3), true);
    assert.is(brokers.replica(3, partition).log.leo, 90);
  }));

test.run();
