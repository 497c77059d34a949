// A bit has flipped in the synced part of a log whose broker was killed.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { readVerified } from '../../../../src/engine/broker/storage/corrupt-segments.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import type { OpenedReplica } from '../../../../src/engine/shared/control-messages.ts';
import { FakeClock } from '../../coordinator/environment-fixtures.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';
import { fill, openTestLog } from '../../log/log-fixtures.ts';
import { putCheckpoint } from '../../log/partition-fixtures.ts';
import { type Brokers, directoryOfT, withBrokers } from '../broker-fixtures.ts';

const info = { id: 0, topic: 't', partition: 0, replicas: [1, 2], isr: [1], leader: 1, epoch: 0 };
/** No broker serves this format, so only the test writes to the log. */
const QUEUE = { 'cleanup.policy': 'queue', 'queue.format': 99 } as const;
const assignment = { topicId: 'A'.repeat(22), config: topicConfig(QUEUE) };

/** Broker 1 opens a log of three batches with three records each. The second batch is corrupt. */
async function withCorruptLog(
  { isr = [1], config = assignment.config },
  run: (opened: OpenedReplica, brokers: Brokers, clock: FakeClock) => Promise<void> | void,
): Promise<void> {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk, directory: directoryOfT() });
  const [first] = fill(log, 3);
  putCheckpoint(disk, '', { [directoryOfT()]: { end: 9 } });
  disk.flipBit(log.segments[0].path, 8 * (first.bytes.length + 100));
  const clock = new FakeClock();
  const logDirOf = () => ({ path: '/unused', isTemporary: false });
  const diskOf = (id: number) => (id === 1 ? disk.kill() : new FaultyDisk());
  await withBrokers({ durability: 'os', logDirOf, diskOf, clock }, async (brokers) => {
    const kept = { ...assignment, config, info: { ...info, isr }, isKept: true };
    const [opened] = await brokers.get(1).assign([kept], new Map());
    await run(opened, brokers, clock);
  });
}

test("a queue's only in-sync replica opens its log, and reads report the corruption only once", () =>
  withCorruptLog({}, ({ state, leo, cuts }, brokers) => {
    assert.equal([state, leo, cuts.map(({ action }) => action)], ['online', 9, ['reported']]);
    const replica = brokers.replica(1, 0);
    for (let n = 0; n < 3; n++) assert.ok(readVerified(brokers.get(1), replica, 3, 1 << 20, leo));
    assert.is(brokers.notifications.filter(({ type }) => type === 'corrupt-segment').length, 1);
    assert.is(replica.state, 'online');
  }));

test('a batch that the start has kept counts as known corruption before any read', () =>
  withCorruptLog({}, (_, brokers) => assert.is(brokers.get(1).metrics.loadCorruptPartition(), info.id)));

test('the log is not opened if another replica is in sync, or if the topic is not a queue', async () => {
  for (const options of [{ isr: [1, 2] }, { isr: [2] }, { config: topicConfig({}) }])
    await withCorruptLog(options, ({ state }) => assert.is(state, 'corrupt'));
});

test('a new follower stops at the corrupt batch, and catches up once the leader has deleted it', () =>
  withCorruptLog({}, async (_, brokers, clock) => {
    const pass = async (): Promise<void> => {
      for (let n = 0; n < 5; n++) {
        await brokers.settle();
        clock.advance(1_000);
      }
    };
    await brokers.get(2).add([{ ...assignment, info, isKept: false }]);
    await pass();
    const { log } = brokers.replica(2, 0);
    assert.is(log.leo, 3);
    assert.is((await brokers.get(1).deleteRecords(0, 6, 5_000)).error, 'NONE');
    await pass();
    assert.equal([log.logStart, log.leo], [6, 9]);
  }));

test.run();
