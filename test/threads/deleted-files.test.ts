// time limit: 240 s
// Files that are deleted while the cluster runs. Open files take records all the same, so it has to check.

import { cpSync, existsSync, readdirSync, renameSync, rmSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { QUORUM_DIRECTORY, QuorumStore } from '../../src/engine/log/quorum-store.ts';
import { Cluster, type ClusterOptions } from '../../src/index.ts';
import { numbered, partitionOf, stateOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { logPath, removeWhileInUse, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { testWithPosix } from '../tools/platform.ts';
import { batchesOn, recoveryOf } from './corruption-fixtures.ts';
import { allInSync, assertReplicated, LONG_SESSION, until } from './fixtures.ts';

const RECORDS = 50;

interface Watched {
  readonly cluster: Cluster;
  /** What the user was warned of. */
  readonly warnings: string[];
}

function start(options: ClusterOptions): Promise<Cluster> {
  return Cluster.start({ ...options, config: { ...LONG_SESSION, ...options.config } });
}

/** What is there, as `rm -r *` sees it. */
function namesIn(dataDir: string): string[] {
  return existsSync(dataDir) ? readdirSync(dataDir).filter((name) => !name.startsWith('.')) : [];
}

async function startFilled(dataDir: string, options: ClusterOptions): Promise<Watched> {
  const warnings: string[] = [];
  const warn = (fields: object, message: string): void => {
    if ((fields as { event?: string }).event === 'warning') warnings.push(message);
  };
  const ignore = (): void => undefined;
  const cluster = await start({ ...options, dataDir, logger: { info: ignore, warn, error: ignore } });
  await cluster.admin.createTopic('t');
  await cluster.producer().sendBatch('t', numbered(RECORDS));
  await assertReplicated(cluster, RECORDS);
  return { cluster, warnings };
}

async function assertUsable(dataDir: string, brokers: number): Promise<void> {
  const cluster = await start({ dataDir, brokers });
  assert.equal(await cluster.admin.listTopics(), []);
  assert.equal(cluster.recovery, []);
  await cluster.admin.createTopic('t');
  await cluster.producer().sendBatch('t', numbered(RECORDS));
  await assertReplicated(cluster, RECORDS);
  await cluster.close();
}

for (const [brokers, what] of [
  [3, 'the data directory'],
  [1, 'all that is in the data directory'],
] as const)
  test(`with ${brokers} brokers: the loss of ${what} is detected without any load, and told once`, () =>
    withDirectory(async (dataDir) => {
      const { cluster, warnings } = await startFilled(dataDir, { brokers });
      if (brokers === 3) removeWhileInUse(dataDir);
      else for (const name of namesIn(dataDir)) removeWhileInUse(join(dataDir, name));
      await until('no broker runs', () => !cluster.health().live.ok);
      assert.not(cluster.health().ready.ok);
      await assertRejected(cluster.producer().send('t', { value: 'v' }), 'KAFKA_STORAGE_ERROR');
      await assertRejected(cluster.startBroker(1), 'KAFKA_STORAGE_ERROR');
      assert.is(warnings.length, 1);
      assert.ok(warnings[0].includes(`${dataDir} `));
      await assertRejected(cluster.close(), 'KAFKA_STORAGE_ERROR');
      assert.equal(namesIn(dataDir), []);
      await assertUsable(dataDir, brokers);
    }));

test('a topic that is created in a deleted data directory leaves nothing there', () =>
  withDirectory(async (dataDir) => {
    const { cluster } = await startFilled(dataDir, { brokers: 3 });
    removeWhileInUse(dataDir);
    const created = await cluster.admin.createTopic('u', { timeoutMs: 3_000 }).then(
      () => true,
      () => false,
    );
    assert.not(created);
    await assertRejected(cluster.close(), 'KAFKA_STORAGE_ERROR');
    assert.equal(namesIn(dataDir), []);
  }));

test('a cluster whose data directory was deleted leaves the next one there alone', () =>
  withDirectory(async (dataDir) => {
    const { cluster: old } = await startFilled(dataDir, { brokers: 3 });
    removeWhileInUse(dataDir);
    const { cluster: next } = await startFilled(dataDir, { brokers: 3 });
    await until('the old brokers have stopped', () => !old.health().live.ok);
    await assertRejected(old.close(), 'KAFKA_STORAGE_ERROR');
    await next.close();
    const again = await start({ dataDir });
    assert.equal(again.recovery, []);
    await assertReplicated(again, RECORDS);
    await again.close();
  }));

/** When each file below a directory has changed, by name. */
function changesIn(root: string): Map<string, number> {
  const names = readdirSync(root, { recursive: true }) as string[];
  return new Map(names.map((name) => [name, statSync(join(root, name)).ctimeMs]));
}

test('a cluster writes nothing into a directory that takes the place of its own, and loses nothing', () =>
  withDirectory(async (root) => {
    const [dataDir, aside, other] = ['data', 'aside', 'other'].map((name) => join(root, name));
    const options = { dataDir, brokers: 1, config: { 'segment.bytes': 16_384 } };
    await (await startFilled(dataDir, options)).cluster.close();
    cpSync(dataDir, other, { recursive: true });
    const cluster = await start(options);
    // As when a volume is mounted over it.
    renameSync(dataDir, aside);
    renameSync(other, dataDir);
    const before = changesIn(dataDir);
    const producer = cluster.producer();
    let sent = RECORDS;
    const sendOn = async (): Promise<void> => {
      for (; ; sent += 10) await producer.sendBatch('t', numbered(10, 1000));
    };
    await assertRejected(sendOn(), 'KAFKA_STORAGE_ERROR');
    await assertRejected(cluster.close(), 'KAFKA_STORAGE_ERROR');
    assert.equal(changesIn(dataDir), before);
    const again = await start({ dataDir: aside });
    assert.ok(partitionOf(again).hwm >= sent);
    await again.close();
  }));

test('housekeeping restores a deleted segment, although nothing reads it', () =>
  withDirectory(async (dataDir) => {
    await using cluster = (await startFilled(dataDir, { brokers: 3 })).cluster;
    const { leader, epoch } = partitionOf(cluster);
    rmSync(batchesOn(dataDir, leader)[0].file);
    await until('the broker has detected it', () => cluster.recovery.length > 0);
    assert.equal(
      [recoveryOf(cluster), partitionOf(cluster).epoch],
      [[[leader, 'repaired', 0, RECORDS]], epoch],
    );
    await assertReplicated(cluster, RECORDS);
  }));

testWithPosix('removing open files')('close() restores the deleted segments of all partitions', () =>
  withDirectory(async (dataDir) => {
    const records = numbered(200).map((record, partition) => ({ ...record, partition }));
    {
      await using cluster = await start({ dataDir });
      await cluster.admin.createTopic('t', { partitions: records.length });
      await cluster.producer().sendBatch('t', records);
      for (const name of readdirSync(dataDir, { recursive: true }) as string[])
        if (/\/t-.*\.log$/.test(name)) rmSync(join(dataDir, name));
      await cluster.producer().sendBatch('t', records);
    }
    await using again = await start({ dataDir });
    for (const { partition } of records)
      assert.is(
        (await again.read('t', { partition, offset: 0 })).records.length,
        2,
        `partition ${partition}`,
      );
  }),
);

testWithPosix('removing open files')(
  "close() restores a deleted segment even if another log's directory is gone",
  () =>
    withDirectory(async (dataDir) => {
      const cluster = await start({ dataDir, maintenance: { intervalMs: 600_000 } } as ClusterOptions);
      for (const topic of ['gone', 't']) await cluster.producer().send(topic, { value: 'v' });
      const [{ file }] = batchesOn(dataDir, 1);
      for (const path of [file, logPath(join(dataDir, 'broker-1'), 'gone-0')]) removeWhileInUse(path);
      await assertRejected(cluster.close(), 'KAFKA_STORAGE_ERROR');
      assert.ok(existsSync(file));
    }),
);

const METADATA_LOG = `${QUORUM_DIRECTORY}/00000000000000000001.log`;
for (const [path, noticed] of [
  [METADATA_LOG, 'by the close'],
  [QUORUM_DIRECTORY, 'within seconds'],
  [QUORUM_DIRECTORY, 'by a write'],
])
  testWithPosix('removing open files')(`voters that all lose ${path} write it again, ${noticed}`, () =>
    withDirectory(async (dataDir) => {
      const { cluster } = await startFilled(dataDir, { brokers: 3 });
      try {
        for (const broker of [1, 2, 3]) removeWhileInUse(join(dataDir, `broker-${broker}`, path));
        if (noticed === 'by a write') await cluster.admin.createTopic('another');
        if (noticed !== 'by the close')
          await until(
            'all have warned',
            () => new Set(cluster.recovery.map(({ broker }) => broker)).size === 3,
          );
      } finally {
        await cluster.close();
      }
      await using again = await start({ dataDir });
      await assertReplicated(again, RECORDS);
      assert.equal(again.status().quorum.notes, []);
    }),
  );

testWithPosix('removing open files')(
  "close() rejects if a voter's files are deleted just before its last write",
  () =>
    withDirectory(async (dataDir) => {
      const { checkpoint, close } = QuorumStore.prototype;
      // A checkpoint would make the last write unnecessary.
      QuorumStore.prototype.checkpoint = async () => true;
      QuorumStore.prototype.close = function () {
        removeWhileInUse(join(dataDir, 'broker-1', QUORUM_DIRECTORY));
        return close.call(this);
      };
      try {
        const cluster = await start({ dataDir, brokers: 1 });
        await assertRejected(cluster.close(), 'KAFKA_STORAGE_ERROR');
      } finally {
        Object.assign(QuorumStore.prototype, { checkpoint, close });
      }
    }),
);

test('a sole voter whose log is emptied writes it again', () =>
  withDirectory(async (dataDir) => {
    const { cluster } = await startFilled(dataDir, { brokers: 1 });
    truncateSync(join(dataDir, 'broker-1', METADATA_LOG));
    await cluster.close();
    await using again = await start({ dataDir });
    await assertReplicated(again, RECORDS);
  }));

test('a leader that loses its directory starts again, and copies everything from the others', () =>
  withDirectory(async (dataDir) => {
    const { cluster } = await startFilled(dataDir, { brokers: 3 });
    const { leader } = partitionOf(cluster);
    const offline: number[] = [];
    cluster.on('broker', ({ broker, state }) => {
      if (state === 'offline') offline.push(broker);
    });
    removeWhileInUse(join(dataDir, `broker-${leader}`));
    await until('the broker has detected it', () => offline.length > 0);
    await until('the broker runs again', () => stateOf(cluster, leader) === 'running');
    await allInSync(cluster);
    await cluster.producer().sendBatch('t', numbered(RECORDS));
    await assertReplicated(cluster, 2 * RECORDS);
    await until('there are three votes', () => cluster.status().quorum.voters.length === 3);
    assert.equal(offline, [leader]);
    await cluster.close();
    const again = await start({ dataDir });
    assert.equal(again.recovery, []);
    await assertReplicated(again, 2 * RECORDS);
    await again.close();
  }));

test.run();
