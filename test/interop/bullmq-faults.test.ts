// A queue on BullMQ loses no job if its workers and its server are killed. FAULTS sets their number.
// only in interop: it needs Redis and PostgreSQL
// mostly waits: outages and leases last for seconds
// time limit: 600 s
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { openQueue, type Queue } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';
import { HELPER_QUEUE } from '../../src/queue/backends/bullmq/store.ts';
import { countsOf, untilState } from '../queue/api-fixtures.ts';
import { Dice } from '../sim/dice.ts';
import { sleep, until } from '../threads/fixtures.ts';
import { isSampled, sampleOf } from '../tools/quick.ts';
import { SEED } from '../tools/seed.ts';
import type { Task, TaskResult } from './bullmq-worker-child.ts';
import { Places } from './move-fixtures.ts';
import { type Server, STORE_NAMES, sharedServers, startRedis, testWith } from './servers.ts';

const CHILD = fileURLToPath(new URL('bullmq-worker-child.js', import.meta.url));
const FAULTS = Number(process.env.FAULTS ?? (isSampled ? 3 : 6));
const LIMIT_MS = 90_000;

type Tasks = Queue<Task, TaskResult>;

class WorkerProcess {
  readonly child;
  #output = '';

  constructor(url: string, queue: string, timeoutMs: number) {
    this.child = spawn(process.execPath, [CHILD, url, queue, `${timeoutMs}`]);
    for (const stream of [this.child.stdout, this.child.stderr])
      stream.on('data', (chunk) => {
        this.#output += chunk;
      });
  }

