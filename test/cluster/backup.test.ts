// real threads
// time limit: 240 s
// Backups of a running cluster, and what a failure leaves of them. `npm run chaos -- --backups 50` adds load and kills.
import {
  cpSync,
  existsSync,
  mkdirSync,
  promises,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { restoreBackup } from '../../src/engine/data-directory/backup/backup-files.ts';
import { openDataDirectory } from '../../src/engine/data-directory/data-directory.ts';
import { FileDisk } from '../../src/engine/platform/file-disk.ts';
import { type BackupProgress, Cluster, type ClusterOptions, connect, openQueue } from '../../src/index.ts';
import { linesOf, tidemark } from '../cli/fixtures.ts';
import { uncaughtDuring } from '../engine/client/error-assertions.ts';
import { logPath, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { putCheckpoint } from '../engine/log/partition-fixtures.ts';
import { startQuietly } from '../threads/corruption-fixtures.ts';
import {
  allInSync,
  assertReplicated,
  type FixtureOptions,
  LONG_SESSION,
  until,
  withCluster,
} from '../threads/fixtures.ts';
import { testWithPosix } from '../tools/platform.ts';
import { numbered, partitionOf, recordsOf, stateOf, text, valuesOf } from './helpers.ts';
import { valuesIn, withSharing } from './processes/process-fixtures.ts';

const MIB = 1 << 20;
/** Records of this size get a batch each. */
const LARGE = 600_000;

interface Places {
  readonly root: string;
  readonly dataDir: string;
  readonly target: string;
}

function withSource(
  options: FixtureOptions,
  run: (cluster: Cluster, places: Places) => Promise<void>,
): Promise<void> {
  return withDirectory((root) => {
    const places = { root, dataDir: join(root, 'data'), target: join(root, 'backup') };
    return withCluster({ brokers: 1, durability: 'os', dataDir: places.dataDir, ...options }, (cluster) =>
      run(cluster, places),
    );
  });
}

/** Opens a copy of the backup. */
async function restored<T>(
  target: string,
  read: (cluster: Cluster) => Promise<T>,
  options: ClusterOptions = {},
): Promise<T> {
  const dataDir = `${target}-restored`;
  cpSync(target, dataDir, { recursive: true });
  try {
    const cluster = await Cluster.start({ dataDir, config: LONG_SESSION, ...options });
    return await read(cluster).finally(() => cluster.close());
  } finally {
    rmSync(dataDir, { recursive: true });
  }
}

async function numbersOf(cluster: Cluster): Promise<number[]> {
  return (await valuesOf(cluster)).map((value) => Number.parseInt(`${value}`, 10));
}

const range = (from: number, to: number): number[] => Array.from({ length: to - from }, (_, n) => from + n);

async function send(cluster: Cluster, from: number, to: number, size = LARGE): Promise<void> {
  const producer = cluster.producer();
  for (const record of numbered(to - from, size, from)) await producer.send('t', record);
  await producer.close();
}

function filesIn(path: string): string[] {
  const names = readdirSync(path, { recursive: true }) as string[];
  return names.filter((name) => statSync(join(path, name)).isFile() && !name.startsWith('.lock')).sort();
}

/** Maps each file to its size and the bytes at its start. */
function contentsOf(path: string): Record<string, string> {
  const describe = (bytes: Buffer): string => `${bytes.length} ${bytes.toString('latin1', 0, 4_096)}`;
  return Object.fromEntries(filesIn(path).map((name) => [name, describe(readFileSync(join(path, name)))]));
}

/** The segments of topic 't'. The random id in another topic's directory name may contain "t-1" too. */
const segmentsIn = (path: string): string[] =>
  filesIn(path).filter((name) => /(^|[\\/])t-\d\S+\.log$/.test(name));

function corruptRecord(logDir: string, number: number): void {
  const segment = join(logDir, segmentsIn(logDir)[0]);
  const bytes = readFileSync(segment);
  bytes[bytes.indexOf(`${number}....`)] ^= 1;
  writeFileSync(segment, bytes, { flag: 'r+' });
}

function linksIn(dataDir: string): string[] {
  const brokers = readdirSync(dataDir).filter((name) => name.startsWith('broker-'));
  return brokers
    .flatMap((name) => readdirSync(join(dataDir, name)))
    .filter((name) => name.endsWith('.backup-links'));
}

function codeOf(call: Promise<unknown>): Promise<unknown> {
  return call.then(
    () => 'no error',
    (error) => error.code,
  );
}

type Call = 'open' | 'mkdir' | 'rename' | 'rm' | 'rmdir';

/** Calls `before` ahead of each such call of node:fs/promises, while `run` runs. */
async function intercepting<T>(
  calls: readonly Call[],
  before: (path: string) => unknown,
  run: () => Promise<T>,
): Promise<T> {
  const originals = { ...promises };
  for (const call of calls) {
    const intercepted = async (...args: [string]): Promise<unknown> => {
      await before(`${args[0]}`);
      return (originals[call] as (path: string) => Promise<unknown>)(...args);
    };
    Object.assign(promises, { [call]: intercepted });
  }
  syncBuiltinESMExports();
  try {
    return await run();
  } finally {
    for (const call of calls) Object.assign(promises, { [call]: originals[call] });
    syncBuiltinESMExports();
  }
}

/** Runs `action` once, after the first backup point and before any of it is copied. */
function afterBackupPoint<T>(action: () => Promise<unknown>, backUp: () => Promise<T>): Promise<T> {
  let acted: Promise<unknown> | undefined;
  const before = (path: string): unknown => {
    if (/backup-links.\d+$/.test(path)) acted ??= action();
    return /backup-links.\d+$/.test(path) && acted;
  };
  return intercepting(['open'], before, backUp);
}

test('a backup has one copy of each partition, and opens with all brokers, records and metadata', () =>
  withSource(
    { brokers: 3, partitions: 2, listen: { port: 0, tls: true } },
    async (cluster, { dataDir, target }) => {
      await cluster.producer().sendBatch(
        't',
        numbered(100).map((record) => ({ ...record, partition: 0 })),
      );
      await cluster.admin.deleteRecords('t', { 0: 40 });
      await cluster.admin.createTopic('empty', { config: { 'retention.ms': 1_234_567 } });
      await cluster.admin.resetOffsets('group', { topics: 't', to: 'latest' });
      // Git's files must not disturb the backup, its verification or its restore.
      mkdirSync(target, { recursive: true });
      for (const name of ['.gitkeep', '.gitignore']) writeFileSync(join(target, name), '');
      const progress: BackupProgress[] = [];
      const result = await cluster.backup(target, { onProgress: (each) => progress.push(each) });
      assert.is(result.path, target);
      assert.equal(progress.at(-1), { copiedBytes: result.copiedBytes, totalBytes: result.copiedBytes });
      assert.is(segmentsIn(target).length, 1);
      assert.equal(linksIn(dataDir), []);
      assert.is((await tidemark('log', 'verify', target)).exitCode, 0);
      const check = async (copy: Cluster): Promise<void> => {
        assert.equal(await numbersOf(copy), range(40, 100));
        assert.is(copy.certificate, cluster.certificate);
        assert.is((await copy.admin.describeGroup('group')).partitions[0].offset, 100);
        assert.equal(
          await copy.admin.describeTopicConfig('empty'),
          await cluster.admin.describeTopicConfig('empty'),
        );
        await copy.producer().send('empty', { value: 'new' });
        await copy.producer().send('t', { value: '100', partition: 0 });
        await allInSync(copy);
        assert.equal(await numbersOf(copy), range(40, 101));
        assert.equal(copy.status().quorum.voters, [1, 2, 3]);
        assert.equal(copy.recovery, []);
      };
      await restored(target, check, { brokers: 3, listen: { port: 0, tls: true } });
    },
  ));

test('an earlier backup gets only what is new, also from another leader, and loses what was deleted', () =>
  withSource({ brokers: 3, topicConfig: { 'segment.bytes': 2 * MIB } }, async (cluster, { target }) => {
    await send(cluster, 0, 8);
    await cluster.backup(target);
    assert.is((await cluster.backup(target)).copiedBytes, 0);
    const { leader } = partitionOf(cluster);
    await cluster.stopBroker(leader);
    await send(cluster, 8, 10);
    await cluster.admin.deleteRecords('t', { 0: 4 });
    const { copiedBytes, bytes } = await cluster.backup(target);
    assert.equal([Math.round(copiedBytes / LARGE), Math.round(bytes / LARGE)], [2, 7]);
    await restored(target, async (copy) => {
      assert.equal(await numbersOf(copy), range(4, 10));
      await allInSync(copy);
      await assertReplicated(copy, 10);
    });
  }));

test('a backup that is continued from a log with an earlier start keeps its own', () =>
  withSource({ topicConfig: { 'segment.bytes': MIB } }, async (cluster, { root, dataDir, target }) => {
    const logDir = join(dataDir, 'broker-1');
    const log = logPath(logDir);
    await send(cluster, 0, 3);
    cpSync(log, join(root, 'log'), { recursive: true });
    await cluster.admin.deleteRecords('t', { 0: 1 });
    await cluster.backup(target);
    // The broker returns like a follower that has not applied retention yet.
    await cluster.stopBroker(1);
    rmSync(log, { recursive: true });
    renameSync(join(root, 'log'), log);
    putCheckpoint(new FileDisk(logDir), '', {});
    await cluster.startBroker(1);
    await cluster.backup(target);
    assert.equal(await restored(target, numbersOf), [1, 2]);
  }));

test('frequent backups of few records leave few files', () =>
  withSource({}, async (cluster, { target }) => {
    await send(cluster, 0, 2);
    for (let n = 2; n < 6; n++) {
      await cluster.backup(target);
      await send(cluster, n, n + 1, 10);
    }
    assert.ok((await cluster.backup(target)).copiedBytes < 1_000);
    assert.is(segmentsIn(target).length, 2);
    assert.equal(await restored(target, numbersOf), range(0, 6));
  }));

test('a topic that was created again replaces its old records, and a deleted one leaves the backup', () =>
  withSource({}, async (cluster, { target }) => {
    await send(cluster, 0, 2);
    await cluster.producer().send('other', { value: 'x' });
    await cluster.backup(target);
    for (const topic of ['t', 'other']) await cluster.admin.deleteTopic(topic);
    await send(cluster, 10, 13);
    await cluster.backup(target);
    assert.not.ok(readdirSync(join(target, 'broker-1')).some((name) => name.startsWith('other-0')));
    assert.equal(await restored(target, numbersOf), range(10, 13));
  }));

test('each restore is a new cluster, which updates only its own backups', () =>
  withSource({}, async (cluster, { root, target }) => {
    const [older, own] = [join(root, 'older'), join(root, 'own')];
    await cluster.backup(older);
    await send(cluster, 0, 1, 10);
    await cluster.backup(target);
    const before = contentsOf(target);
    await restored(older, async (copy) => {
      assert.is(await codeOf(copy.backup(target)), 'INVALID_ARGUMENT');
      for (const n of [5, 6]) await send(copy, n, n + 1, 10).then(() => copy.backup(own));
    });
    assert.equal(contentsOf(target), before);
    for (const source of [older, own])
      assert.is(await restored(source, (copy) => codeOf(copy.backup(own))), 'INVALID_ARGUMENT');
    assert.equal(await restored(own, numbersOf), [5, 6]);
  }));

test('a snapshot of the data directory updates only backups that were made before it', () =>
  withDirectory(async (root) => {
    const [data, snapshot, older, newer] = ['data', 'snapshot', 'older', 'newer'].map((name) =>
      join(root, name),
    );
    const run = async (dataDir: string, work: (cluster: Cluster) => Promise<unknown>): Promise<void> => {
      const cluster = await Cluster.start({ dataDir, config: LONG_SESSION });
      await work(cluster).finally(() => cluster.close());
    };
    await run(data, async (cluster) => {
      await send(cluster, 0, 1, 10);
      for (const target of [older, newer]) await cluster.backup(target);
    });
    cpSync(data, snapshot, { recursive: true });
    await run(data, (cluster) => send(cluster, 1, 2, 10).then(() => cluster.backup(newer)));
    const before = contentsOf(newer);
    await run(snapshot, async (cluster) => {
      assert.is(await codeOf(cluster.backup(newer)), 'INVALID_ARGUMENT');
      // Neither a longer log nor as many backups make it the same history.
      await send(cluster, 5, 8, 10);
      await cluster.backup(older);
      assert.is(await codeOf(cluster.backup(newer)), 'INVALID_ARGUMENT');
    });
    assert.equal(contentsOf(newer), before);
    assert.equal(await restored(older, numbersOf), [0, 5, 6, 7]);
  }));

test("another cluster's interrupted update is neither finished nor discarded", () =>
  withSource({}, async (cluster, { root, target }) => {
    const states: string[] = [];
    const copy = (path: string): void => {
      const isOwned = ['tidemark-backup.json', '.backup-update/moves.json'].some((name) =>
        existsSync(join(target, name)),
      );
      if (!isOwned || path.includes('.lock')) return;
      states.push(join(root, `state-${states.length}`));
      cpSync(target, states.at(-1) as string, { recursive: true, filter: (name) => !name.includes('.lock') });
    };
    await withCluster({ brokers: 1, durability: 'os' }, async (other) => {
      for (const n of [0, 1]) {
        await send(other, n, n + 1, 10);
        await intercepting(['rename'], copy, () => other.backup(target));
      }
    });
    assert.ok(states.length > 2);
    for (const state of states) {
      const before = contentsOf(state);
      assert.is(await codeOf(cluster.backup(state)), 'INVALID_ARGUMENT');
      assert.equal(contentsOf(state), before);
    }
  }));

test('a restore that ends after any of its steps begins one new history', () =>
  withSource({}, async (cluster, { root }) => {
    await send(cluster, 0, 1, 10);
    const steps = [
      (path: string) => restoreBackup(path),
      (path: string) => openDataDirectory(path, undefined, undefined).then((opened) => opened.close()),
    ];
    for (const [n, step] of steps.entries()) {
      const { path } = await cluster.backup(join(root, `${n}`));
      await step(path);
      const start = async (): Promise<readonly [string, number]> => {
        const copy = await Cluster.start({ dataDir: path, config: LONG_SESSION });
        const found = [copy.status().clusterId, partitionOf(copy).epoch] as const;
        await copy.close();
        return found;
      };
      const [clusterId, epoch] = await start();
      assert.is.not(clusterId, cluster.status().clusterId);
      assert.ok(epoch > 10_000);
      assert.equal(await start(), [clusterId, epoch + 1]);
      assert.is((await tidemark('log', 'verify', path)).exitCode, 0);
    }
  }));

test('a mirror that has kept files of an earlier backup does not open', () =>
  withSource({}, async (cluster, { root, target }) => {
    const mirror = join(root, 'mirror');
    await send(cluster, 0, 2, 10);
    cpSync((await cluster.backup(target)).path, mirror, { recursive: true });
    await cluster.admin.deleteTopic('t');
    await cluster.admin.createTopic('t');
    cpSync((await cluster.backup(target)).path, mirror, { recursive: true });
    assert.is(await codeOf(restored(mirror, numbersOf)), 'DATA_DIRECTORY_INVALID');
    assert.equal(await restored(target, numbersOf), []);
  }));

test('a key that was deleted and compacted away since the earlier backup does not come back', () => {
  const topicConfig = {
    'cleanup.policy': 'compact',
    'segment.bytes': MIB,
    'delete.retention.ms': 0,
    'min.cleanable.dirty.ratio': 0,
  } as const;
  return withSource(
    { topicConfig, maintenance: { intervalMs: 20 } } as FixtureOptions,
    async (cluster, { target }) => {
      const producer = cluster.producer();
      const keysOf = async (of: Cluster): Promise<unknown[]> =>
        (await recordsOf(of)).map(({ key }) => text(key));
      for (const key of ['deleted', 'a', 'b']) await producer.send('t', { key, value: key.padEnd(LARGE) });
      await cluster.backup(target);
      assert.is((await cluster.backup(target)).copiedBytes, 0);
      await producer.send('t', { key: 'deleted', value: null });
      await until('the tombstone is gone', async () => {
        await producer.send('t', { key: 'c', value: 'c'.padEnd(LARGE) });
        return !(await keysOf(cluster)).includes('deleted');
      });
      await cluster.backup(target);
      assert.equal([...new Set(await restored(target, keysOf))], ['a', 'b', 'c']);
    },
  );
});

test('a topic that has changed to compact since the earlier backup is restored compacted', () => {
  const topicConfig = { 'segment.bytes': MIB, 'delete.retention.ms': 0, 'min.cleanable.dirty.ratio': 0 };
  return withSource(
    { topicConfig, maintenance: { intervalMs: 20 } } as FixtureOptions,
    async (cluster, { target }) => {
      const producer = cluster.producer();
      const keysOf = async (of: Cluster): Promise<unknown[]> => [
        ...new Set((await recordsOf(of)).map(({ key }) => text(key))),
      ];
      for (const key of ['deleted', null, 'a']) await producer.send('t', { key, value: ''.padEnd(LARGE) });
      await cluster.backup(target);
      await cluster.admin.alterTopicConfig('t', { set: { 'cleanup.policy': 'compact' } });
      await producer.send('t', { key: 'deleted', value: null });
      await until('the tombstone is gone', async () => {
        await producer.send('t', { key: 'b', value: ''.padEnd(LARGE) });
        return !(await keysOf(cluster)).includes('deleted');
      });
      await cluster.backup(target);
      assert.equal(await restored(target, keysOf), [null, 'a', 'b']);
    },
  );
});

test('the backup point outlives retention, the reuse of files, a restart of the broker and the deletion of its topic', () => {
  const topicConfig = { 'segment.bytes': MIB, 'retention.bytes': 2 * MIB };
  // A temporary directory reuses a file at once.
  return withDirectory((root) =>
    withCluster({ brokers: 1, durability: 'os', topicConfig }, async (cluster) => {
      const target = join(root, 'backup');
      await send(cluster, 0, 3);
      const change = async (): Promise<void> => {
        await cluster.faults.kill(1);
        await cluster.startBroker(1);
        await send(cluster, 3, 15);
        await cluster.admin.deleteTopic('t');
      };
      await afterBackupPoint(change, () => cluster.backup(target));
      assert.equal(await restored(target, numbersOf), range(0, 3));
    }),
  );
});

test('if a failover truncates records of the backup point, another backup point is taken', () =>
  withSource({ brokers: 3, replicationFactor: 2 }, async (cluster, { target }) => {
    await send(cluster, 0, 1, 10);
    const { leader, replicas } = partitionOf(cluster);
    const [follower] = replicas.filter((id) => id !== leader);
    await cluster.stopBroker(follower);
    await send(cluster, 9, 10, 10);
    const failOver = async (): Promise<void> => {
      await cluster.faults.kill(leader);
      await cluster.startBroker(follower);
      await cluster.admin.electLeaders({ type: 'unclean' });
      // The record has the size and the offset of the one that it replaces.
      await send(cluster, 1, 2, 10);
      await cluster.startBroker(leader);
      await allInSync(cluster);
      await send(cluster, 2, 3, 10);
    };
    await afterBackupPoint(failOver, () => cluster.backup(target));
    assert.equal(await restored(target, numbersOf), range(0, 3));
  }));

test('a backup waits for a partition without a leader, and can be cancelled meanwhile', () =>
  withSource({}, async (cluster, { target }) => {
    await send(cluster, 0, 1, 10);
    await cluster.faults.kill(1);
    const cancelling = new AbortController();
    const cancelled = cluster.backup(target, { signal: cancelling.signal }).catch((error) => error);
    await until('the backup has begun', () => existsSync(join(target, '.backup-update')));
    cancelling.abort('enough');
    assert.is(await cancelled, 'enough');
    assert.not.ok(existsSync(target));
    const waiting = cluster.backup(target);
    await until('the backup has begun', () => existsSync(join(target, '.backup-update')));
    assert.is(await codeOf(cluster.backup(target)), 'DATA_DIRECTORY_LOCKED');
    await cluster.startBroker(1);
    await waiting;
    assert.equal(await restored(target, numbersOf), [0]);
  }));

test('a target that is no backup of this cluster is rejected, and stays as it is', () =>
  withSource({}, async (cluster, { root, dataDir, target }) => {
    const at = (name: string): string => join(root, name);
    mkdirSync(at('foreign'));
    writeFileSync(at('foreign/notes.txt'), 'mine');
    symlinkSync(dataDir, at('link'), 'junction');
    await withCluster(
      { brokers: 1, durability: 'os' },
      async (other) => void (await other.backup(at('other'))),
    );
    await cluster.backup(at('opened'));
    await (await Cluster.start({ dataDir: at('opened') })).close();
    await cluster.backup(target);
    writeFileSync(join(target, 'broker-1', 'notes.txt'), 'mine');
    const before = ['foreign', 'other', 'opened', 'backup'].map((name) => contentsOf(at(name)));
    const names = 'foreign foreign/notes.txt foreign/notes.txt/x data data/x link/x/y other opened backup .';
    for (const name of names.split(' '))
      assert.is(await codeOf(cluster.backup(at(name))), 'INVALID_ARGUMENT', name);
    assert.equal(
      ['foreign', 'other', 'opened', 'backup'].map((name) => contentsOf(at(name))),
      before,
    );
    assert.not.ok(existsSync(at('data/x')));
    for (const args of [
      [''],
      [7],
      [target, { onProgress: 1 }],
      [target, { signal: null }],
      [target, { sginal: 1 }],
    ])
      assert.is(await codeOf(cluster.backup(...(args as [string]))), 'INVALID_ARGUMENT');
  }));

test('a cluster in memory and a client of a handle cannot back up', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    assert.is(await codeOf(cluster.backup('backup')), 'UNSUPPORTED');
    const client = await connect(cluster.handle);
    assert.is(await codeOf(client.queue('q').backup('backup')), 'UNSUPPORTED');
    await client.close();
  }));

