// Between two returns to its event loop, a broker does a bounded amount of work, however much data it holds.
// only in test:all: it runs each routine operation twice
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Broker } from '../../../src/engine/broker/broker.ts';
import { segmentLogOf } from '../../../src/engine/broker/storage/replica-loader.ts';
import { CHECKPOINT_INTERVAL_MS, MIN_SEGMENT_BYTES } from '../../../src/engine/common/limits.ts';
import { coordinatorPartition } from '../../../src/engine/core/coordinator-partition.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import type { SegmentLog } from '../../../src/engine/log/segments/segment-log.ts';
import type { Cluster, Producer, TopicConfigInput } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import { type DiskWork, PieceMeter } from '../cluster/piece-meter.ts';
import { allInSync, type Simulation, simulate, sleep, until } from './fixtures.ts';

/** Each operation runs with this many times its smallest amount of data. */
const SCALES = [1, 4];
/** How much the largest piece may differ, because the work is not cut at the same places at both scales. */
const TOLERANCE = 1.5;
/** The work of a round of housekeeping, which may or may not fall into the operation. */
const HOUSEKEEPING: DiskWork = { calls: 10, readBytes: 1_000, freedBytes: 1_000 };
/** The segments of a log at scale 1. They are more than any operation handles in one piece. */
const SEGMENTS = 40;
const PARTITIONS = 2;
/** This many batches make a log longer than SHORT_LOG_BYTES. */
const BATCHES = 6;
/** Jobs are large, because a queue reads a MiB at a time, and rewrites only a log of several MiB. */
const JOB = 'v'.repeat(150_000);
/** A record of this size fills a segment. */
const VALUE = Buffer.alloc(MIN_SEGMENT_BYTES - 1_000);
/** Groups and transactional ids have long names, so that a few of their records are more than one piece loads. */
const NAME_LENGTH = 30_000;
const SHARDS = 12;

interface Operation {
  /** Creates `scale` times as much data as at scale 1, and returns the operation, which is then measured. */
  prepare(simulation: Simulation, scale: number): Promise<() => Promise<unknown>>;
  /** Whether the broker's own thread may free a segment's bytes. */
  readonly freesSegments?: boolean;
  /** Whether the scale is the number of partitions. A response has up to 64, and each takes a few calls. */
  readonly scalesPartitions?: boolean;
}

/** Starts a cluster whose topic 't' has this many segments, and waits until they are synced and indexed. */
async function withSegments(
  simulation: Simulation,
  segments: number,
  config: TopicConfigInput = {},
  brokers = 1,
): Promise<Cluster> {
  const cluster = await simulation.start({ brokers, durability: 'os' });
  await cluster.admin.createTopic('t', {
    assignments: [[1]],
    config: { 'segment.bytes': MIN_SEGMENT_BYTES, ...config },
  });
  await fill(cluster, segments);
  await sleep(2 * CHECKPOINT_INTERVAL_MS);
  return cluster;
}

async function fill(cluster: Cluster, segments: number): Promise<void> {
  const producer = cluster.producer();
  for (let n = 0; n < segments; n++) await producer.send('t', { key: `${n % 8}`, value: VALUE });
}

/** Waits until broker 1 has no more than a few segments on its disk, wherever their files are. */
async function untilFreed({ host }: Simulation): Promise<void> {
  const disk = host.storage.disks.get(1) as FaultyDisk;
  for (let seconds = 0; disk.usedBytes > (SEGMENTS / 2) * MIN_SEGMENT_BYTES; seconds++) {
    assert.ok(seconds < 60, 'the space is free');
    await sleep(1_000);
  }
}

/**
 * Fills a coordinator's shards by calling `write` so many times for each, with a group or transactional id. Returns a
 * failover, after which the new leaders load several shards at once.
 */
