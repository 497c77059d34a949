// Workflows while topics are deleted, workers close, and brokers or clocks fail.
import { runInNewContext } from 'node:vm';
import { trace } from '@opentelemetry/api';
import pLimit from 'p-limit';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { wallTime } from '../../../src/engine/common/wall-time.ts';
import {
  type Job,
  type JobError,
  type Queue,
  type StepContext,
  UnrecoverableError,
} from '../../../src/index.ts';
import { seededRandom } from '../../engine/log/seeded-random.ts';
import {
  countsOf,
  fieldsOf,
  HeldJobs,
  HOUR,
  ignore,
  NO_BACKOFF,
  named,
  quiesce,
  SILENT,
  untilState,
} from '../../queue/api-fixtures.ts';
import { epochMs, sleep } from '../../queue/time.ts';
import { register, unregister } from '../../queue/tracing-fixtures.ts';
import { SEED } from '../../tools/seed.ts';
import { until } from './fixtures.ts';
import { connectThread, withQueues } from './queue-fixtures.ts';

/** A handler that resolves to its child's result, or to the code of the reason why there is none. */
const calling = (children: Queue<string>) => (job: Job<string>) =>
  job.call('child', children, job.value).catch(({ cause }) => (cause as JobError).code);

function untilCount(
  queue: Pick<Queue, 'stats'>,
  state: 'waiting' | 'suspended',
  count: number,
): Promise<void> {
  return until(`${count} jobs are ${state}`, async () => (await queue.stats())[state] === count);
}

test("a call fails if its child's topic is deleted or created again", () =>
  withQueues({}, async ({ cluster, open }) => {
    const [deleted, recreated] = [open(), open()];
    const targets = { deleted, recreated };
    const parents = open();
    parents.process((job) => calling(targets[job.id as keyof typeof targets])(job));
    const ids = await parents.sendBatch(named(...Object.keys(targets)));
    for (const queue of [deleted, recreated]) {
      await untilCount(queue, 'waiting', 1);
      await cluster.admin.deleteTopic(queue.name);
    }
    await recreated.ready();
    for (const id of ids) assert.is(await parents.result(id), 'QUEUE_NOT_FOUND');
    assert.equal(await countsOf(recreated), {});
    recreated.process(() => 'done');
    assert.is(await parents.result(await parents.send('again', { id: 'recreated' })), 'done');
  }));

test("a child outlives its parent's topic, and a new parent with the same id gets its own child's result", () =>
  withQueues({}, async ({ cluster, open }) => {
    const [parents, children] = [open(), open()];
    const worker = parents.process(calling(children));
    await parents.send('old', { id: 'p' });
    await untilCount(children, 'waiting', 1);
    await worker.close();
    await cluster.admin.deleteTopic(parents.name);
    await parents.send('new', { id: 'p' });
    parents.process(calling(children));
    await untilCount(children, 'waiting', 2);
    children.process(({ value }) => value);
    assert.is(await parents.result('p'), 'new');
    assert.equal(await countsOf(children), { completed: 2 });
  }));

test('suspended jobs and their calls go on after a restart of the whole cluster', () =>
  withQueues({}, async ({ cluster, simulation }) => {
    const runs: string[] = [];
    async function start(run: (parents: Queue<string>, children: Queue<string>) => Promise<void>) {
      await using restarted = await simulation.start({ brokers: 1 });
      const [parents, children] = ['parents', 'children'].map((name) => restarted.queue<string>(name));
      parents.process(async (job) => {
        await job.step('step', () => runs.push('step'));
        return Promise.all([
          job.waitFor('early'),
          job.waitFor('late'),
          calling(children)(job),
          job.sleep('nap', HOUR),
        ]);
      });
      await run(parents, children);
    }
    await cluster.close();
    await start(async (parents, children) => {
      await parents.send('child', { id: 'p' });
      await parents.signal('p', 'early', 1);
      await untilCount(children, 'waiting', 1);
      await untilState(parents, 'p', 'suspended');
    });
    await start(async (parents, children) => {
      children.process(({ value }) => runs.push(value));
      await parents.signal('p', 'late', 2);
      await until('the sleep has ended', () => parents.promote('p').catch(() => false));
      assert.equal(
        [await parents.result('p'), runs],
        [
          [1, 2, 2, null],
          ['step', 'child'],
        ],
      );
    });
  }));

