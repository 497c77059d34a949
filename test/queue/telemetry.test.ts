import { once } from 'node:events';
import { type Logger, pino } from 'pino';
import { Gauge, Registry } from 'prom-client';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { terminateSafely } from '../../src/engine/platform/thread-end.ts';
import {
  Cluster,
  connect,
  openQueue,
  type Queue,
  type QueueOptions,
  UnrecoverableError,
} from '../../src/index.ts';
import { assertRejected, rejection } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { Scrape } from '../monitor/samples.ts';
import { until } from '../threads/fixtures.ts';

interface Line {
  readonly level: number;
  readonly event: string;
  readonly queue: string;
  readonly job: { readonly id: string; readonly attempt: number };
  readonly err: { readonly code?: string; readonly message: string; readonly stack: string };
}

const NO_BACKOFF = { baseMs: 1, maxMs: 1 };
let cluster: Cluster;
let queues = 0;
const nodeWarnings: Error[] = [];

test.before(async () => {
  process.on('warning', (warning) => nodeWarnings.push(warning));
  cluster = await Cluster.start({ brokers: 1, durability: 'memory' });
});
test.after(() => cluster.close());

function newQueue(options: QueueOptions<string>): Queue<string> {
  return cluster.queue<string>(`queue-${++queues}`, options);
}

function newLogger(): { logger: Logger; lines: Line[] } {
  const lines: Line[] = [];
  return { logger: pino({ level: 'trace' }, { write: (line) => void lines.push(JSON.parse(line)) }), lines };
}

async function scrape(registry: Registry): Promise<Scrape> {
  return new Scrape(await registry.metrics());
}

/** A scrape leaves out the counts of jobs if they take too long. */
function untilJobs(registry: Registry, state: string, counts: number[]): Promise<void> {
  return until(
    `a scrape has ${counts} ${state} jobs`,
    async () => `${(await scrape(registry)).values('tidemark_queue_jobs', { state })}` === `${counts}`,
  );
}

test('a failed attempt is logged as a warning, the last one as an error, and a success not at all', async () => {
  const { logger, lines } = newLogger();
  const queue = newQueue({ logger, attempts: 2, backoff: NO_BACKOFF });
  queue.process(({ value }) => {
    if (value === 'bad') throw new RangeError('no stock');
  });
  await queue.result(await queue.send('good'));
  await queue.result(await queue.send('bad', { id: 'a', name: 'checkout', key: 'ada' })).catch(() => null);
  const job = { id: 'a', name: 'checkout', key: 'ada', maxAttempts: 2 };
  assert.equal(
    lines.map(({ level, event, queue, job, err }) => [level, event, queue, job, err.message]),
    [
      [40, 'retrying', queue.name, { ...job, attempt: 1 }, 'no stock'],
      [50, 'failed', queue.name, { ...job, attempt: 2 }, 'no stock'],
    ],
  );
  assert.match(lines[0].err.stack, 'telemetry.test');
  assert.equal(nodeWarnings, []);
});

test('a warning goes to the logger instead of the process', async () => {
  const { logger, lines } = newLogger();
  const queue = newQueue({ logger });
  const worker = queue.process(() => new Promise(() => undefined));
  await queue.send('hangs');
  await until('the job runs', () => worker.running === 1);
  await worker.close({ timeoutMs: 0 });
  assert.equal(
    lines.map(({ level, event, queue, err }) => [level, event, queue, err.code]),
    [[40, 'warning', queue.name, 'CLOSED']],
  );
  assert.equal(nodeWarnings, []);
});

test('a logger that throws does not stop the worker', async () => {
  const broken = (): never => {
    throw new Error('the log is full');
  };
  const logger = { info: broken, warn: broken, error: broken };
  const queue = newQueue({ logger, attempts: 2, backoff: NO_BACKOFF });
  queue.process(({ attempt }) => (attempt === 1 ? Promise.reject(new Error('once')) : 'done'));
  assert.is(await queue.result(await queue.send('job')), 'done');
  assert.is(nodeWarnings.splice(0).length, 1);
});

test('a lease that expires while the handler blocks the thread is logged and counted', async () => {
  const { logger, lines } = newLogger();
  const registry = new Registry();
  const queue = newQueue({ logger, registry, leaseMs: 1000 });
  const other = cluster.queue<string>(queue.name);
  await other.ready();
  queue.process(() => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1600);
    // The leader gets this first. Otherwise the worker would take its job back.
    void other.cancel('a');
    return new Promise((resolve) => setTimeout(resolve, 0));
  });
  // A leader that was held up itself grants the lease again, and the job is then only cancelled.
  await until('the job has stalled', async () => {
    await assertRejected(queue.result(await queue.send('job', { id: 'a' })), 'JOB_CANCELLED');
    return (await queue.get('a'))?.stalls === 1;
  });
  await until('the loss is logged', () => lines.length > 0);
  assert.equal(
    lines.map(({ level, event, job, err }) => [level, event, job.id, err.code]),
    [[40, 'stalled', 'a', 'JOB_STALLED']],
  );
  assert.is((await scrape(registry)).sum('tidemark_queue_lost_leases_total'), 1);
});

