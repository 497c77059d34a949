// time limit: 300 s
// Files that disappear between a clean shutdown and the next start. The next start must detect it.
// These are the losses that concern a real directory, the stamps of its files, or the command line.

import { mkdirSync, readdirSync, renameSync, rmSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';
import { problemsIn } from '../cli/fixtures.ts';
import { numbered, partitionOf, valuesOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { logPath, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { sampleOf } from '../tools/quick.ts';
import { batchesIn, recoveryOf, startQuietly } from './corruption-fixtures.ts';
import { allInSync, assertReplicated, LONG_SESSION, until, whilePaused } from './fixtures.ts';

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

for (const role of ['leader', 'follower'])
  for (const withIndexes of sampleOf([true, false], 1))
    test(`a ${role} that has lost its first segment ${withIndexes ? 'with' : 'without'} its indexes copies it from another replica`, () =>
      withDirectory(async (dataDir) => {
        const leader = await filledSegments(dataDir);
        const lost = role === 'leader' ? leader : (leader % 3) + 1;
        loseFirstSegment(join(dataDir, `broker-${lost}`), withIndexes);
        await withKept(dataDir, async (cluster) => {
          await allInSync(cluster);
          assert.equal(recoveryOf(cluster), [[lost, 'repaired', 0, 10]]);
          await assertReplicated(cluster, RECORDS);
        });
        await withKept(dataDir, async (cluster) => {
          assert.equal(cluster.recovery, []);
          await assertReplicated(cluster, RECORDS);
        });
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
  test(`with ${brokers} brokers: a directory that is moved away and put back works again`, () =>
    withDirectory(async (root) => {
      const [dataDir, away] = [join(root, 'data'), join(root, 'away')];
      await using cluster = await Cluster.start({ brokers, dataDir, config: LONG_SESSION });
      await cluster.admin.createTopic('t');
      await cluster.producer().send('t', { value: 'before' });
      await whilePaused(cluster, () => renameSync(dataDir, away));
      await until('all brokers are offline', () =>
        cluster.status().brokers.every(({ state }) => state === 'offline'),
      );
      await assertRejected(cluster.producer().send('t', { value: 'lost' }), 'KAFKA_STORAGE_ERROR');
      renameSync(away, dataDir);
      await until('the partition has a leader', () => partitionOf(cluster).leader !== -1);
      await cluster.producer().send('t', { value: 'after' });
      await allInSync(cluster);
      assert.equal(await valuesOf(cluster), ['before', 'after']);
    }));

/** Each returns how many records it has removed from the start of the log. */
const recordLosses: Record<string, (logDir: string) => number> = {
  'the first segment': (logDir) => {
    loseFirstSegment(logDir);
    return 10;
  },
  'the bytes of all segments': (logDir) => {
    for (const { file } of batchesIn(logPath(logDir))) truncateSync(file);
    return RECORDS;
  },
  'all files': (logDir) => {
    for (const name of readdirSync(logPath(logDir))) rmSync(join(logPath(logDir), name));
    return RECORDS;
  },
  'the directory': (logDir) => {
    rmSync(logPath(logDir), { recursive: true });
    return RECORDS;
  },
};

for (const brokers of [1, 3])
  for (const [what, lose] of sampleOf(Object.entries(recordLosses), 2))
    test(`a log that has lost ${what} on ${brokers} of ${brokers} brokers reports that, and reuses no offset`, () =>
      withDirectory(async (dataDir) => {
        await filledSegments(dataDir, brokers);
        const [lost] = BROKERS.slice(0, brokers).map((id) => lose(join(dataDir, `broker-${id}`)));
        assert.ok(
          (await problemsIn(dataDir)).some(({ copy, toOffset }) => copy === 'none' && toOffset === lost),
        );
        await using cluster = await startQuietly({ dataDir, brokers });
        assert.ok(cluster.recovery.some(({ action, toOffset }) => action === 'lost' && toOffset === lost));
        await allInSync(cluster);
        assert.is((await cluster.producer().send('t', { value: 'next' })).offset, RECORDS);
        const kept = numbered(RECORDS - lost, 1000, lost).map(({ value }) => value);
        assert.equal(await valuesOf(cluster), [...kept, 'next']);
      }));

test.run();
