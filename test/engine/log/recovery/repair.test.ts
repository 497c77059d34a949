// only in test:all: it takes seconds of CPU time

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  batchBytes,
  readBaseOffset,
  readRecordCount,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { startPath, startsIn } from '../../../../src/engine/log/files/file-names.ts';
import { NO_CHECKPOINT } from '../../../../src/engine/log/files/logs-checkpoint.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { checkpointsIn, inspectPartition } from '../../../../src/engine/log/recovery/inspection.ts';
import { planRepair, repairPartition } from '../../../../src/engine/log/recovery/repair.ts';
import { walkSegment } from '../../../../src/engine/log/segments/segment-walk.ts';
import * as fc from '../../../tools/fast-check.ts';
import { openTestLog, tryOpen } from '../log-fixtures.ts';
import { flip, get, put, putCheckpoint, type WrittenSegment, writePartition } from '../partition-fixtures.ts';

const strict = { gapsAllowed: false };

async function repair(disk: MemoryDisk, gapsAllowed = false, keepDropped = true): Promise<string[]> {
  return repairPartition(disk, inspectPartition(disk, 't-0', { gapsAllowed }), { keepDropped });
}

/** Opens and closes the log, which rebuilds what a repair has removed. */
async function reopen(disk: MemoryDisk): Promise<void> {
  await (await openTestLog({ disk, config: { 'index.interval.bytes': 4096 } })).log.close();
}

/** All batches with records, by base offset. */
function batchesOf(disk: MemoryDisk, gapsAllowed = false): Map<number, Buffer> {
  const found = new Map<number, Buffer>();
  for (const { file: path, baseOffset } of inspectPartition(disk, 't-0', { gapsAllowed }).segments) {
    const file = disk.open(path);
    const batch = (bytes: Uint8Array, at: number): void => {
      if (readRecordCount(bytes, at) === 0) return;
      found.set(readBaseOffset(bytes, at), Buffer.from(bytes.slice(at, at + batchBytes(bytes, at))));
    };
    walkSegment(file, { baseOffset, endOffset: undefined, gapsAllowed, onBatch: batch });
    file.close();
  }
  return found;
}

function batchesWritten(segments: readonly WrittenSegment[]): Map<number, Buffer> {
  const written = new Map<number, Buffer>();
  for (const { bytes, positions, offsets } of segments) {
    for (let n = 0; n + 1 < positions.length; n++) {
      written.set(offsets[n], bytes.subarray(positions[n], positions[n + 1]));
    }
  }
  return written;
}

test('an intact partition needs no repair, and stays unchanged', async () => {
  const disk = new MemoryDisk();
  const written = writePartition(disk);
  assert.equal(planRepair(inspectPartition(disk, 't-0', strict)), []);
  assert.equal(await repair(disk), []);
  for (const { path, bytes } of written) assert.equal(get(disk, path), bytes);
});

test('a torn end is cut off, and kept beside the file', async () => {
  const disk = new MemoryDisk();
  const [, , last] = writePartition(disk);
  put(disk, last.path, last.bytes.subarray(0, -10));
  const [step, ...more] = planRepair(inspectPartition(disk, 't-0', strict));
  assert.equal(more, []);
  assert.equal(
    [step.action, step.file, step.position, step.bytes, step.fromOffset, step.toOffset],
    ['cut', last.path, last.positions[5], last.bytes.length - 10 - last.positions[5], 51, 54],
  );
  const kept = await repair(disk);
  assert.equal(kept, [`${last.path}.dropped-1`]);
  assert.equal(get(disk, kept[0]), last.bytes.subarray(last.positions[5], -10));
  assert.equal(get(disk, last.path), last.bytes.subarray(0, last.positions[5]));
  assert.equal(inspectPartition(disk, 't-0', strict).problems, []);
  // Kept bytes are never overwritten, and are not part of the log.
  flip(disk, last.path, -1);
  assert.equal(await repair(disk), [`${last.path}.dropped-2`]);
  put(disk, last.path, last.bytes.subarray(0, -10));
  assert.equal(await repair(disk, false, false), []);
});

test('one flipped bit in the middle costs one batch, and all others keep their offsets', async () => {
  const disk = new MemoryDisk();
  const written = writePartition(disk);
  const [, second] = written;
  flip(disk, second.path, second.positions[2] + 200);
  const [step] = planRepair(inspectPartition(disk, 't-0', strict));
  assert.equal([step.action, step.fromOffset, step.toOffset], ['bridge', 24, 27]);
  await repair(disk);
  const found = inspectPartition(disk, 't-0', strict);
  assert.equal(found.problems, []);
  assert.is(found.segments.at(-1)?.nextOffset, 54);
  const left = batchesWritten(written);
  left.delete(24);
  assert.equal(batchesOf(disk), left);
});

