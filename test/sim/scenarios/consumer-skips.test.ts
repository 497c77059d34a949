// only in test:all: consumer-topics.test.ts checks the warning itself
// When a consumer warns that it has skipped deleted records. test/test-kit/emptying.test.ts covers reset().
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster, Consumer, ConsumerOptions } from '../../../src/index.ts';
import { numbered } from '../../cluster/helpers.ts';
import { sleep, until, withCluster } from './fixtures.ts';

/** Starts a consumer of 't'. Each warning is kept as its code, followed by the numbers in its message. */
function watch(cluster: Cluster, options: Partial<ConsumerOptions> = {}) {
  const consumer = cluster.consumer({ group: 'g', topics: 't', ...options });
  const warnings: string[] = [];
  consumer.on('warning', ({ code, message }) =>
    warnings.push([code, ...(message.match(/\d+/g) ?? [])].join(' ')),
  );
  return { consumer, warnings };
}

function sendTen(cluster: Cluster, partition = 0): Promise<unknown> {
  return cluster.producer().sendBatch(
    't',
    numbered(10).map((record) => ({ ...record, partition })),
  );
}

function untilAt(consumer: Consumer, ...offsets: number[]): Promise<void> {
  return until(
    `the consumer is at ${offsets}`,
    () => `${consumer.lag.map(({ offset }) => offset)}` === `${offsets}`,
  );
}

for (const [from, continuesAt] of [
  ['earliest', 6],
  ['latest', 10],
] as const)
  test(`an overtaken group warns with the partition and both offsets, with from: '${from}'`, () =>
    withCluster({}, async (cluster) => {
      await sendTen(cluster);
      await cluster.admin.resetOffsets('g', { topics: 't', to: 2 });
      await cluster.admin.deleteRecords('t', { 0: 6 });
      const { consumer, warnings } = watch(cluster, { from });
      void consumer.run(() => undefined);
      // Longer than the throttle, which would hide a repeated warning.
      await sleep(70_000);
      assert.equal(warnings, [`OFFSET_OUT_OF_RANGE 0 2 ${continuesAt}`]);
    }));

test('two overtaken partitions cause one warning and two reset events', () =>
  withCluster({ partitions: 2 }, async (cluster) => {
    for (const partition of [0, 1]) await sendTen(cluster, partition);
    await cluster.admin.resetOffsets('g', { topics: 't', to: 'earliest' });
    await cluster.admin.deleteRecords('t', { 0: 6, 1: 6 });
    const { consumer, warnings } = watch(cluster);
    const resets: number[] = [];
    consumer.on('reset', ({ partition }) => resets.push(partition));
    await untilAt(consumer, 6, 6);
    assert.equal([warnings.length, resets.sort()], [1, [0, 1]]);
  }));

test('a consumer that is overtaken some time after a seek warns, and names its first unfinished record', () =>
  withCluster({}, async (cluster) => {
    for (let n = 0; n < 5; n++) await sendTen(cluster);
    const { consumer, warnings } = watch(cluster, { group: undefined, maxBytes: 1 });
    await untilAt(consumer, 0);
    consumer.seek('t', 0, 3);
    await sleep(100);
    await cluster.admin.deleteRecords('t', { 0: 45 });
    for await (const { offset } of consumer) {
      if (offset === 45) break;
      await sleep(100);
    }
    assert.equal(warnings, ['OFFSET_OUT_OF_RANGE 0 20 45 3']);
  }));

test('a first start, and a seek to either side of the log, do not warn', () =>
  withCluster({}, async (cluster) => {
    await sendTen(cluster);
    await cluster.admin.deleteRecords('t', { 0: 6 });
    for (const from of ['earliest', new Date(0)] as const) {
      const { consumer, warnings } = watch(cluster, { group: undefined, from });
      await untilAt(consumer, 6);
      for (const offset of [2, 50]) {
        consumer.seek('t', 0, offset);
        await untilAt(consumer, 6);
      }
      assert.equal(warnings, []);
    }
  }));

test('a committed offset beyond the end of the log does not warn', () =>
  withCluster({}, async (cluster) => {
    await sendTen(cluster);
    const { consumer: first } = watch(cluster);
    await untilAt(first, 0);
    first.pause();
    first.seek('t', 0, 50);
    await first.close();
    const { consumer, warnings } = watch(cluster);
    const resets: number[] = [];
    consumer.on('reset', ({ offset }) => resets.push(offset));
    await untilAt(consumer, 0);
    assert.equal([warnings, resets], [[], [50]]);
  }));

test('a recreated topic does not warn of skipped records, even if it starts above the old offset', () =>
  withCluster({}, async (cluster) => {
    await sendTen(cluster);
    const { consumer, warnings } = watch(cluster);
    void consumer.run(() => undefined);
    await untilAt(consumer, 10);
    consumer.pause();
    await cluster.admin.deleteTopic('t');
    await cluster.admin.createTopic('t');
    for (let n = 0; n < 2; n++) await sendTen(cluster);
    await cluster.admin.deleteRecords('t', { 0: 15 });
    consumer.resume();
    await untilAt(consumer, 20);
    assert.not.match(warnings.join(), 'OFFSET_OUT_OF_RANGE');
  }));

for (const [name, to, continuesAt, resets] of [
  ['takes effect', 8, 8, [2]],
  ['to a deleted offset falls back to `from`', 1, 6, [2, 1]],
] as const)
  test(`a seek in a listener of 'reset' ${name}`, () =>
    withCluster({}, async (cluster) => {
      await sendTen(cluster);
      await cluster.admin.resetOffsets('g', { topics: 't', to: 2 });
      await cluster.admin.deleteRecords('t', { 0: 6 });
      const { consumer } = watch(cluster);
      const seen: number[] = [];
      consumer.on('reset', ({ offset }) => {
        seen.push(offset);
        consumer.seek('t', 0, to);
      });
      await untilAt(consumer, continuesAt);
      assert.equal(seen, resets);
    }));

for (const [from, to, continuesAt] of [
  ['latest', 'earliest', 6],
  ['latest', new Date(0), 6],
  ['earliest', 'latest', 10],
] as const)
  test(`a listener's seek to ${JSON.stringify(to)} applies although a seek has caused the reset`, () =>
    withCluster({}, async (cluster) => {
      await sendTen(cluster);
      await cluster.admin.deleteRecords('t', { 0: 6 });
      const { consumer } = watch(cluster, { from });
      await untilAt(consumer, from === 'latest' ? 10 : 6);
      consumer.on('reset', () => consumer.seek('t', 0, to));
      consumer.seek('t', 0, 2);
      await untilAt(consumer, continuesAt);
    }));

test.run();
