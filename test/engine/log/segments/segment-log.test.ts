import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Guard } from '../../../../src/engine/common/types.ts';
import { batchBytes, readBaseOffset } from '../../../../src/engine/log/batch/record-batch.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { CorruptSegmentError } from '../../../../src/engine/log/segments/segment.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { FaultyDisk } from '../files/faulty-disk.ts';
import {
  append,
  batchAt,
  bytesOf,
  DIRECTORY,
  fill,
  newTestLog,
  openTestLog,
  readAll,
  segmentFiles,
} from '../log-fixtures.ts';

/** A ring that a test can overwrite. */
class TestGuard implements Guard {
  framePosition = 0;
  isIntact = true;
  isIntactSince = true;

  intact(): boolean {
    return this.isIntact;
  }

  intactSince(): boolean {
    return this.isIntactSince;
  }
}

test('appended batches can be read from every offset, across segments', async () => {
  const { log, disk } = await openTestLog({ config: { 'segment.bytes': 16_384 } });
  const batches = fill(log, 300);
  assert.is(log.leo, 900);
  assert.ok(segmentFiles(disk).length > 2);
  assert.ok(readAll(log).equals(bytesOf(batches)));
  assert.ok(readAll(log, 0, 1).equals(bytesOf(batches)));
  for (let offset = 0; offset < log.leo; offset++) {
    const extent = log.read(offset, 1, log.leo);
    assert.ok(extent !== undefined, `offset ${offset}`);
    assert.is(readBaseOffset(extent.bytes, extent.from), offset - (offset % 3));
    assert.is(extent.to - extent.from, batchBytes(extent.bytes, extent.from));
  }
  assert.is(log.read(log.leo, 1_000, log.leo), undefined);
});

test('a read respects its size limit and its end offset', async () => {
  const { log } = await openTestLog();
  const [first, second, third] = fill(log, 3);
  const two = first.bytes.length + second.bytes.length;
  assert.ok(readAll(log, 0, two, 9).equals(bytesOf([first, second, third])));
  const extent = log.read(0, two, 9);
  assert.is(extent && extent.to - extent.from, two);
  const bounded = log.read(0, 1 << 20, 8);
  assert.is(bounded && bounded.to - bounded.from, two, 'the third batch reaches beyond the end');
  assert.is(log.read(0, 1 << 20, 2), undefined);
});

test('staged batches count in the LEO, and cannot be read before they are written', async () => {
  const { log } = await openTestLog();
  const batch = batchAt(0);
  append(log, batch);
  assert.is(log.leo, 3);
  assert.is(log.written, 0);
  assert.is(log.read(0, 1 << 20, 3), undefined);
  assert.is(log.flush(), true);
  assert.is(log.written, 3);
  assert.ok(readAll(log).equals(bytesOf([batch])));
});

test('many small batches are written in one call', async () => {
  const disk = new MemoryDisk();
  let writes = 0;
  const counting = new Proxy(disk, {
    get: (target, name) => {
      const member = Reflect.get(target, name);
      if (name !== 'open') return typeof member === 'function' ? member.bind(target) : member;
      return (path: string, mode?: 'create') => {
        const file = target.open(path, mode);
        const write = file.write.bind(file);
        file.write = (position, pieces) => {
          if (path.endsWith('.log')) writes++;
          write(position, pieces);
        };
        return file;
      };
    },
  });
  const { log } = await openTestLog({ disk: counting });
  fill(log, 20);
  assert.is(writes, 1);
});

test('in memory, a segment gets the size of the one before, so that it need not grow', async () => {
  const { log } = await openTestLog({ config: { 'segment.bytes': 65_536 } });
  const memoryOf: Set<ArrayBufferLike | undefined>[] = [];
  for (let n = 0; n < 10_000 && log.segments.length < 5; n++) {
    const offset = log.leo;
    fill(log, 1);
    const segment = log.segments.length - 1;
    memoryOf[segment] ??= new Set();
    memoryOf[segment].add(log.read(offset, 1, log.leo)?.bytes.buffer);
  }
  const [first, ...others] = memoryOf.slice(0, 4).map(({ size }) => size);
  assert.ok(first > 1, 'the first segment has no expected size');
  assert.equal(others, [1, 1, 1]);
});

