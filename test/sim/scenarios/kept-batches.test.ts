// Promises 7 and 8 of the data directory: neither committed batches nor unreadable bytes are discarded.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CHECKPOINT_INTERVAL_MS, READ_RETRY_MS } from '../../../src/engine/common/limits.ts';
import { QUORUM_DIRECTORY } from '../../../src/engine/log/quorum-store.ts';
import type { Cluster } from '../../../src/index.ts';
import { numbered, partitionOf, recordsOf } from '../../cluster/helpers.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import { numbers, SILENT } from '../../queue/api-fixtures.ts';
import { checkpointedEnd, copiesOn, lostFilesOn, offsetsIn, savedCopiesOn } from '../corruption/copies.ts';
import { segmentsOf } from './files.ts';
import { allInSync, assertReplicated, type Simulation, simulate, sleep, takes, until } from './fixtures.ts';

const SEGMENTS = /^t-0\..*\.log$/;
const config = { 'segment.bytes': 16_384 };

const start = (simulation: Simulation, brokers = 3): Promise<Cluster> =>
  simulation.start({ brokers, logger: SILENT, restartBrokers: false });
const diskOf = ({ host }: Simulation, broker: number): FaultyDisk =>
  host.storage.disks.get(broker) as FaultyDisk;
const lossesOf = ({ recovery }: Cluster) => recovery.filter(({ action }) => action === 'lost');

/** Sends batches of 50 records, two of which fill a segment. */
async function send(cluster: Cluster, from: number, to: number): Promise<void> {
  const producer = cluster.producer();
  for (let n = from; n < to; n += 50) await producer.sendBatch('t', numbered(50, 150, n));
  await producer.close();
}

/** Starts the cluster again, so that it has to scan its logs. */
async function restart(simulation: Simulation, cluster: Cluster): Promise<Cluster> {
  const brokers = cluster.status().brokers.map(({ id }) => id);
  await cluster.close();
  for (const broker of brokers) diskOf(simulation, broker).remove('closed-logs-checkpoint');
  return start(simulation, brokers.length);
}

/** The offsets of the intact batches in a broker's `.lost` files. */
function savedOn(disk: FaultyDisk): number[] {
  return [...new Set(savedCopiesOn(disk, 0, 't').flatMap(offsetsIn))].sort((one, other) => one - other);
}

/** Leaves broker 1 alone in the ISR with 1,000 records, and returns a copy of its directory with 150. */
async function leaveOneInSync(simulation: Simulation, cluster: Cluster): Promise<FaultyDisk> {
  await cluster.admin.createTopic('t', { config });
  await send(cluster, 0, 150);
  const older = diskOf(simulation, 1).clone();
  await send(cluster, 150, 1_000);
  await cluster.stopBroker(3);
  await cluster.admin.deleteRecords('t', { 0: 20 });
  await cluster.stopBroker(2);
  return older;
}

test('a start elects a replica outside the ISR if the in-sync one has an older directory', () =>
  simulate(async (simulation) => {
    let cluster = await start(simulation);
    const older = await leaveOneInSync(simulation, cluster);
    await cluster.close();
    simulation.host.storage.restore(new Map([[1, older]]));
    cluster = await start(simulation);
    await allInSync(cluster);
    assert.equal(
      [partitionOf(cluster).logStart, (await recordsOf(cluster)).length, lossesOf(cluster)],
      [20, 980, []],
    );
  }));

test('a leader from outside the ISR takes the highest log start', () =>
  simulate(async (simulation) => {
    let cluster = await start(simulation);
    const older = await leaveOneInSync(simulation, cluster);
    await cluster.close();
    // Broker 3 has missed the deletion, and is now the only one whose checkpoint is ahead.
    diskOf(simulation, 2).remove('logs-checkpoint');
    simulation.host.storage.restore(new Map([[1, older]]));
    cluster = await start(simulation);
    assert.equal([partitionOf(cluster).leader, partitionOf(cluster).logStart], [3, 20]);
  }));