test('a wrong number in a header is corrected without loss', async () => {
  for (const [field, bits] of [
    [3, 64],
    [7, 16],
    [15, 8],
  ] as const) {
    const disk = new MemoryDisk();
    const written = writePartition(disk);
    const [first] = written;
    flip(disk, first.path, first.positions[3] + field, bits);
    const steps = planRepair(inspectPartition(disk, 't-0', strict));
    assert.equal(
      steps.map(({ action, bytes }) => [action, bytes]),
      [['renumber', 0]],
      `byte ${field}`,
    );
    assert.equal(await repair(disk), []);
    assert.equal(get(disk, first.path), first.bytes);
  }
});

test("corruption that extends into the next batch's offset does not move that batch", async () => {
  const disk = new MemoryDisk();
  const written = writePartition(disk);
  const [first] = written;
  const bytes = Buffer.from(first.bytes);
  put(disk, first.path, bytes.fill(0, 0, first.positions[1] + 8));
  await repair(disk);
  assert.equal(inspectPartition(disk, 't-0', strict).problems, []);
  const left = batchesWritten(written);
  left.delete(0);
  assert.equal(batchesOf(disk), left);
});

test('a segment without a valid batch still covers its offsets', async () => {
  const disk = new MemoryDisk();
  const written = writePartition(disk);
  const [, second] = written;
  put(disk, second.path, Buffer.alloc(second.bytes.length, 7));
  await repair(disk);
  const found = inspectPartition(disk, 't-0', strict);
  assert.equal(found.problems, []);
  assert.equal(
    found.segments.map(({ nextOffset, lastEpoch }) => [nextOffset, lastEpoch]),
    [
      [18, 0],
      [36, 0],
      [54, 2],
    ],
  );
  assert.is(get(disk, second.path).length, 61);
});

test('the offsets of a missing segment are covered by the one before it', async () => {
  const disk = new MemoryDisk();
  const [, second] = writePartition(disk);
  disk.remove(second.path);
  await repair(disk);
  const found = inspectPartition(disk, 't-0', strict);
  assert.equal(found.problems, []);
  assert.is(found.segments[0].nextOffset, 36);
});

test('a log without its first segment begins with the next one', async () => {
  const disk = new MemoryDisk();
  const [first] = writePartition(disk);
  put(disk, startPath('t-0', 4), Buffer.alloc(0));
  disk.remove(first.path);
  const steps = planRepair(inspectPartition(disk, 't-0', strict)).filter(({ action }) => action !== 'remove');
  assert.equal(
    steps.map(({ action, fromOffset, toOffset }) => [action, fromOffset, toOffset]),
    [['begin', 4, 18]],
  );
  await repair(disk);
  assert.equal(inspectPartition(disk, 't-0', strict).problems, []);
  await reopen(disk);
  assert.equal(startsIn(disk.list('t-0')), [18]);
});

test('a compacted log opens again after its missing segment was covered', async () => {
  const disk = new MemoryDisk();
  const [, second] = writePartition(disk);
  put(disk, startPath('t-0', 0), Buffer.alloc(0));
  disk.remove(second.path);
  const options = { disk, config: { 'cleanup.policy': 'compact' } } as const;
  assert.is((await tryOpen(options)).corruption?.fromOffset, 18);
  await repair(disk, true);
  assert.is((await tryOpen(options)).log?.leo, 54);
});

test('a missing directory is replaced by an empty log with the same start', async () => {
  const disk = new MemoryDisk();
  putCheckpoint(disk, '', { 't-0': { start: 18, end: 54 } });
  const steps = planRepair(inspectPartition(disk, 't-0', strict));
  assert.equal(
    steps.map(({ action, fromOffset, toOffset }) => [action, fromOffset, toOffset]),
    [['create', 18, 54]],
  );
  await repair(disk);
  assert.equal(disk.list('t-0'), []);
  assert.equal(checkpointsIn(disk, '')?.logs.get('t-0'), { ...NO_CHECKPOINT, start: 18, end: 18 });
  assert.equal(planRepair(inspectPartition(disk, 't-0', strict)), []);
});

test('in a compacted log a base offset that is too high is detected at the next batch', async () => {
  const disk = new MemoryDisk();
  const written = writePartition(disk, { gap: (batch) => (batch % 3 === 2 ? 4 : 0) });
  const [first] = written;
  flip(disk, first.path, first.positions[1] + 6, 1);
  await repair(disk, true);
  assert.equal(inspectPartition(disk, 't-0', { gapsAllowed: true }).problems, []);
  const left = batchesWritten(written);
  left.delete(first.offsets[1]);
  assert.equal(batchesOf(disk, true), left);
});