  async started(): Promise<void> {
    await until('the worker has started', () => this.#output !== '', LIMIT_MS);
  }

  /** A worker that has crashed or printed a warning fails the test here. */
  async kill(): Promise<void> {
    assert.equal([this.child.exitCode, this.#output], [null, 'working\n']);
    this.child.kill('SIGKILL');
    await once(this.child, 'exit');
  }

  async close(): Promise<void> {
    assert.equal([this.child.exitCode, this.#output], [null, 'working\n']);
    this.child.stdin.end();
    await until(
      'the worker has exited',
      () => this.child.stdout.closed && this.child.exitCode !== null,
      LIMIT_MS,
    );
    assert.equal([this.child.exitCode, this.#output], [0, 'working\nclosed\n']);
  }
}

type StartWorker = (timeoutMs?: number) => Promise<WorkerProcess>;

const serverOf = sharedServers({ durable: true });
let queues = 0;

function testFaults(
  name: string,
  run: (server: Server, queue: Tasks, start: StartWorker) => Promise<void>,
): void {
  for (const store of sampleOf(STORE_NAMES, 1))
    testWith(store)(`${store}: ${name}`, async () => {
      const [server, queueName] = [await serverOf(store), `q${++queues}`];
      const workers: WorkerProcess[] = [];
      let queue: Tasks | undefined;
      try {
        const backend = bullmq({ connection: server.url, timeoutMs: LIMIT_MS });
        // With a short lease, a worker looks for stalled jobs more often.
        const options = { backend, leaseMs: 3_000, keep: { completed: { count: null } } };
        queue = await openQueue<Task, TaskResult>(queueName, options);
        queue.on('warning', () => undefined);
        await run(server, queue, async (timeoutMs = 30_000) => {
          const worker = new WorkerProcess(server.url, queueName, timeoutMs);
          workers.push(worker);
          await worker.started();
          return worker;
        });
      } finally {
        for (const { child } of workers) child.kill('SIGKILL');
        await queue?.close({ timeoutMs: 0 });
      }
    });
}

/** Sends jobs that have no attempt to spare. `stop` resolves to the acknowledged ones by id. */
function produce(queue: Tasks, dice: Dice) {
  const sent = new Map<string, Task>();
  let [count, isStopped] = [0, false];
  const loops = Promise.all(
    Array.from({ length: 3 }, async () => {
      while (!isStopped) {
        const task = { n: count++, durationMs: dice.below(200), failsOnce: dice.percent(10) };
        const options = {
          attempts: task.failsOnce ? 2 : 1,
          backoff: { baseMs: 20 },
          delayMs: dice.pick([0, 0, 0, 300]),
          ...(dice.percent(30) && { id: `own-${task.n}` }),
        };
        sent.set(await queue.send(task, options), task);
        await sleep(dice.below(60));
      }
    }),
  );
  loops.catch(() => undefined);
  const stop = (): Promise<Map<string, Task>> => {
    isStopped = true;
    return loops.then(() => sent);
  };
  return { sent, stop };
}

testFaults(
  'no job is lost or fails while workers and the server are killed',
  async (server, queue, start) => {
    const dice = new Dice(SEED);
    const workers = await Promise.all([start(), start(), start()]);
    const pids = new Set<number>();
    queue.on('completed', ({ result }) => pids.add(result.pid));
    const awaited = await queue.send({ n: -2, durationMs: 0 }, { delayMs: 1e9 });
    let early: TaskResult | Error | undefined;
    const onSettled = (outcome: TaskResult | Error): void => {
      early = outcome;
    };
    queue.result(awaited).then(onSettled, onSettled);
    const producer = produce(queue, dice.fork());
    try {
      for (let fault = 1; fault <= FAULTS; fault++) {
        const mark = producer.sent.size + 10 + dice.below(60);
        await until('more jobs are sent', () => producer.sent.size >= mark, LIMIT_MS);
        const victim = dice.below(workers.length);
        // The last fault hits only the server, so that all workers must have reconnected afterwards.
        const [killsWorker, killsServer] = [fault < FAULTS, fault === FAULTS || dice.percent(50)];
        if (killsWorker) await workers[victim].kill();
        // The longest outage outlasts the leases.
        const outageMs = dice.pick([0, 500, 4_000]);
        if (killsServer) await server.restart(() => sleep(outageMs));
        if (killsWorker) workers[victim] = await start();
      }
      pids.clear();
      await until(
        'each worker is heard of again',
        () => workers.every(({ child }) => pids.has(child.pid as number)),
        LIMIT_MS,
      );
    } finally {
      await producer.stop();
    }
    await queue.promote(awaited);
    await until('result() has settled', () => early !== undefined, LIMIT_MS);
    assert.is((early as TaskResult).n, -2, String(early));

    const isDrained = async () =>
      Object.keys(await countsOf(queue)).every((state) => state === 'completed' || state === 'failed');
    await until('all jobs have finished', isDrained, LIMIT_MS);
    const jobs = new Map((await queue.list({ limit: 1e6 })).map((job) => [job.id, job]));
    for (const [id, { n, failsOnce }] of producer.sent) {
      const job = jobs.get(id);
      assert.equal(
        [id, job?.state, job?.result?.n, job?.attempts, job?.errors.map(({ message }) => message)],
        [id, 'completed', n, failsOnce ? 2 : 1, failsOnce ? ['planned'] : []],
      );
    }
    assert.equal(await countsOf(queue), { completed: producer.sent.size + 1 });
    await Promise.all(workers.map((worker) => worker.close()));
  },
);

testFaults(
  'workflows lose and repeat nothing that is stored while workers are killed',
  async (server, queue, start) => {
    const dice = new Dice(SEED);
    const directory = mkdtempSync(join(tmpdir(), 'tidemark-steps-'));
    const [notes, places] = [join(directory, 'notes'), new Places(HELPER_QUEUE, server.url)];
    const workers = await Promise.all([start(), start()]);
    const signalled = new Map<string, number>();
    let count = 0;
    const runOne = async (): Promise<void> => {
      const n = count++;
      const id = await queue.send({ n, durationMs: dice.below(50), notes }, { attempts: 1 });
      await sleep(dice.below(400));
      if (dice.percent(20)) await queue.cancel(id);
      else if (await queue.signal(id, 'go', n)) signalled.set(id, n);
    };
    try {
      for (let fault = 0; fault < FAULTS / 3; fault++) {
        const victim = dice.below(workers.length);
        await Promise.all([
          ...Array.from({ length: 10 }, runOne),
          sleep(dice.below(500)).then(async () => {
            await workers[victim].kill();
            workers[victim] = await start();
          }),
        ]);
      }
      for (const [id, n] of signalled)
        assert.is((await queue.result(id, { signal: AbortSignal.timeout(LIMIT_MS) })).n, 10 * n + 3);
      const helpers = places.plainQueue();
      await until(
        'no timer and no watcher is left',
        async () => (await helpers.getJobCountByTypes()) === 0,
        LIMIT_MS,
      );
      assert.equal(Object.keys(await countsOf(queue)), ['completed']);
      // Each step has had one result, and each call one child.
      const lines = [...new Set(readFileSync(notes, 'utf8').trim().split('\n'))].map(
        (line) => line.split('=')[0],
      );
      assert.ok(lines.length >= 6 * signalled.size);
      assert.equal(lines, [...new Set(lines)]);
      await Promise.all(workers.map((worker) => worker.close()));
    } finally {
      await places.close();
      rmSync(directory, { recursive: true, force: true });
    }
  },
);

testFaults(
  'a worker that closes during an outage exits, and its job runs again',
  async (server, queue, start) => {
    const worker = await start(2_000);
    const id = await queue.send({ n: 1, durationMs: 0, holds: true }, { attempts: 1 });
    await untilState(queue, id, 'running');
    // The pause lets BullMQ begin to reconnect before the worker closes.
    await server.restart(() => sleep(1_200).then(() => worker.close()));
    queue.process(({ value }) => ({ n: value.n, pid: process.pid }));
    assert.equal(await queue.result(id, { signal: AbortSignal.timeout(LIMIT_MS) }), {
      n: 1,
      pid: process.pid,
    });
  },
);

testFaults('a queue warns once of an outage, and not in its first five seconds', async (server, queue) => {
  const warnings: [code: string, isEarly: boolean][] = [];
  queue.on('completed', () => undefined).process(({ value }) => ({ n: value.n, pid: process.pid }));
  await until('the worker has started', async () => (await queue.stats()).workers === 1);
  // A request that is under way has begun a little before the outage.
  const earliestMs = performance.now() + 4_000;
  queue.on('warning', ({ code }) => warnings.push([code, performance.now() < earliestMs]));
  await server.restart(() => until('the queue warns', () => warnings.length > 0, LIMIT_MS));
  await queue.stats();
  assert.equal(warnings, [['QUEUE_UNAVAILABLE', false]]);
});

testFaults(
  'a queue with an idle worker closes long before timeoutMs during an outage',
  async (server, queue) => {
    const other = await openQueue(queue.name, {
      backend: bullmq({ connection: server.url, timeoutMs: 600_000 }),
    });
    other.on('warning', () => undefined).process(() => undefined);
    await until('the worker has started', async () => (await queue.stats()).workers === 1);
    await server.restart(async () => {
      // The worker reads its queue's settings once a second.
      await sleep(1_500);
      let isClosed = false;
      void other.close().then(() => {
        isClosed = true;
      });
      await until('the queue has closed', () => isClosed, LIMIT_MS);
    });
  },
);

testFaults('a worker that starts during an outage gets jobs after it', async (server, queue) => {
  const id = await queue.send({ n: 1, durationMs: 0 });
  await server.restart(async () => {
    queue.process(({ value }) => ({ n: value.n, pid: process.pid }));
    // The worker connects after it has tried for five seconds to read its queue's settings.
    await sleep(5_500);
  });
  assert.is((await queue.result(id, { signal: AbortSignal.timeout(LIMIT_MS) })).n, 1);
});

testFaults('an outage that outlasts timeoutMs costs a job no attempt', async (server, queue, start) => {
  const worker = await start(2_000);
  const id = await queue.send({ n: 1, durationMs: 1_000 }, { attempts: 1 });
  await until('the job has started', async () => (await queue.get(id))?.state !== 'waiting', LIMIT_MS);
  await server.restart(() => sleep(4_000));
  const result = await queue.result(id, { signal: AbortSignal.timeout(LIMIT_MS) });
  assert.equal([result, (await queue.get(id))?.attempts], [{ n: 1, pid: worker.child.pid }, 1]);
  await worker.close();
});

testWith('Redis')(
  'Redis: a listener of events warns if it may not read them, or the server is silent',
  async () => {
    const faults = {
      ACCESS_DENIED: 'ACL SETUSER default -xread',
      QUEUE_UNAVAILABLE: 'CLIENT PAUSE 600000',
    };
    const warnsOf = async ([code, command]: [string, string]): Promise<void> => {
      const server = await startRedis();
      const queue = await openQueue('tasks', { backend: bullmq({ connection: server.url }) });
      const admin = connect(Number(new URL(server.url).port), '127.0.0.1').on('error', () => undefined);
      try {
        admin.write(`${command}\r\n`);
        await once(admin, 'data');
        const warnings: string[] = [];
        queue.on('warning', (warning) => warnings.push(warning.code)).on('completed', () => undefined);
        await until('the queue warns', () => warnings.length > 0, LIMIT_MS);
        assert.equal(warnings, [code]);
      } finally {
        admin.destroy();
        // Closing would wait two seconds for the paused server.
        await server.restart();
        await queue.close({ timeoutMs: 0 });
        await server.stop();
      }
    };
    await Promise.all(Object.entries(faults).map(warnsOf));
  },
);

test.run();
