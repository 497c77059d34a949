// Files that disappear between a clean shutdown and the next start. The next start must detect it.
import { once } from 'node:events';
import { basename } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CHECKPOINT_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import type { Disk } from '../../../src/engine/log/files/disk.ts';
import { partitionDirectoriesIn } from '../../../src/engine/log/files/file-names.ts';
import type { Cluster } from '../../../src/index.ts';
import { numbered, partitionOf } from '../../cluster/helpers.ts';
import { diskOf, logDirectoryOf, removeLog, segmentsOf, withKept } from './files.ts';
import { allInSync, assertReplicated, type Simulation, simulate, sleep, until } from './fixtures.ts';

const RECORDS = 50;
const BROKERS = [1, 2, 3];

/** Ways to lose partition t-0 from the disk of a broker. */
const losses: Record<string, (disk: Disk) => void> = {
  "all of a partition's segments": (disk) => {
    for (const name of disk.list(logDirectoryOf(disk)))
      if (name.startsWith('0000')) disk.remove(`${logDirectoryOf(disk)}/${name}`);
  },
  'the content of a segment': (disk) => {
    const file = disk.open(segmentsOf(disk)[0]);
    file.truncate(0);
    file.close();
  },
  'the directory of a partition': removeLog,
  'everything but the metadata': (disk) => {
    for (const name of disk.list(''))
      if (!name.startsWith('__cluster_metadata')) disk.remove(name.replace(/\/$/, ''));
  },
};

const straysOn = (simulation: Simulation, broker: number): string[] =>
  diskOf(simulation, broker)
    .list('')
    .filter((name) => name.endsWith('-stray/'));

async function filled(simulation: Simulation): Promise<void> {
  await withKept(simulation, async (cluster) => {
    await cluster.admin.createTopic('t');
    await cluster.admin.createTopic('empty');
    await cluster.producer().sendBatch('t', numbered(RECORDS));
    await assertReplicated(cluster, RECORDS);
  });
}

for (const [what, lose] of Object.entries(losses)) {
  test(`a replica that has lost ${what} copies the records from the others`, () =>
    simulate(async (simulation) => {
      await filled(simulation);
      lose(diskOf(simulation, 1));
      await withKept(simulation, async (cluster) => {
        assert.is((await cluster.read('t', { partition: 0, offset: 0 })).records.length, RECORDS);
        await allInSync(cluster);
        await allInSync(cluster, 'empty');
        await assertReplicated(cluster, RECORDS);
      });
      await withKept(simulation, async (cluster) => {
        assert.equal(cluster.recovery, []);
        await assertReplicated(cluster, RECORDS);
      });
    }));
}

for (const moves of [false, true])
  test(`a replica that has copied its lost records can lead after ${moves ? 'a reassignment to it alone' : 'the death of the leader'}`, () =>
    simulate(async (simulation) => {
      await withKept(simulation, async (cluster) => {
        await cluster.admin.createTopic('t', { replicationFactor: 2 });
        await cluster.producer().sendBatch('t', numbered(RECORDS));
      });
      let lost = 0;
      await withKept(simulation, async (cluster) => {
        lost = partitionOf(cluster).replicas[0];
      });
      removeLog(diskOf(simulation, lost));
      diskOf(simulation, lost).remove('logs-checkpoint');
      await withKept(simulation, async (cluster) => {
        assert.is.not(partitionOf(cluster).leader, lost);
        await allInSync(cluster);
        if (moves) await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [lost] }]);
        else await cluster.faults.kill(partitionOf(cluster).leader);
        await until('the replica leads', () => partitionOf(cluster).leader === lost);
        if (moves) assert.equal(partitionOf(cluster).replicas, [lost]);
        assert.is((await cluster.read('t', { partition: 0, offset: 0 })).records.length, RECORDS);
      });
    }));

