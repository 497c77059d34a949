// Recovery of a log that keeps corrupt batches, as the only in-sync replica of a queue does.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { wallTime } from '../../../../src/engine/common/wall-time.ts';
import {
  BATCH_HEADER_BYTES,
  writeBaseOffset,
  writeLeaderEpoch,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { encodeMarker } from '../../../../src/engine/log/batch/transaction-marker.ts';
import { isQuick } from '../../../tools/quick.ts';
import { FaultyDisk } from '../files/faulty-disk.ts';
import { append, bytesOf, fill, type ModelBatch, openTestLog, readAll, tryOpen } from '../log-fixtures.ts';

const queue = { config: { 'cleanup.policy': 'queue' }, keepsCorruptBatches: true } as const;
const FILE = 't-0/00000000000000000000.log';
/** The first bit of a batch's records. */
const BODY_BIT = 8 * BATCH_HEADER_BYTES;

async function written(count: number, valueBytes = 30): Promise<{ disk: FaultyDisk; batches: ModelBatch[] }> {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk, ...queue });
  return { disk, batches: fill(log, count, { valueBytes }) };
}

test('a batch with a flipped bit is kept and reported, wherever it is in the log', async () => {
  const { disk, batches } = await written(20, 400);
  const size = batches[0].bytes.length;
  const files = disk
    .files()
    .filter((path) => path.endsWith('.log'))
    .sort();
  assert.is(files.length, 2);
  let index = 0;
  for (const file of files) {
    for (let position = 0; position < (disk.snapshot().get(file) as Buffer).length; position += size) {
      const hit = disk.kill();
      hit.flipBit(file, 8 * (position + 100));
      const { log, opened } = await openTestLog({ disk: hit, ...queue });
      const expected = bytesOf(batches);
      expected[index * size + 100] ^= 1;
      assert.ok(readAll(log).equals(expected), `batch ${index}`);
      assert.equal(
        opened.cuts.map(({ reason: _, ...cut }) => cut),
        [{ file, position, bytes: size, fromOffset: batches[index++].base, action: 'reported' }],
      );
    }
  }
});

test('a torn tail is truncated, and the corrupt batch before it is kept', async () => {
  const { disk, batches } = await written(3);
  const size = batches[0].bytes.length;
  disk.flipBit(FILE, 8 * size + BODY_BIT);
  for (const left of [1, 7, 8, 60, 61, size - 1]) {
    const hit = disk.kill();
    hit.open(FILE).truncate(2 * size + left);
    const { log, opened } = await openTestLog({ disk: hit, ...queue });
    assert.is(log.leo, batches[1].next, `${left} bytes`);
    assert.is(opened.cuts[0].action, 'reported');
  }
});

test('a write that was interrupted in a reused file is truncated', async () => {
  const { disk, batches } = await written(2);
  disk.open(FILE).write(2 * batches[0].bytes.length - 20, [Buffer.alloc(500, 'stale')]);
  assert.is((await openTestLog({ disk, ...queue })).log.leo, batches[0].next);
});

test('no flipped bit in a header changes the offsets of a batch that is kept', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk, ...queue });
  // With this size, one bit of a length makes a batch end exactly where the file does.
  const batches = fill(log, 3, { records: 1, valueBytes: 59 });
  assert.is(batches[0].bytes.length, 128);
  for (const [index, { base }] of batches.entries()) {
    for (let bit = 0; bit < BODY_BIT; bit += isQuick ? 7 : 1) {
      const hit = disk.kill();
      hit.flipBit(FILE, 8 * index * batches[0].bytes.length + bit);
      const { log: opened, cuts } = await tryOpen({ disk: hit, ...queue, leaderEpoch: 0 });
      if (opened === undefined) continue;
      const isKept = cuts.some(({ action }) => action === 'reported');
      assert.is(opened.leo, isKept || index < 2 ? log.leo : base, `bit ${bit} of batch ${index}`);
    }
  }
});

test('a corrupt transaction marker is not kept', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk, ...queue });
  const bytes = encodeMarker(1, 0, { isCommit: true, coordinatorEpoch: 0 }, wallTime(1));
  writeBaseOffset(bytes, 0, 0);
  writeLeaderEpoch(bytes, 0, 0);
  append(log, { base: 0, next: 1, timestamp: 1, bytes });
  fill(log, 1);
  disk.flipBit(FILE, BODY_BIT);
  assert.is((await tryOpen({ disk, ...queue })).corruption?.fromOffset, 0);
});

test('a flipped bit in a batch that was not synced does not end the log', async () => {
  const { disk, batches } = await written(3, 400);
  disk.flipBit(FILE, 8 * batches[0].bytes.length + BODY_BIT);
  assert.is((await openTestLog({ disk: disk.kill(), ...queue, syncedEnd: 0 })).log.leo, batches[2].next);
});

test('a batch that lacks a sector counts as torn, unless it was synced', async () => {
  const disk = new FaultyDisk();
  const batches = fill((await openTestLog({ disk, ...queue })).log, 3, { records: 1, valueBytes: 1_200 });
  // This sector lies within the second batch.
  disk.open(FILE).write(1_536, [Buffer.alloc(512)]);
  const torn = await openTestLog({ disk: disk.kill(), ...queue, syncedEnd: 0 });
  assert.is(torn.log.leo, batches[0].next);

  const { log } = await openTestLog({ disk, ...queue });
  fill(log, 2);
  await log.sync();
  const { recoveryPoint } = log;
  const later = await openTestLog({ disk: disk.crash(), ...queue, syncedEnd: 0, recoveryPoint });
  assert.is(later.log.leo, log.leo);
});

test.run();