test('a kill at any step leaves the earlier backup or the new one, and a first backup whole or unusable', () =>
  withSource({ topicConfig: { 'segment.bytes': MIB } }, async (cluster, { root, target }) => {
    const restoredContents = async (path: string): Promise<string> => {
      const code = await codeOf(restoreBackup(path));
      return code === 'no error' ? JSON.stringify(contentsOf(path)) : `${code}`;
    };
    let earlier = 'DATA_DIRECTORY_INVALID';
    for (const first of [0, 2]) {
      await send(cluster, first, first + 2);
      await cluster.admin.deleteRecords('t', { 0: first });
      const states: string[] = [];
      const copy = (path: string): void => {
        if (!path.startsWith(target) || path.includes('.lock')) return;
        states.push(join(root, `state-${first}-${states.length}`));
        cpSync(target, states.at(-1) as string, {
          recursive: true,
          filter: (name) => !name.includes('.lock'),
        });
      };
      await intercepting(['open', 'mkdir', 'rename', 'rm', 'rmdir'], copy, () => cluster.backup(target));
      copy(target);
      const outcomes: string[] = [];
      for (const state of states) outcomes.push(await restoredContents(state));
      const latest = outcomes.at(-1) as string;
      assert.equal(
        outcomes.filter((outcome, n) => outcome !== outcomes[n - 1]),
        [earlier, latest],
      );
      assert.equal(await restored(target, numbersOf), range(first, first + 2));
      earlier = latest;
    }
  }));

