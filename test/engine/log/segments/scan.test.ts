import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32cByTable } from '../../../../native-free/crc32c/index.ts';
import {
  batchBytes,
  CRC_FROM,
  readBaseOffset,
  writeCrc,
  writeLeaderEpoch,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { findValidBatch, type ScanResult, scan } from '../../../../src/engine/log/segments/scan.ts';
import { scanSegment } from '../../../../src/engine/log/segments/segment-scan.ts';
import { cpuMs } from '../../../tools/cpu-time.ts';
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
    batches: 7,
    lastEpoch: 3,
    fault: undefined,
  });
});

test('an empty file has no fault', () => {
  const result = scan(fileOf(Buffer.alloc(0)), { ...fromStart, offset: 17 });
  assert.is(result.fault, undefined);
  assert.is(result.nextOffset, 17);
});

test('a corrupt batch that is larger than a window is kept on request', () => {
  const { bytes } = segmentOf({ batches: 2, recordsPerBatch: 1, valueBytes: 1.5 * MIB });
  bytes[MIB] ^= 1;
  const { nextOffset, kept } = scanSegment(fileOf(bytes), {
    baseOffset: 0,
    intervalBytes: 4096,
    gapsAllowed: false,
    keepCorrupt: { syncedEnd: 2 },
  });
  assert.equal([nextOffset, kept?.position], [2, 0]);
});

test('batches across window borders, and larger than a window, are scanned', () => {
  for (const valueBytes of [10_007, 300_001, 1.5 * MIB, 3 * MIB + 1]) {
    const recordsPerBatch = 1;
    const { bytes } = segmentOf({ batches: Math.ceil((5 * MIB) / valueBytes), recordsPerBatch, valueBytes });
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
    // A flipped bit in the last batch is detected with and without a visitor.
    const corrupted = Buffer.from(bytes);
    corrupted[corrupted.length - 5] ^= 1;
    const last = result.batches - 1;
    for (const batch of [undefined, () => undefined]) {
      const partial = scan(fileOf(corrupted), { ...fromStart, ...(batch && { onBatch: batch }) });
      assert.is(partial.fault?.kind, 'crc');
      assert.is(partial.batches, last);
    }
  }
});

test('a file that is cut anywhere is intact up to its last complete batch, and torn behind it', () => {
  const { bytes, positions, offsets } = segmentOf({ batches: 3 });
  for (let size = 0; size < bytes.length; size++) {
    const whole = positions.findLastIndex((position) => position <= size);
    const result = scanned(bytes.subarray(0, size));
    assert.is(result.position, positions[whole]);
    assert.is(result.nextOffset, offsets[whole]);
    const rest = bytes.subarray(positions[whole], size);
    // The first bytes of an offset are zeros, which look like an end mark.
    const kind = rest.some((byte) => byte !== 0) ? 'torn' : 'end-mark';
    assert.is(result.fault?.kind, rest.length === 0 ? undefined : kind, `cut at ${size}`);
  }
});

test('zeros behind the last batch end the log, however many there are', () => {
  const { bytes, offsets } = segmentOf({ batches: 2 });
  for (const zeros of [1, 60, 61, 500, 2 * MIB]) {
    const result = scanned(Buffer.concat([bytes, Buffer.alloc(zeros)]));
    assert.is(result.fault?.kind, 'end-mark');
    assert.is(result.fault?.position, bytes.length);
    assert.is(result.nextOffset, offsets.at(-1));
  }
  // The older bytes of a reused file lie behind a header of zeros.
  const stale = segmentOf({ batches: 3, baseOffset: offsets.at(-1) }).bytes;
  assert.is(scanned(Buffer.concat([bytes, Buffer.alloc(61), stale])).fault?.kind, 'end-mark');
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
      assert.ok(fault.message.startsWith(`t-0/00000000000000000000.log, byte ${fault.position}: `));
    }
  }
});

test('offsets must continue, with gaps only if these are allowed', () => {
  const { bytes, positions } = segmentOf({ batches: 4, gap: (batch) => (batch === 2 ? 10 : 0) });
  const strict = scanned(bytes);
  assert.is(strict.fault?.kind, 'offset');
  assert.is(strict.position, positions[2]);
  assert.match(strict.fault?.message ?? '', /begins at offset 16, where 6 was expected/);
  assert.is(scan(fileOf(bytes), { ...fromStart, gapsAllowed: true }).fault, undefined);
  const back = Buffer.concat([bytes.subarray(positions[1]), bytes]);
  const result = scan(fileOf(back), { position: 0, offset: 3, gapsAllowed: true });
  assert.is(result.fault?.kind, 'offset');
  assert.match(result.fault?.message ?? '', /begins at offset 0, where at least 22 was expected/);
});

