import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type TopicConfigInput, topicConfig } from '../../../../src/engine/common/config.ts';
import { type CheckpointError, encodeChecked } from '../../../../src/engine/log/files/checkpoint-files.ts';
import {
  CLOSED_LOGS_FILE,
  decodeLogsCheckpoint,
  encodeClosedLogs,
  encodeLogsCheckpoint,
  type NamedClosedLog,
  readClosedLogs,
} from '../../../../src/engine/log/files/logs-checkpoint.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { OpenFiles } from '../../../../src/engine/log/files/open-files.ts';
import { resumeLog } from '../../../../src/engine/log/recovery/known-log.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { TEST_DATE_MS } from '../../../tools/date.ts';
import { append, batchAt, bytesOf, DIRECTORY, fill, openTestLog, readAll, tryOpen } from '../log-fixtures.ts';
import { corruptVersionsOf, put } from '../partition-fixtures.ts';
import { FaultyDisk } from './faulty-disk.ts';

const SMALL: TopicConfigInput = {
  'segment.bytes': 16_384,
  'retention.bytes': -1,
  'index.interval.bytes': 256,
};

function named(count: number): NamedClosedLog[] {
  return Array.from({ length: count }, (_, n) => ({
    directory: `t-${n}`,
    fingerprint: [1, 2, 1_795_271_723_241.4348, 4, 5, 6.5],
    leo: 100 + n,
    segments: [
      { baseOffset: 7, bytes: 4_000, nextOffset: 60, maxTimestamp: TEST_DATE_MS },
      { baseOffset: 60, bytes: 80, nextOffset: 100 + n, firstTimestamp: 5, maxTimestamp: 6 },
    ],
    epochs: [{ epoch: 3, startOffset: 7 }],
  }));
}

const TEXT = '{"version":1,"directoryId":"d","logs":[["t-0",100,1000,7,200,50]]}';
const CHECKPOINT = encodeChecked(TEXT);

function decodeClosed(bytes: Buffer, checkpoint = CHECKPOINT): NamedClosedLog[] | undefined {
  const disk = new MemoryDisk();
  put(disk, CLOSED_LOGS_FILE, bytes);
  return readClosedLogs(disk, checkpoint);
}

test('a checkpoint lists start, end, epoch, recovery point and compaction progress', () => {
  const logs = new Map([['t-0', { start: 100, end: 1000, epoch: 7, recoveryPoint: 200, cleanedTo: 50 }]]);
  assert.equal(decodeLogsCheckpoint('file', CHECKPOINT), { directoryId: 'd', boot: undefined, logs });
  assert.equal(encodeLogsCheckpoint({ directoryId: 'd', logs }), CHECKPOINT);
});

test('a changed checkpoint is corrupt, and only an intact one can be newer', () => {
  const rejects = (bytes: Buffer, expected: string): void =>
    assert.throws(
      () => decodeLogsCheckpoint('file', bytes),
      ({ reason }: CheckpointError) => reason === expected,
    );
  for (const bytes of corruptVersionsOf(CHECKPOINT)) rejects(bytes, 'corrupt');
  rejects(encodeChecked('{"version":2}'), 'newer');
});

test('descriptions of closed logs count only if they are intact, and beside their own checkpoint', () => {
  for (const count of [0, 1, 50])
    assert.equal(decodeClosed(encodeClosedLogs(named(count), CHECKPOINT)), named(count));
  const intact = encodeClosedLogs([], CHECKPOINT);
  for (const bytes of corruptVersionsOf(intact)) assert.is(decodeClosed(bytes), undefined);
  assert.is(decodeClosed(intact, encodeChecked(TEXT.replace('1000', '900'))), undefined);
});

interface Closed {
  readonly disk: MemoryDisk;
  readonly written: Buffer;
  readonly resumed: SegmentLog;
  readonly files: OpenFiles;
}

