// Readers meet flipped bits in the files of a running cluster.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CHECKPOINT_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import type { Disk } from '../../../src/engine/log/files/disk.ts';
import type { Cluster, ClusterOptions } from '../../../src/index.ts';
import { numbered, partitionOf } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { diskOf, flip, logDirectoryOf, readFile, segmentsOf } from './files.ts';
import { simulate, sleep, until } from './fixtures.ts';

const RECORDS = 600;

/** Writes several segments. */
async function fill(cluster: Cluster, from = 0): Promise<void> {
  const producer = cluster.producer();
  for (let n = 0; n < RECORDS; n += 50) await producer.sendBatch('t', numbered(50, 150, from + n));
  await producer.close();
}

/** Flips a bit in the value of a record in the middle of the first segment. Only the checksum of its batch shows it. */
function flipValue(disk: Disk): void {
  const [path] = segmentsOf(disk);
  const bytes = readFile(disk, path);
  flip(disk, path, bytes.indexOf('....', bytes.length / 2) + 2);
}

function withBrokers(
  options: ClusterOptions,
  run: (cluster: Cluster, disk: (broker: number) => Disk) => Promise<void>,
): Promise<void> {
  return simulate(async (simulation) =>
    run(await simulation.start({ brokers: 3, ...options }), (broker) => diskOf(simulation, broker)),
  );
}

test('corruption in a log that begins in the middle of a batch is repaired', () =>
  withBrokers({}, async (cluster, disk) => {
    await cluster.producer().sendBatch('t', numbered(50, 150));
    await cluster.admin.deleteRecords('t', { 0: 27 });
    const { leader } = partitionOf(cluster);
    flipValue(disk(leader));
    assert.is((await cluster.read('t', { partition: 0, offset: 27 })).records.length, 23);
    await until('the corruption is repaired', () => cluster.recovery.length > 0);
    assert.equal([partitionOf(cluster).leader, partitionOf(cluster).isr.length], [leader, 3]);
    await until('no problem is left', async () => (await cluster.problems()).length === 0, 1_000);
  }));

test('concurrent reads of a corrupt batch all get it from another replica', () =>
  withBrokers({}, async (cluster, disk) => {
    await cluster.producer().sendBatch('t', numbered(50, 150));
    flipValue(disk(partitionOf(cluster).leader));
    const reads = await Promise.all([0, 1].map((offset) => cluster.read('t', { partition: 0, offset })));
    assert.equal(
      reads.map(({ records }) => records.length),
      [50, 49],
    );
  }));

test('a loss of an only replica is a problem until its last .lost file is deleted', () =>
  withBrokers({ brokers: 1 }, async (cluster, disk) => {
    await cluster.admin.createTopic('t', { config: { 'segment.bytes': 16_384 } });
    await fill(cluster);
    const paths = segmentsOf(disk(1));
    const offsets = paths.map((path) => Number(/(\d+)\.log$/.exec(path)?.[1]));
    const state = async (): Promise<unknown[]> => {
      const { live, ready, durable } = cluster.health();
      return [live.ok, ready.ok, durable.ok, (await cluster.problems()).length];
    };
    for (const n of [0, 2]) {
      flip(disk(1), paths[n], readFile(disk(1), paths[n]).indexOf('....'));
      const { records } = await cluster.read('t', { partition: 0, offset: offsets[n] });
      await sleep(100);
      assert.is(records[0].offset, cluster.recovery.at(-1)?.toOffset);
      assert.equal(await state(), [true, true, false, 1]);
    }
    await cluster.admin.deleteTopic('t');
    assert.is(disk(1).list('corrupt').length, 2);
    for (const name of disk(1).list('corrupt')) {
      assert.equal(await state(), [true, true, false, 1]);
      disk(1).remove(`corrupt/${name}`);
      await sleep(2 * CHECKPOINT_INTERVAL_MS);
    }
    assert.equal(await state(), [true, true, true, 0]);
  }));

