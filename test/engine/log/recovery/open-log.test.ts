// time limit: 60 s

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import { writeLeaderEpoch } from '../../../../src/engine/log/batch/record-batch.ts';
import { encodeEpochs, replaceFile } from '../../../../src/engine/log/files/checkpoint-files.ts';
import {
  EPOCHS_FILE,
  LOG_SUFFIX,
  segmentFile,
  startPath,
  startsIn,
} from '../../../../src/engine/log/files/file-names.ts';
import { NO_CHECKPOINT } from '../../../../src/engine/log/files/logs-checkpoint.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { OpenFiles } from '../../../../src/engine/log/files/open-files.ts';
import { type LogSettings, openLog } from '../../../../src/engine/log/recovery/open-log.ts';
import { removeCuts } from '../../../../src/engine/log/recovery/saved-files.ts';
import { scanSegment } from '../../../../src/engine/log/segments/segment-scan.ts';
import { TEST_DATE_MS } from '../../../tools/date.ts';
import { isQuick } from '../../../tools/quick.ts';
import { FaultyDisk } from '../files/faulty-disk.ts';
import {
  actionsOf,
  append,
  batchAt,
  bytesOf,
  DIRECTORY,
  fill,
  type ModelBatch,
  openTestLog,
  readAll,
  segmentFiles,
  tryOpen,
} from '../log-fixtures.ts';
import { put } from '../partition-fixtures.ts';

/** The files in the partition's directory. */
type Files = Map<string, Buffer>;

function filesOf(disk: MemoryDisk): Files {
  const files: Files = new Map();
  for (const name of disk.list(DIRECTORY)) {
    const file = disk.open(`${DIRECTORY}/${name}`);
    files.set(name, Buffer.from(Uint8Array.from(file.read(0, file.size))));
    file.close();
  }
  return files;
}

function diskOf(files: Files): MemoryDisk {
  const disk = new MemoryDisk();
  disk.makeDirectory(DIRECTORY);
  for (const [name, bytes] of files) {
    const file = disk.open(`${DIRECTORY}/${name}`, 'create');
    if (bytes.length > 0) file.write(0, [bytes]);
    file.close();
  }
  return disk;
}

/** The checkpoint of closedLog(). */
const CLOSED = { start: 0, end: 900, epoch: 0, recoveryPoint: 900, cleanedTo: 0 };

async function closedLog(batches = 300): Promise<{ files: Files; written: ModelBatch[] }> {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk });
  const written = fill(log, batches);
  await log.close();
  return { files: filesOf(disk), written };
}

function lastLog(files: Files): string {
  return [...files.keys()]
    .filter((name) => name.endsWith('.log'))
    .sort()
    .at(-1) as string;
}

test('a closed log is opened without a scan, and can be appended to', async () => {
  const { files, written } = await closedLog();
  let scans = 0;
  const opened = await tryOpenWith(diskOf(files), () => scans++);
  const log = opened.log as NonNullable<typeof opened.log>;
  assert.is(scans, 0);
  assert.is(log.leo, 900);
  assert.is(log.logStart, 0);
  assert.ok(readAll(log).equals(bytesOf(written)));
  const more = fill(log, 100);
  assert.ok(readAll(log).equals(bytesOf([...written, ...more])));
});

async function tryOpenWith(disk: MemoryDisk, scanned: (path: string) => void): ReturnType<typeof tryOpen> {
  const files = new OpenFiles(disk, 10);
  const config = topicConfig({ 'segment.bytes': 16_384, 'index.interval.bytes': 256 });
  const settings = {
    directory: DIRECTORY,
    config,
    checkpoint: CLOSED,
    shutdown: 'clean',
  } as const;
  return openLog(files, settings, {
    scan: (path, options) => {
      scanned(path);
      return scanSegment(files.get(path), options);
    },
    repair: () => Promise.reject(new Error('the log is intact')),
  });
}

test('after a crash a log is scanned from the recovery point, and its indexes are built again', async () => {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk });
  const written = fill(log, 300);
  const names = segmentFiles(disk);
  const recoveryPoint = Number(names[2].slice(0, 20));
  await log.syncSealedSegments();
  const { log: again, opened } = await openTestLog({ disk, recoveryPoint: recoveryPoint + 1 });
  assert.equal(opened.events, []);
  assert.is(again.recoveryPoint, recoveryPoint);
  assert.ok(readAll(again).equals(bytesOf(written)));
  for (let offset = 0; offset < again.leo; offset += 7) {
    const first = written.findIndex(({ next }) => next > offset);
    assert.ok(readAll(again, offset).equals(bytesOf(written.slice(first))), `from ${offset}`);
  }
});

