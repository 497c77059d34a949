// A queue on BullMQ whose connections are dropped, fall silent or lose a response, one fault at a time.
// only in interop: it needs Redis and PostgreSQL
// time limit: 240 s
import { spawn } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { inspect } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { systemClock } from '../../src/engine/platform/clock.ts';
import { abortable } from '../../src/engine/platform/timers.ts';
import { type JobHandler, openQueue, type Queue } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';
import { Store } from '../../src/queue/backends/bullmq/store.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { ignore, untilState } from '../queue/api-fixtures.ts';
import { sleep, until } from '../threads/fixtures.ts';
import { TcpProxy } from '../tools/proxy.ts';
import { bull, withStore } from './move-fixtures.ts';
import { STORE_NAMES, type StoreName, sharedServers, testWith } from './servers.ts';

const CHILD = fileURLToPath(new URL('bullmq-closing-child.js', import.meta.url));
const PASSWORD = 'swordfish';
const LIMIT_MS = 20_000;

interface Setup {
  readonly name: string;
  readonly proxy: TcpProxy;
  /** Leads through the proxy. */
  readonly url: string;
  open(connection?: string, timeoutMs?: number): Promise<Queue>;
}

const serverOf = sharedServers({ password: PASSWORD });
let queues = 0;

async function withProxy(store: StoreName, run: (setup: Setup) => Promise<void>): Promise<void> {
  const url = new URL((await serverOf(store)).url);
  const proxy = await TcpProxy.start(Number(url.port));
  url.port = `${proxy.port}`;
  const name = `q${++queues}`;
  const opened: Queue[] = [];
  const open = async (connection = url.href, timeoutMs = LIMIT_MS): Promise<Queue> => {
    const queue = await openQueue(name, { backend: bullmq({ connection, timeoutMs }) });
    opened.push(queue);
    return queue.on('warning', ignore);
  };
  try {
    await run({ name, proxy, url: url.href, open });
  } finally {
    proxy.restore();
    await Promise.all(opened.map((queue) => queue.close({ timeoutMs: 0 })));
    await proxy.close();
  }
}

/** Adds a test whose cases run side by side on these stores, because they mostly wait. */
function testOn(stores: StoreName[], name: string, ...cases: ((setup: Setup) => Promise<void>)[]): void {
  testWith(...stores)(`${stores.join(' and ')}: ${name}`, async () => {
    await Promise.all(stores.flatMap((store) => cases.map((run) => withProxy(store, run))));
  });
}

/** Lets the next call of a method take effect, and then fail as if its connection was dropped before the response. */
function loseNextResponse<Name extends string>(
  prototype: Record<NoInfer<Name>, (...args: never[]) => Promise<unknown>>,
  method: Name,
  beforeFailing?: () => Promise<unknown>,
): void {
  const original = prototype[method];
  prototype[method] = async function (this: unknown, ...args) {
    prototype[method] = original;
    await original.apply(this, args);
    await beforeFailing?.();
    throw new Error('Connection terminated unexpectedly');
  };
}

/** Sends a job with one attempt, and resolves to the first event of the worker that runs it. */
async function firstEventOf(queue: Queue, handler: JobHandler<unknown, unknown>): Promise<string> {
  await queue.send('job', { attempts: 1 });
  const worker = queue.process(handler);
  return new Promise<string>((resolve) => {
    for (const event of ['completed', 'failed', 'stalled'] as const) worker.on(event, () => resolve(event));
  }).finally(() => worker.close());
}

testOn(
  ['PostgreSQL'],
  'a step is stored after a short outage, and after a lost response',
  async ({ open, proxy }) => {
    const event = await firstEventOf(await open(), async (job) => {
      await job.step('first', ignore);
      await job.step('outage', () => {
        proxy.drop();
        setTimeout(() => proxy.restore(), 100);
      });
      await job.step('lost response', () => loseNextResponse(Store.prototype, 'runScript'));
      await job.step('last', ignore);
    });
    assert.is(event, 'completed');
  },
);

