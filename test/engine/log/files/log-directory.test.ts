// When the files of dropped segments are reused, and how many of them are kept.

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { TEST_DATE_MS } from '../../../tools/date.ts';
import { bytesOf, DIRECTORY, fill, type ModelBatch, openTestLog, readAll } from '../log-fixtures.ts';
import { FaultyDisk } from './faulty-disk.ts';

const COMMITTED = Number.MAX_SAFE_INTEGER;

/** The log files and spare files of the directory. */
const filesOf = (disk: FaultyDisk): string[] => disk.list(DIRECTORY).filter((name) => /\.log/.test(name));

async function busyLog(isPersistent: boolean): Promise<{ disk: FaultyDisk; log: SegmentLog }> {
  const disk = new FaultyDisk();
  Object.defineProperty(disk, 'isPersistent', { value: isPersistent });
  const { log } = await openTestLog({ disk, config: { 'retention.bytes': 0 } });
  return { disk, log };
}

/** Nothing is committed until all of it is written, so the log needs many files. */
function burst(log: SegmentLog): void {
  log.committed = 0;
  fill(log, 120, { valueBytes: 400 });
  log.committed = COMMITTED;
  fill(log, 20, { valueBytes: 400 });
}

test('in a temporary directory a file is reused at once, without a sync', async () => {
  for (const isPersistent of [true, false]) {
    const { disk, log } = await busyLog(isPersistent);
    disk.holdSyncs();
    log.committed = COMMITTED;
    fill(log, 600);
    const spares = filesOf(disk).filter((name) => name.endsWith('.deleted')).length;
    if (isPersistent) assert.ok(spares > 3, `${spares} wait for the device`);
    else assert.ok(filesOf(disk).length <= 3, `${filesOf(disk)}`);
    assert.ok(readAll(log).length > 0);
  }
});

test('a busy log keeps its spare files, and one at rest removes most of them', async () => {
  const { disk, log } = await busyLog(false);
  burst(log);
  log.applyRetention(TEST_DATE_MS);
  const most = filesOf(disk).length;
  assert.ok(most > 6, `${most} files`);
  for (let round = 0; round < 5; round++) {
    burst(log);
    log.applyRetention(TEST_DATE_MS);
    assert.ok(filesOf(disk).length >= most - 1, `${filesOf(disk).length} of ${most} in round ${round}`);
  }
  log.applyRetention(TEST_DATE_MS);
  const spares = filesOf(disk).filter((name) => name.endsWith('.deleted'));
  assert.is(spares.length, 2);
});

test('a file that is reused at once is renamed only once', async () => {
  const { disk, log } = await busyLog(false);
  log.committed = COMMITTED;
  fill(log, 600);
  const before = disk.count('rename');
  const { logStart } = log;
  const bases = new Set<number>();
  for (let n = 0; n < 600; n++) {
    fill(log, 1);
    bases.add(log.segments.at(-1)?.baseOffset ?? -1);
  }
  assert.ok(log.logStart > logStart && bases.size > 5);
  // The other rename for each segment is that of the start file.
  assert.ok(
    disk.count('rename') - before <= 2 * bases.size,
    `${disk.count('rename') - before} of ${bases.size}`,
  );
});

test('a kill at any moment while files are reused leaves the log intact', async () => {
  const killed: { disk: FaultyDisk; logStart: number; written: number }[] = [];
  let log: SegmentLog | undefined;
  const disk: FaultyDisk = new FaultyDisk({
    observe: () => {
      if (log === undefined) return;
      const { logStart, written } = log;
      killed.push({ disk: disk.kill(), logStart, written });
    },
  });
  Object.defineProperty(disk, 'isPersistent', { value: false });
  ({ log } = await openTestLog({ disk, config: { 'retention.bytes': 20_000 } }));
  const batches: ModelBatch[] = [];
  for (let n = 0; n < 150; n++) {
    batches.push(...fill(log, 1, { valueBytes: 400 }));
    log.flush();
    log.committed = log.leo;
  }
  assert.ok(log.logStart > 0);
  for (const { disk: left, logStart, written } of killed) {
    const { log: again } = await openTestLog({ disk: left });
    assert.ok(again.logStart <= logStart && again.leo >= written);
    const there = batches.filter(({ base, next }) => base >= again.logStart && next <= again.leo);
    assert.ok(readAll(again).equals(bytesOf(there)));
  }
});

test('a log goes on if all its files but the segments vanish', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk, config: { 'retention.bytes': 32_768 } });
  log.committed = COMMITTED;
  for (let epoch = 0; epoch < 6; epoch++) {
    fill(log, 200, { epoch, producer: [epoch, 0, 0] });
    for (const path of disk.files()) if (!path.endsWith('.log')) disk.remove(path);
    await log.syncSealedSegments();
  }
  await log.close();
  assert.equal(readAll((await openTestLog({ disk, checkpoint: log.checkpoint(log.leo) })).log), readAll(log));
});

test.run();