async function withShards(
  simulation: Simulation,
  writes: number,
  write: (cluster: Cluster, name: string) => Promise<unknown>,
): Promise<() => Promise<unknown>> {
  const config = { 'offsets.topic.num.partitions': SHARDS, 'transaction.state.log.num.partitions': SHARDS };
  const cluster = await simulation.start({ brokers: 3, durability: 'os', config });
  await cluster.admin.createTopic('t', { partitions: 1 });
  const byShard = new Map<number, string>();
  for (let n = 0; byShard.size < SHARDS; n++) {
    const name = String(n).padEnd(NAME_LENGTH, 'x');
    byShard.set(coordinatorPartition(name, SHARDS), name);
  }
  const writeAll = () => Promise.all(Array.from(byShard.values(), (name) => write(cluster, name)));
  for (let n = 0; n < writes; n++) await writeAll();
  await sleep(2 * CHECKPOINT_INTERVAL_MS);
  return async () => {
    await cluster.faults.kill(1);
    await writeAll();
  };
}

/** Appends this many batches to each partition of 't'. */
async function fillPartitions(
  producer: Pick<Producer, 'send'>,
  partitions: number,
  batches: number,
): Promise<void> {
  for (let n = 0; n < batches * partitions; n++)
    await producer.send('t', { partition: n % partitions, value: VALUE });
}

/** Reads at the end of all partitions of 't' at once. That needs their open transactions, but none of their records. */
async function readEnds(cluster: Cluster): Promise<void> {
  const ends = Array.from({ length: PARTITIONS }, (_, partition) => partitionOf(cluster, partition).hwm);
  await Promise.all(
    ends.map((offset, partition) => cluster.read('t', { partition, offset, isolation: 'read_committed' })),
  );
}

async function crash(cluster: Cluster): Promise<void> {
  await cluster.faults.kill(1);
  await cluster.faults.restart(1);
  await until('the partition has a leader', () => partitionOf(cluster).leader === 1);
}