test('a full or read-only target fails the backup, and keeps the earlier one', () =>
  withSource({}, async (cluster, { dataDir, target }) => {
    await send(cluster, 0, 1, 10);
    await cluster.backup(target);
    const before = contentsOf(target);
    await send(cluster, 1, 2, 10);
    await cluster.producer().send('other', { value: 'x' });
    let failures = 0;
    for (; ; failures++) {
      let calls = 0;
      const fail = (path: string): void => {
        const isCommitted = existsSync(join(target, '.backup-update', 'moves.json'));
        if (!path.startsWith(target) || isCommitted || calls++ < failures) return;
        throw Object.assign(new Error('failed'), {
          code: failures === 0 ? 'EROFS' : 'ENOSPC',
          syscall: 'open',
        });
      };
      const code = await codeOf(intercepting(['open', 'mkdir'], fail, () => cluster.backup(target)));
      if (code === 'no error') break;
      assert.is(code, 'KAFKA_STORAGE_ERROR');
      assert.equal([contentsOf(target), linksIn(dataDir)], [before, []]);
    }
    assert.ok(failures > 10);
    assert.equal(await restored(target, numbersOf), [0, 1]);
  }));

test('a full data directory fails the backup, and not the broker, and a batch without a copy is left out', () =>
  withSource({}, async (cluster, { dataDir, target }) => {
    await send(cluster, 0, 1, 10);
    await cluster.backup(target);
    await cluster.faults.disk(1, 'full');
    assert.is(await codeOf(cluster.backup(target)), 'KAFKA_STORAGE_ERROR');
    await cluster.faults.disk(1, 'healthy');
    await send(cluster, 1, 2, 10);
    corruptRecord(join(dataDir, 'broker-1'), 1);
    await send(cluster, 2, 3, 10);
    await cluster.backup(target);
    assert.equal(await restored(target, numbersOf), [0, 2]);
    await until('the corruption is reported', () => cluster.recovery.length > 0);
    assert.equal(
      [cluster.recovery.map(({ fromOffset }) => fromOffset), cluster.health().durable.ok],
      [[1], false],
    );
  }));