test('a batch that is larger than a segment gets its own', async () => {
  const { log, disk } = await openTestLog();
  const batches = [
    ...fill(log, 2),
    ...fill(log, 1, { valueBytes: 20_000 }),
    ...fill(log, 1, { valueBytes: 20_000 }),
    ...fill(log, 2),
  ];
  assert.ok(readAll(log).equals(bytesOf(batches)));
  assert.is(segmentFiles(disk).length, 4);
});

test('staged batches that were overwritten are dropped', async () => {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk });
  const before = fill(log, 5);
  const guard = new TestGuard();
  for (let n = 0; n < 3; n++) {
    const { bytes } = batchAt(log.leo);
    assert.is(log.append(bytes, 0, bytes.length, guard), true);
  }
  guard.isIntactSince = false;
  assert.is(log.flush(), false);
  assert.is(log.leo, 15);
  assert.is(log.written, 15);
  assert.ok(readAll(log).equals(bytesOf(before)));
  const reopened = await openTestLog({ disk });
  assert.is(reopened.log.leo, 15);
  assert.equal(reopened.opened.events, []);
  const after = fill(reopened.log, 2);
  assert.ok(readAll(reopened.log).equals(bytesOf([...before, ...after])));
});

test('a frame that was overwritten before staging drops those staged before it', async () => {
  const { log } = await openTestLog();
  const guard = new TestGuard();
  const { bytes } = batchAt(0);
  log.append(bytes, 0, bytes.length, guard);
  guard.isIntact = false;
  const torn = batchAt(77).bytes;
  assert.is(log.append(torn, 0, torn.length, guard), false);
  assert.is(log.leo, 0);
});

test('a batch that begins an epoch is dropped with the overwritten ones before it', async () => {
  const { log } = await openTestLog();
  const guard = new TestGuard();
  const [first, next] = [batchAt(0).bytes, batchAt(3, { epoch: 1 }).bytes];
  log.append(first, 0, first.length, guard);
  guard.isIntactSince = false;
  assert.equal([log.append(next, 0, next.length, guard), log.leo], [false, 0]);
});

test('retention drops the oldest segments, but no uncommitted records', async () => {
  const { log, disk } = await openTestLog({ config: { 'retention.bytes': 20_000 } });
  fill(log, 300);
  assert.is(log.logStart, 0, 'nothing is committed');
  log.committed = Number.MAX_SAFE_INTEGER;
  const batches = fill(log, 600);
  assert.ok(log.logStart > 0);
  assert.ok(log.bytes >= 20_000 && log.bytes < 20_000 + 2 * 16_384 + 1, `${log.bytes}`);
  assert.is(segmentFiles(disk)[0], `${String(log.logStart).padStart(20, '0')}.log`);
  const kept = batches.filter(({ base }) => base >= log.logStart);
  assert.ok(readAll(log).subarray(-bytesOf(kept).length).equals(bytesOf(kept)));
});

function cloneOf(disk: MemoryDisk): MemoryDisk {
  const copy = new MemoryDisk();
  copy.makeDirectory(DIRECTORY);
  for (const name of disk.list(DIRECTORY)) {
    const from = disk.open(`${DIRECTORY}/${name}`);
    const to = copy.open(`${DIRECTORY}/${name}`, 'create');
    to.write(0, [Uint8Array.from(from.read(0, from.size))]);
  }
  return copy;
}

