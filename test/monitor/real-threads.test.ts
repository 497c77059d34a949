// The metrics that need real threads and disks. The others are in test/sim/scenarios.
// real threads

import { execFileSync } from 'node:child_process';
import { tmpdir } from 'node:os';
import { Registry } from 'prom-client';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TICK_INTERVAL_MS } from '../../src/engine/common/limits.ts';
import { Cluster } from '../../src/index.ts';
import { rejection } from '../engine/client/error-assertions.ts';
import { sleep, until, withCluster } from '../threads/fixtures.ts';
import { Scrape } from './samples.ts';

const isRejected = rejection('INVALID_ARGUMENT');

test('the free space is that of the disk with the data', () =>
  withCluster({ brokers: 1, durability: 'os' }, async (cluster) => {
    const free = (await Scrape.of(cluster)).sum('tidemark_disk_free_bytes');
    const df = execFileSync('df', ['-Pk', tmpdir()], { encoding: 'utf8' });
    const available = Number(df.trim().split('\n')[1].split(/\s+/)[3]) * 1024;
    // Others write meanwhile.
    assert.ok(Math.abs(free - available) < 1e9, `${free}, not ${available}`);
  }));

test('a thread that was busy for a while shows it', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await until('the delay is seen', async () => {
      // An idle broker has no timer that would be due during the pause.
      await cluster.producer().send('t', { value: 'v' });
      await cluster.faults.pause(1);
      await sleep(2 * TICK_INTERVAL_MS);
      await cluster.faults.resume(1);
      const scrape = await Scrape.of(cluster);
      const [worst] = scrape.values('tidemark_event_loop_delay_seconds', { broker: 1, quantile: '0.999' });
      return worst > 0.1;
    });
    const scrape = await Scrape.of(cluster);
    assert.ok(scrape.sum('tidemark_heap_bytes', { broker: 1 }) > 1_000_000);
  }));

test('what is no registry is rejected before any broker starts, and so is the registry of another cluster', async () => {
  for (const registry of [null, {}, 'register', { registerMetric: () => undefined }])
    assert.ok(isRejected(await Cluster.start({ registry: registry as never }).catch((error) => error)));
  const registry = new Registry();
  await withCluster({ brokers: 1, registry }, async () => {
    let threads = 0;
    const count = (): unknown => threads++;
    process.on('worker', count);
    assert.ok(isRejected(await Cluster.start({ registry, durability: 'memory' }).catch((error) => error)));
    process.off('worker', count);
    assert.is(threads, 0);
  });
});

test.run();
