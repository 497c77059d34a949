// time limit: 120 s
// only in test:all: it takes seconds of CPU time
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Guard } from '../../../../src/engine/common/types.ts';
import type { Disk } from '../../../../src/engine/log/files/disk.ts';
import { SNAPSHOT_SUFFIX } from '../../../../src/engine/log/files/file-names.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { FaultyDisk } from '../files/faulty-disk.ts';
import {
  append,
  batchAt,
  DIRECTORY,
  fill,
  type ModelBatch,
  openTestLog,
  type TestLogOptions,
} from '../log-fixtures.ts';
import { seededRandom } from '../seeded-random.ts';
import { appendProduced, type Known, known, Producers, truth } from './producer-fixtures.ts';

/** What is known of batches from an offset on. */
function since(offset: number, all: Known): Known {
  return all
    .map(
      ([id, epoch, batches]) => [id, epoch, batches.filter((batch) => batch.baseOffset >= offset)] as const,
    )
    .filter(([, , batches]) => batches.length > 0);
}

/** What each of them has to go on from. */
function lasts(all: Known): Known {
  return all.map(([id, epoch, batches]) => [id, epoch, batches.slice(-1)] as const);
}

function snapshots(disk: Disk): string[] {
  return disk.list(DIRECTORY).filter((name) => name.endsWith(SNAPSHOT_SUFFIX));
}

/** A log of several segments whose snapshots are on the disk, and its batches. */
async function filled(options: TestLogOptions = {}): Promise<{ log: SegmentLog; batches: ModelBatch[] }> {
  const { log } = await openTestLog(options);
  const batches = appendProduced(log, new Producers(3), 90);
  log.flush();
  await log.syncSealedSegments();
  batches.push(...appendProduced(log, new Producers(4), 5));
  log.flush();
  return { log, batches };
}

test('the states of the producers match the batches, staged or written', async () => {
  const { log } = await openTestLog({ disk: new FaultyDisk() });
  const producers = new Producers(1);
  const batches: ModelBatch[] = [];
  for (let n = 0; n < 100; n++) {
    batches.push(...appendProduced(log, producers, 1));
    assert.equal(known(log.producers.states), truth(batches));
  }
});

test('after a kill the states are restored from the newest snapshot and the batches behind it', async () => {
  const disk = new FaultyDisk();
  const { batches } = await filled({ disk });
  assert.ok(snapshots(disk).length >= 3);
  const { log } = await openTestLog({ disk: disk.kill() });
  assert.equal(known(log.producers.states), truth(batches));
});

test('after any truncation the states match the remaining batches', async () => {
  for (const makeDisk of [() => new FaultyDisk(), () => new MemoryDisk()]) {
    const { batches } = await filled({ disk: makeDisk() });
    for (let count = 0; count <= batches.length; count += 3) {
      const { log } = await filled({ disk: makeDisk() });
      const left = batches.slice(0, count);
      log.truncateTo(left.at(-1)?.next ?? 0);
      assert.equal(known(log.producers.states), truth(left));
      const more = appendProduced(log, new Producers(9), 40, 1);
      assert.equal(known(log.producers.states), truth([...left, ...more]));
    }
  }
});

test('a corrupt or missing snapshot does not change the states', async () => {
  const disk = new FaultyDisk();
  const { batches } = await filled({ disk });
  const newest = `${DIRECTORY}/${snapshots(disk).at(-1)}`;
  const { size } = disk.open(newest);
  for (let at = 0; at < size; at += 7) {
    const corrupted = disk.kill();
    const file = corrupted.open(newest);
    const [byte] = file.read(at, 1);
    file.write(at, [Uint8Array.of(byte ^ (1 << (at % 8)))]);
    const { log } = await openTestLog({ disk: corrupted });
    assert.equal(known(log.producers.states), truth(batches), `byte ${at}`);
  }
  for (let length = 0; length < size; length += 11) {
    const cut = disk.kill();
    cut.open(newest).truncate(length);
    const { log } = await openTestLog({ disk: cut });
    assert.equal(known(log.producers.states), truth(batches), `length ${length}`);
  }
  const bare = disk.kill();
  for (const name of snapshots(bare)) bare.remove(`${DIRECTORY}/${name}`);
  const { log } = await openTestLog({ disk: bare });
  assert.equal(known(log.producers.states), truth(batches));
});

