import { createHash } from 'node:crypto';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { AbortedTransaction } from '../../../../src/engine/common/types.ts';
import { wallTime } from '../../../../src/engine/common/wall-time.ts';
import { encodeEmptyBatch, HOLE_TIMESTAMP } from '../../../../src/engine/log/batch/empty-batch.ts';
import {
  BATCH_HEADER_BYTES,
  BatchAttribute,
  CODECS,
  checkBatch,
  nextOffset,
  readBaseOffset,
  readBaseSequence,
  readProducerId,
  readRecordCount,
  writeAttributes,
  writeBaseOffset,
  writeLeaderEpoch,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { stamp } from '../../../../src/engine/log/batch/stamp.ts';
import { encodeMarker, isMarkerHeader } from '../../../../src/engine/log/batch/transaction-marker.ts';
import { compact } from '../../../../src/engine/log/compaction/compaction.ts';
import { swapIn } from '../../../../src/engine/log/compaction/compaction-swap.ts';
import { readWhole } from '../../../../src/engine/log/files/checkpoint-files.ts';
import type { Disk } from '../../../../src/engine/log/files/disk.ts';
import {
  LOG_SUFFIX,
  segmentFile,
  TRANSACTION_INDEX_SUFFIX,
} from '../../../../src/engine/log/files/file-names.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { decodeAborted } from '../../../../src/engine/log/segments/aborted-index.ts';
import { FAR_MATCH_BLOCK, frameOf, rawBlock } from '../../../native-free/zstd/fixtures.ts';
import * as fc from '../../../tools/fast-check.ts';
import { isQuick } from '../../../tools/quick.ts';
import { encodeBatch, TEST_SEED } from '../batch/record-batch-fixtures.ts';
import {
  type BatchShape,
  basesOf,
  batchOf,
  checkIndexes,
  compactNow,
  DIRECTORY,
  drain,
  NOW_MS,
  type Put,
  readLog,
  recordsOf,
  sealed,
  taskOf,
  willing,
  writeSegments,
} from './compaction-fixtures.ts';

/** 'a=1' is a record, 'a' a tombstone, and '=1' has no key. */
function puts(text: string): Put[] {
  return text.split(' ').map((word) => {
    const [key, value] = word.split('=');
    return { key: key === '' ? null : key, value: value ?? null };
  });
}

/** Segments as text, with bars between batches: 'a=1 b=1 | a=2'. */
function logOf(segments: readonly string[], shape: BatchShape = {}): MemoryDisk {
  const disk = new MemoryDisk();
  let base = 0;
  writeSegments(
    disk,
    segments.map((segment) =>
      segment.split(' | ').map((text) => {
        const batch = puts(text);
        base += batch.length;
        return batchOf(base - batch.length, batch, shape);
      }),
    ),
  );
  return disk;
}

function show(disk: Disk): string {
  return recordsOf(disk)
    .map(({ offset, key, value }) => `${offset}:${key ?? ''}${value === null ? '' : `=${value}`}`)
    .join(' ');
}

test('the last record of each key stays, with its offset', async () => {
  const disk = logOf(['a=1 b=1 | a=2 c=1', 'b=2 | d=1 a=3']);
  const { cleanedTo, recordsDropped, fault } = await compactNow(disk);
  assert.is(show(disk), '3:c=1 4:b=2 5:d=1 6:a=3');
  assert.equal([cleanedTo, recordsDropped, fault], [7, 3, undefined]);
});

test('dirty records supersede clean ones, and not the other way round', async () => {
  const disk = logOf(['a=1 b=1', 'a=2']);
  await compactNow(disk, { firstDirtyOffset: 2, segmentBytes: 0 });
  assert.is(show(disk), '1:b=1 2:a=2');
});

test('records that are not compacted themselves supersede no others', async () => {
  const disk = logOf(['a=1 | a=2 | a=3 a=4', 'a=5']);
  const { cleanedTo } = await compactNow(disk, { uncleanableFrom: 3 });
  assert.is(cleanedTo, 2);
  assert.is(show(disk), '1:a=2 2:a=3 3:a=4 4:a=5');
});

test('batches without a superseded record are unchanged, and others keep their header fields', async () => {
  const disk = logOf(['a=1 b=1 c=1 | d=1 e=1', 'a=2'], { producer: [77, 2, 10] });
  const before = readLog(disk);
  await compactNow(disk);
  const [first, second, third] = readLog(disk);
  assert.equal([second.bytes, third.bytes], [before[1].bytes, before[2].bytes]);
  assert.equal([first.baseOffset, first.nextOffset, first.attributes], [0, 3, 0]);
  assert.equal([readProducerId(first.bytes, 0), readBaseSequence(first.bytes, 0)], [77, 10]);
  assert.equal(first.records, before[0].records.slice(1));
});

test('small neighbouring segments are merged, and the old ones removed', async () => {
  const disk = logOf(['a=1 b=1', 'a=2 c=1', 'a=3', 'd=1']);
  const { groups } = await compactNow(disk);
  assert.equal(basesOf(disk), [0]);
  assert.equal(groups[0].replaced, [0, 2, 4, 5]);
  assert.equal(
    disk.list(DIRECTORY),
    ['.index', '.log', '.seal', '.timeindex'].map((suffix) => segmentFile(0, suffix)),
  );
  assert.is(show(disk), '1:b=1 3:c=1 4:a=3 5:d=1');
});

test('a segment that loses nothing is not written', async () => {
  const disk = logOf(['a=1 b=1', 'c=1 d=1']);
  const { groups } = await compactNow(disk, { segmentBytes: 0 });
  assert.equal(groups, []);
  assert.equal(basesOf(disk), [0, 2]);
});

const bytesIn = (disk: Disk): Buffer[] => readLog(disk).map(({ bytes }) => bytes);
const filler = (from: number, to: number, epoch = 3): Buffer =>
  encodeEmptyBatch('filler', from, to, epoch, TEST_SEED);

test('one filler replaces each run of dropped batches in a segment, and merges with earlier ones', async () => {
  const disk = logOf(['a=1 | a=2 b=1 | c=1 | a=3', 'a=4 | a=5 b=2']);
  const [, , c, , , last] = bytesIn(disk);
  await compactNow(disk, { segmentBytes: 0 });
  assert.equal(bytesIn(disk), [filler(0, 3), c, filler(4, 5), filler(5, 6), last]);
  assert.equal((await compactNow(disk, { segmentBytes: 0 })).groups, []);
  const newer = batchOf(8, puts('c=2'));
  writeSegments(disk, [[newer]]);
  await compactNow(disk, { firstDirtyOffset: 8 });
  assert.equal(bytesIn(disk), [filler(0, 6), last, newer]);
  checkIndexes(disk);
});

test('holes and their abort markers stay, and adjacent fillers merge', async () => {
  const disk = new MemoryDisk();
  const kept = [
    markerOf(4, 5, false, HOLE_TIMESTAMP),
    encodeEmptyBatch('hole', 5, 9, 3, TEST_SEED),
    filler(9, 11),
  ];
  writeSegments(disk, [[filler(0, 2), filler(2, 4), ...kept]]);
  await compactNow(disk);
  assert.equal(bytesIn(disk), [filler(0, 4), ...kept]);
});

test('a filler stays within its leader epoch, and hides no batch with a wrong one', async () => {
  const disk = new MemoryDisk();
  const batches = [2, 3, 3, 3].map((epoch, base) => batchOf(base, puts('a=1'), { epoch }));
  writeSegments(disk, [batches]);
  const changingAt = (startOffset: number) => ({
    epochs: [
      { epoch: 2, startOffset: 0 },
      { epoch: 3, startOffset },
    ],
  });
  const { groups, fault } = await compactNow(disk, changingAt(2));
  assert.equal([groups, fault?.offset, fault?.isCorruption], [[], 1, true]);
  await compactNow(disk, changingAt(1));
  assert.equal(bytesIn(disk), [filler(0, 1, 2), filler(1, 3), batches[3]]);
});

test('a gap is corruption, and gets no filler', () => {
  const disk = logOf(['a=1 | a=2']);
  const task = taskOf(disk);
  const position = bytesIn(disk)[0].length;
  disk.open(`${DIRECTORY}/${segmentFile(0, LOG_SUFFIX)}`).write(position, [batchOf(5, puts('a=2'))]);
  const { groups, fault } = drain(disk, task);
  assert.equal([groups, fault?.position, fault?.isCorruption], [[], position, true]);
});

test("each producer's last batch keeps its header, which has the sequence, until there is a newer one", async () => {
  const producer = (id: number, sequence: number): BatchShape => ({ producer: [id, 3, sequence] });
  const disk = new MemoryDisk();
  writeSegments(disk, [
    [batchOf(0, puts('a=1 b=1'), producer(7, 40)), batchOf(2, puts('a=2'), producer(8, 0))],
    [batchOf(3, puts('a=3'), producer(8, 1)), batchOf(4, puts('a=4 b=2 c=1'), {})],
  ]);
  const producerEnds = new Map([
    [7, 2],
    [8, 4],
  ]);
  await compactNow(disk, { producerEnds });
  const found = readLog(disk).map(({ bytes }) => [
    readProducerId(bytes, 0),
    readBaseSequence(bytes, 0),
    readBaseOffset(bytes, 0),
    nextOffset(bytes, 0),
    readRecordCount(bytes, 0),
  ]);
  assert.equal(found, [
    [7, 40, 0, 2, 0],
    [-1, -1, 2, 3, 0],
    [8, 1, 3, 4, 0],
    [-1, -1, 4, 7, 3],
  ]);
  // The tombstone is unchanged by further runs, until its time is over.
  const settled = drain(disk, taskOf(disk, { producerEnds, segmentBytes: 1 }));
  assert.equal(settled.groups, []);
  await compactNow(disk, { producerEnds: new Map([[8, 4]]) });
  assert.equal(
    readLog(disk).map(({ bytes }) => readProducerId(bytes, 0)),
    [-1, 8, -1],
  );
});

test('a tombstone stays for delete.retention.ms after the records that it deletes are gone', async () => {
  const disk = logOf(['a=1 b=1', 'a c=1', 'd=1']);
  const settings = { segmentBytes: 0, deleteRetentionMs: 500 };
  await compactNow(disk, { ...settings, nowMs: NOW_MS });
  assert.is(show(disk), '1:b=1 2:a 3:c=1 4:d=1');
  const [, marked] = readLog(disk);
  assert.equal([marked.attributes, marked.baseTimestamp], [BatchAttribute.DELETE_HORIZON, NOW_MS + 500]);
  assert.equal(
    recordsOf(disk).map(({ timestamp }) => timestamp),
    [1, 2, 3, 4].map((offset) => NOW_MS + offset),
  );
  const kept = await compactNow(disk, { ...settings, firstDirtyOffset: 5, nowMs: NOW_MS + 499 });
  assert.is(kept.groups.length, 0);
  const late = { ...settings, firstDirtyOffset: 5, nowMs: NOW_MS + 500 };
  assert.is((await compactNow(disk, { ...late, keepsDeletions: true })).groups.length, 0);
  await compactNow(disk, late);
  assert.is(show(disk), '1:b=1 3:c=1 4:d=1');
});

test('records without a key, from before the topic was compacted, stay', async () => {
  const disk = logOf(['=1 a=1 =2 | a=2 =3']);
  await compactNow(disk);
  assert.is(show(disk), '0:=1 2:=2 3:a=2 4:=3');
});

for (const [codec, name] of [
  [1, 'gzip'],
  [2, 'snappy'],
  [3, 'lz4'],
  [4, 'zstd'],
] as const) {
  test(`batches compressed with ${name} are cleaned, and compressed anew`, async () => {
    const disk = logOf(['a=1 b=1 c=1', 'a=2'], { codec });
    await compactNow(disk);
    assert.is(show(disk), '1:b=1 2:c=1 3:a=2');
    assert.equal(
      readLog(disk).map(({ attributes }) => attributes),
      [name === 'zstd' ? CODECS.gzip : codec, codec],
    );
  });
}

test('compaction stops before a batch that cannot be decompressed, and reports its offset', async () => {
  const disk = logOf(['a=1 | a=2 | a=3 b=1', 'a=4']);
  const file = disk.open(`${DIRECTORY}/${segmentFile(0, LOG_SUFFIX)}`);
  const third = readLog(disk)[2];
  third.bytes.writeInt16BE(4, 21);
  file.write(file.size - third.bytes.length, [sealed(third.bytes)]);
  const { cleanedTo, fault, groups } = drain(disk, taskOf(disk, { segmentBytes: 0 }));
  assert.is(cleanedTo, 2);
  assert.is(groups.length, 1);
  assert.is(
    fault?.message,
    `topic-0/00000000000000000000.log, byte ${file.size - third.bytes.length}, offset 2: The records of the batch at offset 2 do not decompress.`,
  );
});

if (!isQuick)
  test('compaction stops before a record that would outgrow the largest batch', () => {
    // The value is 3 MiB of noise, six times. Only a large window compresses that.
    const [blockBytes, periodBytes] = [128 << 10, 3 << 20];
    const noise = createHash('shake128', { outputLength: periodBytes }).digest();
    const records = [
      { key: Buffer.from('a'), value: Buffer.from('1') },
      { key: Buffer.from('b'), value: Buffer.alloc(6 * periodBytes, noise) },
    ];
    const plain = encodeBatch(records, { leaderEpoch: 3, capacityBytes: 7 * periodBytes });
    const blocks = [
      rawBlock(plain.subarray(BATCH_HEADER_BYTES, -1 - 6 * periodBytes)),
      ...Array.from({ length: 6 * 24 }, (_, n) =>
        n < 24 ? rawBlock(noise.subarray(n * blockBytes, (n + 1) * blockBytes)) : FAR_MATCH_BLOCK,
      ),
      rawBlock(plain.subarray(-1)),
    ];
    const batch = Buffer.concat([plain.subarray(0, BATCH_HEADER_BYTES), frameOf(blocks, 22)]);
    batch.writeInt32BE(batch.length - 12, 8);
    writeAttributes(batch, 0, CODECS.zstd);
    const disk = new MemoryDisk();
    writeSegments(disk, [[sealed(batch)], [batchOf(2, puts('a=2'))]]);
    const running = compact(disk, taskOf(disk, { maxMapBytes: 64 << 20 }));
    let step = running.next();
    while (!step.done) step = running.next();
    const { cleanedTo, groups, fault } = step.value;
    assert.equal([cleanedTo, groups.length, fault?.offset, fault?.isCorruption], [0, 0, 0, false]);
    assert.is(recordsOf(disk)[1].value?.length, records[1].value.toString().length);
  });

test('compaction stops before a batch with invalid records, which supersede nothing', async () => {
  const disk = logOf(['b=0 a=1 b=1 d=1 | c=1 a=2 b=2', 'c=2']);
  const file = disk.open(`${DIRECTORY}/${segmentFile(0, LOG_SUFFIX)}`);
  const second = readLog(disk)[1];
  // Only the last record has a wrong length, so the two before it were read already.
  second.bytes[second.bytes.length - 9] += 2;
  file.write(file.size - second.bytes.length, [sealed(second.bytes)]);
  const { cleanedTo, fault, groups, recordsDropped } = drain(disk, taskOf(disk, { segmentBytes: 0 }));
  assert.equal([cleanedTo, groups.length, recordsDropped], [4, 1, 1]);
  assert.match(fault?.message ?? '', /offset 4: A record/);
});

test('a corrupt segment is not compacted, and its records supersede nothing', () => {
  const disk = logOf(['a=1 b=1', 'a=2 | b=2', 'c=1']);
  const file = disk.open(`${DIRECTORY}/${segmentFile(2, LOG_SUFFIX)}`);
  const task = taskOf(disk);
  file.write(file.size - 1, [Buffer.from([0xff])]);
  const { cleanedTo, fault, groups } = drain(disk, task);
  assert.equal([cleanedTo, groups.length], [0, 0]);
  assert.equal([fault?.path, fault?.isCorruption], ['topic-0/00000000000000000002.log', true]);
});

test('a segment that is shorter than before is corrupt', () => {
  const disk = logOf(['a=1 b=1 | a=2', 'c=1']);
  const task = taskOf(disk);
  const first = readLog(disk)[0].bytes.length;
  disk.open(`${DIRECTORY}/${segmentFile(0, LOG_SUFFIX)}`).truncate(first);
  const { fault, groups, cleanedTo } = drain(disk, task);
  assert.equal([cleanedTo, groups.length, fault?.position], [0, 0, first]);
});

/** A batch in the transaction of producer 5 or 6. */
const inTransaction = (producerId: number): BatchShape => ({
  attributes: BatchAttribute.TRANSACTIONAL,
  producer: [producerId, 0, 0],
});

function markerOf(base: number, producerId: number, isCommit: boolean, timestamp = NOW_MS): Buffer {
  const bytes = Buffer.from(
    encodeMarker(producerId, 0, { isCommit, coordinatorEpoch: 0 }, wallTime(timestamp)),
  );
  writeBaseOffset(bytes, 0, base);
  writeLeaderEpoch(bytes, 0, 3);
  stamp(bytes, 0, TEST_SEED);
  return bytes;
}

/** Producer 5 commits a=2 and the tombstone of b; producer 6 aborts a=3 and the tombstone of c. */
function logWithTransactions(): { disk: MemoryDisk; aborted: AbortedTransaction } {
  const disk = new MemoryDisk();
  writeSegments(disk, [
    [batchOf(0, puts('a=1 b=1 c=1')), batchOf(3, puts('a=2 b'), inTransaction(5))],
    [batchOf(5, puts('a=3 c'), inTransaction(6)), markerOf(7, 5, true), markerOf(8, 6, false)],
    [batchOf(9, puts('d=1'))],
  ]);
  return { disk, aborted: { producerId: 6, firstOffset: 5, lastOffset: 8, lastStableOffset: 9 } };
}

const markersIn = (disk: Disk): number[] =>
  readLog(disk)
    .filter(({ bytes }) => isMarkerHeader(bytes, 0))
    .map(({ baseOffset }) => baseOffset);

test('aborted records go and supersede nothing, and committed ones are like any others', async () => {
  const { disk, aborted } = logWithTransactions();
  await compactNow(disk, { aborted: [aborted], segmentBytes: 0 });
  assert.is(show(disk), '2:c=1 3:a=2 4:b 9:d=1');
  assert.equal(markersIn(disk), [7, 8]);
  checkIndexes(disk);
});

test('a marker goes when its transaction has no records, after delete.retention.ms', async () => {
  const { disk, aborted } = logWithTransactions();
  const settings = { deleteRetentionMs: 500, firstDirtyOffset: 9 };
  await compactNow(disk, { aborted: [aborted], deleteRetentionMs: 500 });
  // Readers that are late still find the end of the transaction, and that it was aborted.
  const index = `${DIRECTORY}/${segmentFile(0, TRANSACTION_INDEX_SUFFIX)}`;
  assert.equal(decodeAborted(readWhole(disk, index) as Buffer, { baseOffset: 0, nextOffset: 10 }), [aborted]);
  const more = batchOf(10, puts('e=1'));
  writeSegments(disk, [[more]]);
  await compactNow(disk, { ...settings, aborted: [aborted], nowMs: NOW_MS + 499 });
  assert.equal(markersIn(disk), [7, 8]);
  writeSegments(disk, [[batchOf(11, puts('f=1'))]]);
  const late = { ...settings, aborted: [aborted], nowMs: NOW_MS + 500 };
  await compactNow(disk, { ...late, keepsDeletions: true });
  assert.equal(markersIn(disk), [7, 8]);
  await compactNow(disk, late);
  // The tombstone of b has gone too, but a=2 has not: it needs the marker of its transaction.
  assert.is(show(disk), '2:c=1 3:a=2 9:d=1 10:e=1 11:f=1');
  assert.equal(markersIn(disk), [7]);
  assert.is(readWhole(disk, index)?.length, 0);
});

test('if the keys do not fit into memory, a smaller part of the log is compacted', async () => {
  const disk = new MemoryDisk();
  const batches: Buffer[] = [];
  for (let base = 0; base < 4000; base += 10) {
    const keys = Array.from({ length: 10 }, (_, index) => ({ key: `key ${base + index}`, value: 'v' }));
    batches.push(batchOf(base, keys));
  }
  batches.push(
    batchOf(4000, [{ key: 'key 0', value: 'w' }]),
    batchOf(4001, [{ key: 'key 3999', value: 'w' }]),
  );
  writeSegments(disk, [batches]);
  const first = await compactNow(disk, { maxMapBytes: 60_000 });
  assert.ok(first.cleanedTo >= 1000 && first.cleanedTo < 4000 && first.cleanedTo % 10 === 0);
  let { cleanedTo } = first;
  let runs = 1;
  for (; cleanedTo < 4002; runs++) {
    ({ cleanedTo } = await compactNow(disk, { maxMapBytes: 60_000, firstDirtyOffset: cleanedTo }));
  }
  assert.ok(runs > 2);
  const offsets = recordsOf(disk).map(({ offset }) => offset);
  assert.equal([offsets.length, offsets[0], offsets.at(-3)], [4000, 1, 3998]);
});

test('a batch that grows too large because of its tombstones is split', async () => {
  const disk = new MemoryDisk();
  const tombstones = Array.from({ length: 64 }, (_, index) => ({ key: `key ${index}`, value: null }));
  const batch = batchOf(0, tombstones, { producer: [9, 1, 2 ** 31 - 20] });
  writeSegments(disk, [[batch], [batchOf(64, puts('x=1'))]]);
  await compactNow(disk, { maxBatchBytes: 300, deleteRetentionMs: 86_400_000 });
  const all = readLog(disk);
  const parts = all.slice(0, -1);
  assert.ok(parts.length > 1);
  for (const [index, { bytes, baseOffset, nextOffset, attributes }] of parts.entries()) {
    assert.ok(bytes.length <= batch.length);
    assert.is(nextOffset, all[index + 1].baseOffset);
    assert.is(attributes, BatchAttribute.DELETE_HORIZON);
    assert.is(readBaseSequence(bytes, 0), (2 ** 31 - 20 + baseOffset) % 2 ** 31);
  }
  assert.equal(
    recordsOf(disk).map(({ offset, key, timestamp }) => [offset, key, timestamp]),
    [...tombstones, { key: 'x' }].map(({ key }, offset) => [offset, key, NOW_MS + offset]),
  );
});

test('a compaction that is ended early leaves no files', () => {
  const disk = logOf(['a=1 b=1', 'a=2 c=1', 'a=3']);
  const names = disk.list(DIRECTORY);
  for (let steps = 0; ; steps++) {
    const running = compact(disk, taskOf(disk, { segmentBytes: 0 }));
    let ended = false;
    for (let step = 0; step < steps && !ended; step++) ended = running.next().done === true;
    if (ended) {
      assert.ok(steps > 5);
      break;
    }
    running.return(undefined as never);
    assert.equal(disk.list(DIRECTORY), names);
  }
});

test('any bytes under a matching CRC lead to a reported fault or a valid log', () => {
  const texts = ['a=1 b=1 c a=2', '=1 a b=3 c=1 d=5', 'a=4 e'];
  const place = fc.record({ batch: fc.nat(2), at: fc.nat(), byte: fc.nat(255) });
  return fc.assert(
    fc.asyncProperty(fc.array(place, { minLength: 1, maxLength: 3 }), fc.nat(3), async (places, codec) => {
      const disk = logOf([texts.join(' | '), 'a=9'], { codec });
      const file = disk.open(`${DIRECTORY}/${segmentFile(0, LOG_SUFFIX)}`);
      const task = taskOf(disk, { deleteRetentionMs: 0 });
      const batches = readLog(disk).map(({ bytes }) => bytes);
      for (const { batch, at, byte } of places) {
        const bytes = batches[batch];
        // Only the fields from the timestamps on: brokers check those before.
        bytes[27 + (at % (bytes.length - 27))] = byte;
        sealed(bytes);
        // Faults of the header count as corruption, and have a test of their own.
        fc.pre(checkBatch(bytes, 0, bytes.length, bytes.length) === 0);
      }
      file.write(0, batches.slice(0, 3));
      const { groups, fault, cleanedTo } = drain(disk, task);
      assert.ok(fault === undefined ? cleanedTo === task.segments[1].nextOffset : fault.message.length > 20);
      assert.is(await swapIn(disk, DIRECTORY, groups, willing()), true);
      // Building the expected index scans every segment.
      assert.is(taskOf(disk).segments.at(-1)?.nextOffset, task.segments[1].nextOffset);
    }),
    { numRuns: isQuick ? 100 : 1000 },
  );
});

test('the indexes of a compacted segment match its batches', async () => {
  const disk = new MemoryDisk();
  const batches = Array.from({ length: 60 }, (_, index) =>
    batchOf(2 * index, puts(`a=${index} k${index}=${'v'.repeat(index)}`)),
  );
  writeSegments(disk, [batches.slice(0, 30), batches.slice(30)]);
  await compactNow(disk, { segmentBytes: 1 << 20 });
  assert.equal(basesOf(disk), [0]);
  checkIndexes(disk);
  const stored = disk.open(`${DIRECTORY}/${segmentFile(0, '.timeindex')}`);
  assert.ok(stored.size > 12);
});

test.run();
