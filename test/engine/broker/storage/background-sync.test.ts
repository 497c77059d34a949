// With durability 'os', a broker syncs its logs in the background.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { validateReader } from '../../../../src/engine/broker/api/fetch.ts';
import { segmentLogOf } from '../../../../src/engine/broker/storage/replica-loader.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import {
  CHECKPOINT_INTERVAL_MS,
  MAX_CONCURRENT_SYNCS,
  MAX_SYNC_BACKLOG_BYTES,
  SYNC_INTERVAL_MS,
} from '../../../../src/engine/common/limits.ts';
import { encodeEmptyBatch } from '../../../../src/engine/log/batch/empty-batch.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { FakeClock } from '../../coordinator/environment-fixtures.ts';
import { restamped, TEST_SEED } from '../../log/batch/record-batch-fixtures.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';
import { batchAt, openTestLog } from '../../log/log-fixtures.ts';
import { type Brokers, directoryOfT, withBrokers } from '../broker-fixtures.ts';

const CRASHES = 12;

interface Scene {
  readonly brokers: Brokers;
  readonly clock: FakeClock;
  readonly leo: number;
  pass(durationMs: number): Promise<void>;
}

/** One broker on this disk. It opens the logs that are there, if `isExisting`. */
async function withBroker(
  disk: FaultyDisk,
  { partitions = 1, isExisting = false },
  run: (scene: Scene) => Promise<void> | void,
): Promise<void> {
  const clock = new FakeClock();
  const logDirOf = () => ({ path: '/unused', isTemporary: false });
  await withBrokers({ count: 1, durability: 'os', logDirOf, diskOf: () => disk, clock }, async (brokers) => {
    const assignments = Array.from({ length: partitions }, (_, id) => ({
      info: { id, topic: 't', partition: id, replicas: [1], isr: [1], leader: 1, epoch: 0 },
      topicId: 'A'.repeat(22),
      config: topicConfig({ 'segment.bytes': 16_384, 'retention.bytes': 10_000, 'retention.ms': -1 }),
      isExisting,
    }));
    const [{ state, leo, error }] = await brokers.get(1).assign(assignments, new Map());
    assert.is(state, 'online', error);
    const pass = async (durationMs: number): Promise<void> => {
      await brokers.settle();
      clock.advance(durationMs);
      await brokers.settle();
    };
    await run({ brokers, clock, leo, pass });
  });
}

async function assertSurvives(disk: FaultyDisk, end: number): Promise<void> {
  for (let n = 0; n < CRASHES; n++)
    await withBroker(disk.crash(), { isExisting: true }, ({ leo }) => assert.ok(leo >= end, `${leo}`));
}

test('the last write before idleness is synced after a second, with the small files, and only once', () => {
  const disk = new FaultyDisk();
  return withBroker(disk, {}, async ({ brokers, pass }) => {
    brokers.append(0);
    await pass(SYNC_INTERVAL_MS);
    await assertSurvives(disk, 1);
    for (let n = 0; n < CRASHES; n++) {
      const files = disk.crash().snapshot();
      for (const name of ['start-0', 'leader-epoch-checkpoint'])
        assert.equal(
          files.get(`${directoryOfT()}/${name}`),
          disk.snapshot().get(`${directoryOfT()}/${name}`),
        );
    }
    await brokers.keepHouse();
    const operations = [disk.count('sync'), disk.count('syncDirectory')];
    await brokers.keepHouse();
    await pass(SYNC_INTERVAL_MS);
    assert.equal([disk.count('sync'), disk.count('syncDirectory')], operations);
  });
});

test('the first records of a log that was empty when its broker was killed are synced with the topic id', async () => {
  const disk = new FaultyDisk();
  let restarted = disk;
  await withBroker(disk, {}, () => {
    restarted = disk.kill();
  });
  await withBroker(restarted, { isExisting: true }, async ({ brokers, pass }) => {
    brokers.append(0);
    await pass(SYNC_INTERVAL_MS);
    await assertSurvives(restarted, 1);
  });
});

test('a slow sync delays no commit, and shows in the metrics', () => {
  const disk = new FaultyDisk();
  return withBroker(disk, { partitions: 8 }, async ({ brokers, clock, pass }) => {
    const unsyncedMs = (): number => brokers.get(1).metrics.unsyncedMs(clock.nowMs());
    for (let id = 0; id < 8; id++) brokers.append(id);
    disk.holdSyncs();
    await pass(SYNC_INTERVAL_MS);
    brokers.append(0);
    await pass(2 * SYNC_INTERVAL_MS);
    assert.is(brokers.replica(1, 0).hwm, 2);
    assert.is(disk.heldSyncs, MAX_CONCURRENT_SYNCS);
    assert.ok(Math.abs(unsyncedMs() - 3 * SYNC_INTERVAL_MS) <= 1, `${unsyncedMs()}`);
    disk.releaseSyncs();
    await pass(0);
    assert.is(unsyncedMs(), 0);
    await assertSurvives(disk, 2);
  });
});