testOn(['PostgreSQL'], 'an outcome whose response is lost is not reported as a stall', async ({ open }) => {
  const queue = await open();
  loseNextResponse(bull.Job.prototype, 'moveToCompleted');
  assert.is(await firstEventOf(queue, ignore), 'completed');
  loseNextResponse(bull.Job.prototype, 'moveToFailed');
  assert.is(await firstEventOf(queue, () => Promise.reject(new Error('planned'))), 'failed');
});

testOn(
  ['PostgreSQL'],
  'a send whose response is lost does not replace its own finished job',
  async ({ open }) => {
    const [sender, queue] = [await open(), await open()];
    let runs = 0;
    queue.process(() => ++runs);
    loseNextResponse(bull.Queue.prototype, 'add', () => untilState(queue, 'own', 'completed'));
    assert.is(await queue.result(await sender.send('job', { id: 'own' })), 1);
  },
);

testOn(
  ['PostgreSQL'],
  'an expiry whose response is lost refunds the rate limit once',
  async ({ open, name, url }) => {
    const queue = await open();
    await queue.configure({ limit: { rate: { jobs: 10, perMs: 600_000 } } });
    await firstEventOf(queue, ignore);
    const id = await queue.send('expires', { expiresInMs: 1 });
    await sleep(5);
    loseNextResponse(Store.prototype, 'runScript');
    queue.process(ignore);
    await until('the job has expired', async () => (await queue.get(id)) === undefined, LIMIT_MS);
    const sql = 'SELECT points::int FROM rate_limit WHERE queue = $1';
    assert.equal(await withStore({ name, url }, (store) => store.query(sql)), [{ points: 1 }]);
  },
);

async function closesWithListener({ open, proxy }: Setup): Promise<void> {
  const queue = (await open()).on('completed', ignore);
  await firstEventOf(queue, ignore);
  proxy.silence();
  await abortable(queue.close(), AbortSignal.timeout(LIMIT_MS));
}

async function closesDuring(fault: 'drop' | 'silence', { name, url, proxy }: Setup): Promise<void> {
  const child = spawn(process.execPath, [CHILD, url, name]);
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (chunk) => {
      output += chunk;
    });
  try {
    await until('the job runs', () => output !== '', 3 * LIMIT_MS);
    proxy[fault]();
    child.stdin.end();
    await until('the process has exited', () => child.stdout.closed && child.exitCode !== null, LIMIT_MS);
    assert.equal(
      [child.exitCode, output.replaceAll('running\n', '')],
      [0, 'CLOSED CLOSED CLOSED\n'],
      `${fault} of ${url}`,
    );
  } finally {
    child.kill('SIGKILL');
  }
}

testOn(
  STORE_NAMES,
  'close() ends without the server, rejects pending calls, and leaves nothing that keeps the process alive',
  (setup) => closesDuring('silence', setup),
  (setup) => closesDuring('drop', setup),
  closesWithListener,
);

testOn(
  STORE_NAMES,
  'a job completes after its timeout, although a step that it has abandoned hangs',
  async ({ open }) => {
    const queue = await open();
    let endStep: () => void = ignore;
    const worker = queue.process(async (job) => {
      await new Promise<void>((onStarted) => {
        void job.step('hangs', () => {
          onStarted();
          return new Promise<void>((resolve) => {
            endStep = resolve;
          });
        });
      });
      return 'returned';
    });
    const id = await queue.send('job', { timeoutMs: 500, attempts: 10, backoff: { baseMs: 1 } });
    assert.is(await queue.result(id, { signal: AbortSignal.timeout(LIMIT_MS) }), 'returned');
    assert.is(worker.running, 1);
    endStep();
  },
);

testOn(STORE_NAMES, 'listeners get the events of the jobs that close() has waited for', async ({ open }) => {
  const queue = await open();
  const failed: string[] = [];
  queue.on('failed', ({ id }) => failed.push(id));
  const ids = await queue.sendBatch(Array.from({ length: 20 }, (_, value) => ({ value, attempts: 1 })));
  let failAll: (error: Error) => void = ignore;
  const failure = new Promise((_, reject) => {
    failAll = reject;
  });
  const worker = queue.process(() => failure, { concurrency: ids.length });
  await until('all jobs run', () => worker.running === ids.length, LIMIT_MS);
  const closed = queue.close();
  failAll(new Error('planned'));
  await closed;
  assert.equal(failed.sort(), ids.sort());
});

