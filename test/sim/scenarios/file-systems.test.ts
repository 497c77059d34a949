// File systems that reject calls which ext4 allows: a full XFS, and overlayfs with the files of a container's image.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CHECKPOINT_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import type { Cluster, Logger } from '../../../src/index.ts';
import { numbered, partitionOf, stateOf } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { diskOf, logDirectoryOf, segmentsOf, withKept } from './files.ts';
import {
  allInSync,
  assertReplicated,
  type Simulation,
  simulate,
  sleep,
  until,
  withCluster,
} from './fixtures.ts';

const EXPIRED = { value: Buffer.alloc(10_000), timestamp: 1 };
const ROUNDS_MS = 4 * CHECKPOINT_INTERVAL_MS;

/** Runs a scenario with one broker that is offline because its disk is full, and has four segments. */
function withFullDisk(
  scenario: (cluster: Cluster, simulation: Simulation, lines: string[][]) => Promise<void>,
): Promise<void> {
  const lines: string[][] = [];
  const collect = (level: string) => (_: object, message: string) => void lines.push([level, message]);
  const logger: Logger = { info: collect('info'), warn: collect('warn'), error: collect('error') };
  const topicConfig = { 'segment.bytes': 16_384 };
  return withCluster({ brokers: 1, durability: 'os', topicConfig, logger }, async (cluster, simulation) => {
    const producer = cluster.producer();
    for (let n = 0; n < 4; n++) await producer.send('t', EXPIRED);
    await cluster.faults.disk(1, 'full');
    await assertRejected(producer.send('t', EXPIRED), 'KAFKA_STORAGE_ERROR');
    await sleep(10);
    lines.length = 0;
    await scenario(cluster, simulation, lines);
    simulation.host.storage.heal(1);
    await cluster.faults.disk(1, 'healthy');
    await cluster.startBroker(1);
  });
}

test('retention frees a full disk that rejects renames, and the restart reports nothing', () =>
  withFullDisk(async (cluster, simulation) => {
    const { storage } = simulation.host;
    storage.rejectRenames(1);
    await sleep(ROUNDS_MS);
    assert.is(segmentsOf(diskOf(simulation, 1)).length, 1);
    storage.heal(1);
    await cluster.faults.disk(1, 'healthy');
    // This disk has had no space for the start file so far.
    await sleep(CHECKPOINT_INTERVAL_MS);
    await cluster.startBroker(1);
    assert.equal([partitionOf(cluster).logStart, partitionOf(cluster).hwm], [3, 4]);
    assert.equal(cluster.recovery, []);
  }));

test('a full disk that retention cannot free causes one warning, with the error', () =>
  withFullDisk(async (_, { host }, lines) => {
    host.storage.rejectRenames(1);
    host.storage.fail(1, { kind: 'remove', nth: 1, code: 'EACCES', always: true });
    await sleep(ROUNDS_MS);
    assert.equal(
      lines.map(([level, message]) => [level, message.includes('EACCES')]),
      [['warn', true]],
    );
  }));

test('the restart after a full disk logs no error', () =>
  withFullDisk(async (cluster, _, lines) => {
    await cluster.faults.disk(1, 'healthy');
    await cluster.startBroker(1);
    await sleep(10);
    assert.is(stateOf(cluster, 1), 'running');
    assert.equal([...new Set(lines.map(([level]) => level))], ['info']);
  }));

/** Runs a scenario with a cluster that is started from an image, in which the topic 't' has records. */
function fromImage(scenario: (cluster: Cluster, simulation: Simulation) => Promise<void>): Promise<void> {
  return simulate(async (simulation) => {
    await withKept(simulation, async (cluster) => {
      await cluster.admin.createTopic('t');
      await cluster.producer().sendBatch('t', numbered(10));
    });
    await withKept(simulation, async (cluster) => {
      for (const disk of simulation.host.storage.disks.values()) disk.canRenameDirectories = false;
      await allInSync(cluster);
      await scenario(cluster, simulation);
      assert.equal([...new Set(cluster.status().brokers.map(({ state }) => state))], ['running']);
    });
  });
}

test('a topic whose directories cannot be renamed is deleted, and can be created again', () =>
  fromImage(async (cluster, simulation) => {
    await cluster.admin.deleteTopic('t');
    for (const broker of [1, 2, 3]) assert.is(logDirectoryOf(diskOf(simulation, broker)), undefined);
    await cluster.producer().send('t', { value: 'v' });
    await assertReplicated(cluster, 1);
  }));

test('a replica whose directory cannot be renamed moves away and back', () =>
  fromImage(async (cluster, simulation) => {
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [1, 2] }]);
    await until('the files are gone', () => logDirectoryOf(diskOf(simulation, 3)) === undefined);
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [1, 2, 3] }]);
    await until('it is back', () => partitionOf(cluster).isr.length === 3);
    await assertReplicated(cluster, 10);
  }));

test.run();
