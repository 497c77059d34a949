// A follower drops batches that its checkpoints vouch for, and loses power or is killed at every operation.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BrokerCheckpoints } from '../../../../src/engine/broker/storage/broker-checkpoints.ts';
import { ReplicaLoader, segmentLogOf } from '../../../../src/engine/broker/storage/replica-loader.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import { NO_CHECKPOINT } from '../../../../src/engine/log/files/logs-checkpoint.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { threadEnvironment } from '../../coordinator/environment-fixtures.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';
import { type Brokers, directoryOfT, withBrokers } from '../broker-fixtures.ts';

const logDir = { path: '/none', isTemporary: false };
const info = { id: 0, topic: 't', partition: 0, replicas: [1, 2], isr: [1, 2], leader: 1, epoch: 0 };
const config = topicConfig({ 'segment.bytes': 16_384, 'retention.bytes': -1 });
const assignment = { info, topicId: 'A'.repeat(22), config, isExisting: false };
/** These fill five segments. */
const BATCHES = 20;

function append(brokers: Brokers, batches: number): void {
  for (let n = 0; n < batches; n++) brokers.append(0, 1, 4_000);
}

function logOf(brokers: Brokers, id: number): SegmentLog {
  return segmentLogOf(brokers.replica(id, 0)) as SegmentLog;
}

/** Broker 2 has checkpoints for all batches. The leader has none, so that the test can change its log at once. */
function withFollowerOn(disk: FaultyDisk, run: (brokers: Brokers) => Promise<void>): Promise<void> {
  const logDirOf = (id: number) => ({ ...logDir, isTemporary: id === 1 });
  const diskOf = (id: number) => (id === 1 ? new MemoryDisk() : disk);
  return withBrokers({ durability: 'os', ringCapacity: 1 << 18, logDirOf, diskOf }, async (brokers) => {
    for (const id of [1, 2]) await brokers.get(id).assign([assignment], new Map());
    append(brokers, BATCHES);
    await brokers.settle();
    await logOf(brokers, 2).syncSealedSegments();
    await brokers.keepHouse();
    await run(brokers);
  });
}

/** Broker 1 changes its log, and then leads in the next epoch. */
async function lead(brokers: Brokers, change: (log: SegmentLog) => void): Promise<void> {
  const next = { ...info, isr: [1], epoch: 1 };
  await brokers.get(2).applyLeaderAndIsr([{ ...next, leader: -1 }]);
  change(logOf(brokers, 1));
  brokers.replica(1, 0).onTruncated();
  brokers.get(1).lead([{ info: next, followers: [] }]);
  append(brokers, 2);
  await brokers.get(2).applyLeaderAndIsr([next]);
}

const truncations: Record<string, (brokers: Brokers) => Promise<unknown>> = {
  'is truncated across segments': (brokers) => lead(brokers, (log) => log.truncateTo(6)),
  'is truncated to nothing': (brokers) => lead(brokers, (log) => log.truncateTo(0)),
  'restarts at a later offset': (brokers) => lead(brokers, (log) => log.restartAt(100)),
};

function loaderOf(disk: FaultyDisk): ReplicaLoader {
  const environment = { ...threadEnvironment, openDisk: () => disk, openPeerDisk: () => new MemoryDisk() };
  return new ReplicaLoader({ id: 2, durability: 'os', logDir }, environment, () => {}, undefined);
}

const kept = { ...assignment, info: { ...info, leader: -1, epoch: 1 }, isExisting: true };

for (const [what, truncate] of Object.entries(truncations)) {
  test(`a log that ${what} never looks corrupt after a crash`, async () => {
    const left: FaultyDisk[] = [];
    let isWatched = false;
    const disk: FaultyDisk = new FaultyDisk({
      observe: (kind) => {
        if (isWatched && kind !== 'read' && kind !== 'list')
          left.push(disk.kill(), disk.crash(), disk.crash());
      },
    });
    await withFollowerOn(disk, async (brokers) => {
      isWatched = true;
      await truncate(brokers);
      await brokers.settle();
      await brokers.keepHouse();
      isWatched = false;
      assert.ok(brokers.isEqual(0));
    });
    for (const after of left) {
      const { error, events } = (await loaderOf(after).open(kept)).opened;
      assert.equal([error, events.filter(({ action }) => action === 'lost')], [undefined, []]);
    }
    const { opened } = await loaderOf(disk.crash()).open(kept);
    assert.is(opened.hwm, opened.leo, 'the checkpoints rise again');
  });
}

test('a follower that loses its leader while its truncation waits for the checkpoints stops fetching', async () => {
  const disk = new FaultyDisk();
  await withFollowerOn(disk, async (brokers) => {
    disk.holdSyncs();
    await lead(brokers, (log) => log.truncateTo(6));
    await brokers.settle();
    await brokers.get(2).applyLeaderAndIsr([{ ...info, leader: -1, epoch: 2 }]);
    disk.releaseSyncs();
    await brokers.pass(100);
    assert.equal([logOf(brokers, 2).leo, brokers.get(2).catchUp.isBusy], [BATCHES, false]);
  });
});

test('a log that has lost its last segments keeps their offsets, and reports the loss only once', async () => {
  const disk = new FaultyDisk();
  await withBrokers(
    { count: 1, durability: 'os', logDirOf: () => logDir, diskOf: () => disk },
    async (brokers) => {
      await brokers.get(1).assign([{ ...assignment, info: { ...info, replicas: [1], isr: [1] } }], new Map());
      append(brokers, BATCHES);
      await brokers.settle();
      await logOf(brokers, 1).syncSealedSegments();
      await brokers.keepHouse();
    },
  );
  const restarted = disk.kill();
  restarted.remove(`${directoryOfT()}/00000000000000000016.log`);
  restarted.remove(`${directoryOfT()}/00000000000000000012.log`);
  const { leo, events } = (await loaderOf(restarted).open(kept)).opened;
  assert.equal(
    [leo, events.map(({ action, fromOffset }) => [action, fromOffset])],
    [BATCHES, [['lost', 12]]],
  );
  const { opened } = await loaderOf(restarted.kill()).open(kept);
  assert.equal([opened.leo, opened.events], [BATCHES, []]);
});

test('a checkpoint that is being written counts as high, even if the durable one is low', async () => {
  const disk = new FaultyDisk();
  const checkpoints = new BrokerCheckpoints(disk, logDir, assert.unreachable);
  await checkpoints.read();
  checkpoints.set('t-0', { ...NO_CHECKPOINT, end: 5 });
  await checkpoints.write();
  disk.holdSyncs();
  checkpoints.set('t-0', { ...NO_CHECKPOINT, end: 9 });
  void checkpoints.write();
  while (disk.heldSyncs === 0) await Promise.resolve();
  assert.is(checkpoints.lower('t-0', 5), false);
  const lowered = checkpoints.write();
  disk.releaseSyncs();
  await lowered;
  assert.is(checkpoints.lower('t-0', 5), true);
  const next = new BrokerCheckpoints(disk.crash(), logDir, assert.unreachable);
  await next.read();
  assert.is(next.get('t-0').end, 5);
});

test.run();
