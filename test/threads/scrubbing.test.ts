// time limit: 120 s
// The files of a running cluster become corrupt. A scrub or a read finds that, and the broker repairs them in place.
import {
  copyFileSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Cluster, type ClusterOptions, connect } from '../../src/index.ts';
import { problemsIn } from '../cli/fixtures.ts';
import { numbered, partitionOf, valuesOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { batchesOn, corruptBatch, FAST_SCRUB, recoveryOf, startQuietly } from './corruption-fixtures.ts';
import { allInSync, assertReplicated, until } from './fixtures.ts';

const RECORDS = numbered(100, 500);
const VALUES = RECORDS.map(({ value }) => value);
const LENGTH_BIT = 8 * 9;

/** The topic 't' has ten batches of ten records, in four segments. */
function withTopic(
  options: ClusterOptions,
  run: (cluster: Cluster, dataDir: string) => Promise<void>,
): Promise<void> {
  return withDirectory(async (root) => {
    const dataDir = join(root, 'data');
    await using cluster = await startQuietly({ dataDir, ...options });
    await cluster.admin.createTopic('t', { config: { 'segment.bytes': 16_384 } });
    const producer = cluster.producer();
    for (let n = 0; n < RECORDS.length; n += 10) await producer.sendBatch('t', RECORDS.slice(n, n + 10));
    await run(cluster, dataDir);
  });
}

function untilReported(cluster: Cluster, reports: number): Promise<void> {
  return until(`there are ${reports} reports`, () => cluster.recovery.length >= reports);
}

test('scrubs repair all replicas while records are written, and neither the leader nor the ISR changes', () =>
  withTopic({ maintenance: FAST_SCRUB, durability: 'fsync' }, async (cluster, dataDir) => {
    const before = partitionOf(cluster);
    corruptBatch(batchesOn(dataDir, 1)[9]);
    corruptBatch(batchesOn(dataDir, 2)[9], LENGTH_BIT);
    corruptBatch(batchesOn(dataDir, 3)[4]);
    const producer = cluster.producer();
    let sent = RECORDS.length;
    await until('all are repaired', async () => {
      await producer.send('t', { value: `${sent++}` });
      const { epoch, isr } = partitionOf(cluster);
      assert.equal([epoch, isr], [before.epoch, before.isr]);
      return cluster.recovery.length >= 3;
    });
    assert.equal(recoveryOf(cluster), [
      [1, 'repaired', 90, 100],
      [2, 'repaired', 90, 100],
      [3, 'repaired', 40, 50],
    ]);
    assert.equal(
      cluster.metrics().map(({ counters }) => counters.corruptSegments),
      [1, 1, 1],
    );
    await assertReplicated(cluster, sent);
  }));

test("readers only wait for the repair of the leader's log, which makes all replicas due for a scrub", () =>
  withTopic({ listen: { port: 0 } }, async (cluster, dataDir) => {
    await using client = await connect({ brokers: cluster.addresses });
    const { leader, epoch, replicas } = partitionOf(cluster);
    const waiting = client.read('t', { partition: 0, offset: RECORDS.length, waitMs: 60_000 });
    for (const id of replicas.filter((each) => each !== leader)) corruptBatch(batchesOn(dataDir, id)[1]);
    for (const [reader, bit] of [[cluster], [client], [client, LENGTH_BIT]] as const) {
      corruptBatch(batchesOn(dataDir, leader)[9], bit);
      await using consumer = reader.consumer({ topics: 't', from: 'earliest' });
      const values: string[] = [];
      for await (const { value } of consumer) if (values.push(`${value}`) === VALUES.length) break;
      assert.equal(values, VALUES);
    }
    await untilReported(cluster, 5);
    assert.equal(await problemsIn(dataDir), []);
    await cluster.producer().send('t', { value: 'next' });
    assert.is(`${(await waiting).records[0].value}`, 'next');
    assert.is(partitionOf(cluster).epoch, epoch);
  }));

test('a sealed and an active file that vanish are restored', () =>
  withTopic({ maintenance: FAST_SCRUB }, async (cluster, dataDir) => {
    for (const id of [1, 2]) {
      const batches = batchesOn(dataDir, id);
      for (const { file } of [batches[3], batches[9]]) rmSync(file);
    }
    await untilReported(cluster, 4);
    assert.equal(
      recoveryOf(cluster),
      [1, 2].flatMap((id) => [
        [id, 'repaired', 30, 60],
        [id, 'repaired', 90, 100],
      ]),
    );
    await cluster.producer().send('t', { value: 'next' });
    await assertReplicated(cluster, RECORDS.length + 1);
    assert.equal(await problemsIn(dataDir), []);
  }));

test('a sole replica loses only a corrupt batch, and nothing of an open file that vanishes', () =>
  withTopic({ maintenance: FAST_SCRUB, brokers: 1 }, async (cluster, dataDir) => {
    const batches = batchesOn(dataDir, 1);
    corruptBatch(batches[1]);
    await untilReported(cluster, 1);
    rmSync(batches[6].file);
    await untilReported(cluster, 2);
    assert.equal(await valuesOf(cluster), VALUES.toSpliced(10, 10));
    assert.equal(recoveryOf(cluster), [
      [1, 'lost', 10, 20],
      [1, 'repaired', 60, 90],
    ]);
    assert.is(cluster.health().durable.ok, false);
    assert.is((await cluster.producer().send('t', { value: 'next' })).offset, RECORDS.length);
  }));

test('records that went to a file that was replaced while it was open are kept', () =>
  withTopic({ brokers: 1 }, async (cluster, dataDir) => {
    const { file } = batchesOn(dataDir, 1)[9];
    copyFileSync(file, `${file}.copy`);
    renameSync(`${file}.copy`, file);
    await cluster.producer().send('t', { value: 'next' });
    await cluster.close();
    assert.equal([batchesOn(dataDir, 1).length, await problemsIn(dataDir)], [11, []]);
  }));

test('a batch that was written over another one is not renumbered', () =>
  withTopic({ maintenance: FAST_SCRUB, brokers: 1 }, async (cluster, dataDir) => {
    const { file } = batchesOn(dataDir, 1)[3];
    const bytes = readFileSync(file);
    writeFileSync(file, bytes.subarray(bytes.length / 3, (2 * bytes.length) / 3), { flag: 'r+' });
    await untilReported(cluster, 1);
    assert.equal(await valuesOf(cluster), VALUES.toSpliced(30, 10));
  }));

test('a backup waits for the repair of a missing segment, and of more corrupt ones than it has attempts', () =>
  withTopic({}, async (cluster, dataDir) => {
    const batches = batchesOn(dataDir, 1);
    rmSync(batches[0].file);
    for (const n of [3, 6, 9]) corruptBatch(batches[n]);
    await cluster.backup(join(dataDir, '../backup'));
    assert.equal(await problemsIn(join(dataDir, '../backup')), []);
  }));

test('a gap is no loss if the other replicas have deleted its records', () =>
  withTopic({}, async (cluster, dataDir) => {
    await cluster.stopBroker(3);
    await cluster.admin.deleteRecords('t', { 0: 60 });
    rmSync(batchesOn(dataDir, 3)[0].file);
    await cluster.startBroker(3);
    assert.equal(recoveryOf(cluster), [[3, 'repaired', 0, 30]]);
    await allInSync(cluster);
  }));

test('a segment whose file has vanished can be deleted', () =>
  withTopic({ brokers: 1 }, async (cluster, dataDir) => {
    rmSync(batchesOn(dataDir, 1)[0].file);
    await cluster.admin.deleteRecords('t', { 0: 60 });
    assert.equal(await valuesOf(cluster), VALUES.slice(60));
  }));

/** Each of these keeps broker 1 from repairing its fifth batch, and returns what ends that. */
const obstacles: Record<string, (cluster: Cluster, dataDir: string) => Promise<() => unknown>> = {
  'a full disk': async (cluster) => {
    await cluster.faults.disk(1, 'full');
    return () => cluster.faults.disk(1, 'healthy');
  },
  'a dangling link to the only copy': async (cluster, dataDir) => {
    const [link, unmounted, target] = ['broker-3', '../unmounted', '../disk'].map((name) =>
      join(dataDir, name),
    );
    await cluster.stopBroker(3);
    renameSync(link, unmounted);
    symlinkSync(target, link, 'junction');
    corruptBatch(batchesOn(dataDir, 2)[4]);
    return () => renameSync(unmounted, target);
  },
};

for (const [what, obstruct] of Object.entries(obstacles))
  test(`${what} postpones a repair, which changes nothing, says so, and resumes`, () =>
    withTopic({}, async (cluster, dataDir) => {
      const clear = await obstruct(cluster, dataDir);
      const { file } = corruptBatch(batchesOn(dataDir, 1)[4]);
      const corrupt = readFileSync(file);
      const read = (offset: number) => cluster.read('t', { partition: 0, offset, broker: 1 });
      const isProblem = async () => (await cluster.problems()).some(({ message }) => message.includes(file));
      await assertRejected(read(40), 'CORRUPT_MESSAGE');
      await untilReported(cluster, 1);
      assert.equal(
        cluster.recovery.map((report) => [report.action, report.file]),
        [['reported', file]],
      );
      assert.equal([cluster.health().durable.ok, await isProblem()], [false, true]);
      assert.ok(readFileSync(file).equals(corrupt));
      assert.not.ok(readdirSync(dirname(file)).some((name) => name.endsWith('.repaired')));
      assert.is((await read(60)).records[0].offset, 60);
      await clear();
      await untilReported(cluster, 2);
      assert.equal(recoveryOf(cluster)[0], [1, 'repaired', 40, 50]);
      assert.equal([`${(await read(40)).records[0].value}`, await isProblem()], [VALUES[40], false]);
    }));

test.run();
