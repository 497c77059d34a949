import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { encodeEmptyBatch } from '../../../../src/engine/log/batch/empty-batch.ts';
import { replaceFile } from '../../../../src/engine/log/files/checkpoint-files.ts';
import { LOG_SUFFIX, segmentPath, stampSeedOf } from '../../../../src/engine/log/files/file-names.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { savedFiles } from '../../../../src/engine/log/recovery/saved-files.ts';
import { FaultyDisk } from '../files/faulty-disk.ts';
import {
  actionsOf,
  batchAt,
  bytesOf,
  DIRECTORY,
  fill,
  openTestLog,
  readAll,
  type TestLogOptions,
} from '../log-fixtures.ts';
import { get, put } from '../partition-fixtures.ts';

/** Batches of one record each. */
function batches(from: number, to: number, epoch = 0): Buffer {
  return bytesOf(Array.from({ length: to - from }, (_, n) => batchAt(from + n, { records: 1, epoch })));
}

function corrupt(from: number, to: number, offset: number): Buffer {
  const bytes = batches(from, to);
  bytes[batches(from, offset + 1).length - 5] ^= 1;
  return bytes;
}

const ALL = batches(0, 30);

/** Opens a log of 30 offsets whose segment files, keyed by base offset, have these contents. */
async function openWith(segments: Record<number, Buffer>, options: TestLogOptions = { syncedEnd: 30 }) {
  const disk = new MemoryDisk();
  fill((await openTestLog({ disk })).log, 30, { records: 1 });
  for (const [base, bytes] of Object.entries(segments))
    put(disk, segmentPath(DIRECTORY, Number(base), LOG_SUFFIX), bytes);
  const { log, opened } = await openTestLog({ disk, openFilesMax: 1, ...options });
  const saved = savedFiles(disk, 'lost').map(({ path }) => get(disk, path));
  return { bytes: readAll(log), actions: actionsOf(opened), saved };
}

test('files that repeat a part of a segment are deleted, however the last run has ended', async () => {
  for (const options of [{}, { syncedEnd: 0 }, { recoveryPoint: 30, isClean: true }])
    assert.equal(await openWith({ 0: ALL, 10: batches(10, 20), 20: batches(20, 25) }, options), {
      bytes: ALL,
      actions: ['repaired 10-20', 'repaired 20-25'],
      saved: [],
    });
});

test('the segment after a copy stays', async () => {
  const opened = await openWith({ 0: batches(0, 25), 10: batches(10, 20), 25: batches(25, 30) });
  assert.equal(opened, { bytes: ALL, actions: ['repaired 10-20'], saved: [] });
});

test('a copy that begins below the log start does not make its segment look deleted', async () => {
  const opened = await openWith(
    { 0: ALL, 5: batches(5, 10), 10: batches(10, 20) },
    { syncedEnd: 30, logStart: 15 },
  );
  assert.equal([opened.bytes, opened.saved], [batches(15, 30), []]);
});

test('a corrupt segment is repaired from an inner file, and keeps its later batches', async () => {
  const inner = batches(10, 20);
  assert.equal(await openWith({ 0: corrupt(0, 30, 15), 10: inner }), {
    bytes: ALL,
    actions: ['repaired 10-20', 'repaired 15-16'],
    saved: [inner],
  });
});

test('an inner file is saved if the segment has a hole or a filler in place of its records', async () => {
  for (const [kind, from] of [
    ['hole', 12],
    ['filler', 8],
  ] as const) {
    const empty = encodeEmptyBatch(kind, from, 15, 0, stampSeedOf(DIRECTORY));
    const outer = Buffer.concat([batches(0, from), empty, batches(15, 30)]);
    const { bytes, saved } = await openWith({ 0: outer, 10: batches(10, 20) });
    assert.equal([bytes, saved], [outer, [batches(10, 20)]], kind);
  }
});

test('an inner file that is corrupt or empty costs the segment nothing', async () => {
  for (const inner of [corrupt(10, 20, 10), Buffer.alloc(0)]) {
    const { bytes, saved } = await openWith({ 0: ALL, 10: inner });
    assert.equal([bytes, saved], [ALL, [inner]]);
  }
});

test('a file stays if it has later batches than the segment, even behind a corrupt one', async () => {
  const { bytes, actions } = await openWith({ 0: batches(0, 20), 10: corrupt(10, 30, 20) });
  assert.equal(actions, ['lost 20-21']);
  assert.ok(bytes.includes(batches(21, 30)));
});

test('batches whose truncation a power loss has undone do not replace the next segment', async () => {
  for (const next of [batches(10, 20, 1), Buffer.alloc(0)])
    assert.equal(await openWith({ 0: ALL, 10: next }, { syncedEnd: 10 }), {
      bytes: Buffer.concat([batches(0, 10), next]),
      actions: [],
      saved: [],
    });
});

test('a power failure while a copy is deleted loses none of its batches, even if the segment was not synced', async () => {
  const left: FaultyDisk[] = [];
  let isWatched = false;
  const disk: FaultyDisk = new FaultyDisk({
    observe: (kind) => isWatched && kind !== 'read' && left.push(disk.crash()),
  });
  const { log } = await openTestLog({ disk });
  fill(log, 10, { records: 1 });
  await log.sync();
  fill(log, 20, { records: 1 });
  await replaceFile(disk, segmentPath(DIRECTORY, 10, LOG_SUFFIX), batches(10, 20));
  isWatched = true;
  await openTestLog({ disk });
  isWatched = false;
  for (const after of [...left, ...Array.from({ length: 5 }, () => disk.crash())])
    assert.ok(readAll((await openTestLog({ disk: after, syncedEnd: 10 })).log).includes(batches(0, 20)));
});

test.run();