test("a backup that finds a leader's batch corrupt waits for its repair", () =>
  withSource({ brokers: 3 }, async (cluster, { dataDir, target }) => {
    await send(cluster, 0, 3, 10);
    const { leader } = partitionOf(cluster);
    corruptRecord(join(dataDir, `broker-${leader}`), 1);
    await cluster.backup(target);
    await until('the corruption is reported', () => cluster.recovery.length > 0);
    assert.equal(
      cluster.recovery.map(({ broker, action }) => [broker, action]),
      [[leader, 'repaired']],
    );
    assert.equal(await restored(target, numbersOf), range(0, 3));
  }));

test('a backup repairs a sector of the leader that cannot be read', () =>
  withSource({ brokers: 3 }, async (cluster, { dataDir, target }) => {
    await send(cluster, 0, 3, 10);
    const original = promises.open;
    // The first read of the backup fails. A flipped bit then shows that the leader has repeated that read.
    let reads = 0;
    const open = async (...args: Parameters<typeof original>) => {
      const file = await original(...args);
      if (!/backup-links.\d+$/.test(`${args[0]}`) || reads++ > 0) return file;
      corruptRecord(join(dataDir, `broker-${partitionOf(cluster).leader}`), 0);
      return Object.assign(file, {
        read: () => Promise.reject(Object.assign(new Error(), { code: 'EIO', syscall: 'read' })),
      });
    };
    Object.assign(promises, { open });
    syncBuiltinESMExports();
    await cluster.backup(target).finally(() => {
      Object.assign(promises, { open: original });
      syncBuiltinESMExports();
    });
    assert.equal([reads, await restored(target, numbersOf)], [2, range(0, 3)]);
  }));

