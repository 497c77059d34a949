// Brokers whose directories are links to other disks.
// time limit: 120 s
import {
  cpSync,
  existsSync,
  lstatSync,
  mkdirSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, connect } from '../../src/index.ts';
import { tidemark } from '../cli/fixtures.ts';
import { numbered, stateOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { allInSync, assertReplicated, LONG_SESSION, until } from './fixtures.ts';

const BROKERS = [1, 2, 3];
const RECORDS = 10;

function start(dataDir: string, warnings: string[] = []): Promise<Cluster> {
  const ignore = (): void => undefined;
  const warn = (...parts: unknown[]): void => void warnings.push(JSON.stringify(parts));
  return Cluster.start({
    brokers: 3,
    dataDir,
    config: LONG_SESSION,
    logger: { info: ignore, warn, error: warn },
  });
}

/** Creates a data directory with links to the disks in `root`. */
function link(root: string, name: string): string {
  mkdirSync(join(root, name));
  for (const id of BROKERS)
    symlinkSync(join(root, `disk-${id}`), join(root, name, `broker-${id}`), 'junction');
  return join(root, name);
}

function withLinked(run: (dataDir: string, root: string) => Promise<void>): Promise<void> {
  return withDirectory(async (root) => {
    for (const id of BROKERS) mkdirSync(join(root, `disk-${id}`, 'lost+found'), { recursive: true });
    const dataDir = link(root, 'data');
    {
      await using cluster = await start(dataDir);
      await cluster.admin.createTopic('t');
      await cluster.producer().sendBatch('t', numbered(RECORDS));
    }
    await run(dataDir, root);
  });
}

async function assertIntact(dataDir: string): Promise<void> {
  await using cluster = await start(dataDir);
  await assertReplicated(cluster, RECORDS);
}

for (const disk of ['its old', 'a new'])
  test(`a broker with a dangling link stays offline until it has ${disk} disk`, () =>
    withLinked(async (dataDir, root) => {
      renameSync(join(root, 'disk-2'), join(root, 'unmounted'));
      const warnings: string[] = [];
      await using cluster = await start(dataDir, warnings);
      await cluster.producer().send('t', { value: 'v' });
      await assertRejected(cluster.startBroker(2), 'DATA_DIRECTORY_INVALID');
      assert.is(stateOf(cluster, 2), 'offline');
      for (const text of [`${warnings}`, `${cluster.status().brokers[1].error}`])
        assert.match(text, /broker-2: ENOENT/);
      assert.match(await cluster.metricsText(), /^tidemark_disk_free_bytes 0$/m);
      if (disk === 'a new') mkdirSync(join(root, 'disk-2'));
      else renameSync(join(root, 'unmounted'), join(root, 'disk-2'));
      await until('the broker runs', () => stateOf(cluster, 2) === 'running');
      await allInSync(cluster);
      await assertReplicated(cluster, RECORDS + 1);
    }));

test('a first start with dangling links is rejected, because the disks may hold a cluster', () =>
  withDirectory(async (root) => {
    await assertRejected(start(link(root, 'data')), 'DATA_DIRECTORY_INVALID', /ENOENT/);
    assert.not.ok(existsSync(join(root, 'data', 'cluster.json')));
  }));

test('a data directory can be replaced by new links, moved, or copied with its brokers', () =>
  withLinked(async (dataDir, root) => {
    rmSync(dataDir, { recursive: true });
    await assertIntact(link(root, 'new'));
    renameSync(join(root, 'new'), dataDir);
    await assertIntact(dataDir);
    for (const id of BROKERS)
      cpSync(join(root, `disk-${id}`), join(root, 'copy', `broker-${id}`), { recursive: true });
    await assertIntact(join(root, 'copy'));
  }));

test('a second data directory with links to the same brokers is rejected', () =>
  withLinked(async (dataDir, root) => {
    await using cluster = await start(dataDir);
    await assertRejected(start(link(root, 'second')), 'DATA_DIRECTORY_INVALID', /also belongs/);
    await assertReplicated(cluster, RECORDS);
  }));

test('a wiped broker keeps its link, and log verify follows the link', () =>
  withLinked(async (dataDir) => {
    await using cluster = await start(dataDir);
    await cluster.faults.disk(2, 'wiped');
    await allInSync(cluster);
    await cluster.close();
    assert.ok(lstatSync(join(dataDir, 'broker-2')).isSymbolicLink());
    writeFileSync(join(dataDir, 'broker-2', 'meta.properties'), 'x');
    assert.match((await tidemark('log', 'verify', dataDir)).out, /broker-2.meta\.properties/);
  }));

for (const [fault, spoil] of Object.entries({
  missing: (path: string) => rmSync(path),
  corrupt: (path: string) => writeFileSync(path, 'x'),
}))
  test(`a ${fault} cluster.json stops neither the host, nor a backup, nor a takeover`, () =>
    withLinked(async (dataDir, root) => {
      await using cluster = await start(dataDir);
      spoil(join(dataDir, 'cluster.json'));
      await using client = await connect({ dataDir, host: true });
      await cluster.backup(join(root, 'backup'));
      await cluster.close();
      await client.producer().send('t', { value: 'v' });
      await using restored = await start(join(root, 'backup'));
      await allInSync(restored);
      await assertReplicated(restored, RECORDS);
    }));

test.run();
