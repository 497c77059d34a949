// Compaction has split a batch on an earlier leader. A follower has only its first part, and the new leader has it whole.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import { NO_STAMP } from '../../../../src/engine/log/batch/stamp.ts';
import { savedFiles } from '../../../../src/engine/log/recovery/saved-files.ts';
import { restamped } from '../../log/batch/record-batch-fixtures.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';
import { batchAt } from '../../log/log-fixtures.ts';
import { type Brokers, withBrokers } from '../broker-fixtures.ts';

const info = { id: 0, topic: 't', partition: 0, replicas: [1, 2], isr: [1], leader: 1, epoch: 0 };
const config = topicConfig({ 'cleanup.policy': 'compact' });
const assignment = { info, topicId: 'A'.repeat(22), config, isExisting: false };

/** Lets broker 2, which has committed offsets 0 and 1, fetch from a leader whose batch has the offsets 0 to 3. */
function afterFetch(
  { followerStart = 0, isLeaderCorrupt = false },
  check: (brokers: Brokers, followerDisk: FaultyDisk) => void,
): Promise<void> {
  const disks = [new FaultyDisk(), new FaultyDisk()];
  const logDirOf = () => ({ path: '/none', isTemporary: false });
  return withBrokers({ durability: 'os', logDirOf, diskOf: (id) => disks[id - 1] }, async (brokers) => {
    for (const [id, records] of [
      [1, 4],
      [2, 2],
    ]) {
      await brokers.get(id).assign([assignment], new Map());
      const { log } = brokers.replica(id, 0);
      const batch = restamped(batchAt(0, { records }).bytes, log.stampSeed);
      if (id === 1 && isLeaderCorrupt) batch[batch.length - 5] ^= 1;
      log.append(batch, 0, batch.length);
      log.flush();
    }
    const follower = brokers.replica(2, 0);
    follower.followHwm(2);
    follower.log.deleteBefore(followerStart);
    brokers.get(2).catchUp.switchToLog(follower);
    await brokers.pass(200);
    check(brokers, disks[1]);
  });
}

for (const followerStart of [0, 1])
  test(`a follower whose log starts at ${followerStart} replaces a part of a batch without reporting a loss`, () =>
    afterFetch({ followerStart }, (brokers, disk) => {
      assert.ok(brokers.isEqual(0));
      assert.equal(savedFiles(disk, 'lost'), []);
      assert.equal(
        brokers.notifications.filter(({ type }) => type === 'recovered'),
        [],
      );
    }));

test("a follower keeps its part of a batch if the leader's whole one is corrupt", () =>
  afterFetch({ isLeaderCorrupt: true }, (brokers) => {
    const part = restamped(batchAt(0, { records: 2 }).bytes, NO_STAMP);
    assert.ok(brokers.bytes(2, 0).includes(part));
  }));

test.run();
