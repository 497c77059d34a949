// real threads
import { symlinkSync, writeFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  type ClusterFile,
  encodeClusterFile,
  readClusterFile,
} from '../../src/engine/data-directory/cluster-file.ts';
import { DirectoryLock } from '../../src/engine/data-directory/directory-lock.ts';
import { flip, get, put } from '../engine/log/partition-fixtures.ts';
import { testWithPosix } from '../tools/platform.ts';
import { METADATA_LOG, TOPIC_LOG, tidemark, withDataDirectory } from './fixtures.ts';

test('repairs are shown, and made with --yes only', async () => {
  await withDataDirectory({}, async ({ at, path, disk, segments }) => {
    const [first, , last] = segments;
    flip(disk, first.path, first.positions[1] + 90);
    put(disk, last.path, last.bytes.subarray(0, -7));
    const corrupted = get(disk, first.path);
    const shown = await tidemark('log', 'repair', path);
    assert.is(shown.exitCode, 1);
    const lines = shown.out.trimEnd().split('\n');
    const size = first.positions[2] - first.positions[1];
    assert.equal(lines, [
      `${at(first.path)}, byte ${first.positions[1]}: The batch of offsets 3 to 5 does not match its CRC. Repair: replace ${size} bytes with an empty batch; lost: offsets 3 to 5.`,
      `${at(last.path)}, byte ${last.positions[5]}: The file ends within the batch that should begin at offset 51. Repair: truncate ${last.bytes.length - 7 - last.positions[5]} bytes; lost: offsets 51 to 53.`,
      '2 repairs to make. Nothing was changed. Add --yes to make them.',
    ]);
    assert.equal(get(disk, first.path), corrupted);
    assert.not(disk.list(TOPIC_LOG).some((name) => name.includes('dropped')));

    const made = await tidemark('log', 'repair', path, '--yes');
    assert.is(made.exitCode, 0, made.out);
    assert.match(made.out, /kept in .*\.log\.dropped-1\./);
    assert.match(made.out, /\n2 repairs made\.\n$/);
    assert.is((await tidemark('log', 'verify', path)).exitCode, 0);
    assert.equal(
      disk.list(TOPIC_LOG).filter((name) => !/\.(log|index|timeindex)$/.test(name)),
      ['00000000000000000000.log.dropped-1', '00000000000000000036.log.dropped-1'],
    );
    const again = await tidemark('log', 'repair', path, '--yes');
    assert.is(again.exitCode, 0);
    assert.is(again.out, 'There is nothing to repair.\n');
  });
});

test("a corrupt batch in a queue's only replica is kept, also when its segment is repaired", async () => {
  await withDataDirectory({ config: { 'cleanup.policy': 'queue' } }, async ({ path, disk, segments }) => {
    const last = segments[2];
    flip(disk, last.path, last.positions[1] + 90);
    const corrupted = get(disk, last.path);
    put(disk, last.path, corrupted.subarray(0, -7));
    const made = await tidemark('log', 'repair', path, '--yes');
    assert.is(made.exitCode, 0, made.out);
    assert.equal(get(disk, last.path), corrupted.subarray(0, last.positions[5]));
    assert.is((await tidemark('log', 'verify', path)).exitCode, 1);
  });
});

test('with --discard the dropped bytes are not kept', async () => {
  await withDataDirectory({}, async ({ at, disk, segments }) => {
    flip(disk, segments[0].path, 90);
    const { exitCode } = await tidemark('log', 'repair', at(TOPIC_LOG), '--yes', '--discard');
    assert.is(exitCode, 0);
    assert.not(disk.list(TOPIC_LOG).some((name) => name.includes('dropped')));
  });
});

test('the dropped bytes can be dumped', async () => {
  await withDataDirectory({}, async ({ at, disk, segments }) => {
    flip(disk, segments[0].path, 90);
    await tidemark('log', 'repair', at('broker-1'), '--yes');
    const { exitCode, out } = await tidemark('log', 'dump', at(`${segments[0].path}.dropped-1`));
    assert.is(exitCode, 1);
    assert.match(out, /CORRUPT: \d+ bytes, offsets 0 to 2 are missing\. .*CRC/);
  });
});

