// time limit: 120 s
// Flips two thousand single bits of logs, indexes and epoch files. Corruption may cost the
// corrupt records, but it must be detected: no reader gets a wrong record or a wrong offset, and nothing
// disappears silently.
// only in test:all: it opens a log after each of many bit flips
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import { CRC_FROM, readCrc } from '../../../../src/engine/log/batch/record-batch.ts';
import { NO_CHECKPOINT } from '../../../../src/engine/log/files/logs-checkpoint.ts';
import { CorruptSegmentError } from '../../../../src/engine/log/segments/segment.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { FaultyDisk } from '../files/faulty-disk.ts';
import { DIRECTORY, fill, type ModelBatch, openTestLog, tryOpen } from '../log-fixtures.ts';
import { seededRandom } from '../seeded-random.ts';

const FLIPS = 2_000;

/** What a client gets that reads the batch and checks its checksum. */
function check(log: SegmentLog, batch: ModelBatch): 'as written' | 'seen' | string {
  try {
    const extent = log.read(batch.base, 1, log.leo);
    if (extent === undefined) return 'nothing is there';
    const bytes = Buffer.from(extent.bytes.subarray(extent.from, extent.to));
    if (crc32c(bytes.subarray(CRC_FROM)) !== readCrc(bytes, 0)) return 'seen';
    const [expected, found] = [Buffer.from(batch.bytes), bytes];
    // The checksum does not cover the leader epoch, which readers do not use.
    expected.copy(found, 12, 12, 16);
    return found.equals(expected) ? 'as written' : 'it is another batch';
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
  const epochs = [1, 4, 5].map((epoch) => log.endOfEpoch(epoch));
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
    const opened = await tryOpen({
      disk: hit,
      isClean,
      leaderEpoch: 5,
      checkpoint: isClean ? log.checkpoint(log.leo) : NO_CHECKPOINT,
    });
    if (opened.log === undefined) {
      assert.ok(opened.corruption?.file.startsWith(DIRECTORY), label);
      count('rejected');
      continue;
    }
    const cut = opened.cuts[0]?.fromOffset ?? Number.POSITIVE_INFINITY;
    if (cut === Number.POSITIVE_INFINITY) assert.is(opened.log.leo, log.leo, label);
    for (const batch of written) {
      if (batch.next > cut) continue;
      const outcome = check(opened.log, batch);
      assert.ok(outcome === 'as written' || outcome === 'seen', `${label}, offset ${batch.base}: ${outcome}`);
      if (outcome === 'seen') count('seen by the reader');
    }
    if (cut !== Number.POSITIVE_INFINITY) count('cut and reported');
    else
      assert.equal(
        [1, 4, 5].map((epoch) => opened.log?.endOfEpoch(epoch)),
        epochs,
        label,
      );
  }
  for (const outcome of ['rejected', 'seen by the reader', 'cut and reported'])
    assert.ok((outcomes.get(outcome) ?? 0) > 0, `${outcome}: ${outcomes.get(outcome)}`);
});

test.run();