for (const [what, lose] of Object.entries(losses)) {
  test(`a partition whose replicas have all lost ${what} uses no offset again, and says so`, () =>
    simulate(async (simulation) => {
      await filled(simulation);
      for (const id of BROKERS) lose(diskOf(simulation, id));
      for (let start = 0; start < 2; start++) {
        await withKept(simulation, async (cluster) => {
          // New disks know no end, so only an unclean election may go on.
          if (what === 'everything but the metadata') return assert.is(partitionOf(cluster).leader, -1);
          assert.not.ok(cluster.health().durable.ok);
          await allInSync(cluster);
          assert.is((await cluster.producer().send('t', { value: 'v' })).offset, RECORDS + start);
        });
      }
    }));
}

for (const policy of ['delete', 'compact,delete'] as const)
  test(`a replica copies its lost first batch although the log starts within it, with policy ${policy}`, () =>
    simulate(async (simulation) => {
      await withKept(simulation, async (cluster) => {
        await cluster.admin.createTopic('t', { config: { 'cleanup.policy': policy } });
        for (const keys of ['abc', 'def'])
          await cluster.producer().sendBatch(
            't',
            [...keys].map((key) => ({ key, value: key })),
          );
        await cluster.admin.deleteRecords('t', { 0: 1 });
      });
      losses['the content of a segment'](diskOf(simulation, 2));
      await withKept(simulation, async (cluster) => {
        await allInSync(cluster);
        assert.is((await cluster.read('t', { partition: 0, offset: 1, broker: 2 })).records.length, 5);
      });
    }));

for (const deletes of ['its records', 'its topic'])
  test(`a cut of valid batches causes a warning without a logger, and is kept until a deletion of ${deletes}`, () =>
    simulate(async (simulation) => {
      const { storage } = simulation.host;
      const first = await simulation.start({ durability: 'fsync' });
      const producer = first.producer();
      for (const record of numbered(3, 600)) await producer.send('t', record);
      const crashed = storage.crashed();
      await first.close();
      storage.restore(crashed);
      diskOf(simulation, 1)
        .open(segmentsOf(diskOf(simulation, 1))[0])
        .write(0, [Buffer.alloc(512)]);

      const warned = once(process, 'warning');
      const cluster = await simulation.start({});
      const [{ action, fromOffset, savedTo = 'nowhere' }] = cluster.recovery;
      assert.equal([action, fromOffset], ['cut', 0]);
      assert.match((await warned)[0].message, savedTo);
      assert.is((await cluster.producer().send('t', { value: 'v' })).offset, 3);
      await sleep(2 * CHECKPOINT_INTERVAL_MS);
      assert.equal(diskOf(simulation, 1).list('corrupt'), [basename(savedTo)]);
      if (deletes === 'its topic') await cluster.admin.deleteTopic('t');
      else await cluster.admin.deleteRecords('t', { 0: 3 });
      await until('the cut is gone', () => diskOf(simulation, 1).list('corrupt').length === 0);
    }));

for (const id of BROKERS)
  test(`no offset is used again if all directories are lost, and the checkpoint of broker ${id}`, () =>
    simulate(async (simulation) => {
      await filled(simulation);
      for (const each of BROKERS) removeLog(diskOf(simulation, each));
      diskOf(simulation, id).remove('logs-checkpoint');
      await withKept(simulation, async (cluster) => {
        assert.not.ok(cluster.health().durable.ok);
        assert.is((await cluster.producer().send('t', { value: 'v' })).offset, RECORDS);
      });
    }));

test('a replica that waits for a leader to copy its lost log gets the configuration that was set meanwhile', () =>
  simulate(async (simulation) => {
    const cluster = await simulation.start({ brokers: 3, controllers: 1 });
    await cluster.admin.createTopic('t', { assignments: [[2, 3]], config: { 'min.insync.replicas': 1 } });
    await cluster.producer().send('t', { value: 'v' });
    await cluster.stopBroker(3);
    await cluster.stopBroker(2);
    removeLog(diskOf(simulation, 3));
    await cluster.startBroker(3);
    await cluster.admin.alterTopicConfig('t', { set: { 'max.message.bytes': 1_000 } });
    await cluster.startBroker(2);
    await allInSync(cluster);
    assert.is(simulation.threadOf(3).broker?.replicaOf('t', 0)?.config['max.message.bytes'], 1_000);
  }));

