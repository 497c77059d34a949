import { rmSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { makeTemporaryDirectory } from '../../../src/engine/data-directory/data-directory.ts';
import { holdsCluster } from '../../../src/engine/data-directory/directory-layout.ts';
import { type Job, UnrecoverableError } from '../../../src/index.ts';
import { JOB_STATES } from '../../../src/queue/core/job.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import {
  countsOf,
  eventsOf,
  fieldsOf,
  HeldJobs,
  HOUR,
  ignore,
  NO_BACKOFF,
  named,
  numbers,
  quiesce,
  untilState,
} from '../api-fixtures.ts';
import { epochMs, sleep, until } from '../time.ts';
import { everywhere, type Features, real, refused, tagged } from './trial.ts';

export const managing: Features = {
  '`get()`, `list()`, `stats()`': {
    async 'a job is in exactly one state, on which get, list, stats and events agree'({ open, differs }) {
      const queue = await open({ attempts: 1 });
      const events = await eventsOf(await open({}, queue.name));
      const held = new HeldJobs();
      queue.process(held.handler);
      await queue.sendBatch(named('completed', 'failed', 'running', 'waiting', 'cancelled'));
      await queue.send('delayed', { id: 'delayed', delayMs: HOUR });
      await queue.cancel('cancelled');
      await held.started(1);
      held.settle('completed');
      await held.started(2);
      held.settle('failed', new Error('on purpose'));
      await held.started(3);
      const stats = await queue.stats();
      for (const state of JOB_STATES) {
        const expected = ['suspended', differs('', 'cancelled')].includes(state) ? [] : [state];
        assert.equal(
          (await queue.list({ state })).map(({ id }) => id),
          expected,
        );
        assert.is(stats[state], expected.length, state);
        assert.is((await queue.get(state))?.state, expected[0]);
      }
      assert.is((await queue.list()).length, differs(6, 5));
      await until('the events have arrived', () => events.length >= 3);
      assert.equal(events, ['cancelled cancelled', 'completed completed', 'failed failed']);
      held.release();
    },

    async "a list with the order 'newest' is the reverse of the default, across states and pages"({
      open,
      differs,
    }) {
      const queue = await open<number>();
      const values = Array.from({ length: 600 }, (_, value) => value);
      await queue.sendBatch(values.map((value) => ({ value, delayMs: value % 3 === 0 ? HOUR + value : 0 })));
      const first = await queue.list({ order: 'newest', limit: 250 });
      const rest = await queue.list({ order: 'newest', limit: 1_000, after: first.at(-1) });
      const listed = [...first, ...rest].map(({ value }) => value);
      const byState = values.toSorted((a, b) => Number(a % 3 === 0) - Number(b % 3 === 0));
      assert.equal(listed, differs(values, byState).reverse());
    },

    async 'filters combine, and paging skips no job while the earlier pages are removed'({ open }) {
      const queue = await open<number>();
      await queue.sendBatch(
        numbers(24).map(({ value }) => ({ value, key: `k${value % 2}`, name: `n${value % 3}` })),
      );
      const filter = { state: 'waiting', key: 'k0', name: 'n0', limit: 3 } as const;
      const page = await queue.list(filter);
      const byId = await queue.list({ ...filter, after: page[2].id });
      for (const { id } of page) await queue.remove(id);
      const byCursor = await queue.list({ ...filter, after: page[2] });
      assert.equal(
        [page, byId, byCursor].map((jobs) => jobs.map(({ value }) => value)),
        [[0, 6, 12], [18], [18]],
      );
      await assertRejected(queue.list({ after: { cursor: 'not a cursor' } }), 'INVALID_ARGUMENT');
    },

    async 'the next page follows a job that has left, in each state and order'({ open }) {
      const queue = await open<number>({ attempts: 1 });
      await queue.sendBatch(numbers(10));
      const worker = queue.process(({ value }) => value < 5 || Promise.reject(new Error('on purpose')));
      await queue.idle();
      await worker.close();
      await queue.sendBatch([...numbers(5), ...numbers(5, { delayMs: HOUR })]);
      for (const state of ['completed', 'failed', 'waiting', 'delayed'] as const)
        for (const order of ['oldest', 'newest'] as const) {
          const [, after, ...rest] = await queue.list({ state, order });
          await queue.remove(after.id);
          assert.equal(await queue.list({ state, order, after }), rest, `${state}, ${order} first`);
        }
    },

    async 'oldestWaitingMs counts from the end of a sleep, a backoff, a postponement or a failure'({ open }) {
      const handlers: Record<string, (job: Job<string>) => unknown> = {
        sleep: (job) => job.sleep('nap', HOUR),
        backoff: () => Promise.reject(new Error('on purpose')),
        postponement: (job) => job.postpone(HOUR),
        failure: () => Promise.reject(new UnrecoverableError('on purpose')),
      };
      for (const [way, handler] of Object.entries(handlers)) {
        const queue = await open({ backoff: { baseMs: HOUR } });
        const id = await queue.send(way);
        const worker = queue.process(handler);
        await queue.idle();
        await worker.close();
        await sleep(50);
        const endedAt = epochMs();
        await (way === 'failure' ? queue.retry(id) : queue.promote(id));
        const { waiting, oldestWaitingMs } = await queue.stats();
        assert.equal([waiting, oldestWaitingMs <= epochMs() - endedAt + 2], [1, true], way);
      }
    },

    async "a send that reuses the id of a finished job causes no event 'removed'"({ open }) {
      const queue = await open();
      const events = await eventsOf(queue);
      queue.process(ignore);
      for (const value of ['old', 'new']) await queue.result(await queue.send(value, { id: 'a' }));
      await until('the events have arrived', () => events.length >= 2);
      assert.equal(events, ['completed a', 'completed a']);
    },

    async 'a job that becomes due without a worker lines up at that time'({ open, differs }) {
      const queue = await open();
      await queue.sendBatch([{ id: 'due', value: 'due', delayMs: 20 }, ...named('before')]);
      await untilState(queue, 'due', 'waiting');
      await queue.send('after');
      const order: string[] = [];
      queue.process(({ value }) => void order.push(value));
      await queue.idle();
      assert.is(order.join(), differs('before,due,after', 'before,after,due', 'due,before,after'));
    },

    async 'a postponed job lines up behind the waiting ones'({ open }) {
      const queue = await open();
      const order: string[] = [];
      await queue.sendBatch(named('a', 'b'));
      queue.process((job) => (order.push(job.id) === 1 ? job.postpone(0) : undefined));
      await queue.result('a');
      assert.equal(order, ['a', 'b', 'a']);
    },

    async 'a job whose delay has ended waits, even without a worker, and counts in oldestWaitingMs'({
      open,
    }) {
      const queue = await open();
      assert.is((await queue.stats()).oldestWaitingMs, 0);
      await queue.sendBatch([
        { id: 'due', value: 'due', delayMs: 20 },
        { value: 'far', delayMs: HOUR },
      ]);
      await untilState(queue, 'due', 'waiting');
      assert.equal(await countsOf(queue), { waiting: 1, delayed: 1 });
      assert.equal(
        (await queue.list({ state: 'waiting' })).map(({ id }) => id),
        ['due'],
      );
      await until('it has waited', async () => (await queue.stats()).oldestWaitingMs > 20);
      assert.equal([await queue.promote('due'), await queue.promote({})], [false, 1]);
    },
  },

  '`cancel()`': {
    'cancel() and a timeout abort the signal of a running job': everywhere(
      { attempts: 1 },
      async (queue, other) => {
        const held = new HeldJobs();
        queue.on('failed', ignore).process(held.handler, { concurrency: 3 });
        await queue.sendBatch([
          ...named('cancelled', 'neighbour'),
          { id: 'slow', value: 'slow', timeoutMs: 10 },
        ]);
        await held.started(3);
        const cancelled = assertRejected(other.result('cancelled'), 'JOB_CANCELLED');
        assert.is(await other.cancel('cancelled'), true);
        await cancelled;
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

    async 'a job ends once, although its handler returns or throws after a cancellation'({ open, differs }) {
      const queue = await open();
      const events = await eventsOf(queue);
      const held = new HeldJobs();
      const worker = queue.process(held.handler, { concurrency: 2 });
      worker.on('completed', ({ job }) => events.push(`the worker has completed ${job.id}`));
      await queue.sendBatch(named('returns', 'throws'));
      await held.started(2);
      assert.is(await queue.cancel({ state: 'running' }), 2);
      held.settle('returns', 'ignored');
      held.settle('throws', new Error('ignored'));
      await worker.close();
      for (const id of ['returns', 'throws'])
        assert.equal(
          await fieldsOf(queue, id, 'state', 'result', 'errors'),
          differs(['cancelled', undefined, []], [undefined, undefined, undefined]),
        );
      await until('the events have arrived', () => events.length >= 2);
      await queue.close();
      assert.equal(events.sort(), ['cancelled returns', 'cancelled throws']);
    },

    async 'get tells a cancelled job from a completed one, and from an id that never existed'({
      open,
      differs,
    }) {
      const queue = await open();
      await queue.sendBatch(named('cancelled', 'removed', 'completed'));
      await queue.cancel('cancelled');
      await queue.remove('removed');
      queue.process(() => undefined);
      await queue.idle();
      const ids = ['cancelled', 'completed', 'removed', 'never sent', '0-0', ''];
      assert.equal(await Promise.all(ids.map(async (id) => (await queue.get(id))?.state)), [
        differs('cancelled', undefined),
        'completed',
        undefined,
        undefined,
        undefined,
        undefined,
      ]);
      await assertRejected(queue.result('never sent'), 'JOB_NOT_FOUND');
    },

    async 'cancel of a finished job, and other calls that its state does not allow, change nothing'({
      open,
      differs,
    }) {
      const queue = await open({ attempts: 1 });
      const held = new HeldJobs();
      await queue.sendBatch(named('completed', 'failed', 'running', 'cancelled'));
      assert.is(await queue.cancel('cancelled'), true);
      assert.is(
        await queue.cancel('cancelled').catch(({ code }) => code),
        differs<unknown>(false, 'JOB_NOT_FOUND'),
      );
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
    },

    async 'neither the progress nor the error of a cancelled handler reaches a new job with its id'({
      open,
    }) {
      const queue = await open();
      const held = new HeldJobs();
      const worker = queue.process(held.handler);
      await queue.send('old', { id: 'a' });
      await held.started(1);
      await Promise.all([queue.cancel('a'), queue.send('new', { id: 'a', delayMs: HOUR })]);
      await held.jobs[0].progress('old');
      held.settle('old', new Error('old'));
      await worker.close();
      assert.equal(await fieldsOf(queue, 'a', 'value', 'progress', 'errors'), ['new', undefined, []]);
    },

    async 'the id of a cancelled job is free while its handler still runs, whose outcome is not that of the new job'({
      open,
    }) {
      const queue = await open();
      const held = new HeldJobs();
      queue.process(held.handler, { concurrency: 2 });
      await queue.send('old', { id: 'a' });
      await held.started(1);
      await Promise.all([queue.cancel('a'), queue.send('new', { id: 'a' })]);
      await held.started(2);
      await until('the signal has aborted', () => held.jobs[0].signal.aborted);
      await held.jobs[0].progress('old');
      held.settle('old', 'old');
      await quiesce(queue);
      held.settle('new', 'new');
      assert.equal(
        [await queue.result('a'), ...held.jobs.map(({ signal }) => signal.reason?.code)],
        ['new', 'JOB_CANCELLED', undefined],
      );
      assert.equal(await fieldsOf(queue, 'a', 'progress', 'stalls'), [undefined, 0]);
    },
  },

  '`retry()`, `remove()`, `promote()`, `reschedule()`': {
    async 'a change that names a state is rejected once the job has left it'({ open }) {
      const queue = await open();
      const worker = queue.process(ignore);
      await queue.result(await queue.send('a', { id: 'a' }));
      await worker.close();
      for (const action of ['retry', 'remove'] as const)
        await assertRejected(queue.backend.change(action, 'a', {}, { state: 'failed' }), 'INVALID_JOB_STATE');
      await assertRejected(queue.backend.change('remove', 'b', {}, { state: 'failed' }), 'JOB_NOT_FOUND');
      assert.equal(await countsOf(queue), { completed: 1 });
      const seen = { state: 'completed', cursor: (await queue.get('a'))?.cursor } as const;
      queue.process(ignore);
      // BullMQ's cursor is the millisecond in which the job has finished.
      await sleep(2);
      assert.ok(await queue.backend.change('retry', 'a', {}, seen));
      await untilState(queue, 'a', 'completed');
      await assertRejected(queue.backend.change('retry', 'a', {}, seen), 'INVALID_JOB_STATE');
    },

    'failed jobs are listed, retried and removed': everywhere(
      { attempts: 2, ...NO_BACKOFF },
      async (queue, other) => {
        const events = await eventsOf(other);
        await queue.sendBatch(named('a', 'b', 'c'));
        const failing = queue.process(({ id }) =>
          Promise.reject(id === 'a' ? id : new UnrecoverableError(id)),
        );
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
        assert.equal(
          [await other.remove('b'), await other.retry('c'), await other.retry({})],
          [true, true, 1],
        );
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

    'a filter reaches every job, although the jobs keep changing their state': tagged(
      'alone',
      async ({ open }) => {
        const queue = await open<number>();
        const other = await open<number>({}, queue.name);
        await queue.sendBatch(numbers(1_100, { delayMs: HOUR }));
        await queue.sendBatch(numbers(50));
        let runs = 0;
        other.process((job) => job.postpone(runs++ % 2), { concurrency: 50 });
        await until('the jobs are under way', () => runs > 100);
        assert.is(await queue.cancel({}), 1_150);
        const { waiting, delayed, running } = await queue.stats();
        assert.equal([waiting, delayed, running], [0, 0, 0]);
      },
    ),

    'neither a change by filter nor thousands of removals hold up a send, or reach its job': tagged(
      'alone',
      async ({ open, place }) => {
        const queue = await open<number>();
        // BullMQ takes several round trips for each job.
        const count = place.name === 'data directory' ? 4_000 : 400;
        const removals = [
          async (ids: string[]) =>
            (await Promise.all(ids.map((id) => queue.remove(id)))).filter(Boolean).length,
          () => queue.remove({ key: 'old' }),
        ];
        for (const remove of removals) {
          const removed = remove(await queue.sendBatch(numbers(count, { key: 'old' })));
          const id = await queue.send(-1, { key: 'old' });
          assert.ok((await queue.stats()).waiting > 1, 'The send has waited for all removals.');
          assert.equal([await removed, await queue.remove(id), await countsOf(queue)], [count, true, {}]);
        }
      },
    ),

    async 'changes that are not awaited each get their own outcome, in the order of the calls for their id'({
      open,
    }) {
      const queue = await open();
      await queue.sendBatch(named('a', 'b').map((job) => ({ ...job, delayMs: HOUR })));
      const calls = [
        queue.remove('a'),
        queue.cancel('unknown'),
        queue.signal('b', 'go'),
        queue.signal('b', 'go'),
        queue.remove('a'),
        queue.send('again', { id: 'a', delayMs: HOUR }),
        queue.promote('a'),
        queue.retry('b'),
      ];
      assert.equal(await Promise.all(calls.map((call) => call.catch(({ code }) => code))), [
        true,
        'JOB_NOT_FOUND',
        true,
        false,
        false,
        'a',
        true,
        'INVALID_JOB_STATE',
      ]);
    },

    async 'a filter with an undefined field is rejected, and changes no job'({ open }) {
      const queue = await open<number>();
      await queue.sendBatch([{ value: 1, key: 'ada' }, { value: 2 }]);
      for (const filter of [{ key: undefined }, { state: 'waiting', name: undefined }] as const) {
        assert.is(await queue.remove(filter).catch(({ code }) => code), 'INVALID_ARGUMENT');
        assert.is(await queue.cancel(filter).catch(({ code }) => code), 'INVALID_ARGUMENT');
      }
      assert.is(await queue.remove({}), 2);
    },

    async 'retry() runs a finished job again, which keeps its errors but not its result'({ open, differs }) {
      const queue = await open({ attempts: 2, ...NO_BACKOFF });
      const worker = queue.process(({ attempt }) =>
        attempt === 1 ? Promise.reject(new Error('once')) : 'first',
      );
      await queue.result(await queue.send('a', { id: 'a' }));
      await worker.close();
      await queue.send('b', { id: 'b', priority: 1 });
      assert.is(await queue.retry('a'), true);
      const errors = differs(['once'], ['once'], []);
      assert.equal(await fieldsOf(queue, 'a', 'state', 'attempts', 'result', 'errors'), [
        'waiting',
        0,
        undefined,
        errors,
      ]);
      const order: string[] = [];
      queue.process(({ id }) => void order.push(id));
      await queue.idle();
      assert.equal(order, ['b', 'a']);
    },

    async 'reschedule() changes the delay and the priority of a delayed job, each without the other'({
      open,
    }) {
      const queue = await open();
      await queue.send('a', { id: 'a', delayMs: HOUR, priority: 1 });
      const read = async () => {
        const { times, priority } = (await queue.get('a')) ?? {};
        return [Math.round(((times?.due ?? 0) - epochMs()) / HOUR), priority];
      };
      await queue.reschedule('a', { delayMs: 3 * HOUR });
      assert.equal(await read(), [3, 1]);
      await queue.reschedule('a', { priority: -5 });
      assert.equal(await read(), [3, -5]);
    },

    async 'a change by filter, pause() and idle() reject an argument that they would ignore'({ open }) {
      const queue = await open();
      await queue.send('a', { delayMs: HOUR });
      const before = await queue.stats();
      for (const change of [queue.cancel, queue.retry, queue.remove, queue.promote])
        await assertRejected(Reflect.apply(change, queue, [{}, { limit: 1 }]), 'INVALID_ARGUMENT', /list\(/);
      await assertRejected(Reflect.apply(queue.pause, queue, [true]), 'INVALID_ARGUMENT', /worker\.pause/);
      await assertRejected(Reflect.apply(queue.idle, queue, [{ timeoutMs: 1 }]), 'INVALID_ARGUMENT', /race/);
      assert.equal(await queue.stats(), before);
    },
  },

  '`reschedule()` with a delay, for a job that waits': refused(/reschedule with delayMs/, {
    async 'reschedule() delays a waiting job'({ open }) {
      const queue = await open();
      await queue.reschedule(await queue.send('a'), { delayMs: HOUR });
      assert.equal(await countsOf(queue), { delayed: 1 });
    },
  }),

  '`keep.completed`, `keep.failed`': {
    async 'what is kept is bounded by count, and failed jobs stay by default'({ open }) {
      const queue = await open<number>({ attempts: 1, keep: { completed: { count: 2 } } });
      await queue.sendBatch(numbers(8));
      queue.process(({ value }) => (value % 2 === 0 ? value : Promise.reject(new Error('odd'))));
      await queue.idle();
      assert.equal((await queue.list()).map(({ value }) => value).sort(), [1, 3, 4, 5, 6, 7]);
    },

    async 'a job is removed once it is older than ageMs'({ open, differs }) {
      const queue = await open({ keep: { completed: { ageMs: 1_000 } } });
      const completed = queue.result(await queue.send('old', { id: 'old' }));
      queue.process(ignore);
      await completed;
      await sleep(1_100);
      await untilState(queue, 'old', differs(undefined, 'completed'));
      await queue.send('new');
      await untilState(queue, 'old', undefined);
    },
  },

  '`backup()`': refused(/backup/, {
    'backup() writes a copy of the data directory': real(async ({ open }) => {
      const queue = await open();
      const root = makeTemporaryDirectory();
      try {
        await queue.backup(join(root, 'backup'));
        assert.ok(holdsCluster(join(root, 'backup')));
      } finally {
        rmSync(root, { recursive: true, force: true });
      }
    }),
  }),

  '`keep.cancelled`': refused(/keep.cancelled/, {
    async 'a cancelled job is kept within its bounds, and can be retried'({ open }) {
      const queue = await open({ keep: { cancelled: { count: 1 } } });
      await queue.sendBatch(named('a', 'b'));
      assert.equal([await queue.cancel({}), await queue.retry({ state: 'cancelled' })], [2, 1]);
      await queue.configure({ keep: { cancelled: { ageMs: 20 } } });
      await queue.cancel('b');
      await untilState(queue, 'b', undefined);
    },
  }),
};
