// Reads that wait at a follower until its leader has committed.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { ErrorCode } from '../../../../src/engine/common/errors.ts';
import { type Brokers, withBrokers } from '../broker-fixtures.ts';

/** Lets a client wait at broker 2 for records from `offset` on. */
function readAt(brokers: Brokers, partition: number, offset: number): ErrorCode[] {
  const responses: ErrorCode[] = [];
  const replica = brokers.replica(2, partition);
  const read = {
    offset,
    respond: (error: ErrorCode) => {
      replica.reads.delete(read);
      responses.push(error);
    },
  };
  replica.reads.add(read);
  brokers.get(2).watchHwm(replica);
  return responses;
}

/** Whether an iteration of broker 1 wakes broker 2, which goes to sleep first. */
async function isWoken(brokers: Brokers): Promise<boolean> {
  const asleep = brokers.sleep(2);
  assert.ok(brokers.isAsleep(2), 'broker 2 had work to do');
  brokers.get(1).runOnce();
  if (brokers.isAsleep(2)) return false;
  await asleep;
  return true;
}

/** Broker 2 gets a record that broker 1 has not committed yet. */
function appendUncommitted(brokers: Brokers, partition: number): void {
  brokers.append(partition);
  // Otherwise the leader's next iteration would wake the follower for the record, and not for its commit.
  brokers.get(1).ring.wakeFollowers();
  while (brokers.get(2).runOnce());
}

test('a follower with a waiting read is woken by the commit, without a timer', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    const responses = readAt(brokers, partition, 0);
    appendUncommitted(brokers, partition);
    assert.equal(responses, []);
    assert.is(await isWoken(brokers), true);
    brokers.get(2).runOnce();
    assert.equal(responses, ['NONE']);
    assert.is(brokers.replica(2, partition).hwm, 1);
  }));

test('a follower without waiting reads is not woken', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    appendUncommitted(brokers, partition);
    assert.is(await isWoken(brokers), false);
  }));

test('a follower is not woken for a read that was cancelled', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    readAt(brokers, partition, 0);
    brokers.replica(2, partition).reads.clear();
    appendUncommitted(brokers, partition);
    assert.is(await isWoken(brokers), false);
  }));

test('a read that begins just after the commit completes', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    appendUncommitted(brokers, partition);
    brokers.get(1).runOnce();
    const responses = readAt(brokers, partition, 0);
    assert.is(brokers.get(2).hasWork(), true);
    brokers.get(2).runOnce();
    assert.equal(responses, ['NONE']);
    assert.is(brokers.get(2).hasWork(), false);
  }));

test('a read at a higher offset still waits', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    const responses = readAt(brokers, partition, 1);
    appendUncommitted(brokers, partition);
    await brokers.settle();
    assert.equal(responses, []);
    appendUncommitted(brokers, partition);
    assert.is(await isWoken(brokers), true);
    await brokers.settle();
    assert.equal(responses, ['NONE']);
  }));

test.run();
