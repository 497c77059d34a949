// After a clean end, a start resumes logs from `closed-logs-checkpoint` without opening their files: once,
// and only if the files are unchanged.
import {
  appendFileSync,
  closeSync,
  copyFileSync,
  cpSync,
  existsSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  utimesSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  type OpenResult,
  ReplicaLoader,
  segmentLogOf,
} from '../../../../src/engine/broker/storage/replica-loader.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import { CorruptSegmentError } from '../../../../src/engine/log/segments/segment.ts';
import { FileDisk } from '../../../../src/engine/platform/file-disk.ts';
import type { PartitionAssignment } from '../../../../src/engine/shared/control-messages.ts';
import { threadEnvironment } from '../../coordinator/environment-fixtures.ts';
import { withDirectory } from '../../data-directory/directory-fixtures.ts';
import { putCheckpoint } from '../../log/partition-fixtures.ts';
import { directoryOfT, withBrokers } from '../broker-fixtures.ts';

const TOPIC_ID = 'AAAAAAAAAAAAAAAAAAAAAA';
const CLOSED = 'closed-logs-checkpoint';
const RECORDS = 40;
/** Longer than a tick of the clock by which the system stamps files. */
const TICK_MS = 25;

function assignment(partition: number, isExisting: boolean): PartitionAssignment {
  const info = { id: partition, topic: 't', partition, replicas: [1], isr: [1], leader: 1 };
  const config = topicConfig({ 'segment.bytes': 16_384, 'retention.bytes': -1 });
  return { info: { ...info, epoch: isExisting ? 1 : 0 }, config, topicId: TOPIC_ID, isExisting };
}

const logDirOf = (path: string) => ({ path, isTemporary: false });

/** Runs a broker with three partitions, of which the first two get records, and closes it. */
async function runBroker(path: string, isExisting = false): Promise<void> {
  await withBrokers({ count: 1, durability: 'os', logDirOf: () => logDirOf(path) }, async (brokers) => {
    const broker = brokers.get(1);
    await broker.assign(
      [0, 1, 2].map((partition) => assignment(partition, isExisting)),
      new Map(),
    );
    for (let n = 0; n < RECORDS; n++) for (const partition of [0, 1]) brokers.append(partition, 1, 1_000);
    await brokers.settle();
    await broker.close();
  });
  assert.ok(existsSync(join(path, CLOSED)));
  await sleep(TICK_MS);
}

interface Start {
  readonly opening: ReplicaLoader;
  readonly found: OpenResult;
  /** Whether it opened files of the log. */
  readonly hasOpenedFiles: boolean;
}

async function open(path: string, partition = 0): Promise<Start> {
  const opening = new ReplicaLoader(
    { id: 1, durability: 'os', logDir: logDirOf(path) },
    threadEnvironment,
    () => {},
    undefined,
  );
  opening.expect(1);
  const found = await opening.open(assignment(partition, true));
  const hasOpenedFiles = opening.disk.size > 0;
  opening.disk.closeAll();
  return { opening, found, hasOpenedFiles };
}

const logFile = (path: string, partition = 0): string =>
  join(path, directoryOfT(partition), '00000000000000000000.log');

function flipByte(file: string, position: number): void {
  const descriptor = openSync(file, 'r+');
  writeSync(descriptor, Buffer.from([readFileSync(file)[position] ^ 1]), 0, 1, position);
  closeSync(descriptor);
}

test('after a clean end a log is resumed without opening its files', () =>
  withDirectory(async (path) => {
    await runBroker(path);
    for (const partition of [0, 1, 2]) {
      cpSync(join(path, CLOSED), join(path, 'kept-closed'));
      const { found, hasOpenedFiles } = await open(path, partition);
      const second = await open(path, partition);
      assert.equal([hasOpenedFiles, second.hasOpenedFiles], [false, partition < 2], `partition ${partition}`);
      assert.equal({ ...found.opened, firstUnusedOffset: 0 }, second.found.opened);
      assert.equal([found.opened.leo, found.opened.hwm], partition < 2 ? [RECORDS, RECORDS] : [0, 0]);
      renameSync(join(path, 'kept-closed'), join(path, CLOSED));
    }
  }));

test('the first start removes the mark of the clean end', () =>
  withDirectory(async (path) => {
    await runBroker(path);
    assert.ok(existsSync(join(path, CLOSED)));
    await open(path);
    assert.not.ok(existsSync(join(path, CLOSED)));
  }));

test('a checkpoint of an earlier end is ignored for logs that were written to since', () =>
  withDirectory(async (path) => {
    await runBroker(path);
    copyFileSync(join(path, CLOSED), join(path, 'earlier'));
    await runBroker(path, true);
    renameSync(join(path, 'earlier'), join(path, CLOSED));
    const { found, hasOpenedFiles } = await open(path);
    assert.equal([hasOpenedFiles, found.opened.leo], [true, 2 * RECORDS]);
  }));

