// A cluster that starts again from its disks, and brokers whose files fail them.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Disk } from '../../../src/engine/log/files/disk.ts';
import type { Cluster } from '../../../src/index.ts';
import { numbered, partitionOf, valuesOf } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { diskOf, flip, readFile, removeLog, segmentsOf, withKept } from './files.ts';
import { allInSync, assertReplicated, connect, simulate, sleep, takes, until } from './fixtures.ts';

test('a topic keeps its own configuration, and takes the rest from the cluster', () =>
  simulate(async (simulation) => {
    await withKept(simulation, async (cluster) => {
      await cluster.admin.createTopic('t', { config: { 'max.message.bytes': 300 } });
    });
    const config = { 'min.insync.replicas': 3, 'max.message.bytes': 1_000 };
    await withKept(
      simulation,
      async (cluster) => {
        const producer = cluster.producer();
        const large = producer.send('t', { value: 'x'.repeat(400) });
        await assertRejected(large, 'MESSAGE_TOO_LARGE', /300/);
        await producer.send('t', { value: 'x' });
      },
      { config },
    );
    await withKept(simulation, async ({ coordinator }) => {
      assert.equal(coordinator.image.topic('t')?.config, { 'max.message.bytes': 300 });
    });
  }));

test('deleted records stay deleted after a restart', () =>
  simulate(async (simulation) => {
    await withKept(simulation, async (cluster) => {
      await cluster.admin.createTopic('t', { partitions: 2 });
      const producer = cluster.producer();
      for (let n = 0; n < 50; n++) await producer.send('t', { key: 'k', value: `${n}` });
      const [partition] = [0, 1].filter((id) => partitionOf(cluster, id).hwm > 0);
      const { admin } = cluster;
      await assertRejected(admin.deleteRecords('t', { [partition]: 51 }), 'OFFSET_OUT_OF_RANGE', /50/);
      const wrong = { x: 1 } as unknown as Record<number, number>;
      await assertRejected(admin.deleteRecords('t', wrong), 'INVALID_ARGUMENT', /'x'/);
      await assertRejected(admin.deleteRecords('t', { 7: 1 }), 'UNKNOWN_TOPIC_OR_PARTITION', /partition 7/);
      assert.equal(await admin.deleteRecords('t', { [partition]: 20 }), { [partition]: 20 });
      assert.equal(await admin.deleteRecords('t', { [partition]: 10 }), { [partition]: 20 });
      await assertRejected(
        cluster.read('t', { partition, offset: 19 }),
        'OFFSET_OUT_OF_RANGE',
        /from 20 up to 50/,
      );
      assert.is((await valuesOf(cluster, partition))[0], '20');
    });
    await withKept(simulation, async (cluster) => {
      const [partition] = [0, 1].filter((id) => partitionOf(cluster, id).hwm > 0);
      assert.is(partitionOf(cluster, partition).logStart, 20);
      assert.is((await valuesOf(cluster, partition))[0], '20');
      assert.equal(await cluster.admin.deleteRecords('t', { [partition]: -1 }), { [partition]: 50 });
      assert.is((await cluster.producer().send('t', { key: 'k', value: 'v' })).offset, 50);
    });
  }));

test('a replica whose directory is gone copies all records from the others', () =>
  simulate(async (simulation) => {
    let leader = 0;
    await withKept(simulation, async (cluster) => {
      await cluster.admin.createTopic('t');
      await cluster.producer().sendBatch('t', numbered(500, 100));
      leader = partitionOf(cluster).leader;
    });
    removeLog(diskOf(simulation, leader));
    await withKept(simulation, async (cluster) => {
      assert.is(partitionOf(cluster).hwm, 500);
      await until('the replica has all records', () => partitionOf(cluster).leo[leader] === 500);
      await until('it is in sync', () => partitionOf(cluster).isr.length === 3);
      assert.equal(partitionOf(cluster).isr, partitionOf(cluster).replicas);
      await assertReplicated(cluster, 500);
    });
  }));

test('a broker whose disk failed returns to the running cluster after a restart', () =>
  simulate(async (simulation) => {
    await withKept(simulation, async (cluster) => {
      await cluster.admin.createTopic('t', { config: { 'segment.bytes': 16_384 } });
      const { leader } = partitionOf(cluster);
      removeLog(diskOf(simulation, leader));
      const large = numbered(40, 1_000);
      // Creating the next segment fails.
      await cluster.producer().sendBatch('t', large);
      await until('another broker leads', () => ![-1, leader].includes(partitionOf(cluster).leader));
      assert.is(cluster.status().brokers[leader - 1].state, 'offline');
      await cluster.producer().sendBatch('t', large);
      await cluster.faults.restart(leader);
      await until('the broker is in sync again', () => partitionOf(cluster).isr.length === 3);
      assert.is(cluster.status().brokers[leader - 1].state, 'running');
      await cluster.producer().sendBatch('t', large);
      const { hwm, leo } = partitionOf(cluster);
      assert.ok(hwm === 120 && leo[leader] >= hwm, `${hwm}, ${leo[leader]}`);
      await assertReplicated(cluster, hwm);
    });
  }));

