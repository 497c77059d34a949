// Handlers in threads of their own: whatever one does, it costs at most an attempt of its job.
// time limit: 120 s
// real threads
import { execFile } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { openQueue, type TidemarkError } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import {
  countsOf,
  fieldsOf,
  moduleOf,
  NO_BACKOFF,
  quiesce,
  shareCluster,
  untilState,
} from './api-fixtures.ts';

const INDEX = new URL('../../src/index.js', import.meta.url);

const { open } = await shareCluster();

test('a worker whose module cannot be loaded takes no job, and says where the fault is', () =>
  withDirectory(async (directory) => {
    const queue = open();
    await queue.send('a', { id: 'a' });
    const sources = { missing: '', syntax: '\nconst x = ;', throws: '\nnotDefined();', empty: 'export {};' };
    for (const [name, source] of Object.entries(sources)) {
      const path = join(directory, `${name}.mjs`);
      if (name !== 'missing') writeFileSync(path, source);
      const worker = queue.process(pathToFileURL(path));
      const { code, message } = await new Promise<TidemarkError>((resolve) => worker.on('warning', resolve));
      assert.is(code, 'INVALID_ARGUMENT');
      assert.match(message, source.startsWith('\n') ? `${path}:2)` : path);
    }
    assert.equal(await countsOf(queue), { waiting: 1 });
    queue.process(moduleOf('export default () => {};'));
    await untilState(queue, 'a', 'completed');
  }));

test('a default export that was compiled to CommonJS is used as the handler', () =>
  withDirectory(async (directory) => {
    const [queue, path] = [open(), join(directory, 'handler.cjs')];
    writeFileSync(path, 'exports.__esModule = true; exports.default = (job) => job.value;');
    const worker = queue.process(pathToFileURL(path));
    await until('loading has ended', () => worker.state === 'running' || queue.warnings.length > 0);
    assert.equal(queue.warnings, []);
    assert.is(await queue.result(await queue.send('a')), 'a');
  }));

test('timers fire between jobs, and an uncaught error there is a warning that costs no attempt', async () => {
  const queue = open({ attempts: 1 });
  const channel = new BroadcastChannel('between jobs');
  try {
    queue.process(
      moduleOf(`export default () => {
        new BroadcastChannel('between jobs').onmessage = () => setTimeout(() => { throw new Error('late'); });
      };`),
    );
    await queue.result(await queue.send('a'));
    channel.postMessage('throw');
    await until('the timer has fired', () => queue.warnings.length > 0);
    await queue.result(await queue.send('b'));
    assert.equal(queue.warnings, ['HANDLER_FAILED']);
  } finally {
    channel.close();
  }
});

test('a job that is given back while its thread loads the module has not started, unlike a running one', () =>
  withDirectory(async (directory) => {
    const [queue, marker] = [open(), join(directory, 'running')];
    // Only the first thread finishes loading.
    const handler = moduleOf(`import { existsSync, writeFileSync } from 'node:fs';
      const marker = ${JSON.stringify(marker)};
      const hang = () => new Promise((resolve) => setTimeout(resolve, 60_000));
      if (existsSync(marker)) await hang();
      export default () => (writeFileSync(marker, ''), hang());`);
    const worker = queue.process(handler, { concurrency: 2 });
    await queue.send('old seen', { id: 'seen' });
    await until('the handler runs', () => existsSync(marker));
    await queue.send('old unseen', { id: 'unseen' });
    await until('the worker has both jobs', () => worker.running === 2);
    await worker.close({ timeoutMs: 0 });
    for (const id of ['seen', 'unseen']) await queue.send(`new ${id}`, { id, ifExists: 'replace' });
    const values: unknown[] = [];
    queue.process(({ value }) => void values.push(value));
    await queue.idle();
    assert.equal(values.sort(), ['new seen', 'new unseen', 'old seen']);
  }));

test('the time in which a new thread loads the module does not count for the timeout', async () => {
  const queue = open({ attempts: 1, timeoutMs: 1_500 });
  queue.process(
    moduleOf(`await new Promise((resolve) => setTimeout(resolve, 1_600));
      export default ({ value }) => value === 'exit' ? process.exit() : value;`),
  );
  await queue.send('exit');
  assert.is(await queue.result(await queue.send('next')), 'next');
});

test('a new thread that fails to load the module is replaced', () =>
  withDirectory(async (directory) => {
    const queue = open(NO_BACKOFF);
    queue.process(
      moduleOf(`import { existsSync, rmSync, writeFileSync } from 'node:fs';
      const marker = ${JSON.stringify(join(directory, 'down'))};
      if (existsSync(marker)) throw (rmSync(marker), new Error('the database is down'));
      export default ({ attempt }) => attempt > 1 || (writeFileSync(marker, ''), process.exit());`),
    );
    assert.is(await queue.result(await queue.send('a')), true);
  }));

