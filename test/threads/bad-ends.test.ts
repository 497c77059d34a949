// A failed start and a failed broker do not hide from the next start what it must check.
import {
  existsSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmdirSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { assertReplicated, LONG_SESSION, until, withCluster } from './fixtures.ts';

const RECORDS = 200;
const PARTITIONS = 8;
const BROKERS = [1, 2, 3];

const start = (dataDir: string): Promise<Cluster> =>
  Cluster.start({ brokers: 3, dataDir, restartBrokers: false, config: LONG_SESSION });
const logDirOf = (dataDir: string, broker: number): string => join(dataDir, `broker-${broker}`);
const markerOf = (dataDir: string, broker: number): string =>
  join(logDirOf(dataDir, broker), 'closed-logs-checkpoint');

function markers(dataDir: string): boolean[] {
  return BROKERS.map((broker) => existsSync(markerOf(dataDir, broker)));
}

/** Leaves records at every broker, without the markers of a clean shutdown. */
async function killed(dataDir: string): Promise<void> {
  const cluster = await start(dataDir);
  try {
    await cluster.admin.createTopic('t', { partitions: PARTITIONS });
    await cluster.producer().sendBatch('t', numbered(RECORDS));
    await assertReplicated(cluster, RECORDS);
  } finally {
    await cluster.close();
  }
  for (const broker of BROKERS) rmSync(markerOf(dataDir, broker));
}

test('if a broker cannot open its checkpoints, only the others are marked as clean', () =>
  withDirectory(async (dataDir) => {
    await killed(dataDir);
    const file = join(logDirOf(dataDir, 1), 'logs-checkpoint');
    const text = readFileSync(file, 'utf8');
    rmSync(file);
    mkdirSync(file);
    const impaired = await start(dataDir);
    assert.is(impaired.status().brokers[0].state, 'offline');
    await impaired.close().catch(() => undefined);
    assert.equal(markers(dataDir), [false, true, true]);
    rmdirSync(file);
    writeFileSync(file, text);
    const cluster = await start(dataDir);
    try {
      assert.equal(cluster.recovery, []);
      await assertReplicated(cluster, RECORDS);
    } finally {
      await cluster.close();
    }
    assert.equal(markers(dataDir), [true, true, true]);
    assert.not.ok(existsSync(join(dataDir, '.lock')));
  }));

test('after the loss of a broker its marker is missing, until the next clean shutdown', () =>
  withDirectory(async (dataDir) => {
    await withCluster({ dataDir, durability: 'os' }, async (cluster, { threads }) => {
      await threads[1].terminate();
      await until('the broker has failed', () => cluster.status().brokers[1].state === 'failed');
    });
    assert.equal(markers(dataDir), [true, false, true]);
    await (await start(dataDir)).close();
    assert.equal(markers(dataDir), [true, true, true]);
    assert.not.ok(existsSync(join(dataDir, '.lock')));
  }));

test('a broker stays offline if its directory, or a file that identifies it, cannot be opened', () =>
  withDirectory(async (dataDir) => {
    await (await start(dataDir)).close();
    for (const name of ['', 'meta.properties', '__cluster_metadata-0/voter-id']) {
      const path = join(logDirOf(dataDir, 1), name);
      renameSync(path, `${dataDir}-aside`);
      // A link to itself cannot be opened, not even by root.
      symlinkSync(path, path);
      const cluster = await start(dataDir);
      const { brokers } = cluster.status();
      await cluster.close();
      assert.equal(
        brokers.map(({ state }) => state),
        ['offline', 'running', 'running'],
      );
      assert.match(brokers[0].error ?? '', /ELOOP/);
      rmSync(path);
      renameSync(`${dataDir}-aside`, path);
    }
    await (await start(dataDir)).close();
  }));

for (const remedy of ['the file is restored', 'an unclean election']) {
  test(`a partition has no leader after the loss of its broker's meta.properties and checkpoint, until ${remedy}`, () =>
    withDirectory(async (dataDir) => {
      const alone = async (run: (cluster: Cluster) => Promise<void>): Promise<void> => {
        await using cluster = await Cluster.start({ brokers: 1, dataDir, config: LONG_SESSION });
        await run(cluster);
      };
      await alone(async (cluster) => {
        await cluster.admin.createTopic('t');
        await cluster.producer().sendBatch('t', numbered(RECORDS));
      });
      const file = join(logDirOf(dataDir, 1), 'meta.properties');
      const text = readFileSync(file, 'utf8');
      const id = /directory\.id=(.*)/.exec(text)?.[1] as string;
      rmSync(file);
      rmSync(join(logDirOf(dataDir, 1), 'logs-checkpoint'));
      // The first start finds the loss, and the second one reads it from the metadata.
      for (let round = 1; round <= 2; round++)
        await alone(async (cluster) => {
          const { leader, error = '' } = partitionOf(cluster);
          assert.is(leader, -1);
          assert.ok(error.includes(id), error);
        });
      if (remedy === 'the file is restored') writeFileSync(file, text);
      await alone(async (cluster) => {
        if (remedy === 'an unclean election') await cluster.admin.electLeaders({ type: 'unclean' });
        await assertReplicated(cluster, RECORDS);
      });
    }));
}

test.run();
