import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { segmentLogOf } from '../../../../src/engine/broker/storage/replica-loader.ts';
import { type TopicConfigInput, topicConfig } from '../../../../src/engine/common/config.ts';
import { CHECKPOINT_INTERVAL_MS } from '../../../../src/engine/common/limits.ts';
import { ProducerStates } from '../../../../src/engine/core/replication/producer-states.ts';
import { encodeProducers } from '../../../../src/engine/log/segments/producer-snapshot.ts';
import { yieldToEventLoop } from '../../../../src/engine/platform/clock.ts';
import { FakeClock } from '../../coordinator/environment-fixtures.ts';
import { withDirectory } from '../../data-directory/directory-fixtures.ts';
import { directoryOfT, withBrokers } from '../broker-fixtures.ts';

const assigned = {
  info: { id: 0, topic: 't', partition: 0, replicas: [1], isr: [1], leader: 1, epoch: 0 },
  topicId: 'AAAAAAAAAAAAAAAAAAAAAA',
};

interface Written {
  readonly config: TopicConfigInput;
  readonly rounds: number;
  /** Batches in each round, with one record each. */
  readonly batches: number;
  readonly valueBytes: number;
}

/** How many index files a log has after each round of appends and housekeeping. */
async function indexFiles({ config, rounds, batches, valueBytes }: Written): Promise<number[]> {
  const found: number[] = [];
  await withDirectory(async (path) => {
    const clock = new FakeClock();
    const logDirOf = () => ({ path, isTemporary: false });
    await withBrokers({ count: 1, durability: 'os', logDirOf, clock }, async (brokers) => {
      await brokers
        .get(1)
        .assign([{ ...assigned, config: topicConfig(config), isExisting: false }], new Map());
      for (let round = 0; round < rounds; round++) {
        for (let n = 0; n < batches; n++) brokers.append(0, 1, valueBytes);
        await brokers.settle();
        await brokers.keepHouse();
        found.push(readdirSync(join(path, directoryOfT())).filter((name) => name.endsWith('.index')).length);
      }
    });
  });
  return found;
}

/** Segments of four batches each. */
function segmentsARound(segments: number, config: TopicConfigInput): Promise<number[]> {
  const small = { 'segment.bytes': 16_384, ...config };
  return indexFiles({ config: small, rounds: 4, batches: 4 * segments, valueBytes: 3_900 });
}

test('a log with little retention does not store segments that it drops soon', async () => {
  assert.equal(await segmentsARound(3, { 'retention.bytes': 32_768 }), [0, 0, 0, 0]);
});

test('a log with more retention stores its sealed segments, so that the next start need not scan them', async () => {
  const found = await segmentsARound(5, { 'retention.bytes': -1 });
  assert.ok(found[0] >= 3 && found[3] > found[0], `${found}`);
});

test('a few small segments wait for more, and are stored with them', async () => {
  const found = await segmentsARound(2, { 'retention.bytes': -1 });
  assert.is(found[0], 0);
  assert.ok(found[3] > 0, `${found}`);
});

test('the producers that a replica took over from its leader survive a kill, even before it has sealed a segment', () =>
  withDirectory(async (path) => {
    const logDirOf = () => ({ path, isTemporary: false });
    const assignment = { ...assigned, config: topicConfig({}) };
    const clock = new FakeClock();
    await withBrokers({ count: 1, durability: 'os', logDirOf, clock }, async (brokers) => {
      await brokers.get(1).assign([{ ...assignment, isExisting: false }], new Map());
      const producers = new ProducerStates();
      const batch = { producerId: 7, producerEpoch: 0, firstSequence: 0, baseOffset: 90, nextOffset: 91 };
      producers.apply({ ...batch, timestamp: 1 });
      brokers.replica(1, 0).log.restartAt(100, encodeProducers(producers, { offset: 100, leaderEpoch: 0 }));
      brokers.append(0, 3);
      await brokers.settle();
      await brokers.keepHouse();
    });
    await withBrokers({ count: 1, durability: 'os', logDirOf }, async (brokers) => {
      await brokers.get(1).assign([{ ...assignment, isExisting: true }], new Map());
      const { states } = segmentLogOf(brokers.replica(1, 0))?.producers ?? {};
      assert.is(states?.checkSequence(7, 0, 0, 1), 'duplicate');
      assert.is(states?.checkSequence(7, 0, 1, 1), 'next');
    });
  }));

