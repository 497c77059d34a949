// Handlers in threads of their own: whatever one does, it costs at most an attempt of its job.
// time limit: 120 s
// only in test:all: it starts many threads
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { TidemarkError } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { countsOf, fieldsOf, HOUR, NO_BACKOFF, named, shareCluster, untilState } from './api-fixtures.ts';

const { open } = await shareCluster();

const moduleOf = (source: string): URL => new URL(`data:text/javascript,${encodeURIComponent(source)}`);

test('an exit, an uncaught exception or a throw costs one attempt of its own job', async () => {
  const queue = open(NO_BACKOFF);
  const module = moduleOf(`export default async ({ value, attempt }) => {
    if (attempt === 1 && value.startsWith('exit')) process.exit(Number(value.slice(5)));
    if (attempt === 1 && value === 'throw') throw undefined;
    if (attempt === 1 && value === 'uncaught') await new Promise(() => setTimeout(() => { throw new Error(); }));
    return attempt;
  };`);
  const ids = await queue.sendBatch(named('good', 'exit 0', 'exit 1', 'throw', 'uncaught', 'also good'));
  queue.process(module, { concurrency: 2 });
  assert.equal(await Promise.all(ids.map((id) => queue.result(id))), [1, 2, 2, 2, 2, 1]);
});

test('a timeout, a cancellation and a shutdown end a thread that is in an endless loop', async () => {
  const queue = open({ attempts: 1 });
  const module = moduleOf(
    `export default (job) => { job.progress('looping'); while (job.value === 'loop'); };`,
  );
  const worker = queue.process(module);
  const loop = async (): Promise<string> => {
    const id = await queue.send('loop');
    await until('it loops', async () => (await queue.get(id))?.progress === 'looping');
    return id;
  };
  await queue.result(await queue.send('returns'));
  const timedOut = await queue.send('loop', { timeoutMs: 50 });
  await queue.cancel(await loop());
  assert.equal(await fieldsOf(queue, timedOut, 'errors'), [['JOB_TIMED_OUT']]);
  const interrupted = await loop();
  await worker.close({ timeoutMs: 0 });
  assert.equal(await fieldsOf(queue, interrupted, 'state', 'attempts'), ['waiting', 0]);
});

test("a job's fields, progress, postponing and errors cross the boundary of a thread, which is reused", async () => {
  const queue = open<string, { job: object; calls: number }>({ attempts: 2, ...NO_BACKOFF });
  const progress: unknown[] = [];
  queue.on('progress', (event) => progress.push(event.progress));
  queue.process(
    moduleOf(`let calls = 0;
    export default (job) => {
      calls++;
      if (job.id === 'postponed') return job.postpone(${HOUR});
      if (job.id === 'retry after') throw Object.assign(new Error(), { retryAfterMs: ${HOUR} });
      if (job.id === 'hopeless') throw Object.assign(new Error('outer', { cause: 'inner' }), { name: 'UnrecoverableError' });
      if (job.id === 'bigint') return 1n;
      job.progress({ percent: 100 });
      return { job, calls };
    };`),
  );
  await queue.sendBatch(named('postponed', 'retry after', 'hopeless', 'bigint'));
  await queue.send('value', { id: 'id', name: 'name', key: 'key', priority: -1 });
  const result = await queue.result('id');
  const sentAt = (await queue.get('id'))?.times.sent;
  const job = {
    id: 'id',
    name: 'name',
    key: 'key',
    value: 'value',
    priority: -1,
    attempt: 1,
    maxAttempts: 2,
    sentAt,
  };
  await until('the progress has arrived', () => progress.length > 0);
  assert.equal([result, progress], [{ job, calls: 5 }, [{ percent: 100 }]]);
  assert.equal(await fieldsOf(queue, 'postponed', 'state', 'attempts'), ['delayed', 0]);
  assert.equal(await fieldsOf(queue, 'retry after', 'state', 'attempts'), ['delayed', 1]);
  assert.equal(await fieldsOf(queue, 'bigint', 'state', 'errors'), ['failed', ['INVALID_RECORD']]);
  await assertRejected(queue.result('hopeless'), 'JOB_FAILED');
  const [error, ...others] = (await queue.get('hopeless'))?.errors ?? [];
  assert.equal([error.message, error.cause?.message, others], ['outer', 'inner', []]);
  assert.match(error.stack ?? '', 'data:text/javascript');
});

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

test.run();