test('replicas that return after a shorter log has led keep what they drop, and move whole segments', () =>
  simulate(async (simulation) => {
    const cluster = await start(simulation);
    const older = await leaveOneInSync(simulation, cluster);
    await cluster.faults.kill(1);
    simulation.host.storage.restore(new Map([[1, older]]));
    const last = diskOf(simulation, 3)
      .inodes()
      .get(segmentsOf(diskOf(simulation, 3)).at(-1) as string);
    for (const broker of [1, 2, 3]) await cluster.startBroker(broker);
    await allInSync(cluster);
    assert.is(partitionOf(cluster).hwm, 150);
    await until('health shows the loss', () => !cluster.health().durable.ok, CHECKPOINT_INTERVAL_MS);
    for (const broker of [2, 3]) {
      assert.equal(savedOn(diskOf(simulation, broker)), offsetsIn({ from: 150, to: 1_000 }));
      assert.equal(
        lossesOf(cluster)
          .filter((loss) => loss.broker === broker)
          .flatMap(({ fromOffset: from, toOffset: to }) => offsetsIn({ from, to })).length,
        850,
      );
    }
    assert.ok(
      lostFilesOn(diskOf(simulation, 3), 't').some(
        ({ path }) => diskOf(simulation, 3).inodes().get(path) === last,
      ),
    );
  }));

test('a truncation that has to wait for a repair saves its batches only once', () =>
  simulate(async (simulation) => {
    const cluster = await start(simulation);
    const older = await leaveOneInSync(simulation, cluster);
    await cluster.faults.kill(1);
    const { storage } = simulation.host;
    storage.restore(new Map([[1, older]]));
    const disk = diskOf(simulation, 3);
    storage.onStep = () => {
      if (!disk.files().some((path) => path.endsWith('.150-199.lost'))) return;
      storage.onStep = undefined;
      disk.unreadablePaths = /^t-0.*0100\.log$/;
    };
    for (const broker of [1, 2, 3]) await cluster.startBroker(broker);
    await sleep(3_000);
    disk.unreadablePaths = undefined;
    await allInSync(cluster);
    assert.is(savedCopiesOn(disk, 0, 't').flatMap(offsetsIn).length, 850);
  }));

test('an unclean election keeps the committed batches that it drops, whenever the power fails', () =>
  simulate(async (simulation) => {
    const cluster = await start(simulation);
    const unclean = { ...config, 'min.insync.replicas': 1, 'unclean.leader.election.enable': true };
    await cluster.admin.createTopic('t', { config: unclean, replicationFactor: 2 });
    const [first, second] = partitionOf(cluster).replicas;
    await send(cluster, 0, 50);
    await cluster.stopBroker(second);
    await send(cluster, 50, 300);
    await cluster.stopBroker(first);
    await cluster.startBroker(second);
    await until('the shorter log leads', () => partitionOf(cluster).leader === second);
    const { storage } = simulation.host;
    const crashed: FaultyDisk[] = [];
    storage.onStep = () => crashed.push(...[1, 2, 3].map(() => diskOf(simulation, first).crash()));
    await cluster.startBroker(first);
    await allInSync(cluster);
    storage.onStep = undefined;
    assert.equal(savedOn(diskOf(simulation, first)), offsetsIn({ from: 50, to: 300 }));
    for (const disk of crashed) {
      const isCheckpointed = ({ to }: { to: number }): boolean => to <= checkpointedEnd(disk, 't');
      const kept = new Set([
        ...copiesOn(disk, 0, 't').filter(isCheckpointed).flatMap(offsetsIn),
        ...savedOn(disk),
      ]);
      assert.is(kept.size, 300);
    }
  }));

test('a restarted leader does not take the batches for committed with which it has diverged', () =>
  simulate(async (simulation) => {
    const cluster = await start(simulation);
    await send(cluster, 0, 50);
    const { leader } = partitionOf(cluster);
    const producer = cluster.producer({ acks: 1 });
    await producer.send('t', { value: 'replicated' });
    await assertReplicated(cluster, 51);
    await cluster.faults.isolate([leader]);
    await sleep(5);
    await producer.send('t', { value: 'diverged' });
    await cluster.faults.kill(leader);
    await cluster.faults.reconnect();
    await until('another broker leads', () => ![-1, leader].includes(partitionOf(cluster).leader));
    await send(cluster, 0, 50);
    await cluster.startBroker(leader);
    await assertReplicated(cluster, 101);
    assert.equal(cluster.recovery, []);
  }));

