// Corruption in a log in memory, which no other thread can read.
import { once } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { segmentLogOf } from '../../../../src/engine/broker/storage/replica-loader.ts';
import { CorruptSegmentError } from '../../../../src/engine/log/segments/segment.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { type Brokers, withBrokers } from '../broker-fixtures.ts';

/** Broker 1 finds the second of its three batches corrupt. */
async function readCorruptBatch(brokers: Brokers): Promise<void> {
  const replica = brokers.replica(1, brokers.addPartition());
  for (let n = 0; n < 3; n++) brokers.append(0);
  await brokers.settle();
  const [{ path, bytes }] = (segmentLogOf(replica) as SegmentLog).segments;
  (segmentLogOf(replica) as SegmentLog).files.get(path).write(Math.floor(bytes / 2), [Buffer.of(0)]);
  assert.throws(
    () => replica.log.read(1, 1, 3, true),
    (error: unknown) => brokers.get(1).handleReadError(replica, error) === 'NOT_LEADER_OR_FOLLOWER',
  );
}

test('a sole replica in memory loses only the corrupt batch', () =>
  withBrokers({ count: 1 }, async (brokers) => {
    await readCorruptBatch(brokers);
    const events = () =>
      brokers.notifications.flatMap((each) => (each.type === 'recovered' ? each.events : []));
    while (events().length === 0) await brokers.settle();
    assert.equal(
      events().map(({ action, fromOffset, toOffset }) => [action, fromOffset, toOffset]),
      [['lost', 1, 2]],
    );
    assert.equal([brokers.replica(1, 0).state, brokers.replica(1, 0).log.leo], ['online', 3]);
  }));

test('a broker whose replica in memory has a peer in sync crashes, so that it restarts empty', () =>
  withBrokers({}, async (brokers) => {
    const crash = once(process, 'unhandledRejection');
    await readCorruptBatch(brokers);
    assert.instance((await crash)[0], CorruptSegmentError);
    assert.equal(brokers.notifications, []);
  }));

test.run();
