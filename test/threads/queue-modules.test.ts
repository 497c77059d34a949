// Handlers in threads of their own: whatever they do, it costs one attempt.
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { until, withCluster } from './fixtures.ts';

/** Does with a job what its value says. */
const program = `
  export default async ({ value, attempt }) => {
    if (attempt === 1 && value === 'crash') process.exit(1);
    if (attempt === 1 && value === 'throw') throw new Error('thrown in a thread');
    if (attempt === 1 && value === 'reject nothing') return Promise.reject();
    if (attempt === 1 && value === 'uncaught') setTimeout(() => { throw new Error('uncaught'); });
    while (attempt === 1 && value === 'loop');
    await new Promise((resolve) => setTimeout(resolve, 10));
    return value + ' is done at attempt ' + attempt;
  };`;
const module = new URL(`data:text/javascript,${encodeURIComponent(program)}`);
const VALUES = ['good', 'crash', 'throw', 'uncaught', 'loop', 'reject nothing', 'also good'];

test('a crash or an endless loop in a module costs one attempt of its job, and nothing else', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const queue = cluster.queue<string>('q', { timeoutMs: 2_000, backoff: { baseMs: 1 } });
    const failed = new Set<string>();
    const results: unknown[] = [];
    const worker = queue.process(module, { concurrency: 3 });
    worker.on('failed', ({ job }) => failed.add(job?.value ?? ''));
    worker.on('completed', ({ result }) => results.push(result));
    await queue.sendBatch(VALUES.map((value) => ({ value })));
    await until('all are done', () => results.length === VALUES.length);
    assert.equal([...failed].sort(), ['crash', 'loop', 'reject nothing', 'throw', 'uncaught']);
    assert.equal(
      results.sort(),
      VALUES.map((value) => `${value} is done at attempt ${value.includes('good') ? 1 : 2}`).sort(),
    );
    await worker.close();
  }));

test('a module gives jobs up with an UnrecoverableError, and its errors keep their names', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const program = `
      class UnrecoverableError extends Error { name = 'UnrecoverableError'; }
      class NotThere extends Error { name = 'NotThere'; }
      export default ({ value }) => {
        if (value === 'hopeless') throw new UnrecoverableError('no such address');
        if (value === 'named') throw new NotThere('it is gone', { cause: () => 1 });
        throw { status: 503, retry() {} };
      };`;
    const queue = cluster.queue<string>('q', { backoff: { baseMs: 1 }, attempts: 2 });
    const worker = queue.process(new URL(`data:text/javascript,${encodeURIComponent(program)}`));
    worker.on('failed', () => undefined);
    await queue.sendBatch(['hopeless', 'named', 'object'].map((value) => ({ value })));
    await until('all are dead', async () => (await queue.stats()).dead === 3);
    const letters = await queue.deadLetters.list();
    const reasons = new Map(letters.map(({ value, attempts, reason }) => [value, [attempts, reason]]));
    assert.equal(reasons.get('hopeless'), [1, 'no such address']);
    assert.equal(reasons.get('named'), [2, 'NotThere: it is gone']);
    assert.match(String(reasons.get('object')), /status: 503/);
  }));

test('a job is done although the result of its module cannot be copied', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const queue = cluster.queue<number>('q');
    const module = 'data:text/javascript,export default () => ({ retry() {} })';
    const worker = queue.process(new URL(module));
    const events: unknown[] = [];
    worker.on('completed', ({ result }) => events.push(result));
    worker.on('warning', ({ code }) => events.push(code));
    await queue.sendBatch([{ value: 1 }, { value: 2 }]);
    await until('both are done', () => events.length === 3);
    assert.equal(events, ['INVALID_ARGUMENT', undefined, undefined]);
  }));

test('a module with a fault is named with the line', () =>
  withDirectory(async (directory) => {
    await withCluster({ brokers: 1 }, async (cluster) => {
      for (const fault of ['const x = ;', 'notDefined();']) {
        const path = join(directory, `${fault.length}.mjs`);
        await writeFile(path, `export default () => {};\n${fault}\n`);
        const worker = cluster.queue('q').process(pathToFileURL(path));
        const [{ code, message }] = await once(worker, 'warning');
        assert.is(code, 'INVALID_ARGUMENT');
        assert.ok(message.includes(`${path}:2)`), message);
      }
    });
  }));

test('without its module a worker takes no job, and says why', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const queue = cluster.queue<string>('q');
    await queue.send('a');
    const warnings: string[] = [];
    for (const name of ['./no-such-module.js', './fixtures.js']) {
      const worker = queue.process(new URL(name, import.meta.url));
      worker.on('warning', ({ code, message }) => warnings.push(`${code} ${message}`));
      await until('it has warned', () => warnings.length > 0);
      assert.match(warnings[0], /^INVALID_ARGUMENT/);
      assert.ok(warnings[0].includes(name.slice(2)));
      warnings.length = 0;
      await worker.close();
    }
    assert.is((await queue.stats()).waiting, 1);
  }));

test.run();
