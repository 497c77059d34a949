import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import {
  CRC_FROM,
  readMaxTimestamp,
  writeAppendTime,
  writeAttributes,
  writeBaseOffset,
  writeCrc,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { stamp } from '../../../../src/engine/log/batch/stamp.ts';
import { CorruptSegmentError } from '../../../../src/engine/log/segments/segment.ts';
import { firstRecordIn } from '../../../../src/engine/log/segments/timestamp-search.ts';
import * as fc from '../../../tools/fast-check.ts';
import { encodeBatch, TEST_SEED } from '../batch/record-batch-fixtures.ts';
import { append, batchAt, newTestLog } from '../log-fixtures.ts';
import { flip } from '../partition-fixtures.ts';

/** Where a batch has its largest timestamp. */
const MAX_TIMESTAMP_AT = 35;

function batchOf(base: number, timestamps: readonly number[]): Uint8Array {
  const batch = encodeBatch(timestamps.map((timestamp) => ({ value: Buffer.from('x'), timestamp })));
  writeBaseOffset(batch, 0, base);
  stamp(batch, 0, TEST_SEED);
  return batch;
}

test('the first record that is not older is found, even if later ones are older again', () => {
  const batch = batchOf(10, [100, 300, 200, 300]);
  const since = (timestamp: number) => firstRecordIn(batch, 0, timestamp);
  assert.equal(since(0), { offset: 10, timestamp: 100 });
  assert.equal(since(100), { offset: 10, timestamp: 100 });
  assert.equal(since(101), { offset: 11, timestamp: 300 });
  assert.equal(since(300), { offset: 11, timestamp: 300 });
  assert.is(since(301), undefined);
});

test("with LogAppendTime every record has the batch's time", () => {
  const batch = batchOf(10, [100, 300]);
  writeAppendTime(batch, 0, 5_000);
  assert.is(readMaxTimestamp(batch, 0), 5_000);
  assert.equal(firstRecordIn(batch, 0, 4_000), { offset: 10, timestamp: 5_000 });
});

test('in a batch that cannot be decompressed the result is the first offset', () => {
  const batch = batchOf(10, [100, 300]);
  writeAttributes(batch, 0, 3);
  assert.equal(firstRecordIn(batch, 0, 200), { offset: 10, timestamp: 300 });
  assert.is(firstRecordIn(batch, 0, 301), undefined);
});

test('in a corrupt batch the result is the first offset', () => {
  const batch = batchOf(10, [100, 300]);
  batch.fill(0xff, 61);
  assert.equal(firstRecordIn(batch, 0, 200), { offset: 10, timestamp: 300 });
});

test('a search does not go through a whole log whose batches promise newer records than they have', () => {
  const log = newTestLog();
  for (let n = 0; n < 100; n++) {
    const batch = batchOf(log.leo, [100]);
    new DataView(batch.buffer, batch.byteOffset).setBigInt64(MAX_TIMESTAMP_AT, 900n);
    writeCrc(batch, 0, crc32c(batch.subarray(CRC_FROM)));
    stamp(batch, 0, TEST_SEED);
    log.append(batch, 0, batch.length);
  }
  log.flush();
  const found = log.offsetForTimestamp(500, log.leo);
  assert.ok(found !== undefined && found.offset < 10, `offset ${found?.offset}`);
});

test('the search agrees with a check of every record that is left, below the given end', () => {
  const batches = fc.array(fc.array(fc.integer({ min: 0, max: 50 }), { minLength: 1, maxLength: 4 }), {
    maxLength: 30,
  });
  fc.assert(
    fc.property(
      batches,
      fc.integer({ min: 0, max: 60 }),
      fc.nat(30),
      fc.nat(20),
      (all, timestamp, endBatch, start) => {
        const log = newTestLog();
        const times: number[] = [];
        let end = 0;
        for (const [index, each] of all.entries()) {
          const batch = batchOf(log.leo, each);
          log.append(batch, 0, batch.length);
          log.flush();
          times.push(...each);
          if (index < endBatch) end = log.leo;
        }
        const logStart = Math.min(start, log.leo);
        log.deleteBefore(logStart);
        const offset = times.findIndex((time, n) => time >= timestamp && logStart <= n && n < end);
        assert.equal(
          log.offsetForTimestamp(timestamp, end),
          offset === -1 ? undefined : { offset, timestamp: times[offset] },
        );
      },
    ),
  );
});

test('a flipped bit never makes a search return another record', () => {
  const batches = [0, 3, 6, 9, 12].map((base) => batchAt(base));
  const { length } = batches[0].bytes;
  for (let position = 0; position < 5 * length; position++) {
    const log = newTestLog();
    for (const batch of batches) append(log, batch);
    log.flush();
    flip(log.files, log.segments[0].path, position, 8);
    const { base: offset, timestamp } = batches[Math.floor(position / length)];
    try {
      assert.equal(log.offsetForTimestamp(timestamp, log.leo), { offset, timestamp }, `byte ${position}`);
    } catch (error) {
      if (!(error instanceof CorruptSegmentError)) throw error;
    }
  }
});

test.run();
