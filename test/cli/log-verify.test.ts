// real threads
import { rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { DirectoryLock } from '../../src/engine/data-directory/directory-lock.ts';
import { openVoterFiles } from '../../src/engine/data-directory/voter-files.ts';
import { FileDisk } from '../../src/engine/platform/file-disk.ts';
import { flip, get, put, putCheckpoint } from '../engine/log/partition-fixtures.ts';
import {
  CLUSTER_ID,
  LOG_NAME,
  linesOf,
  METADATA_LOG,
  problemsIn,
  TOPIC_LOG,
  tidemark,
  withDataDirectory,
} from './fixtures.ts';

test('an intact data directory, broker and partition have no problems', async () => {
  await withDataDirectory({}, async ({ at, segments }) => {
    for (const path of ['', 'broker-1', TOPIC_LOG]) {
      const { exitCode, out } = await tidemark('log', 'verify', at(path));
      assert.is(exitCode, 0, out);
      assert.match(
        out,
        /t-0\S+: ok; offsets 0 to 54 \(exclusive\), 3 segments, 18 batches, 54 records, \d+ bytes\n/,
      );
      const [count, log] = path === TOPIC_LOG ? ['1 partition', ''] : ['2 partitions', METADATA_LOG];
      assert.ok(out.endsWith(`\n${count}: no problems.\n`), out);
      assert.is(
        log !== '',
        out.includes('__cluster_metadata-0: ok; offsets 1 to 4 (exclusive), 1 segment, '),
      );
    }
    const one = await tidemark('log', 'verify', at(segments[1].path));
    assert.match(one.out, /t-0\S+: ok; offsets 18 to 36 \(exclusive\), 1 segment, /);
  });
});

test('a missing partition is a problem if the metadata and the checkpoints of its broker have it', async () => {
  await withDataDirectory({}, async ({ path, at, disk }) => {
    putCheckpoint(disk, 'broker-1', { [LOG_NAME]: { end: 54 }, 'gone-0': { end: 54 } });
    assert.match((await tidemark('log', 'verify', path)).out, /2 partitions: no problems/);
    rmSync(at(TOPIC_LOG), { recursive: true });
    for (const level of ['', 'broker-1', TOPIC_LOG]) {
      const [directory, { fromOffset, toOffset }, ...others] = await problemsIn(at(level));
      assert.equal([directory.file, fromOffset, toOffset, others], [at(TOPIC_LOG), 0, 54, []]);
    }
    assert.match((await tidemark('log', 'verify', at('broker-1/u-0'))).err, /u-0 does not exist/);
  });
});

test('problems are reported with file, byte and offsets, and the exit code is 1', async () => {
  await withDataDirectory({}, async ({ at, path, disk, segments }) => {
    const [first, second] = segments;
    flip(disk, first.path, first.positions[1] + 90);
    flip(disk, second.path.replace('.log', '.index'), 6);
    put(disk, 'broker-1/logs-checkpoint', Buffer.from('0\n'));
    const { exitCode, out } = await tidemark('log', 'verify', path);
    assert.is(exitCode, 1);
    assert.ok(out.includes(`${at(first.path)}, byte ${first.positions[1]}: `));
    assert.match(out, /\.index, byte 0: The index is wrong: /);
    assert.match(out, /logs-checkpoint: .*checksum/);
    assert.match(out, /t-0\S+: 2 problems; /);
    assert.match(out, /\n2 partitions: 3 problems\.\n$/);
    const lines = linesOf((await tidemark('log', 'verify', path, '--json')).out);
    assert.is(lines.length, 5);
    const { problem: _, ...gap } = lines[3];
    assert.equal(gap, {
      fromOffset: 3,
      toOffset: 6,
      copy: 'none',
      file: at(first.path),
      position: first.positions[1],
    });
    const one = await tidemark('log', 'verify', at(second.path));
    assert.is(one.exitCode, 1);
    assert.match(one.out, /1 problem\.\n$/);
  });
});

test('an index without its segment is a problem', async () => {
  await withDataDirectory({}, async ({ path, at, disk, segments }) => {
    const index = segments[1].path.replace('.log', '.index');
    disk.rename(segments[2].path, 'elsewhere');
    const { exitCode, out } = await tidemark('log', 'verify', path);
    assert.is(exitCode, 1);
    const [orphan] = [segments[2].path.replace('.log', '.timeindex')];
    assert.ok(out.includes(`  ${at(orphan)}: This index has no segment: 00000000000000000036.log`));
    assert.not.match(out, new RegExp(`${at(index)}: This index`));
    assert.match(out, /2 problems\.\n$/);
  });
});

test('gaps are no problem with --compacted, but only then', async () => {
  const gap = (batch: number): number => (batch === 1 ? 4 : 0);
  await withDataDirectory({ gap, config: { 'cleanup.policy': 'compact' } }, async ({ path }) => {
    assert.is((await tidemark('log', 'verify', path)).exitCode, 1);
    assert.is((await tidemark('log', 'verify', path, '--compacted')).exitCode, 0);
  });
});

test('a corrupt cluster.json is a problem, and the logs are still checked', async () => {
  await withDataDirectory({}, async ({ path, disk }) => {
    put(disk, 'cluster.json', Buffer.from('{ "version": 2'));
    const { exitCode, out } = await tidemark('log', 'verify', path);
    assert.is(exitCode, 1);
    assert.match(out, /cluster\.json: .*is corrupt/);
    assert.match(out, /t-0\S+: ok/);
  });
});

test("a voter's corrupt files are reported once, and the logs are still checked", async () => {
  await withDataDirectory({}, async ({ path, at, disk }) => {
    const log = get(disk, `${METADATA_LOG}/00000000000000000001.log`);
    flip(disk, `${METADATA_LOG}/quorum-state`, 20);
    const { exitCode, out } = await tidemark('log', 'verify', path);
    assert.is(exitCode, 1);
    assert.match(out, /metadata cannot be read/);
    assert.ok(
      out.includes(`  ${at(METADATA_LOG)}: The file ${at(`${METADATA_LOG}/quorum-state`)} is corrupt: `),
      out,
    );
    assert.match(out, /t-0\S+: ok/);
    assert.match(out, /\n2 partitions: 2 problems\.\n$/);
    assert.match((await tidemark('log', 'verify', at(TOPIC_LOG))).out, /\n1 partition: 1 problem\.\n$/);
    flip(disk, `${METADATA_LOG}/quorum-state`, 20);
    flip(disk, `${METADATA_LOG}/00000000000000000001.log`, 200);
    const torn = await tidemark('log', 'verify', path);
    assert.match(torn.out, /__cluster_metadata-0: 1 problem; .*\n.*00000000000000000001\.log, byte 76: /);
    assert.match(torn.out, /\n2 partitions: 2 problems\.\n$/);
    put(disk, `${METADATA_LOG}/00000000000000000001.log`, log);
    assert.is((await tidemark('log', 'verify', path)).exitCode, 0);
  });
});

test('one readable voter is enough, and files that were set aside are ignored', async () => {
  await withDataDirectory({}, async ({ path, disk }) => {
    disk.makeDirectory('broker-2');
    const { store } = await openVoterFiles(new FileDisk(join(path, 'broker-2')), {
      clusterId: CLUSTER_ID,
      broker: 2,
      isDurable: false,
    });
    await store.close();
    assert.is((await tidemark('log', 'verify', path)).exitCode, 0);
    put(disk, 'broker-2/__cluster_metadata-0/voter-id', Buffer.from('x'));
    const { exitCode, out } = await tidemark('log', 'verify', path);
    assert.is(exitCode, 1);
    assert.match(out, /broker-2.__cluster_metadata-0: The file .*voter-id does not contain a voter id\.\n/);
    assert.match(out, /1 problem\.\n$/);
    disk.rename('broker-2/__cluster_metadata-0', 'broker-2/__cluster_metadata-0.damaged-12345678');
    put(disk, 'broker-2/__cluster_metadata-0.damaged-12345678/00000000000000000001.log', Buffer.from('x'));
    assert.is((await tidemark('log', 'verify', path)).exitCode, 0);
  });
});

test('a directory in use is verified with a warning that names the process', async () => {
  await withDataDirectory({}, async ({ path }) => {
    const lock = await DirectoryLock.acquire(path);
    try {
      const { exitCode, err } = await tidemark('log', 'verify', path);
      assert.is(exitCode, 0);
      assert.match(err, new RegExp(`^Process ${process.pid} is using this directory`));
    } finally {
      await lock.release();
    }
  });
});

test('one corrupt copy of cluster.json is a problem', async () => {
  for (const file of ['cluster.json', 'broker-1/cluster.json'])
    await withDataDirectory({}, async ({ path, at, disk }) => {
      put(disk, 'broker-1/cluster.json', get(disk, 'cluster.json'));
      flip(disk, file, 30);
      const { exitCode, out } = await tidemark('log', 'verify', path, '--json');
      assert.equal([exitCode, linesOf(out).flatMap((line) => line.file ?? [])], [1, [at(file)]]);
    });
});

test('a dangling link to a broker is a problem, and the others are checked', () =>
  withDataDirectory({}, async ({ path, at }) => {
    symlinkSync(at('nowhere'), at('broker-2'), 'junction');
    const { exitCode, out } = await tidemark('log', 'verify', path, '--json');
    const named = linesOf(out).map(({ file, partition }) => file ?? partition);
    assert.equal([exitCode, named], [1, [at('broker-2'), METADATA_LOG, TOPIC_LOG]]);
  }));

test.run();
