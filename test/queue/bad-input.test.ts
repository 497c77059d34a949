// Each kind of bad input has a defined result and a clear error, and affects no other job.
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { inspect } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { z } from 'zod';
import {
  MAX_JOB_ERROR_BYTES,
  MAX_JOB_PROGRESS_BYTES,
  MAX_JOB_RESULT_BYTES,
  MAX_JOB_VALUE_BYTES,
} from '../../src/engine/common/limits.ts';
import { EPOCHS_FILE } from '../../src/engine/log/files/file-names.ts';
import { Cluster, openQueue, text } from '../../src/index.ts';
import { assertRejected, rejection } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { until, valuesOf } from '../threads/fixtures.ts';
import { oneIfQuick } from '../tools/quick.ts';
import { countsOf, fieldsOf, HeldJobs, HOUR, NO_BACKOFF, named, shareCluster } from './api-fixtures.ts';

const { cluster, open } = await shareCluster({ durability: 'os' });

const circular: Record<string, unknown> = {};
circular.self = circular;

test('a value that cannot be serialised or is too large is rejected, together with its batch', async () => {
  const queue = open<unknown>();
  const neighbour = queue.send('good');
  for (const value of [circular, 1n, undefined, () => 1, Symbol('s')])
    await assertRejected(queue.send(value), 'INVALID_RECORD');
  // The size is counted in bytes.
  await assertRejected(queue.send('é'.repeat(MAX_JOB_VALUE_BYTES / 2)), 'MESSAGE_TOO_LARGE');
  await assertRejected(queue.sendBatch([{ value: 1 }, { value: circular }]), 'INVALID_RECORD');
  await assertRejected(queue.schedule('s', { everyMs: HOUR }, circular), 'INVALID_RECORD');
  await neighbour;
  assert.equal([await countsOf(queue), await queue.schedules()], [{ waiting: 1 }, []]);
});

test('the largest value, progress and result fit into one job, and falsy ones keep their types', async () => {
  const queue = open<unknown>();
  const filled = (bytes: number): string => '.'.repeat(bytes - '""'.length);
  queue.process(async (job) => {
    await job.progress(job.value && filled(MAX_JOB_PROGRESS_BYTES));
    return job.value && filled(MAX_JOB_RESULT_BYTES);
  });
  for (const value of [0, false, null, '']) {
    const id = await queue.send(value);
    assert.is(await queue.result(id), value);
    assert.equal(await fieldsOf(queue, id, 'value', 'progress'), [value, value]);
  }
  const id = await queue.send(filled(MAX_JOB_VALUE_BYTES));
  assert.ok((await queue.result(id)) === filled(MAX_JOB_RESULT_BYTES));
  assert.is((await queue.list()).length, 5);
});

test('a result that cannot be stored fails its job without a retry, and such progress throws', async () => {
  const queue = open({ attempts: 2, ...NO_BACKOFF });
  const results: Record<string, unknown> = { circular, large: '.'.repeat(MAX_JOB_RESULT_BYTES), good: 1 };
  await queue.sendBatch(named('circular', 'large', 'progress', 'good'));
  queue.process((job) => results[job.id] ?? job.progress(circular), { concurrency: 4 });
  assert.is(await queue.result('good'), 1);
  await queue.idle();
  assert.equal(await fieldsOf(queue, 'circular', 'state', 'errors'), ['failed', ['INVALID_RECORD']]);
  assert.equal(await fieldsOf(queue, 'large', 'state', 'errors'), ['failed', ['MESSAGE_TOO_LARGE']]);
  assert.equal(await fieldsOf(queue, 'progress', 'errors'), [['INVALID_RECORD', 'INVALID_RECORD']]);
});

test('a value that the worker cannot decode fails its job at once, and does not hide others from a list', async () => {
  const queue = open();
  await open({ value: text }, queue.name).send('not JSON', { id: 'bad' });
  await queue.send('good', { id: 'good' });
  queue.processBatch((jobs) => jobs.map(({ value }) => value));
  assert.is(await queue.result('good'), 'good');
  assert.equal(await fieldsOf(queue, 'bad', 'state', 'errors'), ['failed', ['INVALID_RECORD']]);
  assert.equal(
    (await queue.list()).map(({ value }) => value),
    [undefined, 'good'],
  );
});

test('a value that the schema refuses is rejected with its issues, and the output of another is stored', async () => {
  const mail = z.object({ to: z.string(), copies: z.number().default(1) });
  for (const schema of [mail, mail.refine(async () => true)]) {
    const queue = open<unknown>({ schema });
    const { cause } = await assertRejected(queue.send({ to: 7 }), 'INVALID_RECORD', /to: /);
    assert.equal((cause as z.core.$ZodIssue[])[0].path, ['to']);
    await assertRejected(queue.sendBatch([{ value: { to: 'ada' } }, { value: {} }]), 'INVALID_RECORD');
    await assertRejected(queue.schedule('s', { everyMs: HOUR }, {}), 'INVALID_RECORD');
    await queue.send({ to: 'grace' });
    assert.equal(
      (await queue.list()).map(({ value }) => value),
      [{ to: 'grace', copies: 1 }],
    );
  }
});

