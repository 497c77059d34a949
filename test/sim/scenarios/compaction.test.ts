// Compaction while producers write and consumers read. A map of the acknowledged records is the model.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster, RecordInput, TopicConfigInput } from '../../../src/index.ts';
import { partitionOf, text } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { seededRandom } from '../../engine/log/seeded-random.ts';
import { oneIfQuick } from '../../tools/quick.ts';
import { allInSync, simulate, sleep, until, withCluster } from './fixtures.ts';

const KEYS = 200;
/** At least so much is written and read. */
const MIN_RECORDS = 3_000;
const MIN_ROUNDS = 3;
/** Starts soon, without a limit on its speed. */
const maintenance = { intervalMs: 50, compactionBytesPerSecond: 1 << 30 };
const options = { brokers: 3, maintenance };
const config: TopicConfigInput = {
  'cleanup.policy': 'compact',
  'segment.bytes': 32_768,
  'min.cleanable.dirty.ratio': 0.1,
};
const COMPACT = { set: { 'cleanup.policy': 'compact' } } as const;

/** Maps each key to the last version, its offset, and whether it is a tombstone. */
type Model = Map<string, { readonly version: number; readonly offset: number; readonly isDeleted: boolean }>;

/** The value begins with its version, so that a reader can recognize an old one. */
function recordOf(key: string, version: number, isDeleted: boolean): RecordInput {
  return { key, value: isDeleted ? null : `${version}`.padEnd(100, '.') };
}

/** Writes and deletes its own keys until the end, and records what was acknowledged. */
async function write(cluster: Cluster, writer: number, model: Model, isOver: () => boolean): Promise<void> {
  const producer = cluster.producer();
  const random = seededRandom(writer + 1);
  let version = 0;
  while (!isOver()) {
    const puts = Array.from({ length: 50 }, () => {
      version += 1;
      return { key: `${writer}-${random(KEYS)}`, version, isDeleted: random(4) === 0 };
    });
    const places = await producer.sendBatch(
      't',
      puts.map((put) => recordOf(put.key, put.version, put.isDeleted)),
    );
    for (const [index, { key, ...put }] of puts.entries())
      model.set(key, { ...put, offset: places[index].offset });
    await sleep(10);
  }
  await producer.close();
}

interface Replay {
  readonly records: number;
  /** Maps each key to the last record, tombstones included. */
  readonly last: ReadonlyMap<string, { readonly offset: number; readonly value: string | null }>;
}

/** Reads the whole partition. Offsets must rise. */
async function replay(cluster: Cluster, broker?: number): Promise<Replay> {
  const last = new Map<string, { offset: number; value: string | null }>();
  let records = 0;
  let end = -1;
  for (let offset = 0; ; ) {
    const result = await cluster.read('t', { partition: 0, offset, broker, maxBytes: 20_000 });
    assert.ok(result.nextOffset >= offset, `a read at ${offset} went back to ${result.nextOffset}`);
    for (const record of result.records) {
      assert.ok(record.offset > end, `offset ${record.offset} comes after ${end}`);
      end = record.offset;
      last.set(`${text(record.key)}`, { offset: record.offset, value: text(record.value) });
      records += 1;
    }
    if (result.nextOffset === offset) return { records, last };
    offset = result.nextOffset;
  }
}

/** Each key must have the record that was acknowledged before the reading began, or a later one. */
function check(before: Model, { last }: Replay): void {
  for (const [key, { version, offset, isDeleted }] of before) {
    const found = last.get(key);
    if (found === undefined) {
      assert.ok(isDeleted, `the last value of '${key}', at ${offset}, is missing`);
      continue;
    }
    assert.ok(found.offset >= offset, `'${key}' was last written at ${offset}, and ${found.offset} was read`);
    if (found.offset !== offset) continue;
    assert.is(found.value === null, isDeleted);
    if (found.value !== null) assert.is(Number.parseInt(found.value, 10), version);
  }
}

/** The values of all keys that are not deleted. */
function live({ last }: Replay): Map<string, string> {
  const values = [...last].filter(([, { value }]) => value !== null).map(([key, { value }]) => [key, value]);
  return new Map((values as [string, string][]).sort(([one], [other]) => (one < other ? -1 : 1)));
}

