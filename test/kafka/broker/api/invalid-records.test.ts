import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { compress } from '../../../../src/engine/log/batch/codecs.ts';
import {
  BATCH_HEADER_BYTES,
  CODECS,
  writeAttributes,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { recordsWithoutKey } from '../../../../src/kafka/broker/api/invalid-records.ts';
import { MAX_INLINE_DECOMPRESSED_BYTES } from '../../../../src/kafka/limits.ts';
import { encodeBatch } from '../../../engine/log/batch/record-batch-fixtures.ts';

function gzipped(batch: Uint8Array): Buffer {
  const section = compress(CODECS.gzip, batch.subarray(BATCH_HEADER_BYTES));
  const bytes = Buffer.concat([batch.subarray(0, BATCH_HEADER_BYTES), section]);
  bytes.writeInt32BE(bytes.length - 12, 8);
  writeAttributes(bytes, 0, CODECS.gzip);
  return bytes;
}

test('records without a key are found in compressed batches too, and not in undecodable ones', () => {
  const batch = encodeBatch([{}, { key: Buffer.from('k') }, {}]);
  assert.equal(recordsWithoutKey(gzipped(batch), { bytes: 0 }), [0, 2]);
  assert.equal(recordsWithoutKey(batch.subarray(0, 10), { bytes: 0 }), []);
  assert.equal(recordsWithoutKey(batch.fill(0xff, batch.length - 2), { bytes: 0 }), []);
});

test('a request gets a bounded number of records named, and none of a batch that decompresses to too much', () => {
  const batch = encodeBatch(Array.from({ length: 30_000 }, () => ({})));
  const decompressed = { bytes: 0 };
  assert.equal(
    [1, 2, 3].map(() => recordsWithoutKey(batch, decompressed).length),
    [30_000, 30_000, 0],
  );
  const value = Buffer.alloc(MAX_INLINE_DECOMPRESSED_BYTES);
  const large = encodeBatch([{ value }], { capacityBytes: 2 * value.length });
  assert.equal(recordsWithoutKey(gzipped(large), { bytes: 0 }), []);
});

test.run();