test('a broker may have an I/O thread for each sync only while an urgent sync is in progress', () => {
  const disk = new FaultyDisk();
  const partitions = 4 * MAX_CONCURRENT_SYNCS;
  return withBroker(disk, { partitions }, async ({ brokers, pass }) => {
    const { logs } = brokers.get(1);
    const brokerCount = 3;
    for (let id = 0; id < partitions; id++) brokers.append(id);
    disk.holdSyncs();
    await pass(SYNC_INTERVAL_MS);
    const count = () => ({ syncs: disk.heldSyncs, maxThreads: logs.maxIoThreads(brokerCount) });
    const before = count();
    for (let id = MAX_CONCURRENT_SYNCS; id < partitions; id++) void logs.syncUrgently(brokers.replica(1, id));
    await pass(0);
    const during = count();
    disk.releaseSyncs();
    await logs.whenIdle();
    assert.equal(before, { syncs: 4, maxThreads: 2 });
    assert.equal(during, { syncs: 8, maxThreads: 8 });
    assert.equal(count(), { syncs: 0, maxThreads: 2 });
  });
});

test('a broker whose disk is far behind delays commits until it has caught up, and says so once', () => {
  const disk = new FaultyDisk();
  return withBroker(disk, {}, async ({ brokers, pass }) => {
    const broker = brokers.get(1);
    const replica = brokers.replica(1, 0);
    const responses = brokers.attach(1, 7);
    const warnings = (): number => brokers.notifications.filter(({ type }) => type === 'warning').length;
    for (const round of [0, 1]) {
      disk.holdSyncs();
      brokers.appendStaged(0);
      // The batch counts as much larger than it is.
      broker.logs.add(replica, MAX_SYNC_BACKLOG_BYTES);
      await pass(0);
      assert.equal([replica.hwm, warnings()], [2 * round + 1, round]);
      brokers.appendStaged(0, 1, 100, undefined, { client: 7, waitsFor: 'stored' });
      await pass(100);
      assert.equal([replica.hwm, responses.length, warnings()], [2 * round + 1, round, 1]);
      disk.releaseSyncs();
      await pass(0);
      assert.equal([replica.hwm, responses.length], [2 * round + 2, round + 1]);
    }
  });
});

test('a broker that closes while its disk is far behind acknowledges what it has written', () => {
  const disk = new FaultyDisk();
  return withBroker(disk, {}, async ({ brokers, pass }) => {
    const responses = brokers.attach(1, 7);
    disk.holdSyncs();
    brokers.appendStaged(0);
    brokers.get(1).logs.add(brokers.replica(1, 0), MAX_SYNC_BACKLOG_BYTES);
    await pass(0);
    for (const waitsFor of ['stored', 'committed'] as const)
      brokers.appendStaged(0, 1, 100, undefined, { client: 7, waitsFor });
    await pass(100);
    assert.is(responses.length, 0);
    const closed = brokers.get(1).close();
    disk.releaseSyncs();
    await closed;
    assert.equal(
      responses.map(({ error }) => error),
      ['NONE', 'NONE'],
    );
  });
});

test('a writer that keeps the disk behind stops neither its own commits, nor those of a quiet log', () => {
  const disk = new FaultyDisk();
  return withBroker(disk, { partitions: 2 }, async ({ brokers, pass }) => {
    const [busy, quiet] = [0, 1].map((id) => brokers.replica(1, id));
    for (const { id } of [busy, quiet]) brokers.append(id);
    await pass(SYNC_INTERVAL_MS);
    disk.holdSyncs();
    for (let round = 1; round <= 5; round++) {
      brokers.appendStaged(0);
      brokers.get(1).logs.add(busy, 2 * MAX_SYNC_BACKLOG_BYTES);
      brokers.append(1);
      await pass(0);
      assert.is(quiet.hwm, quiet.log.leo);
      if (round === 1) continue;
      assert.ok(busy.hwm < busy.log.leo);
      disk.releaseSyncs(disk.heldSyncs);
      await pass(0);
      assert.is(busy.hwm, busy.log.leo - 1);
    }
    disk.releaseSyncs();
  });
});

test('housekeeping does not sync a log before its time', () =>
  withBroker(new FaultyDisk(), {}, async ({ brokers, pass }) => {
    await pass(CHECKPOINT_INTERVAL_MS - SYNC_INTERVAL_MS / 2);
    brokers.append(0);
    await pass(SYNC_INTERVAL_MS - 1);
    assert.is(brokers.replica(1, 0).log.isSynced, false);
    await pass(1);
    assert.is(brokers.replica(1, 0).log.isSynced, true);
  }));