test('a snapshot from another leader epoch is ignored', async () => {
  const disk = new FaultyDisk();
  const { log, batches } = await filled({ disk });
  const name = snapshots(disk).at(-1) as string;
  const path = `${DIRECTORY}/${name}`;
  const old = Buffer.from(disk.open(path).read(0, disk.open(path).size));
  const offset = Number(name.slice(0, 20));
  const left = batches.slice(0, 20);
  log.truncateTo((left.at(-1) as ModelBatch).next);
  const producers = new Producers(12);
  while (log.leo < offset + 20) left.push(...appendProduced(log, producers, 1, 1));
  log.flush();
  // As after a power failure that has undone the removal of the file.
  disk.open(path, 'create').write(0, [old]);
  const again = await openTestLog({ disk: disk.kill() });
  assert.equal(known(again.log.producers.states), truth(left));
});

test('a snapshot beyond the end of the log is removed before the log grows again', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk });
  const batches = appendProduced(log, new Producers(2), 4);
  log.flush();
  const stray = `${DIRECTORY}/00000000000000009999.snapshot`;
  disk.open(stray, 'create').write(0, [log.producers.snapshotAt(log.leo)]);
  const after = disk.kill();
  const again = await openTestLog({ disk: after });
  assert.equal(snapshots(after), []);
  assert.equal(known(again.log.producers.states), truth(batches));
});

test('a clean end writes a snapshot of the end if there are producers', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk });
  fill(log, 3);
  await log.close();
  assert.equal(snapshots(disk), []);
  const { log: second } = await openTestLog({ disk, isClean: true, recoveryPoint: log.leo });
  const batches = appendProduced(second, new Producers(2), 7);
  await second.close();
  assert.equal(snapshots(disk), [`${String(second.leo).padStart(20, '0')}.snapshot`]);
  const { log: third } = await openTestLog({ disk, isClean: true, recoveryPoint: second.leo });
  assert.equal(known(third.producers.states), truth(batches));
  // Only the snapshot of the last end stays.
  batches.push(...appendProduced(third, new Producers(21), 1));
  await third.close();
  assert.equal(snapshots(disk), [`${String(third.leo).padStart(20, '0')}.snapshot`]);
});

test('producers stay known after retention has dropped their batches, also after a kill', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk, config: { 'retention.bytes': 20_000 } });
  const producers = new Producers(5);
  const batches = [batchAt(0, { producer: [77, 3, 0] })];
  append(log, batches[0]);
  for (let round = 0; round < 8; round++) {
    batches.push(...appendProduced(log, producers, 30));
    log.flush();
    log.committed = log.leo;
    // As in a round of housekeeping.
    log.applyRetention(0);
    await log.syncSealedSegments();
  }
  assert.ok(log.logStart > 0);
  assert.equal(known(log.producers.states), truth(batches));
  const offsets = snapshots(disk).map((name) => Number(name.slice(0, 20)));
  // A few snapshots from before the log's start are kept for reuse.
  assert.equal(
    offsets.filter((offset) => offset >= log.logStart),
    log.segments.map(({ baseOffset }) => baseOffset),
  );
  assert.ok(offsets.filter((offset) => offset < log.logStart).length <= 4, `${offsets}`);
  const again = await openTestLog({ disk: disk.kill(), logStart: log.logStart });
  assert.equal(known(again.log.producers.states), truth(batches));
});

test('a kill loses no producer whose batches were dropped since the last housekeeping', async () => {
  const disk = new FaultyDisk();
  const config = { 'segment.bytes': 16_384, 'retention.bytes': 16_384 };
  const { log } = await openTestLog({ disk, config });
  const batches = [batchAt(0, { producer: [77, 3, 0] })];
  append(log, batches[0]);
  const producers = new Producers(5);
  for (let n = 0; n < 200; n++) {
    batches.push(...appendProduced(log, producers, 1));
    log.flush();
    log.committed = log.leo;
    if (n % 7 > 0) continue;
    const again = await openTestLog({ disk: disk.kill(), config, logStart: log.logStart });
    assert.equal(lasts(known(again.log.producers.states)), lasts(truth(batches)), `${n}`);
  }
  assert.ok(log.logStart > 0);
});

test('no snapshot is written while the batches have all producers', async () => {
  const disk = new FaultyDisk();
  const config = { 'segment.bytes': 16_384, 'retention.bytes': 16_384 };
  const { log } = await openTestLog({ disk, config });
  for (let n = 0; n < 200; n++) {
    append(log, batchAt(log.leo, { valueBytes: 400, producer: [1, 0, n] }));
    log.flush();
    log.committed = log.leo;
    if (n % 20 === 0) await log.syncSealedSegments([]);
  }
  assert.ok(log.logStart > 0);
  assert.equal(snapshots(disk), []);
});