test('a backup never replaces records of its target by a hole, but repeats one that it has', () =>
  withSource({}, async (cluster, { root, dataDir, target }) => {
    await send(cluster, 0, 3, 10);
    await cluster.backup(target);
    corruptRecord(join(dataDir, 'broker-1'), 1);
    assert.is(await codeOf(cluster.backup(target)), 'INVALID_ARGUMENT');
    assert.equal(await restored(target, numbersOf), [0, 1, 2]);
    for (const next of [3, 4]) {
      await send(cluster, next, next + 1, 10);
      await cluster.backup(join(root, 'new'));
    }
    assert.equal(await restored(join(root, 'new'), numbersOf), [0, 2, 3, 4]);
  }));

test("a broker whose directory alone is a backup's stays offline until that is emptied, and nothing is lost", () =>
  withSource({ brokers: 3 }, async (source, { dataDir, target }) => {
    await send(source, 0, 2, 10);
    await source.backup(target);
    await send(source, 2, 4, 10);
    const { leader } = partitionOf(source);
    await source.close();
    const directory = join(dataDir, `broker-${leader}`);
    rmSync(directory, { recursive: true });
    cpSync(join(target, `broker-${leader}`), directory, { recursive: true });
    const before = contentsOf(directory);
    await using cluster = await startQuietly({ dataDir });
    assert.equal(
      [stateOf(cluster, leader), await numbersOf(cluster), contentsOf(directory)],
      ['offline', range(0, 4), before],
    );
    for (const name of readdirSync(directory)) rmSync(join(directory, name), { recursive: true });
    await cluster.startBroker(leader);
    await assertReplicated(cluster, 4);
  }));