test('each attempt is counted once, under its outcome', async () => {
  const registry = new Registry();
  const queue = newQueue({ registry, attempts: 1, backoff: NO_BACKOFF }).on('failed', () => undefined);
  const aborted = (signal: AbortSignal) =>
    new Promise((resolve) => signal.addEventListener('abort', resolve));
  const worker = queue.process(
    async (job) => {
      if (job.value === 'retried' && job.attempt === 1) throw new Error('once');
      if (job.value === 'invalid') throw new UnrecoverableError('never');
      if (job.value === 'cancelled') void queue.cancel(job.id);
      if (job.value === 'cancelled' || job.value === 'slow') await aborted(job.signal);
      if (job.value === 'asleep') await job.sleep('an hour', 3_600_000);
      return job.value === 'later' ? job.postpone(3_600_000) : undefined;
    },
    { concurrency: 4 },
  );
  await queue.send('retried', { attempts: 2 });
  await queue.send('slow', { timeoutMs: 50 });
  await queue.sendBatch(['good', 'invalid', 'cancelled', 'later', 'asleep'].map((value) => ({ value })));
  await until('all have run', async () => {
    const { completed, failed, cancelled, delayed, suspended } = await queue.stats();
    return `${[completed, failed, cancelled, delayed, suspended, worker.running]}` === '2,2,1,1,1,0';
  });
  const scraped = await scrape(registry);
  const outcomes = ['completed', 'retrying', 'failed', 'postponed', 'suspended', 'aborted'];
  assert.equal(
    outcomes.map((outcome) => scraped.sum('tidemark_queue_attempts_total', { queue: queue.name, outcome })),
    [2, 1, 2, 1, 1, 1],
  );
  assert.is(scraped.sum('tidemark_queue_sent_total'), 7);
  await untilJobs(registry, 'failed', [2]);
  assert.is(scraped.sum('tidemark_queue_handler_duration_seconds_count'), 8);
  assert.is(scraped.sum('tidemark_queue_handler_duration_seconds_bucket', { le: '+Inf' }), 8);
  assert.ok(scraped.sum('tidemark_queue_handler_duration_seconds_bucket', { le: 0.025 }) < 8);
});

test('the waiting time covers the backlog, and not the delay', async () => {
  const registry = new Registry();
  const queue = newQueue({ registry });
  const startMs = performance.now();
  const id = await queue.send('job', { delayMs: 300 });
  const oldest = async () => (await scrape(registry)).sum('tidemark_queue_oldest_waiting_seconds');
  await until('the job has waited', async () => (await oldest()) >= 0.05);
  queue.processBatch(() => undefined);
  await queue.result(id);
  const waitedMs = 1000 * (await scrape(registry)).sum('tidemark_queue_wait_duration_seconds_sum');
  assert.ok(waitedMs >= 49 && waitedMs < performance.now() - startMs - 250, `${waitedMs} ms`);
});

test('queues and a cluster share a registry, and each takes only its own series along when it closes', async () => {
  const registry = new Registry();
  const early = newQueue({ registry });
  await early.send('job');
  const own = await Cluster.start({ brokers: 1, durability: 'memory', registry });
  try {
    const [one, twin] = [own.queue('orders', { registry }), own.queue('orders', { registry })];
    await Promise.all([one.send(1), twin.send(2)]);
    const values = async (name: string) => (await scrape(registry)).values(name);
    await untilJobs(registry, 'waiting', [1, 2]);
    assert.equal(await values('tidemark_queue_sent_total'), [1, 2]);
    await one.close();
    assert.equal(await values('tidemark_queue_sent_total'), [1, 2]);
    await twin.close();
    assert.equal(await values('tidemark_queue_sent_total'), [1]);
  } finally {
    await own.close();
  }
  await untilJobs(registry, 'waiting', [1]);
  await early.close();
  assert.is((await registry.metrics()).trim(), '');
});

test('a scrape does not create a queue', async () => {
  const registry = new Registry();
  const queue = newQueue({ registry });
  assert.equal((await scrape(registry)).values('tidemark_queue_jobs'), []);
  assert.not.ok(cluster.status().topics.some(({ name }) => name === queue.name));
});

test('while the host is away, a scrape has the counters and no gauges', () =>
  withDirectory(async (dataDir) => {
    const registry = new Registry();
    const host = await openQueue('orders', { dataDir });
    const client = await connect({ dataDir, hostTimeoutMs: 2000 });
    try {
      await client.queue('orders', { registry }).send(1);
      await untilJobs(registry, 'waiting', [1]);
      await host.close();
      const startMs = performance.now();
      const scraped = await scrape(registry);
      assert.ok(performance.now() - startMs < 5000);
      assert.equal(scraped.values('tidemark_queue_jobs'), []);
      assert.equal(scraped.values('tidemark_queue_sent_total'), [1]);
    } finally {
      await Promise.all([host.close(), client.close()]);
    }
  }));

test('openQueue passes its logger on to the broker that it hosts', async () => {
  const { logger, lines } = newLogger();
  const started = once(process, 'worker');
  const queue = await openQueue('orders', { durability: 'memory', logger });
  try {
    await terminateSafely(async () => (await started)[0].terminate());
    await until('the failure is logged', () => lines.some(({ event }) => event === 'broker'));
  } finally {
    await queue.close();
  }
});

test('an invalid logger or registry is rejected, and so is a registry with a metric of the same name', async () => {
  const registry = new Registry();
  new Gauge({ name: 'tidemark_queue_sent_total', help: 'Taken.', registers: [registry] });
  for (const options of [{ logger: {} }, { registry: {} }, { registry }])
    assert.throws(() => newQueue(options as never), rejection('INVALID_ARGUMENT'));
  await assertRejected(openQueue('orders', { durability: 'memory', logger: 1 as never }), 'INVALID_ARGUMENT');
  assert.is(registry.getMetricsAsArray().length, 1);
});

test.run();
