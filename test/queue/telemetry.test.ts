// Telemetry across clusters, threads and processes. The rest is in test/sim/scenarios.
// real threads

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { Registry } from 'prom-client';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { terminateSafely } from '../../src/engine/platform/thread-end.ts';
import { Cluster, openQueue } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { Scrape } from '../monitor/samples.ts';
import { until } from '../threads/fixtures.ts';
import { SILENT } from './api-fixtures.ts';
import { idOf, inSpan, register, spansOf } from './tracing-fixtures.ts';

test.before(register);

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

test('queues and a cluster share a registry, and each takes only its own series along when it closes', async () => {
  const registry = new Registry();
  await using cluster = await Cluster.start({ brokers: 1, durability: 'memory' });
  const early = cluster.queue('early', { registry });
  await early.send('job');
  const own = await Cluster.start({ brokers: 1, durability: 'memory', registry });
  try {
    const [one, twin] = [own.queue('mails', { registry }), own.queue('mails', { registry })];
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

test('openQueue passes its logger on to the broker that it hosts', async () => {
  const lines: { event?: string }[] = [];
  const logger = { ...SILENT, error: (fields: object) => void lines.push(fields) };
  const started = once(process, 'worker');
  const queue = await openQueue('orders', { durability: 'memory', logger });
  try {
    await terminateSafely(async () => (await started)[0].terminate());
    await until('the failure is logged', () => lines.some(({ event }) => event === 'broker'));
  } finally {
    await queue.close();
  }
});

test('one trace leads from the send to the handler in another process', () =>
  withDirectory(async (dataDir) => {
    const queue = await openQueue('orders', { dataDir });
    try {
      await inSpan('request', () => queue.send('job'));
      const child = fileURLToPath(new URL('./tracing-child.js', import.meta.url));
      const { stdout } = await promisify(execFile)(process.execPath, [child, dataDir], { timeout: 30_000 });
      const [charge, processing] = JSON.parse(stdout);
      const [[request], [send]] = [await spansOf('request'), await spansOf('send orders')];
      assert.equal([charge.name, processing.name], ['charge', 'process orders']);
      assert.equal(
        [send.parentSpanContext?.spanId, processing.parent, charge.parent],
        [idOf(request), idOf(send), processing.id],
      );
      assert.is(charge.traceId, request.spanContext().traceId);
    } finally {
      await queue.close();
    }
  }));

// OpenTelemetry takes the end of a span from the real clock.
test('the span of a wait covers its whole time', async () => {
  await using queue = await openQueue('naps', { durability: 'memory' });
  queue.process((job) => job.sleep('nap', 20));
  await queue.result(await queue.send('job'));
  const [{ duration }] = await spansOf('sleep nap');
  assert.ok(1_000 * duration[0] + duration[1] / 1e6 >= 19);
});

test.run();