test('a lost log gets a configuration that was set while the broker was creating another lost log', () =>
  simulate(async (simulation) => {
    const cluster = await simulation.start({ brokers: 4, controllers: 1 });
    const assignments = [2, 4].map((leader) => [leader, 3]);
    await cluster.admin.createTopic('t', { assignments, config: { 'min.insync.replicas': 1 } });
    for (const broker of [3, 2, 4]) await cluster.stopBroker(broker);
    const disk = diskOf(simulation, 3);
    for (const directory of partitionDirectoriesIn(disk.list(''))) disk.remove(directory);
    await cluster.startBroker(3);
    simulation.host.storage.slowDown(3, 1_000);
    await cluster.startBroker(2);
    const altered = cluster.admin.alterTopicConfig('t', { set: { 'max.message.bytes': 1_000 } });
    await sleep(50);
    await cluster.startBroker(4);
    await altered;
    simulation.host.storage.heal(3);
    await allInSync(cluster);
    assert.is(simulation.threadOf(3).broker?.replicaOf('t', 1)?.config['max.message.bytes'], 1_000);
  }));

for (const returns of [1, 2])
  test(`a partition keeps its records if it leaves a broker and returns ${returns === 1 ? 'once' : 'twice'} while that broker creates lost logs`, () =>
    simulate(async (simulation) => {
      const partition = 10;
      const cluster = await simulation.start({ brokers: 3, controllers: 1 });
      const assignments = Array.from({ length: 30 }, () => [2, 3]);
      await cluster.admin.createTopic('t', { assignments, config: { 'min.insync.replicas': 1 } });
      await cluster.producer().send('t', { value: 'v', partition });
      for (const broker of [3, 2]) await cluster.stopBroker(broker);
      const disk = diskOf(simulation, 3);
      for (const directory of partitionDirectoriesIn(disk.list(''))) disk.remove(directory);
      await cluster.startBroker(3);
      simulation.host.storage.slowDown(3, 1_000);
      await cluster.startBroker(2);
      for (let n = 0; n < returns; n++) {
        await cluster.admin.reassign([{ topic: 't', partition, replicas: [2] }]);
        await sleep(800);
        await cluster.admin.reassign([{ topic: 't', partition, replicas: [3] }]);
      }
      await sleep(60_000);
      simulation.host.storage.heal(3);
      await allInSync(cluster);
      assert.equal(await cluster.admin.listReassignments(), []);
      assert.is(simulation.threadOf(3).broker?.replicaOf('t', partition)?.log.leo, 1);
      assert.is((await cluster.read('t', { partition, offset: 0 })).records.length, 1);
      assert.equal(straysOn(simulation, 3), []);
    }));

/** Starts four brokers, of which broker 3 has lost the logs of topic 'lost'. Their leader, broker 2, is stopped. */
async function startWithLostLogs(simulation: Simulation, prepare?: (cluster: Cluster) => Promise<void>) {
  const config = { 'min.insync.replicas': 1 };
  const cluster = await simulation.start({ brokers: 4, controllers: 1, config });
  await cluster.admin.createTopic('lost', { assignments: Array.from({ length: 60 }, () => [2, 3]) });
  await prepare?.(cluster);
  for (const broker of [3, 2]) await cluster.stopBroker(broker);
  const disk = diskOf(simulation, 3);
  for (const name of partitionDirectoriesIn(disk.list(''))) if (name.startsWith('lost-')) disk.remove(name);
  return cluster;
}

const brokerIs = (cluster: Cluster, id: number, state: string): Promise<void> =>
  until(`broker ${id} is ${state}`, () => cluster.status().brokers[id - 1].state === state);