test('a backup that lacks part of a file does not open, and the next backup repairs it', () =>
  withSource({}, async (cluster, { target }) => {
    await send(cluster, 0, 2);
    await cluster.backup(target);
    truncateSync(join(target, segmentsIn(target)[0]), LARGE);
    assert.is(await codeOf(restored(target, numbersOf)), 'DATA_DIRECTORY_INVALID');
    rmSync(join(target, 'broker-1', 'meta.properties'));
    const { out } = await tidemark('log', 'verify', target, '--json');
    assert.ok(linesOf(out).some(({ file }) => `${file}`.endsWith('meta.properties')));
    await cluster.backup(target);
    assert.equal(await restored(target, numbersOf), [0, 1]);
  }));

test('a failed start says that it has restored a backup, which then opens', () =>
  withSource({}, async (cluster, { root }) => {
    await send(cluster, 0, 2, 10);
    const starts = {
      cluster: (dataDir: string) => Cluster.start({ dataDir, brokers: 2 }),
      host: (dataDir: string) => connect({ dataDir, host: { brokers: 2 } }),
    };
    for (const [name, start] of Object.entries(starts)) {
      const { path } = await cluster.backup(join(root, name));
      for (const isFirst of [true, false]) {
        const { code, message } = await start(path).catch((error) => error);
        assert.equal(
          [code, message.includes(`backup ${path}`)],
          ['DATA_DIRECTORY_INVALID', isFirst],
          message,
        );
      }
      assert.equal(await restored(path, numbersOf), [0, 1]);
    }
  }));

