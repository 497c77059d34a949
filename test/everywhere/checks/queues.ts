import * as assert from 'uvu/assert';
import { json, type Queue, type QueueOptions, UnrecoverableError } from '../../../src/index.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import {
  countsOf,
  eventsOf,
  fieldsOf,
  HeldJobs,
  HOUR,
  NO_BACKOFF,
  named,
  numbers,
  quiesce,
  untilState,
} from '../../queue/api-fixtures.ts';
import { sleep, until } from '../../threads/fixtures.ts';
import type { Check, Checks, Trial } from '../trial.ts';

/** Gives a check a new queue, and another object of it that shares only the client. Closes both afterwards. */
function withQueue<Value = string>(
  options: QueueOptions<Value>,
  check: (queue: Queue<Value>, other: Queue<Value>, trial: Trial) => Promise<void>,
): Check {
  return async (trial) => {
    const name = trial.name();
    const both = [trial.client.queue<Value>(name, options), trial.client.queue<Value>(name)];
    try {
      await both[0].ready();
      await check(both[0], both[1], trial);
    } finally {
      await Promise.all(both.map((queue) => queue.close({ timeoutMs: 0 })));
    }
  };
}

const ignore = (): void => undefined;

/** These checks do not run against Apache Kafka, which has no queues. */
export const queues: Checks = {
  'each job is processed once, by workers that keep to their concurrency': withQueue<number>(
    {},
    async (queue, other) => {
      const ids = await queue.sendBatch(numbers(200));
      const running = new Set<number>();
      let mostRunning = 0;
      let calls = 0;
      const handler = async ({ value }: { value: number }): Promise<number> => {
        calls++;
        mostRunning = Math.max(mostRunning, running.add(value).size);
        await sleep(1);
        running.delete(value);
        return value;
      };
      for (const each of [queue, other]) each.process(handler, { concurrency: 5 });
      assert.equal(await Promise.all(ids.map((id) => queue.result(id))), [...ids.keys()]);
      assert.is(calls, 200);
      assert.ok(mostRunning >= 5 && mostRunning <= 10, `${mostRunning} jobs ran at the same time`);
    },
  ),

  'a job has its options, progress, errors, result and times': withQueue(NO_BACKOFF, async (queue, other) => {
    const payloads: unknown[] = [];
    queue.on('progress', ({ progress }) => payloads.push(progress));
    queue.on('retrying', ({ error }) => payloads.push(error.message));
    queue.on('completed', ({ result }) => payloads.push(result));
    other.on('failed', ignore).process(async (job) => {
      await job.progress({ attempt: job.attempt });
      if (job.attempt === 1) throw new RangeError('not yet');
      return { receipt: job.value };
    });
    const options = { id: 'order:7', name: 'checkout', key: 'ada', priority: -3 };
    assert.is(await queue.send('ä', { ...options, attempts: 2 }), 'order:7');
    assert.equal(await queue.result('order:7'), { receipt: 'ä' });
    await until('the events have arrived', () => payloads.length >= 4);
    assert.equal(payloads, [{ attempt: 1 }, 'not yet', { attempt: 2 }, { receipt: 'ä' }]);
    const [{ times, errors, cursor: _, ...job }] = await other.list();
    assert.equal(job, {
      ...options,
      ...{ state: 'completed', value: 'ä', attempts: 2, maxAttempts: 2, stalls: 0 },
      ...{ progress: { attempt: 2 }, result: { receipt: 'ä' } },
    });
    assert.match(errors[0].stack ?? '', /^RangeError: not yet\n +at /);
    for (const time of [times.sent, errors[0].time, times.started, times.finished])
      assert.ok(Math.abs((time ?? 0) - Date.now()) < 60_000, `the job has the time ${time}`);
  }),

  'failed jobs are listed, retried and removed': withQueue(
    { attempts: 2, ...NO_BACKOFF },
    async (queue, other) => {
      const events = await eventsOf(other);
      await queue.sendBatch(named('a', 'b', 'c'));
      const failing = queue.process(({ id }) => Promise.reject(id === 'a' ? id : new UnrecoverableError(id)));
      const willRetry: boolean[] = [];
      failing.on('failed', (event) => willRetry.push(event.willRetry));
      await assertRejected(other.result('a'), 'JOB_FAILED');
      await failing.close();
      assert.equal(willRetry, [true, false, false, false]);
      const page = await other.list({ state: 'failed', limit: 2 });
      const rest = await other.list({ state: 'failed', after: page[1] });
      assert.equal(
        [page, rest].map((jobs) => jobs.map(({ id }) => id)),
        [['b', 'c'], ['a']],
      );
      assert.equal([await other.remove('b'), await other.retry('c'), await other.retry({})], [true, true, 1]);
      queue.process(({ attempt }) => attempt);
      assert.is(await other.result('a'), 1);
      await until('the events have arrived', () => events.length >= 7);
      assert.equal(events, [
        'retrying a',
        'failed b',
        'failed c',
        'failed a',
        'removed b',
        'completed c',
        'completed a',
      ]);
    },
  ),

  'cancel() and a timeout abort the signal of a running job': withQueue(
    { attempts: 1 },
    async (queue, other) => {
      const held = new HeldJobs();
      queue.on('failed', ignore).process(held.handler, { concurrency: 3 });
      await queue.sendBatch([
        ...named('cancelled', 'neighbour'),
        { id: 'slow', value: 'slow', timeoutMs: 10 },
      ]);
      await held.started(3);
      assert.is(await other.cancel('cancelled'), true);
      await assertRejected(other.result('cancelled'), 'JOB_CANCELLED');
      await assertRejected(other.result('slow'), 'JOB_FAILED');
      await until('the signal has aborted', () => held.jobs[0].signal.aborted);
      assert.equal(
        held.jobs.map(({ signal }) => signal.reason?.code),
        ['JOB_CANCELLED', undefined, 'JOB_TIMED_OUT'],
      );
      held.release();
      await other.result('neighbour');
      await assertRejected(other.cancel('neighbour'), 'INVALID_JOB_STATE');
      await assertRejected(other.cancel('unknown'), 'JOB_NOT_FOUND');
    },
  ),

  'jobs are delayed, postponed, promoted and rescheduled': withQueue({}, async (queue, other) => {
    await queue.sendBatch(named('a', 'b', 'c').map((job) => ({ ...job, delayMs: HOUR })));
    assert.is(await other.promote('a'), true);
    await other.reschedule('b', { delayMs: 0, priority: 1 });
    const order: string[] = [];
    queue.process((job) => (order.push(job.id) === 2 ? job.postpone(HOUR) : undefined));
    await other.idle();
    assert.equal(await fieldsOf(other, 'a', 'state', 'attempts'), ['delayed', 0]);
    assert.is(await other.promote({ state: 'delayed' }), 2);
    await other.idle();
    assert.equal(order, ['b', 'a', 'c', 'a']);
  }),

  'a taken id adds no job, or replaces it, and calls keep their order': withQueue(
    {},
    async (queue, other) => {
      await Promise.all([
        queue.send('first', { id: 'a' }),
        queue.send('ignored', { id: 'a' }),
        queue.send('first', { id: 'b', name: 'n' }),
        queue.send('replaces', { id: 'b', name: 'n', ifExists: 'replace' }),
        queue.send('removed', { key: 'k' }),
        queue.remove({ key: 'k' }),
      ]);
      const valuesOf = async (filter: object) => (await other.list(filter)).map(({ value }) => value);
      assert.equal(
        [await valuesOf({}), await valuesOf({ name: 'n' })],
        [['first', 'replaces'], ['replaces']],
      );
    },
  ),

  'settings and the pause hold for every worker': withQueue({ orderBy: 'key' }, async (queue, other) => {
    await other.configure({ limit: { running: 2 }, keep: { completed: { count: 1, ageMs: null } } });
    const { orderBy, limit, keep } = await queue.settings();
    assert.equal(
      [orderBy, limit, keep.completed],
      ['key', { running: 2, rate: null, perKey: null }, { count: 1, ageMs: null }],
    );
    await other.pause();
    const held = new HeldJobs();
    queue.process(held.handler, { concurrency: 9 });
    await queue.sendBatch(['a1', 'a2', 'b1', 'c1'].map((value) => ({ value, key: value[0] })));
    await until('the worker has joined', async () => (await other.stats()).workers === 1);
    await quiesce(other);
    assert.equal([held.values, (await queue.stats()).isPaused], [[], true]);
    await other.resume();
    await held.started(2);
    await quiesce(other);
    assert.equal(held.values, ['a1', 'b1']);
    held.release();
    await other.idle();
    assert.equal(await countsOf(other), { completed: 1 });
  }),

  'a schedule sends jobs after its queue object has closed': withQueue({}, async (queue, other) => {
    await queue.schedule('often', { everyMs: HOUR }, 'replaced');
    await queue.schedule('often', { everyMs: 100 }, 'tick', { key: 'k', priority: 2 });
    await queue.close();
    await until('it has fired twice', async () => (await other.list({ key: 'k' })).length >= 2);
    const [{ name, value, priority }] = await other.list({ key: 'k' });
    assert.equal([name, value, priority], ['often', 'tick', 2]);
    assert.equal(
      (await other.schedules()).map((schedule) => [schedule.name, schedule.everyMs, schedule.value]),
      [['often', 100, 'tick']],
    );
    assert.equal([await other.unschedule('often'), await other.unschedule('often')], [true, false]);
    assert.equal(await other.schedules(), []);
  }),

  'processBatch() stores an outcome for each job': withQueue<number>(
    { attempts: 1 },
    async (queue, other) => {
      await queue.sendBatch(numbers(5));
      const sizes: number[] = [];
      other.on('failed', ignore).processBatch(
        (jobs) => {
          sizes.push(jobs.length);
          return jobs.map(({ value }) => (value === 1 ? new Error('on purpose') : 10 * value));
        },
        { size: 3 },
      );
      await queue.idle();
      const outcomes = (await queue.list()).map(({ state, result }) => result ?? state);
      assert.equal(
        [sizes, outcomes],
        [
          [3, 2],
          [0, 'failed', 20, 30, 40],
        ],
      );
    },
  ),

  'a handler runs in a thread': withQueue<number>({}, async (queue, other) => {
    other.process(new URL('data:text/javascript,export default ({ value }) => 2 * value'));
    assert.is(await queue.result(await queue.send(21)), 42);
  }),

  'a job belongs to a transaction, with its options': withQueue({}, async (queue, other, { client }) => {
    const producer = client.producer({ value: json });
    for (const id of ['aborted', 'committed']) {
      const ended = producer.transaction(async (tx) => {
        await tx.sendJob(queue, id, { id, name: 'n', key: 'k', delayMs: HOUR, priority: 9, attempts: 2 });
        await tx.send(queue.name, { value: `${id} record` });
        if (id === 'aborted') throw id;
      });
      assert.is(await ended.catch((error) => error), id === 'aborted' ? id : undefined);
    }
    const fields = await fieldsOf(other, 'committed', 'state', 'name', 'key', 'priority', 'maxAttempts');
    assert.equal(fields, ['delayed', 'n', 'k', 9, 2]);
    assert.equal(
      (await other.list()).map(({ value }) => value),
      ['committed', 'committed record'],
    );
  }),

  'close() waits for handlers, and after its timeout gives their jobs back': withQueue(
    {},
    async (queue, other) => {
      const held = new HeldJobs();
      const [patient, hasty] = [1, 2].map(() => queue.process(held.handler).on('warning', ignore));
      hasty.pause();
      await queue.sendBatch(named('a', 'b'));
      await held.started(1);
      hasty.resume();
      await held.started(2);
      const closed = patient.close();
      await hasty.close({ timeoutMs: 0 });
      assert.is(held.jobs[1].signal.reason?.code, 'CLOSED');
      assert.equal(await fieldsOf(other, 'b', 'state', 'attempts'), ['waiting', 0]);
      held.release();
      await closed;
      assert.equal(await countsOf(other), { waiting: 1, completed: 1 });
      other.process(ignore);
      await untilState(other, 'b', 'completed');
    },
  ),

  async 'a topic that others need is not a queue'({ client, topic }) {
    const queue = client.queue(await topic());
    await assertRejected(queue.send(1), 'INVALID_ARGUMENT');
    await queue.close();
  },
};
