// Old records are read on an I/O thread first, so that a broker does not wait for the device.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { fetch, readRecords } from '../../../src/engine/broker/api/fetch.ts';
import type { Broker } from '../../../src/engine/broker/broker.ts';
import { CHECKPOINT_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import { ANY_EPOCH } from '../../../src/engine/core/replication/partition-leader.ts';
import type { Client, Cluster } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { TestConnection } from '../../engine/broker/api/fixtures.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import {
  allInSync,
  assertReplicated,
  type Simulation,
  sleep,
  takes,
  until,
  withCluster,
} from './fixtures.ts';

const PAGE_BYTES = 4_096;

interface Reads {
  /** The pages of the evicted files that a broker's own thread was the first to read. */
  readonly blocking: string[];
  ahead: number;
}

/** Empties the page cache of broker 1, once its records are no longer recent, and tracks the reads of topic 't'. */
async function evict(simulation: Simulation): Promise<Reads> {
  await sleep(3 * CHECKPOINT_INTERVAL_MS);
  const { storage } = simulation.host;
  const reads: Reads = { blocking: [], ahead: 0 };
  const cached = new Set<string>();
  storage.isCold = true;
  storage.onRead = ({ strand, path, position, length, isAhead }) => {
    if (strand !== simulation.threadOf(1).strand || !/^t-.*\.(log|seal|index|timeindex)$/.test(path)) return;
    if (isAhead) reads.ahead++;
    for (let page = Math.floor(position / PAGE_BYTES); page * PAGE_BYTES < position + length; page++) {
      const name = `${path} ${page}`;
      if (!isAhead && !cached.has(name)) reads.blocking.push(name);
      cached.add(name);
    }
  };
  return reads;
}

/** Runs a scenario whose topic 't' is only on broker 1. Each record is a batch. */
function withRecords(
  { partitions, records, valueBytes }: { partitions: number; records: number; valueBytes: number },
  scenario: (cluster: Cluster, simulation: Simulation) => Promise<void>,
): Promise<void> {
  return withCluster({ durability: 'os', listen: true }, async (cluster, simulation) => {
    await cluster.admin.deleteTopic('t');
    const assignments = Array.from({ length: partitions }, () => [1]);
    await cluster.admin.createTopic('t', { assignments, config: { 'segment.bytes': 2 << 20 } });
    const producer = cluster.producer();
    for (let partition = 0; partition < partitions; partition++)
      for (let n = 0; n < records; n++)
        await producer.send('t', { partition, value: Buffer.alloc(valueBytes) });
    await scenario(cluster, simulation);
  });
}

async function consume(client: Client | Cluster, records: number): Promise<void> {
  let left = records;
  for await (const _ of client.consumer({ topics: ['t'], from: 'earliest' })) if (--left === 0) break;
}

const BACKLOGS = {
  'large batches': { partitions: 5, records: 8, valueBytes: 600_000 },
  'many partitions': { partitions: 40, records: 30, valueBytes: 3_000 },
};

for (const [name, backlog] of Object.entries(BACKLOGS))
  test(`consumers and new replicas of a backlog with ${name} make no broker wait for the device`, () =>
    withRecords(backlog, async (cluster, simulation) => {
      const records = backlog.partitions * backlog.records;
      const readers: Record<string, () => Promise<void>> = {
        local: () => consume(cluster, records),
        tcp: async () => consume(await simulation.connectOverTcp(cluster.addresses), records),
        follower: async () => {
          await cluster.admin.reassign('t', { replicationFactor: 2 });
          await until('it has moved', async () => (await cluster.admin.listReassignments()).length === 0);
        },
      };
      for (const [reader, read] of Object.entries(readers)) {
        const reads = await evict(simulation);
        await read();
        assert.equal(reads.blocking.slice(0, 3), [], reader);
        assert.ok(reads.ahead > 0, reader);
      }
      simulation.host.storage.onRead = undefined;
      await assertReplicated(cluster, records);
    }));

test('a fetch of many partitions reads one file ahead at a time, so that it needs no more descriptors', () =>
  withRecords(BACKLOGS['many partitions'], async (cluster, simulation) => {
    const client = await simulation.connectOverTcp(cluster.addresses);
    const reads = await evict(simulation);
    simulation.host.storage.asideMs = 100;
    const consumed = consume(client, 1_200);
    await until('a read has ended', () => reads.ahead > 0);
    await sleep(50);
    assert.is(reads.ahead, 1);
    simulation.host.storage.asideMs = 0;
    await consumed;
  }));

