import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import * as assert from 'uvu/assert';
import { type Job, type JobError, type JobInfo, type Queue, UnrecoverableError } from '../../../src/index.ts';
import type { EncodedJob, Lease } from '../../../src/queue/client/backend.ts';
import { MAX_JOB_RESULT_BYTES, MAX_JOB_STEP_BYTES } from '../../../src/queue/limits.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import {
  circular,
  countsOf,
  fieldsOf,
  HeldJobs,
  HOUR,
  ignore,
  moduleOf,
  NO_BACKOFF,
  named,
  quiesce,
  untilState,
} from '../api-fixtures.ts';
import { assertDelay, epochMs, sleep, until } from '../time.ts';
import { everywhere, type Features, real, slow, type Trial, tagged } from './trial.ts';

type AnyQueue = Pick<Queue, 'get' | 'stats'>;

const MONTH = 30 * 24 * HOUR;

/** Returns each step as its name and its state. */
async function stepsOf(queue: AnyQueue, id: string): Promise<string[]> {
  return (await queue.get(id))?.steps.map(({ name, state }) => `${name} ${state}`) ?? [];
}

async function untilWaitsFor(queue: AnyQueue, id: string, step: string): Promise<void> {
  await until(`the job waits for ${step}`, async () =>
    (await stepsOf(queue, id)).includes(`${step} waiting`),
  );
  await untilState(queue, id, 'suspended');
}

async function childOf(queue: AnyQueue, id: string, step: string): Promise<string> {
  await untilWaitsFor(queue, id, step);
  return (await queue.get(id))?.steps.find(({ name }) => name === step)?.child?.id as string;
}

/** Runs a handler that makes a mistake, which must fail its job at once. Resolves to the code of the error. */
async function mistake({ open }: Trial, handler: (job: Job<string>) => unknown): Promise<string | undefined> {
  const queue = await open(NO_BACKOFF);
  const worker = queue.process(handler);
  const id = await queue.send('a');
  const { cause } = await assertRejected(queue.result(id), 'JOB_FAILED');
  await until('the slot is free', () => worker.running === 0);
  assert.equal(await fieldsOf(queue, id, 'attempts'), [1]);
  return (cause as JobError).code;
}