test('the first batch must begin at the given offset, or, with gaps, not before it', () => {
  const { bytes } = segmentOf({ batches: 2, baseOffset: 40 });
  for (const [offset, gapsAllowed, kind] of [
    [40, false, undefined],
    [39, false, 'offset'],
    [41, true, 'offset'],
    [39, true, undefined],
  ] as const) {
    assert.is(scan(fileOf(bytes), { position: 0, offset, gapsAllowed }).fault?.kind, kind);
  }
});

test('a lower epoch than before is a fault', () => {
  const { bytes, positions } = segmentOf({ batches: 3, epoch: () => 4 });
  writeLeaderEpoch(bytes, positions[1], 3);
  const { fault, batches } = scanned(bytes);
  assert.is(fault?.kind, 'epoch');
  assert.is(batches, 1);
  assert.match(fault?.message ?? '', /offset 3 has leader epoch 3, after one of 4/);
});

test('an invalid header and a header that is cut off are different faults', () => {
  const { bytes, positions } = segmentOf({ batches: 2 });
  bytes[positions[1] + 16] = 1;
  const { fault } = scanned(bytes);
  assert.is(fault?.kind, 'header');
  assert.match(fault?.message ?? '', /The magic byte is not 2/);
});

test('a scan stops after about `maxBytes` bytes, and can be continued there', () => {
  const { bytes, positions, offsets } = segmentOf({ batches: 6 });
  const first = scan(fileOf(bytes), { ...fromStart, maxBytes: positions[2] + 1 });
  assert.is(first.position, positions[3]);
  assert.is(first.fault, undefined);
  const rest = scan(fileOf(bytes), {
    position: first.position,
    offset: first.nextOffset,
    gapsAllowed: false,
  });
  assert.is(rest.batches, 3);
  assert.is(rest.nextOffset, offsets.at(-1));
});

test('a scan inside the callback of another does not disturb it', () => {
  const { bytes } = segmentOf({ batches: 4 });
  const other = segmentOf({ batches: 50, baseOffset: 900 }).bytes;
  const inner: number[] = [];
  const result = scan(fileOf(bytes), {
    ...fromStart,
    onBatch: () => inner.push(scan(fileOf(other), { ...fromStart, offset: 900 }).batches),
  });
  assert.is(result.batches, 4);
  assert.equal(inner, [50, 50, 50, 50]);
});

test('findValidBatch() finds a valid batch behind corruption, wherever it is', () => {
  const { bytes, positions, offsets } = segmentOf({ batches: 6, valueBytes: 100 });
  for (let from = 1; from <= positions[5]; from += 13) {
    const expected = positions.find((position) => position >= from);
    const offset = offsets[positions.indexOf(expected as number)];
    assert.is(findValidBatch(fileOf(bytes), from, offset), expected);
  }
  assert.is(findValidBatch(fileOf(bytes), positions[5] + 1, 0), undefined);
  // Across the borders of the windows.
  for (const shift of [-70, -61, -60, -17, -16, -1, 0, 1]) {
    const far = Buffer.concat([Buffer.alloc(MIB + shift, 2), bytes]);
    assert.is(findValidBatch(fileOf(far), 0, 0), MIB + shift, `shifted by ${shift}`);
  }
});

test('findValidBatch() ignores older batches, corrupt ones and random bytes', () => {
  const { bytes, positions, offsets } = segmentOf({ batches: 3 });
  assert.is(findValidBatch(fileOf(bytes), 0, offsets[2] + 1), undefined);
  assert.is(findValidBatch(fileOf(bytes), 0, offsets[2]), positions[2]);
  for (const position of positions.slice(0, 3)) bytes[position + 70] ^= 4;
  assert.is(findValidBatch(fileOf(bytes), 0, 0), undefined);
  assert.is(findValidBatch(fileOf(Buffer.alloc(3 * MIB, 2)), 0, 0), undefined);
  assert.is(findValidBatch(fileOf(Buffer.alloc(30)), 0, 0), undefined);
});

test('a search through many false headers ends, and does not declare the rest as empty', () => {
  // Each header claims all bytes up to the end of the file: checking all of them would read 30 GiB.
  const header = segmentOf({ batches: 1, recordsPerBatch: 1 }).bytes.subarray(0, 61);
  const bytes = Buffer.alloc(2 * MIB);
  for (let at = 0; at + 61 <= bytes.length; at += 61) {
    header.copy(bytes, at);
    bytes.writeInt32BE(bytes.length - at - 12, at + 8);
  }
  const startedMs = cpuMs();
  const found = findValidBatch(fileOf(bytes), 0, 0);
  assert.ok(found !== undefined && found > 0);
  assert.ok(cpuMs() - startedMs < 2_000);
});

test('a batch with a matching CRC counts as valid', () => {
  const { bytes, positions } = segmentOf({ batches: 2 });
  bytes[positions[1] - 1] ^= 1;
  assert.is(scanned(bytes).fault?.kind, 'crc');
  writeCrc(bytes, 0, crc32cByTable(bytes.subarray(CRC_FROM, positions[1])));
  assert.is(scanned(bytes).fault, undefined);
});

test.run();