async function readUntil(
  cluster: Cluster,
  model: Model,
  isOver: () => boolean,
  reader: { rounds: number; readonly broker?: number },
): Promise<void> {
  const { broker } = reader;
  for (; !isOver(); reader.rounds++) {
    const before = new Map(model);
    // A follower learns the HWM later, so it may lack the latest acknowledged records.
    const seen = await replay(cluster, broker);
    if (broker === undefined) check(before, seen);
    await sleep(30);
  }
}

async function assertReplicasAgree(cluster: Cluster, model: Model): Promise<void> {
  await until('the followers have everything', () => {
    const { hwm, leo } = partitionOf(cluster);
    return Object.values(leo).every((end) => end === hwm);
  });
  const { leo } = partitionOf(cluster);
  const expected = [...model].filter(([, { isDeleted }]) => !isDeleted).map(([key]) => key);
  for (const broker of Object.keys(leo).map(Number)) {
    const seen = await replay(cluster, broker);
    check(model, seen);
    assert.equal([...live(seen).keys()], expected.sort(), `the keys at broker ${broker}`);
  }
}

/** Sealed segments then hold each key about once. The active segment is not compacted. */
async function untilCompacted(cluster: Cluster, model: Model): Promise<void> {
  await until('every replica is compacted', async () => {
    for (const broker of cluster.status().brokers) {
      const { records } = await replay(cluster, broker.id);
      if (records > model.size + 800) return false;
    }
    return true;
  });
}

async function compactUnderLoad(cluster: Cluster, model: Model): Promise<void> {
  await cluster.admin.createTopic('t', { config });
  let isOver = false;
  const ended = (): boolean => isOver;
  const writers = [0, 1].map((writer) => write(cluster, writer, model, ended));
  const readers = [undefined, undefined, 2].map((broker) => ({ broker, rounds: 0 }));
  const reading = readers.map((reader) => readUntil(cluster, model, ended, reader));
  const isEnough = (): boolean =>
    partitionOf(cluster).hwm > MIN_RECORDS && readers.every(({ rounds }) => rounds > MIN_ROUNDS);
  const enough = until('enough was written and read', isEnough);
  await Promise.race([enough, ...writers, ...reading]);
  isOver = true;
  await Promise.all([...writers, ...reading]);
  await untilCompacted(cluster, model);
  await assertReplicasAgree(cluster, model);
  assert.equal(cluster.recovery, []);
}

for (const durability of ['memory', 'fsync'] as const)
  test(`${durability}: a topic is compacted under load, and the last value of each key is always there`, () =>
    simulate(async (simulation) =>
      compactUnderLoad(await simulation.start({ ...options, durability }), new Map()),
    ));

test('a compacted topic has all its keys after a restart, and is compacted further', () =>
  simulate(async (simulation) => {
    const model: Model = new Map();
    const first = await simulation.start(options);
    await compactUnderLoad(first, model);
    await first.close();
    const second = await simulation.start(options);
    assert.equal(second.recovery, []);
    await assertReplicasAgree(second, model);
    await write(second, 7, model, () => partitionOf(second).hwm > 2 * MIN_RECORDS);
    await untilCompacted(second, model);
    await assertReplicasAgree(second, model);
  }));

test('a record without a key is rejected, and a record sent with it is written', () =>
  withCluster({ brokers: 1, topicConfig: { 'cleanup.policy': 'compact' } }, async (cluster) => {
    const producer = cluster.producer();
    const keyed = producer.send('t', { key: 'k', value: 'v' });
    await assertRejected(producer.send('t', { value: 'v' }), 'INVALID_RECORD');
    await keyed;
  }));

