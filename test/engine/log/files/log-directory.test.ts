import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { bytesOf, fill, type ModelBatch, openTestLog, readAll } from '../log-fixtures.ts';
import { FaultyDisk } from './faulty-disk.ts';

const COMMITTED = Number.MAX_SAFE_INTEGER;

test('a kill at any moment while retention deletes segments leaves the log intact', async () => {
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