test('a postponed repair is no problem any more once its topic is deleted', () =>
  withBrokers({ brokers: 1 }, async (cluster, disk) => {
    await cluster.producer().sendBatch('t', numbered(50, 150));
    await sleep(3 * CHECKPOINT_INTERVAL_MS);
    await cluster.faults.disk(1, 'full');
    flipValue(disk(1));
    await assertRejected(cluster.read('t', { partition: 0, offset: 0 }), 'CORRUPT_MESSAGE');
    assert.is(cluster.health().durable.ok, false);
    await cluster.faults.disk(1, 'healthy');
    await cluster.admin.deleteTopic('t');
    await sleep(2 * CHECKPOINT_INTERVAL_MS);
    assert.equal(await cluster.problems(), []);
  }));

test('a job in a corrupt segment is processed, and does not fail', () =>
  withBrokers({}, async (cluster, disk) => {
    const queue = cluster.queue<string>('t', { attempts: 1 });
    const jobs = Array.from({ length: 50 }, (_, n) => ({ value: `${n} ${'.'.repeat(100)}` }));
    await queue.sendBatch(jobs);
    flipValue(disk(partitionOf(cluster).leader));
    const done = new Set<string>();
    const worker = queue.process(({ value }) => void done.add(value));
    await until('all jobs are done', () => done.size === jobs.length);
    await worker.close();
    assert.equal(done, new Set(jobs.map(({ value }) => value)));
    assert.is((await queue.stats()).failed, 0);
  }));

test('an only replica repairs a flipped length from its own bytes', () =>
  withBrokers({ brokers: 1 }, async (cluster, disk) => {
    await cluster.admin.createTopic('t', { config: { 'segment.bytes': 16_384 } });
    await fill(cluster);
    const paths = segmentsOf(disk(1));
    const offset = Number(/(\d+)\.log$/.exec(paths[2])?.[1]);
    // This bit is in the length of the first batch, so the batches after it cannot be found.
    flip(disk(1), paths[2], 9);
    assert.is((await cluster.read('t', { partition: 0, offset })).records[0].offset, offset);
    await until('the corruption is reported', () => cluster.recovery.length > 0);
    assert.is(cluster.recovery.length, 1);
    assert.is(cluster.recovery[0].action, 'repaired');
    assert.is(cluster.metrics()[0].counters.corruptSegments, 1);
    assert.ok((await cluster.read('t', { partition: 0, offset: 0 })).records.length > 0);
    await fill(cluster, RECORDS);
    assert.is(cluster.status().brokers[0].state, 'running');
  }));

test('an earlier snapshot does not reopen a transaction whose marker compaction has dropped', () =>
  simulate(async (simulation) => {
    const cluster = await simulation.start({ brokers: 1 });
    const compacted = {
      'cleanup.policy': 'compact',
      'min.cleanable.dirty.ratio': 0,
      'delete.retention.ms': 1,
    } as const;
    await cluster.admin.createTopic('t', { config: { ...compacted, 'segment.bytes': 16_384 } });
    const fillSegment = (key: string) => cluster.producer().send('t', { key, value: '.'.repeat(10_000) });
    await cluster.producer({ transactionalId: 'id' }).transaction(async (transaction) => {
      await transaction.send('t', { key: 'a', value: 'superseded' });
      for (const key of 'ab') await fillSegment(key);
    });
    for (const key of 'cde') {
      await fillSegment(key);
      await sleep(30_000);
    }
    await cluster.close();
    const disk = diskOf(simulation, 1);
    const directory = logDirectoryOf(disk);
    for (const name of disk.list(directory))
      if (name.endsWith('.snapshot') && Number.parseInt(name, 10) > 2) disk.remove(`${directory}/${name}`);
    const restarted = await simulation.start({ brokers: 1 });
    assert.is((await restarted.read('t', { partition: 0, offset: 0 })).hwm, 7);
  }));

test.run();
