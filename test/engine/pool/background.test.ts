// real threads
import { execFileSync } from 'node:child_process';
import { closeSync, mkdtempSync, openSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { open, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicConfig } from '../../../src/engine/common/config.ts';
import { swapIn } from '../../../src/engine/log/compaction/compaction-swap.ts';
import { DiskError } from '../../../src/engine/log/files/disk.ts';
import { LOG_SUFFIX, segmentFile } from '../../../src/engine/log/files/file-names.ts';
import { scanSegment } from '../../../src/engine/log/segments/segment-scan.ts';
import { systemClock, yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import { FileDisk } from '../../../src/engine/platform/file-disk.ts';
import { withTimeout } from '../../../src/engine/platform/timers.ts';
import { Background } from '../../../src/engine/pool/background.ts';
import {
  BackgroundClient,
  type BackgroundRequest,
  type CompactRequest,
  type ScrubRequest,
  type TaskReply,
} from '../../../src/engine/pool/background-client.ts';
import { testWithPosix } from '../../tools/platform.ts';
import { isSampled } from '../../tools/quick.ts';
import { withoutThreads } from '../../tools/thread-limit.ts';
import {
  batchOf,
  checkIndexes,
  DIRECTORY,
  INTERVAL_BYTES,
  recordsOf,
  taskOf,
  willing,
  writeSegments,
} from '../log/compaction/compaction-fixtures.ts';

const path = `${DIRECTORY}/${segmentFile(0, LOG_SUFFIX)}`;

interface Setup {
  readonly root: string;
  readonly disk: FileDisk;
  readonly background: Background;
}

/** A log with one segment of 4 MiB for few keys, and a pool. */
async function withLog(body: (setup: Setup) => Promise<void>): Promise<void> {
  const root = mkdtempSync(join(tmpdir(), 'tidemark-background-'));
  const background = new Background();
  try {
    const disk = new FileDisk(root);
    const batches = Array.from({ length: 64 }, (_, index) =>
      batchOf(index, [{ key: `key ${index % 5}`, value: 'v'.repeat(64 << 10) }]),
    );
    writeSegments(disk, [batches.slice(0, 40), batches.slice(40)]);
    await body({ root, disk, background });
  } finally {
    await background.close();
    rmSync(root, { recursive: true, force: true });
  }
}

function compaction({ root, disk }: Setup, bytesPerSecond = 1 << 30): CompactRequest {
  return { kind: 'compact', root, task: taskOf(disk, { segmentBytes: 8 << 20 }), bytesPerSecond };
}

function scrubbing({ root, disk }: Setup, bytesPerSecond: number): ScrubRequest {
  const [{ bytes, nextOffset }] = taskOf(disk).segments;
  const task = {
    directory: DIRECTORY,
    config: topicConfig({}),
    bounds: { baseOffset: 0, endOffset: nextOffset },
    logStart: 0,
    mayLackWrites: false,
    mayHaveHoles: true,
    mayResize: false,
  };
  return { kind: 'scrub', root, peers: [], task, bytes, bytesPerSecond };
}

test('a compaction in the pool writes segments that the owner can swap in', () =>
  withLog(async (setup) => {
    const { groups, cleanedTo, recordsDropped } = await setup.background.run(compaction(setup));
    assert.equal([cleanedTo, recordsDropped, groups.length], [64, 59, 1]);
    assert.is(recordsOf(setup.disk).length, 64);
    assert.is(await swapIn(setup.disk, DIRECTORY, groups, willing()), true);
    assert.equal(
      recordsOf(setup.disk).map(({ offset }) => offset),
      [59, 60, 61, 62, 63],
    );
    checkIndexes(setup.disk);
  }));

test('a scan in the pool has the same result as one in this thread', () =>
  withLog(async ({ root, disk, background }) => {
    const options = { baseOffset: 0, intervalBytes: INTERVAL_BYTES, endOffset: undefined };
    const there = await background.run({ kind: 'scan', root, path, options });
    const file = disk.open(path);
    const here = scanSegment(file, options);
    file.close();
    assert.equal(
      { ...there, offsets: [...there.offsets], times: [...there.times] },
      { ...here, offsets: [...here.offsets], times: [...here.times] },
    );
  }));

testWithPosix('mkfifo')('a thread starts and runs a task while all threads of libuv are blocked', () =>
  withLog(async (setup) => {
    const fifo = join(setup.root, 'fifo');
    execFileSync('mkfifo', [fifo]);
    // Opening a FIFO for reading blocks until it has a writer.
    const readers = Array.from({ length: Number(process.env.UV_THREADPOOL_SIZE ?? 4) }, () =>
      open(fifo, 'r'),
    );
    let isBlocked = true;
    const probe = stat(fifo).then(() => (isBlocked = false));
    try {
      const scrub = setup.background.run(scrubbing(setup, 1 << 30));
      assert.is(await withTimeout(systemClock, scrub, 20_000, () => new Error('The task waits.')), false);
      assert.ok(isBlocked);
    } finally {
      const writer = openSync(fifo, 'r+');
      for (const reader of await Promise.all(readers)) await reader.close();
      closeSync(writer);
      await probe;
    }
  }),
);

// This measures a duration, so CI leaves it out. A scrub counts whole MiB, and skips sleeps of under 10 ms.
if (!isSampled)
  test('a scrub keeps to its rate', () =>
    withLog(async (setup) => {
      // Start the pool's thread first, so that only the scrub is timed.
      await setup.background.run(scrubbing(setup, 1 << 30));
      const request = scrubbing(setup, 10 << 20);
      const startMs = performance.now();
      assert.is(await setup.background.run(request), false);
      const tookMs = performance.now() - startMs;
      assert.ok(tookMs > 100 * (request.bytes >> 20) - 11, `${tookMs} ms`);
    }));

test('a scrub in the pool finds a flipped bit', () =>
  withLog(async (setup) => {
    const request = scrubbing(setup, 1 << 30);
    const file = setup.disk.open(path);
    file.write(100_000, [Buffer.from('X')]);
    file.close();
    assert.is(await setup.background.run(request), true);
  }));

test('a disk error in the pool keeps its code and path', () =>
  withLog(async (setup) => {
    const request = compaction(setup);
    setup.disk.remove(path);
    let caught: unknown;
    await setup.background.run(request).catch((error: unknown) => {
      caught = error;
    });
    assert.ok(caught instanceof DiskError);
    assert.is(caught.code, 'ENOENT');
    assert.ok(caught.path.endsWith(join(path)), caught.path);
    assert.equal(
      readdirSync(join(setup.root, DIRECTORY)).filter((name) => name.endsWith('.cleaned')),
      [],
    );
  }));

async function rejection(promise: Promise<unknown>): Promise<Error & { code?: string }> {
  return promise.then(
    () => assert.unreachable('it should have been rejected') as never,
    (error) => error,
  );
}

/** Tasks start in order, so the earlier ones are under way once a quick one has ended. */
async function untilUnderWay(setup: Parameters<typeof scrubbing>[0]): Promise<void> {
  await setup.background.run(scrubbing(setup, 1 << 30));
}

test('an aborted task rejects, and the pool goes on with the next', () =>
  withLog(async (setup) => {
    const abort = new AbortController();
    const slow = rejection(setup.background.run(scrubbing(setup, 1 << 10), { signal: abort.signal }));
    await untilUnderWay(setup);
    const waiting = rejection(setup.background.run(scrubbing(setup, 1 << 10), { signal: abort.signal }));
    abort.abort();
    assert.is((await slow).name, 'AbortError');
    assert.is((await waiting).name, 'AbortError');
    const late = setup.background.run(scrubbing(setup, 1 << 10), { signal: abort.signal });
    assert.is((await rejection(late)).name, 'AbortError');
    assert.is(await setup.background.run(scrubbing(setup, 1 << 30)), false);
  }));

test('closing the pool rejects all tasks', () =>
  withLog(async (setup) => {
    const request = scrubbing(setup, 1 << 10);
    const tasks = [setup.background.run(request)];
    await untilUnderWay(setup);
    for (let count = 0; count < 8; count++) tasks.push(setup.background.run(request));
    const rejections = tasks.map(rejection);
    await yieldToEventLoop();
    await setup.background.close();
    for (const { code } of await Promise.all(rejections)) assert.is(code, 'CLOSED');
    assert.is((await rejection(setup.background.run(request))).code, 'CLOSED');
  }));

test('if threads die or cannot start, all tasks are rejected, and the next ones get new threads', async () => {
  const root = mkdtempSync(join(tmpdir(), 'tidemark-background-'));
  writeFileSync(join(root, 'dying.mjs'), 'export function run() { process.exit(7); }');
  try {
    for (const [file, cause] of [
      ['dying.mjs', /code: 7/],
      // Piscina then tries import(), which a thread of the pool does not have.
      ['missing.mjs', /dynamic import/],
    ] as const) {
      const background = new Background(pathToFileURL(join(root, file)));
      for (let round = 0; round < 2; round++) {
        const tasks = [1, 2, 3].map(() => rejection(background.run(missing(root))));
        for (const { message } of await Promise.all(tasks)) assert.match(message, cause);
      }
      await background.close();
    }
  } finally {
    rmSync(root, { recursive: true, force: true });
  }
});

test('at the limit on threads, tasks are rejected, and later tasks run', () =>
  withLog(async (setup) => {
    const run = () => setup.background.run(scrubbing(setup, 1 << 30));
    const errors = await withoutThreads(() => Promise.all([run(), run()].map(rejection)));
    assert.is(await run(), false);
    for (const { message } of errors) assert.match(message, 'ulimit -u');
  }));

test('a broker thread can run tasks in the pool', () =>
  withLog(async (setup) => {
    const aborts = new Map<number, AbortController>();
    const client: BackgroundClient = new BackgroundClient((message) => {
      void setup.background.serve(structuredClone(message), aborts, (reply: TaskReply) =>
        client.handleReply(structuredClone(reply)),
      );
    });
    const abort = new AbortController();
    const aborted = rejection(client.run(scrubbing(setup, 1 << 10), { signal: abort.signal }));
    await untilUnderWay(setup);
    abort.abort();
    const result = client.run(compaction(setup));
    assert.is((await aborted).name, 'AbortError');
    assert.is((await result).recordsDropped, 59);
    const failed = await rejection(client.run(missing(setup.root)));
    assert.ok(failed instanceof DiskError);
    assert.is(aborts.size, 0);
  }));

function missing(root: string): BackgroundRequest {
  const options = { baseOffset: 0, endOffset: 1, intervalBytes: INTERVAL_BYTES };
  return { kind: 'scan', root, path: 'topic-9/x.log', options };
}

test('a check without a limit blocks no other task', async () => {
  const root = mkdtempSync(join(tmpdir(), 'tidemark-background-'));
  const worker = join(root, 'worker.mjs');
  writeFileSync(
    worker,
    `export function run({ request: { batch, limitBytes } }) {
      return { result: limitBytes ?? Atomics.wait(new Int32Array(batch.buffer), 0, 0, 20_000) };
    }`,
  );
  const background = new Background(pathToFileURL(worker));
  const gate = new Int32Array(new SharedArrayBuffer(4));
  const replied: number[] = [];
  const check = (task: number, limitBytes?: number): Promise<void> => {
    const request = { kind: 'check', batch: new Uint8Array(gate.buffer), limitBytes } as const;
    return background.serve({ task, request }, new Map(), () => replied.push(task));
  };
  try {
    const blocked = check(1);
    await check(2, 100);
    Atomics.store(gate, 0, 1);
    Atomics.notify(gate, 0);
    await blocked;
    assert.equal(replied, [2, 1]);
  } finally {
    await background.close();
    rmSync(root, { recursive: true });
  }
});

test.run();
