import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { encodeChecked } from '../../../../src/engine/log/files/checkpoint-files.ts';
import { INDEX_SUFFIXES, SEAL_SUFFIX, segmentPath } from '../../../../src/engine/log/files/file-names.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { inspectPartition } from '../../../../src/engine/log/recovery/inspection.ts';
import { readSealOfAnySize, type Seal } from '../../../../src/engine/log/segments/seal.ts';
import { DIRECTORY, fill, openTestLog } from '../log-fixtures.ts';
import { get, put } from '../partition-fixtures.ts';
import { TransactionModel } from '../transaction-fixtures.ts';

const NOW_MS = 1_800_000_000_000;
/** The first offset whose timestamp is at least NOW_MS. */
const FIRST_RECENT = 4;
const config = { 'retention.ms': 60_000 };

/** A closed log whose first segment has two aborted transactions, expired records, and then fresh ones. */
async function closedLog() {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk, config });
  const model = new TransactionModel();
  for (const kind of ['records', 'abort', 'records', 'abort'] as const)
    model.append(log, { producerId: 1, kind, records: 1, raisesEpoch: false });
  fill(log, 10);
  fill(log, 150, { timestamp: NOW_MS });
  const aborted = log.producers.aborted(0, log.leo);
  assert.is(aborted.length, 2);
  await log.close();
  return { disk, aborted, recoveryPoint: log.leo };
}

for (const suffix of INDEX_SUFFIXES) {
  test(`a shortened ${suffix} file is reported, never used, and written again`, async () => {
    // Each index is cut at the end of one of its entries.
    for (const length of [0, 24, 34]) {
      const { disk, aborted, recoveryPoint } = await closedLog();
      const path = segmentPath(DIRECTORY, 0, suffix);
      const intact = get(disk, path);
      put(disk, path, intact.subarray(0, length));
      const { problems } = inspectPartition(disk, DIRECTORY, { gapsAllowed: false });
      assert.equal(
        problems.map(({ file }) => file),
        [path],
      );

      const { log } = await openTestLog({ disk, config, isClean: true, recoveryPoint });
      log.committed = log.leo;
      for (const nowMs of [NOW_MS - config['retention.ms'], NOW_MS]) log.applyRetention(nowMs);
      assert.is(log.logStart, 0);
      assert.is(log.offsetForTimestamp(NOW_MS, log.leo)?.offset, FIRST_RECENT);
      assert.equal(log.producers.aborted(0, log.leo), aborted);
      await log.close();
      assert.equal(get(disk, path), intact);
    }
  });
}

test('a seal without the largest timestamp stays valid, and the timestamp comes from the index', async () => {
  const { disk, recoveryPoint } = await closedLog();
  const path = segmentPath(DIRECTORY, 0, SEAL_SUFFIX);
  const { maxTimestamp, ...older } = readSealOfAnySize(disk, path) as Seal;
  assert.ok(maxTimestamp);
  put(disk, path, encodeChecked(JSON.stringify(older)));
  const { log } = await openTestLog({ disk, config, isClean: true, recoveryPoint });
  assert.is(log.offsetForTimestamp(NOW_MS, log.leo)?.offset, FIRST_RECENT);
  assert.is(log.segments[0].maxTimestamp, maxTimestamp);
  assert.ok(log.segments[0].isIndexStored);
});

test.run();
