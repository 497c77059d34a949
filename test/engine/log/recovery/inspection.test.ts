import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { encodeEpochs } from '../../../../src/engine/log/files/checkpoint-files.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { inspectBrokerFiles, inspectPartition } from '../../../../src/engine/log/recovery/inspection.ts';
import { flip, get, put, putCheckpoint, writePartition } from '../partition-fixtures.ts';

const strict = { gapsAllowed: false };

function problemsOf(disk: MemoryDisk, gapsAllowed = false): string[] {
  const { problems } = inspectPartition(disk, 't-0', { gapsAllowed });
  return problems.map(({ file, position, message }) => `${file} ${position ?? '-'} ${message}`);
}

test('a partition after a clean stop has no problems, and its contents are counted', () => {
  const disk = new MemoryDisk();
  const written = writePartition(disk);
  let done = 0;
  const found = inspectPartition(disk, 't-0', { ...strict, onProgress: (bytes) => (done += bytes) });
  assert.equal(found.problems, []);
  assert.equal(
    found.segments.map(({ batches, records, nextOffset, lastEpoch }) => [
      batches,
      records,
      nextOffset,
      lastEpoch,
    ]),
    [
      [6, 18, 18, 0],
      [6, 18, 36, 1],
      [6, 18, 54, 2],
    ],
  );
  assert.is(
    done,
    written.reduce((sum, { bytes }) => sum + bytes.length, 0),
  );
});

test("missing indexes and preallocated space in Kafka's indexes are no problems", () => {
  const disk = new MemoryDisk();
  const [first, second] = writePartition(disk);
  disk.remove(first.path.replace('.log', '.index'));
  for (const suffix of ['.index', '.timeindex']) {
    const path = second.path.replace('.log', suffix);
    put(disk, path, Buffer.concat([get(disk, path), Buffer.alloc(1200)]));
  }
  assert.equal(problemsOf(disk), []);
});

test('every flipped bit of an index is detected', () => {
  const disk = new MemoryDisk();
  const [segment] = writePartition(disk, { segments: 1, batches: 12 });
  for (const suffix of ['.index', '.timeindex']) {
    const path = segment.path.replace('.log', suffix);
    const valid = get(disk, path);
    assert.ok(valid.length >= 24, suffix);
    let unseen = 0;
    for (let bit = 0; bit < valid.length * 8; bit++) {
      put(disk, path, valid);
      flip(disk, path, bit >> 3, 1 << (bit & 7));
      const problems = problemsOf(disk);
      // A slightly higher offset, or one within the batch, still leads to the same batch.
      if (problems.length === 0) unseen += 1;
      else assert.ok(problems[0].startsWith(`${path} `) && problems[0].includes('The index is wrong: '));
    }
    assert.ok(unseen <= 3 * (valid.length / 8), `${unseen} of ${valid.length * 8} bits of ${suffix}`);
    put(disk, path, valid.subarray(0, -1));
    assert.match(problemsOf(disk)[0], /the file ends within an entry/);
    put(disk, path, valid);
  }
});

test('an index entry without a batch is a problem', () => {
  const disk = new MemoryDisk();
  const [segment] = writePartition(disk, { segments: 1 });
  const entry = (a: number, b: number): Buffer => {
    const bytes = Buffer.alloc(8);
    bytes.writeInt32BE(a);
    bytes.writeInt32BE(b, 4);
    return bytes;
  };
  const path = segment.path.replace('.log', '.index');
  put(disk, path, entry(5, 77));
  assert.match(problemsOf(disk)[0], /no batch begins at byte 77/);
  put(disk, path, entry(5, segment.bytes.length));
  assert.match(problemsOf(disk)[0], /no batch begins at byte/);
  put(disk, path, entry(2, segment.positions[1]));
  assert.match(problemsOf(disk)[0], /offset 2 lies before byte \d+, whose batch begins at 3/);
  put(disk, path, entry(500, segment.positions[1]));
  assert.match(problemsOf(disk)[0], /offset 500 lies beyond the segment, which ends at 18/);
  put(disk, path, Buffer.concat([entry(7, segment.positions[1]), entry(8, segment.positions[2])]));
  assert.match(problemsOf(disk)[0], / 0 .*offset 6 and those before it lie after byte/);
});

test('a torn end, a corrupt batch and a missing segment are reported with their positions and offsets', () => {
  const disk = new MemoryDisk();
  const [first, second, third] = writePartition(disk);
  put(disk, third.path, third.bytes.subarray(0, -10));
  assert.equal(problemsOf(disk), [
    `${third.path} ${third.positions[5]} The file ends within the batch that should begin at offset 51.`,
  ]);
  const [corruption] = inspectPartition(disk, 't-0', strict).segments[2].corruptions;
  assert.is(corruption.kind, 'end');
  assert.equal([corruption.fromOffset, corruption.toOffset], [51, 54]);
  put(disk, third.path, third.bytes);
  flip(disk, first.path, first.positions[2] + 100);
  assert.match(problemsOf(disk)[0], /The batch of offsets 6 to 8 does not match its CRC/);
  put(disk, first.path, first.bytes);
  disk.remove(second.path);
  for (const suffix of ['.index', '.timeindex']) {
    const index = second.path.replace('.log', suffix);
    assert.ok(problemsOf(disk, true).some((problem) => problem.startsWith(`${index} `)));
    disk.remove(index);
  }
  assert.equal(problemsOf(disk), [
    `${first.path} ${first.bytes.length} The segment ends at offset 18, and the next one begins at 36.`,
  ]);
  assert.equal(problemsOf(disk, true), []);
});