test('a replica that was moved away while its broker was fenced does not join the ISR in place of its successor', () =>
  simulate(async (simulation) => {
    const cluster = await startWithLostLogs(simulation, async ({ admin }) => {
      await admin.createTopic('t', { assignments: [[4, 3]] });
    });
    await cluster.producer().send('t', { value: 'v' });
    // Pause the leader, so that broker 3 is still catching up when it is fenced.
    await cluster.faults.pause(4);
    await cluster.startBroker(3);
    simulation.host.storage.slowDown(3, 1_000);
    await cluster.startBroker(2);
    await cluster.faults.pause(3);
    await cluster.faults.resume(4);
    await brokerIs(cluster, 3, 'fenced');
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [4] }]);
    await sleep(800);
    await cluster.faults.resume(3);
    await brokerIs(cluster, 3, 'running');
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [3] }]);
    await until('broker 3 is in sync', () => partitionOf(cluster).isr.includes(3), 120_000);
    assert.is(simulation.threadOf(3).broker?.replicaOf('t', 0)?.log.isSynced, true);
    simulation.host.storage.heal(3);
    await sleep(10_000);
    assert.equal(partitionOf(cluster).replicas, [3]);
    assert.is(simulation.threadOf(3).broker?.replicaOf('t', 0)?.log.leo, 1);
  }));

test('a new log is created once if its partition leaves and returns while the creation is waiting', () =>
  simulate(async (simulation) => {
    const cluster = await startWithLostLogs(simulation);
    await cluster.startBroker(3);
    simulation.host.storage.slowDown(3, 1_000);
    await cluster.startBroker(2);
    await cluster.faults.pause(3);
    await brokerIs(cluster, 3, 'fenced');
    await cluster.admin.createTopic('t', { assignments: [[4, 3]] });
    await cluster.faults.resume(3);
    await brokerIs(cluster, 3, 'running');
    await cluster.producer().send('t', { value: 'v' });
    for (const broker of [4, 3])
      await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [broker] }]);
    simulation.host.storage.heal(3);
    await sleep(10_000);
    assert.equal(partitionOf(cluster).replicas, [3]);
    assert.is(simulation.threadOf(3).broker?.replicaOf('t', 0)?.log.leo, 1);
    assert.equal(straysOn(simulation, 3), []);
  }));

test('a partition without records is not taken for a loss', () =>
  simulate(async (simulation) => {
    await withKept(simulation, async (cluster) => {
      await cluster.admin.createTopic('t');
    });
    for (let start = 0; start < 2; start++) {
      await withKept(simulation, async (cluster) => {
        assert.is.not(partitionOf(cluster).leader, -1);
        assert.equal(partitionOf(cluster).isr.length, 3);
      });
    }
  }));

test('a leader that loses its first segment and its start file in a crash makes no replica delete records', () =>
  simulate(async (simulation) => {
    const { storage } = simulation.host;
    const first = await simulation.start({ brokers: 3, durability: 'fsync' });
    await first.admin.createTopic('t', { config: { 'segment.bytes': 16_384 } });
    const producer = first.producer();
    for (const record of numbered(RECORDS, 1_000)) await producer.send('t', record);
    await sleep(2 * CHECKPOINT_INTERVAL_MS);
    const [{ leader }, crashed] = [partitionOf(first), storage.crashed()];
    await first.close();
    storage.restore(crashed);
    const disk = diskOf(simulation, leader);
    for (const path of [segmentsOf(disk)[0], `${logDirectoryOf(disk)}/start-0`]) disk.remove(path);
    await withKept(simulation, async (cluster) => {
      await sleep(2 * CHECKPOINT_INTERVAL_MS);
      for (const broker of BROKERS)
        assert.is((await cluster.read('t', { partition: 0, offset: 0, broker })).records[0].offset, 0);
      await assertReplicated(cluster, RECORDS);
    });
  }));

test.run();