test('a replacement runs after a suspended job, with none of its steps or signals', () =>
  withQueues({}, async ({ open }) => {
    const queue = open();
    const seen: unknown[] = [];
    queue.process(async (job) =>
      seen.push([await job.step('value', () => job.value), await job.waitFor('go')]),
    );
    await queue.send('old', { id: 'x' });
    await untilState(queue, 'x', 'suspended');
    await queue.send('new', { id: 'x', ifExists: 'replace' });
    assert.equal(await fieldsOf(queue, 'x', 'value', 'state'), ['old', 'suspended']);
    await queue.signal('x', 'go', 1);
    await until(
      'the replacement waits',
      async () => `${await fieldsOf(queue, 'x', 'value', 'state')}` === 'new,suspended',
    );
    await queue.signal('x', 'go', 2);
    await queue.result('x');
    assert.equal(seen, [
      ['old', 1],
      ['new', 2],
    ]);
  }));

test('close() stores the step that it waits for, and gives up a step at no cost after its timeout', () =>
  withQueues({}, async ({ open }) => {
    for (const what of ['worker', 'queue'])
      for (const timeoutMs of [HOUR, 0]) {
        const queue = open({ attempts: 1 });
        const closed = open({}, queue.name);
        const held = new HeldJobs();
        const handler = async (job: Job<string>) => {
          const result = await job.step('held', () => held.handler(job));
          await job.sleep('a moment', 1);
          return result;
        };
        const worker = closed.process(handler);
        const id = await queue.send('a');
        await held.started(1);
        const closing = (what === 'worker' ? worker : closed).close({ timeoutMs });
        if (timeoutMs === 0) await closing;
        held.settle('a', 'first');
        await closing;
        held.release();
        queue.process(handler);
        assert.equal(
          [await queue.result(id), held.jobs.length],
          timeoutMs === 0 ? [undefined, 2] : ['first', 1],
        );
      }
  }));

test("a call costs no attempt if its child's queue has been closed before the worker", () =>
  withQueues({}, async ({ open }) => {
    const [parents, children] = [open({ attempts: 1 }), open()];
    const held = new HeldJobs();
    const worker = parents.process(async (job) => {
      await job.step('held', () => held.handler(job));
      return job.call('child', children, 'c');
    });
    const id = await parents.send('p');
    await held.started(1);
    await children.close();
    const closing = worker.close({ timeoutMs: HOUR });
    held.release();
    await closing;
    assert.equal(await fieldsOf(parents, id, 'attempts', 'errors'), [0, []]);
  }));

test('a job whose steps cannot be read during an outage loses no attempt', () =>
  withQueues({ deliveryTimeoutMs: 1_000 }, async ({ open, simulation }) => {
    const queue = open({ attempts: 1, leaseMs: HOUR });
    const id = await queue.send('a');
    await queue.signal(id, 'go', 1);
    let runs = 0;
    queue.process((job) => {
      if (++runs === 1) simulation.threadOf(1).strand.stall(5_000);
      return job.waitFor('go');
    });
    await until('the job runs again', () => runs === 2);
    assert.is(await queue.result(id), 1);
    assert.ok(queue.warnings.length > 0);
  }));

test('a run whose call a power failure has undone loses its lease, although its worker lives on', () =>
  withQueues({ brokers: 2, controllers: 1, restartBrokers: false }, async ({ open, cluster, simulation }) => {
    const { storage } = simulation.host;
    // Only the second broker loses power, because a simulated client cannot outlive the whole cluster.
    for (const name of ['parents', 'children'])
      await cluster.admin.createTopic(name, { assignments: [[2]], config: { 'cleanup.policy': 'queue' } });
    const [parents, children] = [open({ attempts: 1 }, 'parents'), open({}, 'children')];
    let stalls = 0;
    // A power failure may keep what was not synced, so it is repeated until it has undone a call.
    for (let failures = 0; stalls === 0; failures++) {
      assert.ok(failures < 20, 'no run has lost its lease');
      const held = new HeldJobs();
      const worker = parents.process(async (job) => {
        await job.step('until the lease is synced', () => sleep(2_500));
        return Promise.all([job.call('child', children, 'c'), job.step('held', () => held.handler(job))]);
      });
      worker.on('stalled', () => stalls++);
      const id = await parents.send('p');
      await held.started(1);
      await held.jobs[0].progress('the call is stored');
      const disks = [...storage.crashed()].filter(([broker]) => broker === 2);
      await cluster.faults.kill(2);
      storage.restore(new Map(disks));
      await cluster.faults.restart(2);
      held.release();
      await using _ = children.process(({ value }) => value);
      assert.equal(await parents.result(id), ['c', null]);
      await worker.close();
    }
  }));

