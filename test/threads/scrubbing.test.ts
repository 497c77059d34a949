// time limit: 120 s
// Bits flip in the files of a running cluster. The corruption is found and reported, and re-replicated from another
// replica.
import { closeSync, openSync, readdirSync, readFileSync, readSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, type ClusterOptions, connect } from '../../src/index.ts';
import { numbered, partitionOf, text } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { logPath, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { allInSync, assertReplicated, LONG_SESSION, until } from './fixtures.ts';

const RECORDS = 2_000;
const maintenance = { intervalMs: 30, scrubIntervalMs: 200, scrubBytesPerSecond: 1 << 30 };

async function withKept(options: ClusterOptions, run: (cluster: Cluster) => Promise<void>): Promise<void> {
  const cluster = await Cluster.start({ brokers: 3, config: LONG_SESSION, ...options });
  try {
    await run(cluster);
  } finally {
    await cluster.close();
  }
}

/** Writes several segments of about a hundred records each. */
async function fill(cluster: Cluster, from = 0): Promise<void> {
  const producer = cluster.producer();
  for (let n = 0; n < RECORDS; n += 50) await producer.sendBatch('t', numbered(50, 150, from + n));
  await producer.close();
}

async function createTopic(cluster: Cluster): Promise<void> {
  await cluster.admin.createTopic('t', { config: { 'segment.bytes': 32_768 } });
  await fill(cluster);
}

function segmentsOf(dataDir: string, broker: number): string[] {
  const directory = logPath(join(dataDir, `broker-${broker}`));
  const names = readdirSync(directory).filter((name) => name.endsWith('.log'));
  return names.sort().map((name) => join(directory, name));
}

/** Flips one bit of a file. */
function flip(path: string, position: number): void {
  const descriptor = openSync(path, 'r+');
  const byte = Buffer.alloc(1);
  readSync(descriptor, byte, 0, 1, position);
  byte[0] ^= 0x10;
  writeSync(descriptor, byte, 0, 1, position);
  closeSync(descriptor);
}

/**
 * Flips a bit in the value of a record in the middle of the file. Only the checksum of its batch shows it.
 */
function flipValue(path: string): void {
  const bytes = readFileSync(path);
  flip(path, bytes.indexOf('....', bytes.length / 2) + 2);
}

/** Flips a bit in the length of the first batch, so that the batches after it cannot be found. */
function flipHeader(path: string): void {
  flip(path, 9);
}

function counted(cluster: Cluster, broker: number): number {
  return cluster.metrics()[broker - 1].counters.corruptSegments;
}

for (const [what, corrupt] of [
  ['value', flipValue],
  ['header', flipHeader],
] as const) {
  test(`a flipped bit in a ${what} on a follower's disk is found, and the segment copied again`, () =>
    withDirectory((dataDir) =>
      withKept({ dataDir, maintenance }, async (cluster) => {
        await createTopic(cluster);
        const { leader } = partitionOf(cluster);
        const [follower] = [1, 2, 3].filter((id) => id !== leader);
        const path = segmentsOf(dataDir, follower)[2];
        corrupt(path);
        await until('the segment is re-replicated', () => cluster.recovery.length > 0);
        const [{ action, broker, topic, partition, file, fromOffset, reason }] = cluster.recovery;
        assert.equal([action, broker, topic, partition], ['set aside', follower, 't', 0]);
        assert.is(file, `${path}.damaged`);
        assert.ok(fromOffset > 0 && fromOffset < RECORDS);
        assert.ok(reason);
        await until('the broker is in sync again', () => partitionOf(cluster).isr.includes(follower));
        assert.is(partitionOf(cluster).isr.length, 3);
        await fill(cluster, RECORDS);
        await assertReplicated(cluster, 2 * RECORDS);
        assert.is(counted(cluster, follower), 1);
        assert.equal(
          [1, 2, 3].reduce((sum, id) => sum + counted(cluster, id), 0),
          1,
        );
        assert.is(cluster.recovery.length, 1);
        const names = readdirSync(logPath(join(dataDir, `broker-${follower}`)));
        assert.is(names.filter((name) => name.endsWith('.damaged')).length, 1);
      }),
    ));
}

test('a single broker reports corruption once, and other offsets can still be read', () =>
  withDirectory((dataDir) =>
    withKept({ dataDir, maintenance, brokers: 1 }, async (cluster) => {
      await createTopic(cluster);
      const paths = segmentsOf(dataDir, 1);
      flipValue(paths[2]);
      await until('the corruption is reported', () => cluster.recovery.length > 0);
      const [{ action, file, fromOffset, reason }] = cluster.recovery;
      assert.equal([action, file], ['reported', paths[2]]);
      assert.ok(reason.includes(`tidemark log repair ${logPath(join(dataDir, 'broker-1'))}`), reason);
      const corrupted = cluster.read('t', { partition: 0, offset: fromOffset });
      await assertRejected(corrupted, 'CORRUPT_MESSAGE', new RegExp(`offset ${fromOffset}`));
      const { records } = await cluster.read('t', { partition: 0, offset: 0 });
      assert.is(text(records[0].value)?.replaceAll('.', ''), '0');
      await fill(cluster, RECORDS);
      const { records: last } = await cluster.read('t', { partition: 0, offset: 2 * RECORDS - 1 });
      assert.is(last.length, 1);
      // Scrubbing goes on, and must not report the same segment again.
      for (const later of [3, 4]) {
        flipValue(paths[later]);
        await until('the next corruption is reported', () =>
          cluster.recovery.some((each) => each.file === paths[later]),
        );
      }
      assert.equal(
        cluster.recovery.map((each) => each.file),
        paths.slice(2, 5),
      );
      assert.is(counted(cluster, 1), 3);
    }),
  ));

test('readers get all records although bits have flipped in the newest segment of the leader', () =>
  withDirectory((dataDir) =>
    withKept({ dataDir, listen: { port: 0 } }, async (cluster) => {
      await createTopic(cluster);
      const client = await connect({ brokers: cluster.addresses });
      for (const [corrupt, reader] of [
        [flipValue, cluster],
        [flipValue, client],
        [flipHeader, client],
      ] as const) {
        const { leader } = partitionOf(cluster);
        const repaired = cluster.recovery.length;
        corrupt(segmentsOf(dataDir, leader).at(-1) as string);
        const consumer = reader.consumer({ topics: 't', from: 'earliest' });
        let next = 0;
        for await (const { offset } of consumer) {
          assert.is(offset, next);
          if (++next === RECORDS) break;
        }
        await consumer.close();
        await until('the corruption is re-replicated', () => cluster.recovery.length > repaired);
        await until('the broker is in sync again', () => partitionOf(cluster).isr.length === 3);
        assert.equal(
          [cluster.recovery[repaired].action, cluster.recovery[repaired].broker],
          ['set aside', leader],
        );
        assert.ok(counted(cluster, leader) > 0);
        assert.is.not(partitionOf(cluster).leader, leader);
        await assertReplicated(cluster, RECORDS);
      }
      await client.close();
    }),
  ));

test('corruption that is found at a leader lets another replica lead, which re-replicates it', () =>
  withDirectory((dataDir) =>
    withKept({ dataDir, maintenance }, async (cluster) => {
      await createTopic(cluster);
      const { leader } = partitionOf(cluster);
      flipValue(segmentsOf(dataDir, leader)[2]);
      await until('the segment is re-replicated', () => cluster.recovery.length > 0);
      assert.equal([cluster.recovery[0].action, cluster.recovery[0].broker], ['set aside', leader]);
      assert.is.not(partitionOf(cluster).leader, leader);
      await cluster.producer().send('t', { value: 'v' });
      await until('the broker is in sync again', () => partitionOf(cluster).isr.length === 3);
      await assertReplicated(cluster, RECORDS + 1);
    }),
  ));

test('followers copy corrupt segments from the leader while records are written, and lose none', () =>
  withDirectory((dataDir) =>
    withKept({ dataDir, maintenance, durability: 'fsync' }, async (cluster) => {
      await createTopic(cluster);
      let isOver = false;
      let sent = RECORDS;
      const producer = cluster.producer();
      const write = async (): Promise<void> => {
        while (!isOver) {
          await producer.sendBatch('t', numbered(20, 150, sent));
          sent += 20;
        }
      };
      const writing = write();
      writing.catch(() => {});
      const { leader } = partitionOf(cluster);
      const followers = [1, 2, 3].filter((id) => id !== leader);
      for (const [index, follower] of followers.entries())
        flipValue(segmentsOf(dataDir, follower)[1 + index]);
      await until('both segments are re-replicated', () => cluster.recovery.length === 2);
      await allInSync(cluster);
      isOver = true;
      await writing;
      assert.equal(
        cluster.recovery.map(({ action }) => action),
        ['set aside', 'set aside'],
      );
      await assertReplicated(cluster, sent);
    }),
  ));

test('a missing file counts as corruption', () =>
  withDirectory((dataDir) =>
    withKept({ dataDir, brokers: 1, maintenance }, async (cluster) => {
      await createTopic(cluster);
      rmSync(segmentsOf(dataDir, 1)[1]);
      await until('the corruption is reported', () => cluster.recovery.length > 0);
      assert.is(cluster.recovery[0].action, 'reported');
    }),
  ));

test.run();
