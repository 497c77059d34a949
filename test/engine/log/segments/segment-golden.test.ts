// Compares with the files in test/vectors/segments, which Kafka's own log code has written: Tidemark writes
// the same bytes for the same batches, and reads the same from them.
// only in test:all: the file format rarely changes
import { Buffer } from 'node:buffer';
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { TopicConfigInput } from '../../../../src/engine/common/config.ts';
import {
  batchBytes,
  codecOf,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readLeaderEpoch,
  readMaxTimestamp,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { NO_STAMP } from '../../../../src/engine/log/batch/stamp.ts';
import {
  decodeMetaProperties,
  encodeChecked,
  encodeMetaProperties,
  META_PROPERTIES_FILE,
} from '../../../../src/engine/log/files/checkpoint-files.ts';
import type { Disk } from '../../../../src/engine/log/files/disk.ts';
import {
  EPOCHS_FILE,
  INDEX_SUFFIX,
  LOG_SUFFIX,
  segmentFile,
  TIME_INDEX_SUFFIX,
} from '../../../../src/engine/log/files/file-names.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import type { OpenedLog } from '../../../../src/engine/log/recovery/open-log.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { restamped, TEST_SEED } from '../batch/record-batch-fixtures.ts';
import {
  append,
  batchAt,
  bytesOf,
  readAll,
  type TestLogOptions,
  tryOpen as tryOpenTestLog,
} from '../log-fixtures.ts';

/** Kafka's own description of a partition. test/vectors/segments/README.md explains the fields. */
interface ExpectedResults {
  readonly logStart: number;
  readonly leo: number;
  readonly segments: number[];
  readonly epochEnds: readonly (readonly [asked: number, epoch: number, endOffset: number])[];
  readonly times: readonly (readonly [asked: number, offset: number | null, timestamp: number | null])[];
}

type StoredFile = { readonly text: string } | { readonly gzip: string } | { readonly base64: string };

const vectors = JSON.parse(
  readFileSync(new URL('../../../../../test/vectors/segments/kafka-3.9.1.json', import.meta.url), 'utf8'),
) as { answers: Record<string, ExpectedResults>; files: Record<string, StoredFile> };

const kafkaFiles = new Map<string, Buffer>(
  Object.entries(vectors.files).map(([path, file]) => {
    // Tidemark adds a checksum line to the epochs, and stamps the batches.
    if ('text' in file && path.endsWith(EPOCHS_FILE)) return [path, encodeChecked(file.text.trimEnd())];
    if ('text' in file) return [path, Buffer.from(file.text, 'latin1')];
    const bytes =
      'gzip' in file ? gunzipSync(Buffer.from(file.gzip, 'base64')) : Buffer.from(file.base64, 'base64');
    return [path, path.endsWith(LOG_SUFFIX) ? restamped(bytes, TEST_SEED, NO_STAMP) : bytes];
  }),
);

/** Kafka's compacted log has gaps, so only the `log` commands read it. */
const partitions: Readonly<Record<string, TopicConfigInput>> = {
  'orders-0': { 'segment.bytes': 65_536, 'cleanup.policy': 'delete' },
};
const names = Object.keys(partitions);

/** The files that a log writes. */
const OURS = [LOG_SUFFIX, INDEX_SUFFIX, TIME_INDEX_SUFFIX, EPOCHS_FILE];

function fileOfKafka(path: string): Buffer {
  const bytes = kafkaFiles.get(path);
  if (bytes === undefined) throw new Error(`there is no vector ${path}`);
  return bytes;
}

function filesOfKafka(name: string): Map<string, Buffer> {
  const files = [...kafkaFiles].filter(
    ([path]) => path.startsWith(`${name}/`) && OURS.some((suffix) => path.endsWith(suffix)),
  );
  return new Map(files);
}

function filesOn(disk: Disk, name: string): Map<string, Buffer> {
  const found = new Map<string, Buffer>();
  for (const entry of disk.list(name)) {
    if (!OURS.some((suffix) => entry.endsWith(suffix))) continue;
    const file = disk.open(`${name}/${entry}`);
    found.set(`${name}/${entry}`, Buffer.from(file.read(0, file.size)));
    file.close();
  }
  return found;
}

/** The directory as Kafka has left it, including files that Tidemark does not have. */
function diskOfKafka(name: string): MemoryDisk {
  const disk = new MemoryDisk();
  disk.makeDirectory(name);
  for (const [path, bytes] of kafkaFiles) if (path.startsWith(`${name}/`)) replace(disk, path, bytes);
  return disk;
}

function replace(disk: Disk, path: string, bytes: Uint8Array): void {
  const file = disk.open(path, 'create');
  file.truncate(0);
  file.write(0, [bytes]);
  file.close();
}

function logBytes(name: string): Buffer {
  return Buffer.concat(
    vectors.answers[name].segments.map((base) => fileOfKafka(`${name}/${segmentFile(base, LOG_SUFFIX)}`)),
  );
}

function batchesOf(name: string): Buffer[] {
  const all = logBytes(name);
  const batches: Buffer[] = [];
  for (let at = 0; at < all.length; at += batchBytes(all, at))
    batches.push(all.subarray(at, at + batchBytes(all, at)));
  return batches;
}

function tryOpen(disk: Disk, name: string, settings: TestLogOptions = {}): Promise<OpenedLog> {
  const config = { ...partitions[name], 'index.interval.bytes': 4096, 'retention.ms': -1 };
  return tryOpenTestLog({
    disk,
    directory: name,
    logStart: vectors.answers[name].logStart,
    ...settings,
    config,
  });
}

async function open(disk: Disk, name: string, settings: TestLogOptions = {}): Promise<SegmentLog> {
  const { log, postponed, events } = await tryOpen(disk, name, settings);
  assert.equal(events, []);
  if (log === undefined) throw new Error(`the log is corrupt: ${postponed.reason}`);
  return log;
}

/** Appends the batches, and begins epochs where Kafka's partition does, also those without a batch. */
function appendAll(log: SegmentLog, name: string, flushEvery: number): void {
  const { epochEnds, logStart } = vectors.answers[name];
  if (logStart > 0) log.restartAt(logStart);
  const begun = epochEnds.filter(([asked, epoch]) => asked === epoch);
  const starts = begun.map(([epoch], index) => ({ epoch, offset: begun[index - 1]?.[2] ?? logStart }));
  batchesOf(name).forEach((batch, index) => {
    for (const { epoch, offset } of starts) if (offset === log.leo) log.beginEpoch(epoch);
    log.append(batch, 0, batch.length);
    if (index % flushEvery === 0) log.flush();
  });
  for (const { epoch, offset } of starts) if (offset === log.leo) log.beginEpoch(epoch);
}

function checkSame(found: ReadonlyMap<string, Buffer>, expected: ReadonlyMap<string, Buffer>): void {
  assert.equal([...found.keys()].sort(), [...expected.keys()].sort());
  for (const [path, bytes] of expected) {
    const ours = found.get(path) as Buffer;
    const at = ours.findIndex((byte, index) => byte !== bytes[index]);
    assert.ok(
      ours.equals(bytes),
      `${path} of ${ours.length} bytes, ${bytes.length} expected, differs at ${at}`,
    );
  }
}

/** Compares all read results with Kafka's. */
function checkResults(log: SegmentLog, name: string): void {
  const { logStart, leo, segments, epochEnds, times } = vectors.answers[name];
  assert.equal([log.logStart, log.leo, log.written], [logStart, leo, leo]);
  assert.equal(
    log.sealed.map(({ baseOffset }) => baseOffset),
    segments.slice(0, -1),
  );
  const batches = batchesOf(name);
  for (const batch of batches) {
    const extent = log.read(nextOffset(batch, 0) - 1, 1, leo);
    const read = extent === undefined ? undefined : extent.bytes.subarray(extent.from, extent.to);
    assert.ok(read !== undefined && batch.equals(read), `the batch at ${readBaseOffset(batch, 0)}`);
  }
  for (const [asked, epoch, endOffset] of epochEnds) {
    // For an epoch before the first one, Kafka returns the requested epoch, and Tidemark -1.
    const isBefore = epoch < readLeaderEpoch(batches[0], 0);
    assert.equal(log.endOfEpoch(asked), { epoch: isBefore ? -1 : epoch, endOffset }, `epoch ${asked}`);
  }
  assert.is(log.lastEpoch, epochEnds.at(-1)?.[1]);
  for (const [asked, offset, timestamp] of times) {
    const found = log.offsetForTimestamp(asked, leo);
    if (offset === null) {
      assert.is(found, undefined);
      continue;
    }
    assert.equal(found, { offset, timestamp }, `timestamp ${asked}`);
  }
}

test('the vectors have all cases that this file needs', () => {
  const all = names.flatMap(batchesOf);
  assert.ok(all.length > 400);
  const codecs = new Set(all.map((batch) => codecOf(readAttributes(batch, 0))));
  assert.equal([...codecs].sort(), [0, 1, 2, 3, 4]);
  assert.ok(new Set(all.map((batch) => readLeaderEpoch(batch, 0))).size > 5);
  const times = all.map((batch) => readMaxTimestamp(batch, 0));
  assert.ok(times.includes(-1));
  assert.ok(times.some((time, index) => time >= 0 && time < times[index - 1] - 100_000));
});

for (const flushEvery of [1, 7, Number.MAX_SAFE_INTEGER]) {
  const written = flushEvery < 1e6 ? `after every ${flushEvery}` : 'when the log wants to';
  test(`the same batches give the same files as Kafka's, flushed ${written}`, async () => {
    for (const name of names) {
      const disk = new MemoryDisk();
      const log = await open(disk, name);
      appendAll(log, name, flushEvery);
      await log.close();
      checkSame(filesOn(disk, name), filesOfKafka(name));
    }
  });
}

test("sealed segments have the same files as Kafka's, while the log is in use", async () => {
  for (const name of names) {
    const disk = new MemoryDisk();
    const log = await open(disk, name);
    appendAll(log, name, 1);
    await log.syncSealedSegments();
    const active = segmentFile(vectors.answers[name].segments.at(-1) as number, '');
    const isSealed = ([path]: readonly [string, Buffer]): boolean => !path.includes(active);
    checkSame(
      new Map([...filesOn(disk, name)].filter(isSealed)),
      new Map([...filesOfKafka(name)].filter(isSealed)),
    );
    checkResults(log, name);
  }
});

test('a log that Kafka has closed can be read, and closed again unchanged', async () => {
  for (const name of names) {
    const disk = diskOfKafka(name);
    const log = await open(disk, name, { isClean: true, logStart: vectors.answers[name].logStart });
    checkResults(log, name);
    await log.close();
    checkSame(filesOn(disk, name), filesOfKafka(name));
  }
});

test('a reader gets all batches, after a clean and an unclean end', async () => {
  for (const name of names) {
    for (const isClean of [true, false]) {
      const log = await open(diskOfKafka(name), name, { isClean, logStart: vectors.answers[name].logStart });
      assert.ok(readAll(log).equals(logBytes(name)), `${name}, ${isClean ? 'closed' : 'not closed'}`);
    }
  }
});

test('a log that Kafka has not closed is scanned, and gets the same indexes', async () => {
  for (const name of names) {
    for (const recoveryPoint of [0, ...vectors.answers[name].segments]) {
      const disk = diskOfKafka(name);
      const log = await open(disk, name, { recoveryPoint });
      checkResults(log, name);
      await log.close();
      checkSame(filesOn(disk, name), filesOfKafka(name));
    }
  }
});

test('the zeros that a killed Kafka leaves behind its active files are ignored', async () => {
  for (const name of names) {
    const disk = diskOfKafka(name);
    const { segments } = vectors.answers[name];
    const recoveryPoint = segments.at(-1) as number;
    for (const [suffix, length] of [
      [LOG_SUFFIX, 65_536],
      [INDEX_SUFFIX, 4096],
      [TIME_INDEX_SUFFIX, 4092],
    ] as const) {
      const path = `${name}/${segmentFile(recoveryPoint, suffix)}`;
      const file = disk.open(path);
      file.truncate(length);
      file.close();
    }
    const log = await open(disk, name, { shutdown: 'unknown', recoveryPoint });
    checkResults(log, name);
    await log.close();
    checkSame(filesOn(disk, name), filesOfKafka(name));
  }
});

test("a torn end of Kafka's files is cut off, wherever it is", async () => {
  const name = 'orders-0';
  const base = vectors.answers[name].segments.at(-1) as number;
  const path = `${name}/${segmentFile(base, LOG_SUFFIX)}`;
  const whole = fileOfKafka(path);
  const last = batchesOf(name).at(-1) as Buffer;
  const end = whole.length - last.length;
  for (let bytes = 1; bytes < last.length; bytes++) {
    const disk = diskOfKafka(name);
    replace(disk, path, whole.subarray(0, end + bytes));
    const { log, events } = await tryOpen(disk, name, { recoveryPoint: base });
    assert.is(log?.leo, readBaseOffset(last, 0));
    // An offset begins with zeros, which show no trace of a write.
    const isSeen = last.subarray(0, bytes).some((byte) => byte !== 0);
    assert.equal(
      events.map((cut) => [cut.file, cut.position, cut.bytes, cut.fromOffset, cut.action]),
      isSeen ? [[path, end, bytes, log?.leo, 'cut']] : [],
    );
    assert.is(filesOn(disk, name).get(path)?.length, end);
  }
});

test('a log of Kafka that is continued has complete indexes', async () => {
  for (const name of names) {
    const disk = diskOfKafka(name);
    const { leo, logStart } = vectors.answers[name];
    const log = await open(disk, name, { isClean: true, logStart });
    // Newer than all of Kafka's records, so that the time index gets entries.
    const young = { epoch: log.lastEpoch, timestamp: 1_800_000_000_000, valueBytes: 300 };
    const appended = Array.from({ length: 8 }, (_, n) => batchAt(leo + 3 * n, young));
    for (const batch of appended) append(log, batch);
    await log.close();
    const clean = filesOn(disk, name);
    const again = await open(disk, name, { isClean: true, recoveryPoint: log.leo });
    assert.is(again.leo, leo + 24);
    assert.ok(readAll(again, leo).equals(bytesOf(appended)));
    assert.equal(again.offsetForTimestamp(young.timestamp, again.leo), {
      offset: leo,
      timestamp: young.timestamp,
    });
    await again.close();
    checkSame(filesOn(disk, name), clean);
    await (await open(disk, name, { logStart })).close();
    for (const [path, bytes] of filesOn(disk, name)) {
      // The time index has one more entry where the log was closed.
      if (path.endsWith(TIME_INDEX_SUFFIX))
        assert.equal(clean.get(path)?.subarray(-12), bytes.subarray(-12), path);
      else assert.ok(clean.get(path)?.equals(bytes), path);
    }
  }
});

test("Kafka's meta.properties can be read, and written again unchanged", () => {
  const properties = {
    clusterId: 'WqZ3kJm1RPyO5c7x2tVn8Q',
    nodeId: 2,
    directoryId: 'Xn6bUo0ZQdKcM4rT1hGs7w',
  };
  const bytes = fileOfKafka(META_PROPERTIES_FILE);
  assert.equal(decodeMetaProperties(META_PROPERTIES_FILE, bytes), properties);
  // Java writes properties in the order of their hashes, below a comment with the time.
  const lines = (text: Buffer): string[] =>
    text
      .toString('latin1')
      .split('\n')
      .filter((line) => line.includes('='))
      .sort();
  assert.equal(lines(encodeMetaProperties(properties)), lines(bytes));
});

test.run();
