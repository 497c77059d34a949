// The commands that change many jobs: those of filters, and those of `tidemark queues move`.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_CHANGED_PER_PAGE } from '../../../src/queue/core/job-index.ts';
import type { SendOptions } from '../../../src/queue/core/job-options.ts';
import {
  alterQueue,
  type Commands,
  decodeJson,
  encodeJson,
  sendJobs,
} from '../../../src/queue/protocol/requests.ts';
import { codeOf, encodeJob, ServedQueue } from './served-queue.ts';

function restore(...jobs: [id: string, failures?: number, isFailed?: boolean, options?: SendOptions][]) {
  const errorsOf = (length: number) =>
    Array.from({ length }, (_, n) => ({
      name: 'Error',
      message: '',
      code: `E${n + 1}`,
      attempt: n + 1,
      time: 1,
    }));
  return {
    type: 'restore',
    jobs: Buffer.concat(jobs.map(([id, , , options]) => encodeJob(id, '', options))).toString('base64'),
    attempts: jobs.map(([, failures = 0, isFailed = false]) => ({
      failures,
      isFailed,
      errors: errorsOf(failures),
    })),
  };
}

const summaryOf = (queue: ServedQueue, id: string) => queue.query('get', { id }).jobs[0];

test('restored jobs keep their state, attempts and errors through a restart', async () => {
  const queue = new ServedQueue();
  const retrying = { delayMs: 1_000, expiresInMs: 1 };
  assert.equal(queue.command(restore(['fresh'], ['failed', 2, true], ['retrying', 1, false, retrying])), []);
  queue.restart();
  assert.equal(queue.describe(), ['fresh waiting', 'failed failed E1 E2', 'retrying delayed E1']);
  assert.equal(
    ['fresh', 'failed', 'retrying'].map((id) => summaryOf(queue, id).failures),
    [0, 2, 1],
  );
  assert.equal(queue.work(), ['fresh']);
  // A job that has started before does not expire.
  await queue.pass(2_000);
  assert.equal(queue.work(), ['retrying']);
});

test('restore skips the ids of other jobs and of reservations, and tells a repeated request the same', () => {
  const queue = new ServedQueue();
  queue.command({ type: 'configure', settings: { keep: { completed: { count: 1 } } } });
  queue.send('reserved', '', { uniqueForMs: 1e9 });
  queue.send('completed');
  queue.work();
  queue.send('waiting');
  const command = encodeJson(restore(['reserved'], ['new'], ['completed', 1], ['waiting', 1, true]));
  const request = { ...queue.once, command };
  for (const _ of ['first', 'repeated']) {
    assert.equal(decodeJson(queue.ask(alterQueue, request)?.result as Uint8Array), [0, 2, 3]);
    queue.restart();
  }
  assert.equal(queue.describe(), ['completed completed', 'waiting waiting', 'new waiting']);
});

test('a repeated request does not take its own job for a duplicate, even after a restart', () => {
  const queue = new ServedQueue();
  queue.send('taken');
  const jobs = Buffer.concat(['new', 'taken'].map((id) => encodeJob(id, '', { ifExists: 'reject' })));
  const request = { ...queue.once, jobs };
  for (const _ of ['first', 'repeated']) {
    assert.equal(queue.ask(sendJobs, request)?.rejected, [1]);
    queue.restart();
  }
});

test('restore adds nothing if one of its jobs is invalid', () => {
  const queue = new ServedQueue();
  const valid = restore(['a'], ['b']);
  for (const command of [
    restore(['a'], ['b', 51]),
    { ...valid, attempts: valid.attempts.slice(1) },
    { ...valid, jobs: [] },
  ])
    assert.is(
      codeOf(queue.ask(alterQueue, { ...queue.once, command: encodeJson(command) })),
      'INVALID_ARGUMENT',
    );
  assert.equal(queue.describe(), []);
});

