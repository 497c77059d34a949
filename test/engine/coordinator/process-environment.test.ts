// real threads
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdtempSync, openSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { processEnvironment } from '../../../src/engine/coordinator/process-environment.ts';
import { testWithPosix } from '../../tools/platform.ts';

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
      const memory = { buffer: new SharedArrayBuffer(4) };
      const data = { id: 1, brokers: [{ id: 1, bell: 0 }], peers: [], memory };
      const thread = processEnvironment(pathToFileURL(script)).startThread(data as never);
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

test.run();
