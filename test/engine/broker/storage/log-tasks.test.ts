// real threads

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { LogTasks } from '../../../../src/engine/broker/storage/log-tasks.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import { MAX_INLINE_SCAN_BYTES } from '../../../../src/engine/common/limits.ts';
import { DiskError } from '../../../../src/engine/log/files/disk.ts';
import { NO_CHECKPOINT } from '../../../../src/engine/log/files/logs-checkpoint.ts';
import { OpenFiles } from '../../../../src/engine/log/files/open-files.ts';
import { newLog } from '../../../../src/engine/log/recovery/known-log.ts';
import { type OpenedLog, openLog } from '../../../../src/engine/log/recovery/open-log.ts';
import { systemClock } from '../../../../src/engine/platform/clock.ts';
import { FileDisk } from '../../../../src/engine/platform/file-disk.ts';
import { Background } from '../../../../src/engine/pool/background.ts';
import { BackgroundClient, type TaskMessage } from '../../../../src/engine/pool/background-client.ts';
import { TEST_DATE_MS } from '../../../tools/date.ts';
import { withDirectory } from '../../data-directory/directory-fixtures.ts';
import { append, batchAt, DIRECTORY, readAll } from '../../log/log-fixtures.ts';

const VALUE_BYTES = 512 << 10;
const config = topicConfig({ 'segment.bytes': 8 << 20, 'retention.bytes': -1, 'retention.ms': -1 });

/** A log that was not closed, with a torn end. */
function leaveLog(root: string, bytes: number): void {
  const disk = new FileDisk(root);
  const log = newLog(new OpenFiles(disk, 10), DIRECTORY, config);
  for (let written = 0; written < bytes; written += VALUE_BYTES)
    append(log, batchAt(log.leo, { records: 2, valueBytes: VALUE_BYTES / 2 }));
  log.flush();
  const name = disk
    .list(DIRECTORY)
    .filter((each) => each.endsWith('.log'))
    .at(-1);
  const file = disk.open(`${DIRECTORY}/${name}`);
  file.truncate(file.size - 100);
  file.close();
}

async function open(
  root: string,
  background: BackgroundClient | undefined,
  progress: (doneBytes: number, totalBytes: number) => void = () => {},
): Promise<OpenedLog> {
  const files = new OpenFiles(new FileDisk(root), 10);
  const tasks = new LogTasks(
    { files, peers: [], pool: background && { root, background }, clock: systemClock },
    { maxInlineBytes: MAX_INLINE_SCAN_BYTES, onProgress: progress },
  );
  const settings = { directory: DIRECTORY, config, checkpoint: NO_CHECKPOINT, shutdown: 'kill' } as const;
  return openLog(files, settings, tasks);
}

/** Connects a client to the pool within this thread. Every message is added to `asked`. */
function clientOf(background: Background, asked: TaskMessage[]): BackgroundClient {
  const tasks = new Map<number, AbortController>();
  const client = new BackgroundClient((message) => {
    asked.push(message);
    void background.serve(message, tasks, (reply) => client.handleReply(structuredClone(reply)));
  });
  return client;
}

async function withPool(run: (background: Background) => Promise<void>): Promise<void> {
  const background = new Background();
  try {
    await run(background);
  } finally {
    await background.close();
  }
}

function assertSame(one: OpenedLog, other: OpenedLog): void {
  assert.equal(one.events, other.events);
  assert.is(one.events.length, 1);
  assert.is(one.log?.leo, other.log?.leo);
  assert.equal(one.log && readAll(one.log), other.log && readAll(other.log));
}

test('a large log is scanned in the pool, with the same result as on this thread', () =>
  withDirectory((root) =>
    withPool(async (background) => {
      leaveLog(root, MAX_INLINE_SCAN_BYTES + (2 << 20));
      const asked: TaskMessage[] = [];
      const progress: [number, number][] = [];
      const there = await open(root, clientOf(background, asked), (...step) => progress.push(step));
      assert.is(asked.length, 6, 'a scan of each segment, and the repair of the last');
      assert.is(progress.length, 5);
      const total = progress[0][1];
      assert.ok(total > MAX_INLINE_SCAN_BYTES);
      assert.equal(progress.at(-1), [total, total]);
      const files = there.log?.sealed.map((segment) => [segment.maxTimestamp, segment.firstTimestamp]);
      const times = [0, 20, 60].map((at) => there.log?.offsetForTimestamp(TEST_DATE_MS + at, 1000));
      leaveTornAgain(root);
      const here = await open(root, undefined);
      assertSame(there, here);
      assert.equal(
        here.log?.sealed.map((segment) => [segment.maxTimestamp, segment.firstTimestamp]),
        files,
      );
      assert.equal(
        [0, 20, 60].map((at) => here.log?.offsetForTimestamp(TEST_DATE_MS + at, 1000)),
        times,
      );
    }),
  ));

/** The first opening has cut the torn end. This writes the same one again. */
function leaveTornAgain(root: string): void {
  const disk = new FileDisk(root);
  const name = disk
    .list(DIRECTORY)
    .filter((each) => each.endsWith('.log'))
    .at(-1);
  const file = disk.open(`${DIRECTORY}/${name}`);
  const { bytes } = batchAt(134, { records: 2, valueBytes: VALUE_BYTES / 2 });
  file.write(file.size, [bytes.subarray(0, bytes.length - 100)]);
  file.close();
}

test('a small log is scanned on the thread of its broker', () =>
  withDirectory((root) =>
    withPool(async (background) => {
      leaveLog(root, 3 << 20);
      const asked: TaskMessage[] = [];
      const opened = await open(root, clientOf(background, asked));
      assert.is(asked.length, 0);
      assert.is(opened.log?.leo, 10);
    }),
  ));

test('if the pool fails, a large log is scanned on the thread of its broker', () =>
  withDirectory(async (root) => {
    leaveLog(root, MAX_INLINE_SCAN_BYTES + (2 << 20));
    let rejected = 0;
    const client = new BackgroundClient(({ task }) => {
      rejected++;
      queueMicrotask(() => client.handleReply({ task, failure: { message: 'the thread has died' } }));
    });
    const opened = await open(root, client);
    assert.is(rejected, 6);
    assert.is(opened.log?.leo, 134);
  }));

test('a disk error in the pool fails the opening', () =>
  withDirectory(async (root) => {
    leaveLog(root, MAX_INLINE_SCAN_BYTES + (2 << 20));
    const client = new BackgroundClient(({ task }) => {
      const failure = { message: 'the device failed', code: 'EIO', path: 't-0/0.log' };
      queueMicrotask(() => client.handleReply({ task, failure }));
    });
    let caught: unknown;
    await open(root, client).catch((error: unknown) => {
      caught = error;
    });
    assert.ok(caught instanceof DiskError && caught.code === 'EIO');
  }));

test.run();