/** A log with several segments and epochs that was closed and resumed. */
async function closedLog(): Promise<Closed> {
  const disk = new MemoryDisk();
  const { log } = await openTestLog({ disk, config: SMALL });
  const batches = [
    ...fill(log, 30, { epoch: 0, valueBytes: 500 }),
    ...fill(log, 30, { epoch: 2, valueBytes: 500 }),
  ];
  const [closed] =
    decodeClosed(encodeClosedLogs([{ ...named(1)[0], ...(await log.close()) }], CHECKPOINT)) ?? [];
  const files = new OpenFiles(disk, 100);
  const resumed = resumeLog(files, DIRECTORY, topicConfig(SMALL), 0, closed);
  return { disk, files, resumed, written: bytesOf(batches) };
}

const shapeOf = (log: SegmentLog): unknown => [
  log.logStart,
  log.leo,
  log.written,
  log.bytes,
  log.lastEpoch,
  log.recoveryPoint,
  [-1, 0, 1, 2, 3].map((epoch) => log.endOfEpoch(epoch)),
  log.sealed.map(({ baseOffset, nextOffset, bytes, maxTimestamp }) => [
    baseOffset,
    nextOffset,
    bytes,
    maxTimestamp,
  ]),
];

test('a resumed log is the same as one that is opened from its files', async () => {
  const { disk, resumed, written } = await closedLog();
  const opened = await openTestLog({ disk, config: SMALL, isClean: true, recoveryPoint: resumed.leo });
  assert.ok(resumed.sealed.length > 2);
  assert.equal(shapeOf(resumed), shapeOf(opened.log));
  assert.equal(readAll(resumed), written);
  for (const timestamp of [0, TEST_DATE_MS + 50, TEST_DATE_MS + 179, TEST_DATE_MS + 180]) {
    const found = resumed.offsetForTimestamp(timestamp, resumed.leo);
    assert.equal(found, opened.log.offsetForTimestamp(timestamp, resumed.leo));
  }
});

test('a resumed log opens no file until it is read or written', async () => {
  const { files, resumed } = await closedLog();
  resumed.applyRetention(TEST_DATE_MS + 200);
  await resumed.syncSealedSegments();
  assert.ok(files.size <= 1, 'at most the segment whose first timestamp was unknown');
  assert.ok(resumed.read(0, 100, resumed.leo) !== undefined);
  assert.ok(files.size > 0);
});

test('a resumed log can be appended to, truncated and closed', async () => {
  const { disk, resumed, written } = await closedLog();
  const more = batchAt(resumed.leo, { epoch: 3 });
  append(resumed, more);
  resumed.flush();
  assert.equal(readAll(resumed), Buffer.concat([written, more.bytes]));
  resumed.truncateTo(more.base);
  assert.equal(readAll(resumed), written);
  assert.is(resumed.lastEpoch, 2);
  resumed.truncateTo(90);
  assert.equal([resumed.leo, resumed.lastEpoch], [90, 0]);
  fill(resumed, 20, { epoch: 5 });
  await resumed.close();
  const { log, events } = await tryOpen({ disk, config: SMALL });
  assert.equal([events, log?.leo, log?.lastEpoch], [[], 150, 5]);
});

test('wrong indexes of a resumed log are detected at their first use', async () => {
  const { disk, resumed, written } = await closedLog();
  for (const name of disk.list(DIRECTORY).filter((each) => each.endsWith('index'))) {
    const file = disk.open(`${DIRECTORY}/${name}`);
    if (file.size > 0) file.write(0, [Buffer.alloc(file.size, 0x55)]);
    file.close();
  }
  assert.equal(readAll(resumed, 100, 1), readAll(resumed, 100));
  assert.equal(readAll(resumed), written);
});

test('the close of a resumed log that has no producer snapshot does not scan the log to write one', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk });
  fill(log, 200, { epoch: 0, valueBytes: 1_000 });
  const closed = await log.close();
  // Earlier versions wrote no snapshot for a log without idempotent producers.
  for (const path of disk.files()) if (path.endsWith('.snapshot')) disk.remove(path);
  const reads = disk.count('read');
  await resumeLog(new OpenFiles(disk, 100), DIRECTORY, topicConfig({}), 0, closed).close();
  assert.is(disk.count('read'), reads);
});

test.run();
