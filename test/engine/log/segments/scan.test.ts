import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  batchBytes,
  readBaseOffset,
  writeLeaderEpoch,
} from '../../../../src/engine/log/batch/record-batch.ts';
import type { DiskFile } from '../../../../src/engine/log/files/disk.ts';
import { findBatch } from '../../../../src/engine/log/segments/framing.ts';
import { type ScanResult, scan } from '../../../../src/engine/log/segments/scan.ts';
import { SegmentReader } from '../../../../src/engine/log/segments/segment-reader.ts';
import { runToEnd, walkSegment } from '../../../../src/engine/log/segments/segment-walk.ts';
import { fileOf, fromStart, segmentOf } from './scan-fixtures.ts';

const MIB = 1024 * 1024;

function scanned(bytes: Uint8Array): ScanResult {
  return scan(fileOf(bytes), fromStart);
}

test('an intact file is scanned to its end, and every batch is visited in order', () => {
  const { bytes, positions, offsets } = segmentOf({ batches: 7, epoch: (batch) => batch >> 1 });
  const seen: [number, number][] = [];
  const result = scan(fileOf(bytes), {
    ...fromStart,
    onBatch: (window, at, position) => {
      seen.push([readBaseOffset(window, at), position]);
      assert.equal(
        Buffer.from(window.subarray(at, at + batchBytes(window, at))),
        bytes.subarray(position, position + batchBytes(bytes, position)),
      );
    },
  });
  assert.equal(
    seen,
    offsets.slice(0, 7).map((offset, batch) => [offset, positions[batch]]),
  );
  assert.equal(result, {
    position: bytes.length,
    nextOffset: 21,
    lastEpoch: 3,
    fault: undefined,
  });
});

test('an empty file has no fault', () => {
  const result = scan(fileOf(Buffer.alloc(0)), { ...fromStart, offset: 17 });
  assert.is(result.fault, undefined);
  assert.is(result.nextOffset, 17);
});

test('batches across window borders, and larger than a window, are scanned', () => {
  for (const valueBytes of [10_007, 300_001, 1.5 * MIB, 3 * MIB + 1]) {
    const recordsPerBatch = 1;
    const { bytes, positions } = segmentOf({
      batches: Math.ceil((5 * MIB) / valueBytes),
      recordsPerBatch,
      valueBytes,
    });
    let reached = 0;
    const result = scan(fileOf(bytes), {
      ...fromStart,
      onBatch: (window, at, position) => {
        assert.is(position, reached);
        reached += batchBytes(window, at);
        const inFile = bytes.subarray(position, reached);
        assert.is(Buffer.compare(window.subarray(at, at + batchBytes(window, at)), inFile), 0);
      },
    });
    assert.is(result.fault, undefined);
    assert.is(result.position, bytes.length);
    assert.is(reached, bytes.length);
    bytes[bytes.length - 5] ^= 1;
    assert.is(scanned(bytes).position, positions.at(-2));
  }
});

test('a file that is cut anywhere is intact up to its last complete batch, and torn behind it', () => {
  const { bytes, positions, offsets } = segmentOf({ batches: 3 });
  for (let size = 0; size < bytes.length; size++) {
    const whole = positions.findLastIndex((position) => position <= size);
    const result = scanned(bytes.subarray(0, size));
    assert.is(result.position, positions[whole]);
    assert.is(result.nextOffset, offsets[whole]);
    assert.is(result.fault === undefined, size === positions[whole], `cut at ${size}`);
  }
});

test('every flipped bit of a batch is detected, except in the epoch of the last one', () => {
  const { bytes, positions } = segmentOf({ batches: 2, recordsPerBatch: 2 });
  for (let at = 0; at < bytes.length; at++) {
    const batch = at < positions[1] ? 0 : 1;
    const inEpoch = at >= positions[batch] + 12 && at < positions[batch] + 16;
    for (let bit = 0; bit < 8; bit++) {
      const corrupted = Buffer.from(bytes);
      corrupted[at] ^= 1 << bit;
      const { fault, position } = scanned(corrupted);
      if (inEpoch && batch === 1 && fault === undefined) continue;
      assert.ok(fault !== undefined, `bit ${bit} of byte ${at}`);
      // An epoch that is too high is detected at the next batch, and a negative one at its own.
      if (!inEpoch) assert.is(position, positions[batch], `bit ${bit} of byte ${at}`);
    }
  }
});