test('when the disk of the only replica fails, sends name its broker, in every thread', () =>
  simulate(async (simulation) => {
    await withKept(simulation, async (cluster) => {
      await cluster.admin.createTopic('t', { replicationFactor: 1, config: { 'segment.bytes': 16_384 } });
      const client = await connect(cluster.handle);
      await client.producer().send('t', { value: 'v' });
      const { leader } = partitionOf(cluster);
      removeLog(diskOf(simulation, leader));
      const records = Array.from({ length: 40 }, () => ({ value: 'x'.repeat(1_000) }));
      const sent = [cluster, client].map((each) =>
        each.producer({ deliveryTimeoutMs: 2_000 }).sendBatch('t', records),
      );
      const alone = new RegExp(`broker ${leader} `, 'i');
      await Promise.all(sent.map((places) => assertRejected(places, 'KAFKA_STORAGE_ERROR', alone)));
      const read = client.read('t', { partition: 0, offset: 0, broker: leader });
      await assertRejected(read, 'KAFKA_STORAGE_ERROR');
      await client.close();
    });
  }));

test('a partition whose only replica is corrupt loses one batch, and stays writable', () =>
  simulate(async (simulation) => {
    await withKept(simulation, async (cluster) => {
      await cluster.admin.createTopic('t', { replicationFactor: 1 });
      for (let n = 0; n < 20; n++) await cluster.producer().send('t', { value: 'x'.repeat(1_000) });
    });
    const disk = (): Disk => diskOf(simulation, 1);
    const [file] = segmentsOf(disk());
    flip(disk(), file, 5_000);
    disk().remove('closed-logs-checkpoint');
    await withKept(simulation, async (cluster) => {
      assert.equal(
        cluster.recovery.map(({ action, fromOffset, toOffset }) => [action, fromOffset, toOffset]),
        [['lost', 4, 5]],
      );
      assert.is((await cluster.read('t', { partition: 0, offset: 0 })).records.length, 19);
      assert.is((await cluster.producer().send('t', { value: 'v' })).offset, 20);
    });
    await withKept(simulation, async (cluster) =>
      assert.equal([cluster.recovery, cluster.health().durable.ok], [[], false]),
    );
  }));

test('an offset without a leader epoch is lowered if a power failure has taken its records, and only then', () =>
  simulate(async (simulation) => {
    const synced = new Map<number, Buffer>();
    const offsetOf = async (cluster: Cluster, group: string): Promise<number> =>
      (await cluster.admin.describeGroup(group)).partitions[0].offset;
    const read = (id: number): Buffer =>
      readFile(diskOf(simulation, id), segmentsOf(diskOf(simulation, id))[0]);
    await withKept(simulation, async (cluster) => {
      await cluster.producer().sendBatch('t', numbered(3));
      for (const id of partitionOf(cluster).replicas) synced.set(id, read(id));
      await cluster.producer().sendBatch('t', numbered(3));
      for (const to of [2, 6]) await cluster.admin.resetOffsets(`at ${to}`, { topics: 't', to });
      await cluster.faults.restart(partitionOf(cluster).leader);
      await allInSync(cluster);
      assert.is(await offsetOf(cluster, 'at 6'), 6);
    });
    for (const [id, { length }] of synced) {
      const disk = diskOf(simulation, id);
      disk.open(segmentsOf(disk)[0]).truncate(length);
      for (const name of disk.list('')) if (/checkpoint$/.test(name)) disk.remove(name);
    }
    await withKept(simulation, (cluster) =>
      cluster
        .producer()
        .sendBatch('t', numbered(5, 0, 100))
        .then(() => undefined),
    );
    await withKept(simulation, async (cluster) => {
      assert.equal([await offsetOf(cluster, 'at 2'), await offsetOf(cluster, 'at 6')], [2, 3]);
    });
  }));

test('an offset without a leader epoch is lowered although its partition has no leader when it is fetched', () =>
  simulate(async (simulation) => {
    let syncedBytes = 0;
    await withKept(simulation, async (cluster) => {
      await cluster.admin.createTopic('t', { assignments: [[3]] });
      await cluster.producer().sendBatch('t', numbered(3));
      syncedBytes = readFile(diskOf(simulation, 3), segmentsOf(diskOf(simulation, 3))[0]).length;
      await cluster.producer().sendBatch('t', numbered(3));
      await cluster.admin.resetOffsets('g', { topics: 't', to: 6 });
    });
    const disk = diskOf(simulation, 3);
    disk.open(segmentsOf(disk)[0]).truncate(syncedBytes);
    for (const name of disk.list('')) if (/checkpoint$/.test(name)) disk.remove(name);
    await withKept(simulation, async (cluster) => {
      await cluster.stopBroker(3);
      // The group does not wait for a partition that stays offline.
      await takes(0, 7_000, cluster.admin.describeGroup('g'));
      const described = cluster.admin.describeGroup('g');
      await sleep(1_000);
      await cluster.startBroker(3);
      assert.is((await described).partitions[0].offset, 3);
    });
  }));

test('a start completes a creation that a power failure has interrupted after a leader change', () =>
  simulate(async (simulation) => {
    const first = await simulation.start({ brokers: 3, restartBrokers: false });
    for (const id of [1, 2, 3]) simulation.threadOf(id).strand.stall(1_500);
    const creation = first.admin.createTopic('t', { partitions: 3 });
    await sleep(600);
    simulation.threadOf(1).die('it has crashed');
    await sleep(200);
    const disks = simulation.host.storage.crashed();
    await creation;
    await first.close();
    simulation.host.storage.restore(disks);
    await withKept(simulation, async (cluster) => {
      for (const partition of [0, 1, 2]) assert.is(partitionOf(cluster, partition).error, undefined);
      await cluster.producer().send('t', { partition: 0, value: 'v' });
    });
    for (const id of [1, 2, 3]) removeLog(diskOf(simulation, id));
    await withKept(simulation, async (cluster) =>
      assert.ok(cluster.recovery.some(({ action }) => action === 'lost')),
    );
  }));

test.run();