test('after a truncation the log continues there, and truncated batches never return', async () => {
  for (const offset of [0, 1, 3, 150, 449, 450, 451, 897, 898, 899, 900, 1_000]) {
    const disk = new MemoryDisk();
    const { log } = await openTestLog({ disk });
    const batches = fill(log, 300);
    log.truncateTo(offset);
    const kept = batches.filter(({ next }) => next <= offset);
    assert.is(log.leo, Math.min(offset - (offset % 3), 900));
    assert.ok(readAll(log).equals(bytesOf(kept)), `truncated to ${offset}`);
    const reopened = await openTestLog({ disk: cloneOf(disk) });
    assert.is(reopened.log.leo, log.leo);
    const after = fill(log, 100, { valueBytes: 17 });
    assert.ok(readAll(log).equals(bytesOf([...kept, ...after])));
  }
});

test('a truncation that fails because of corruption leaves a consistent log', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk });
  fill(log, 300);
  await log.syncSealedSegments();
  const names = segmentFiles(disk);
  const base = Number(names[1].slice(0, 20));
  // The magic byte of a batch in the middle of the second segment.
  disk.flipBit(`${DIRECTORY}/${names[1]}`, 8 * (batchAt(0).bytes.length * 40 + 16));
  assert.throws(
    () => log.truncateTo(base + 200),
    (error: unknown) => error instanceof CorruptSegmentError,
  );
  const end = Number(names[2].slice(0, 20));
  assert.is(log.leo, end);
  assert.is(log.written, end);
});

test('a read returns the batches before corruption, and the next one throws', async () => {
  for (const [byte, what] of [
    [16, 'magic'],
    [7, 'base offset'],
  ] as const) {
    const disk = new FaultyDisk();
    const { log } = await openTestLog({ disk });
    const batches = fill(log, 20);
    await log.syncSealedSegments();
    const before = bytesOf(batches.slice(0, 10));
    disk.flipBit(`${DIRECTORY}/${segmentFiles(disk)[0]}`, 8 * (before.length + byte));
    for (let check = 0; check < 2; check++) {
      const extent = log.read(3, 1 << 20, log.leo);
      assert.is(extent && extent.to - extent.from, before.length - batches[0].bytes.length, what);
      assert.throws(
        () => log.read(30, 1 << 20, log.leo),
        (error: unknown) => error instanceof CorruptSegmentError && error.position === before.length,
        what,
      );
    }
  }
});

test('restartAt() empties the log', async () => {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk });
  fill(log, 300);
  log.restartAt(5_000);
  assert.is(log.logStart, 5_000);
  assert.is(log.leo, 5_000);
  assert.is(log.lastEpoch, -1);
  const batches = fill(log, 4);
  assert.ok(readAll(log).equals(bytesOf(batches)));
  const reopened = await openTestLog({ disk, logStart: 5_000 });
  assert.is(reopened.log.logStart, 5_000);
  assert.ok(readAll(reopened.log).equals(bytesOf(batches)));
});

test('deleteBefore() drops whole segments, and the last one too if nothing is left', async () => {
  const { log, disk } = await openTestLog({ disk: new FaultyDisk() });
  const batches = fill(log, 300);
  const files = segmentFiles(disk).length;
  log.deleteBefore(500);
  assert.is(log.logStart, 500);
  assert.ok(segmentFiles(disk).length < files);
  assert.ok(readAll(log).equals(bytesOf(batches.filter(({ next }) => next > 500))));
  log.deleteBefore(900);
  assert.is(log.logStart, 900);
  assert.is(log.read(900, 1_000, 900), undefined);
  assert.is(segmentFiles(disk).length, 1);
  const after = fill(log, 3);
  assert.is(after[0].base, 900);
  assert.ok(readAll(log).equals(bytesOf(after)));
});