test('the producers whose last records are deleted are on the device before the deletion is confirmed', () =>
  withDirectory(async (path) => {
    const logDirOf = () => ({ path, isTemporary: false });
    await withBrokers({ count: 1, durability: 'fsync', logDirOf }, async (brokers) => {
      await brokers.get(1).assign([{ ...assigned, config: topicConfig({}), isExisting: false }], new Map());
      const { log } = brokers.replica(1, 0);
      const producers = new ProducerStates();
      const batch = { producerId: 7, producerEpoch: 0, firstSequence: 0, baseOffset: 90, nextOffset: 91 };
      producers.apply({ ...batch, timestamp: 1 });
      log.restartAt(100, encodeProducers(producers, { offset: 100, leaderEpoch: 0 }));
      brokers.append(0, 3);
      while (brokers.replica(1, 0).hwm < 103) {
        await yieldToEventLoop();
        await brokers.settle();
      }
      const { error } = await brokers.get(1).deleteRecords(0, 103, 5_000);
      assert.is(error, 'NONE');
      assert.is(log.logStart, 103);
      assert.is(segmentLogOf(brokers.replica(1, 0))?.producers.needsSnapshot, false);
    });
  }));

test('a deletion reports what it has deleted, not what a later one deletes meanwhile', () =>
  withDirectory(async (path) => {
    const logDirOf = () => ({ path, isTemporary: false });
    await withBrokers({ count: 1, durability: 'os', logDirOf }, async (brokers) => {
      await brokers.get(1).assign([{ ...assigned, config: topicConfig({}), isExisting: false }], new Map());
      brokers.append(0, 3);
      await brokers.settle();
      const responses = await Promise.all(
        [1, 3].map((offset) => brokers.get(1).deleteRecords(0, offset, 5_000)),
      );
      assert.equal(
        responses.map(({ error, logStart }) => [error, logStart]),
        [
          ['NONE', 1],
          ['NONE', 3],
        ],
      );
    });
  }));

for (const ageMs of [0, 1e9])
  test(`records that are ${ageMs} ms old are kept for retention.ms although the wall clock is set`, () =>
    withDirectory(async (path) => {
      const logDirOf = () => ({ path, isTemporary: false });
      const clock = new FakeClock();
      clock.step(ageMs);
      await withBrokers({ count: 1, durability: 'os', logDirOf, clock }, async (brokers) => {
        const config = topicConfig({ 'retention.ms': 60_000 });
        await brokers.get(1).assign([{ ...assigned, config, isExisting: false }], new Map());
        brokers.append(0, 1);
        await brokers.settle();
        const { log } = brokers.replica(1, 0);
        for (const hours of [0, 24, -48]) {
          clock.step(hours * 3_600_000);
          await brokers.keepHouse();
          assert.is(log.logStart, 0);
        }
        for (let passedMs = 0; passedMs < 60_000; passedMs += CHECKPOINT_INTERVAL_MS)
          await brokers.keepHouse();
        assert.is(log.logStart, 1);
      });
    }));

test('many small segments are stored, however few bytes they hold', async () => {
  const found = await indexFiles({
    config: { 'segment.ms': 1_000 },
    rounds: 20,
    batches: 1,
    valueBytes: 100,
  });
  assert.ok((found.at(-1) as number) >= 8, `${found}`);
});

test('housekeeping of many logs lets the broker work in between', () =>
  withDirectory(async (path) => {
    const logDirOf = () => ({ path, isTemporary: true });
    const clock = new FakeClock();
    await withBrokers({ count: 1, durability: 'os', logDirOf, clock }, async (brokers) => {
      const partitions = Array.from({ length: 100 }, (_, id) => ({
        info: { ...assigned.info, id, partition: id },
        topicId: assigned.topicId,
        config: topicConfig({}),
        isExisting: false,
      }));
      await brokers.get(1).assign(partitions, new Map());
      let iterations = 0;
      clock.yieldToEventLoop = () => {
        iterations++;
        return yieldToEventLoop();
      };
      await brokers.keepHouse();
      assert.ok(iterations >= 10, `${iterations}`);
    });
  }));

test('storing many segments of one log lets the broker work in between', () =>
  withDirectory(async (path) => {
    const logDirOf = () => ({ path, isTemporary: false });
    const clock = new FakeClock();
    await withBrokers({ count: 1, durability: 'os', logDirOf, clock }, async (brokers) => {
      const config = topicConfig({ 'segment.bytes': 16_384, 'retention.bytes': -1 });
      await brokers.get(1).assign([{ ...assigned, config, isExisting: false }], new Map());
      for (let n = 0; n < 120; n++) brokers.append(0, 1, 15_000);
      await brokers.settle();
      /** The number of index files at each iteration of the broker. */
      const seen: number[] = [];
      clock.yieldToEventLoop = () => {
        seen.push(readdirSync(join(path, directoryOfT())).filter((name) => name.endsWith('.index')).length);
        return yieldToEventLoop();
      };
      await brokers.keepHouse();
      assert.ok((seen.at(-1) as number) >= 110, `${seen}`);
      for (const [n, count] of seen.entries()) assert.ok(count - (seen[n - 1] ?? 0) <= 4, `${seen}`);
    });
  }));

test.run();