const OPERATIONS: Record<string, Operation> = {
  'rolling a segment': {
    async prepare(simulation, scale) {
      const cluster = await withSegments(simulation, scale * SEGMENTS);
      return () => fill(cluster, 3).then(() => sleep(2 * CHECKPOINT_INTERVAL_MS));
    },
  },
  'retention by time': {
    async prepare(simulation, scale) {
      const { admin } = await withSegments(simulation, scale * SEGMENTS);
      return () =>
        admin.alterTopicConfig('t', { set: { 'retention.ms': 1 } }).then(() => untilFreed(simulation));
    },
  },
  'retention by size, while segments roll': {
    async prepare(simulation, scale) {
      const cluster = await withSegments(simulation, scale * SEGMENTS);
      return async () => {
        await cluster.admin.alterTopicConfig('t', { set: { 'retention.bytes': MIN_SEGMENT_BYTES } });
        await fill(cluster, 3);
        await untilFreed(simulation);
      };
    },
  },
  deleteRecords: {
    async prepare(simulation, scale) {
      const cluster = await withSegments(simulation, scale * SEGMENTS);
      return async () => {
        await cluster.admin.deleteRecords('t', { 0: -1 });
        assert.is(partitionOf(cluster).logStart, scale * SEGMENTS);
        await untilFreed(simulation);
      };
    },
  },
  'deleting a topic': {
    async prepare(simulation, scale) {
      const { admin } = await withSegments(simulation, scale * SEGMENTS);
      return () => admin.deleteTopic('t').then(() => untilFreed(simulation));
    },
  },
  'loading committed offsets': {
    prepare: (simulation, scale) =>
      withShards(simulation, 6 * scale, ({ admin }, group) =>
        admin.resetOffsets(group, { topics: 't', to: 0 }),
      ),
  },
  'loading the states of transactions': {
    prepare: (simulation, scale) =>
      withShards(simulation, 2 * scale, async (cluster, transactionalId) => {
        const producer = cluster.producer({ transactionalId });
        await producer.transaction((transaction) => transaction.send('t', { value: 'v' }));
        await producer.close();
      }),
  },
  'a backup point': {
    async prepare(simulation, scale) {
      await withSegments(simulation, scale * SEGMENTS);
      const broker = simulation.threadOf(1).broker as Broker;
      const { id, info } = broker.replicaOf('t', 0) as Replica;
      return async () => {
        const marker = new Int32Array(1);
        assert.ok(
          await broker.prepareBackupPoint('links', marker, [{ id, epoch: info.epoch, earlier: undefined }]),
        );
        marker[0] = 1;
        assert.is(broker.takeBackupPoint()?.[0].ranges.length, scale * SEGMENTS);
      };
    },
  },
  compaction: {
    async prepare(simulation, scale) {
      const { admin } = await withSegments(simulation, scale * SEGMENTS);
      const set = { 'cleanup.policy': 'compact' } as const;
      return () => admin.alterTopicConfig('t', { set }).then(() => untilFreed(simulation));
    },
  },
  'compaction after a crash, and the merge of its results': {
    async prepare(simulation, scale) {
      const cluster = await withSegments(simulation, scale * SEGMENTS);
      await crash(cluster);
      const log = segmentLogOf(simulation.threadOf(1).broker?.replicaOf('t', 0) as Replica) as SegmentLog;
      return async () => {
        await cluster.admin.alterTopicConfig('t', { set: { 'cleanup.policy': 'compact' } });
        await until('the segments are merged', () => log.segments.length < SEGMENTS / 2);
      };
    },
  },
  'a lookup by time after a crash': {
    async prepare(simulation, scale) {
      const cluster = await withSegments(simulation, scale * SEGMENTS);
      const { timestamp } = (await cluster.read('t', { partition: 0, offset: 0 })).records[0];
      await cluster.producer().send('t', { value: 'last' });
      await crash(cluster);
      return async () => {
        const { records } = await cluster.read('t', {
          partition: 0,
          timestamp: timestamp + CHECKPOINT_INTERVAL_MS,
        });
        assert.is(records[0].offset, scale * SEGMENTS);
      };
    },
  },
  'retention after a crash': {
    async prepare(simulation, scale) {
      const cluster = await withSegments(simulation, scale * SEGMENTS);
      await crash(cluster);
      const log = segmentLogOf(simulation.threadOf(1).broker?.replicaOf('t', 0) as Replica) as SegmentLog;
      return async () => {
        assert.ok(log.maxTimestamp > log.retainedTimestamp);
        await cluster.admin.alterTopicConfig('t', { set: { 'retention.ms': 1 } });
        await untilFreed(simulation);
      };
    },
  },
  'the first read after clean restarts, without idempotent producers': {
    async prepare(simulation, scale) {
      // The second run appends without ever loading the producers.
      for (const isNew of [true, false]) {
        const cluster = await simulation.start({ brokers: 1 });
        if (isNew) await cluster.admin.createTopic('t', { partitions: PARTITIONS });
        await fillPartitions(cluster.producer({ idempotent: false }), PARTITIONS, scale * BATCHES);
        await cluster.close();
      }
      const cluster = await simulation.start({ brokers: 1 });
      return () => readEnds(cluster);
    },
  },
  'the first read after a crash, with transactions': {
    async prepare(simulation, scale) {
      const cluster = await simulation.start({ brokers: 1, durability: 'os' });
      await cluster.admin.createTopic('t', { partitions: PARTITIONS });
      await cluster.producer().transaction((tx) => fillPartitions(tx, PARTITIONS, scale * BATCHES));
      await sleep(2 * CHECKPOINT_INTERVAL_MS);
      await crash(cluster);
      return () => readEnds(cluster).then(() => sleep(2 * CHECKPOINT_INTERVAL_MS));
    },
  },
  'truncating many partitions': {
    scalesPartitions: true,
    async prepare(simulation, scale) {
      const partitions = scale * PARTITIONS;
      const cluster = await simulation.start({ brokers: 3, controllers: 1, durability: 'os' });
      const assignments = Array.from({ length: partitions }, () => [2, 3]);
      await cluster.admin.createTopic('t', { assignments, config: { 'min.insync.replicas': 1 } });
      const sendToAll = (producer: Producer): Promise<unknown> =>
        Promise.all(assignments.map((_, partition) => producer.send('t', { partition, value: 'v' })));
      const producer = cluster.producer();
      await fillPartitions(producer, partitions, BATCHES);
      // Only broker 2 gets these records, and then broker 3 becomes the leader.
      await cluster.faults.kill(3);
      await sendToAll(producer);
      await cluster.faults.kill(2);
      await cluster.faults.restart(3);
      await cluster.admin.electLeaders({ type: 'unclean' });
      await sendToAll(cluster.producer());
      await cluster.faults.pause(3);
      await cluster.faults.restart(2);
      return async () => {
        await cluster.faults.resume(3);
        await allInSync(cluster);
      };
    },
  },
  "restarting a log at its leader's log start": {
    async prepare(simulation, scale) {
      const cluster = await simulation.start({ brokers: 2, controllers: 1, durability: 'os' });
      const config = { 'segment.bytes': MIN_SEGMENT_BYTES, 'min.insync.replicas': 1 };
      await cluster.admin.createTopic('t', { assignments: [[1, 2]], config });
      await fill(cluster, scale * SEGMENTS);
      await sleep(2 * CHECKPOINT_INTERVAL_MS);
      await cluster.stopBroker(2);
      await fill(cluster, 2);
      await cluster.admin.deleteRecords('t', { 0: -1 });
      await untilFreed(simulation);
      await cluster.faults.pause(1);
      await cluster.startBroker(2);
      return async () => {
        await cluster.faults.resume(1);
        await allInSync(cluster);
      };
    },
  },
  "a queue's rewrite": {
    async prepare(simulation, scale) {
      const cluster = await simulation.start({ brokers: 1, durability: 'os' });
      const queue = cluster.queue('jobs');
      await queue.send('kept', { delayMs: 3_600_000 });
      await cluster.admin.alterTopicConfig('jobs', { set: { 'segment.bytes': MIN_SEGMENT_BYTES } });
      const ids: string[] = [];
      for (let n = 0; n < scale * SEGMENTS; n++) ids.push(await queue.send(JOB));
      await sleep(2 * CHECKPOINT_INTERVAL_MS);
      return async () => {
        await Promise.all(ids.map((id) => queue.remove(id)));
        await until('the start is deleted', () => partitionOf(cluster, 0, 'jobs').logStart > ids.length / 2);
        await sleep(2 * CHECKPOINT_INTERVAL_MS);
      };
    },
  },
};

async function largestPiece({ prepare }: Operation, scale: number): Promise<DiskWork> {
  let largest: DiskWork | undefined;
  await simulate(async (simulation) => {
    const operation = await prepare(simulation, scale);
    const { storage, scheduler } = simulation.host;
    const meter = new PieceMeter(scheduler);
    storage.meter = meter;
    await operation();
    storage.meter = undefined;
    largest = meter.largest;
  });
  return largest as DiskWork;
}

for (const [name, operation] of Object.entries(OPERATIONS))
  test(`the largest piece of ${name} does not grow with the data`, async () => {
    const small = await largestPiece(operation, SCALES[0]);
    const large = await largestPiece(operation, SCALES[1]);
    const found = JSON.stringify({ small, large });
    assert.ok(small.calls > 0, 'the operation has used the disk');
    for (const kind of ['calls', 'readBytes', 'freedBytes'] as const)
      if (kind !== 'calls' || !operation.scalesPartitions)
        assert.ok(large[kind] <= TOLERANCE * small[kind] + HOUSEKEEPING[kind], `${kind} in ${found}`);
    if (!operation.freesSegments) assert.ok(large.freedBytes < VALUE.length, `freedBytes in ${found}`);
  });

test.run();
