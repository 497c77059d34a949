// The rules of a repair, one by one. repair-fuzz.test.ts combines faults.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { encodeEmptyBatch, isHole } from '../../../../src/engine/log/batch/empty-batch.ts';
import {
  BATCH_HEADER_BYTES,
  BatchAttribute,
  CODECS,
  nextOffset,
  readBaseOffset,
  readLeaderEpoch,
  readRecordCount,
  writeLastOffsetDelta,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { matchesStampedCrc, NO_STAMP } from '../../../../src/engine/log/batch/stamp.ts';
import type { Disk } from '../../../../src/engine/log/files/disk.ts';
import {
  EPOCHS_FILE,
  LOG_SUFFIX,
  SNAPSHOT_SUFFIX,
  segmentPath,
  stampSeedOf,
} from '../../../../src/engine/log/files/file-names.ts';
import {
  encodeLogsCheckpoint,
  LOGS_CHECKPOINT_FILE,
  type LogCheckpoint,
  NO_CHECKPOINT,
} from '../../../../src/engine/log/files/logs-checkpoint.ts';
import {
  repairInPlace,
  type SegmentTasks,
  taskFor,
} from '../../../../src/engine/log/recovery/install-repair.ts';
import { repairSegment, scrubSegment } from '../../../../src/engine/log/recovery/repair.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { scanSegment } from '../../../../src/engine/log/segments/segment-scan.ts';
import { runToEnd } from '../../../../src/engine/log/segments/segment-walk.ts';
import { encodeBatch, restamped, TEST_SEED } from '../batch/record-batch-fixtures.ts';
import { sealed } from '../compaction/compaction-fixtures.ts';
import { FaultyDisk } from '../files/faulty-disk.ts';
import {
  actionsOf,
  batchAt,
  batchesIn,
  DIRECTORY,
  fill,
  newTestLog,
  openTestLog,
  readAll,
  segmentFiles,
  type TestLogOptions,
  tryOpen,
} from '../log-fixtures.ts';
import { flip, get, put } from '../partition-fixtures.ts';
import { type Step, TransactionModel } from '../transaction-fixtures.ts';
import { diskWith, type RandomBatch, RandomSegment } from './random-replicas.ts';

const FILE = segmentPath(DIRECTORY, 0, LOG_SUFFIX);
const BATCH_BYTES = 125;
const OTHER_SEED = stampSeedOf(`t-1.${'A'.repeat(22)}`);

/** One batch with one record for each of these epochs. */
function batchesOf(epochs: readonly number[], from = 0): Uint8Array[] {
  return epochs.map((epoch, n) => batchAt(from + n, { records: 1, valueBytes: 57, epoch }).bytes);
}

const WRITTEN = batchesOf([0, 0, 0, 2, 2, 2, 2, 2]);

function replicaOf(...segments: readonly Uint8Array[][]): FaultyDisk {
  const describe = (bytes: Uint8Array): RandomBatch => ({
    base: readBaseOffset(bytes, 0),
    next: nextOffset(bytes, 0),
    epoch: readLeaderEpoch(bytes, 0),
    bytes: Buffer.from(bytes),
  });
  return diskWith(segments.map((batches) => new RandomSegment(batches.map(describe))));
}

/** Flips a bit in the records of the batches at these indexes. */
function corrupt(batches: readonly Uint8Array[], ...indexes: number[]): Uint8Array[] {
  return batches.map((batch, index) =>
    batch.map((byte, at) => (indexes.includes(index) && at === batch.length - 3 ? byte ^ 1 : byte)),
  );
}

async function assertRepaired(options: TestLogOptions, expected = WRITTEN): Promise<SegmentLog> {
  const { log, opened } = await openTestLog(options);
  assert.equal(new Set(opened.events.map(({ action }) => action)), new Set(['repaired']));
  assert.equal(readAll(log), Buffer.concat(expected));
  return log;
}

test('a gap without a copy is cut if a crash explains it, and lost otherwise', async () => {
  const whole = Buffer.concat(WRITTEN);
  const cases: [name: string, pieces: Uint8Array[], TestLogOptions, expected: string][] = [
    ['below the end', [whole.subarray(0, -1)], { syncedEnd: 8 }, 'lost 7-8'],
    ['clean', corrupt(WRITTEN, 7), { isClean: true }, 'lost 7-8'],
    ['kill, a valid batch follows', [Buffer.from(whole).fill(0, 0, 512)], {}, 'lost 0-5'],
    ['kill, the file ends exactly', corrupt(WRITTEN, 7), {}, 'lost 7-8'],
    ['kill, short', [whole.subarray(0, -1)], {}, 'cut 7-7'],
    ['reboot, short', [whole.subarray(0, -1)], { syncedEnd: 0 }, 'cut 7-7'],
    ['reboot, zeros', [Buffer.from(whole).fill(0, 375, 512)], { syncedEnd: 0 }, 'cut 3-8'],
    [
      'reboot, may have truncated',
      corrupt(WRITTEN, 1),
      { syncedEnd: 0, peers: [new FaultyDisk()] },
      'cut 1-8',
    ],
    ['reboot, a flipped bit', corrupt(WRITTEN, 1), { syncedEnd: 0 }, 'lost 1-2'],
  ];
  for (const [name, pieces, options, expected] of cases) {
    const disk = replicaOf(WRITTEN);
    put(disk, FILE, Buffer.concat(pieces));
    assert.equal(actionsOf(await tryOpen({ disk, ...options })), [expected], name);
  }
});

/** A batch with offsets 0 to 2, whose first value holds batches for the offsets 3 and 4. */
function withBatchesInValue(seed: number, attributes = 0): Uint8Array {
  const value = restamped(Buffer.concat(batchesOf([0, 0], 3)), seed);
  return encodeBatch([{ value }, {}, { value: Buffer.alloc(200) }], { leaderEpoch: 0, attributes });
}

test('batches inside a value are not taken for real ones behind a destroyed header', async () => {
  for (const seed of [NO_STAMP, OTHER_SEED]) {
    const disk = replicaOf([withBatchesInValue(seed)]);
    put(disk, FILE, get(disk, FILE).fill(0, 0, BATCH_HEADER_BYTES));
    const { log, opened } = await openTestLog({ disk, syncedEnd: 3 });
    assert.equal([actionsOf(opened), log.leo], [['lost 0-3'], 3]);
  }
});

test('even forged batches are not served from one that a kill has torn, or that has a flipped bit', async () => {
  for (const attributes of [CODECS.none, CODECS.gzip]) {
    const outer = withBatchesInValue(TEST_SEED, attributes);
    const disk = replicaOf([outer]);
    put(disk, FILE, Buffer.from(outer.subarray(0, -20)));
    const { log, opened } = await openTestLog({ disk });
    assert.equal([log.leo, opened.events.map(({ action }) => action)], [0, ['cut']]);
  }
  assert.is((await openTestLog({ disk: replicaOf(corrupt([withBatchesInValue(TEST_SEED)], 0)) })).log.leo, 3);
});

test('a batch that looks torn costs no later one, or they are kept if the last is torn too', async () => {
  const disk = replicaOf(WRITTEN);
  // Both the batch and its record now reach beyond the file.
  flip(disk, FILE, BATCH_BYTES + 10, 16);
  flip(disk, FILE, BATCH_BYTES + BATCH_HEADER_BYTES, 128);
  assert.equal(actionsOf(await tryOpen({ disk: disk.clone() })), ['lost 1-2']);
  put(disk, FILE, get(disk, FILE).subarray(0, -1));
  await assertRepaired({ disk: disk.clone(), peers: [replicaOf(WRITTEN)] });
  const [{ action, toOffset, savedTo = '' }] = (await tryOpen({ disk })).events;
  assert.ok(action === 'cut' && toOffset >= 8 && get(disk, savedTo).includes(Buffer.from(WRITTEN[6])));
});

test('after a clean shutdown, a longer file of another log adds no offsets', async () => {
  const disk = replicaOf(WRITTEN.slice(0, 3));
  put(disk, FILE, restamped(Buffer.concat(WRITTEN), OTHER_SEED));
  await assertRepaired(
    { disk, isClean: true, syncedEnd: 3, peers: [replicaOf(WRITTEN.slice(0, 3))] },
    WRITTEN.slice(0, 3),
  );
});

test('a flipped length of a compressed batch is restored, even before a torn one', async () => {
  const batches = [0, 1, 2].map((baseOffset) =>
    encodeBatch([{}], { baseOffset, leaderEpoch: 0, attributes: CODECS.gzip }),
  );
  for (const index of [0, 1]) {
    const disk = replicaOf(batches);
    put(disk, FILE, Buffer.concat(batches).subarray(0, -1));
    flip(disk, FILE, index * batches[0].length + 10, 16);
    const { log, opened } = await openTestLog({ disk });
    assert.equal([actionsOf(opened)[0], log.leo], [`repaired ${index}-${index + 1}`, 2]);
  }
});

test("no batch of another partition's segment is served, in a topic or in a queue", async () => {
  const entries = (seed: number): Uint8Array =>
    encodeBatch([{}], {
      leaderEpoch: 0,
      attributes: BatchAttribute.CONTROL,
      producer: [-1, -1, seed],
      stampSeed: seed,
    });
  for (const [policy, foreign] of [
    ['delete', restamped(WRITTEN[0], OTHER_SEED)],
    ['delete', restamped(WRITTEN[0], NO_STAMP)],
    ['queue', entries(OTHER_SEED)],
  ] as const) {
    const config = { 'cleanup.policy': policy };
    const { log, opened } = await openTestLog({ disk: replicaOf([foreign]), config });
    assert.equal(
      [actionsOf(opened), batchesIn(log).map((batch) => isHole(batch, 0))],
      [['lost 0-1'], [true]],
    );
    await assertRepaired({ disk: replicaOf([foreign]), peers: [replicaOf([WRITTEN[0]])], config }, [
      WRITTEN[0],
    ]);
  }
});

test("any flipped bit of offset, length, epoch or counts in a sole replica's last batch is restored", async () => {
  const bytes = [...Array(17).keys(), 23, 24, 25, 26, 57, 58, 59, 60];
  for (const attributes of [0, 1]) {
    const batches = [
      ...WRITTEN.slice(0, 7),
      encodeBatch([{}, {}], { baseOffset: 7, leaderEpoch: 2, attributes }),
    ];
    for (const at of bytes)
      for (const bit of [1, 16, 128]) {
        const disk = replicaOf(batches);
        flip(disk, FILE, 7 * BATCH_BYTES + at, bit);
        await assertRepaired({ disk }, batches);
      }
  }
});

test('a batch of another epoch is no copy, even if an outdated epoch file agrees with it', async () => {
  const diverged = replicaOf(batchesOf([0, 0, 0, 0, 0]));
  const epochs = `${DIRECTORY}/${EPOCHS_FILE}`;
  const disk = replicaOf(corrupt(WRITTEN, 2, 3));
  assert.equal(actionsOf(await tryOpen({ disk: disk.clone(), peers: [diverged] })), [
    'repaired 2-3',
    'lost 3-4',
  ]);
  put(disk, epochs, get(diverged, epochs));
  assert.is((await tryOpen({ disk: disk.clone(), peers: [diverged], syncedEnd: 0 })).log?.leo, 2);
  await assertRepaired({ disk, peers: [diverged, replicaOf(WRITTEN)] });
});

/** A replica with this checkpoint, whose epoch file a power loss has left empty. */
function withoutEpochs(batches: Uint8Array[], checkpoint: Partial<LogCheckpoint>): FaultyDisk {
  const disk = replicaOf(batches);
  const logs = new Map([[DIRECTORY, { ...NO_CHECKPOINT, ...checkpoint }]]);
  put(disk, LOGS_CHECKPOINT_FILE, encodeLogsCheckpoint({ directoryId: 'id', logs }));
  put(disk, `${DIRECTORY}/${EPOCHS_FILE}`, Buffer.alloc(0));
  return disk;
}

test('without any epoch file, a missing log is copied from a peer whose checkpoint shows the same history', async () => {
  const checkpoint = { ...NO_CHECKPOINT, end: 4, epoch: 2 };
  const diverged = withoutEpochs(batchesOf([0, 0, 0, 0, 0]), { end: 2, epoch: 0, recoveryPoint: 5 });
  const peers = [diverged, withoutEpochs(corrupt(WRITTEN.slice(0, 4), 1, 3), checkpoint)];
  assert.equal(actionsOf(await tryOpen({ checkpoint, syncedEnd: 4, peers })), ['repaired 0-3', 'lost 3-4']);
});

test('without any epoch file, a missing log gets its batches above `end` from the peer that has committed the most', async () => {
  const checkpoint = { ...NO_CHECKPOINT, end: 2, epoch: 0, recoveryPoint: 8 };
  const diverged = withoutEpochs(batchesOf([0, 0, 0, 0, 0]), { ...checkpoint, recoveryPoint: 5 });
  const peers = [diverged, withoutEpochs(WRITTEN, { ...checkpoint, end: 3 })];
  await assertRepaired({ checkpoint, syncedEnd: 8, peers });
});

test("without any epoch file, a repaired tail is not extended with a diverged peer's older epoch", async () => {
  const checkpoint = { ...NO_CHECKPOINT, end: 4, epoch: 2 };
  const committed = WRITTEN.slice(0, 4);
  const disk = withoutEpochs(WRITTEN.slice(0, 3), checkpoint);
  const peers = [withoutEpochs(batchesOf([0, 0, 0, 0, 0]), {}), withoutEpochs(committed, checkpoint)];
  await assertRepaired({ disk, checkpoint, syncedEnd: 4, peers }, committed);
});

test('a hole is no copy, and a loss keeps the corrupt bytes', async () => {
  const batches = corrupt(WRITTEN, 4);
  const [disk, peer] = [replicaOf(batches), replicaOf(batches)];
  await tryOpen({ disk: peer });
  await assertRepaired({ disk: disk.clone(), peers: [peer, replicaOf(WRITTEN)] });
  assert.equal(actionsOf(await tryOpen({ disk, peers: [peer] })), ['lost 4-5']);
  assert.ok(get(disk, 'corrupt/t-0.4-4.lost').equals(batches[4]));
});

test('batches that a peer has cut are copies', async () => {
  const peer = replicaOf(corrupt(WRITTEN, 1));
  assert.equal(actionsOf(await tryOpen({ disk: peer, syncedEnd: 0, peers: [new FaultyDisk()] })), [
    'cut 1-8',
  ]);
  await assertRepaired({ disk: replicaOf(corrupt(WRITTEN, 2, 5)), peers: [peer] });
});

test('a peer that cannot be read postpones a loss, but not a copy', async () => {
  const [disk, dead, failing] = [replicaOf(corrupt(WRITTEN, 4)), replicaOf(WRITTEN), replicaOf(WRITTEN)];
  const before = disk.snapshot();
  dead.die();
  failing.fail({ kind: 'read', nth: 2, code: 'ESTALE', always: true });
  for (const peer of [dead, failing]) {
    assert.is((await tryOpen({ disk, peers: [peer] })).postponed?.fromOffset, 4);
    assert.equal(disk.snapshot(), before);
  }
  await assertRepaired({ disk, peers: [dead, failing, replicaOf(WRITTEN)] });
});

test('missing segments return in their usual size, also if the log starts inside a batch', async () => {
  const peer = new FaultyDisk();
  const { log } = await openTestLog({ disk: peer });
  const written = fill(log, 20, { valueBytes: 1_300 }).map(({ bytes }) => bytes);
  log.deleteBefore(4);
  const disk = peer.clone();
  for (const name of segmentFiles(disk)) disk.remove(`${DIRECTORY}/${name}`);
  const repaired = await assertRepaired({ disk, peers: [peer], syncedEnd: 60 }, written.slice(1));
  assert.equal([repaired.logStart, segmentFiles(disk).length], [4, 4]);
});

test('a corrupt swap file replaces nothing, but its valid batches are copies', async () => {
  const disk = replicaOf(WRITTEN.slice(0, 3), WRITTEN.slice(3, 6), WRITTEN.slice(6));
  put(disk, `${FILE}.swap`, Buffer.concat(corrupt(WRITTEN.slice(0, 6), 1)));
  disk.remove(segmentPath(DIRECTORY, 3, LOG_SUFFIX));
  await assertRepaired({ disk, config: { 'cleanup.policy': 'compact' } });
  assert.not.ok(disk.files().includes(`${FILE}.swap`));
});

test('a disk that fills up at any write of a repair stays unchanged', async () => {
  const disk = replicaOf(corrupt(WRITTEN, 1, 4));
  const before = disk.snapshot();
  // Three ranges of valid batches, two holes, and two `.lost` files.
  for (let nth = 1; nth <= 7; nth++) {
    disk.fail({ kind: 'write', nth, code: 'ENOSPC' });
    assert.is((await tryOpen({ disk })).postponed?.action, 'reported');
    assert.equal(disk.snapshot(), before);
  }
  assert.equal(actionsOf(await tryOpen({ disk })), ['lost 1-2', 'lost 4-5']);
});

async function repairFirstSegment(log: SegmentLog, peers: Disk[]): Promise<string[]> {
  const tasks: SegmentTasks = {
    scan: (path, options) => scanSegment(log.files.get(path), options),
    repair: (task) => runToEnd(repairSegment(log.files, peers, task)),
  };
  const result = await repairInPlace(log, log.segments[0], tasks, {
    mayDropUnreadable: false,
    flush: () => undefined,
    isWanted: () => true,
    hasSpace: true,
  });
  return actionsOf(result);
}

test('a scrub finds a gap, and a hole for which a copy has turned up', async () => {
  const { disk, log } = await openTestLog({ disk: replicaOf(corrupt(WRITTEN, 4, 5)) });
  const scrub = (peers: Disk[]): boolean =>
    runToEnd(scrubSegment(disk, peers, taskFor(log, log.segments[0]), log.segments[0].bytes));
  const repair = async (peer: Disk): Promise<string[]> => {
    assert.ok(scrub([peer]));
    const actions = await repairFirstSegment(log, [peer]);
    assert.not.ok(scrub([peer]));
    return actions;
  };
  assert.not.ok(scrub([]));
  assert.equal(await repair(replicaOf(corrupt(WRITTEN, 4))), ['repaired 5-6']);
  assert.equal(await repair(replicaOf(WRITTEN)), ['repaired 4-5']);
  flip(disk, FILE, 7 * BATCH_BYTES + 15);
  assert.equal(await repair(replicaOf(WRITTEN)), ['repaired 7-8']);
  assert.equal(readAll(log), Buffer.concat(WRITTEN));
});

test("a queue's batch without a copy keeps its offsets and entries", async () => {
  const batches = [0, 2].map((baseOffset) =>
    encodeBatch([{}, { value: Buffer.from('entry') }], {
      baseOffset,
      leaderEpoch: 0,
      attributes: BatchAttribute.CONTROL,
      producer: [-1, -1, TEST_SEED],
    }),
  );
  for (let at = 0; at < 2 * batches[0].length; at++) {
    const disk = replicaOf(batches);
    flip(disk, FILE, at, 1 << (at % 8));
    const entries = get(disk, FILE).subarray(BATCH_HEADER_BYTES, batches[0].length);
    const { log, opened } = await openTestLog({
      disk,
      config: { 'cleanup.policy': 'queue' },
    });
    const found = batchesIn(log);
    assert.equal(
      found.map((batch) => matchesStampedCrc(batch, 0, TEST_SEED) && readRecordCount(batch, 0)),
      [2, 2],
      `byte ${at}`,
    );
    assert.equal(found[0].subarray(BATCH_HEADER_BYTES), entries);
    if (at % batches[0].length >= BATCH_HEADER_BYTES) assert.is(opened.events[0].action, 'lost');
  }
});

/** One batch of one offset for each step, such as 'records 1' or 'abort 1' for producer 1. */
function transactionsOf(...steps: `${Step['kind']} ${number}`[]): Uint8Array[] {
  const [log, model] = [newTestLog(), new TransactionModel()];
  for (const [kind, id] of steps.map((step) => step.split(' ')))
    model.append(log, { kind: kind as Step['kind'], producerId: Number(id), records: 1, raisesEpoch: false });
  log.flush();
  return batchesIn(log);
}

/** Returns the producers and first offsets of the aborted transactions. None may stay open. */
async function abortedIn(options: TestLogOptions): Promise<number[][]> {
  const { producers, leo } = (await openTestLog(options)).log;
  assert.is(producers.stableEnd(leo), leo);
  return producers.aborted(0, leo).map(({ producerId, firstOffset }) => [producerId, firstOffset]);
}

test('a lost marker aborts its transaction, even if that began in an earlier segment, or in a queue', async () => {
  const batches = corrupt(transactionsOf('records 1', 'plain 0', 'abort 1', 'records 1', 'commit 1'), 2);
  for (const policy of ['delete', 'queue'] as const) {
    const disk = replicaOf(batches.slice(0, 1), batches.slice(1));
    assert.equal(await abortedIn({ disk, config: { 'cleanup.policy': policy } }), [[1, 0]]);
  }
});

test('a lost batch that was no marker aborts nothing', async () => {
  assert.equal(
    await abortedIn({ disk: replicaOf(corrupt(transactionsOf('records 1', 'plain 0', 'commit 1'), 1)) }),
    [],
  );
});

test('a hole of one offset aborts all open transactions', async () => {
  const batches = transactionsOf('records 1', 'records 2', 'abort 2', 'records 2', 'commit 1', 'commit 2');
  const disk = replicaOf(corrupt(batches, 2));
  assert.equal(await abortedIn({ disk: disk.clone() }), [
    [1, 0],
    [2, 1],
  ]);
  put(disk, FILE, Buffer.concat(batches.with(2, Buffer.alloc(batches[2].length))));
  assert.equal(await abortedIn({ disk }), [
    [1, 0],
    [2, 1],
  ]);
});

test('a peer that has compacted more, or less, commits no aborted record', async () => {
  const config = { 'cleanup.policy': 'compact' } as const;
  const batches = transactionsOf('records 1', 'plain 0', 'abort 1', 'records 1', 'commit 1');
  const compacted = batches.map((batch, n) =>
    n === 0 || n === 2 ? encodeEmptyBatch('filler', n, n + 1, 0, TEST_SEED) : batch,
  );
  const disk = replicaOf(corrupt(batches, 2));
  assert.equal(await abortedIn({ disk, peers: [replicaOf(compacted)], config }), [[1, 0]]);
  await assertRepaired(
    { disk: replicaOf(corrupt(compacted, 0)), peers: [replicaOf(batches)], config },
    compacted,
  );
});

test('if no replica shows where an epoch has ended, a gap there is reported as lost before it is filled', async () => {
  const checkpoint = { ...NO_CHECKPOINT, end: 8, epoch: 2 };
  const peers = [replicaOf(batchesOf([0, 0, 0]))];
  // The peer's last batch is a copy for the first log. For the second log, it was never committed.
  for (const written of [WRITTEN, batchesOf([0, 0, 2, 2, 2, 2, 2, 2])]) {
    const disk = withoutEpochs(written, checkpoint);
    put(disk, FILE, get(disk, FILE).fill(0, 2 * BATCH_BYTES, 3 * BATCH_BYTES));
    const { log, opened } = await openTestLog({ disk, checkpoint, syncedEnd: 8, peers });
    assert.equal(actionsOf(opened), ['lost 2-3']);
    assert.equal(await repairFirstSegment(log, peers), ['repaired 2-3']);
  }
});

test("a hole stays where a peer's filler covers it, unless another peer has its first batch", async () => {
  const batches = transactionsOf('records 1', 'records 2', 'abort 2', 'abort 1', 'plain 0');
  const compacted = replicaOf([encodeEmptyBatch('filler', 0, 4, 0, TEST_SEED), batches[4]]);
  const { disk, log } = await openTestLog({
    disk: replicaOf(corrupt(batches, 2, 3)),
    config: { 'cleanup.policy': 'compact' },
  });
  const findsCopy = (...peers: Disk[]): boolean =>
    runToEnd(scrubSegment(disk, peers, taskFor(log, log.segments[0]), log.segments[0].bytes));
  const withSecondMarker = replicaOf(corrupt(batches, 2));
  assert.ok(findsCopy(withSecondMarker));
  assert.not.ok(findsCopy(compacted, withSecondMarker));
  assert.ok(findsCopy(compacted, replicaOf(batches)));
});

test('a flipped epoch that the epoch file does not list invalidates no later batch', async () => {
  const checkpoint = { start: 0, end: 8, epoch: 2, recoveryPoint: 0, cleanedTo: 0 };
  const disk = replicaOf(WRITTEN.slice(0, 5), WRITTEN.slice(5));
  flip(disk, FILE, 4 * BATCH_BYTES + 15, 32);
  disk.remove(`${DIRECTORY}/${EPOCHS_FILE}`);
  await assertRepaired({ disk, checkpoint, peers: [replicaOf(WRITTEN)] });

  const trimmed = replicaOf(WRITTEN);
  (await openTestLog({ disk: trimmed })).log.deleteBefore(6);
  put(trimmed, FILE, get(trimmed, FILE).fill(0, 2 * BATCH_BYTES, 6 * BATCH_BYTES));
  flip(trimmed, FILE, BATCH_BYTES + 15, 32);
  const { log } = await openTestLog({ disk: trimmed });
  assert.equal(readAll(log), Buffer.concat(WRITTEN.slice(6)));
});

test('later snapshots do not outlive lost records of a transaction, or their return', async () => {
  const batches = transactionsOf('records 1', 'plain 0', 'plain 0', 'plain 0');
  const [disk, peer] = [replicaOf(batches.slice(0, 3), batches.slice(3)), replicaOf(batches)];
  const { log } = await openTestLog({ disk });
  const stableEndAfterRepair = async (position: number, peers: Disk[]): Promise<number> => {
    flip(disk, FILE, position);
    await repairFirstSegment(log, peers);
    return log.producers.stableEnd(4);
  };
  assert.is(log.producers.stableEnd(4), 0);
  assert.is(await stableEndAfterRepair(100, []), 4);
  assert.is(await stableEndAfterRepair(30, [peer]), 0);
});

test('aborted records that a repair brings back into a compacted log stay aborted', async () => {
  const batches = transactionsOf('records 1', 'plain 0', 'plain 0', 'abort 1');
  const filler = encodeEmptyBatch('filler', 0, 1, 0, TEST_SEED);
  const disk = replicaOf([filler, batches[1]], [batches[2]], [batches[3]]);
  const { log } = await openTestLog({ disk, config: { 'cleanup.policy': 'compact' } });
  const abortedOffsets = (): number[] => log.producers.aborted(0, 4).map(({ firstOffset }) => firstOffset);
  assert.equal(abortedOffsets(), []);
  flip(disk, FILE, 30);
  assert.equal(await repairFirstSegment(log, [replicaOf(batches)]), ['repaired 0-1']);
  assert.equal(abortedOffsets(), [0]);
});

test('aborted records that an older segment file brings back into a compacted log stay aborted', async () => {
  const batches = transactionsOf('records 1', 'plain 0', 'plain 0', 'abort 1');
  const filler = encodeEmptyBatch('filler', 0, 1, 0, TEST_SEED);
  // If compaction has merged segments, the older file also ends too early.
  for (const older of [batches.slice(0, 2), batches.slice(0, 1)]) {
    const disk = replicaOf([filler, batches[1]], [batches[2]], [batches[3]]);
    const options = { disk, peers: [replicaOf(batches)], config: { 'cleanup.policy': 'compact' } } as const;
    await (await openTestLog(options)).log.close();
    put(disk, FILE, Buffer.concat(older));
    assert.equal(await abortedIn({ ...options, isClean: true, recoveryPoint: 4 }), [[1, 0]]);
  }
});

test('a compacted log keeps its snapshots if a start scans unchanged segments', async () => {
  const [records, abort] = transactionsOf('records 1', 'abort 1');
  const options = { disk: replicaOf([records], [abort]), config: { 'cleanup.policy': 'compact' } } as const;
  await (await openTestLog(options)).log.close();
  // The first scan finds seals, and removes them. The second scan finds none.
  await openTestLog(options);
  await openTestLog(options);
  assert.ok(options.disk.files().includes(segmentPath(DIRECTORY, 1, SNAPSHOT_SUFFIX)));
});

test('a log stays writable if both its active segment and the index are corrupt', async () => {
  const disk = replicaOf(WRITTEN);
  await (await openTestLog({ disk })).log.close();
  flip(disk, FILE, 100);
  disk.remove(segmentPath(DIRECTORY, 0, '.index'));
  const { log } = await openTestLog({ disk, isClean: true, recoveryPoint: 8 });
  const [next] = batchesOf([2], 8);
  log.append(next, 0, next.length);
  log.flush();
  assert.equal(await repairFirstSegment(log, [replicaOf(WRITTEN)]), ['repaired 0-1']);
  assert.equal(readAll(log), Buffer.concat([...WRITTEN, next]));
});

test('a compacted batch whose flipped last offset agrees with its records costs no later batch', async () => {
  const compacted = Buffer.from(WRITTEN[0]);
  writeLastOffsetDelta(compacted, 0, 1);
  const disk = replicaOf([sealed(compacted), ...WRITTEN.slice(2)]);
  writeLastOffsetDelta(compacted, 0, 0);
  put(disk, FILE, Buffer.concat([compacted, ...WRITTEN.slice(2)]));
  assert.equal(actionsOf(await tryOpen({ disk, syncedEnd: 8 })), ['repaired 0-2']);
});

test('a start reports an older segment file in a compacted log', async () => {
  const filler = encodeEmptyBatch('filler', 0, 1, 0, TEST_SEED);
  for (const shutdown of [{ isClean: true }, {}, { syncedEnd: 8 }]) {
    const disk = replicaOf([filler, WRITTEN[1]], WRITTEN.slice(2));
    const options = { disk, config: { 'cleanup.policy': 'compact' } } as const;
    await (await openTestLog(options)).log.close();
    put(disk, FILE, Buffer.concat(WRITTEN.slice(0, 2)));
    assert.equal(actionsOf(await tryOpen({ ...options, ...shutdown, recoveryPoint: 8 })), ['reported 0-2']);
  }
});

test('a power failure that keeps a seal but tears its unsynced segment is not reported', async () => {
  const disk = replicaOf(WRITTEN.slice(0, 2), WRITTEN.slice(2));
  const options = { disk, config: { 'cleanup.policy': 'compact' } } as const;
  await (await openTestLog(options)).log.close();
  put(disk, FILE, Buffer.from(WRITTEN[0]));
  const { events } = await tryOpen({ ...options, syncedEnd: 1 });
  assert.equal([...new Set(events.map(({ action }) => action))], ['cut']);
});

test('the checkpoint tells the epoch of a gap if a power failure has torn all lists of epochs', async () => {
  const batches = batchesOf([0, 0, 0, 2, 2, 2]);
  const checkpoint = { ...NO_CHECKPOINT, end: 2, epoch: 0 };
  // The gap reaches into the next epoch, and the peer's own checkpoint is too old to vouch for its batches.
  const disk = withoutEpochs(corrupt(batches, 1, 2), checkpoint);
  const peers = [withoutEpochs(batches, {})];
  assert.equal(actionsOf(await tryOpen({ disk, checkpoint, shutdown: 'unknown', peers })), [
    'repaired 1-2',
    'cut 2-6',
  ]);
});

test('a hole in the tail does not cover what a power failure explains', async () => {
  const disk = replicaOf(WRITTEN.slice(0, 7), WRITTEN.slice(7));
  put(disk, FILE, Buffer.concat(WRITTEN.slice(0, 4)));
  const { log, opened } = await openTestLog({ disk, syncedEnd: 5 });
  assert.equal([actionsOf(opened).filter((action) => action.startsWith('lost')), log.leo], [['lost 4-5'], 5]);
});

test.run();