export const steps: Features = {
  '`job.step()`': {
    'a run goes on after the last stored step, and a step has its own attempts': everywhere(
      {},
      async (queue, other) => {
        const calls: string[] = [];
        queue.process(async (job) => {
          const flaky = (name: string) =>
            job.step(name, ({ attempt }) => {
              if (calls.push(`${name} ${attempt}`) && attempt < 3) throw new Error('once more');
              return calls.length;
            });
          const results = [await flaky('first'), await flaky('second')];
          if (job.attempt === 1) throw new Error('of the handler');
          return results;
        });
        const id = await other.send('a', { attempts: 3, backoff: { baseMs: 50 } });
        assert.equal(await other.result(id), [3, 6]);
        assert.equal(calls, ['first 1', 'first 2', 'first 3', 'second 1', 'second 2', 'second 3']);
        assert.equal(await fieldsOf(other, id, 'attempts', 'errors'), [2, ['of the handler']]);
        const { steps, times } = (await other.get(id)) as JobInfo;
        assert.equal(
          steps.map(({ times: _, ...step }) => step),
          [
            { name: 'first', type: 'step', state: 'completed', result: 3, attempts: 3 },
            { name: 'second', type: 'step', state: 'completed', result: 6, attempts: 3 },
          ],
        );
        for (const {
          times: { started, finished = 0 },
        } of steps)
          assert.ok(times.sent <= started && started <= finished);
        assert.equal((await other.list())[0].steps, steps);
      },
    ),

    async "a step waits for its next attempt as a sleep does, with its job's backoff or its error's delay"({
      open,
    }) {
      const queue = await open({ backoff: { baseMs: HOUR, maxMs: HOUR } });
      const times: number[] = [];
      const worker = queue.process((job) =>
        job.step('flaky', ({ attempt }) => {
          times.push(epochMs());
          if (attempt < 4)
            throw Object.assign(new Error(`${attempt}`), attempt === 3 && { retryAfterMs: 200 });
        }),
      );
      const id = await queue.send('a');
      for (const attempts of [1, 2]) {
        await until(
          'the attempt is recorded',
          async () => (await queue.get(id))?.steps[0]?.attempts === attempts,
        );
        await untilState(queue, id, 'suspended');
        const [
          {
            state,
            error,
            times: { due = 0 },
          },
        ] = ((await queue.get(id)) as JobInfo).steps;
        assert.equal([state, error?.message, worker.running], ['waiting', `${attempts}`, 0]);
        assert.ok(due >= times[attempts - 1] + HOUR);
        assert.ok(await queue.promote(id));
      }
      await queue.result(id);
      assertDelay(times[3] - times[2], 200);
    },

    async 'a step that gets another attempt emits retrying, and counts as retrying until it succeeds'({
      open,
      place,
    }) {
      const queue = await open({ backoff: { baseMs: HOUR, maxMs: HOUR } });
      const events: unknown[] = [];
      queue.on('retrying', ({ id, error }) => events.push([id, error.step, error.attempt, error.message]));
      queue.process(async (job) => {
        await job.step('flaky', ({ attempt }) => attempt === 3 || Promise.reject(new Error('no')));
        await job.waitFor('end');
      });
      // The row of `stats()` declares that BullMQ has no such count.
      const assertCount = async (count: number) =>
        assert.is((await queue.stats()).retrying, place.name === 'data directory' ? count : undefined);
      await queue.send('a', { id: 'a' });
      for (const count of [1, 2]) {
        await until('the event has arrived', () => events.length === count);
        await untilState(queue, 'a', 'suspended');
        await assertCount(1);
        await queue.promote('a');
      }
      await untilWaitsFor(queue, 'a', 'end');
      await assertCount(0);
      assert.equal(
        events,
        [1, 2].map((attempt) => ['a', 'flaky', attempt, 'no']),
      );
    },

    async 'the first run gets the decoded result too'({ open }) {
      const queue = await open(NO_BACKOFF);
      const seen: unknown[] = [];
      queue.process(async (job) => {
        const { date } = await job.step('date', () => ({ date: new Date(0) }));
        seen.push(
          date satisfies string,
          await job.step('nothing', ignore),
          await job.step('odd', () => '\0\ud800'),
        );
        if (job.attempt === 1) throw new Error('once more');
      });
      await queue.result(await queue.send('a'));
      const once = ['1970-01-01T00:00:00.000Z', undefined, '\0\ud800'];
      assert.equal(seen, [...once, ...once]);
    },

    async 'steps match by name, so new code may add, drop and reorder them'({ open }) {
      const queue = await open();
      const calls: string[] = [];
      const handler = (names: string[]) => async (job: Job<string>) => {
        const results: number[] = [];
        for (const name of names) results.push(await job.step(name, () => calls.push(name)));
        await job.waitFor('deployed');
        return results;
      };
      const old = queue.process(handler(['a', 'b', 'c']));
      const id = await queue.send('a');
      await untilState(queue, id, 'suspended');
      await old.close();
      queue.process(handler(['new', 'c', 'a']));
      await queue.signal(id, 'deployed');
      assert.equal(await queue.result(id), [4, 3, 1]);
    },

    async 'steps settle in the order in which they ended, in every run'({ open }) {
      const queue = await open();
      const [held, caught] = [new HeldJobs(), [] as string[]];
      queue.process(async (job) => {
        const fail = (name: string) => async () => {
          if (name === 'slow') await held.handler(job);
          throw new Error(name);
        };
        const both = ['slow', 'quick'].map((name) => job.step(name, fail(name), { attempts: 1 }));
        await Promise.all(both).catch(({ message }) => {
          held.release();
          return job.step(`undo ${message}`, ignore).then(() => caught.push(message));
        });
        await job.sleep('a moment', 1);
      });
      await queue.result(await queue.send('a'));
      assert.equal(caught, ['quick', 'quick']);
    },

    async 'a loop of progress() lets timers fire after its job was cancelled'({ open }) {
      const queue = await open();
      let [isDone, reports] = [false, 0];
      const worker = queue.process(async (job) => {
        await Promise.all([once(job.signal, 'abort'), queue.cancel(job.id)]);
        void sleep(1).then(() => (isDone = true));
        while (!isDone && ++reports < 100_000) await job.progress(1);
      });
      await queue.send('a');
      await until('the handler has ended', () => isDone && worker.running === 0);
      assert.ok(reports < 100_000);
    },

    async 'a handler that awaits progress() in a loop sees its step end, in every run'({ open }) {
      const queue = await open({ attempts: 1 });
      queue.on('failed', ignore).process(async (job) => {
        let isDone = false;
        void job
          .step('work', () => sleep(5))
          .then(() => {
            isDone = true;
          });
        for (let count = 0; !isDone; count++) {
          if (count === 2_000) throw new Error('The step does not settle.');
          await job.progress(count);
        }
        await job.sleep('a moment', 1);
      });
      await queue.result(await queue.send('a'));
    },

    async 'a step that keeps reporting progress holds up no other'({ open }) {
      const queue = await open();
      queue.process(async (job) => {
        let isDone = false;
        const busy = job.step('busy', async () => {
          while (!isDone) await job.progress(1);
        });
        isDone = await job.step('quick', () => true);
        await busy;
      });
      await untilState(queue, await queue.send('a'), 'completed');
    },

    async 'a job lists its steps in the order of their first calls, whatever the clock and new code do'({
      open,
    }) {
      const queue = await open(NO_BACKOFF);
      const { backend } = queue;
      const consume = backend.consume.bind(backend);
      const withStoppedClock = (lease: Lease): Lease => {
        const write = lease.writeStep.bind(lease);
        lease.writeStep = (name, content) => write(name, content.replace(/"started":\d+/, '"started":1'));
        return lease;
      };
      backend.consume = ({ run, ...options }) =>
        consume({ ...options, run: (leases, free) => run(leases.map(withStoppedClock), free) });
      queue.process(async (job) => {
        for (const name of job.attempt === 1 ? ['c', 'b'] : ['a', 'c']) await job.step(name, ignore);
        if (job.attempt === 1) throw new Error('new code');
      });
      const id = await queue.send('a');
      await queue.result(id);
      assert.equal(await stepsOf(queue, id), ['c completed', 'b completed', 'a completed']);
    },

    async "a step's context can be spread"({ open }) {
      const queue = await open();
      queue.process((job) => job.step('a', (context) => Object.keys({ ...context }).sort()));
      assert.equal(await queue.result(await queue.send('a')), ['attempt', 'idempotencyKey']);
    },

    async 'the idempotency key is the same in each run of a step, and of no other'({ open }) {
      const queue = await open(NO_BACKOFF);
      const keys: string[] = [];
      queue.process(async (job) => {
        for (const name of ['a', 'b'])
          await job.step(name, ({ idempotencyKey }) => {
            if (keys.push(idempotencyKey) === 1) throw new Error('once more');
          });
      });
      for (const id of ['x', 'y', 'x']) await queue.result(await queue.send('a', { id }));
      assert.is(keys[0], keys[1]);
      assert.equal([keys.length, new Set(keys).size], [7, 6]);
      assert.match(keys[0], /^[\da-f]{32}$/);
    },

    async 'jobs with one id that are sent in the same millisecond have different keys'({ open }) {
      const queue = await open();
      const { backend } = queue;
      const [send, sentAt] = [backend.send.bind(backend), epochMs()];
      backend.send = (jobs) => send(jobs.map((job) => ({ ...job, body: { ...job.body, sentAt } })));
      queue.process((job) => job.step('key', ({ idempotencyKey }) => idempotencyKey));
      const keyOfNext = async () => queue.result(await queue.send('a', { id: 'x' }));
      assert.is.not(await keyOfNext(), await keyOfNext());
    },

    async 'catch sees only the final failure, and the same in every run'({ open }) {
      const queue = await open(NO_BACKOFF);
      const calls: string[] = [];
      const thrown = Object.assign(new RangeError('out of stock'), { code: 'E_STOCK' });
      queue.process(async (job) => {
        try {
          await job.step('ship', () => Promise.reject(calls.push('ship') && thrown), { attempts: 2 });
        } catch (error) {
          const { name, code } = error as JobError;
          calls.push(`${name} ${code} ${error instanceof RangeError}`);
          await job.step('refund', () => calls.push('refund'));
          await job.sleep('a moment', 1);
        }
      });
      const id = await queue.send('a');
      await queue.result(id);
      assert.equal(calls, ['ship', 'ship', 'RangeError E_STOCK false', 'refund', 'RangeError E_STOCK false']);
      assert.equal(await stepsOf(queue, id), ['ship failed', 'refund completed', 'a moment completed']);
    },

    async 'a final failure that leaves the handler fails the job at once, and a retry forgets only that one'({
      open,
    }) {
      const queue = await open(NO_BACKOFF);
      const calls: string[] = [];
      queue.on('failed', ignore).process(async (job) => {
        const step = (name: string) => {
          const run = () => (calls.push(name) <= 7 ? Promise.reject(new Error(name)) : 'done');
          return job.step(name, run, { attempts: 2 });
        };
        return [await step('caught').catch(({ message }) => message), await step('uncaught')];
      });
      const id = await queue.send('a');
      for (const count of [4, 6]) {
        const { cause } = await assertRejected(queue.result(id), 'JOB_FAILED');
        assert.equal([(cause as JobError).step, calls.length], ['uncaught', count]);
        assert.equal(await fieldsOf(queue, id, 'attempts'), [1]);
        await queue.retry(id);
      }
      assert.equal([await queue.result(id), calls.lastIndexOf('caught')], [['caught', 'done'], 1]);
    },

    async 'one retry is enough for parallel branches that have failed together'({ open }) {
      const [queue, children] = [await open({ attempts: 1 }), await open({ attempts: 1 })];
      let isDown = true;
      const work = () => (isDown ? Promise.reject(new Error('down')) : 'done');
      children.on('failed', ignore).process(work);
      queue.on('failed', ignore).process(async (job) => {
        const caught = await job.step('caught', work).catch(() => 'caught');
        const branches = ['a', 'b'].flatMap((n) => [job.step(n, work), job.call(`child ${n}`, children, n)]);
        await Promise.allSettled(branches);
        return [caught, ...(await Promise.all(branches))];
      });
      const id = await queue.send('a');
      await assertRejected(queue.result(id), 'JOB_FAILED');
      await queue.retry(id);
      await assertRejected(queue.result(id), 'JOB_FAILED');
      isDown = false;
      await children.retry({});
      await until('the outcomes have arrived', async () => {
        const entries = (await queue.backend.get(id, true))?.entries.values() ?? [];
        return [...entries].filter((entry) => entry?.startsWith('{"state":"completed"')).length === 2;
      });
      await queue.retry(id);
      assert.equal(await queue.result(id), ['caught', 'done', 'done', 'done', 'done']);
    },

    async 'one retry takes the new results of the children that failed later, also with a step in finally'({
      open,
    }) {
      const [queue, children] = [await open({ attempts: 1 }), await open({ attempts: 1 })];
      let isDown = true;
      children.on('failed', ignore).process(() => (isDown ? Promise.reject(new Error('down')) : 'done'));
      queue.on('failed', ignore).process(async (job) => {
        const caught = await job.call('earlier', children, 'c').catch(() => 'caught');
        const calls = Array.from({ length: 8 }, (_, n) => job.call(`${n}`, children, 'c'));
        try {
          return [caught, ...(await Promise.all(calls))];
        } finally {
          await Promise.allSettled(calls);
          await job.step('clean up', ignore);
        }
      });
      const id = await queue.send('a');
      await assertRejected(queue.result(id), 'JOB_FAILED');
      isDown = false;
      await children.retry({});
      await until('the outcomes have arrived', async () => {
        const entries = (await queue.backend.get(id, true))?.entries.values() ?? [];
        return [...entries].filter((entry) => entry?.startsWith('{"state":"completed"')).length === 9;
      });
      await queue.retry(id);
      assert.equal(await queue.result(id), ['caught', ...Array(8).fill('done')]);
    },

    async 'the retry of a compensation does not forget the failure that it compensates'({ open }) {
      const queue = await open({ attempts: 1 });
      const calls: string[] = [];
      queue.on('failed', ignore).process(async (job) => {
        const step = (name: string) =>
          job.step(name, () => calls.push(name) > 2 || Promise.reject(new Error(name)));
        await step('ship').catch((error) => step('refund').then(() => Promise.reject(error)));
      });
      const id = await queue.send('a');
      await assertRejected(queue.result(id), 'JOB_FAILED');
      await queue.retry(id);
      await assertRejected(queue.result(id), 'JOB_FAILED');
      assert.equal(calls, ['ship', 'refund', 'refund']);
    },

    async 'one throw in a branch is not final, whatever the other branch and a finally block do'({ open }) {
      const queue = await open(NO_BACKOFF);
      const reset = Object.assign(new Error('reset'), { code: 'ECONNRESET' });
      queue.process(async (job) => {
        try {
          return await Promise.all([
            job.step('flaky', ({ attempt }) => (attempt === 1 ? Promise.reject(reset) : 1)),
            job.step('slow', () => sleep(5)).then(() => job.step('next', () => 2)),
          ]);
        } finally {
          await sleep(30);
        }
      });
      assert.equal([await queue.result(await queue.send('a')), queue.warnings], [[1, 2], []]);
    },

    async 'an UnrecoverableError ends the attempts of its step'({ open }) {
      const queue = await open();
      const errors: unknown[] = [];
      queue
        .process((job) => job.step('charge', () => Promise.reject(new UnrecoverableError('declined'))))
        .on('failed', ({ error, willRetry }) => errors.push([(error as Error).message, willRetry]));
      await assertRejected(queue.result(await queue.send('a')), 'JOB_FAILED');
      await until('the worker has emitted it', () => errors.length > 0);
      assert.equal(errors, [['declined', false]]);
    },

    async 'when the handler ends, its running steps keep the slot, finish and are stored'({ open }) {
      for (const throws of [true, false]) {
        const queue = await open(NO_BACKOFF);
        const held = new HeldJobs();
        queue.process((job) => {
          void job.step('slow', () => held.handler(job));
          if (throws && job.attempt === 1) throw new Error('once more');
        });
        const id = await queue.send('a');
        await held.started(1);
        await quiesce(queue);
        assert.equal(await countsOf(queue), { running: 1 });
        held.release();
        await queue.result(id);
        assert.equal([held.jobs.length, await stepsOf(queue, id)], [1, ['slow completed']]);
      }
    },

    async 'a step that is called after the handler has returned does not run, and causes a warning'({
      open,
    }) {
      const queue = await open();
      queue.process((job) => void job.step('first', ignore).then(() => job.step('second', ignore)));
      const id = await queue.send('a');
      await queue.result(id);
      assert.equal([await stepsOf(queue, id), queue.warnings], [['first completed'], ['INVALID_STEP']]);
    },

    async 'a step that nobody awaits causes a warning if it fails, before or after the handler returns'({
      open,
    }) {
      for (const attempts of [1, 2])
        for (const isEarly of [true, false]) {
          const queue = await open({ backoff: { baseMs: HOUR } });
          queue.process(async (job) => {
            const fail = (name: string, attempts: number) =>
              job.step(name, () => Promise.reject(new Error('no')), { attempts });
            await fail('caught', 1).catch(ignore);
            void fail('forgotten', attempts);
            if (isEarly) await job.step('awaited', () => sleep(5));
          });
          await queue.result(await queue.send('a'));
          assert.equal(queue.warnings, ['INVALID_STEP'], `${attempts} ${isEarly}`);
        }
    },

    async 'a step runs in the asynchronous context of its caller'({ open }) {
      const queue = await open();
      const tenant = new AsyncLocalStorage<string>();
      queue.process((job) =>
        Promise.all(
          ['a', 'b'].map((name) => tenant.run(name, () => job.step(name, () => tenant.getStore()))),
        ),
      );
      assert.equal(await queue.result(await queue.send('a')), ['a', 'b']);
      tenant.disable();
    },

    async 'a loop that catches the errors of a mistake ends, and frees its slot'({ open }) {
      const queue = await open();
      const worker = queue.process(async (job) => {
        for (;;) await job.step('again', ignore).catch(ignore);
      });
      await assertRejected(queue.result(await queue.send('a')), 'JOB_FAILED');
      await until('the slot is free', () => worker.running === 0);
    },

    async 'a timeout costs the job an attempt, and a running step is stored for the next run'({ open }) {
      const queue = await open(NO_BACKOFF);
      const seen: string[] = [];
      queue.on('retrying', ignore).process(async (job) => {
        const charge = () => seen.push('charge') && sleep(3_100).then(() => job.signal.aborted || 'paid');
        try {
          return await job.step('charge', charge, { attempts: 1 });
        } catch {
          return 'not paid';
        } finally {
          seen.push(`finally ${job.attempt}`);
        }
      });
      const id = await queue.send('a', { timeoutMs: 3_000 });
      assert.equal([await queue.result(id), seen], ['paid', ['charge', 'finally 2']]);
      assert.equal(await fieldsOf(queue, id, 'attempts', 'errors'), [2, ['JOB_TIMED_OUT']]);
    },

    async 'retry() runs the steps again that have failed after the last timeout'({ open }) {
      const queue = await open({ attempts: 1 });
      let isSlow = true;
      queue.on('failed', ignore).process((job) => {
        const fetch = () => isSlow && sleep(3_100).then(() => Promise.reject(new Error('too slow')));
        return Promise.all([job.step('a', fetch), job.step('b', fetch)]);
      });
      const id = await queue.send('a', { timeoutMs: 3_000 });
      const { code, step } = (await assertRejected(queue.result(id), 'JOB_FAILED')).cause as JobError;
      assert.equal([code, step, await stepsOf(queue, id)], ['JOB_TIMED_OUT', 'a', ['a failed', 'b failed']]);
      isSlow = false;
      await queue.retry(id);
      assert.equal(await queue.result(id), [false, false]);
    },

    async 'a step that returns early because a timeout has aborted the signal is not stored'({ open }) {
      const queue = await open(NO_BACKOFF);
      queue
        .on('retrying', ignore)
        .process((job) =>
          job.step('mails', () => (job.attempt > 1 ? 'all' : once(job.signal, 'abort').then(() => 'some'))),
        );
      const id = await queue.send('a', { timeoutMs: 2_000 });
      assert.equal([await queue.result(id), queue.warnings], ['all', []]);
    },

    async 'a step that outlasts a timeout keeps its slot, and runs again with the same key'({ open }) {
      const [queue, held, keys] = [await open(NO_BACKOFF), new HeldJobs(), [] as string[]];
      const worker = queue.on('retrying', ignore).process(
        (job) =>
          job.step('hangs', ({ idempotencyKey }) => keys.push(idempotencyKey) > 1 || held.handler(job), {
            attempts: 1,
          }),
        { concurrency: 2 },
      );
      const id = await queue.send('a', { timeoutMs: 3_000 });
      assert.equal([await queue.result(id), keys, worker.running], [true, [keys[0], keys[0]], 1]);
      held.release();
      await until('the slot is free', () => worker.running === 0);
      assert.equal([(await queue.get(id))?.steps[0].result, queue.warnings], [true, []]);
    },

    async 'a step that ends after a cancellation is not stored with a new job of the same id'({ open }) {
      const queue = await open();
      const held = new HeldJobs();
      const worker = queue.process((job) => job.step('only', () => held.handler(job)));
      await queue.send('old', { id: 'x' });
      await held.started(1);
      worker.pause();
      await queue.cancel('x');
      await queue.send('new', { id: 'x' });
      held.settle('old', 'stale');
      await until('the handler has settled', () => worker.running === 0);
      queue.process((job) => job.step('only', () => job.value));
      assert.is(await queue.result('x'), 'new');
    },

    async 'a handler that has lost its job reads no steps, neither of a new job with its id nor of none'({
      open,
    }) {
      for (const isSentAgain of [true, false]) {
        const queue = await open(NO_BACKOFF);
        const [held, seen] = [new HeldJobs(), [] as string[]];
        const handler = async (job: Job<string>) => {
          // A stall hides the loss from the handler, as it hides the abort of its signal.
          if (job.attempt === 2) await held.handler(job);
          seen.push(await job.step('charge', () => `receipt of ${job.value}`));
          if (job.value === 'old') throw new Error('once more');
        };
        const { backend } = queue;
        const [consume, leases] = [backend.consume.bind(backend), [] as Lease[]];
        backend.consume = ({ run, ...options }) =>
          consume({ ...options, run: (given, free) => run(leases.push(...given) ? given : [], free) });
        queue.process(handler);
        await queue.send('old', { id: 'x' });
        await held.started(1);
        leases[1].listener = undefined;
        await queue.cancel('x');
        await queue.remove('x');
        queue.process(handler);
        if (isSentAgain) await queue.result(await queue.send('new', { id: 'x' }));
        const code = await leases[1].readSteps().then(ignore, (error) => error.code);
        assert.match(code, /^JOB_(CANCELLED|STALLED)$/);
        held.release();
        await quiesce(queue);
        assert.equal(seen, ['receipt of old', ...(isSentAgain ? ['receipt of new'] : [])]);
      }
    },

    async 'a job may have many large steps'({ open }) {
      const queue = await open(NO_BACKOFF);
      let calls = 0;
      queue.process(async (job) => {
        const results = await Promise.all(
          Array.from({ length: 8 }, (_, n) => job.step(`${n}`, () => ++calls && `${n}`.repeat(400_000))),
        );
        await job.sleep('a moment', 1);
        return results.map((result) => `${result}`.at(-1)).join('');
      });
      assert.is(await queue.result(await queue.send('a')), '01234567');
      assert.is(calls, 8);
    },

    async 'a mistake with steps fails the job at once, even if the handler catches it'(trial) {
      const nap = (job: Job<string>) => job.sleep('nap', 1);
      const mistakes: [string, (job: Job<string>) => Promise<unknown>][] = [
        ['INVALID_STEP', (job) => Promise.all([job.step('a', ignore), job.sleep('a', 1)])],
        ['INVALID_STEP', async (job) => void [1, 2].map(() => job.step('not awaited', ignore))],
        ['INVALID_STEP', (job) => job.step('outer', () => job.step('inner', ignore))],
        ['INVALID_STEP', (job) => job.step('outer', () => sleep(1).then(() => job.sleep('inner', HOUR)))],
        ['INVALID_STEP', (job) => job.step('postpones', () => job.postpone(1))],
        ['INVALID_STEP', (job) => job.race('empty', {})],
        ['INVALID_STEP', (job) => job.race('array', [nap(job)] as never)],
        ['INVALID_STEP', (job) => job.race('of a timer', { nap: nap(job), timer: sleep(1) })],
        ['INVALID_STEP', (job) => job.race('of a step', { nap: nap(job), step: job.step('a', ignore) })],
        [
          'INVALID_STEP',
          (job) => [nap(job)].map((a) => job.race('one', { a }).then(() => job.race('two', { a })))[0],
        ],
        ['INVALID_RECORD', (job) => job.step('circular', () => circular)],
        ['MESSAGE_TOO_LARGE', (job) => job.step('large', () => 'x'.repeat(500_000))],
        ['INVALID_ARGUMENT', (job) => job.step('', ignore)],
        ['INVALID_ARGUMENT', (job) => job.step('no function', Promise.resolve() as never)],
        ['INVALID_ARGUMENT', (job) => job.sleep('in words', '1 day' as never)],
        ['INVALID_ARGUMENT', (job) => job.sleep('not a number', Number.NaN)],
        ['INVALID_ARGUMENT', (job) => job.sleepUntil('in words', 'tomorrow')],
        ['INVALID_ARGUMENT', (job) => job.step('never', ignore, { attempts: 0 })],
        ['INVALID_ARGUMENT', (job) => job.call('by name', 'printing' as never, 1)],
      ];
      for (const [code, make] of mistakes)
        assert.is(await mistake(trial, (job) => make(job).catch(ignore)), code, `${make}`);
    },

    async 'a name that new code uses for another type of step fails the job'({ open }) {
      const queue = await open(NO_BACKOFF);
      queue.process(async (job) => {
        await (job.attempt === 1 ? job.step('a', ignore) : job.sleep('a', 1));
        throw new Error('once more');
      });
      const id = await queue.send('a');
      await untilState(queue, id, 'failed');
      assert.equal(await fieldsOf(queue, id, 'errors'), [['once more', 'INVALID_STEP']]);
    },

    'batches and worker threads refuse steps': real(async ({ open }) => {
      for (const isBatch of [true, false]) {
        const queue = await open({ attempts: 1 });
        if (isBatch) queue.processBatch(([job]) => job.step('a', ignore), { size: 100 });
        else queue.process(moduleOf("export default (job) => job.sleep('a', 1)"));
        const { cause } = await assertRejected(queue.result(await queue.send('a')), 'JOB_FAILED');
        assert.is((cause as JobError).code, 'UNSUPPORTED');
      }
    }),
  },

  '`job.sleep()`, `job.waitFor()`, `signal()`': {
    async 'a suspension frees the slot, costs no attempt, and is invisible to catch and finally'({ open }) {
      const queue = await open({ attempts: 1, limit: { running: 1 } });
      const seen: string[] = [];
      const worker = queue.process(async (job) => {
        try {
          await job.sleep('a month', MONTH);
        } catch {
          seen.push('catch');
        } finally {
          seen.push(`finally ${job.id}`);
        }
      });
      await queue.sendBatch(named('a', 'b'));
      await untilState(queue, 'a', 'suspended');
      await untilState(queue, 'b', 'suspended');
      assert.equal([await countsOf(queue), worker.running, seen], [{ suspended: 2 }, 0, []]);
      const [{ times, ...step }] = (await queue.list({ state: 'suspended' }))[0].steps;
      assert.equal(step, { name: 'a month', type: 'sleep', state: 'waiting', result: undefined });
      assert.equal(times, { started: times.started, due: times.started + MONTH });
      assert.is(await queue.promote({}), 0);
      assert.ok(await queue.promote('b'));
      await queue.result('b');
      assert.equal([await countsOf(queue), seen], [{ suspended: 1, completed: 1 }, ['finally b']]);
    },

    async "promote() ends a job's backoff, and not the sleep of an earlier run"({ open }) {
      const queue = await open({ backoff: { baseMs: HOUR } });
      queue.process(async (job) => {
        const nap = job.sleep('nap', MONTH);
        await job.waitFor('go');
        if (job.attempt === 1) throw new Error('on purpose');
        await nap;
      });
      const id = await queue.send('a');
      await untilWaitsFor(queue, id, 'go');
      await queue.signal(id, 'go');
      await untilState(queue, id, 'delayed');
      await queue.promote(id);
      await untilWaitsFor(queue, id, 'nap');
    },

    async 'a sleep does not end early'({ open }) {
      const queue = await open({ attempts: 1 });
      queue.process(async (job) => {
        const before = await job.step('before', () => epochMs());
        await Promise.all([job.sleep('short', 20), job.sleep('long', 300)]);
        return epochMs() - before;
      });
      assertDelay((await queue.result(await queue.send('a'))) as number, 300);
    },

    async 'a wait keeps its end whatever its arguments are on replay, and a time in the past is now'({
      open,
    }) {
      const queue = await open({ attempts: 1 });
      const at = epochMs() + 100;
      let runs = 0;
      queue.process(async (job) => {
        await job.sleep('computed', at - epochMs() + 0.5);
        await job.sleep('invalid later', runs++ === 0 ? 1.5 : Number.NaN);
        await job.sleepUntil('past', new Date(0));
        await job.sleepUntil('as JSON', await job.step('date', () => new Date(epochMs() + 20)));
        return (await job.waitFor('none', { timeoutMs: -1 })) ?? epochMs();
      });
      const id = await queue.send('a');
      assert.ok(((await queue.result(id)) as number) > at + 20);
      const { steps } = (await queue.get(id)) as JobInfo;
      const delays = steps.slice(1, 3).map(({ times: { started, due = 0 } }) => due - started);
      assert.equal(delays, [2, 0]);
    },

    async 'a wait begins when it is called, and stays open if the handler throws'({ open }) {
      const queue = await open({ backoff: { baseMs: 40 } });
      const held = new HeldJobs();
      queue.process(async (job) => {
        const nap = job.sleep('nap', MONTH);
        if (job.attempt === 1) throw new Error('once more');
        await job.step('work', () => held.handler(job));
        await nap;
      });
      const id = await queue.send('a');
      await held.started(1);
      const { steps, errors } = (await queue.get(id)) as JobInfo;
      // The two times come from clocks that round differently. The second attempt comes much later.
      assert.ok(steps[0].state === 'waiting' && steps[0].times.started <= errors[0].time + 1);
      held.release();
    },

    async "the job's own calls do not suspend it while a wait is open"({ open }) {
      const queue = await open();
      const seen: number[] = [];
      queue.process(async (job) => {
        const [first, go] = [job.progress(1), job.waitFor('go')];
        await first;
        await job.progress(2);
        await job.step('after', () => seen.push(2));
        await go;
      });
      const id = await queue.send('a');
      await untilWaitsFor(queue, id, 'go');
      assert.equal([seen, await fieldsOf(queue, id, 'progress'), queue.warnings], [[2], [2], []]);
    },

    'a signal counts whether it comes before, during or after the wait begins': everywhere(
      {},
      async (queue, other) => {
        const held = new HeldJobs();
        await other.send('a', { id: 'a' });
        assert.ok(await other.signal('a', 'early', { n: 1 }));
        queue.process(async (job) => {
          const early = await job.waitFor('early');
          await job.step('work', () => held.handler(job));
          return [early, await job.waitFor('during'), await job.waitFor('late', { timeoutMs: HOUR })];
        });
        await held.started(1);
        await other.signal('a', 'during', 2);
        held.release();
        await untilWaitsFor(other, 'a', 'late');
        await other.signal('a', 'late');
        assert.equal(await other.result('a'), [{ n: 1 }, 2, null]);
        const { signals, steps } = (await other.get('a')) as JobInfo;
        assert.equal(signals.map(({ name, body }) => [name, body]).sort(), [
          ['during', 2],
          ['early', { n: 1 }],
          ['late', null],
        ]);
        assert.equal(
          steps.map(({ result }) => result),
          [{ n: 1 }, undefined, 2, null],
        );
      },
    ),

    async 'no signal is lost while its job is being suspended'({ open }) {
      const queue = await open<number>();
      queue.process(
        (job) => {
          sleep(job.value % 8)
            .then(() => queue.signal(job.id, 'go', job.value))
            .catch(ignore);
          return job.waitFor('go');
        },
        { concurrency: 4 },
      );
      const values = [...Array(40).keys()];
      const ids = await queue.sendBatch(values.map((value) => ({ value })));
      assert.equal(await Promise.all(ids.map((id) => queue.result(id))), values);
    },

    async 'the first signal of a name counts, and a job that is finished or unknown takes none'({ open }) {
      const queue = await open();
      const id = await queue.send('a');
      assert.equal(await Promise.all([queue.signal(id, 'go', 1), queue.signal(id, 'go', 2)]), [true, false]);
      await assertRejected(queue.signal(id, 'large', 'x'.repeat(100_000)), 'MESSAGE_TOO_LARGE');
      await assertRejected(queue.signal(id, ''), 'INVALID_ARGUMENT');
      queue.process((job) => job.waitFor('go'));
      assert.is(await queue.result(id), 1);
      assert.is(await queue.signal(id, 'go', 3), false);
      await assertRejected(queue.signal(id, 'other'), 'INVALID_JOB_STATE');
      await assertRejected(queue.signal('unknown', 'go'), 'JOB_NOT_FOUND');
    },

    async 'a wait that has timed out stays so, even if its signal comes later'({ open }) {
      const queue = await open();
      queue.process(async (job) => [
        (await job.waitFor('answer', { timeoutMs: 1 })) ?? 'none',
        await job.waitFor('end'),
      ]);
      const id = await queue.send('a');
      await untilWaitsFor(queue, id, 'end');
      assert.is(await queue.promote(id), false);
      await queue.signal(id, 'answer', 'late');
      await queue.signal(id, 'end', 1);
      assert.equal(await queue.result(id), ['none', 1]);
    },

    async 'a race has the same winner in every run, and closes its losers'({ open }) {
      const queue = await open();
      const seen: unknown[] = [];
      queue.process(async (job) => {
        const waits = { a: job.waitFor('a'), b: job.waitFor('b'), late: job.sleep('late', MONTH) };
        void waits.a.then(() => seen.push('loser'));
        seen.push(await job.race('race', waits));
        // An open loser would suspend the job here.
        await sleep(5);
        await job.waitFor('end');
      });
      const id = await queue.send('a');
      await untilWaitsFor(queue, id, 'late');
      await queue.signal(id, 'b', 2);
      await untilWaitsFor(queue, id, 'end');
      const expected = ['a abandoned', 'b completed', 'late abandoned', 'race completed', 'end waiting'];
      assert.equal([await stepsOf(queue, id), await queue.promote(id)], [expected, false]);
      await queue.backend.signal(id, 'signal a', '{"time":1,"content":"as if earlier"}');
      await queue.signal(id, 'end');
      await queue.result(id);
      assert.ok(seen.length >= 2);
      assert.equal([seen, queue.warnings], [seen.map(() => ({ winner: 'b', value: 2 })), []]);
    },

    async 'a handler that awaits the loser of a race gives up its slot at its timeout'({ open }) {
      const queue = await open({ attempts: 1 });
      const worker = queue.on('failed', ignore).process(async (job) => {
        const loser = job.waitFor('never');
        await job.race('race', { loser, go: job.waitFor('go') });
        await loser;
      });
      worker.pause();
      const id = await queue.send('a', { timeoutMs: 1_000 });
      await queue.signal(id, 'go');
      worker.resume();
      const { cause } = await assertRejected(queue.result(id), 'JOB_FAILED');
      assert.is((cause as JobError).code, 'JOB_TIMED_OUT');
      await until('the slot is free', () => worker.running === 0);
    },

    async 'a new race with a wait that has lost an earlier one fails the job'({ open }) {
      const queue = await open(NO_BACKOFF);
      queue.process(async (job) => {
        const { attempt } = job;
        await job.race(`race ${attempt}`, {
          late: job.sleep('late', HOUR),
          go: job.waitFor(`go ${attempt}`),
        });
        throw new Error('new code');
      });
      const id = await queue.send('a');
      await queue.signal(id, 'go 1');
      await untilState(queue, id, 'failed');
      assert.equal(await fieldsOf(queue, id, 'errors'), [['new code', 'INVALID_STEP']]);
    },

    async 'the wait that has ended first wins a race, even if all have ended when the job resumes'({ open }) {
      const queue = await open();
      queue.process((job) => job.race('race', { late: job.sleep('late', HOUR), go: job.waitFor('go') }));
      await queue.sendBatch(named('in time', 'too late'));
      await until('both are suspended', async () => (await queue.stats()).suspended === 2);
      await queue.pause();
      for (const [id, time] of [
        ['in time', 1],
        ['too late', epochMs() + 2 * HOUR],
      ] as const) {
        await queue.promote(id);
        await queue.backend.signal(id, 'signal go', JSON.stringify({ time, content: 1 }));
      }
      await queue.resume();
      assert.equal(await queue.result('in time'), { winner: 'go', value: 1 });
      assert.equal(await queue.result('too late'), { winner: 'late' });
    },

    async 'signals end their waits in the order in which they were stored, whatever their times'({ open }) {
      const queue = await open();
      const runs: string[][] = [];
      const worker = queue.process(async (job) => {
        const seen = runs[runs.push([]) - 1];
        const waits = Object.fromEntries(['a', 'b', 'c'].map((name) => [name, job.waitFor(name)]));
        for (const [name, wait] of Object.entries(waits)) void wait.then(() => seen.push(name));
        seen.push(`${(await job.race('race', waits)).winner} has won`);
        await job.sleep('a moment', 1);
      });
      const id = await queue.send('a');
      await untilState(queue, id, 'suspended');
      await queue.pause();
      for (const [name, time] of Object.entries({ c: 2, b: 2, a: 1 }))
        await queue.backend.signal(id, `signal ${name}`, JSON.stringify({ time }));
      await queue.resume();
      await queue.result(id);
      await worker.close();
      assert.equal(runs.slice(-2), Array(2).fill(['c', 'c has won', 'b', 'a']));
      assert.equal(
        (await queue.get(id))?.signals.map(({ name }) => name),
        ['c', 'b', 'a'],
      );
    },

    async 'a job is suspended only once its running steps are stored'({ open }) {
      const queue = await open();
      const held = new HeldJobs();
      queue.process((job) => Promise.all([job.waitFor('go'), job.step('work', () => held.handler(job))]));
      const id = await queue.send('a');
      await held.started(1);
      await quiesce(queue);
      assert.equal(await countsOf(queue), { running: 1 });
      held.settle('a', 2);
      await untilState(queue, id, 'suspended');
      await queue.signal(id, 'go', 1);
      assert.equal([await queue.result(id), held.jobs.length], [[1, 2], 1]);
    },

    async 'a handler that goes on after its suspension gets one warning, and none of its calls settles'({
      open,
    }) {
      const queue = await open();
      const seen: unknown[] = [];
      const worker = queue.process(async (job) => {
        const timer =
          seen.length === 0 ? until('the job is suspended', () => worker.running === 0) : new Promise(ignore);
        if (await Promise.race([job.waitFor('go'), timer])) return 'by the signal';
        const calls = [job.step('late', () => seen.push('ran')), job.progress(1), job.sleep('nap', 1)];
        seen.push('went on');
        return seen.push(await Promise.race(calls));
      });
      const id = await queue.send('a');
      await until('the worker has warned', () => queue.warnings.length > 0);
      await quiesce(queue);
      assert.equal([seen, queue.warnings], [['went on'], ['INVALID_STEP']]);
      assert.equal(await fieldsOf(queue, id, 'state', 'attempts', 'progress'), ['suspended', 0, undefined]);
      await queue.signal(id, 'go', true);
      assert.is(await queue.result(id), 'by the signal');
    },

    async 'Promise.race leaves its losers open, so a signal can stop a loop of steps and sleeps'({ open }) {
      const queue = await open();
      const id = await queue.send('a');
      queue.process(async (job) => {
        const stop = job.waitFor('stop').then(() => true);
        for (let round = 0; ; round++) {
          await job.step(`poll ${round}`, ignore);
          if (await Promise.race([stop, job.sleep(`pause ${round}`, HOUR)])) return;
        }
      });
      await untilWaitsFor(queue, id, 'pause 0');
      await queue.promote(id);
      await untilWaitsFor(queue, id, 'pause 1');
      await queue.signal(id, 'stop');
      await queue.result(id);
    },

    async 'a cancellation frees the slot of a handler whose wait never settles'({ open }) {
      const queue = await open();
      const held = new HeldJobs();
      const worker = queue.process(async (job) => {
        const approval = (async () => job.waitFor('approval'))();
        await job.step('work', () => held.handler(job)).catch(ignore);
        await approval;
      });
      const id = await queue.send('a');
      await held.started(1);
      await queue.cancel(id);
      await until('the signal has aborted', () => held.jobs[0].signal.aborted);
      held.release();
      await until('the slot is free', () => worker.running === 0);
    },

    async 'a suspended job can be cancelled and removed'({ open, differs }) {
      const queue = await open();
      queue.process((job) => job.waitFor('go', { timeoutMs: MONTH }));
      await queue.sendBatch(named('a', 'b'));
      await until('both are suspended', async () => (await queue.stats()).suspended === 2);
      await queue.cancel('a');
      assert.is(await queue.remove({ state: 'suspended' }), 1);
      assert.equal(await countsOf(queue), differs<object>({ cancelled: 1 }, {}));
      await queue.send('b', { id: 'b' });
      await untilWaitsFor(queue, 'b', 'go');
      await queue.signal('b', 'go', 1);
      assert.is(await queue.result('b'), 1);
    },
  },

  '`job.call()`': {
    'children are sent once, and their results come back': everywhere<number>(
      {},
      async (queue, other, { open }) => {
        const squares = await open<number, number>({ keep: { completed: { count: 0 } } });
        const values: number[] = [];
        squares.process(({ value }) => values.push(value) && value * value, { concurrency: 4 });
        queue.process(async (job) => {
          const results = await Promise.all(
            [...Array(job.value).keys()].map((n) => job.call(`square ${n}`, squares, n)),
          );
          return job.call(
            'square of the sum',
            squares,
            results.reduce((sum, each) => sum + each),
          );
        });
        assert.is(await other.result(await other.send(12)), 506 ** 2);
        assert.equal(
          values.sort((one, next) => one - next),
          [...Array(12).keys(), 506],
        );
      },
    ),

    async 'a child gets its value as it was at the call'({ open }) {
      const [parents, children] = [await open(), await open<number[]>()];
      children.process(({ value }) => value);
      parents.process((job) => {
        const batch: number[] = [];
        return Promise.all([1, 2].map((n) => job.call(`${batch.push(n)}`, children, batch)));
      });
      assert.equal(await parents.result(await parents.send('p')), [[1], [1, 2]]);
    },

    async 'a parent does not hold the only slot that its children need'({ open }) {
      const queue = await open<number, number>({ limit: { running: 1 } });
      queue.process(async (job) =>
        job.value === 0 ? 1 : job.value * (await job.call('rest', queue, job.value - 1)),
      );
      assert.is(await queue.result(await queue.send(3)), 6);
    },

    async 'a parent and its child name each other, and a child has its own options'({ open }) {
      const [parents, children] = [await open(), await open({ attempts: 2 })];
      parents.process((job) => job.call('child', children, 'c', { name: 'label', key: 'k', priority: 3 }));
      const id = await parents.send('p');
      const child = await childOf(parents, id, 'child');
      await untilState(children, child, 'waiting');
      const fields = await fieldsOf(
        children,
        child,
        'parent',
        'value',
        'name',
        'key',
        'priority',
        'maxAttempts',
      );
      assert.equal(fields, [{ queue: parents.name, id }, 'c', 'label', 'k', 3, 2]);
      assert.equal((await parents.get(id))?.steps[0].child, { queue: children.name, id: child });
    },

    async 'a child that fails, is cancelled, expires or is removed rejects its call'({ open }) {
      const [parents, children] = [await open(), await open({ attempts: 1 })];
      parents.process((job) =>
        job
          .call('child', children, job.value, {
            delayMs: job.id === 'fails' || job.id === 'expires' ? 0 : HOUR,
            expiresInMs: job.id === 'expires' ? 1 : 0,
          })
          .catch(({ code, cause }) => `${code} ${cause?.code}`),
      );
      await parents.sendBatch(named('fails', 'cancelled', 'expires', 'removed'));
      for (const [id, action] of [
        ['cancelled', 'cancel'],
        ['removed', 'remove'],
      ] as const) {
        const child = await childOf(parents, id, 'child');
        await untilState(children, child, 'delayed');
        await children[action](child);
      }
      await until('the child has been sent', async () =>
        (await children.list()).some(({ value }) => value === 'expires'),
      );
      await sleep(5);
      children.process(() => Promise.reject(Object.assign(new Error('no paper'), { code: 'E_PAPER' })));
      assert.equal(
        await Promise.all(['fails', 'cancelled', 'expires', 'removed'].map((id) => parents.result(id))),
        [
          'JOB_FAILED E_PAPER',
          'JOB_CANCELLED undefined',
          'JOB_CANCELLED JOB_EXPIRED',
          'JOB_NOT_FOUND undefined',
        ],
      );
    },

    async "a child's failure fails its parent at once, and retries of both make up for it"({ open }) {
      const [parents, children] = [await open(NO_BACKOFF), await open({ attempts: 1 })];
      let calls = 0;
      children.process(() => (calls++ === 0 ? Promise.reject(new Error('no paper')) : 'printed'));
      parents.process((job) => job.call('child', children, 'c'));
      const id = await parents.send('p');
      await assertRejected(parents.result(id), 'JOB_FAILED');
      assert.equal(await fieldsOf(parents, id, 'errors'), [['JOB_FAILED']]);
      assert.equal(await stepsOf(parents, id), ['child failed']);
      assert.is(await children.retry({}), 1);
      await until('the parent has the result', async () => {
        await parents.retry(id);
        return (await parents.result(id).catch(ignore)) === 'printed';
      });
      assert.is(calls, 2);
    },

    async 'a cancellation reaches children and grandchildren, even while they run'({ open }) {
      const [parents, children, grandchildren] = [await open(), await open(), await open()];
      const held = new HeldJobs();
      parents.process((job) =>
        Promise.all([job.call('a', children, 'a'), job.call('b', children, 'b', { delayMs: HOUR })]),
      );
      children.process((job) => job.call('c', grandchildren, 'c'));
      grandchildren.process(held.handler);
      const id = await parents.send('p');
      await held.started(1);
      await parents.cancel(id);
      await until('the grandchild is aborted', () => held.jobs[0].signal.aborted);
      held.release();
      const unfinished = async () =>
        Object.keys(await countsOf(children)).filter((state) => state !== 'cancelled');
      await until('no child is left', async () => (await unfinished()).length === 0);
    },

    async 'a child that has lost a race is cancelled at once, and one that is left behind when its parent returns'({
      open,
    }) {
      const [parents, children] = [await open(), await open()];
      parents.process(async (job) => {
        void job.call('left behind', children, 'left behind');
        await job.race('race', { child: job.call('loser', children, 'loser'), stop: job.waitFor('stop') });
        await job.waitFor('end');
      });
      const id = await parents.send('p');
      const untilWaiting = (...values: string[]) =>
        until(`${values} are waiting`, async () => {
          const waiting = await children.list({ state: 'waiting' });
          return `${waiting.map(({ value }) => value).sort()}` === `${values}`;
        });
      await untilWaiting('left behind', 'loser');
      await parents.signal(id, 'stop');
      await untilWaiting('left behind');
      await parents.signal(id, 'end');
      await untilWaiting();
      assert.equal((await stepsOf(parents, id)).slice(0, 2), ['left behind abandoned', 'loser abandoned']);
    },

    'promote() ends a sleep shortly after one of many children has ended': tagged(
      'alone',
      async ({ open }) => {
        const [parents, children] = [await open(), await open()];
        parents.process(async (job) => {
          for (let n = 0; n < 400; n++) void job.call(`${n}`, children, 'c');
          await job.sleep('nap', MONTH);
          return 'awake';
        });
        const id = await parents.send('p');
        // The parent resumes 100 ms after an outcome. If it is already waiting, the next child gives another chance.
        await until('the parent is promoted', async () => {
          await parents.resume();
          await untilState(parents, id, 'suspended');
          await parents.pause();
          const [child] = await children.list({ state: 'waiting', limit: 1 });
          if (child === undefined) return false;
          await children.remove(child.id);
          await until('the outcome has arrived', async () => {
            const { steps = [] } = (await parents.get(id)) ?? {};
            return steps.some((step) => step.child?.id === child.id && step.state === 'failed');
          });
          return parents.promote(id);
        });
        await parents.resume();
        await untilState(parents, id, 'completed');
      },
    ),

    async 'a child that was retried is cancelled when its parent is cancelled, is removed or completes'({
      open,
    }) {
      for (const end of ['cancel', 'remove', 'signal'] as const) {
        const [parents, children] = [await open(), await open({ attempts: 1 })];
        const held = new HeldJobs();
        children.on('failed', ignore).process(held.handler);
        parents.process((job) => job.call('child', children, 'c').catch(() => job.waitFor('end')));
        const id = await parents.send('p');
        await held.started(1);
        held.settle('c', new Error('no paper'));
        await untilWaitsFor(parents, id, 'end');
        await children.retry(held.jobs[0].id);
        await held.started(2);
        await (end === 'signal' ? parents.signal(id, 'end') : parents[end](id));
        await until(`the child is aborted after ${end}`, () => held.jobs[1].signal.aborted);
        held.release();
      }
    },

    async 'a child that was retried after its parent completed is cancelled when that is removed or replaced'({
      open,
    }) {
      for (const end of ['remove', 'send'] as const) {
        const [parents, children] = [await open(), await open()];
        const held = new HeldJobs();
        children.process(held.handler);
        const worker = parents.process((job) =>
          Promise.race([
            job.call('child', children, 'c'),
            job.call('last', children, 'last', { delayMs: HOUR }),
          ]),
        );
        await parents.send('p', { id: 'p' });
        await held.started(1);
        held.settle('c');
        await parents.result('p');
        await until('the end has reached the last child', async () => (await children.stats()).delayed === 0);
        worker.pause();
        await children.retry(held.jobs[0].id);
        await held.started(2);
        await (end === 'send' ? parents.send('p', { id: 'p' }) : parents.remove('p'));
        await until(`the child is aborted after ${end}`, () => held.jobs[1].signal.aborted);
        held.release();
      }
    },

    async 'a call that was not stored gets a child with the same id and idempotency keys again'({ open }) {
      const [parents, children] = [await open(NO_BACKOFF), await open()];
      const { backend } = parents;
      const [consume, lost] = [backend.consume.bind(backend), [] as EncodedJob[]];
      const loseCall: Lease['writeStep'] = async (_name, _content, child) => {
        lost.push(child?.job as EncodedJob);
        throw new Error('lost');
      };
      backend.consume = (options) =>
        consume({
          ...options,
          run(leases, done) {
            if (lost.length === 0) leases[0].writeStep = loseCall;
            options.run(leases, done);
          },
        });
      children.process(async (job) => [
        job.id,
        await job.step('pay', ({ idempotencyKey }) => idempotencyKey),
      ]);
      const worker = parents.process(async (job) => {
        if (lost.length === 0) worker.pause();
        return [await job.call('a', children, 'c'), await job.call('b', children, 'c')];
      });
      await parents.on('failed', ignore).send('p', { id: 'p' });
      await until('the call is lost', () => lost.length === 1);
      await children.backend.send(lost);
      const first = await children.result(lost[0].id);
      await children.remove(lost[0].id);
      await sleep(2);
      worker.resume();
      const again = (await parents.result('p')) as unknown[][];
      const ofNewParent = (await parents.result(await parents.send('p', { id: 'p' }))) as unknown[][];
      assert.equal([again[0], new Set([...again, ...ofNewParent].flat()).size], [first, 8]);
    },

    async 'a race rejects if its winner is a child that has failed'({ open }) {
      const [parents, children] = [await open(), await open({ attempts: 1 })];
      children.on('failed', ignore).process(() => Promise.reject(new Error('no')));
      parents.process((job) =>
        job.race('race', { go: job.waitFor('go'), child: job.call('child', children, 'c') }),
      );
      const { cause } = await assertRejected(parents.result(await parents.send('p')), 'JOB_FAILED');
      assert.equal([(cause as JobError).step, (cause as JobError).attempt], ['child', 1]);
    },

    async 'a call shows as failed once its child has, even before its parent has run again'({ open }) {
      const [parents, children] = [await open(), await open({ attempts: 1 })];
      parents.process(async (job) => job.call('child', children, 'c'));
      const id = await parents.send('p');
      await untilWaitsFor(parents, id, 'child');
      await parents.pause();
      children.on('failed', ignore).process(() => Promise.reject(new Error('no paper')));
      await until('the call has failed', async () => `${await stepsOf(parents, id)}` === 'child failed');
      assert.is((await parents.get(id))?.steps[0].error?.cause?.message, 'no paper');
    },

    "children's results count towards the limit of bytes, and no more than that is stored": tagged(
      'alone',
      slow(async ({ open }) => {
        const [parents, children] = [await open(), await open({ keep: { completed: { count: 0 } } })];
        const result = 'x'.repeat(MAX_JOB_RESULT_BYTES - 100);
        const fitting = Math.floor(MAX_JOB_STEP_BYTES / MAX_JOB_RESULT_BYTES);
        parents
          .on('failed', ignore)
          .process((job) =>
            Promise.all(Array.from({ length: fitting + 3 }, (_, n) => job.call(`${n}`, children, 'c'))).then(
              ignore,
            ),
          );
        const id = await parents.send('p');
        await untilState(parents, id, 'suspended');
        await parents.pause();
        await until('all are sent', async () => (await children.stats()).waiting === fitting + 3);
        children.process(() => result, { concurrency: 8 });
        await children.idle();
        await parents.resume();
        const { cause } = await assertRejected(parents.result(id), 'JOB_FAILED');
        assert.is((cause as JobError).code, 'INVALID_STEP');
        const stored = (await parents.get(id))?.steps.filter((step) => step.result !== undefined).length ?? 0;
        assert.ok(stored <= fitting, `${stored}`);
      }),
    ),

    async "the child's queue checks its value"(trial) {
      const validate = () => ({ issues: [{ message: 'It is wrong.' }] });
      const children = await trial.open({ schema: { '~standard': { validate } } });
      assert.is(await mistake(trial, (job) => job.call('child', children, 'c')), 'INVALID_RECORD');
    },

    async 'a call that is not awaited causes a warning, unlike one that has lost a race'({ open }) {
      const [queue, children] = [await open(), await open()];
      queue.process(async (job) => {
        const call = job.call('child', children, 'a');
        if (job.value === 'job.race') await job.race('first', { call, late: job.sleep('late', 0) });
        if (job.value === 'Promise.race') await Promise.race([call, job.waitFor('stop')]);
      });
      await queue.result(await queue.send('job.race'));
      const id = await queue.send('Promise.race');
      await untilState(queue, id, 'suspended');
      await queue.signal(id, 'stop', true);
      await queue.result(id);
      assert.equal(queue.warnings, []);
      await queue.result(await queue.send('not awaited'));
      assert.equal(queue.warnings, ['INVALID_STEP']);
    },
  },
};