test('a snapshot from before the oldest batch is not used', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk, config: { 'retention.bytes': 20_000 } });
  const producers = new Producers(5);
  const batches = appendProduced(log, producers, 5);
  log.flush();
  const old = log.producers.snapshotAt(log.leo);
  const oldPath = `${DIRECTORY}/${String(log.leo).padStart(20, '0')}.snapshot`;
  while (log.logStart === 0) {
    batches.push(...appendProduced(log, producers, 10));
    log.flush();
    log.committed = log.leo;
  }
  const killed = disk.kill();
  for (const name of snapshots(killed)) killed.remove(`${DIRECTORY}/${name}`);
  killed.open(oldPath, 'create').write(0, [old]);
  const { log: again } = await openTestLog({ disk: killed, logStart: log.logStart });
  assert.equal(
    known(again.producers.states),
    truth(batches.filter(({ base }) => base >= again.segments[0].baseOffset)),
  );
});

test('a log that is new, or was scanned, is never read for its producers', async () => {
  let disk = new FaultyDisk();
  const { log } = await openTestLog({ disk });
  const reads = async (written: SegmentLog, on: FaultyDisk): Promise<number> => {
    const before = on.count('read');
    for (let round = 0; round < 5; round++) {
      fill(written, 20, { valueBytes: 400 });
      await written.syncSealedSegments();
    }
    return on.count('read') - before;
  };
  assert.is(await reads(log, disk), 0);
  assert.ok(snapshots(disk).length >= 5);
  disk = disk.kill();
  const { log: again } = await openTestLog({ disk });
  const before = disk.count('read');
  for (const name of snapshots(disk)) disk.remove(`${DIRECTORY}/${name}`);
  assert.equal(known(again.producers.states), []);
  assert.is(disk.count('read'), before);
  assert.is(await reads(again, disk), 0);
});

test('in memory a truncated log keeps the producers whose batches were dropped', async () => {
  const { log } = await openTestLog({ config: { 'retention.bytes': 20_000 } });
  const producers = new Producers(5);
  const batches = [batchAt(0, { producer: [77, 3, 0] })];
  append(log, batches[0]);
  while (log.logStart === 0) {
    batches.push(...appendProduced(log, producers, 10));
    log.flush();
    log.committed = log.leo;
  }
  const end = log.leo;
  appendProduced(log, producers, 5);
  log.truncateTo(end);
  assert.equal(known(log.producers.states), truth(batches));
});

test('the producers of deleted records stay known', async () => {
  const disk = new FaultyDisk();
  const { log, batches } = await filled({ disk });
  log.committed = log.leo;
  log.deleteBefore(log.leo);
  await log.syncSealedSegments();
  assert.equal(known(log.producers.states), truth(batches));
  const { log: again } = await openTestLog({ disk: disk.kill(), logStart: log.leo });
  assert.equal(known(again.producers.states), truth(batches));
});

test("a log that restarts takes over the leader's snapshot, and adds later batches", async () => {
  const disk = new FaultyDisk();
  const { log, batches } = await filled({ disk });
  const told = log.producers.snapshotAt(log.leo);
  const { log: other } = await openTestLog({ disk: new FaultyDisk() });
  appendProduced(other, new Producers(30), 3);
  other.restartAt(log.leo, told);
  assert.equal(known(other.producers.states), truth(batches));
  const more = appendProduced(other, new Producers(31), 3);
  assert.equal(known(other.producers.states), truth([...batches, ...more]));
  other.restartAt(log.leo);
  assert.equal(known(other.producers.states), []);
});

test('a log that has restarted keeps the producers after a kill, and after a power failure once it was synced', async () => {
  const { log, batches } = await filled();
  const disk = new FaultyDisk();
  const { log: other } = await openTestLog({ disk });
  other.restartAt(log.leo, log.producers.snapshotAt(log.leo));
  const more = appendProduced(other, new Producers(31), 3);
  other.flush();
  const survives = async (left: Disk): Promise<void> => {
    const { log: again } = await openTestLog({ disk: left, logStart: log.leo });
    assert.equal(known(again.producers.states), truth([...batches, ...more]));
  };
  await survives(disk.kill());
  await other.sync();
  await survives(disk.crash());
});

test('a truncation after a kill loses no producer whose batches were dropped', async () => {
  const disk = new FaultyDisk();
  const config = { 'segment.bytes': 16_384, 'retention.bytes': 16_384 };
  const { log } = await openTestLog({ disk, config });
  const producers = new Producers(5);
  const batches = [batchAt(0, { producer: [77, 3, 0] })];
  append(log, batches[0]);
  while (log.logStart === 0) {
    // The last segments are not committed.
    log.committed = batches[Math.max(0, batches.length - 100)].base;
    batches.push(...appendProduced(log, producers, 1));
    log.flush();
  }
  const end = log.committed;
  const { log: again } = await openTestLog({ disk: disk.kill(), config, logStart: log.logStart });
  again.truncateTo(end);
  const left = batches.filter(({ base }) => base < end);
  assert.equal(lasts(known(again.producers.states)), lasts(truth(left)));
});

