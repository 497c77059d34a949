// When a broker sets a corrupt segment aside, on the request of the main thread.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { segmentLogOf } from '../../../../src/engine/broker/storage/replica-loader.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { CorruptSegmentError } from '../../../../src/engine/log/segments/segment.ts';
import { withBrokers } from '../broker-fixtures.ts';

test('a corrupt segment is set aside once, and only at a follower that has left the ISR', () => {
  const files = { logDirOf: () => ({ path: '/b', isTemporary: false }), diskOf: () => new MemoryDisk() };
  return withBrokers({ durability: 'os', ...files }, async (brokers) => {
    const info = { id: 0, topic: 't', partition: 0, replicas: [1, 2], isr: [1, 2], leader: 1, epoch: 0 };
    const assigned = { info, topicId: 'AAAAAAAAAAAAAAAAAAAAAA', config: topicConfig({}), isKept: false };
    for (const id of [1, 2]) await brokers.get(id).assign([assigned], new Map());
    brokers.append(0);
    await brokers.settle();
    const report = (id: number): void => {
      const replica = brokers.replica(id, 0);
      const path = segmentLogOf(replica)?.segments[0].path as string;
      brokers.get(id).handleReadError(replica, new CorruptSegmentError(path, 0, 'A bit has flipped.'));
    };
    for (const id of [1, 2]) {
      report(id);
      assert.is(await brokers.get(id).reReplicate(0), undefined);
    }
    const follower = brokers.get(2);
    await follower.applyLeaderAndIsr([{ ...info, replicas: [1], isr: [1] }]);
    assert.is(await follower.reReplicate(0), undefined);
    // The replica has moved away and back, so its corruption is reported again.
    await follower.applyLeaderAndIsr([{ ...info, isr: [1] }]);
    report(2);
    assert.is(brokers.counters(2).corruptSegments, 2);
    assert.is((await follower.reReplicate(0))?.fromOffset, 0);
    assert.is(await follower.reReplicate(0), undefined);
    await brokers.settle();
    assert.ok(brokers.isEqual(0));
  });
});

test.run();