test('a failed sync takes the partition offline, and the next start syncs what it had not written', async () => {
  let segmentSyncs = 0;
  const disk = new FaultyDisk({
    observe: (kind, path) => {
      if (kind === 'sync' && path.endsWith('.log')) segmentSyncs++;
    },
  });
  await withBroker(disk, {}, async ({ brokers, pass }) => {
    brokers.append(0, 4, 3_900);
    disk.fail({ kind: 'sync', nth: 1, code: 'EIO' });
    await pass(SYNC_INTERVAL_MS);
    assert.is(brokers.replica(1, 0).state, 'offline');
    assert.ok(brokers.notifications.some((each) => each.type === 'disk-failed' && each.code === 'EIO'));
    const read = { partitionId: 0, epoch: 0, fromAnyReplica: true };
    assert.is(validateReader(brokers.get(1), read), 'KAFKA_STORAGE_ERROR');
    await pass(10 * SYNC_INTERVAL_MS);
    await brokers.get(1).close();
    assert.is(segmentSyncs, 1);
  });
  const restarted = disk.kill();
  await withBroker(restarted, { isExisting: true }, ({ pass }) => pass(SYNC_INTERVAL_MS));
  await assertSurvives(restarted, 4);
});

test('a deletion of records waits for the sync of its own log only', () =>
  withBroker(new FaultyDisk(), { partitions: 2 }, async ({ brokers, pass }) => {
    for (const id of [0, 1]) brokers.append(id, 2);
    await pass(0);
    assert.is((await brokers.get(1).deleteRecords(0, 1, 5_000)).error, 'NONE');
    assert.equal(
      [0, 1].map((id) => brokers.replica(1, id).log.isSynced),
      [true, false],
    );
  }));

test('a follower reports that it has caught up only after it has synced what it copied', () => {
  const disks = [new FaultyDisk(), new FaultyDisk()];
  const logDirOf = () => ({ path: '/unused', isTemporary: false });
  const diskOf = (id: number) => disks[id - 1];
  return withBrokers({ durability: 'os', logDirOf, diskOf, clock: new FakeClock() }, async (brokers) => {
    const info = { id: 0, topic: 't', partition: 0, replicas: [1, 2], isr: [1], leader: 1, epoch: 0 };
    const assignment = { info, topicId: 'A'.repeat(22), config: topicConfig({}), isExisting: false };
    await brokers.get(1).assign([assignment], new Map());
    brokers.append(0, 3);
    await brokers.get(2).add([assignment]);
    disks[1].holdSyncs();
    while (brokers.replica(2, 0).source !== 'ring') await brokers.settle();
    const hasReported = (): boolean => brokers.notifications.some(({ type }) => type === 'caught-up');
    assert.equal([brokers.replica(2, 0).log.leo, hasReported()], [3, false]);
    disks[1].releaseSyncs();
    await brokers.settle();
    assert.ok(hasReported());
  });
});

test('a follower that has copied a compacted log keeps all of it through a power loss, without a checkpoint', () => {
  const disks = [new FaultyDisk(), new FaultyDisk()];
  const logDirOf = () => ({ path: '/unused', isTemporary: false });
  const diskOf = (id: number) => disks[id - 1];
  return withBrokers({ durability: 'os', logDirOf, diskOf, clock: new FakeClock() }, async (brokers) => {
    const info = { id: 0, topic: 't', partition: 0, replicas: [1, 2], isr: [1], leader: 1, epoch: 0 };
    const config = topicConfig({ 'cleanup.policy': 'compact', 'segment.bytes': 16_384 });
    const assignment = { info, topicId: 'A'.repeat(22), config, isExisting: false };
    await brokers.get(1).assign([assignment], new Map());
    const log = segmentLogOf(brokers.replica(1, 0)) as SegmentLog;
    const [first, last] = [0, 10].map((base) => batchAt(base, { valueBytes: 4_000 }).bytes);
    for (const batch of [first, encodeEmptyBatch('filler', 3, 10, 0, TEST_SEED), last])
      log.append(restamped(batch, log.stampSeed), 0, batch.length);
    brokers.append(0);
    await brokers.settle();
    await brokers.get(2).add([assignment]);
    while (!brokers.notifications.some(({ type }) => type === 'caught-up')) await brokers.settle();
    const copy = await openTestLog({
      disk: disks[1].crash(),
      directory: log.directory,
      config: { 'cleanup.policy': 'compact' },
      syncedEnd: 0,
    });
    assert.equal([copy.log.leo, copy.log.segments.length], [14, 2]);
  });
});

test('retention does not raise the recovery point beyond what is synced', () => {
  const disk = new FaultyDisk();
  return withBroker(disk, {}, async ({ brokers, pass }) => {
    for (let n = 0; n < 20; n++) {
      brokers.append(0, 1, 3_900);
      brokers.get(1).runOnce();
    }
    const log = segmentLogOf(brokers.replica(1, 0)) as SegmentLog;
    assert.ok(log.logStart > 0);
    assert.equal([log.recoveryPoint, log.synced], [0, { start: 0, end: 0 }]);
    await pass(SYNC_INTERVAL_MS);
    assert.equal([log.recoveryPoint, log.synced], [log.logStart, { start: log.logStart, end: 20 }]);
  });
});

test.run();
