// Retention while producers write and consumers read, and of records that arrive with old timestamps.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CHECKPOINT_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import { type Cluster, type Durability, TidemarkError } from '../../../src/index.ts';
import { numbered, partitionOf, text } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { TEST_DATE_MS } from '../../tools/date.ts';
import { allInSync, nowMs, simulate, sleep, until, withCluster } from './fixtures.ts';

const SLOW_MS = 60;

interface Reader {
  records: number;
  /** How often its next record had been dropped. */
  overtaken: number;
  /** The next offset to read. */
  next: number;
}

/** Reads with pauses, as a slow consumer does. When it is overtaken, it continues at the start of the log. */
async function readOn(
  cluster: Cluster,
  reader: Reader,
  pauseMs: number,
  isOver: () => boolean,
): Promise<void> {
  let logStart = 0;
  while (!isOver()) {
    try {
      const { records, nextOffset, hwm } = await cluster.read('t', {
        partition: 0,
        offset: reader.next,
        maxBytes: 20_000,
        waitMs: 20,
      });
      for (const { offset, value } of records) {
        assert.is(offset, reader.next, 'an offset is missing or was read twice');
        assert.is(text(value)?.replaceAll('.', ''), `${offset}`);
        reader.next += 1;
        reader.records += 1;
      }
      assert.is(nextOffset, reader.next);
      assert.ok(hwm >= nextOffset);
    } catch (error) {
      if (!(error instanceof TidemarkError)) throw error;
      assert.is(error.code, 'OFFSET_OUT_OF_RANGE');
      const [, from, to] = /from (\d+) up to (\d+)/.exec(error.message) ?? [];
      assert.ok(
        Number(from) > reader.next,
        `offset ${reader.next} was out of range, but the log begins at ${from}`,
      );
      assert.ok(Number(from) >= logStart && Number(to) >= Number(from));
      logStart = Number(from);
      reader.next = logStart;
      reader.overtaken += 1;
      continue;
    }
    if (pauseMs > 0) await sleep(pauseMs);
  }
}

for (const durability of ['memory', 'os'] satisfies Durability[]) {
  test(`${durability}: readers get each offset once and in order, or the new start of the log`, () =>
    withCluster(
      { durability, topicConfig: { 'segment.bytes': 32_768, 'retention.bytes': 65_536 } },
      async (cluster) => {
        const producer = cluster.producer();
        let isOver = false;
        const ended = (): boolean => isOver;
        let sent = 0;
        const write = async (): Promise<void> => {
          while (!isOver) {
            await producer.sendBatch('t', numbered(50, 100, sent));
            sent += 50;
            await sleep(2);
          }
        };
        const readers = [0, 0, SLOW_MS].map((): Reader => ({ records: 0, overtaken: 0, next: 0 }));
        const reading = readers.map((reader, index) =>
          readOn(cluster, reader, [0, 1, SLOW_MS][index], ended),
        );
        const all = [write(), ...reading];
        await Promise.race([sleep(3 * SLOW_MS), ...all]).finally(() => {
          isOver = true;
        });
        await Promise.all(all);
        assert.ok(readers.every(({ records }) => records > 100));
        assert.equal(
          readers.map(({ overtaken }) => overtaken > 0),
          [false, false, true],
        );
        const { logStart, hwm } = partitionOf(cluster);
        assert.is(hwm, sent);
        assert.ok(logStart > 0 && hwm - logStart < 2_500, `${logStart} to ${hwm}`);
        await until('the followers have all records', () =>
          Object.values(partitionOf(cluster).leo).every((leo) => leo === sent),
        );
      },
    ));
}

const MINUTE_MS = 60_000;
/** Retention notices an append at its next check, and deletes at a later one. */
const CHECKS_MS = 2 * CHECKPOINT_INTERVAL_MS + 100;
/** A record from 1970 that fills most of a small segment. */
const FIXTURE = { value: Buffer.alloc(10_000), timestamp: 1 };
const SMALL_SEGMENTS = { 'segment.bytes': 16_384 };

/** Asserts that the log starts at `from` for this long, and then at `to`. */
async function assertExpires(cluster: Cluster, afterMs: number, from: number, to: number): Promise<void> {
  await sleep(afterMs - 100);
  assert.is(partitionOf(cluster).logStart, from);
  await sleep(100 + CHECKS_MS);
  assert.is(partitionOf(cluster).logStart, to);
}

test('a segment with old timestamps stays for five minutes after its last append, also at a new leader', () =>
  withCluster({ durability: 'os', topicConfig: SMALL_SEGMENTS }, async (cluster) => {
    const producer = cluster.producer();
    // The second record seals the first one's segment, and the third joins it in the active one.
    for (const record of [FIXTURE, FIXTURE]) await producer.send('t', record);
    await sleep(MINUTE_MS / 2);
    await cluster.faults.kill(partitionOf(cluster).leader);
    await producer.send('t', { ...FIXTURE, value: 'small' });
    await assertExpires(cluster, 4.5 * MINUTE_MS - 1_000, 0, 1);
    await assertExpires(cluster, MINUTE_MS / 2 - CHECKS_MS, 1, 3);
  }));