test('a backup that names files outside of itself does not open, and they stay', () =>
  withSource({}, async (cluster, { root, target }) => {
    await cluster.backup(target);
    const victim = join(root, 'outside', 'victim');
    for (const directory of [join(root, 'outside'), join(target, '.backup-update')]) mkdirSync(directory);
    writeFileSync(victim, 'mine');
    writeFileSync(join(target, '.backup-update', 'moves.json'), '[]');
    for (const path of ['../outside/victim', victim, 'link/victim']) {
      if (path.startsWith('link')) symlinkSync(join(root, 'outside'), join(target, 'link'), 'junction');
      writeFileSync(join(target, '.backup-update', 'removals.json'), JSON.stringify([path]));
      assert.is(await codeOf(Cluster.start({ dataDir: target })), 'DATA_DIRECTORY_INVALID', path);
      assert.ok(existsSync(victim));
    }
  }));

test('a close ends the backup, and leaves neither a target nor links', () =>
  withSource({}, async (cluster, { dataDir, target }) => {
    await send(cluster, 0, 1);
    assert.is(
      await codeOf(
        afterBackupPoint(
          () => cluster.close(),
          () => cluster.backup(target),
        ),
      ),
      'CLOSED',
    );
    assert.equal([existsSync(target), linksIn(dataDir)], [false, []]);
  }));

