import { type Logger, pino } from 'pino';
import { Gauge, Registry } from 'prom-client';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { openQueue, UnrecoverableError } from '../../../src/index.ts';
import { assertRejected, rejection } from '../../engine/client/error-assertions.ts';
import { Scrape } from '../../monitor/samples.ts';
import { sleep, takes, until } from './fixtures.ts';
import { connectThread, withQueues } from './queue-fixtures.ts';

interface Line {
  readonly level: number;
  readonly event: string;
  readonly queue: string;
  readonly job: { readonly id: string; readonly attempt: number };
  readonly err: { readonly code?: string; readonly message: string; readonly stack: string };
}

const NO_BACKOFF = { baseMs: 1, maxMs: 1 };
const nodeWarnings: Error[] = [];
process.on('warning', (warning) => nodeWarnings.push(warning));

function newLogger(): { logger: Logger; lines: Line[] } {
  const lines: Line[] = [];
  return { logger: pino({ level: 'trace' }, { write: (line) => void lines.push(JSON.parse(line)) }), lines };
}

async function scrape(registry: Registry): Promise<Scrape> {
  return new Scrape(await registry.metrics());
}

test('a failed attempt is logged as a warning, the last one as an error, and a success not at all', () =>
  withQueues({}, async ({ cluster }) => {
    const { logger, lines } = newLogger();
    const queue = cluster.queue<string>('q', { logger, attempts: 2, backoff: NO_BACKOFF });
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
  }));

test('a warning goes to the logger instead of the process', () =>
  withQueues({}, async ({ cluster }) => {
    const { logger, lines } = newLogger();
    const queue = cluster.queue<string>('q', { logger });
    const worker = queue.process(() => new Promise(() => undefined));
    await queue.send('hangs');
    await until('the job runs', () => worker.running === 1);
    await worker.close({ timeoutMs: 0 });
    assert.equal(
      lines.map(({ level, event, queue, err }) => [level, event, queue, err.code]),
      [[40, 'warning', queue.name, 'CLOSED']],
    );
    assert.equal(nodeWarnings, []);
  }));

test('a logger that throws does not stop the worker', () =>
  withQueues({}, async ({ cluster }) => {
    const broken = (): never => {
      throw new Error('the log is full');
    };
    const logger = { info: broken, warn: broken, error: broken };
    const queue = cluster.queue<string>('q', { logger, attempts: 2, backoff: NO_BACKOFF });
    queue.process(({ attempt }) => (attempt === 1 ? Promise.reject(new Error('once')) : 'done'));
    assert.is(await queue.result(await queue.send('job')), 'done');
    assert.is(nodeWarnings.splice(0).length, 1);
  }));

test('each attempt is counted once, under its outcome', () =>
  withQueues({}, async ({ cluster }) => {
    const registry = new Registry();
    const queue = cluster
      .queue<string>('q', { registry, attempts: 1, backoff: NO_BACKOFF })
      .on('failed', () => undefined);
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
    assert.equal(scraped.values('tidemark_queue_jobs', { state: 'failed' }), [2]);
    assert.is(scraped.sum('tidemark_queue_handler_duration_seconds_count'), 8);
    assert.is(scraped.sum('tidemark_queue_handler_duration_seconds_bucket', { le: '+Inf' }), 8);
    assert.ok(scraped.sum('tidemark_queue_handler_duration_seconds_bucket', { le: 0.025 }) < 8);
  }));

test('the waiting time covers the backlog, and not the delay', () =>
  withQueues({}, async ({ cluster }) => {
    const registry = new Registry();
    const queue = cluster.queue<string>('q', { registry });
    const id = await queue.send('job', { delayMs: 300 });
    await sleep(350);
    const oldestMs = 1000 * (await scrape(registry)).sum('tidemark_queue_oldest_waiting_seconds');
    assert.ok(oldestMs >= 49 && oldestMs < 60, `${oldestMs} ms`);
    queue.processBatch(() => undefined, { size: 100 });
    await queue.result(id);
    const waitedMs = 1000 * (await scrape(registry)).sum('tidemark_queue_wait_duration_seconds_sum');
    assert.ok(waitedMs >= 49 && waitedMs < 60, `${waitedMs} ms`);
  }));

test('a scrape does not create a queue', () =>
  withQueues({}, async ({ cluster }) => {
    const registry = new Registry();
    const queue = cluster.queue<string>('q', { registry });
    assert.equal((await scrape(registry)).values('tidemark_queue_jobs'), []);
    assert.not.ok(cluster.status().topics.some(({ name }) => name === queue.name));
  }));

test('an invalid logger or registry is rejected, and so is a registry with a metric of the same name', () =>
  withQueues({}, async ({ cluster }) => {
    const registry = new Registry();
    new Gauge({ name: 'tidemark_queue_sent_total', help: 'Taken.', registers: [registry] });
    for (const options of [{ logger: {} }, { registry: {} }, { registry }])
      assert.throws(() => cluster.queue<string>('q', options as never), rejection('INVALID_ARGUMENT'));
    await assertRejected(
      openQueue('orders', { durability: 'memory', logger: 1 as never }),
      'INVALID_ARGUMENT',
    );
    assert.is(registry.getMetricsAsArray().length, 1);
  }));

test('a lease that expires while the handler blocks the thread is logged and counted', () =>
  withQueues({}, async ({ cluster, simulation }) => {
    const { logger, lines } = newLogger();
    const registry = new Registry();
    await using peer = await connectThread(simulation, cluster);
    peer.queue('q', { logger, registry, leaseMs: 1_000 }).process(() => {
      peer.strand.stall(1_600);
      return new Promise<void>((resolve) => peer.strand.clock.schedule(0, resolve));
    });
    const queue = cluster.queue('q');
    await queue.send('job', { id: 'a' });
    await until('the job has stalled', async () => (await queue.get('a'))?.stalls === 1);
    // Otherwise the worker would take its job back.
    await queue.cancel('a');
    await until('the loss is logged', () => lines.length > 0);
    assert.equal(
      lines.map(({ level, event, job, err }) => [level, event, job.id, err.code]),
      [[40, 'stalled', 'a', 'JOB_STALLED']],
    );
    assert.is((await scrape(registry)).sum('tidemark_queue_lost_leases_total'), 1);
  }));

test('while the leader hangs, a scrape takes a second, and has the counters and no gauges', () =>
  withQueues({}, async ({ cluster }) => {
    const registry = new Registry();
    await cluster.queue('q', { registry }).send(1);
    assert.equal((await scrape(registry)).values('tidemark_queue_jobs', { state: 'waiting' }), [1]);
    await cluster.faults.pause(1);
    const scraped = await takes(1_000, 1_001, scrape(registry));
    assert.equal(scraped.values('tidemark_queue_jobs'), []);
    assert.equal(scraped.values('tidemark_queue_sent_total'), [1]);
    await cluster.faults.resume(1);
  }));

test.run();