test('corrupt indexes and epochs are rebuilt', async () => {
  const disk = new MemoryDisk();
  const [first] = writePartition(disk);
  const paths = ['.index', '.timeindex'].map((suffix) => first.path.replace('.log', suffix));
  paths.push('t-0/leader-epoch-checkpoint');
  const valid = paths.map((path) => get(disk, path));
  for (const path of paths.slice(0, 2)) flip(disk, path, 4, 0x40);
  put(disk, paths[2], Buffer.from('zeros'));
  assert.equal(
    planRepair(inspectPartition(disk, 't-0', strict))
      .map(({ action, file }) => `${action} ${file}`)
      .sort(),
    paths.map((file) => `rebuild ${file}`).sort(),
  );
  await repair(disk);
  await reopen(disk);
  assert.equal(
    paths.map((path) => get(disk, path)),
    valid,
  );
});

test('an outdated epoch file is rebuilt, and an epoch that the partition has not had is corrected', async () => {
  const disk = new MemoryDisk();
  const [, , last] = writePartition(disk);
  const path = 't-0/leader-epoch-checkpoint';
  const valid = get(disk, path);
  const options = { ...strict, leaderEpoch: 2 };
  const repair = async (): Promise<string[]> => {
    const found = inspectPartition(disk, 't-0', options);
    await repairPartition(disk, found, { keepDropped: false });
    assert.equal(inspectPartition(disk, 't-0', options).problems, []);
    await reopen(disk);
    assert.equal([get(disk, path), get(disk, last.path)], [valid, last.bytes]);
    return planRepair(found).map(({ action, file }) => `${action} ${file}`);
  };
  put(disk, path, Buffer.from('0\n1\n0 0\n'));
  assert.equal(await repair(), [`rebuild ${path}`]);
  flip(disk, last.path, last.positions[5] + 15, 64);
  assert.equal(await repair(), [`renumber ${last.path}`]);
});

test('overlapping segments are not repaired', async () => {
  const disk = new MemoryDisk();
  writePartition(disk, { segments: 2 });
  writePartition(disk, { segments: 1, baseOffset: 9 });
  const before = disk.list('t-0').map((name) => get(disk, `t-0/${name}`));
  const steps = planRepair(inspectPartition(disk, 't-0', strict));
  assert.ok(steps.some(({ action }) => action === 'impossible'));
  await repair(disk);
  assert.equal(
    disk.list('t-0').map((name) => get(disk, `t-0/${name}`)),
    before,
  );
});

type Blow = { kind: 'flip' | 'zero' | 'cut' | 'noise'; segment: number; at: number; size: number };

function strike(
  disk: MemoryDisk,
  { path }: WrittenSegment,
  { kind, at, size }: Blow,
): [from: number, to: number] {
  const bytes = get(disk, path);
  const from = Math.floor(at * bytes.length);
  const to = kind === 'flip' ? from + 1 : kind === 'cut' ? bytes.length : Math.min(bytes.length, from + size);
  if (kind === 'flip') bytes[from] ^= 1 << (size & 7);
  else if (kind === 'zero') bytes.fill(0, from, to);
  else if (kind === 'noise') for (let n = from; n < to; n++) bytes[n] = (n * 2_654_435_761) >>> (n & 15);
  put(disk, path, kind === 'cut' ? bytes.subarray(0, from) : bytes);
  return [from, to];
}

test('after random corruption and a repair, all intact batches are there, and no others', async () => {
  const blow = fc.record({
    kind: fc.constantFrom<Blow['kind']>('flip', 'zero', 'cut', 'noise'),
    segment: fc.nat(2),
    at: fc.double({ min: 0, max: 0.999, noNaN: true }),
    size: fc.integer({ min: 1, max: 9000 }),
  });
  const property = fc.asyncProperty(fc.array(blow, { minLength: 1, maxLength: 3 }), async (blows) => {
    const disk = new MemoryDisk();
    const written = writePartition(disk);
    const hit = new Set<number>();
    for (const one of blows) {
      const segment = written[one.segment];
      const { length } = get(disk, segment.path);
      const [from, to] = strike(disk, segment, one);
      for (let n = 0; n < 6; n++) {
        const end = one.kind === 'cut' ? length : to;
        if (segment.positions[n] < end && from < segment.positions[n + 1]) hit.add(segment.offsets[n]);
      }
    }
    for (let tries = 0; tries < 3; tries++) await repair(disk);
    const found = inspectPartition(disk, 't-0', strict);
    assert.equal(found.problems, []);
    const whole = batchesWritten(written);
    const left = batchesOf(disk);
    const end = found.segments.at(-1)?.nextOffset ?? 0;
    for (const [offset, bytes] of whole) {
      // A corrupt offset or epoch is corrected, and then the batch is as before.
      if (hit.has(offset) || (offset >= end && hit.size > 0 && offset > Math.min(...hit))) continue;
      assert.equal(left.get(offset), bytes, `offset ${offset}`);
    }
    for (const [offset, bytes] of left) {
      const expected = whole.get(offset);
      assert.ok(expected !== undefined, `offset ${offset} was never written`);
      // The CRC covers everything behind the epoch.
      assert.equal(bytes.subarray(16), expected.subarray(16));
    }
  });
  await fc.assert(property, { numRuns: 400 });
});

test.run();