testOn(['Redis'], 'job.call() rejects a queue whose URL differs only in ?db=', async ({ open, url }) => {
  const [queue, other] = [await open(`${url}?db=1`), await open(`${url}?db=2`)];
  const id = await queue.send('parent');
  queue.process((job) => (job.id === id ? job.call('child', other, 'child') : undefined));
  await assertRejected(queue.result(id), 'JOB_FAILED');
  assert.is((await queue.get(id))?.errors[0].code, 'UNSUPPORTED');
});

test('the name of a backend has the address that its client uses, and no password', () => {
  const names: [connection: string | object, name: string][] = [
    ['redis://:secret@host?db=2', 'host:6379/2 bull'],
    ['redis://host/1?db=2', 'host:6379/1 bull'],
    ['postgres://user@host/jobs?password=top@secret', 'host:5432/jobs'],
    ['postgres://user:top&a=secret@host/jobs', 'host:5432/jobs'],
    ['postgres://user@/jobs?host=/run/pg&port=6000', '/run/pg:6000/jobs'],
    [{ connectionString: 'postgres://host/jobs', options: '-c jit=off' }, 'host:5432/jobs'],
  ];
  for (const [connection, name] of names) assert.is(bullmq({ connection }).name, `BullMQ at ${name}`);
  assert.is(
    bullmq({ connection: { connectionString: 'postgres://user:top?a=secret@host/jobs' } }).name,
    'BullMQ',
  );
});

testOn(['Redis'], 'job.call() tells queues apart whose addresses are not shown', async ({ open, url }) => {
  const [queue, other] = [await open(`${url}/1,a=b`), await open(`${url}/2,a=b`)];
  const id = await queue.send('parent');
  queue.process((job) => (job.id === id ? job.call('child', other, 'child') : undefined));
  assert.not.match(inspect(await assertRejected(queue.result(id), 'JOB_FAILED')), 'a=b');
  assert.is((await queue.get(id))?.errors[0].code, 'UNSUPPORTED');
});

testOn(
  ['PostgreSQL'],
  'an error does not quote a database whose name has a password',
  async ({ open, url }) => {
    assert.not.match(
      inspect(await assertRejected(open(`${url};Pwd=hunter`), 'UNKNOWN_SERVER_ERROR')),
      'hunter',
    );
  },
);

testOn(
  ['Redis'],
  'successful reads end an outage, but not a failure of all writes',
  async ({ name, url }) => {
    const warnings: string[] = [];
    const store = new Store(
      name,
      { connection: url, prefix: undefined, timeoutMs: LIMIT_MS, name, place: '' },
      { onWarning: ignore, warnThrottled: ({ code }) => warnings.push(code) },
    );
    const { nowMs } = systemClock;
    let skippedMs = 0;
    systemClock.nowMs = () => nowMs() + skippedMs;
    const failThreeTimes = async (message: string): Promise<void> => {
      for (let n = 0; n < 3; n++) {
        store.warn(new Error(message));
        await store.call(() => store.queue.getMeta());
        skippedMs += 2_500;
      }
    };
    try {
      await store.connected;
      await failThreeTimes('Connection is closed.');
      assert.equal(warnings, []);
      await failThreeTimes("READONLY You can't write against a read only replica.");
      assert.equal(warnings, ['QUEUE_UNAVAILABLE']);
    } finally {
      systemClock.nowMs = nowMs;
      await store.close();
    }
  },
);

testOn(
  STORE_NAMES,
  'the errors of a silent server name its address, and no password',
  async ({ open, url, proxy }) => {
    const queue = await open(url, 1_500);
    proxy.silence();
    const calls = [open(url, 100), queue.send('job'), queue.stats(), queue.result('id'), queue.cancel('id')];
    for (const error of await Promise.all(calls.map((call) => assertRejected(call, 'QUEUE_UNAVAILABLE')))) {
      assert.match(error.message, proxy.address);
      assert.not.match(inspect(error), PASSWORD);
    }
  },
);

test.run();
