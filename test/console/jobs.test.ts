// real threads
// What the console says about single jobs and their queues, and how it changes them.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ConsoleOptions, createConsole } from '../../src/console/index.ts';
import type { Queue, QueueOptions } from '../../src/index.ts';
import {
  countsOf,
  HeldJobs,
  HOUR,
  ignore,
  named,
  SILENT,
  shareCluster,
  untilState,
} from '../queue/api-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { callsOf } from './fixtures.ts';

const { cluster, open } = await shareCluster();
const BIG = '1234567890123456789';
const fail = () => Promise.reject(new Error('full'));

function consoleOf(source: Parameters<typeof createConsole>[0], options?: ConsoleOptions) {
  const handler = createConsole(source, { role: 'operate', logger: SILENT, ...options });
  test.after(() => handler.close());
  return callsOf(handler);
}

const outcomeOf = (call: Promise<unknown>) =>
  call.catch(({ message }) => /"code":"(\w+)"/.exec(message)?.[1]);

async function problemsOf(...queues: Queue<string>[]): Promise<string[]> {
  const { problems } = await consoleOf(queues)('overview', {});
  return problems.map(({ severity, query }) => `${severity} ${query?.state}`);
}

test('a job that has left the state that the page showed is neither retried nor sent again', async () => {
  const jobs = open({ attempts: 1 }).on('failed', ignore);
  let runs = 0;
  jobs.process(() => (++runs === 1 ? fail() : 'paid'));
  const seen = { queue: jobs.name, id: await jobs.send('a'), state: 'failed' } as const;
  await untilState(jobs, seen.id, 'failed');
  const call = consoleOf(jobs);
  assert.is(await call('changeJobs', { ...seen, action: 'retry' }), 1);
  await jobs.result(seen.id);
  assert.is(await outcomeOf(call('changeJobs', { ...seen, action: 'retry' })), 'INVALID_JOB_STATE');
  assert.is(await outcomeOf(call('sendAgain', { ...seen, json: '"b"' })), 'INVALID_JOB_STATE');
  assert.is(
    await outcomeOf(call('changeJobs', { ...seen, state: undefined as never, action: 'retry' })),
    'INVALID_ARGUMENT',
  );
  assert.equal([runs, await countsOf(jobs)], [2, { completed: 1 }]);
});

test('a job that has failed again since the page showed it is neither retried nor sent again', async () => {
  const jobs = open({ attempts: 1 }).on('failed', ignore);
  jobs.process(fail);
  const [queue, id, call] = [jobs.name, await jobs.send('a'), consoleOf(jobs)];
  await jobs.idle();
  const { cursor } = (await call('job', { queue, id })) ?? {};
  const retry = () => outcomeOf(call('changeJobs', { queue, id, state: 'failed', cursor, action: 'retry' }));
  const sendAgain = () => call('sendAgain', { queue, id, state: 'failed', cursor, json: '"b"' });
  await sendAgain();
  assert.is(await retry(), 1);
  await jobs.idle();
  assert.is(await retry(), 'INVALID_JOB_STATE');
  assert.is(await outcomeOf(sendAgain()), 'INVALID_JOB_STATE');
  assert.equal(await countsOf(jobs), { failed: 2 });
});

test('a schedule is shown with all its digits, and a signal that would lose some is rejected', async () => {
  const jobs = open({ value: { encode: (value: string) => value, decode: String } });
  await jobs.schedule('s', { everyMs: 24 * HOUR }, BIG);
  const [queue, id, call] = [jobs.name, await jobs.send('1'), consoleOf(cluster)];
  assert.is((await call('schedules', { queue }))[0].value.text, BIG);
  const signal = (json: string) =>
    outcomeOf(call('signalJobs', { queue, id, state: 'waiting', name: 'go', json }));
  assert.equal([await signal(BIG), await signal('10.50')], ['INVALID_ARGUMENT', 1]);
});

test('a job that is sent again keeps its options, whatever the defaults of the queue are', async () => {
  const jobs = open({ timeoutMs: 5, expiresInMs: HOUR });
  const options = {
    name: 'n',
    key: 'k',
    priority: 3,
    attempts: 2,
    timeoutMs: HOUR,
    expiresInMs: 0,
    maxStalls: 1,
  };
  const id = await jobs.send('a', { ...options, backoff: { baseMs: 7, maxMs: 8 } });
  const copy = await consoleOf(jobs)('sendAgain', { queue: jobs.name, id, state: 'waiting', json: '"b"' });
  const [before, after] = await Promise.all([id, copy].map((each) => jobs.backend.get(each)));
  assert.equal([after?.key, after?.options], ['k', before?.options]);
});

test("a job that is sent again does not go through the schema's transform twice", async () => {
  const sendAgain = async (from: 'number' | 'string', input: unknown, json: string) => {
    const validate = (value: unknown) =>
      typeof value === from ? { value: 100 * Number(value) } : { issues: [{ message: 'wrong type' }] };
    const jobs = open<unknown>({ schema: { '~standard': { validate } } });
    const id = await jobs.send(input);
    const copy = await consoleOf(jobs)('sendAgain', { queue: jobs.name, id, state: 'waiting', json });
    return (await jobs.get(copy))?.value;
  };
  assert.is(await sendAgain('number', 12.5, '1250'), 1250);
  assert.is(await sendAgain('number', 0, '1250'), 1250);
  assert.is(await sendAgain('string', '12.5', '1250'), 1250);
  assert.is(await outcomeOf(sendAgain('number', 12.5, '"many"')), 'INVALID_RECORD');
});

