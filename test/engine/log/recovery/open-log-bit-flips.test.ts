// time limit: 120 s
// Flips single bits of logs, indexes and epoch files. A start repairs what it scans, and a reader detects the rest.
// only in test:all: it opens a log after each of many bit flips
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { matchesStampedCrc } from '../../../../src/engine/log/batch/stamp.ts';
import { NO_CHECKPOINT } from '../../../../src/engine/log/files/logs-checkpoint.ts';
import { CorruptSegmentError } from '../../../../src/engine/log/segments/segment.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { FaultyDisk } from '../files/faulty-disk.ts';
import { fill, type ModelBatch, openTestLog } from '../log-fixtures.ts';
import { seededRandom } from '../seeded-random.ts';

const FLIPS = 500;

/** What a client gets that reads the batch and checks its checksum. */
function check(log: SegmentLog, batch: ModelBatch): 'as written' | 'seen' | string {
  try {
    const extent = log.read(batch.base, 1, log.leo);
    if (extent === undefined) return 'nothing is there';
    const bytes = Buffer.from(extent.bytes.subarray(extent.from, extent.to));
    if (!matchesStampedCrc(bytes, 0, log.stampSeed)) return 'seen';
    return bytes.equals(batch.bytes) ? 'as written' : 'it is another batch';
  } catch (error) {
    if (error instanceof CorruptSegmentError) return 'seen';
    throw error;
  }
}

test('no flipped bit leads to a wrong record', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk });
  const written: ModelBatch[] = [];
  for (const epoch of [1, 4, 5]) {
    log.beginEpoch(epoch);
    written.push(...fill(log, 60, { epoch, valueBytes: 100 }));
  }
  await log.close();
  const random = seededRandom(7);
  const files = [...disk.snapshot()].flatMap(([path, bytes]) => (bytes.length > 0 ? [path] : []));
  const outcomes = new Map<string, number>();
  const count = (outcome: string): unknown => outcomes.set(outcome, (outcomes.get(outcome) ?? 0) + 1);
  for (let flip = 0; flip < FLIPS; flip++) {
    const hit = disk.clone();
    const path = files[random(files.length)];
    const bit = random((hit.snapshot().get(path) as Buffer).length * 8);
    hit.flipBit(path, bit);
    const isClean = flip % 2 === 0;
    const label = `bit ${bit} of ${path}, ${isClean ? 'clean' : 'unclean'} start`;
    const { log: again, opened } = await openTestLog({
      disk: hit,
      peers: [disk],
      isClean,
      checkpoint: isClean ? log.checkpoint(log.leo) : NO_CHECKPOINT,
    });
    assert.equal([again.leo, again.epochs], [log.leo, log.epochs], label);
    for (const { action } of opened.events) count(action);
    for (const batch of written) {
      const outcome = check(again, batch);
      assert.ok(
        outcome === 'as written' || (isClean && outcome === 'seen'),
        `${label}, offset ${batch.base}: ${outcome}`,
      );
      if (outcome === 'seen') count('seen by the reader');
    }
  }
  for (const outcome of ['repaired', 'seen by the reader'])
    assert.ok((outcomes.get(outcome) ?? 0) > 0, `${outcome}: ${outcomes.get(outcome)}`);
});

test.run();
