import { AsyncLocalStorage } from 'node:async_hooks';
import * as assert from 'uvu/assert';
import { type Job, type JobError, type JobInfo, type Queue, UnrecoverableError } from '../../../src/index.ts';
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
import { everywhere, type Features, real, type Trial } from './trial.ts';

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
  queue.process(handler);
  const id = await queue.send('a');
  const { cause } = await assertRejected(queue.result(id), 'JOB_FAILED');
  assert.equal(await fieldsOf(queue, id, 'attempts'), [1]);
  return (cause as JobError).code;
}

export const steps: Features = {
  '`job.step()`': {
    'a retry goes on after the last stored step': everywhere(NO_BACKOFF, async (queue, other) => {
      const calls: string[] = [];
      queue.process(async (job) => {
        const first = await job.step('first', () => calls.push('first'));
        const second = await job.step('second', async () => {
          calls.push('second');
          if (job.attempt < 3) throw new Error('once more');
          return { first };
        });
        return second;
      });
      const id = await other.send('a');
      assert.equal(await other.result(id), { first: 1 });
      assert.equal(calls, ['first', 'second', 'second', 'second']);
      const { steps, errors, times } = (await other.get(id)) as JobInfo;
      assert.equal(
        errors.map(({ step, message }) => `${step}: ${message}`),
        ['second: once more', 'second: once more'],
      );
      assert.equal(
        steps.map(({ times: _, ...step }) => step),
        [
          { name: 'first', type: 'step', state: 'completed', result: 1 },
          { name: 'second', type: 'step', state: 'completed', result: { first: 1 } },
        ],
      );
      for (const {
        times: { started, finished = 0 },
      } of steps)
        assert.ok(times.sent <= started && started <= finished);
      assert.equal((await other.list())[0].steps, steps);
    }),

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

    async 'a failure is stored once the handler goes on after it'({ open }) {
      const queue = await open(NO_BACKOFF);
      const calls: string[] = [];
      const thrown = Object.assign(new RangeError('out of stock'), { code: 'E_STOCK' });
      queue.process(async (job) => {
        try {
          await job.step('ship', () => Promise.reject(calls.push('ship') && thrown));
        } catch (error) {
          const { name, code } = error as JobError;
          calls.push(`${name} ${code} ${error instanceof RangeError}`);
          await job.step('refund', () => calls.push('refund'));
          await job.sleep('a moment', 1);
          throw error;
        }
      });
      const id = await queue.send('a');
      await assertRejected(queue.result(id), 'JOB_FAILED');
      assert.equal(calls, ['ship', 'RangeError E_STOCK false', 'refund', 'RangeError E_STOCK false']);
      assert.equal(await fieldsOf(queue, id, 'errors'), [['E_STOCK']]);
      assert.equal(await stepsOf(queue, id), ['ship failed', 'refund completed', 'a moment completed']);
    },

    async 'a step that fails does not overtake one whose result is being stored'({ open }) {
      const queue = await open();
      const winners: unknown[] = [];
      queue.process(async (job) => {
        const racers = [job.step('a', () => 'a'), job.step('b', () => Promise.reject(new Error('b')))];
        winners.push(await Promise.race(racers).catch(({ message }) => message));
        await Promise.allSettled(racers);
        await job.sleep('a moment', 1);
      });
      await queue.result(await queue.send('a'));
      assert.equal([...new Set(winners)], ['a']);
    },

    async "a step's own error decides about the retry"({ open }) {
      const queue = await open();
      const errors: unknown[] = [];
      const thrown = new UnrecoverableError('declined');
      queue
        .process((job) => job.step('charge', () => Promise.reject(thrown)))
        .on('failed', ({ error }) => errors.push(error));
      await assertRejected(queue.result(await queue.send('a')), 'JOB_FAILED');
      assert.ok(errors.length === 1 && errors[0] === thrown);
    },

    async 'a failure leaves the slot to the steps that are still running, and their results are stored'({
      open,
    }) {
      const queue = await open(NO_BACKOFF);
      const held = new HeldJobs();
      let failures = 0;
      queue.process((job) =>
        Promise.all([
          job.step('slow', () => held.handler(job)),
          job.step('fails', () => (failures++ === 0 ? Promise.reject(new Error('once more')) : 2)),
        ]),
      );
      const id = await queue.send('a');
      await held.started(1);
      await quiesce(queue);
      assert.equal(await countsOf(queue), { running: 1 });
      held.settle('a', 1);
      assert.equal(await queue.result(id), [1, 2]);
      assert.is(held.jobs.length, 1);
    },

    async 'a failure lets the other steps of a limiter settle, so that it gets its permits back'({ open }) {
      const queue = await open(NO_BACKOFF);
      const lanes: Promise<unknown>[] = [Promise.resolve(), Promise.resolve()];
      queue.process((job) =>
        Promise.all(
          [0, 1, 2, 3].map((n) => {
            const run = () =>
              n === 0 && job.attempt === 1 ? Promise.reject(new Error('once more')) : sleep(20).then(() => n);
            const step = lanes[n % 2].then(() => job.step(`${n}`, run));
            lanes[n % 2] = step.catch(ignore);
            return step;
          }),
        ),
      );
      assert.equal(await queue.result(await queue.send('a')), [0, 1, 2, 3]);
    },

    async 'a handler may return after a failure while another step is still running'({ open }) {
      const queue = await open();
      queue.process((job) =>
        Promise.all([
          job.step('fails', () => Promise.reject(new Error('no'))),
          job.step('slow', () => sleep(50)),
        ]).catch(() => 'fallback'),
      );
      const id = await queue.send('a');
      assert.is(await queue.result(id), 'fallback');
      assert.equal(await stepsOf(queue, id), ['slow completed']);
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
        for (;;) await job.step('again', () => Promise.reject(new Error('no'))).catch(ignore);
      });
      await assertRejected(queue.result(await queue.send('a')), 'JOB_FAILED');
      await until('the slot is free', () => worker.running === 0);
    },

    async 'a handler that has timed out stores no more steps'({ open }) {
      const queue = await open({ attempts: 1 });
      const held = new HeldJobs();
      const worker = queue.process(async (job) => {
        await job.step('late', () => held.handler(job));
        await job.step('next', () => held.handler(job));
      });
      const id = await queue.send('a', { timeoutMs: 500 });
      await untilState(queue, id, 'failed');
      held.release();
      await until('the handler has settled', () => worker.running === 0);
      assert.equal(await stepsOf(queue, id), []);
      assert.ok(held.jobs.length <= 1);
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
      const slow = (): Promise<void> => sleep(50);
      const mistakes: [string, (job: Job<string>) => Promise<unknown>][] = [
        ['INVALID_STEP', (job) => Promise.all([job.step('a', ignore), job.sleep('a', 1)])],
        ['INVALID_STEP', (job) => job.step('outer', () => job.step('inner', ignore))],
        ['INVALID_STEP', (job) => job.step('outer', () => sleep(1).then(() => job.sleep('inner', HOUR)))],
        [
          'INVALID_STEP',
          (job) => [job.waitFor('early')].map((wait) => job.step('outer', async () => await wait))[0],
        ],
        ['INVALID_STEP', async (job) => void job.step('forgotten', slow)],
        ['INVALID_STEP', (job) => [job.sleep('forgotten', HOUR), job.step('next', ignore)][1]],
        ['INVALID_STEP', async (job) => void job.waitFor('in a callback').then(ignore, ignore)],
        [
          'INVALID_STEP',
          async (job) => void [1, 2].map(async () => await job.step('twice in callbacks', ignore)),
        ],
        ['INVALID_RECORD', (job) => job.step('circular', () => circular)],
        ['MESSAGE_TOO_LARGE', (job) => job.step('large', () => 'x'.repeat(500_000))],
        ['INVALID_ARGUMENT', (job) => job.step('', ignore)],
        ['INVALID_ARGUMENT', (job) => job.step('no function', Promise.resolve() as never)],
        ['INVALID_ARGUMENT', (job) => job.sleep('in words', '1 day' as never)],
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
        if (isBatch) queue.processBatch(([job]) => job.step('a', ignore));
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

    async 'a sleep does not end early'({ open }) {
      const queue = await open({ attempts: 1 });
      queue.process(async (job) => {
        const before = await job.step('before', () => epochMs());
        await Promise.all([job.sleep('short', 20), job.sleep('long', 300)]);
        return epochMs() - before;
      });
      assertDelay((await queue.result(await queue.send('a'))) as number, 300);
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

    async 'a race has the same winner in every run'({ open }) {
      const queue = await open();
      const winners: unknown[] = [];
      queue.process(async (job) => {
        const deep = job
          .waitFor('second')
          .then((body) => body)
          .then((body) => body);
        winners.push(await Promise.race([job.waitFor('first'), deep, job.sleep('never', MONTH)]));
        await job.waitFor('end');
      });
      const id = await queue.send('a');
      await queue.signal(id, 'second', 2);
      await untilWaitsFor(queue, id, 'end');
      await queue.signal(id, 'first', 1);
      await until('the loser has finished', async () =>
        (await stepsOf(queue, id)).includes('first completed'),
      );
      await queue.signal(id, 'end');
      await queue.result(id);
      assert.ok(winners.length >= 3 && winners.every((winner) => winner === 2), `${winners}`);
      assert.ok((await stepsOf(queue, id)).includes('never abandoned'));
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

    async 'I/O outside of a step causes a warning, and no job that waits for ever'({ open }) {
      const queue = await open();
      const worker = queue.process(async (job) => {
        await Promise.race([job.waitFor('never').then(ignore), job.sleep('timeout', 1)]);
        await until('the job was suspended', () => worker.running === 0 || queue.warnings.length > 0);
        return 'done';
      });
      assert.is(await queue.result(await queue.send('a')), 'done');
      await until('the worker has warned', () => queue.warnings.length > 0);
      assert.equal(queue.warnings, ['INVALID_STEP']);
    },

    async 'the loser of a race does not suspend its job'({ open }) {
      const queue = await open();
      let mails = 0;
      queue.process(async (job) => {
        const answer = await Promise.race([
          job.waitFor('no'),
          job.waitFor('yes'),
          job.sleep('timeout', HOUR),
        ]);
        await sleep(20).then(() => mails++);
        return answer;
      });
      const id = await queue.send('a');
      await queue.signal(id, 'yes', 1);
      assert.equal([await queue.result(id), mails, queue.warnings], [1, 1, []]);
    },

    async 'waits that share a callback each suspend their job'({ open }) {
      const queue = await open();
      queue.process(async (job) => {
        for (const name of ['a', 'b']) await Promise.resolve(job.sleep(name, 1)).then(ignore);
      });
      await queue.result(await queue.send('a'));
    },

    async 'a signal stops a loop of steps and sleeps, whenever it comes'({ open }) {
      const queue = await open();
      const id = await queue.send('a');
      await queue.signal(id, 'stop');
      queue.process(async (job) => {
        const stop = job.waitFor('stop').then(() => true);
        for (let round = 0; ; round++) {
          await job.step(`poll ${round}`, ignore);
          if (await Promise.race([stop, job.sleep(`pause ${round}`, HOUR)])) return round;
        }
      });
      assert.is(await queue.result(id), 0);
    },

    async 'signals that came in time beat a shared deadline'({ open }) {
      const queue = await open();
      queue.process(async (job) => {
        const deadline = job.sleep('deadline', HOUR);
        return [
          await Promise.race([job.waitFor('ann'), deadline]),
          await Promise.race([job.waitFor('bob'), deadline]),
        ];
      });
      const id = await queue.send('a');
      await untilState(queue, id, 'suspended');
      await queue.pause();
      await queue.promote(id);
      // As if both had come before the deadline, and no worker had been there.
      for (const name of ['ann', 'bob'])
        await queue.backend.signal(id, `signal ${name}`, `{"time":1,"content":"${name}"}`);
      await queue.resume();
      assert.equal(await queue.result(id), ['ann', 'bob']);
    },

    async 'a suspension stores no failure, so the step runs again'({ open }) {
      const queue = await open(NO_BACKOFF);
      let calls = 0;
      queue.process(async (job) => {
        const flaky = job.step('flaky', () =>
          calls++ === 0 ? Promise.reject(new Error('once more')) : 'done',
        );
        await Promise.allSettled([flaky, job.sleep('a moment', 1)]);
        return flaky;
      });
      assert.is(await queue.result(await queue.send('a')), 'done');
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

    async "a child's failure does not overtake an earlier signal in a race"({ open }) {
      const [parents, children] = [await open(), await open({ attempts: 1 })];
      const winners: unknown[] = [];
      parents.process(async (job) => {
        winners.push(
          await Promise.race([job.waitFor('go'), job.call('child', children, 'c').catch(() => 'child')]),
        );
        await job.sleep('a moment', 1);
      });
      const id = await parents.send('p');
      const child = await childOf(parents, id, 'child');
      await parents.pause();
      await parents.signal(id, 'go', 'signal');
      await sleep(2);
      children.on('failed', ignore).process(() => Promise.reject(new Error('no')));
      await untilState(children, child, 'failed');
      await quiesce(parents);
      await parents.resume();
      await parents.result(id);
      assert.equal(new Set(winners), new Set(['signal']));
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

    async 'a child that has lost a race is cancelled when its parent completes'({ open }) {
      const [parents, children] = [await open(), await open()];
      parents.process((job) => Promise.race([job.call('child', children, 'c'), job.waitFor('stop')]));
      const id = await parents.send('p');
      await untilState(children, await childOf(parents, id, 'child'), 'waiting');
      await parents.signal(id, 'stop', 'stopped');
      assert.is(await parents.result(id), 'stopped');
      await until('the child is cancelled', async () => (await children.stats()).waiting === 0);
    },

    async "the child's queue checks its value"(trial) {
      const validate = () => ({ issues: [{ message: 'It is wrong.' }] });
      const children = await trial.open({ schema: { '~standard': { validate } } });
      assert.is(await mistake(trial, (job) => job.call('child', children, 'c')), 'INVALID_RECORD');
    },
  },
};
