// Files beside the segments say again what the segments say. So whatever has become of them, all records can be read.
// only in test:all: it takes seconds of CPU time
import { readdirSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import { ReplicaLoader } from '../../../../src/engine/broker/storage/replica-loader.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import {
  BatchAttribute,
  CRC_FROM,
  writeAttributes,
  writeCrc,
  writeProducer,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { encodeMarker } from '../../../../src/engine/log/batch/transaction-marker.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { FakeClock, threadEnvironment } from '../../coordinator/environment-fixtures.ts';
import { withDirectory } from '../../data-directory/directory-fixtures.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';
import { readAll } from '../../log/log-fixtures.ts';
import { put } from '../../log/partition-fixtures.ts';
import { type Brokers, withBrokers } from '../broker-fixtures.ts';

const SEGMENT_BYTES = 16_384;
const assignment = {
  info: { id: 0, topic: 't', partition: 0, replicas: [1], isr: [1], leader: 1, epoch: 0 },
  topicId: 'AAAAAAAAAAAAAAAAAAAAAA',
  config: topicConfig({ 'segment.bytes': SEGMENT_BYTES, 'retention.bytes': -1, 'index.interval.bytes': 256 }),
  isExisting: false,
};
const EPOCHS = 4;
const MAX_FLIPS = 14;

/** Appends batches of an idempotent producer, with transactions, in the next leader epoch. */
async function write(brokers: Brokers, epoch: number): Promise<void> {
  brokers.get(1).lead([{ info: { ...assignment.info, epoch }, followers: [] }]);
  for (let n = 0; n < 12; n++) {
    brokers.append(0, 3, 1_000, (batch) => {
      writeProducer(batch, 0, 7, 0, 36 * epoch + 3 * n);
      if (n > 5) writeAttributes(batch, 0, BatchAttribute.TRANSACTIONAL);
      writeCrc(batch, 0, crc32c(batch.subarray(CRC_FROM)));
    });
  }
  const end = { isCommit: false, coordinatorEpoch: 0 };
  const marker = encodeMarker(7, 0, end, brokers.get(1).clock.wallClock());
  brokers.get(1).appendOwn(brokers.replica(1, 0), marker, () => undefined);
  await brokers.settle();
}

/** What may have become of a file. `older` are its contents some time ago. */
function fatesOf(bytes: Buffer, older: Buffer | undefined): Map<string, Buffer | undefined> {
  const fates = new Map<string, Buffer | undefined>([
    ['is missing', undefined],
    ['is outdated', older],
    ['is empty', Buffer.alloc(0)],
    ['is cut', bytes.subarray(0, bytes.length / 2)],
    ['has other bytes', Buffer.alloc(bytes.length, 'o9')],
  ]);
  const bits = bytes.length * 8;
  // An odd step, so that each bit of a byte is flipped in some.
  for (let bit = 0; bit < bits; bit += Math.ceil(bits / MAX_FLIPS) | 1) {
    const flipped = Buffer.from(bytes);
    flipped[bit >> 3] ^= 1 << (bit & 7);
    fates.set(`has bit ${bit} flipped`, flipped);
  }
  return fates;
}

function filesIn(path: string): Map<string, Buffer> {
  const entries = readdirSync(path, { recursive: true, withFileTypes: true }).filter((each) => each.isFile());
  const paths = entries.map(({ parentPath, name }) => join(parentPath, name));
  return new Map(paths.map((each) => [relative(path, each).replaceAll('\\', '/'), readFileSync(each)]));
}

/** Opens the log from these files. Returns why it cannot be read, or its records. */
async function open(files: ReadonlyMap<string, Buffer>): Promise<string | Buffer> {
  const disk = new FaultyDisk();
  for (const [path, bytes] of files) {
    if (path.includes('/')) disk.makeDirectory(path.slice(0, path.lastIndexOf('/')));
    put(disk, path, bytes);
  }
  const logDir = { path: '/none', isTemporary: false };
  const environment = { ...threadEnvironment, openDisk: () => disk };
  const opening = new ReplicaLoader({ id: 1, durability: 'os', logDir }, environment, () => {}, undefined);
  opening.expect(1);
  const info = { ...assignment.info, epoch: EPOCHS };
  const { opened, replica } = await opening.open({ ...assignment, info, isExisting: true });
  return replica === undefined ? String(opened.error) : readAll(replica.log as SegmentLog);
}

test('no file beside the segments keeps a record from being read, whatever has become of it', () =>
  withDirectory(async (path) => {
    const clock = new FakeClock();
    const logDirOf = () => ({ path, isTemporary: false });
    let older = new Map<string, Buffer>();
    let killed = new Map<string, Buffer>();
    let written = Buffer.alloc(0) as Buffer;
    await withBrokers({ count: 1, durability: 'os', logDirOf, clock }, async (brokers) => {
      const broker = brokers.get(1);
      await broker.assign([assignment], new Map());
      for (let epoch = 1; epoch <= EPOCHS; epoch++) {
        await write(brokers, epoch);
        await brokers.keepHouse();
        if (epoch === 2) older = filesIn(path);
        if (epoch === 3) assert.is((await broker.deleteRecords(0, 50, 5_000)).error, 'NONE');
      }
      written = readAll(brokers.replica(1, 0).log as SegmentLog);
      killed = filesIn(path);
      await broker.close();
    });
    const wrong: string[] = [];
    for (const [state, files] of Object.entries({ killed, closed: filesIn(path) })) {
      const seen = new Set<string>();
      for (const [file, bytes] of files) {
        // Of the files with the same suffix, the first is enough.
        const suffix = file.slice(file.lastIndexOf('.'));
        if (suffix === '.log' || (file.includes('/0') && seen.has(suffix))) continue;
        seen.add(suffix);
        for (const [fate, contents] of fatesOf(bytes, older.get(file))) {
          const changed = new Map(files);
          if (contents === undefined) changed.delete(file);
          else changed.set(file, contents);
          const found = await open(changed).catch(String);
          if (typeof found !== 'string' && found.equals(written)) continue;
          wrong.push(`${state}, ${file} ${fate}: ${typeof found === 'string' ? found : found.length}`);
        }
      }
    }
    assert.equal(wrong, []);
  }));

test.run();