test('retain() seals and drops segments by their age', async () => {
  const start = 1_700_000_000_000;
  const config = { 'segment.ms': 1_000, 'retention.ms': 10_000 };
  const { log, disk } = await openTestLog({ config });
  log.committed = Number.MAX_SAFE_INTEGER;
  fill(log, 2, { timestamp: start });
  for (const laterMs of [0, 500, 999]) log.applyRetention(start + laterMs);
  assert.is(segmentFiles(disk).length, 1);
  log.applyRetention(start + 1_000);
  assert.is(segmentFiles(disk).length, 2);
  fill(log, 2, { timestamp: start + 5_000 });
  for (const laterMs of [5_000, 10_000]) log.applyRetention(start + laterMs);
  assert.is(log.logStart, 0);
  log.applyRetention(start + 10_001);
  assert.is(log.logStart, 6);
  log.applyRetention(start + 15_001);
  assert.is(log.logStart, 12);
  assert.is(log.leo, 12);
});

test('old timestamps do not seal a segment in every round, and records without one do not expire', async () => {
  const { log, disk } = await openTestLog({ config: { 'segment.ms': 60_000, 'retention.ms': 10_000 } });
  log.committed = Number.MAX_SAFE_INTEGER;
  const now = 1_700_000_000_000;
  fill(log, 1, { timestamp: -1 });
  for (let tick = 0; tick < 5; tick++) {
    log.applyRetention(now + tick * 5_000);
    fill(log, 1, { timestamp: -1 });
  }
  assert.is(segmentFiles(disk).length, 1);
  assert.is(log.logStart, 0);
});

test('uncommitted records do not expire', async () => {
  const { log } = await openTestLog({ config: { 'retention.ms': 1 } });
  fill(log, 2);
  for (const laterMs of [0, 1]) log.applyRetention(2_000_000_000_000 + laterMs);
  assert.is(log.logStart, 0);
  log.committed = 6;
  log.applyRetention(2_000_000_000_001);
  assert.is(log.logStart, 6);
});

test('a read that checks ends before a corrupt batch, and those behind it can be read', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk });
  const batches = fill(log, 5);
  const [path] = disk.files().filter((name) => name.endsWith('.log'));
  const before = bytesOf(batches.slice(0, 2));
  disk.flipBit(path, 8 * (before.length + 70));
  const read = (offset: number, isChecked: boolean): number => {
    const { from = 0, to = 0 } = log.read(offset, 1 << 20, log.leo, isChecked) ?? {};
    return to - from;
  };
  assert.is(read(0, false), bytesOf(batches).length);
  assert.is(read(0, true), before.length);
  assert.throws(
    () => read(batches[2].base, true),
    (error: unknown) => error instanceof CorruptSegmentError && error.position === before.length,
  );
  assert.is(read(batches[3].base, true), bytesOf(batches.slice(3)).length);
});

test('records are found by timestamp', async () => {
  const { log } = await openTestLog();
  const times = [10, 20, 20, 15, 30, 30, 90, 40, 50, 100];
  const offsets: number[] = [];
  for (let round = 0; round < 20; round++) {
    for (const time of times) {
      offsets.push(log.leo);
      append(log, batchAt(log.leo, { timestamp: round * 1_000 + time }));
    }
  }
  log.flush();
  for (let round = 0; round < 20; round++) {
    for (let time = 0; time <= 110; time += 5) {
      const wanted = round * 1_000 + time;
      const first = offsets.findIndex((_, n) => Math.floor(n / 10) * 1_000 + times[n % 10] >= wanted);
      const found = log.offsetForTimestamp(wanted, log.leo);
      assert.is(found?.offset, first === -1 ? undefined : offsets[first], `since ${wanted}`);
    }
  }
  assert.is(log.offsetForTimestamp(0, 0), undefined, 'no record at or above the end is found');
});