test('a sleep is not skipped if the wall clock was set back since the run began', () =>
  withQueues({}, async ({ cluster, simulation }) => {
    let aheadMs = 0;
    await using client = await connectThread(simulation, cluster, {
      wallClock: () => wallTime(epochMs() + aheadMs),
    });
    const queue = client.queue('q');
    queue.process(async (job) => {
      await job.step('long', () => {
        aheadMs = -2 * HOUR;
      });
      await job.sleep('nap', HOUR);
    });
    const id = await queue.send('a');
    await quiesce(queue);
    assert.is((await queue.get(id))?.state, 'suspended');
  }));

test('sleepUntil waits for its date if the wall clock is set back before the job is suspended', () =>
  withQueues({}, async ({ cluster, simulation }) => {
    let aheadMs = 0;
    await using client = await connectThread(simulation, cluster, {
      wallClock: () => wallTime(epochMs() + aheadMs),
    });
    const queue = client.queue('q');
    const date = new Date(epochMs() + 1_000);
    queue.process(async (job) => {
      const nap = job.sleepUntil('nap', date);
      aheadMs = -5_000;
      await nap;
      return epochMs() + aheadMs >= date.getTime();
    });
    assert.is(await queue.result(await queue.send('a')), true);
  }));

test('a timeout of running steps does not undo what the handler has returned or thrown', () =>
  withQueues({}, async ({ open }) => {
    const ends = {
      completed: () => 'done',
      failed: () => Promise.reject(new UnrecoverableError('fraud')),
      delayed: (job: Job<string>) => job.postpone(HOUR),
    };
    for (const [state, end] of Object.entries(ends)) {
      const queue = open({ ...NO_BACKOFF, timeoutMs: 100 });
      let charges = 0;
      const worker = queue.on('failed', ignore).process((job) => {
        void job.step('charge', () => sleep(++charges && 6_000));
        return end(job);
      });
      const id = await queue.send('a');
      await sleep(5_200);
      assert.equal([await fieldsOf(queue, id, 'state'), worker.running], [[state], 1]);
      await sleep(2_000);
      assert.equal([charges, worker.running], [1, 0]);
      assert.equal(queue.warnings, state === 'failed' ? [] : ['INVALID_STEP']);
    }
  }));

test('a timeout waits five seconds for a step, which holds its key until it ends', () =>
  withQueues({}, async ({ open }) => {
    const [queue, held] = [open({ attempts: 1, orderBy: 'key' }), new HeldJobs()];
    const worker = queue
      .on('failed', ignore)
      .process((job) => job.id === 'b' || job.step('hangs', () => held.handler(job)), { concurrency: 2 });
    for (const id of ['a', 'b']) await queue.send(id, { id, key: 'k', timeoutMs: 100 });
    await sleep(4_900);
    assert.equal([await countsOf(queue), held.jobs[0].signal.aborted], [{ running: 1, waiting: 1 }, false]);
    await sleep(400);
    assert.equal([await countsOf(queue), held.jobs[0].signal.aborted], [{ failed: 1, waiting: 1 }, true]);
    held.release();
    await queue.result('b');
    assert.equal([await fieldsOf(queue, 'a', 'steps'), worker.running, queue.warnings], [[[]], 0, []]);
  }));

test('after a timeout, the signal aborts as soon as no step is running', () =>
  withQueues({}, async ({ open }) => {
    for (const [stepMs, abortMs] of [
      [0, 1_000],
      [3_000, 3_000],
    ]) {
      const queue = open({ attempts: 1, timeoutMs: 1_000 }).on('failed', ignore);
      await queue.send('a');
      const signal = await new Promise<AbortSignal>((resolve) =>
        queue.process(async (job) => {
          resolve(job.signal);
          await job.step('first', () => sleep(stepMs));
          await sleep(2_000);
        }),
      );
      await sleep(abortMs - 100);
      assert.not.ok(signal.aborted);
      await sleep(200);
      assert.is(signal.reason?.code, 'JOB_TIMED_OUT');
    }
  }));