test('an invalid schedule is rejected, and the one with its name stays', async () => {
  const queue = open();
  await queue.schedule('s', { everyMs: HOUR }, 'good');
  const rules = [
    ...['every day', '61 * * * *', '0 0 30 2 *', '', 5].map((cron) => ({ cron })),
    ...[0, -1, 1.5, '1h'].map((everyMs) => ({ everyMs })),
    { cron: '0 3 * * *', timeZone: 'Mars/Olympus' },
    { cron: '0 3 * * *', everyMs: HOUR },
    { pattern: '0 3 * * *' },
    {},
    '0 3 * * *',
    undefined,
  ];
  for (const rule of rules)
    await assertRejected(queue.schedule('s', rule as never, 'bad'), 'INVALID_ARGUMENT');
  assert.equal(
    (await queue.schedules()).map(({ everyMs, value }) => [everyMs, value]),
    [[HOUR, 'good']],
  );
});

test('unknown options, and values outside their range, are rejected', async () => {
  const queue = open();
  const sendOptions = [
    ...[{ priorty: 1 }, { priority: 0.5 }, { delayMs: -1 }, { delayMs: Number.NaN }, { attempts: 0 }],
    ...[{ id: 7 }, { id: '' }, { key: 'k'.repeat(257) }, { name: '\ud800' }, { ifExists: 'replace' }],
    ...[{ backoff: 5 }, { backoff: { baseMs: 9, maxMs: 1 } }, { timeoutMs: 0 }, null, 5],
  ];
  for (const options of sendOptions)
    await assertRejected(queue.send('a', options as never), 'INVALID_ARGUMENT');
  const queueOptions = [
    ...[{ limits: {} }, { limit: { running: 0 } }, { limit: { rate: { jobs: 1 } } }, { limit: 5 }],
    ...[
      { keep: { done: {} } },
      { keep: { completed: 5 } },
      { orderBy: 'id' },
      { schema: {} },
      { leaseMs: 1 },
    ],
  ];
  for (const options of queueOptions) {
    assert.throws(() => open(options as never), rejection('INVALID_ARGUMENT'));
    await assertRejected(queue.configure(options as never), 'INVALID_ARGUMENT');
  }
  for (const options of [{ concurrency: 0 }, { concurrency: Number.NaN }, { size: 5 }, { name: '' }])
    assert.throws(() => queue.process(() => undefined, options), rejection('INVALID_ARGUMENT'));
  assert.throws(() => queue.process('./handler.js' as never), rejection('INVALID_ARGUMENT'));
  assert.throws(() => open({}, 'no spaces'), rejection('INVALID_TOPIC_EXCEPTION'));
  const calls = [
    () => queue.get(7 as never),
    () => queue.cancel(undefined as never),
    () => queue.remove(['a'] as never),
    () => queue.remove({ status: 'failed' } as never),
    () => queue.list({ state: 'active' as never }),
    () => queue.list({ limit: 0 }),
    () => queue.list({ after: { cursor: 'not a cursor' } }),
    () => queue.reschedule('a', {}),
    () => queue.result('a', { signal: 5_000 as never }),
    () => queue.sendBatch(['a'] as never),
  ];
  for (const call of calls) await assertRejected(call(), 'INVALID_ARGUMENT');
  assert.equal(await countsOf(queue), {});
});

test('a removed option or call, or an option of BullMQ, is rejected with the name of its replacement', async () => {
  const queue = open();
  const options = { dedupeId: /Use id/, dedupeMs: /Use uniqueForMs/, jobId: /Use id/, delay: /Use delayMs/ };
  for (const [option, hint] of Object.entries(options))
    await assertRejected(queue.send('a', { [option]: 1 }), 'INVALID_ARGUMENT', hint);
  const rateLimit = { rateLimit: { jobs: 1 } } as never;
  assert.throws(
    () => queue.process(() => undefined, rateLimit),
    rejection('INVALID_ARGUMENT', /option limit/),
  );
  await assertRejected(openQueue('q', { connection: {} } as never), 'INVALID_ARGUMENT', /dataDir/);
  await assertRejected(queue.list({ state: 'dead' as never }), 'INVALID_ARGUMENT', /'failed'/);
  const old = queue as unknown as Record<string, { (): void; list(): void }>;
  const calls = { find: /get/, peek: /list/, purge: /remove/, receive: /process/, request: /result/ };
  for (const [call, hint] of Object.entries(calls))
    assert.throws(() => old[call](), rejection('UNSUPPORTED', hint));
  assert.throws(() => old.deadLetters.list(), rejection('UNSUPPORTED', /state: 'failed'/));
});