test('a queue and the command back up a directory that another process hosts, and go on after a takeover', () =>
  withSharing(async ({ root, dataDir, start }) => {
    const host = await start();
    const [byCommand, byQueue] = [join(root, 'by-command'), join(root, 'by-queue')];
    const queue = await openQueue('q', { dataDir });
    try {
      await queue.send('job');
      const { exitCode, out } = await tidemark('backup', byCommand, '--data', dataDir, '--json');
      assert.equal([exitCode, JSON.parse(out).path], [0, byCommand]);
      // With its arguments swapped, the command must not open the backup.
      assert.is((await tidemark('backup', byQueue, '--data', byCommand)).exitCode, 2);
      const takeOver = (): Promise<unknown> => host.kill().then(() => queue.send('later'));
      await afterBackupPoint(takeOver, () => queue.backup(byQueue));
      assert.equal(linksIn(dataDir), []);
    } finally {
      await queue.close();
    }
    const jobsOf = async (copy: Cluster): Promise<unknown[]> =>
      (await copy.queue('q').list()).map(({ value }) => value);
    assert.equal(await restored(byCommand, jobsOf), ['job']);
    assert.equal(await restored(byQueue, jobsOf), ['job', 'later']);
  }));

testWithPosix('SIGKILL')(
  'the host removes the links of a killed process, whose first backup does not open',
  () =>
    withSharing(async ({ root, dataDir, open, start }) => {
      const host = await open();
      await host.producer().send('t', { value: 'x' });
      const target = join(root, 'backup');
      const peer = await start();
      const onProgress = `() => process.kill(process.pid, 'SIGSTOP')`;
      void peer.run(`await client.backup(${JSON.stringify(target)}, { onProgress: ${onProgress} });`);
      await until('the segment is linked', () => linksIn(dataDir).length > 0);
      await peer.kill();
      await until('the links are gone', () => linksIn(dataDir).length === 0);
      assert.is(await codeOf(Cluster.start({ dataDir: target })), 'DATA_DIRECTORY_INVALID');
      await host.backup(target);
      assert.equal(await restored(target, (copy) => valuesIn(copy, 't')), ['x']);
    }),
);

test('an onProgress that throws does not stop the backup', () =>
  withDirectory(async (root) => {
    await using cluster = await Cluster.start({ brokers: 1, dataDir: join(root, 'data') });
    await cluster.producer().send('t', { value: 'x' });
    const target = join(root, 'backup');
    const onProgress = (): void => assert.unreachable('as planned');
    const [uncaught] = await uncaughtDuring(async () => void (await cluster.backup(target, { onProgress })));
    assert.is(uncaught, 'uncaughtException: as planned');
    assert.equal(await restored(target, (copy) => valuesIn(copy, 't')), ['x']);
  }));

test('copying the missing files of a repeated backup into a log loses no record', () =>
  withSource({}, async (cluster, { dataDir, target }) => {
    for (const from of [0, 2]) {
      await send(cluster, from, from + 2, 50_000);
      await cluster.backup(target);
    }
    await send(cluster, 4, 6, 50_000);
    await cluster.close();
    cpSync(join(target, 'broker-1'), join(dataDir, 'broker-1'), { recursive: true, force: false });
    const warnings: string[] = [];
    const again = await Cluster.start({
      dataDir,
      config: LONG_SESSION,
      logger: { info() {}, warn: (_, message) => warnings.push(message), error() {} },
    });
    try {
      assert.equal(await numbersOf(again), range(0, 6));
      assert.equal(
        again.recovery.map(({ action, fromOffset, toOffset, savedTo }) => [
          action,
          fromOffset,
          toOffset,
          savedTo,
        ]),
        [['repaired', 2, 4, undefined]],
      );
      const [{ file, reason }] = again.recovery;
      assert.equal(
        warnings.filter((warning) => warning.startsWith(file)),
        [`${file}: ${reason}`],
        'the warning adds nothing about gaps or the disk',
      );
    } finally {
      await again.close();
    }
  }));

test("a backup works if FileHandle has no datasync(), as under Yarn's Plug'n'Play", () =>
  withDirectory((root) =>
    withCluster({ brokers: 1, durability: 'os', dataDir: join(root, 'data') }, async (cluster) => {
      await cluster.producer().send('t', { value: 'v' });
      const { open } = promises;
      promises.open = async (...args) => Object.assign(await open(...args), { datasync: undefined as never });
      syncBuiltinESMExports();
      try {
        await cluster.backup(join(root, 'backup'));
      } finally {
        promises.open = open;
        syncBuiltinESMExports();
      }
      assert.ok(existsSync(join(root, 'backup', 'tidemark-backup.json')));
    }),
  ));

test.run();
