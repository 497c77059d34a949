// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { createConsole } from '../../src/console/index.ts';
import { errorText, findCauses } from '../../src/console/job-search.ts';
import type { JobInfo, ListOptions } from '../../src/index.ts';
import { countsOf, ignore, numbers, SILENT, shareCluster } from '../queue/api-fixtures.ts';
import { callsOf } from './fixtures.ts';

const { open } = await shareCluster();

const failedWith = (error: object): JobInfo =>
  ({ errors: [{ name: 'Error', ...error }], times: {}, cursor: 'c' }) as never;

async function groupsOf(...messages: string[]): Promise<[string, number][]> {
  const { causes } = await findCauses(
    { list: async () => messages.map((message) => failedWith({ message })) },
    {},
  );
  return causes.map(({ text, count }) => [text, count]);
}

/** Jobs with an odd value fail because of a full mailbox, and the others because of the network. */
async function withFailedJobs(count: number) {
  const jobs = open<number>({ attempts: 1 }).on('failed', ignore);
  await jobs.sendBatch(numbers(count).map(({ value }) => ({ value, id: `job ${value}` })));
  const worker = jobs.process(({ value }) => {
    const cause = new Error(
      value % 2 === 1 ? `The mailbox of u${value}@example.org is full` : 'read ECONNRESET',
    );
    throw new Error('Could not send the mail.', { cause });
  });
  await jobs.idle();
  await worker.close();
  return { jobs, queue: jobs.name, call: callsOf(createConsole(jobs, { role: 'operate', logger: SILENT })) };
}

test('messages that differ only in numbers, ids and addresses have one cause, and statuses tell causes apart', async () => {
  assert.equal(
    await groupsOf(
      'Request failed with status code 404',
      'Request failed with status code 503',
      '550 No user ada@example.org',
      '550 No user bob.b+c@example.com\nmore',
      'No order 404.',
      'No order 3f2a9c1e-aaaa-4bbb-8ccc-0123456789ab.',
      'No order ord_7.',
    ),
    [
      ['No order ….', 3],
      ['550 No user …', 2],
      ['Request failed with status code 404', 1],
      ['Request failed with status code 503', 1],
    ],
  );
});

test('the text of an error ends with its root cause, however long its own message is', () => {
  const root = { name: 'AggregateError', message: '', code: 'ECONNREFUSED' };
  const cause = { name: 'TypeError', message: 'fetch failed', cause: root };
  assert.is(
    errorText({ name: 'Error', message: 'x'.repeat(999), cause }),
    `${'x'.repeat(100)}: ECONNREFUSED`,
  );
});

test('counting causes reads small pages, stops at a bound, and says so', async () => {
  let read = 0;
  const list = async ({ limit = Number.NaN }: ListOptions = {}) => {
    assert.ok(limit <= 100);
    read += limit;
    return Array.from({ length: limit }, () => failedWith({ message: 'endless' }));
  };
  const { causes, searched, isPartial } = await findCauses({ list }, {});
  assert.equal([causes[0].count, searched, isPartial], [read, read, true]);
  assert.ok(read <= 10_000);
});

test('failed jobs are counted and listed by their root cause', async () => {
  const { queue, call } = await withFailedJobs(5);
  const { causes, isPartial } = await call('causes', { queue, filter: {} });
  assert.equal(
    [causes.map(({ text, count }) => `${count} ${text}`), isPartial],
    [['3 read ECONNRESET', '2 The mailbox of … is full'], false],
  );
  const { jobs, next } = await call('jobs', { queue, filter: { state: 'failed', cause: causes[1].pattern } });
  assert.equal(
    [jobs.map(({ note }) => note), next],
    [[3, 1].map((n) => `Could not send the mail: The mailbox of u${n}@example.org is full`), undefined],
  );
});

test('a retry of one cause reaches all its jobs, over several pages and in their order, and no others', async () => {
  const { jobs, queue, call } = await withFailedJobs(250);
  const filter = { state: 'failed', cause: 'read ECONNRESET' } as const;
  assert.is(await call('changeJobs', { queue, filter, action: 'retry' }), 125);
  assert.equal(
    (await jobs.list({ state: 'waiting', limit: 250 })).map(({ value }) => value),
    numbers(125).map(({ value }) => 2 * value),
  );
});

test('a retry of selected jobs skips those that have completed or were removed since', async () => {
  const { jobs, queue, call } = await withFailedJobs(4);
  await jobs.retry('job 0');
  const worker = jobs.process(ignore);
  await jobs.idle();
  await worker.close();
  await jobs.remove('job 1');
  const ids = ['job 0', 'job 1', 'job 2'];
  assert.is(await call('changeJobs', { queue, ids, state: 'failed', action: 'retry' }), 1);
  assert.equal(await countsOf(jobs), { waiting: 1, completed: 1, failed: 1 });
});

test.run();