test('a log is opened if the checkpoint was restored from a copy', () =>
  withDirectory(async (path) => {
    await runBroker(path);
    putCheckpoint(new FileDisk(path), '', { [directoryOfT()]: { end: 7 } });
    assert.ok((await open(path)).hasOpenedFiles);
  }));

test('a log is opened if the checkpoint is corrupt', () =>
  withDirectory(async (path) => {
    await runBroker(path);
    writeFileSync(join(path, 'logs-checkpoint'), 'x');
    const { found, hasOpenedFiles } = await open(path);
    assert.equal([hasOpenedFiles, found.opened.leo], [true, RECORDS]);
  }));

const touches: Readonly<Record<string, (path: string) => void>> = {
  'a byte of its segment was changed': (path) => flipByte(logFile(path), 300),
  'a byte was changed, and the time set back': (path) => {
    const { atime, mtime } = statSync(logFile(path));
    flipByte(logFile(path), 300);
    utimesSync(logFile(path), atime, mtime);
  },
  'bytes were added to its segment': (path) => appendFileSync(logFile(path), 'x'),
  'its segment was cut': (path) => truncateSync(logFile(path), 100),
  'its segment was replaced by a copy': (path) => {
    copyFileSync(logFile(path), join(path, 'copy'));
    renameSync(join(path, 'copy'), logFile(path));
  },
  'a file was added': (path) => writeFileSync(join(path, directoryOfT(), 'new'), ''),
  'an index was removed': (path) => rmSync(logFile(path).replace('.log', '.index')),
  'its epochs were rewritten': (path) =>
    writeFileSync(join(path, directoryOfT(), 'leader-epoch-checkpoint'), '0\n1\n7 3\n'),
  'its directory was replaced by another log': (path) => {
    renameSync(join(path, directoryOfT()), join(path, directoryOfT(9)));
    renameSync(join(path, directoryOfT(1)), join(path, directoryOfT()));
  },
  'all of it was copied': (path) => {
    cpSync(join(path, directoryOfT()), join(path, directoryOfT(9)), { recursive: true });
    rmSync(join(path, directoryOfT()), { recursive: true });
    renameSync(join(path, directoryOfT(9)), join(path, directoryOfT()));
  },
};

for (const [what, touch] of Object.entries(touches)) {
  test(`a log is opened if ${what}, and only that log`, () =>
    withDirectory(async (path) => {
      await runBroker(path);
      touch(path);
      const opening = new ReplicaLoader(
        { id: 1, durability: 'os', logDir: logDirOf(path) },
        threadEnvironment,
        () => {},
        undefined,
      );
      opening.expect(2);
      if (existsSync(join(path, directoryOfT(1)))) {
        await opening.open(assignment(1, true));
        assert.is(opening.disk.size, 0, 'this log is unchanged');
      }
      await opening.open(assignment(0, true));
      assert.ok(opening.disk.size > 0);
      opening.disk.closeAll();
    }));
}

test('a sole replica’s missing log keeps its end, and is reported as lost', () =>
  withDirectory(async (path) => {
    await runBroker(path);
    rmSync(join(path, directoryOfT()), { recursive: true });
    const { found } = await open(path);
    const { state, leo, events } = found.opened;
    assert.equal([state, leo, events.map(({ action }) => action)], ['online', RECORDS, ['lost']]);
  }));

test('a file that is removed after the start fails the first read, with its name', () =>
  withDirectory(async (path) => {
    await runBroker(path);
    const { found } = await open(path);
    rmSync(logFile(path));
    const log = found.replica === undefined ? undefined : segmentLogOf(found.replica);
    assert.throws(
      () => log?.read(0, 100, RECORDS),
      (error: Error) => error instanceof CorruptSegmentError && join(path, error.path) === logFile(path),
    );
  }));

test('after a resumed log was written to, the next clean end leaves a correct checkpoint', () =>
  withDirectory(async (path) => {
    await runBroker(path);
    for (let round = 2; round <= 4; round++) {
      await runBroker(path, true);
      cpSync(path, `${path}-copy`, { recursive: true });
      try {
        const copied = await open(`${path}-copy`);
        assert.equal([copied.hasOpenedFiles, copied.found.opened.leo], [true, round * RECORDS]);
      } finally {
        rmSync(`${path}-copy`, { recursive: true });
      }
    }
    const { found, hasOpenedFiles } = await open(path);
    assert.equal([hasOpenedFiles, found.opened.leo, found.opened.lastEpoch], [false, 4 * RECORDS, 1]);
  }));

test.run();
