// time limit: 300 s
// Files that disappear between a clean shutdown and the next start. The next start must detect it.
// These are the losses that concern a real directory, the stamps of its files, or the command line.

import { mkdirSync, readdirSync, rmSync, truncateSync } from 'node:fs';
import { basename, join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';
import { tidemark } from '../cli/fixtures.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { logPath, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { sampleOf } from '../tools/quick.ts';
import { allInSync, assertReplicated, LONG_SESSION, whilePaused } from './fixtures.ts';

const RECORDS = 50;
const BROKERS = [1, 2, 3];

async function withKept(
  dataDir: string,
  run: (cluster: Cluster) => Promise<void>,
  brokers = 3,
): Promise<void> {
  const cluster = await Cluster.start({ brokers, dataDir, restartBrokers: false, config: LONG_SESSION });
  try {
    await run(cluster);
  } finally {
    await cluster.close();
  }
}

/** Ways to lose the metadata too, and with it the broker's vote. */
const metadataLosses: Record<string, (logDir: string) => void> = {
  'the directory of a broker': (logDir) => rmSync(logDir, { recursive: true }),
  'all files of a broker': (logDir) => {
    rmSync(logDir, { recursive: true });
    mkdirSync(logDir);
  },
};

async function filled(dataDir: string): Promise<void> {
  await withKept(dataDir, async (cluster) => {
    await cluster.admin.createTopic('t');
    await cluster.admin.createTopic('empty');
    await cluster.producer().sendBatch('t', numbered(RECORDS));
    await assertReplicated(cluster, RECORDS);
  });
}

/** Writes several segments. Resolves to the leader. */
async function filledSegments(dataDir: string, brokers = 3): Promise<number> {
  let leader = -1;
  const fill = async (cluster: Cluster): Promise<void> => {
    const config = { 'segment.bytes': 16_384 };
    await cluster.admin.createTopic('t', { replicationFactor: brokers, config });
    const producer = cluster.producer();
    for (let from = 0; from < RECORDS; from += 10) await producer.sendBatch('t', numbered(10, 1000, from));
    await assertReplicated(cluster, RECORDS);
    leader = partitionOf(cluster).leader;
  };
  await withKept(dataDir, fill, brokers);
  return leader;
}

/** Deletes the first segment, with or without its indexes. */
function loseFirstSegment(logDir: string, withIndexes = true): void {
  const first = '0'.repeat(20);
  for (const name of readdirSync(logPath(logDir)))
    if (name === `${first}.log` || (withIndexes && name.startsWith(first)))
      rmSync(join(logPath(logDir), name));
}

for (const withIndexes of sampleOf([true, false], 1))
  for (const role of ['leader', 'follower'])
    test(`a ${role} that has lost its first segment ${withIndexes ? 'with' : 'without'} its indexes copies it from another replica`, () =>
      withDirectory(async (dataDir) => {
        const leader = await filledSegments(dataDir);
        const lost = role === 'leader' ? leader : (leader % 3) + 1;
        loseFirstSegment(join(dataDir, `broker-${lost}`), withIndexes);
        await withKept(dataDir, async (cluster) => {
          assert.is.not(partitionOf(cluster).leader, lost);
          await allInSync(cluster);
          assert.is(cluster.recovery[0]?.broker, lost);
          await assertReplicated(cluster, RECORDS);
        });
        await withKept(dataDir, async (cluster) => {
          assert.equal(cluster.recovery, []);
          await assertReplicated(cluster, RECORDS);
        });
      }));

for (const brokers of [1, 3])
  test(`after ${brokers === 1 ? 'the only replica has' : 'all replicas have'} lost the first segment, a repair lets the log begin after it`, () =>
    withDirectory(async (dataDir) => {
      await filledSegments(dataDir, brokers);
      for (let id = 1; id <= brokers; id++) loseFirstSegment(join(dataDir, `broker-${id}`));
      const verified = await tidemark('log', 'verify', dataDir);
      assert.is(verified.exitCode, 1);
      assert.match(verified.out, /t-0\S+: .*offset 10/);
      const reject = async (cluster: Cluster): Promise<void> => {
        assert.is(partitionOf(cluster).leader, -1);
        assert.match(partitionOf(cluster).error ?? '', /begins at offset 10.* log repair /);
      };
      for (let start = 0; start < 2; start++) await withKept(dataDir, reject, brokers);
      const shown = await tidemark('log', 'repair', dataDir);
      assert.match(shown.out, /lost: offsets 0 to 9\./);
      assert.is((await tidemark('log', 'repair', dataDir, '--yes')).exitCode, 0);
      assert.is((await tidemark('log', 'verify', dataDir)).exitCode, 0);
      const goOn = async (cluster: Cluster): Promise<void> => {
        assert.is.not(partitionOf(cluster).leader, -1);
        for (const offset of [10, RECORDS - 1])
          assert.is((await cluster.read('t', { partition: 0, offset })).records[0].offset, offset);
        await assertRejected(cluster.read('t', { partition: 0, offset: 9 }), 'OFFSET_OUT_OF_RANGE');
      };
      for (let start = 0; start < 2; start++) await withKept(dataDir, goOn, brokers);
    }));

for (const [what, lose] of sampleOf(Object.entries(metadataLosses), 1)) {
  test(`a replica that has lost ${what} copies the records from the leader`, () =>
    withDirectory(async (dataDir) => {
      await filled(dataDir);
      lose(join(dataDir, 'broker-1'));
      await withKept(dataDir, async (cluster) => {
        assert.is.not(partitionOf(cluster).leader, 1);
        await allInSync(cluster);
        await allInSync(cluster, 'empty');
        await assertReplicated(cluster, RECORDS);
      });
      await withKept(dataDir, async (cluster) => {
        assert.equal(cluster.recovery, []);
        await assertReplicated(cluster, RECORDS);
      });
    }));
}

for (const [what, lose] of Object.entries(metadataLosses)) {
  test(`a cluster whose voters have all lost ${what} does not start`, () =>
    withDirectory(async (dataDir) => {
      await filled(dataDir);
      for (const id of BROKERS) lose(join(dataDir, `broker-${id}`));
      for (let start = 0; start < 2; start++) {
        const rejection = Cluster.start({ brokers: 3, dataDir });
        await assertRejected(rejection, 'DATA_DIRECTORY_INVALID', /brokers 1, 2, 3/);
      }
    }));
}

for (const brokers of [1, 3])
  test(`with ${brokers} brokers: a directory that is deleted under a running cluster is detected under load`, () =>
    withDirectory(async (dataDir) => {
      const cluster = await Cluster.start({ brokers, dataDir, config: LONG_SESSION });
      await cluster.admin.createTopic('t');
      const producer = cluster.producer();
      await producer.send('t', { value: 'v' });
      await whilePaused(cluster, () => rmSync(dataDir, { recursive: true }));
      const sendOn = async (): Promise<void> => {
        for (;;) await producer.send('t', { value: 'v' });
      };
      await assertRejected(sendOn(), 'KAFKA_STORAGE_ERROR', /was deleted or replaced/);
      // The metadata cannot be written either.
      await assertRejected(cluster.close(), 'KAFKA_STORAGE_ERROR');
    }));

for (const brokers of [1, 3])
  for (const what of sampleOf(['the directory', 'all files'], brokers === 1 ? 2 : 1))
    test(`after the loss of ${what} of a partition on ${brokers === 1 ? 'the only broker' : 'all brokers'}, a repair makes it empty`, () =>
      withDirectory(async (dataDir) => {
        await filledSegments(dataDir, brokers);
        const logDirs = BROKERS.slice(0, brokers).map((id) => join(dataDir, `broker-${id}`));
        const name = basename(logPath(logDirs[0]));
        for (const logDir of logDirs) {
          rmSync(join(logDir, name), { recursive: true });
          if (what === 'all files') mkdirSync(join(logDir, name));
        }
        const reject = async (cluster: Cluster): Promise<void> => {
          assert.is(partitionOf(cluster).leader, -1);
          assert.match(partitionOf(cluster).error ?? '', ` log repair ${join(logDirs[0], name)}\``);
        };
        await withKept(dataDir, reject, brokers);
        for (const path of [dataDir, logDirs[0], join(logDirs[0], name)]) {
          const { out, exitCode } = await tidemark('log', 'verify', path);
          assert.is(exitCode, 1);
          assert.match(out, /t-0\S+: .*had reached offset 50/);
          const shown = await tidemark('log', 'repair', path);
          assert.match(shown.out, /; lost: offsets 0 to 49\./);
        }
        await withKept(dataDir, reject, brokers);
        for (const logDir of logDirs)
          assert.is((await tidemark('log', 'repair', join(logDir, name), '--yes')).exitCode, 0);
        assert.is((await tidemark('log', 'verify', dataDir)).exitCode, 0);
        const goOn = async (cluster: Cluster): Promise<void> => {
          await cluster.producer().sendBatch('t', numbered(RECORDS));
          await assertReplicated(cluster, RECORDS);
        };
        await withKept(dataDir, goOn, brokers);
      }));

test('log verify reports missing records, and log repair accepts their loss', () =>
  withDirectory(async (dataDir) => {
    await filled(dataDir);
    const directories = BROKERS.map((id) => logPath(join(dataDir, `broker-${id}`)));
    for (const directory of directories) truncateSync(join(directory, `${'0'.repeat(20)}.log`), 0);
    const verified = await tidemark('log', 'verify', dataDir);
    assert.is(verified.exitCode, 1);
    for (const directory of directories)
      assert.ok(verified.out.includes(`  ${directory}: The log ends at offset 0, but had reached offset 50`));
    const shown = await tidemark('log', 'repair', dataDir);
    assert.match(shown.out, /lost: offsets 0 to 49\./);
    await withKept(dataDir, async (cluster) => {
      assert.is(partitionOf(cluster).leader, -1);
    });
    assert.is((await tidemark('log', 'repair', dataDir, '--yes')).exitCode, 0);
    await withKept(dataDir, async (cluster) => {
      await cluster.producer().sendBatch('t', numbered(RECORDS));
      await assertReplicated(cluster, RECORDS);
    });
  }));

test.run();
