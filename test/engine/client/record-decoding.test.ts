import { gzipSync } from 'node:zlib';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32c } from '../../../native-free/crc32c/index.ts';
import { RecordDecoder } from '../../../src/engine/client/record-decoding.ts';
import type { ReadResult } from '../../../src/engine/common/types.ts';
import { wallTime } from '../../../src/engine/common/wall-time.ts';
import {
  BATCH_HEADER_BYTES,
  BatchAttribute,
  CODECS,
  writeAttributes,
  writeBaseOffset,
} from '../../../src/engine/log/batch/record-batch.ts';
import { encodeMarker } from '../../../src/engine/log/batch/transaction-marker.ts';
import type { FetchResponse } from '../../../src/engine/shared/client-requests.ts';
import { isQuick } from '../../tools/quick.ts';
import { compressAny, encodeBatch } from '../log/batch/record-batch-fixtures.ts';
import { rejection } from './error-assertions.ts';

const INFO = { id: 0, topic: 't', partition: 3, replicas: [1], isr: [1], leader: 1, epoch: 0 };
const MIB = 1 << 20;

/** A batch of one record whose section is replaced, with the codec in its attributes and a valid checksum. */
function batchWith(
  baseOffset: number,
  codec: number,
  pack: (section: Uint8Array) => Uint8Array,
  value: string,
) {
  const plain = encodeBatch([{ value: Buffer.from(value) }], { baseOffset, capacityBytes: 64 * MIB });
  const batch = Buffer.concat([
    plain.subarray(0, BATCH_HEADER_BYTES),
    pack(plain.subarray(BATCH_HEADER_BYTES)),
  ]);
  batch.writeInt32BE(batch.length - 12, 8);
  writeAttributes(batch, 0, codec);
  batch.writeUInt32BE(crc32c(batch.subarray(21)), 17);
  return batch;
}

const plainBatch = (baseOffset: number, value: string) =>
  batchWith(baseOffset, 0, (section) => section, value);

function responseOf(batches: readonly Uint8Array[], aborted: FetchResponse['aborted'] = []): FetchResponse {
  const bytes = Buffer.concat(batches);
  return { error: 'NONE', logStart: 0, hwm: 100, aborted, bytes, from: 0, to: bytes.length };
}

function decode(batches: readonly Uint8Array[], offset = 0): ReadResult | 'corrupt' {
  return new RecordDecoder(INFO, offset, responseOf(batches)).next();
}

function valuesOf(result: ReadResult | 'corrupt'): string[] {
  if (result === 'corrupt') throw new Error('the batches are corrupt');
  return result.records.map(({ offset, value }) => `${offset} ${value}`);
}

test('batches of all codecs are decoded', () => {
  const codecs = Object.values(CODECS).filter((codec) => codec !== 0);
  const batches = codecs.map((codec, n) =>
    batchWith(n, codec, (section) => compressAny(codec, section), `by ${codec}`),
  );
  assert.equal(valuesOf(decode([...batches, plainBatch(codecs.length, 'plain')])), [
    ...codecs.map((codec, n) => `${n} by ${codec}`),
    `${codecs.length} plain`,
  ]);
});

test('a batch that cannot be decoded ends a read before it, and fails one that begins with it', () => {
  const invalid = batchWith(1, CODECS.gzip, () => Buffer.from('no gzip'), 'lost');
  const batches = [plainBatch(0, 'first'), invalid, plainBatch(2, 'last')];
  const result = decode(batches);
  assert.equal(valuesOf(result), ['0 first']);
  assert.is((result as ReadResult).nextOffset, 1);
  assert.throws(
    () => decode(batches.slice(1), 1),
    rejection('CORRUPT_MESSAGE', /offset 1 of partition 3 of 't'.*from offset 2/),
  );
  assert.equal(valuesOf(decode(batches.slice(2), 2)), ['2 last']);
});

test('a corrupt batch ends a read before it, and is reported if it is the first', () => {
  const corrupted = plainBatch(1, 'damaged');
  corrupted[corrupted.length - 1] ^= 1;
  assert.equal(valuesOf(decode([plainBatch(0, 'sound'), corrupted])), ['0 sound']);
  assert.is(decode([corrupted], 1), 'corrupt');
});

test('pieces of a response have the same records as the whole, and remember which transactions are aborted', () => {
  const written = (baseOffset: number, value: string): Uint8Array =>
    encodeBatch([{ value: Buffer.from(value) }], {
      baseOffset,
      producer: [7, 0, baseOffset],
      attributes: BatchAttribute.TRANSACTIONAL,
    });
  const marker = (baseOffset: number, isCommit: boolean): Uint8Array => {
    const bytes = encodeMarker(7, 0, { isCommit, coordinatorEpoch: 0 }, wallTime(0)).slice();
    writeBaseOffset(bytes, 0, baseOffset);
    return bytes;
  };
  const batches = [
    plainBatch(0, 'one'),
    written(1, 'aborted'),
    plainBatch(2, 'two'),
    written(3, 'aborted too'),
    marker(4, false),
    written(5, 'three'),
    marker(6, true),
  ];
  const response = responseOf(batches, [{ producerId: 7, firstOffset: 1 }]);
  assert.equal(valuesOf(new RecordDecoder(INFO, 0, response).next()), ['0 one', '2 two', '5 three']);
  const decoder = new RecordDecoder(INFO, 0, response);
  assert.is(decoder.endOffset, 7);
  const pieces = [valuesOf(decoder.next(1))];
  decoder.retain();
  response.bytes.fill(0);
  while (!decoder.isAtEnd) pieces.push(valuesOf(decoder.next(1)));
  assert.equal(pieces, [['0 one'], ['2 two'], ['5 three'], []]);
});

if (!isQuick)
  test('a few kilobytes cannot fill the memory: a read ends once much was decompressed', () => {
    const value = 'x'.repeat(30 * MIB);
    const batches = [0, 1, 2, 3].map((offset) =>
      batchWith(offset, CODECS.gzip, (section) => gzipSync(section), value),
    );
    const result = decode(batches) as ReadResult;
    assert.equal([result.records.length, result.nextOffset], [3, 3]);
    const bomb = batchWith(0, CODECS.gzip, () => gzipSync(Buffer.alloc(65 * MIB)), 'bomb');
    assert.throws(() => decode([bomb]), rejection('CORRUPT_MESSAGE', /gzip/));
  });

test.run();