test('a thread in a native call holds its slot and its key after a timeout, until it has ended', () =>
  withDirectory(async (directory) => {
    const [queue, marker] = [open({ attempts: 1, orderBy: 'key' }), join(directory, 'done')];
    const wait = `setInterval(() => fs.existsSync(${JSON.stringify(marker)}) && process.exit(), 10)`;
    const handler = moduleOf(`import { execFileSync } from 'node:child_process';
      export default ({ id }) =>
        id === 'b' || execFileSync(process.execPath, ['-e', ${JSON.stringify(wait)}], { timeout: 30_000 });`);
    const worker = queue.process(handler, { concurrency: 2 });
    await queue.send('a', { id: 'a', key: 'k', timeoutMs: 1_500 });
    await queue.send('b', { id: 'b', key: 'k' });
    await untilState(queue, 'a', 'failed');
    await quiesce(queue);
    const held = [await fieldsOf(queue, 'b', 'state'), worker.running];
    writeFileSync(marker, '');
    assert.equal([held, await queue.result('b')], [[['waiting'], 1], true]);
  }));

test("the late progress of a job is not stored for the thread's next job", async () => {
  const queue = open();
  queue.process(moduleOf('let last; export default (job) => { last?.progress("late"); last = job; };'));
  for (const id of ['a', 'b']) await queue.result(await queue.send(id, { id }));
  assert.equal(await fieldsOf(queue, 'b', 'progress'), [undefined]);
});

test('a field of a result that JSON empties in a thread causes a warning', async () => {
  const queue = open();
  queue.process(moduleOf('export default () => ({ tags: new Set([1]) });'));
  assert.equal(
    [await queue.result(await queue.send('a')), queue.warnings],
    [{ tags: {} }, ['INVALID_RECORD']],
  );
});

test("a handler's thread uses a directory, but never hosts it", () =>
  withDirectory(async (dataDir) => {
    const queue = open({ attempts: 1 });
    queue.process(
      moduleOf(`import { connect, openQueue } from '${INDEX}';
      const options = { dataDir: ${JSON.stringify(dataDir)}, hostTimeoutMs: 50 };
      const calls = {
        openQueue: () => openQueue('q', { ...options, http: { port: 0 } }),
        connect: () => connect({ ...options, host: true }),
        memory: () => openQueue('q', { durability: 'memory' }),
        send: async () => {
          const queue = await openQueue('q', { ...options, hostTimeoutMs: 10_000 });
          return queue.send('a', { id: 'a' }).then(() => queue);
        },
      };
      export default ({ value }) =>
        calls[value]().then((opened) => opened.close().then(() => 'opened'), ({ code }) => code);`),
    );
    const call = async (name: string) => queue.result(await queue.send(name));
    assert.equal(
      [await call('openQueue'), await call('connect'), await call('memory')],
      ['QUEUE_UNAVAILABLE', 'HOST_UNAVAILABLE', 'opened'],
    );
    const hosted = await openQueue('q', { dataDir });
    try {
      assert.equal([await call('send'), (await hosted.get('a'))?.state], ['opened', 'waiting']);
    } finally {
      await hosted.close();
    }
  }));

test('what a handler prints is complete although its worker closes at once', async () => {
  const handler = moduleOf(`export default () => {
    for (let n = 0; n < 3; n++) console.log(n), console.error(n);
    setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 500));
  };`);
  const program = `import { openQueue } from '${INDEX}';
    const queue = await openQueue('q', { durability: 'memory' });
    queue.process(new URL(${JSON.stringify(handler)}));
    await queue.result(await queue.send('a'));
    await queue.close();`;
  const args = ['--input-type=module', '-e', program];
  const printed = await promisify(execFile)(process.execPath, args, { timeout: 60_000 });
  assert.equal({ ...printed }, { stdout: '0\n1\n2\n', stderr: '0\n1\n2\n' });
});

test("a job's value reaches the thread as the Buffer or Uint8Array that it is", async () => {
  const cases = [
    [(bytes: Buffer) => bytes, 'aGk='],
    [(bytes: Buffer) => Uint8Array.from(bytes), '104,105'],
  ] as const;
  for (const [decode, text] of cases) {
    const queue = open<Uint8Array>({ value: { encode: (bytes) => bytes, decode } });
    queue.process(moduleOf("export default (job) => job.value.toString('base64');"));
    assert.is(await queue.result(await queue.send(Buffer.from('hi'))), text);
  }
});

test.run();