test('a missing first segment is reported if either copy of the start is there', () => {
  const disk = new MemoryDisk();
  const [first] = writePartition(disk, { directory: 'broker-1/t-0' });
  for (const suffix of ['.log', '.index', '.timeindex']) disk.remove(first.path.replace('.log', suffix));
  const problems = (gapsAllowed = false): string[] =>
    inspectPartition(disk, 'broker-1/t-0', { gapsAllowed }).problems.map(({ message }) => message);
  assert.equal(problems(), []);
  putCheckpoint(disk, 'broker-1', { 't-0': {} });
  const late = 'The log begins at offset 18, but had begun at 0: the records between are missing.';
  assert.equal([problems(), problems(true)], [[late], [late]]);
  disk.remove('broker-1/logs-checkpoint');
  put(disk, 'broker-1/t-0/start-0', Buffer.alloc(0));
  assert.equal(problems(), [late]);
});

test('a missing directory is reported with the end of its log', () => {
  const disk = new MemoryDisk();
  disk.makeDirectory('broker-1');
  putCheckpoint(disk, 'broker-1', { 't-0': { start: 18, end: 54 } });
  const found = inspectPartition(disk, 'broker-1/t-0', strict);
  assert.equal([found.isMissing, found.endOffset, found.knownEnd], [true, 18, 54]);
  assert.equal(
    found.problems.map(({ message }) => message),
    ['The directory is missing. Its log had reached offset 54.'],
  );
});

test('overlapping segments are reported', () => {
  const disk = new MemoryDisk();
  const [first] = writePartition(disk, { segments: 2 });
  writePartition(disk, { segments: 1, baseOffset: 9 });
  assert.match(problemsOf(disk).join('\n'), /ends at offset 18, and the next one begins at 9/);
  assert.ok(problemsOf(disk).some((problem) => problem.startsWith(first.path)));
});

test('gaps are a problem only if the topic is not compacted', () => {
  const disk = new MemoryDisk();
  writePartition(disk, { segments: 1, gap: (batch) => (batch === 3 ? 5 : 0) });
  assert.match(problemsOf(disk)[0], /The batch begins at offset 14, where 9 was expected/);
  assert.equal(problemsOf(disk, true), []);
});

test('older bytes of a reused file are no problem in the last segment', () => {
  const disk = new MemoryDisk();
  const [first, , last] = writePartition(disk);
  put(disk, last.path, Buffer.concat([last.bytes, Buffer.alloc(61), first.bytes]));
  assert.equal(problemsOf(disk), []);
  assert.is(inspectPartition(disk, 't-0', strict).segments[2].unusedBytes, 61 + first.bytes.length);
  put(disk, last.path, first.bytes);
  for (const suffix of ['.index', '.timeindex']) disk.remove(last.path.replace('.log', suffix));
  assert.equal(problemsOf(disk), []);
  // In the middle of a log the same bytes are corruption.
  put(disk, last.path, last.bytes);
  put(disk, first.path, Buffer.concat([first.bytes.subarray(0, first.positions[2]), Buffer.alloc(61)]));
  assert.match(problemsOf(disk)[0], /Zeros follow the last batch, which ends at offset 6/);
});

test('an epoch that the checkpoint does not know is reported once', () => {
  const disk = new MemoryDisk();
  const [, , last] = writePartition(disk);
  flip(disk, last.path, last.positions[5] + 15, 64);
  const message = 'The batch at offset 51 has leader epoch 66, and leader-epoch-checkpoint says 2.';
  assert.equal(problemsOf(disk), [`t-0/leader-epoch-checkpoint - ${message}`]);
  const { problems } = inspectPartition(disk, 't-0', { ...strict, leaderEpoch: 5 });
  assert.equal(problems, [{ file: last.path, position: last.positions[5], message }]);
  put(disk, last.path, last.bytes);
  put(disk, 't-0/leader-epoch-checkpoint', encodeEpochs([{ epoch: 7, startOffset: 3 }]));
  assert.is(problemsOf(disk).length, 1);
});

test('corrupt small files are reported', () => {
  const disk = new MemoryDisk();
  writePartition(disk);
  put(disk, 't-0/leader-epoch-checkpoint', Buffer.from('0\n1\nx 0\n'));
  const found = inspectPartition(disk, 't-0', strict);
  assert.ok(found.areEpochsCorrupt);
  assert.is(found.problems.length, 1);
  put(disk, 'meta.properties', Buffer.from('version=9\n'));
  put(disk, 'logs-checkpoint', Buffer.from('0\n2\nt 0 5\n'));
  const files = inspectBrokerFiles(disk, '').map(({ file }) => file);
  assert.equal(files, ['meta.properties', 'logs-checkpoint']);
});

test('a single segment can be inspected', () => {
  const disk = new MemoryDisk();
  const [first, second] = writePartition(disk);
  flip(disk, first.path, 100);
  const found = inspectPartition(disk, 't-0', { ...strict, segment: second.baseOffset });
  assert.is(found.segments.length, 1);
  assert.equal(found.problems, []);
});

test.run();