test('cancel of a finished job, and other calls that its state does not allow, change nothing', async () => {
  const queue = open({ attempts: 1 });
  const held = new HeldJobs();
  await queue.sendBatch(named('completed', 'failed', 'running', 'cancelled'));
  assert.equal([await queue.cancel('cancelled'), await queue.cancel('cancelled')], [true, false]);
  queue.process((job) =>
    job.id === 'failed' ? Promise.reject(new Error()) : job.id === 'completed' || held.handler(job),
  );
  await held.started(1);
  const before = await queue.list();
  const calls = [
    () => queue.cancel('completed'),
    () => queue.cancel('failed'),
    () => queue.retry('running'),
    () => queue.remove('running'),
    () => queue.promote('completed'),
    () => queue.reschedule('running', { delayMs: 1 }),
  ];
  for (const call of calls) await assertRejected(call(), 'INVALID_JOB_STATE');
  for (const call of ['cancel', 'retry', 'promote'] as const)
    await assertRejected(queue[call]('x'), 'JOB_NOT_FOUND');
  assert.is(await queue.remove('x'), false);
  assert.equal(await queue.list(), before);
  held.release();
});

test('whatever a handler throws is stored as an error of bounded size', async () => {
  const queue = open<number>({ attempts: 1 });
  const looping = new Error('its own cause');
  looping.cause = looping;
  const { proxy: revoked, revoke } = Proxy.revocable({}, {});
  revoke();
  const hostile = Object.defineProperty(new Error(), 'name', { get: () => assert.unreachable('a getter') });
  const cases: [thrown: unknown, message: RegExp][] = [
    ['text', /^text$/],
    [{ status: 503 }, /status: 503/],
    [undefined, /^undefined$/],
    [null, /^null$/],
    [Symbol('s'), /Symbol\(s\)/],
    [7n, /^7n$/],
    [circular, /Circular/],
    [Object.create(null), /null prototype/],
    [looping, /^its own cause$/],
    [new Error('\u0001'.repeat(100_000)), /./],
    [hostile, /./],
    [revoked, /./],
  ];
  const worker = queue.process(({ value }) => {
    if (value < cases.length) throw cases[value][0];
  });
  const emitted: unknown[] = [];
  worker.on('failed', ({ error }) => emitted.push(error));
  for (const [index, [thrown, message]] of cases.entries()) {
    const id = await queue.send(index);
    await assertRejected(queue.result(id), 'JOB_FAILED');
    const [error] = (await queue.get(id))?.errors ?? [];
    assert.match(error.message, message);
    assert.ok(JSON.stringify(error).length <= MAX_JOB_ERROR_BYTES);
    assert.ok(emitted[index] === thrown);
  }
  await queue.result(await queue.send(cases.length));
});

test('of two that disagree about a setting, the last to open the queue wins, and gets a warning', async () => {
  const first = open({ limit: { running: 1 }, orderBy: 'key' });
  await first.ready();
  const agreeing = open({ limit: { running: 1 }, keep: { failed: { count: 9 } } }, first.name);
  await agreeing.ready();
  const last = open({ limit: { running: 2 } }, first.name);
  await last.ready();
  await until('it has warned', () => last.warnings.length > 0);
  assert.equal([first.warnings, agreeing.warnings, last.warnings], [[], [], ['INVALID_CONFIG']]);
  await first.send('a');
  const { limit, orderBy } = await first.settings();
  assert.equal([limit.running, orderBy], [2, 'key']);
});

test('on a full disk, calls reject and outcomes wait, and no job is lost or runs twice', async () => {
  const queue = open({ attempts: 1 });
  const held = new HeldJobs();
  await queue.sendBatch(named('running', 'waiting'));
  queue.process(held.handler);
  await held.started(1);
  await cluster.faults.disk(1, 'full');
  await assertRejected(queue.send('rejected'), 'KAFKA_STORAGE_ERROR');
  await assertRejected(queue.stats(), 'KAFKA_STORAGE_ERROR');
  held.settle('running', 'stored later');
  held.release();
  await until('the worker has warned', () => queue.warnings.includes('KAFKA_STORAGE_ERROR'));
  await cluster.faults.disk(1, 'sound');
  await cluster.faults.restart(1);
  await queue.result('waiting');
  assert.is(await queue.result('running'), 'stored later');
  assert.equal([held.values, await countsOf(queue)], [['running', 'waiting'], { completed: 2 }]);
});