test('what a handler does after its timeout changes nothing, and its slot becomes free', () =>
  withQueues({}, async ({ open }) => {
    const reactions: ((job: Job<string>) => unknown)[] = [
      () => 'done',
      () => Promise.reject(new UnrecoverableError()),
      (job) => job.postpone(1),
      (job) => job.step('late', ignore),
      async (job) => {
        for (;;) await job.progress(1);
      },
    ];
    for (const react of reactions) {
      const queue = open({ backoff: { baseMs: HOUR }, timeoutMs: 100 }).on('retrying', ignore);
      const worker = queue.process(async (job) => {
        void job.step('slow', () => sleep(200));
        await sleep(150);
        return react(job);
      });
      const id = await queue.send('a');
      await sleep(400);
      const steps = (await queue.get(id))?.steps.map(({ state }) => state);
      assert.equal(
        [await fieldsOf(queue, id, 'state', 'errors'), steps, worker.running, queue.warnings],
        [['delayed', ['JOB_TIMED_OUT']], ['completed'], 0, []],
        `${react}`,
      );
    }
  }));

test('a job whose next attempt waits for the slot of a hanging step is reported', () =>
  withQueues({}, async ({ open, cluster }) => {
    const [queue, held] = [open({ ...NO_BACKOFF, timeoutMs: 100 }), new HeldJobs()];
    queue.process((job) => job.step('hangs', () => held.handler(job)));
    const id = await queue.send('a');
    await sleep(6_000);
    assert.equal(
      [await fieldsOf(queue, id, 'state', 'errors'), (await cluster.problems()).length, queue.warnings],
      [['waiting', ['JOB_TIMED_OUT']], 1, ['HANDLER_FAILED']],
    );
    held.release();
    await queue.result(id);
  }));

test('stuck handlers cause one warning a minute, from five seconds after their signals have aborted', () =>
  withQueues({}, async ({ open }) => {
    const [queue, held] = [open({ attempts: 1, timeoutMs: 1_000 }).on('failed', ignore), new HeldJobs()];
    queue.process((job) => job.step('hangs', () => held.handler(job)), { concurrency: 3 });
    await queue.sendBatch(named('a', 'b', 'c'));
    await held.started(3);
    const warningsAfter = (ms: number) => sleep(ms).then(() => queue.warnings.splice(0));
    assert.equal(await warningsAfter(10_500), []);
    assert.equal(await warningsAfter(1_000), ['HANDLER_STUCK']);
    assert.equal(await warningsAfter(59_000), []);
    assert.equal(await warningsAfter(6_000), ['HANDLER_STUCK']);
    held.release();
    assert.equal(await warningsAfter(66_000), []);
  }));

test('the handler of a batch is stuck only once all its jobs were cancelled', () =>
  withQueues({}, async ({ open }) => {
    const [queue, held] = [open({}), new HeldJobs()];
    await queue.sendBatch(named('a', 'b'));
    queue.processBatch((jobs) => Promise.all(jobs.map(held.handler)), { size: 100 });
    await held.started(2);
    for (const id of ['a', 'b']) {
      assert.equal(queue.warnings, []);
      await queue.cancel(id);
      await sleep(6_000);
    }
    assert.equal(queue.warnings, ['HANDLER_STUCK']);
    held.release();
  }));

test('a step that is being stored at a timeout does not run again, even after a long outage', () =>
  withQueues({}, async ({ open, simulation }) => {
    const queue = open({ ...NO_BACKOFF, timeoutMs: 1_000 });
    let charges = 0;
    queue.process((job) =>
      job.step('charge', () => {
        simulation.threadOf(1).strand.stall(7_000);
        return ++charges;
      }),
    );
    assert.is(await queue.result(await queue.send('a')), 1);
  }));