test('a number of 19 digits is shown and sent again unchanged, also through a schema and redact', async () => {
  const text = { encode: (value: string) => value, decode: String };
  const raw = open({ value: text });
  const [queue, json] = [raw.name, `{"id":${BIG},"list":[1.0],"pin":7}`];
  const id = await raw.send(json);
  const validate = (value: unknown) => {
    assert.type((value as { id: unknown }).id, 'number');
    return { value: { ...(value as object) } };
  };
  for (const source of [cluster, open<object>({ schema: { '~standard': { validate } } }, queue)]) {
    const call = consoleOf(source);
    assert.is((await call('jobs', { queue, filter: {} })).jobs[0].value.text, json);
    const shown = (await call('job', { queue, id }))?.value.text as string;
    const copy = await call('sendAgain', { queue, id, state: 'waiting', json: shown });
    assert.is((await raw.get(copy))?.value, json);
  }
  const hiding = consoleOf(cluster, { redact: (name, value) => (name === 'pin' ? 0 : value) });
  assert.is((await hiding('jobs', { queue, filter: {} })).jobs[0].value.text, json.replace(':7', ':0'));
  await cluster.producer().send('records', { value: json });
  assert.is((await hiding('records', { topic: 'records' })).records[0].value?.text, json.replace(':7', ':0'));
  const asText = await consoleOf(raw)('sendAgain', { queue, id, state: 'waiting', json: `"${BIG}"` });
  assert.is((await raw.get(asText))?.value, BIG);
});

test('jobs that have failed an attempt are a problem until they have left the wait', async () => {
  const jobs = open({ backoff: { baseMs: HOUR } }).on('failed', ignore);
  await jobs.send('later', { delayMs: HOUR });
  assert.equal(await problemsOf(jobs), []);
  await jobs.sendBatch(named('a', 'b'));
  jobs.process(fail);
  await jobs.idle();
  assert.equal([await problemsOf(jobs), (await jobs.stats()).retrying], [['minor delayed'], 2]);
  await Promise.all([jobs.cancel('a'), jobs.remove('b')]);
  assert.equal(await problemsOf(jobs), []);
});

test('dead letters that stay held are a problem', async () => {
  const jobs = open({ attempts: 1, deadLetter: 'missing' }).on('failed', ignore);
  await jobs.send('a', { id: 'a' });
  jobs.process(fail);
  await jobs.idle();
  await jobs.remove('a');
  await until(
    'the letter counts as stuck',
    async () => (await jobs.backend.stats()).hasStuckDeadLetters === true,
  );
  assert.equal(await problemsOf(jobs), ['minor failed']);
  assert.not('hasStuckDeadLetters' in (await jobs.stats()));
});

test('queues that cannot be read are one problem', async () => {
  const queues = [open(), open(), open()];
  await Promise.all(queues.map((queue) => queue.close()));
  assert.equal(await problemsOf(...queues), ['critical undefined']);
});

test('a waiting job says what it waits for, and a running one names its worker', async () => {
  const rate = { jobs: 1, perMs: HOUR };
  for (const [expected, options, concurrency = 2] of [
    ['orderBy', { orderBy: 'key' }],
    ['limit.running', { limit: { running: 1 } }],
    ['limit.rate', { limit: { rate } }],
    ['limit.perKey.running', { limit: { perKey: { running: 1 } } }],
    ['limit.perKey.rate', { limit: { perKey: { rate } } }],
    ['free worker', { limit: { running: 2, perKey: { running: 2 } } }, 1],
  ] as [string, QueueOptions<string>, number?][]) {
    const [jobs, held] = [open(options), new HeldJobs()];
    const call = consoleOf(jobs);
    const shown = (id: string) => call('job', { queue: jobs.name, id });
    await jobs.sendBatch(named('a', 'b').map((job) => ({ ...job, key: 'k' })));
    assert.is((await shown('a'))?.waitsFor, 'no worker');
    jobs.process(held.handler, { concurrency, name: 'mailer' });
    await held.started(1);
    const [a, b] = [await shown('a'), await shown('b')];
    assert.equal(
      [a?.waitsFor, a?.worker?.name, Number.parseInt(`${a?.worker?.process}`, 10)],
      [undefined, 'mailer', process.pid],
    );
    assert.equal([b?.waitsFor, b?.behind], [expected, expected === 'orderBy' ? 'a' : undefined]);
    await jobs.pause();
    assert.is((await shown('b'))?.waitsFor, 'pause');
    held.release();
  }
});

test('a dead letter has its origin, with the errors there', async () => {
  const letters = open();
  await letters.ready();
  const jobs = open({ attempts: 1, deadLetter: letters.name }).on('failed', ignore);
  await jobs.send('a', { id: 'a' });
  jobs.process(fail);
  await until('the letter has arrived', async () => (await letters.list()).length === 1);
  const [{ id }] = await letters.list();
  const { origin } = (await consoleOf(letters)('job', { queue: letters.name, id })) ?? {};
  assert.equal([origin?.queue, origin?.id, origin?.errors[0].summary], [jobs.name, 'a', 'full']);
});

test.run();
