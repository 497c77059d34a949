// real threads
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdtempSync, openSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { Module } from 'node:module';
import { tmpdir } from 'node:os';
import { join, sep } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { processEnvironment } from '../../../src/engine/coordinator/process-environment.ts';
import { Cluster } from '../../../src/index.ts';
import { isBrokerThread, until } from '../../threads/fixtures.ts';
import { testUnless, testWithPosix } from '../../tools/platform.ts';
import { assertRejected } from '../client/error-assertions.ts';
import { withDirectory } from '../data-directory/directory-fixtures.ts';

const memory = { buffer: new SharedArrayBuffer(4) };
const DATA = { id: 1, brokers: [{ id: 1, bell: 0 }], peers: [], memory } as never;

testWithPosix('mkfifo')(
  'the end of a terminated thread is reported although its disk has not responded',
  async () => {
    const directory = mkdtempSync(join(tmpdir(), 'tidemark-thread-'));
    const [script, pipe] = [join(directory, 'thread.cjs'), join(directory, 'pipe')];
    execFileSync('mkfifo', [pipe]);
    // Reading a pipe blocks a thread of the pool until its writer closes it. The pool takes work in order, so the
    // read has begun when the stat ends.
    writeFileSync(
      script,
      `const fs = require('node:fs');
    fs.read(fs.openSync(${JSON.stringify(pipe)}, 'r'), () => undefined);
    fs.stat('.', () => require('node:worker_threads').parentPort.postMessage({}));`,
    );
    const writer = openSync(pipe, 'r+');
    try {
      const thread = processEnvironment(pathToFileURL(script)).startThread(DATA);
      await once(thread, 'message');
      void thread.terminate();
      const [error] = await once(thread, 'error', { signal: AbortSignal.timeout(30_000) });
      assert.instance(error, Error);
    } finally {
      closeSync(writer);
      rmSync(directory, { recursive: true });
    }
  },
);

/** Calls `start`, and returns the threads that it has started. */
async function threadsOf(start: () => unknown): Promise<Worker[]> {
  const threads: Worker[] = [];
  const collect = (thread: Worker): unknown => isBrokerThread(thread) && threads.push(thread);
  process.on('worker', collect);
  await start();
  // Node.js reports a thread in the next tick.
  await new Promise((resolve) => process.nextTick(resolve));
  process.off('worker', collect);
  return threads;
}

test('a prepared thread is taken by its broker and reported online again, and an unused one ends', async () => {
  const echo = `import { parentPort } from 'node:worker_threads';
    parentPort.once('message', (data) => parentPort.postMessage({ id: data?.id }));`;
  const environment = processEnvironment(new URL(`data:text/javascript,${encodeURIComponent(echo)}`));
  let endUnused: (() => void) | undefined;
  const [unused, used] = await threadsOf(() => {
    endUnused = environment.prepareThreads?.([2, 1]);
  });
  await once(used, 'online');
  const thread = environment.startThread(DATA);
  assert.is(thread, used);
  const [, [message]] = await Promise.all([once(thread, 'online'), once(thread, 'message')]);
  assert.equal(message, { id: 1 });
  endUnused?.();
  assert.equal(await once(unused, 'exit'), [0]);
});

test('a prepared thread that has failed is replaced, so that its broker gets the error', async () => {
  const environment = processEnvironment(new URL('data:text/javascript,throw new RangeError()'));
  const [failed] = await threadsOf(() => environment.prepareThreads?.([1]));
  await once(failed, 'error');
  const [error] = await once(environment.startThread(DATA), 'error');
  assert.instance(error, RangeError);
});

test('the threads of a start that fails end without running a broker', () =>
  withDirectory(async (dataDir) => {
    await (await Cluster.start({ dataDir, brokers: 1 })).close();
    const threads = await threadsOf(() =>
      assertRejected(Cluster.start({ dataDir, brokers: 2 }), 'DATA_DIRECTORY_INVALID'),
    );
    assert.is(threads.length, 1);
    await until('the thread has ended', () => threads[0].threadId === -1);
  }));

testUnless('registerHooks' in Module ? undefined : 'this Node.js has no compile cache for brokers')(
  'brokers use the compile cache that the application has enabled',
  () =>
    withDirectory(async (cache) => {
      const program = `require('node:module').enableCompileCache(process.argv[1]);
        import(process.argv[2]).then(async ({ Cluster }) => (await Cluster.start()).close());`;
      const entry = new URL('../../../package/index.js', import.meta.url).href;
      execFileSync(process.execPath, ['-e', program, cache, entry], { timeout: 30_000 });
      // A thread adds the folder for its version of Node.js to that of its parent.
      const paths = readdirSync(cache, { recursive: true }) as string[];
      assert.ok(
        paths.some((path) => path.split(sep).length === 3),
        `${paths}`,
      );
    }),
);

test.run();