test('stalls count since the last stored step', () =>
  withQueues({}, async ({ cluster, simulation, open }) => {
    const queue = open({}, 'q');
    const id = await queue.send('a');
    const clients = await Promise.all(Array.from({ length: 7 }, () => connectThread(simulation, cluster)));
    for (const [deaths, client] of clients.entries()) {
      await new Promise((resolve) =>
        client.queue('q', { leaseMs: 1_000 }).process(async (job) => {
          await job.step(`${Math.min(deaths, 5)}`, ignore);
          await new Promise(() => resolve(undefined));
        }),
      );
      client.strand.stall(20_000);
      await untilState(queue, id, 'waiting');
      assert.equal(await fieldsOf(queue, id, 'stalls'), [deaths < 6 ? 1 : 2]);
    }
    await Promise.all(clients.map((client) => client.close({ timeoutMs: 0 })));
  }));

test("a long-lived child does not slow its parent's other calls", () =>
  withQueues({}, async ({ open }) => {
    const children = open();
    children.process(ignore);
    const durationMs = async (hasLongLivedChild: boolean): Promise<number> => {
      const [parents, startedMs] = [open(), epochMs()];
      parents.process(async (job) => {
        if (hasLongLivedChild) void job.call('long-lived', children, 'c', { delayMs: HOUR });
        for (let n = 0; n < 40; n++) await job.call(`${n}`, children, 'c');
      });
      await parents.result(await parents.send('p'));
      return epochMs() - startedMs;
    };
    const [without, beside] = [await durationMs(false), await durationMs(true)];
    assert.ok(beside <= 1.2 * without, `${beside} ms against ${without} ms`);
  }));

test('a step with many attempts leaves two entries, and each attempt a line in the log', () =>
  withQueues({}, async ({ open }) => {
    const lines: unknown[] = [];
    const logger = { ...SILENT, warn: ({ event }: { event?: string }) => void lines.push(event) };
    const queue = open({ ...NO_BACKOFF, attempts: 30, logger });
    queue.process((job) =>
      job.step('flaky', ({ attempt }) => attempt === 30 || Promise.reject(new Error('no'))),
    );
    const id = await queue.send('a');
    await queue.result(id);
    assert.equal(
      [(await queue.backend.get(id, true))?.entries.size, lines],
      [2, Array(29).fill('stepRetrying')],
    );
  }));

test('records with one id and one timestamp become jobs with different keys', () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open();
    queue.process((job) => job.step('key', ({ idempotencyKey }) => idempotencyKey));
    await queue.ready();
    await using producer = cluster.producer();
    const keys: unknown[] = [];
    queue.on('completed', ({ result }) => keys.push(result));
    for (const count of [1, 2]) {
      const headers = { 'tidemark-options': '{"id":"x"}' };
      await producer.send(queue.name, { value: '1', timestamp: 1, headers });
      await until('the job has completed', () => keys.length === count);
    }
    assert.is.not(keys[0], keys[1]);
  }));

test('all runs of a random workflow see the same results in the same order', () =>
  withQueues({}, async ({ open }) => {
    const random = seededRandom(SEED);
    const [queue, children] = [open({ attempts: 2, backoff: { baseMs: 5 } }), open<number>()];
    children.process(({ value }) => sleep(value), { concurrency: 4 });
    const runs = new Map<string, string[][]>();
    queue.on('failed', ignore).process(
      async (job) => {
        const seen: string[] = [];
        runs.get(job.id)?.push(seen);
        const signal = (name: string) => {
          void sleep(random(20)).then(() => queue.signal(job.id, name, random(9)).catch(ignore));
          return job.waitFor(name, { timeoutMs: random(30) });
        };
        const work = () =>
          sleep(random(10)).then(() => random(3) || Promise.reject(new Error(`${random(9)}`)));
        const calls = [
          (name: string) => job.step(name, work).catch(({ message }) => message),
          (name: string) => job.sleep(name, random(20)),
          (name: string) => job.call(name, children, random(10)),
          signal,
          (name: string) => job.race(name, { a: signal(`${name} a`), b: signal(`${name} b`) }),
          (name: string) =>
            Promise.race([signal(`${name} a`), job.step(`${name} b`, () => sleep(random(10)))]),
          (name: string) =>
            Promise.race([
              signal(`${name} a`),
              job.race(name, { b: signal(`${name} b`), c: signal(`${name} c`) }),
            ]),
        ];
        // Each name depends on all that the handler has seen so far.
        const branch = async (kinds: string, index: number): Promise<void> => {
          for (const kind of kinds) {
            const name = `${index} after ${seen.length}`;
            const result = await calls[Number(kind)](name);
            seen.push(`${name}: ${JSON.stringify(result)}`);
          }
        };
        await Promise.all(job.value.split(' ').map(branch));
        if (job.attempt === 1) throw new Error('once more');
      },
      { concurrency: 8 },
    );
    const newBranch = () => Array.from({ length: 3 }, () => random(7)).join('');
    for (let id = 0; id < 40; id++) {
      runs.set(`${id}`, []);
      await queue.send([0, 1, 2].map(newBranch).join(' '), { id: `${id}` });
    }
    for (const [id, all] of runs) {
      await queue.result(id);
      const last = all.at(-1) as string[];
      assert.equal([last.length, all], [9, all.map(({ length }) => last.slice(0, length))]);
    }
  }));