test('storing sealed segments raises the recovery point to the last segment', async () => {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk });
  fill(log, 300);
  assert.is(log.recoveryPoint, 0);
  await log.syncSealedSegments();
  const names = segmentFiles(disk);
  assert.is(log.recoveryPoint, Number(names.at(-1)?.slice(0, 20)));
  assert.ok(disk.list(DIRECTORY).includes(names[0].replace('.log', '.timeindex')));
});

test('a log that is cut at any byte of its last two batches keeps all batches before, and reports the cut', async () => {
  const { files, written } = await closedLog(20);
  const name = lastLog(files);
  const whole = files.get(name) as Buffer;
  const [first, second] = written.slice(-2);
  const start = whole.length - first.bytes.length - second.bytes.length;
  for (let length = start; length <= whole.length; length++) {
    const disk = diskOf(new Map([...files, [name, whole.subarray(0, length)]]));
    const { log, opened } = await openTestLog({ disk });
    const kept = length === whole.length ? 20 : length >= whole.length - second.bytes.length ? 19 : 18;
    assert.is(log.leo, kept * 3, `cut to ${length}`);
    assert.ok(readAll(log).equals(bytesOf(written.slice(0, kept))));
    const end = bytesOf(written.slice(0, kept)).length;
    const torn = length - end;
    // A batch begins with the upper bytes of its offset, which are zeros: these alone count as nothing.
    const isNothing = whole.subarray(end, length).every((byte) => byte === 0);
    assert.is(opened.events.length, isNothing ? 0 : 1);
    if (!isNothing) {
      const { file, position, bytes, fromOffset, action } = opened.events[0];
      assert.equal(
        { file, position, bytes, fromOffset, action },
        { file: `${DIRECTORY}/${name}`, position: end, bytes: torn, fromOffset: kept * 3, action: 'cut' },
      );
    }
    const more = fill(log, 2, { valueBytes: 11 });
    assert.ok(readAll(log).equals(bytesOf([...written.slice(0, kept), ...more])));
  }
});

test('indexes that recovery has discarded are written again', async () => {
  const { files } = await closedLog();
  // This file is corrupt, so all segments are scanned.
  const disk = diskOf(new Map([...files, ['leader-epoch-checkpoint', Buffer.from('0\n1\n7 0\n')]]));
  const { log } = await openTestLog({ disk, recoveryPoint: 900 });
  await log.close();
  assert.equal([...filesOf(disk).keys()], [...files.keys()]);
});

/** A closed log without its first segment, and the base offset of the second. */
async function beheaded(): Promise<{ disk: MemoryDisk; second: number }> {
  const { files } = await closedLog();
  const [first, second] = [...files.keys()].filter((name) => name.endsWith('.log')).sort();
  files.delete(first);
  return { disk: diskOf(files), second: Number(second.slice(0, 20)) };
}

test('a missing first segment is a gap, however the last run ended, and also in a compacted log', async () => {
  const files = filesOf((await beheaded()).disk);
  for (const shutdown of ['clean', 'kill', 'unknown'] as const)
    for (const checkpoint of [CLOSED, NO_CHECKPOINT])
      for (const policy of ['delete', 'compact'] as const) {
        const opened = await tryOpen({
          disk: diskOf(files),
          shutdown,
          checkpoint,
          config: { 'cleanup.policy': policy },
        });
        const isTorn = shutdown === 'unknown' && checkpoint.end === 0;
        assert.is(actionsOf(opened)[0], isTorn ? 'cut 285-570' : 'lost 0-285');
      }
});

test('without its start file, a log that begins late is corrupt after a clean end, and otherwise reported', async () => {
  const { disk, second } = await beheaded();
  disk.remove(startPath(DIRECTORY, 0));
  assert.equal(actionsOf(await tryOpen({ disk: diskOf(filesOf(disk)), checkpoint: CLOSED, isClean: true })), [
    'lost 0-285',
  ]);
  const { log, events } = await tryOpen({ disk, checkpoint: CLOSED });
  assert.equal([log?.logStart, events.map(({ action }) => action)], [second, ['reported']]);
});

test('without its start file, a log takes the highest start of its checkpoint and its peers', async () => {
  const { files } = await closedLog();
  for (const [ownStart, peerStart, expected, action] of [
    [0, 0, 0, 'repaired'],
    [0, 30, 30, 'repaired'],
    [60, 30, 60, 'repaired'],
    [0, 300, 285, 'reported'],
  ] as const) {
    const { disk } = await beheaded();
    disk.remove(startPath(DIRECTORY, 0));
    const peers = [diskOf(files), diskOf(files)];
    (await openTestLog({ disk: peers[1] })).log.deleteBefore(peerStart);
    const { log, events } = await tryOpen({ disk, peers, checkpoint: { ...CLOSED, start: ownStart } });
    assert.equal([log?.logStart, ...new Set(events.map((event) => event.action))], [expected, action]);
  }
});