for (const file of oneIfQuick(['paused-queue.json', 'share-groups.json']))
  test(`${file}: a queue in the old format is refused, its files stay, and other topics work`, () =>
    withDirectory(async (dataDir) => {
      const vector = new URL(`../../../test/vectors/data-directory/${file}`, import.meta.url);
      for (const [path, base64] of Object.entries<string>(JSON.parse(readFileSync(vector, 'utf8')))) {
        mkdirSync(dirname(join(dataDir, path)), { recursive: true });
        writeFileSync(join(dataDir, path), base64, 'base64');
      }
      const directory = join(dataDir, 'broker-1', 'jobs-0');
      // Each start elects a leader for each partition, which adds a line to that file.
      const files = () =>
        readdirSync(directory)
          .filter((name) => name !== EPOCHS_FILE)
          .map((name) => [name, readFileSync(join(directory, name), 'hex')]);
      const before = files();
      const old = await Cluster.start({ brokers: 1, dataDir, maintenance: { intervalMs: 10 } });
      try {
        const queue = old.queue('jobs', { limit: { running: 1 } });
        const warnings: string[] = [];
        queue.process(() => warnings.push('a job has run')).on('warning', ({ code }) => warnings.push(code));
        for (const call of [
          () => queue.ready(),
          () => queue.send(1),
          () => queue.list(),
          () => queue.resume(),
        ])
          await assertRejected(call(), 'UNSUPPORTED', /another version/);
        await until('the worker has warned', () => warnings.length > 0);
        assert.equal(warnings, ['UNSUPPORTED']);
        assert.is((await valuesOf(old)).length, 5);
        await old.queue('new').send(1);
      } finally {
        await old.close();
      }
      await assertRejected(openQueue('jobs', { dataDir }), 'UNSUPPORTED');
      assert.equal(files(), before);
    }));

test("BullMQ's commonest names throw an error with ours, and show in no log or copy", async () => {
  const queue = open();
  const held = new HeldJobs();
  queue.process(held.handler);
  await queue.send('a');
  await held.started(1);
  held.release();
  const [calls, job] = [queue, held.jobs[0]] as unknown as Record<string, () => void>[];
  const hints = { add: /send\(/, addBulk: /sendBatch/, getJob: /get\(/, upsertJobScheduler: /schedule\(/ };
  for (const [call, hint] of Object.entries(hints))
    assert.throws(calls[call], rejection('UNSUPPORTED', hint));
  for (const call of ['updateProgress', 'ack', 'retry', 'reject', 'extend'])
    assert.throws(job[call], rejection('UNSUPPORTED', /Use/));
  assert.throws(() => job.data, rejection('UNSUPPORTED', /job\.value/));
  assert.throws(() => job.attemptsMade, rejection('UNSUPPORTED', /job\.attempt,/));
  for (const field in job) assert.ok(Object.hasOwn(job, field), field);
  assert.not.match(inspect([job, { ...job }]), /data|updateProgress/);
});

test("send rejects the three arguments of BullMQ's add", async () => {
  const queue = open();
  const sent = Reflect.apply(queue.send, queue, ['welcome', { name: 'Ada' }, { attempts: 3 }]);
  await assertRejected(sent, 'INVALID_ARGUMENT', /two arguments/);
  assert.equal(await queue.list(), []);
});

test("a worker rejects a listener with BullMQ's two parameters", () => {
  const worker: NodeJS.EventEmitter = open().process(() => undefined);
  const listener = (job: unknown, outcome: unknown) => [job, outcome];
  assert.throws(() => worker.on('failed', listener), rejection('INVALID_ARGUMENT', /job, error/));
  assert.throws(() => worker.once('completed', listener), rejection('INVALID_ARGUMENT', /job, result/));
});

test("a listener for an event that does not exist is rejected with a hint, but 'error' is allowed", () => {
  const queue = open();
  const worker: NodeJS.EventEmitter = queue.process(() => undefined);
  const listener = (): void => undefined;
  const hints = { complete: /mean 'completed'/, drained: /idle/, active: /handler/ };
  for (const emitter of [queue as NodeJS.EventEmitter, worker]) {
    for (const [event, hint] of Object.entries(hints))
      assert.throws(() => emitter.on(event, listener), rejection('INVALID_ARGUMENT', hint));
    assert.is(emitter.on('error', listener).listenerCount('error'), 1);
  }
  assert.throws(() => worker.once('progress', listener), rejection('INVALID_ARGUMENT', /on the queue/));
});

test('remove() frees an id that only uniqueForMs still holds', async () => {
  const queue = open({ keep: { cancelled: { count: 0 } }, uniqueForMs: HOUR });
  await queue.cancel(await queue.send('first', { id: 'a' }));
  assert.equal(
    [await queue.get('a'), await queue.remove('a'), await queue.remove('a')],
    [undefined, true, false],
  );
  await queue.send('second', { id: 'a' });
  assert.equal(await fieldsOf(queue, 'a', 'value'), ['second']);
});

test.run();