test('discard removes for good only the jobs that are as they were listed', () => {
  const queue = new ServedQueue();
  queue.command(restore(['same'], ['replaced'], ['succeeded', 1], ['gone']));
  const jobs = ['same', 'replaced', 'succeeded', 'gone'].map((id) => [id, summaryOf(queue, id).sequence, 0]);
  for (const id of ['replaced', 'succeeded']) queue.send(id, 'new', { ifExists: 'replace' });
  queue.command({ type: 'change', action: 'remove', id: 'gone' });
  assert.equal(queue.command({ type: 'discard', jobs }), [1, 2]);
  queue.restart();
  assert.equal(queue.describe(), ['succeeded waiting E1', 'replaced waiting']);
});

/** Fills the first page of a change by filter, and returns the function that runs the next page. */
function startChangeAll(queue: ServedQueue, action: string, prepare: () => void) {
  const jobs = Array.from({ length: MAX_CHANGED_PER_PAGE }, (_, n) =>
    encodeJob(`filler ${n}`, '', { delayMs: 1e9 }),
  );
  queue.ask(sendJobs, { ...queue.once, jobs: Buffer.concat(jobs) });
  prepare();
  const command = { type: 'changeAll', action, filter: {} };
  const { count, next } = queue.command(command) as Commands['changeAll'][1];
  assert.is(count, MAX_CHANGED_PER_PAGE);
  return () => queue.command({ ...command, range: next });
}

test('a change by filter reaches jobs that change between its pages, also after a restart, and no later job', () => {
  const queue = new ServedQueue();
  const nextPage = startChangeAll(queue, 'cancel', () => {
    queue.send('promoted', '', { delayMs: 1e9 });
    queue.send('succeeded');
    queue.run({ type: 'postponed', delayMs: 0 });
    queue.send('succeeded', 'next', { ifExists: 'replace', delayMs: 1e9 });
  });
  assert.equal(queue.work(), ['succeeded']);
  queue.command({ type: 'change', action: 'promote', id: 'promoted' });
  queue.send('later');
  queue.restart();
  assert.equal(nextPage(), { count: 2 });
  assert.equal(
    ['promoted', 'succeeded', 'later'].map((id) => summaryOf(queue, id).state),
    ['cancelled', 'cancelled', 'waiting'],
  );
});

test('a change by filter reaches no job of a new leader, although the jobs with the highest numbers are gone', () => {
  const queue = new ServedQueue();
  const nextPage = startChangeAll(queue, 'remove', () => queue.send('newest'));
  queue.command({ type: 'change', action: 'remove', id: 'newest' });
  queue.restart();
  for (let count = 0; count < 1_001; count++) queue.send(`later ${count}`);
  assert.equal(nextPage(), { count: 0 });
});

test('a change by filter counts only the jobs that it has changed, and leaves reserved ids alone', () => {
  const queue = new ServedQueue();
  queue.command({ type: 'configure', settings: { keep: { completed: { count: 0 } } } });
  queue.send('reserved', '', { uniqueForMs: 1e9 });
  queue.work();
  queue.send('without a timer');
  queue.run({ type: 'suspended', events: 0 });
  const changeAll = (action: string, filter: object) => queue.command({ type: 'changeAll', action, filter });
  assert.equal(
    [changeAll('promote', { state: 'suspended' }), changeAll('retry', {}), changeAll('remove', {})],
    [{ count: 0 }, { count: 0 }, { count: 1 }],
  );
  assert.is(queue.query('stats', {}).reservedIds, 1);
});

test('a repeated restore gets its first response, even if the queue has become full or has room again', () => {
  const queue = new ServedQueue();
  const { limit } = queue.leader.queues;
  const [accepted, rejected] = ['a', 'b'].map((id) => ({
    ...queue.once,
    command: encodeJson(restore([id])),
  }));
  assert.is(codeOf(queue.ask(alterQueue, accepted)), 'NONE');
  limit.onResized(2 * limit.jobs);
  assert.is(codeOf(queue.ask(alterQueue, accepted)), 'NONE');
  assert.is(codeOf(queue.ask(alterQueue, rejected)), 'QUEUE_FULL');
  limit.onResized(-2 * limit.jobs);
  assert.is(codeOf(queue.ask(alterQueue, rejected)), 'QUEUE_FULL');
  assert.equal(queue.work(), ['a']);
});

test.run();