const SMALL = { partitions: 1, records: 10, valueBytes: 100 };
const READ_MS = 1_000;

test('recent records are read at once, also while an older read waits', () =>
  withRecords(SMALL, async (cluster, simulation) => {
    await evict(simulation);
    simulation.host.storage.asideMs = READ_MS;
    const old = takes(READ_MS, READ_MS + 10, cluster.read('t', { partition: 0, offset: 0 }));
    const { offset } = await takes(0, 10, cluster.producer().send('t', { value: 'new' }));
    await takes(0, 10, cluster.read('t', { partition: 0, offset }));
    assert.ok((await old).records.length >= SMALL.records);
  }));

for (const transport of ['in the process', 'over TCP']) {
  /** Starts a read of offset 0 that waits for the device, and passes its result to the scenario. */
  const whileReading = (
    scenario: (read: ReturnType<Client['read']>, cluster: Cluster, simulation: Simulation) => Promise<void>,
  ): Promise<void> =>
    withRecords(SMALL, async (cluster, simulation) => {
      const client = transport === 'over TCP' ? await simulation.connectOverTcp(cluster.addresses) : cluster;
      const reads = await evict(simulation);
      simulation.host.storage.asideMs = READ_MS;
      const read = client.read('t', { partition: 0, offset: 0 });
      read.catch(() => undefined);
      await sleep(100);
      assert.equal([reads.ahead, reads.blocking], [0, []]);
      simulation.host.storage.asideMs = 0;
      await scenario(read, cluster, simulation);
    });

  test(`a read ${transport} rejects if its topic is deleted while it waits for the device`, () =>
    whileReading(async (read, { admin }) => {
      await admin.deleteTopic('t');
      await assertRejected(read, 'UNKNOWN_TOPIC_OR_PARTITION');
      await sleep(READ_MS);
    }));

  test(`a read ${transport} rejects if its records are deleted while it waits for the device`, () =>
    whileReading(async (read, { admin }) => {
      await admin.deleteRecords('t', { 0: -1 });
      await assertRejected(read, 'OFFSET_OUT_OF_RANGE');
    }));

  test(`a read ${transport} follows its partition if that moves while it waits for the device`, () =>
    whileReading(async (read, cluster) => {
      await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [2] }]);
      assert.is((await read).records.length, SMALL.records);
      await until('it has moved', () => partitionOf(cluster).replicas.join() === '2');
      await sleep(READ_MS);
    }));

  test(`a cluster closes while a read ${transport} waits for the device`, () =>
    whileReading((_, cluster) => takes(0, READ_MS / 2, cluster.close())));
}

test('a read that waits for the device gets no records that its replica truncates meanwhile', () =>
  withCluster({ durability: 'os' }, async (cluster, simulation) => {
    await cluster.admin.deleteTopic('t');
    await cluster.admin.createTopic('t', { assignments: [[1, 2]], config: { 'min.insync.replicas': 1 } });
    const producer = cluster.producer();
    await producer.send('t', { value: 'kept' });
    await cluster.stopBroker(2);
    await producer.send('t', { value: 'truncated' });
    await evict(simulation);
    simulation.host.storage.asideMs = 20_000;
    // A client would give up on the isolated broker, so the test fetches from it directly.
    const broker = simulation.threadOf(1).broker as Broker;
    const partitionId = broker.replicaOf('t', 0)?.id as number;
    const reader = { epoch: ANY_EPOCH, fromAnyReplica: true, isolation: 'read_uncommitted' } as const;
    const read = new Promise<string>((resolve) =>
      fetch(
        broker,
        new TestConnection(),
        [{ partitionId, offset: 1, maxBytes: 1_000, ...reader }],
        0,
        ([partition]) => {
          const { bytes, from, to } = readRecords(broker, partition);
          resolve(Buffer.from(bytes.subarray(from, to)).toString('latin1'));
        },
      ),
    );
    await sleep(100);
    simulation.host.storage.asideMs = 0;
    await cluster.faults.isolate([1]);
    await cluster.startBroker(2);
    await until('it has no leader', () => partitionOf(cluster).leader === -1);
    await cluster.admin.electLeaders({ type: 'unclean' });
    await cluster.producer().send('t', { value: 'replacement' });
    await cluster.faults.reconnect();
    await allInSync(cluster);
    assert.equal((await read).match(/truncated|replacement/g), ['replacement']);
  }));

test.run();