test('a workflow behaves the same when its promises pass through libraries or another realm', () =>
  withQueues({}, async ({ open }) => {
    type Wrap = <T>(call: () => Promise<T>) => Promise<T>;
    const tracer = trace.getTracer('test');
    const wrappers: Record<string, () => Wrap> = {
      plain: () => (call) => call(),
      OpenTelemetry: () => (call) =>
        tracer.startActiveSpan('span', (span) => call().finally(() => span.end())),
      'p-limit': () => pLimit(2),
      // Jest runs tests in a context of node:vm.
      realm: () => runInNewContext('async (call) => await Promise.all([call()]).then(([result]) => result)'),
    };
    const children = open();
    children.process(({ value }) => value);
    register();
    try {
      for (const [name, newWrap] of Object.entries(wrappers)) {
        const [queue, calls] = [open(NO_BACKOFF), [] as string[]];
        queue.process(async (job) => {
          const wrap = newWrap();
          const step = (name: string, failures: number) => {
            const run = ({ attempt }: StepContext) =>
              calls.push(name) && attempt <= failures ? Promise.reject(new Error('failed')) : name;
            return wrap(() => job.step(name, run, { attempts: 2 })).catch(({ message }) => message);
          };
          const branches = await Promise.all([
            step('flaky', 1),
            wrap(() => job.sleep('nap', 10)),
            step('fails', 2),
            wrap(() => job.call('child', children, 'c')),
            step('fine', 0),
          ]);
          const race = wrap(() => job.race('race', { go: job.waitFor('go'), late: job.sleep('late', 10) }));
          return [...branches, (await race).winner];
        });
        assert.equal(
          [await queue.result(await queue.send('a')), calls.sort(), queue.warnings],
          [['flaky', null, 'failed', 'c', 'fine', 'late'], ['fails', 'fails', 'fine', 'flaky', 'flaky'], []],
          name,
        );
      }
    } finally {
      unregister();
    }
  }));

test('a run keeps its lease if a child whose failure it has read succeeds meanwhile', () =>
  withQueues({}, async ({ cluster }) => {
    const [parents, children] = [cluster.queue('p'), cluster.queue('c', { attempts: 1 })];
    let [calls, runs] = [0, 0];
    children
      .on('failed', () => undefined)
      .process(() => (calls++ === 0 ? Promise.reject(new Error('no')) : 1));
    const worker = parents.process(async (job) => {
      await job.call('child', children, 1).catch(() => undefined);
      await job.step('slow', () => (runs++ === 0 ? Promise.reject(new Error('once')) : sleep(5_000)));
    });
    const id = await parents.send(1, { attempts: 3 });
    await until('the step runs again', () => runs === 2);
    await children.retry({ state: 'failed' });
    await sleep(500);
    // The worker joins again.
    worker.concurrency = 3;
    await parents.result(id);
    assert.is(runs, 2);
  }));

test('a job that is retried by hand does not count as retrying for its earlier step', () =>
  withQueues({}, async ({ cluster }) => {
    const queue = cluster.queue('q', { attempts: 3, backoff: { baseMs: 100_000 } });
    const worker = queue.process((job) => job.step('fails', () => Promise.reject(new Error('no'))));
    const id = await queue.send(1);
    await until('it counts', async () => (await queue.stats()).retrying === 1);
    await worker.close();
    await queue.cancel(id);
    await queue.retry(id);
    assert.is((await queue.stats()).retrying, 0);
  }));

test.run();