test('after a start, old records stay for retention.ms if that is shorter', () =>
  simulate(async (simulation) => {
    const first = await simulation.start({ durability: 'os' });
    await first.admin.createTopic('t', { config: { 'retention.ms': MINUTE_MS } });
    await first.producer().send('t', FIXTURE);
    await sleep(MINUTE_MS / 2);
    await first.close();
    const cluster = await simulation.start({});
    await allInSync(cluster);
    await assertExpires(cluster, MINUTE_MS, 0, 1);
  }));

test('with retentionGraceMs 0, as in the simulation of file faults, old records go at the first check', () =>
  withCluster({ brokers: 1, durability: 'os', maintenance: { retentionGraceMs: 0 } }, async (cluster) => {
    await cluster.producer().send('t', FIXTURE);
    await sleep(CHECKPOINT_INTERVAL_MS + 100);
    assert.is(partitionOf(cluster).logStart, 1);
  }));

test('retention.bytes deletes segments that were just written', () =>
  withCluster({ brokers: 1, durability: 'os', topicConfig: SMALL_SEGMENTS }, async (cluster) => {
    const producer = cluster.producer();
    for (const record of [FIXTURE, FIXTURE, FIXTURE]) await producer.send('t', record);
    await cluster.admin.alterTopicConfig('t', { set: { 'retention.bytes': 1 } });
    await sleep(CHECKPOINT_INTERVAL_MS + 100);
    assert.is(partitionOf(cluster).logStart, 2);
  }));

for (const [fault, logStart, outcome] of [
  ['full', 2, 'deletes its expired sealed segments at once'],
  ['failing', 0, 'deletes nothing'],
] as const)
  test(`a broker whose disk is ${fault} ${outcome}`, () =>
    withCluster({ brokers: 1, durability: 'os', topicConfig: SMALL_SEGMENTS }, async (cluster) => {
      // Each record has its own producer, whose state cannot be saved on a full disk.
      for (const timestamp of [1, 1, TEST_DATE_MS, 1])
        await cluster.producer().send('t', { ...FIXTURE, timestamp });
      await cluster.faults.disk(1, fault);
      await assertRejected(cluster.producer().send('t', FIXTURE), 'KAFKA_STORAGE_ERROR');
      if (fault === 'failing') await cluster.faults.disk(1, 'healthy');
      await sleep(CHECKS_MS);
      await cluster.faults.disk(1, 'healthy');
      await cluster.startBroker(1);
      assert.equal([partitionOf(cluster).logStart, partitionOf(cluster).hwm], [logStart, 4]);
    }));

const minutesAhead = (minutes: number) => ({ value: 'v', timestamp: TEST_DATE_MS + minutes * MINUTE_MS });

test('a timestamp more than an hour ahead is rejected, unless the broker replaces it', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', minutesAhead(60));
    await assertRejected(producer.sendBatch('t', [0, 61, 0].map(minutesAhead)), 'INVALID_TIMESTAMP');
    assert.is((await producer.send('t', minutesAhead(0))).offset, 1);
    await cluster.admin.alterTopicConfig('t', { set: { 'message.timestamp.type': 'LogAppendTime' } });
    assert.is((await producer.send('t', minutesAhead(61))).offset, 2);
  }));

test('a stored timestamp from the future is replicated, and is a minor problem while it holds retention back', () =>
  withCluster(
    { durability: 'os', topicConfig: { 'message.timestamp.after.max.ms': 1e12 } },
    async (cluster) => {
      const severities = async (): Promise<string[]> => {
        await sleep(CHECKS_MS);
        return (await cluster.problems()).map(({ severity }) => severity);
      };
      await cluster.producer().send('t', minutesAhead(60));
      assert.equal(await severities(), []);
      await cluster.producer().send('t', minutesAhead(1e6));
      await cluster.admin.alterTopicConfig('t', { remove: ['message.timestamp.after.max.ms'] });
      await cluster.faults.disk(partitionOf(cluster).leader, 'wiped');
      await allInSync(cluster);
      assert.equal(await severities(), ['minor']);
      await cluster.admin.deleteRecords('t', { 0: 2 });
      assert.equal(await severities(), []);
    },
  ));

for (const others of ['are idle', 'drop a small segment'])
  test(`a writer that keeps the trash full does not delay the retention of a topic behind many partitions that ${others}`, () =>
    withCluster(
      { brokers: 1, durability: 'os', topicConfig: { 'segment.bytes': 16_384, 'retention.bytes': 1 } },
      async (cluster, { host }) => {
        await cluster.admin.createTopic('others', { partitions: 100, config: { 'retention.ms': 1_000 } });
        await cluster.admin.createTopic('last', { config: { 'retention.ms': 1_000 } });
        const producer = cluster.producer();
        const records = Array.from({ length: 100 }, (_, partition) => ({ partition, value: 'old' }));
        if (others !== 'are idle') await producer.sendBatch('others', records);
        await producer.send('last', { value: 'old' });
        host.storage.asideMs = 500;
        const endMs = nowMs() + 20_000;
        while (partitionOf(cluster, 0, 'last').logStart === 0) {
          assert.ok(nowMs() < endMs, 'the record has expired');
          await producer.send('t', { value: Buffer.alloc(15_000) });
          // Four segments arrive during each removal.
          await sleep(124);
        }
        host.storage.asideMs = 0;
      },
    ));

test.run();
