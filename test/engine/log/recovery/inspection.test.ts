import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { writeLeaderEpoch } from '../../../../src/engine/log/batch/record-batch.ts';
import { NO_STAMP } from '../../../../src/engine/log/batch/stamp.ts';
import { encodeEpochs } from '../../../../src/engine/log/files/checkpoint-files.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import {
  type InspectionOptions,
  inspectBrokerFiles,
  inspectPartition,
} from '../../../../src/engine/log/recovery/inspection.ts';
import { restamped, TEST_SEED } from '../batch/record-batch-fixtures.ts';
import { fill, openTestLog } from '../log-fixtures.ts';
import { flip, get, put, putCheckpoint, writePartition } from '../partition-fixtures.ts';

const strict = { gapsAllowed: false };

function problemsOf(disk: MemoryDisk, gapsAllowed = false): string[] {
  const { problems } = inspectPartition(disk, 't-0', { gapsAllowed });
  return problems.map(({ file, position, message }) => `${file} ${position ?? '-'} ${message}`);
}

/** The offsets of each gap, and how many of them have a copy. */
function gapsOf(disk: MemoryDisk, options: InspectionOptions = {}, directory = 't-0'): string[] {
  const { problems } = inspectPartition(disk, directory, options);
  return problems.flatMap(({ gap }) => (gap ? `${gap.fromOffset}-${gap.toOffset} ${gap.copy}` : []));
}

test('a partition after a clean stop has no problems, and its contents are counted', () => {
  const disk = new MemoryDisk();
  const written = writePartition(disk);
  const { problems, totals } = inspectPartition(disk, 't-0', strict);
  const bytes = written.reduce((sum, segment) => sum + segment.bytes.length, 0);
  assert.equal(problems, []);
  assert.equal(totals, { segments: 3, batches: 18, records: 54, bytes, fromOffset: 0, toOffset: 54 });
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
  flip(disk, first.path, first.positions[2] + 100);
  disk.remove(second.path);
  assert.equal(
    inspectPartition(disk, 't-0', strict).problems.map(({ file, position }) => [file, position]),
    [
      [first.path, first.positions[2]],
      [first.path, first.bytes.length],
      [third.path, third.positions[5]],
      ...['.index', '.timeindex'].map((suffix) => [second.path.replace('.log', suffix), undefined]),
    ],
  );
  const peer = new MemoryDisk();
  writePartition(peer, { segments: 2 });
  flip(peer, second.path, 100);
  assert.equal(gapsOf(disk, { peers: [peer] }), ['6-9 all', '18-36 some', '51-54 none']);
});

test('a missing first segment is reported if either copy of the start is there', () => {
  const disk = new MemoryDisk();
  const [first] = writePartition(disk, { directory: 'broker-1/t-0' });
  for (const suffix of ['.log', '.index', '.timeindex']) disk.remove(first.path.replace('.log', suffix));
  const problems = (): string[] => gapsOf(disk, strict, 'broker-1/t-0');
  assert.equal(problems(), []);
  putCheckpoint(disk, 'broker-1', { 't-0': {} });
  assert.equal(problems(), ['0-18 none']);
  disk.remove('broker-1/logs-checkpoint');
  put(disk, 'broker-1/t-0/start-0', Buffer.alloc(0));
  assert.equal(problems(), ['0-18 none']);
});

test('a missing directory is reported with the end of its log', () => {
  const disk = new MemoryDisk();
  disk.makeDirectory('broker-1');
  putCheckpoint(disk, 'broker-1', { 't-0': { start: 18, end: 54 } });
  assert.equal(gapsOf(disk, strict, 'broker-1/t-0'), ['18-54 none']);
});

test('overlapping segments are reported', () => {
  const disk = new MemoryDisk();
  const [first] = writePartition(disk, { segments: 2 });
  writePartition(disk, { segments: 1, baseOffset: 9 });
  assert.ok(problemsOf(disk).some((problem) => problem.startsWith(first.path)));
});

test('gaps are a problem except in a compacted log of Kafka', () => {
  const disk = new MemoryDisk();
  writePartition(disk, { segments: 1, gap: (batch) => (batch === 3 ? 5 : 0) });
  assert.match(problemsOf(disk)[0], /offset 9 claims offset 14/);
  assert.equal(problemsOf(disk, true), []);
});

test('an epoch that the checkpoint does not know is reported once', () => {
  const disk = new MemoryDisk();
  const [, , last] = writePartition(disk);
  const bytes = restamped(last.bytes, NO_STAMP);
  writeLeaderEpoch(bytes, last.positions[5], 66);
  put(disk, last.path, restamped(bytes, TEST_SEED, NO_STAMP));
  const message = 'The batch at offset 51 has leader epoch 66, and leader-epoch-checkpoint says 2.';
  assert.equal(problemsOf(disk), [`t-0/leader-epoch-checkpoint - ${message}`]);
  put(disk, last.path, last.bytes);
  put(disk, 't-0/leader-epoch-checkpoint', encodeEpochs([{ epoch: 7, startOffset: 3 }]));
  assert.is(problemsOf(disk).length, 1);
});

test('corrupt small files are reported', () => {
  const disk = new MemoryDisk();
  writePartition(disk);
  put(disk, 't-0/leader-epoch-checkpoint', Buffer.from('0\n1\nx 0\n'));
  const found = inspectPartition(disk, 't-0', strict);
  assert.equal(
    found.problems.map(({ file }) => file),
    ['t-0/leader-epoch-checkpoint'],
  );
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
  assert.is(found.totals.segments, 1);
  assert.equal(found.problems, []);
});

test('a closed log has no problems, and neither has one of a killed process', async () => {
  for (const isClosed of [true, false]) {
    const disk = new MemoryDisk();
    const { log } = await openTestLog({ disk });
    for (let epoch = 0; epoch < 4; epoch++) {
      log.beginEpoch(epoch);
      fill(log, 100, { epoch });
    }
    await log.syncSealedSegments();
    if (isClosed) await log.close();
    const found = inspectPartition(disk, 't-0', strict);
    assert.equal(found.problems, []);
    assert.is(found.totals.toOffset, 1200);
    assert.ok(found.totals.segments > 2);
  }
});

test('deleted and truncated segments have no problems', async () => {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk, config: { 'retention.bytes': 20_000 } });
  log.committed = Number.MAX_SAFE_INTEGER;
  for (let round = 0; round < 40; round++) {
    fill(log, 20);
    if (round % 7 === 3) log.truncateTo(log.leo - 10);
    const found = inspectPartition(disk, 't-0', strict);
    assert.equal(found.problems, [], `round ${round}`);
    assert.is(found.totals.toOffset, log.leo);
  }
  assert.ok(log.logStart > 0);
});

test.run();