test('after a power failure, a start from a peer that is behind does not cut the intact segments', async () => {
  const { disk } = await beheaded();
  disk.remove(startPath(DIRECTORY, 0));
  const { log, opened } = await openTestLog({ disk, peers: [(await openTestLog()).disk], syncedEnd: 0 });
  assert.equal([actionsOf(opened), log.leo], [['lost 0-285'], CLOSED.end]);
});

test('either copy of the start keeps deleted records deleted', async () => {
  const { disk, log } = await openTestLog();
  fill(log, 10);
  log.deleteBefore(7);
  assert.is((await openTestLog({ disk })).log.logStart, 7);
  disk.remove(startPath(DIRECTORY, 7));
  assert.is((await openTestLog({ disk, logStart: 7 })).log.logStart, 7);
  assert.equal(startsIn(disk.list(DIRECTORY)), [7]);
});

test('no crash while a log moves its start, in either direction, looks like corruption', async () => {
  const left: [FaultyDisk, LogSettings['shutdown']][] = [];
  const disk: FaultyDisk = new FaultyDisk({
    observe: (kind) => {
      if (kind === 'rename' || kind === 'remove') left.push([disk.kill(), 'kill'], [disk.crash(), 'unknown']);
    },
  });
  const { log } = await openTestLog({ disk });
  for (const move of [
    () => log.deleteBefore(20),
    () => log.restartAt(3),
    () => log.restartAt(90),
    () => log.truncateTo(50),
  ]) {
    fill(log, 8, { valueBytes: 2_000 });
    await log.syncSealedSegments();
    move();
  }
  for (const [after, shutdown] of left)
    assert.equal(
      (await openTestLog({ disk: after, shutdown })).opened.events.filter(({ action }) => action !== 'cut'),
      [],
    );
});

test('a segment below the start is removed, even if the one after it is already gone', async () => {
  const { files, written } = await closedLog();
  const disk = diskOf(files);
  (await openTestLog({ disk })).log.deleteBefore(600);
  const [name, remaining] = [
    segmentFile(0, LOG_SUFFIX),
    [570, 855].map((base) => segmentFile(base, LOG_SUFFIX)),
  ];
  // A compaction of that segment was about to be swapped in.
  put(disk, `${DIRECTORY}/${name}.swap`, files.get(name) as Buffer);
  const { log, opened } = await openTestLog({ disk, syncedEnd: 0 });
  assert.equal([opened.events, segmentFiles(disk)], [[], remaining]);
  assert.equal(readAll(log), bytesOf(written.slice(200)));
});

test('a power failure may take the epoch of synced batches from the epoch file', async () => {
  const { disk, log } = await openTestLog();
  for (const epoch of [0, 1]) fill(log, 2, { epoch });
  put(disk, `${DIRECTORY}/${EPOCHS_FILE}`, Buffer.alloc(0));
  const checkpoint = { ...CLOSED, end: 6, recoveryPoint: 12 };
  assert.is((await tryOpen({ disk, checkpoint, shutdown: 'unknown' })).log?.leo, 12);
});

test('a second power failure does not bring back an epoch file that the first left unfinished', async () => {
  const disk = new FaultyDisk({ seed: 1, syncIterations: 0 });
  const { log: first } = await openTestLog({ disk });
  fill(first, 1);
  await first.close();
  const unfinished = encodeEpochs([...first.epochs, { epoch: 1, startOffset: first.leo }]);
  await replaceFile(disk, `${DIRECTORY}/${EPOCHS_FILE}.tmp`, unfinished);

  // The metadata has lost epoch 1 too. The next leader begins it later, with the first batch of a segment.
  const { log } = await openTestLog({ disk, syncedEnd: first.leo });
  fill(log, 1);
  await log.sync();
  const [synced, checkpoint] = [readAll(log), { ...NO_CHECKPOINT, end: log.leo, epoch: 0 }];
  fill(log, 1, { records: 1, valueBytes: log.config['segment.bytes'] - synced.length - 100 });
  fill(log, 1, { epoch: 1 });
  assert.is(segmentFiles(disk).length, 2);
  for (let crash = 0; crash < 200; crash++) {
    const { log: recovered } = await openTestLog({ disk: disk.crash(), checkpoint, shutdown: 'unknown' });
    assert.ok(readAll(recovered).subarray(0, synced.length).equals(synced), `crash ${crash}`);
  }
});