test('an epoch ends where the next begins, also after a restart', async () => {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk });
  log.beginEpoch(2);
  fill(log, 10, { epoch: 2 });
  log.beginEpoch(5);
  log.beginEpoch(6);
  fill(log, 10, { epoch: 6 });
  log.beginEpoch(7);
  assert.is((await openTestLog({ disk })).log.lastEpoch, 6, 'the last epoch has no batch');
  await log.close();
  for (const each of [log, (await openTestLog({ disk })).log]) {
    assert.is(each.lastEpoch, 7);
    assert.equal(each.endOfEpoch(2), { epoch: 2, endOffset: 30 });
    assert.equal(each.endOfEpoch(5), { epoch: 2, endOffset: 30 });
    assert.equal(each.endOfEpoch(6), { epoch: 6, endOffset: 60 });
    assert.equal(each.endOfEpoch(7), { epoch: 7, endOffset: 60 });
    assert.equal(each.endOfEpoch(1), { epoch: -1, endOffset: 0 });
  }
  log.truncateTo(30);
  assert.is(log.lastEpoch, 2);
  assert.is((await openTestLog({ disk })).log.lastEpoch, 2);
});

test('a sync does not cover what was truncated since it began', async () => {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk });
  fill(log, 10);
  const first = log.sync();
  log.truncateTo(15);
  fill(log, 10);
  assert.is(await first, 15);
  assert.is(await log.sync(), 45);
});

test('the number of open files stays within the limit', async () => {
  const { log } = await openTestLog({ openFilesMax: 3 });
  const batches = fill(log, 600);
  assert.ok(readAll(log).equals(bytesOf(batches)));
  await log.syncSealedSegments();
  assert.ok(readAll(log, 0, 1).equals(bytesOf(batches)));
});

test('a truncated log is unsynced until a sync that began after the truncation has ended', async () => {
  const truncations: Record<string, (log: SegmentLog) => boolean> = {
    'within a segment': (log) => log.truncateTo(log.leo - 3),
    'of a whole segment': (log) => log.truncateTo(log.segments[1].baseOffset),
    'of all segments': (log) => log.restartAt(0),
  };
  for (const [name, truncate] of Object.entries(truncations)) {
    const { log } = await openTestLog({ disk: new FaultyDisk() });
    fill(log, 150);
    await log.sync();
    const earlier = log.sync();
    assert.equal([log.isSynced, truncate(log), log.isSynced], [true, true, false], name);
    await earlier;
    assert.is(log.isSynced, false, name);
    await log.sync();
    assert.is(log.isSynced, true, name);
  }
});

test('a log that is synced up to its end needs no sync after a kill', async () => {
  const { disk, log } = await openTestLog({ disk: new FaultyDisk() });
  fill(log, 10);
  assert.ok((await openTestLog({ disk, syncedEnd: await log.sync(), shutdown: 'kill' })).log.isSynced);
});

test('a log in memory drops all segments beyond a lowered retention.bytes at its next roll', () => {
  const log = newTestLog({ 'segment.bytes': 16_384, 'retention.bytes': -1 });
  while (log.segments.length < 20) fill(log, 1, { valueBytes: 4_000 });
  log.committed = log.leo;
  log.config = { ...log.config, 'retention.bytes': 16_384 };
  log.seal(log.segments.at(-1) as SegmentLog['segments'][number]);
  assert.ok(log.segments.length <= 4, `${log.segments.length}`);
});

test('a roll on a disk frees as many bytes as it seals, even if the oldest segments are small', async () => {
  const { log } = await openTestLog({
    disk: new FaultyDisk(),
    config: { 'segment.bytes': 65_536, 'retention.bytes': 65_536 },
  });
  const append = (valueBytes: number): void => {
    fill(log, 1, { valueBytes });
    log.committed = log.leo;
  };
  while (log.segments.length < 30) {
    append(100);
    log.seal(log.segments.at(-1) as SegmentLog['segments'][number]);
  }
  for (let batches = 0; batches < 50; batches++) {
    append(4_000);
    assert.ok(log.bytes < 4 * 65_536, `${log.bytes}`);
  }
});

test.run();