test('a directory in use is not repaired, and the message names the process', async () => {
  await withDataDirectory({}, async ({ at, path, disk, segments }) => {
    flip(disk, segments[0].path, 90);
    const corrupted = get(disk, segments[0].path);
    const lock = await DirectoryLock.acquire(path);
    try {
      for (const level of ['', 'broker-1', TOPIC_LOG]) {
        const { exitCode, err } = await tidemark('log', 'repair', at(level), '--yes');
        assert.is(exitCode, 1);
        assert.match(err, new RegExp(`is in use by this process \\(pid ${process.pid}\\)`));
      }
    } finally {
      await lock.release();
    }
    assert.equal(get(disk, segments[0].path), corrupted);
    assert.is((await tidemark('log', 'repair', path)).exitCode, 1);
    // The repair has released its own lock.
    assert.not(disk.list('').some((name) => name.startsWith('.lock')));
  });
});

test("the log of the cluster's metadata is not repaired", async () => {
  await withDataDirectory({}, async ({ at, path, disk }) => {
    const index = `${METADATA_LOG}/00000000000000000001.index`;
    put(disk, index, Buffer.alloc(11, 1));
    const corrupted = get(disk, index);
    for (const level of ['', METADATA_LOG]) {
      const { exitCode, out } = await tidemark('log', 'repair', at(level), '--yes');
      assert.is(exitCode, 1);
      assert.ok(out.includes(`${at(METADATA_LOG)}: This copy of the metadata log is corrupt.`), out);
      assert.equal(get(disk, index), corrupted);
    }
    flip(disk, `${METADATA_LOG}/quorum-state`, 20);
    const unknown = await tidemark('log', 'repair', path, '--yes');
    assert.is(unknown.exitCode, 1);
    assert.match(unknown.err, /quorum-state is corrupt/);
  });
});

test('gaps in a compacted topic are not repaired', async () => {
  const gap = (batch: number): number => (batch === 1 ? 4 : 0);
  await withDataDirectory({ gap, config: { 'cleanup.policy': 'compact' } }, async ({ path }) => {
    assert.is((await tidemark('log', 'repair', path)).out, 'There is nothing to repair.\n');
  });
});

test('gaps are not repaired if the cluster was started with compaction as its default', async () => {
  const gap = (batch: number): number => (batch === 1 ? 4 : 0);
  await withDataDirectory({ gap }, async ({ path, disk, segments }) => {
    const settings = { config: { 'log.cleanup.policy': 'compact' } };
    writeFileSync(
      `${path}/cluster.json`,
      encodeClusterFile({ ...(readClusterFile(path) as ClusterFile), settings }),
    );
    const before = segments.map((segment) => get(disk, segment.path));
    assert.is((await tidemark('log', 'verify', path)).exitCode, 0);
    assert.is((await tidemark('log', 'repair', path, '--yes')).exitCode, 0);
    assert.equal(
      segments.map((segment) => get(disk, segment.path)),
      before,
    );
  });
});

testWithPosix('symbolic links for all users')(
  'a directory that cannot be locked is not repaired',
  async () => {
    await withDataDirectory({}, async ({ at, path, disk, segments }) => {
      flip(disk, segments[0].path, 90);
      const corrupted = get(disk, segments[0].path);
      // A link to itself cannot be opened, even by root.
      symlinkSync('.lock', at('.lock'));
      const { exitCode, err } = await tidemark('log', 'repair', path, '--yes');
      assert.is(exitCode, 2);
      assert.match(err, /^tidemark: Nothing was repaired, .*ELOOP.*\.\n$/);
      assert.equal(get(disk, segments[0].path), corrupted);
      const verified = await tidemark('log', 'verify', path);
      assert.is(verified.exitCode, 2);
      assert.match(verified.err, /^tidemark: ELOOP.*\.\n$/);
    });
  },
);

test('a single segment cannot be repaired', async () => {
  await withDataDirectory({}, async ({ at, segments }) => {
    const { exitCode, err } = await tidemark('log', 'repair', at(segments[0].path));
    assert.is(exitCode, 2);
    assert.match(err, /is a single segment.*t-0\S+\.\n$/);
  });
});

test.run();