test('an only segment that is missing or short is corruption below the end, without a recovery point', async () => {
  const { files, written } = await closedLog(20);
  const name = lastLog(files);
  const disk = diskOf(new Map([...files, [name, bytesOf(written.slice(0, 10))]]));
  assert.equal(actionsOf(await tryOpen({ disk, syncedEnd: 60 })), ['lost 30-60']);
  disk.remove(`${DIRECTORY}/${name}`);
  assert.equal(actionsOf(await tryOpen({ disk, syncedEnd: 60 })), ['lost 0-60']);
});

test('a batch below the end must have the epoch that the epoch file lists', async () => {
  const { files, written } = await closedLog(20);
  writeLeaderEpoch(files.get(lastLog(files)) as Buffer, bytesOf(written.slice(0, 19)).length, 1);
  assert.equal(actionsOf(await tryOpen({ disk: diskOf(files), syncedEnd: 60 })), ['repaired 57-60']);
});

test('after a power failure the log ends at its first gap above the recovery point', async () => {
  const { files, written } = await closedLog();
  const names = [...files.keys()].filter((name) => name.endsWith('.log')).sort();
  const corrupted = Buffer.from(files.get(names[1]) as Buffer);
  corrupted.fill(0, 4_096, 8_192);
  const disk = diskOf(new Map([...files, [names[1], corrupted]]));
  const { log, opened } = await openTestLog({ disk, syncedEnd: 0 });
  const kept = written.filter(({ next }) => next <= log.leo);
  assert.ok(kept.length > 0 && kept.length < written.length);
  assert.ok(readAll(log).equals(bytesOf(kept)));
  assert.equal(
    opened.events.map(({ action }) => action),
    names.slice(1).map(() => 'cut'),
  );
});

test('valid batches after a lost sector are saved before they are cut, whenever the power fails again', async () => {
  const { files, written } = await closedLog(100);
  const left: FaultyDisk[] = [];
  let isWatched = false;
  const disk: FaultyDisk = new FaultyDisk({
    observe: (kind) => isWatched && kind !== 'read' && left.push(disk.crash()),
  });
  const { length } = written[0].bytes;
  files.get(segmentFile(0, LOG_SUFFIX))?.fill(0, length, 512);
  disk.makeDirectory(DIRECTORY);
  await disk.syncDirectory('');
  for (const [name, bytes] of files) await replaceFile(disk, `${DIRECTORY}/${name}`, bytes);
  isWatched = true;
  const { log, events } = await tryOpen({ disk, syncedEnd: 0 });
  isWatched = false;
  assert.is(log?.leo, 3);
  assert.equal(
    events.map(({ savedTo }) => savedTo),
    ['corrupt/t-0.3-284.cut', 'corrupt/t-0.285-299.cut'],
  );
  for (const after of [...left, disk.crash()]) {
    const all = Buffer.concat([...after.snapshot().values()]);
    assert.ok(written.slice(3).every(({ bytes }) => all.includes(Buffer.from(bytes))));
  }
  removeCuts(disk, [{ directory: DIRECTORY, logStart: 299 }]);
  assert.equal(disk.list('corrupt'), ['t-0.285-299.cut']);
});

test('after a power failure, corruption below the recovery point does not cut the log', async () => {
  const { files } = await closedLog();
  const names = [...files.keys()].filter((name) => name.endsWith('.log')).sort();
  const corrupted = Buffer.from(files.get(names[1]) as Buffer);
  corrupted[corrupted.length >> 1] ^= 4;
  const broken = new Map([...files, [names[1], corrupted]]);
  // The epoch file is missing too, so that everything is scanned.
  broken.delete('leader-epoch-checkpoint');
  const recoveryPoint = Number(names.at(-1)?.slice(0, 20));
  const opened = await tryOpen({ disk: diskOf(broken), syncedEnd: 0, recoveryPoint });
  assert.equal([opened.log?.leo, actionsOf(opened)], [900, ['lost 426-429']]);
});

test('a log that ends below its recovery point is corrupt', async () => {
  const { files } = await closedLog(20);
  const name = lastLog(files);
  const cut = (files.get(name) as Buffer).subarray(0, -1);
  for (const syncedEnd of [undefined, 0]) {
    const disk = diskOf(new Map([...files, [name, cut]]));
    const opened = await tryOpen({ disk, syncedEnd, recoveryPoint: 60 });
    assert.equal(actionsOf(opened), ['lost 57-60']);
  }
});