test('batches that were overwritten during the append leave no producer', async () => {
  const { log } = await openTestLog();
  const batches = appendProduced(log, new Producers(6), 3);
  log.flush();
  let isWhole = true;
  const guard: Guard = { framePosition: 0, intact: () => true, intactSince: () => isWhole };
  const take = (): ModelBatch => {
    const batch = batchAt(log.leo, { producer: [50, 0, 0] });
    log.append(batch.bytes, 0, batch.bytes.length, guard);
    return batch;
  };
  isWhole = false;
  take();
  assert.is(log.flush(), false);
  assert.equal(known(log.producers.states), truth(batches));
  isWhole = true;
  batches.push(take());
  assert.equal(
    known(log.producers.states),
    truth(batches.slice(0, -1)),
    'the staged batch does not count yet',
  );
  assert.is(log.flush(), true);
  assert.equal(known(log.producers.states), truth(batches));
});

test('batches that the disk rejected leave no producer', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk });
  const batches = appendProduced(log, new Producers(7), 3);
  log.flush();
  appendProduced(log, new Producers(8), 1);
  disk.fail({ kind: 'write', nth: 1, code: 'EIO' });
  assert.throws(() => log.flush());
  assert.equal(known(log.producers.states), truth(batches));
});

test('after random operations and kills the states match the batches', async () => {
  for (let seed = 1; seed <= 25; seed++) {
    const random = seededRandom(seed);
    let disk = new FaultyDisk({ seed });
    const producers = new Producers(seed);
    const config = { 'segment.bytes': 16_384, 'retention.bytes': 40_000 };
    let { log } = await openTestLog({ disk, config });
    let batches: ModelBatch[] = [];
    let epoch = 0;
    let wasCut = false;
    for (let step = 0; step < 60; step++) {
      const choice = random(10);
      if (choice < 5) batches.push(...appendProduced(log, producers, 1 + random(20), epoch));
      else if (choice < 6) await log.syncSealedSegments();
      else if (choice < 7) {
        log.flush();
        const { logStart } = log;
        const cut = batches.filter(({ next }) => next <= logStart + random(Math.max(1, log.leo - logStart)));
        const end = Math.max(logStart, cut.at(-1)?.next ?? 0);
        batches = batches.filter(({ next }) => next <= end);
        wasCut ||= end < log.leo;
        log.truncateTo(end);
        epoch += 1;
      } else if (choice < 8) {
        log.flush();
        log.committed = log.leo;
        log.applyRetention(0);
        await log.syncSealedSegments();
      } else {
        log.flush();
        const isClean = choice === 9;
        if (isClean) await log.close();
        const { logStart, recoveryPoint } = log;
        disk = disk.kill();
        ({ log } = await openTestLog({ disk, config, isClean, logStart, recoveryPoint }));
      }
      if (random(3) > 0) continue;
      const { logStart, producers: found } = log;
      const seen = known(found.states);
      const all = truth(batches);
      const which = `seed ${seed}, step ${step}`;
      if (!wasCut) assert.equal(lasts(seen), lasts(all), which);
      // After a truncation, a kill may lose producers whose batches retention has dropped, but no others.
      assert.equal(since(logStart, seen), since(logStart, all), which);
      for (const [id, epoch, tail] of seen) {
        const { 2: whole = [] } = all.find(([each, itsEpoch]) => each === id && itsEpoch === epoch) ?? [];
        assert.equal(tail, whole.slice(whole.length - tail.length), which);
      }
    }
  }
});

test('a log whose disk fails while it restarts does not have the new start without the producers', async () => {
  const { log, batches } = await filled();
  const snapshot = log.producers.snapshotAt(log.leo);
  const starts = new Set<number>();
  for (let nth = 1; nth <= 10; nth++) {
    const disk = new FaultyDisk();
    const { log: other } = await openTestLog({ disk });
    disk.fail({ kind: 'any', nth, code: 'ENOSPC', always: true });
    try {
      other.restartAt(log.leo, snapshot);
    } catch {
      // The broker goes offline.
    }
    const { log: again } = await openTestLog({ disk: disk.kill() });
    starts.add(again.logStart);
    assert.equal(
      known(again.producers.states),
      again.logStart === 0 ? [] : truth(batches),
      `operation ${nth}`,
    );
  }
  assert.equal([...starts], [0, log.leo]);
});

test.run();