test('a reader that follows nextOffset passes the gaps that compaction leaves, and gets each record once', () =>
  withCluster(
    {
      durability: 'os',
      maintenance: { intervalMs: 50 },
      topicConfig: {
        'cleanup.policy': 'compact',
        'segment.bytes': 16_384,
        'min.cleanable.dirty.ratio': 0,
      },
    },
    async (cluster) => {
      const producer = cluster.producer({ batchBytes: 1_000 });
      for (let n = 0; n < 1_500; n++)
        void producer.send('t', { key: `${n % 10}`, value: `${n}`.padEnd(100) });
      await producer.flush();
      const { hwm } = partitionOf(cluster);
      await until('the first record is gone', async () => {
        const { records } = await cluster.read('t', { partition: 0, offset: 0, maxBytes: 1 });
        return records.length === 0 || records[0].offset > 0;
      });
      const offsets: number[] = [];
      let offset = 0;
      for (let reads = 0; offset < hwm; reads++) {
        assert.ok(reads < 2_000, `the reader is stuck at ${offset}`);
        const read = await cluster.read('t', { partition: 0, offset, maxBytes: 1 });
        assert.ok(read.nextOffset > offset || read.records.length === 0);
        for (const record of read.records) offsets.push(record.offset);
        if (read.nextOffset === offset) await sleep(5);
        offset = read.nextOffset;
      }
      assert.ok(offsets.every((each, n) => n === 0 || each > offsets[n - 1]));
      assert.ok(offsets.length < 1_500);
      assert.is(offsets.at(-1), hwm - 1);
    },
  ));

for (const fault of oneIfQuick(['pause', 'kill', 'restart of the cluster', 'no fault'] as const))
  test(`a topic changes to compact, and keeps its records without a key: ${fault}`, () =>
    simulate(async (simulation) => {
      const model: Model = new Map();
      let cluster = await simulation.start({ ...options, restartBrokers: false });
      await cluster.admin.createTopic('t', { config: { ...config, 'cleanup.policy': 'delete' } });
      const producer = cluster.producer();
      await producer.sendBatch('t', [{ value: 'first' }, { value: 'second' }]);
      await write(cluster, 0, model, () => partitionOf(cluster).hwm > MIN_RECORDS / 2);
      const { leader } = partitionOf(cluster);
      if (fault === 'kill' || fault === 'pause') await cluster.faults[fault](leader);
      await cluster.admin.alterTopicConfig('t', COMPACT);
      await assertRejected(producer.send('t', { value: 'late' }), 'INVALID_RECORD');
      await write(cluster, 1, model, () => partitionOf(cluster).hwm > MIN_RECORDS);
      if (fault === 'kill') await cluster.faults.restart(leader);
      if (fault === 'pause') await cluster.faults.resume(leader);
      if (fault === 'restart of the cluster') {
        await cluster.close();
        cluster = await simulation.start(options);
      }
      await allInSync(cluster);
      await untilCompacted(cluster, model);
      for (const { id: broker } of cluster.status().brokers) {
        check(model, await replay(cluster, broker));
        const { records } = await cluster.read('t', { partition: 0, offset: 0, broker });
        assert.equal(
          records.slice(0, 2).map(({ value }) => text(value)),
          ['first', 'second'],
        );
      }
      assert.equal(cluster.recovery, []);
      for (const back of [{ set: { 'cleanup.policy': 'delete' } }, { remove: ['cleanup.policy'] }] as const)
        await assertRejected(cluster.admin.alterTopicConfig('t', back), 'INVALID_CONFIG');
    }));

for (const isCommitted of oneIfQuick([true, false]))
  test(`a transaction that is open during the change to compact can ${isCommitted ? 'commit' : 'abort'}`, () =>
    withCluster({ ...options, topicConfig: { ...config, 'cleanup.policy': 'delete' } }, async (cluster) => {
      const model: Model = new Map();
      await cluster.producer().send('t', { key: 'k', value: 'before' });
      const ended = cluster.producer({ transactionalId: 'open' }).transaction(async (transaction) => {
        await transaction.sendBatch('t', [{ key: 'k', value: 'inside' }, { value: 'without a key' }]);
        await cluster.admin.alterTopicConfig('t', COMPACT);
        await write(cluster, 0, model, () => partitionOf(cluster).hwm > MIN_RECORDS);
        if (!isCommitted) throw new Error('planned');
      });
      assert.is(await ended.then(() => true).catch(() => false), isCommitted);
      await untilCompacted(cluster, model);
      const values: unknown[] = [];
      for (let offset = 0; offset < 3; ) {
        const read = await cluster.read('t', { partition: 0, offset, isolation: 'read_committed' });
        for (const record of read.records) if (record.offset < 3) values.push(text(record.value));
        offset = read.nextOffset;
      }
      assert.equal(values, isCommitted ? ['inside', 'without a key'] : ['before']);
    }));

test.run();
