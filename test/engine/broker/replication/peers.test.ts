// Brokers in one thread, separated by network partitions. They share memory, but must not look at it then.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Brokers, withBrokers } from '../broker-fixtures.ts';

/** The ring of the fixture holds fewer than LAP batches of this size. */
const VALUE_BYTES = 1_000;
const LAP = 100;

function produce(brokers: Brokers, partition: number, correlation: number): void {
  const waiter = { client: 1, correlation };
  brokers.appendStaged(partition, 1, VALUE_BYTES, () => {}, waiter);
  brokers.get(1).flush();
}

test('nothing passes between two sides of a network partition, and what was missed is read afterwards', () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    const responses = brokers.attach(1, 1);
    produce(brokers, partition, 1);
    await brokers.settle();
    assert.is(responses.length, 1);
    brokers.network.moveToSide([2], 1);
    for (let n = 2; n <= LAP; n++) produce(brokers, partition, n);
    await brokers.settle();
    assert.is(brokers.replica(3, partition).log.leo, LAP);
    assert.is(brokers.replica(2, partition).log.leo, 1);
    assert.is(brokers.replica(1, partition).hwm, 1);
    assert.is(responses.length, 1);
    // No broker is kept awake by work that it cannot reach.
    for (const id of [1, 2, 3]) assert.is(brokers.get(id).hasWork(), false, `broker ${id}`);
    brokers.network.moveToSide([2], 0);
    assert.ok(brokers.get(2).hasWork());
    await brokers.settle();
    assert.is(brokers.replica(2, partition).log.leo, LAP);
    assert.is(brokers.replica(1, partition).hwm, LAP);
    assert.is(responses.length, LAP);
    assert.ok(brokers.isEqual(partition));
    assert.ok(brokers.counters(2).ringOverruns > 0);
  }));

test('a leader that is isolated with one follower still waits for the other', () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.network.moveToSide([1, 2], 1);
    brokers.append(partition);
    await brokers.settle();
    assert.is(brokers.replica(2, partition).log.leo, 1);
    assert.is(brokers.replica(3, partition).log.leo, 0);
    assert.is(brokers.replica(1, partition).hwm, 0);
  }));

test('what a follower had before the partition counts once its leader can reach it again', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition);
    // Another partition of the same leader does not make the follower skip what it has yet to read.
    brokers.addPartition();
    brokers.get(2).runOnce();
    assert.is(brokers.get(2).table.loadLeo(partition), 1);
    brokers.network.moveToSide([2], 1);
    await brokers.settle();
    assert.is(brokers.replica(1, partition).hwm, 0);
    brokers.network.moveToSide([2], 0);
    await brokers.settle();
    assert.is(brokers.replica(1, partition).hwm, 1);
  }));

test('a request that was lost in a network partition is repeated', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition);
    // The partition drops the request, and ends before the follower has detected it.
    brokers.get(2).catchUp.switchToLog(brokers.replica(2, partition));
    brokers.network.moveToSide([2], 1);
    await brokers.deliver();
    assert.is(brokers.replica(2, partition).log.leo, 0);
    brokers.network.moveToSide([2], 0);
    await brokers.settle();
    assert.is(brokers.replica(2, partition).log.leo, 1);
    assert.is(brokers.replica(2, partition).source, 'ring');
  }));

test('a follower that its leader cannot reach is not admitted', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    await brokers.settle();
    brokers.network.moveToSide([2], 1);
    assert.is(brokers.get(1).admit(partition, 3, 2), false);
    brokers.network.moveToSide([2], 0);
    assert.is(brokers.get(1).admit(partition, 3, 2), true);
  }));

test.run();
