// only in test:all: it takes seconds of CPU time
import { Registry } from 'prom-client';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, METRICS_CONTENT_TYPE } from '../../src/index.ts';
import { numbered } from '../cluster/helpers.ts';
import { rejection } from '../engine/client/error-assertions.ts';
import { withCluster } from '../threads/fixtures.ts';
import { cpuMs } from '../tools/cpu-time.ts';
import { Scrape } from './samples.ts';

const isRejected = rejection('INVALID_ARGUMENT');

/** Those that do not change between two scrapes of an idle cluster. */
const STILL = /^kafka_(topic|server|consumergroup|brokers|log|controller)/;

test("a registry of prom-client gives the same metrics beside the application's own", async () => {
  const registry = new Registry();
  await withCluster({ partitions: 2, registry }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const own = new Scrape(await registry.metrics());
    const text = await Scrape.of(cluster);
    assert.equal(own.types, text.types);
    const still = ({ samples }: Scrape) => samples.filter(({ name }) => STILL.test(name));
    assert.equal(still(own), still(text));
    assert.is(registry.contentType, METRICS_CONTENT_TYPE);
    assert.is(own.sum('kafka_server_brokertopicmetrics_messagesin_total', { topic: 't' }), 10);
  });
  // A closed cluster leaves nothing behind, so the next one can use the registry.
  assert.is((await registry.metrics()).trim(), '');
});

test('a registry for OpenMetrics gets the names that it wants', async () => {
  const registry = new Registry();
  registry.setContentType(Registry.OPENMETRICS_CONTENT_TYPE as never);
  await withCluster({ registry }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(3));
    const text = await registry.metrics();
    assert.match(text, '# TYPE kafka_server_brokertopicmetrics_messagesin counter');
    assert.match(text, /^kafka_server_brokertopicmetrics_messagesin_total\{broker="\d",topic="t"\} 3$/m);
    assert.ok(text.endsWith('# EOF\n'));
  });
});

test('what is no registry is rejected before any broker starts, and so is the registry of another cluster', async () => {
  for (const registry of [null, {}, 'register', { registerMetric: () => undefined }])
    assert.ok(isRejected(await Cluster.start({ registry: registry as never }).catch((error) => error)));
  const registry = new Registry();
  await withCluster({ registry }, async () => {
    let threads = 0;
    const count = (): unknown => threads++;
    process.on('worker', count);
    assert.ok(isRejected(await Cluster.start({ registry, durability: 'memory' }).catch((error) => error)));
    process.off('worker', count);
    assert.is(threads, 0);
  });
});

test('a scrape of 1,000 partitions takes little processor time', () =>
  withCluster({ partitions: 1000 }, async (cluster) => {
    await cluster.metricsText();
    const times: number[] = [];
    for (let n = 0; n < 9; n++) {
      const before = cpuMs();
      await cluster.metricsText();
      times.push(cpuMs() - before);
    }
    // Usually about 20 ms. Other threads count too, and may still be busy with the new partitions.
    assert.ok(Math.min(...times) < 100, `${times} ms`);
  }));

test.run();
