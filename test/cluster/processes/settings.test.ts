// The settings that a directory stores, with each way to open it.
// real threads
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { readClusterFile } from '../../../src/engine/data-directory/cluster-file.ts';
import { Cluster, type ClusterOptions, openQueue } from '../../../src/index.ts';
import { tidemark } from '../../cli/fixtures.ts';
import { launch } from '../../cli/program-fixtures.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { collecting, withSharing } from './process-fixtures.ts';

const STORED = {
  durability: 'fsync',
  controllers: 1,
  config: { 'retention.ms': -1, 'num.partitions': 2 },
} as const;

function storedIn(dataDir: string): unknown {
  return readClusterFile(dataDir)?.settings;
}

async function startAndClose(options: ClusterOptions): Promise<void> {
  await (await Cluster.start(options)).close();
}

test('omitted settings stay as they are, however the directory is opened', () =>
  withSharing(async ({ dataDir, open }) => {
    await startAndClose({ dataDir, ...STORED });
    const ways = {
      'Cluster.start': async () => {
        await using cluster = await Cluster.start({ dataDir });
        await (await open({ host: false, durability: 'fsync' })).close();
        await cluster.producer().send('t', { value: 'v', partition: 1 });
      },
      connect: async () => (await open()).close(),
      openQueue: async () => (await openQueue('q', { dataDir })).close(),
      'a command': async () => assert.is((await tidemark('status', '--data', dataDir)).exitCode, 0),
      'tidemark start': async () => {
        const { child, ended } = launch(['start', '--port', '0', '--data', dataDir]);
        child.stdout?.once('data', () => child.kill('SIGTERM'));
        assert.match((await ended).out, /^durability +fsync/m);
      },
    };
    for (const [way, use] of Object.entries(ways)) {
      await use();
      assert.equal(storedIn(dataDir), STORED, way);
    }
  }));

test('a property that is given leaves the others as they are', () =>
  withSharing(async ({ dataDir, open }) => {
    await startAndClose({ dataDir, ...STORED });
    await startAndClose({ dataDir, config: { 'num.partitions': 3, 'retention.ms': undefined } });
    const client = await open({ host: { config: { 'segment.ms': 60_000 } } });
    await client.producer().send('t', { value: 'v', partition: 2 });
    const config = await client.admin.describeTopicConfig('t');
    assert.equal([config['retention.ms'].value, config['segment.ms'].value], [-1, 60_000]);
  }));

test('only lowering the durability logs a warning', () =>
  withSharing(async ({ dataDir }) => {
    const counts: number[] = [];
    for (const durability of ['fsync', undefined, 'os', 'os'] as const) {
      const warnings: string[] = [];
      await startAndClose({ dataDir, durability, logger: collecting(warnings) });
      counts.push(warnings.filter((message) => message.includes('durability')).length);
    }
    assert.equal(counts, [0, 0, 1, 0]);
  }));

test('settings that cannot be used fail the start, and leave the directory unlocked', () =>
  withSharing(async ({ dataDir }) => {
    await startAndClose({ dataDir, config: { 'max.compaction.lag.ms': 1_000 } });
    await assertRejected(
      Cluster.start({ dataDir, config: { 'min.compaction.lag.ms': 2_000 } }),
      'INVALID_CONFIG',
    );
    await startAndClose({ dataDir });
    for (const copy of ['', 'broker-1']) writeFileSync(join(dataDir, copy, 'cluster.json'), '{');
    await assertRejected(Cluster.start({ dataDir }), 'DATA_DIRECTORY_INVALID');
  }));

test.run();