for (const brokers of [1, 3])
  for (const when of ['while it runs', 'at a start'])
    test(`a queue on ${brokers} brokers loses no job to reads that fail for a moment ${when}`, () =>
      simulate(async (simulation) => {
        let cluster = await start(simulation, brokers);
        await cluster
          .queue('t', { attempts: 1 })
          .sendBatch(numbers(1_000).map(({ value }) => ({ value: `${value}`.padEnd(1_000) })));
        await sleep(2 * CHECKPOINT_INTERVAL_MS);
        const failReads = (paths?: RegExp): void => {
          for (const disk of simulation.host.storage.disks.values()) disk.unreadablePaths = paths;
        };
        failReads(SEGMENTS);
        void sleep(200).then(() => failReads());
        if (when === 'at a start') cluster = await restart(simulation, cluster);
        const done = new Set<unknown>();
        cluster
          .queue('t', { logger: SILENT })
          .process(({ value }) => void done.add(value), { concurrency: 100 });
        await until('all jobs are done', () => done.size === 1_000);
        await sleep(2 * READ_RETRY_MS);
        assert.equal([lossesOf(cluster), cluster.health().durable.ok], [[], true]);
      }));

for (const when of ['while it runs', 'at a start'])
  test(`after a minute of EIO ${when}, the segment itself becomes the .lost file, from which a scrub restores it`, () =>
    simulate(async (simulation) => {
      let cluster = await start(simulation, 1);
      await cluster.admin.createTopic('t', { config });
      await send(cluster, 0, 300);
      await sleep(2 * CHECKPOINT_INTERVAL_MS);
      const bytes = diskOf(simulation, 1)
        .snapshot()
        .get(segmentsOf(diskOf(simulation, 1))[2]);
      diskOf(simulation, 1).unreadablePaths = /0200\.log$|\.lost$/;
      const giveUp = async (): Promise<void> => {
        if (when === 'at a start') cluster = await restart(simulation, cluster);
        else await recordsOf(cluster).catch(({ code }) => assert.is(code, 'CORRUPT_MESSAGE'));
        await until('the hole is written', () => lossesOf(cluster).length > 0, 2 * READ_RETRY_MS);
        // Only the original file is bad.
        diskOf(simulation, 1).unreadablePaths = /\.lost$/;
      };
      await takes(READ_RETRY_MS, READ_RETRY_MS + 2 * CHECKPOINT_INTERVAL_MS, giveUp());
      const [{ fromOffset, toOffset, reason, savedTo = '' }] = lossesOf(cluster);
      assert.equal(
        [fromOffset, toOffset, reason.includes('EIO'), (await recordsOf(cluster)).length],
        [200, 300, true, 200],
      );
      assert.equal(
        diskOf(simulation, 1)
          .snapshot()
          .get(savedTo.slice(savedTo.indexOf('corrupt')).replace('\\', '/')),
        bytes,
      );
      await cluster.close();
      diskOf(simulation, 1).unreadablePaths = undefined;
      cluster = await start(simulation, 1);
      await until('the records are back', async () => (await recordsOf(cluster)).length === 300);
    }));

test('a start that cannot read the metadata log names the error, and a later one has everything', () =>
  simulate(async (simulation) => {
    const cluster = await start(simulation, 1);
    await send(cluster, 0, 50);
    await cluster.close();
    diskOf(simulation, 1).unreadablePaths = /metadata.*\.log$/;
    const error = await start(simulation, 1).catch((cause) => cause);
    assert.equal([error.code, error.cause.code], ['DATA_DIRECTORY_INVALID', 'EIO']);
    diskOf(simulation, 1).unreadablePaths = undefined;
    assert.is((await recordsOf(await start(simulation, 1))).length, 50);
  }));

for (const fault of ['deleted', 'replaced by an older copy'])
  test(`a voter whose directory is ${fault} is replaced, so that the next crash gets a failover`, () =>
    simulate(async (simulation) => {
      const cluster = await start(simulation);
      const older = diskOf(simulation, 3).clone();
      await send(cluster, 0, 50);
      diskOf(simulation, 3).remove(QUORUM_DIRECTORY);
      if (fault !== 'deleted') simulation.host.storage.restore(new Map([[3, older]]));
      await cluster.admin.createTopic('another').catch(() => undefined);
      await sleep(2 * CHECKPOINT_INTERVAL_MS);
      assert.is(
        diskOf(simulation, 3)
          .list('')
          .some((name) => name.includes('.damaged-')),
        fault !== 'deleted',
      );
      await cluster.faults.kill(1);
      await send(cluster, 50, 100);
      assert.equal([cluster.status().quorum.voters, partitionOf(cluster).hwm], [[1, 2, 3], 100]);
    }));

test.run();
