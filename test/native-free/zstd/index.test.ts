// On Node.js 22.15 and later, small single frames go to zlib. node-versions.mjs runs this file with both decoders.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CodecError } from '../../../native-free/kernels/codec-error.ts';
import { zstdCostBytes, zstdDecompress } from '../../../native-free/zstd/index.ts';
import { assertSameBytes, corrupted, numbersFrom, rejectionOf, rowsOf, sha256 } from '../kernels/fixtures.ts';
import {
  FAR_MATCH_BLOCK,
  frameOf,
  rawBlock,
  repeating,
  SEQUENCES_BLOCK,
  storedFrame,
  TABLES_BLOCK,
  zerosBlock,
} from './fixtures.ts';

const MIB = 1 << 20;
const LIMIT = 64 * MIB;
const SKIPPABLE = Buffer.of(0x5a, 0x2a, 0x4d, 0x18, 2, 0, 0, 0, 7, 7);

const rows = rowsOf<{ source: string; content: string; bytes: number; sha256: string; frame: string }>(
  'zstd-frames.json',
).map((row) => ({ ...row, frame: Buffer.from(row.frame, 'base64'), what: `${row.source}: ${row.content}` }));

const checksummed = rows.filter(({ what }) => what === 'zstd -3: lines-2000')[0].frame;
const rejected = (input: Uint8Array, limitBytes = LIMIT) =>
  rejectionOf(() => zstdDecompress(input, limitBytes));

test('frames of other implementations decompress, up to exactly the limit', () => {
  assert.ok(rows.length > 20);
  for (const { frame, bytes, what, ...row } of rows) {
    for (const limitBytes of [LIMIT, bytes])
      assert.is(sha256(zstdDecompress(frame, limitBytes)), row.sha256, what);
    if (bytes > 0) assert.is(rejected(frame, bytes - 1), 'TOO_LARGE', what);
  }
});

test('joined frames decompress as one, and skippable ones are skipped wherever they are', () => {
  const [one, two] = ['one', 'two'].map((text) => storedFrame(Buffer.from(text)));
  const textOf = (...frames: Buffer[]) => Buffer.from(zstdDecompress(Buffer.concat(frames), 6)).toString();
  assert.is(textOf(one, two), 'onetwo');
  assert.is(textOf(SKIPPABLE, one, SKIPPABLE, two, SKIPPABLE), 'onetwo');
  assert.is(textOf(SKIPPABLE), '');
});

test('input that ends within a frame, or goes on after the last one, is rejected', () => {
  for (const frame of [checksummed, storedFrame(Buffer.from('content')), SKIPPABLE])
    for (let length = 0; length < frame.length; length++)
      assert.is(rejected(frame.subarray(0, length)), 'TRUNCATED', `${length} bytes`);
  assert.is(rejected(Buffer.concat([checksummed, Buffer.from('garbage')])), 'CORRUPT');
});

test('a wrong checksum, a wrong content size and a dictionary are rejected', () => {
  const changed = (at: number, by: number) =>
    checksummed.map((byte, index) => (index === at ? byte + by : byte));
  assert.is(rejected(changed(checksummed.length - 1, 1)), 'CORRUPT');
  for (const by of [-1, 1]) assert.is(rejected(changed(5, by)), 'CORRUPT');
  assert.is(rejected(Buffer.of(0x28, 0xb5, 0x2f, 0xfd, 1, 0x58, 9, 9, 0, 0, 65)), 'CORRUPT');
});

test('windows and blocks that streaming decoders reject are rejected', () => {
  assert.is(zstdDecompress(frameOf([zerosBlock(5)], 27), LIMIT).length, 5);
  for (const windowLog of [28, 31, 41]) assert.is(rejected(frameOf([zerosBlock(5)], windowLog)), 'TOO_LARGE');
  assert.is(rejected(frameOf([zerosBlock(1025)], 10)), 'CORRUPT');
  assert.is(rejected(frameOf([zerosBlock((128 << 10) + 1)])), 'CORRUPT');
});

test('the result does not depend on the limit if a match reaches beyond the window', () => {
  // One sequence that copies three bytes from 8,189 bytes back.
  const match = Buffer.of(0x44, 0, 0, 0, 1, 0x54, 0, 13, 0, 0, 0x20);
  const frame = frameOf([...Array(9).fill(rawBlock(Buffer.alloc(1024, 1))), match], 10);
  for (const limitBytes of [9_219, LIMIT]) assert.is(zstdDecompress(frame, limitBytes).length, 9_219);
});

test('input may be in shared memory, and the output is not overwritten by the next call', () => {
  const frames = Buffer.concat([storedFrame(Buffer.from('kept')), SKIPPABLE]);
  const shared = new Uint8Array(new SharedArrayBuffer(100), 3, frames.length);
  shared.set(frames);
  const outputs = [shared, shared.subarray(0, -SKIPPABLE.length)].map((input) => zstdDecompress(input, 4));
  zstdDecompress(Buffer.concat([checksummed, checksummed]), LIMIT);
  for (const output of outputs) assertSameBytes(output, Buffer.from('kept'), 'output');
});

test('2,000 corrupt frames with a checksum decompress to the original or are rejected', () => {
  const next = numbersFrom(7);
  const original = zstdDecompress(checksummed, LIMIT);
  for (let round = 0; round < 2_000; round++) {
    let output: Uint8Array;
    try {
      output = zstdDecompress(corrupted(checksummed, next), LIMIT);
    } catch (error) {
      assert.instance(error, CodecError);
      continue;
    }
    assertSameBytes(output, original, `round ${round}`);
  }
});

test('sequences and tables count toward the limit, though they take hardly any input', () => {
  const sequences = repeating(SEQUENCES_BLOCK, 4);
  assert.is(zstdDecompress(sequences, LIMIT).length, 16 + 4 * 3 * 43_690);
  assert.ok(zstdCostBytes(sequences) > 2 * MIB);
  assert.is(rejected(sequences, 2 * MIB), 'TOO_LARGE');
  const tables = repeating(TABLES_BLOCK, 300);
  assert.is(zstdDecompress(tables, LIMIT).length, 16 + 300 * 3);
  assert.is(rejected(tables, 2 * MIB), 'TOO_LARGE');
});

test('a bomb is decoded no further than the limit, whatever window it claims', () => {
  // The last block copies from before the start, so a decoder that gets there finds the frame corrupt.
  for (const blocks of [Array(9).fill(zerosBlock()), [zerosBlock(16), ...Array(4).fill(SEQUENCES_BLOCK)]]) {
    const bomb = frameOf([...blocks, FAR_MATCH_BLOCK], 27);
    assert.equal([rejected(bomb, MIB), rejected(bomb)], ['TOO_LARGE', 'CORRUPT']);
  }
});

test.run();