test('a missing epoch file is restored from the batches', async () => {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk });
  for (const epoch of [1, 4]) {
    log.beginEpoch(epoch);
    fill(log, 20, { epoch });
  }
  await log.close();
  const files = filesOf(disk);
  files.delete('leader-epoch-checkpoint');
  const { log: again } = await openTestLog({ disk: diskOf(files), isClean: true });
  assert.is(again.lastEpoch, 4);
  assert.equal(again.endOfEpoch(1), { epoch: 1, endOffset: 60 });
});

test('corrupt indexes do not lead to wrong reads', async () => {
  const { files, written } = await closedLog();
  let seed = 1;
  const random = (below: number): number => {
    seed = (Math.imul(seed, 1_103_515_245) + 12_345) >>> 0;
    return Math.floor((seed / 2 ** 32) * below);
  };
  const names = [...files.keys()].filter((name) => name.endsWith('index'));
  for (let round = 0; round < (isQuick ? 30 : 300); round++) {
    const name = names[random(names.length)];
    const bytes = Buffer.from(files.get(name) as Buffer);
    bytes[random(bytes.length)] ^= 1 << random(8);
    const { log } = await openTestLog({
      disk: diskOf(new Map([...files, [name, bytes]])),
      isClean: true,
      checkpoint: CLOSED,
    });
    for (const offset of [0, random(900), random(900), 899]) {
      const first = written.findIndex(({ next }) => next > offset);
      const extent = log.read(offset, 1, log.leo);
      const got = extent && Buffer.from(extent.bytes.subarray(extent.from, extent.to));
      assert.ok(got?.equals(written[first].bytes), `${name}, from ${offset}`);
    }
    const wanted = TEST_DATE_MS + random(900);
    const expected = written.find(({ timestamp }) => timestamp >= wanted);
    assert.is(log.offsetForTimestamp(wanted, log.leo)?.offset, expected?.base, `${name}, since ${wanted}`);
  }
});

test('a corrupt epoch file is restored from the batches', async () => {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk });
  for (const epoch of [1, 4, 9]) {
    log.beginEpoch(epoch);
    fill(log, 20, { epoch });
  }
  await log.close();
  const files = filesOf(disk);
  files.set('leader-epoch-checkpoint', Buffer.from('0\n3\n1 0\n'));
  const { log: again } = await openTestLog({ disk: diskOf(files), isClean: true });
  assert.equal(again.endOfEpoch(1), { epoch: 1, endOffset: 60 });
  assert.equal(again.endOfEpoch(4), { epoch: 4, endOffset: 120 });
  assert.is(again.lastEpoch, 9);
});

test('an outdated epoch file is built again from the batches', async () => {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk });
  const older: Buffer[] = [];
  for (const epoch of [1, 4, 9]) {
    log.beginEpoch(epoch);
    fill(log, 20, { epoch });
    older.push(filesOf(disk).get('leader-epoch-checkpoint') as Buffer);
  }
  await log.close();
  for (const isClean of [true, false]) {
    for (const bytes of older.slice(0, 2)) {
      const files = new Map([...filesOf(disk), ['leader-epoch-checkpoint', bytes]]);
      const { log: again } = await openTestLog({
        disk: diskOf(files),
        isClean,
        checkpoint: { ...CLOSED, end: 180, epoch: 9, recoveryPoint: 180 },
      });
      assert.equal(again.endOfEpoch(8), { epoch: 4, endOffset: 120 });
      assert.is(again.lastEpoch, 9);
    }
  }
});

test('an empty log, and one whose records were all deleted, are opened as they were', async () => {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk });
  await log.close();
  assert.is((await openTestLog({ disk, isClean: true })).log.leo, 0);
  const { log: second } = await openTestLog({ disk });
  fill(second, 10);
  second.deleteBefore(30);
  await second.close();
  const { log: third } = await openTestLog({ disk, isClean: true, logStart: 30 });
  assert.is(third.leo, 30);
  assert.is(third.logStart, 30);
  const batch = batchAt(30);
  append(third, batch);
  third.flush();
  assert.ok(readAll(third).equals(Buffer.from(batch.bytes)));
});

test('a log removes the temporary files in its directory when it opens', async () => {
  const disk = new FaultyDisk();
  await (await openTestLog({ disk })).log.close();
  for (const name of [`${EPOCHS_FILE}.tmp`, '.checkpoint.tmp'])
    put(disk, `${DIRECTORY}/${name}`, Buffer.alloc(1));
  await openTestLog({ disk });
  assert.equal(
    disk.list(DIRECTORY).filter((name) => name.endsWith('.tmp')),
    [],
  );
});

test.run();