test('a lower epoch than before is a fault', () => {
  const { bytes, positions } = segmentOf({ batches: 3, epoch: () => 4 });
  writeLeaderEpoch(bytes, positions[1], 3);
  assert.is(scanned(bytes).position, positions[1]);
});

test('a scan stops after about `maxBytes` bytes, and can be continued there', () => {
  const { bytes, positions, offsets } = segmentOf({ batches: 6 });
  const first = scan(fileOf(bytes), { ...fromStart, maxBytes: positions[2] + 1 });
  assert.is(first.position, positions[3]);
  assert.is(first.fault, undefined);
  const rest = scan(fileOf(bytes), {
    position: first.position,
    offset: first.nextOffset,
  });
  assert.is(rest.nextOffset, offsets.at(-1));
});

test('a scan inside the callback of another does not disturb it', () => {
  const { bytes } = segmentOf({ batches: 4 });
  const other = segmentOf({ batches: 50, baseOffset: 900 }).bytes;
  const inner: number[] = [];
  const result = scan(fileOf(bytes), {
    ...fromStart,
    onBatch: () => inner.push(scan(fileOf(other), { ...fromStart, offset: 900 }).nextOffset),
  });
  assert.is(result.nextOffset, 12);
  assert.equal(inner, [1050, 1050, 1050, 1050]);
});

test('a search finds a batch across the borders of its windows', () => {
  const { bytes } = segmentOf();
  for (const shift of [-70, -61, -60, -17, -16, -1, 0, 1]) {
    const far = Buffer.concat([Buffer.alloc(MIB + shift, 1), bytes]);
    assert.is(findBatch(new SegmentReader(fileOf(far)), 0), MIB + shift);
  }
});

test('a search gets past many false headers', () => {
  // Each header claims all bytes up to the end of the file: checking all of them would checksum 30 GiB.
  const header = segmentOf({ batches: 1, recordsPerBatch: 1 }).bytes.subarray(0, 61);
  const bytes = Buffer.alloc(2 * MIB);
  for (let at = 0; at + 1_000 <= bytes.length; at += 61) {
    header.copy(bytes, at);
    bytes.writeInt32BE(bytes.length - at - 12, at + 8);
  }
  const reader = new SegmentReader(fileOf(Buffer.concat([bytes, segmentOf().bytes])));
  let checksummedBytes = 0;
  // No false header matches its CRC, so computing that would only cost time.
  const crcOf = reader.crcOf.bind(reader);
  reader.crcOf = (from, to) => {
    checksummedBytes += to - from;
    return from > bytes.length ? crcOf(from, to) : 0;
  };
  assert.is(findBatch(reader, 0), bytes.length);
  assert.ok(checksummedBytes < 1_100 * MIB, `${checksummedBytes}`);
});

test('a walk reads a file a few times at most, even if the same byte of every other batch is corrupt', () => {
  const { bytes, positions } = segmentOf({ batches: 1_000, valueBytes: 300 });
  for (const at of [7, 9, 16, 26, 61]) {
    const corrupt = Buffer.from(bytes);
    for (let batch = 0; batch < 1_000; batch += 2) corrupt[positions[batch] + at] ^= 8;
    const file = fileOf(corrupt);
    let readBytes = 0;
    const read: DiskFile['read'] = (position, length) => {
      readBytes += length;
      return file.read(position, length);
    };
    const walk = walkSegment(new SegmentReader({ ...file, read }), { baseOffset: 0, endOffset: 3_000 });
    assert.is(runToEnd(walk).runs.length, 500);
    assert.ok(readBytes < 5 * bytes.length, `byte ${at}: ${readBytes}`);
  }
});

test.run();
