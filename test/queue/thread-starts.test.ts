// A worker whose threads cannot start, or hang while they load. The threads are real; the clock and the backend are fake.
// real threads
import { isDeepStrictEqual } from 'node:util';
import type { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { yieldToEventLoop } from '../../src/engine/platform/clock.ts';
import type { TidemarkError } from '../../src/index.ts';
import type { QueueBackend } from '../../src/queue/client/backend.ts';
import { QueueWorker } from '../../src/queue/client/worker.ts';
import { NOT_STARTED, type Outcome } from '../../src/queue/core/outcomes.ts';
import { FakeClock } from '../engine/coordinator/environment-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { ignore, moduleOf } from './api-fixtures.ts';

const workerThreads = process.getBuiltinModule('node:worker_threads');
const RealWorker = workerThreads.Worker;
const os = process.getBuiltinModule('node:os');
const { availableParallelism } = os;

const MODULE = moduleOf(`import { getEnvironmentData, threadId, workerData } from 'node:worker_threads';
  if (workerData === 'hangs') await new Promise(() => {});
  if (workerData === 'throws') throw new Error('connect EAGAIN');
  if (workerData === 'EMFILE') throw new Error('EMFILE: too many open files');
  // The thread blocks before it crashes, until the test has sent it the next job.
  process.on('unhandledRejection', (error) => {
    Atomics.wait(getEnvironmentData('mayCrash'), 0, 0);
    if (error.message === 'stray exit') process.exit(1);
    throw error;
  });
  if (workerData === 'stray') Promise.reject(new Error('stray'));
  export default ({ id }) => {
    if (id.startsWith('stray')) Promise.reject(new Error(id));
    return id === 'exit' ? process.exit() : threadId;
  };`);

class Fixture {
  readonly clock = new FakeClock();
  readonly warnings: TidemarkError[] = [];
  readonly outcomes: Record<string, Outcome<string>> = {};
  readonly threads = new Set<Worker>();
  readonly worker: QueueWorker;
  /** What happens to each thread that starts from now on. */
  nextThread: 'loads' | 'hangs' | 'throws' | 'stray' | 'dies' | 'EAGAIN' | 'EMFILE';
  readonly #mayCrash = new Int32Array(new SharedArrayBuffer(4));
  #consumer: Parameters<QueueBackend['consume']>[0] | undefined;

  constructor(firstThread: Fixture['nextThread']) {
    this.nextThread = firstThread;
    workerThreads.setEnvironmentData('mayCrash', this.#mayCrash);
    workerThreads.Worker = new Proxy(RealWorker, { construct: (_, [script]) => this.#startThread(script) });
    const consume: QueueBackend['consume'] = (consumer) => {
      this.#consumer = consumer;
      return { setPaused: ignore, close: ignore } as never;
    };
    const context = {
      clock: this.clock,
      backend: { consume },
      decode: ignore,
      telemetry: { observe: ignore, onFailed: ignore },
      draining: { hold: ignore },
      onWarning: (warning: TidemarkError) => this.warnings.push(warning),
      onClosed: ignore,
    };
    const settings = { concurrency: 2, timeoutMs: Number.POSITIVE_INFINITY };
    this.worker = new QueueWorker(context as never, MODULE, settings as never);
  }

  #startThread(script: string): Worker {
    const workerData = this.nextThread;
    if (workerData === 'EAGAIN') throw Object.assign(new Error('EAGAIN'), { code: 'ERR_WORKER_INIT_FAILED' });
    const thread = new RealWorker(workerData === 'dies' ? `${script}.missing` : script, { workerData });
    this.threads.add(thread);
    return thread.once('exit', () => this.threads.delete(thread));
  }

  /** Hands jobs to the worker. */
  lease(...ids: string[]): void {
    for (const id of ids) {
      const settle = (outcome: Outcome<string>): unknown => Object.assign(this.outcomes, { [id]: outcome });
      this.#consumer?.run([{ id, options: { timeoutMs: 1_000 }, settle } as never], ignore);
    }
  }

  /** Resolves to the types of the jobs' outcomes. */
  async run(...ids: string[]): Promise<string[]> {
    this.lease(...ids);
    await until('the jobs have settled', () => this.worker.running === 0);
    return ids.map((id) => this.outcomes[id].type);
  }

  /** Sends a job to the thread that has an unhandled rejection, and then lets that thread crash. */
  async runInCrashingThread(id: string): Promise<Outcome<string>> {
    const settled = this.run(id);
    Atomics.store(this.#mayCrash, 0, 1);
    Atomics.notify(this.#mayCrash, 0);
    await settled;
    return this.outcomes[id];
  }

  async advance(milliseconds: number): Promise<void> {
    this.clock.advance(milliseconds);
    await yieldToEventLoop();
  }

  async untilRunning(): Promise<void> {
    await until('the module has loaded', () => this.worker.state === 'running');
  }

  /** Ends the only thread, so that the next job needs a new one. */
  async loseThread(nextThread: Fixture['nextThread']): Promise<void> {
    await this.untilRunning();
    this.nextThread = nextThread;
    await this.run('exit');
  }

  async assertReleasedAfter(milliseconds: number, ...ids: string[]): Promise<void> {
    await this.advance(milliseconds - 1);
    assert.is(this.worker.running, ids.length);
    await this.advance(1);
    for (const id of ids) assert.is(this.outcomes[id], NOT_STARTED);
  }

  get codes(): string[] {
    return this.warnings.map(({ code }) => code);
  }
}

function testWorker(
  name: string,
  firstThread: Fixture['nextThread'],
  run: (fixture: Fixture) => Promise<void>,
): void {
  test(name, async () => {
    const fixture = new Fixture(firstThread);
    try {
      await run(fixture);
      await fixture.worker.close();
      await until('close() has ended all threads', () => fixture.threads.size === 0);
    } finally {
      workerThreads.Worker = RealWorker;
      os.availableParallelism = availableParallelism;
      for (const thread of fixture.threads) await thread.terminate();
    }
  });
}

testWorker('a worker keeps trying to start its first thread, and warns once', 'EAGAIN', async (fixture) => {
  await fixture.advance(5_000);
  assert.equal([fixture.worker.state, fixture.codes], ['starting', ['HANDLER_FAILED']]);
  assert.match(fixture.warnings[0].message, 'ulimit -u');
  fixture.nextThread = 'loads';
  await fixture.advance(5_000);
  await fixture.untilRunning();
});

for (const fault of ['EAGAIN', 'EMFILE', 'dies'] as const)
  testWorker(`a job whose thread cannot start goes back unused: ${fault}`, 'loads', async (fixture) => {
    await fixture.loseThread(fault);
    fixture.lease('a');
    await until('the worker has warned', () => fixture.warnings.length > 0);
    await fixture.assertReleasedAfter(5_000, 'a');
    fixture.nextThread = 'loads';
    assert.equal([await fixture.run('a'), fixture.codes], [['completed'], ['HANDLER_FAILED']]);
  });

for (const fault of ['EAGAIN', 'hangs'] as const)
  testWorker(
    `a job takes the next free thread, and does not wait for its own: ${fault}`,
    'loads',
    async (fixture) => {
      await fixture.untilRunning();
      fixture.nextThread = fault;
      for (let round = 0; round < 2; round++)
        assert.equal(await fixture.run('a', 'b'), ['completed', 'completed']);
      assert.is(fixture.threads.size, fault === 'hangs' ? 2 : 1);
    },
  );

testWorker(
  'a load that hangs releases its job after 10 s, and the next after 20 s',
  'loads',
  async (fixture) => {
    await fixture.loseThread('hangs');
    fixture.lease('a', 'b');
    await fixture.assertReleasedAfter(10_000, 'a', 'b');
    fixture.lease('c');
    await fixture.assertReleasedAfter(20_000, 'c');
    await until('the threads have ended', () => fixture.threads.size === 0);
    fixture.nextThread = 'loads';
    assert.equal([await fixture.run('a'), fixture.codes], [['completed'], ['HANDLER_FAILED']]);
  },
);

testWorker(
  'a slow first load only warns, and later loads get three times as long',
  'loads',
  async (fixture) => {
    fixture.clock.advance(29_999);
    assert.equal(fixture.codes, []);
    fixture.clock.advance(1);
    assert.equal(fixture.codes, ['HANDLER_FAILED']);
    fixture.clock.advance(70_000);
    await fixture.loseThread('hangs');
    fixture.lease('a');
    await fixture.assertReleasedAfter(300_000, 'a');
  },
);

testWorker('loads that share a core get more time, but a single load does not', 'loads', async (fixture) => {
  os.availableParallelism = () => 1;
  fixture.clock.advance(4_000);
  await fixture.loseThread('hangs');
  fixture.lease('a', 'b');
  await fixture.assertReleasedAfter(24_000, 'a', 'b');
  assert.match(fixture.warnings[0].message, '24000 ms');
  // A single load gets 12 s, which the timeout above has doubled.
  fixture.lease('c');
  await fixture.assertReleasedAfter(24_000, 'c');
});

testWorker('a module that throws in a later thread fails the attempt', 'loads', async (fixture) => {
  await fixture.loseThread('throws');
  assert.equal([await fixture.run('a'), fixture.codes], [['failed'], []]);
});

for (const id of ['stray error', 'stray exit'])
  testWorker(`an unhandled rejection costs the next job no attempt: ${id}`, 'loads', async (fixture) => {
    await fixture.untilRunning();
    assert.equal(await fixture.run(id), ['completed']);
    assert.is(await fixture.runInCrashingThread('a'), NOT_STARTED);
    assert.equal([await fixture.run('a'), fixture.codes], [['completed'], ['HANDLER_FAILED']]);
    assert.equal(await fixture.run('exit'), ['failed']);
  });

testWorker('a module that crashes before its first job fails the attempt', 'stray', async (fixture) => {
  await fixture.untilRunning();
  assert.is((await fixture.runInCrashingThread('a')).type, 'failed');
});

testWorker('idle threads end, except the last', 'loads', async (fixture) => {
  await fixture.untilRunning();
  await until('two threads have run a job', async () => {
    await fixture.run('a', 'b');
    return !isDeepStrictEqual(fixture.outcomes.a, fixture.outcomes.b);
  });
  await fixture.advance(10_000);
  await until('one thread is left', () => fixture.threads.size === 1);
  await fixture.advance(60_000);
  fixture.nextThread = 'throws';
  assert.equal(await fixture.run('c'), ['completed']);
});

test.run();
