// Routine work on all groups is divided into slices. It uses no disk, so bounded-work.test.ts cannot count it.
// only in test:all: it commits tens of thousands of offsets
import { Registry } from 'prom-client';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Broker } from '../../../src/engine/broker/broker.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import { UNITS_PER_SLICE } from '../../../src/engine/platform/slice-scheduler.ts';
import type { Cluster } from '../../../src/index.ts';
import { Scrape } from '../../monitor/samples.ts';
import { nowMs, type Simulation, sleep, withCluster } from './fixtures.ts';

const PARTITIONS = 100;
/** The offsets of the groups fill this many slices. */
const SLICES = 3;
const OFFSETS = SLICES * UNITS_PER_SLICE;

function commitFor({ admin }: Cluster, groups: number): Promise<unknown> {
  return Promise.all(
    Array.from({ length: groups }, (_, n) => admin.resetOffsets(`group ${n}`, { topics: 't', to: 0 })),
  );
}

function withOffsets(
  scenario: (cluster: Cluster, simulation: Simulation) => Promise<void>,
  registry?: Registry,
): Promise<void> {
  return withCluster({ brokers: 1, partitions: PARTITIONS, registry }, async (cluster, simulation) => {
    await commitFor(cluster, OFFSETS / PARTITIONS);
    await scenario(cluster, simulation);
  });
}

async function yieldsDuring(clock: Clock, work: () => Promise<unknown>): Promise<number> {
  const { yieldToEventLoop } = clock;
  let yields = 0;
  clock.yieldToEventLoop = () => {
    yields++;
    return yieldToEventLoop();
  };
  await work();
  clock.yieldToEventLoop = yieldToEventLoop;
  return yields;
}

/** Adds up work by simulated time, which passes only while a thread waits or yields. */
class Pieces {
  readonly #work = new Map<number, number>();

  add(work: number): void {
    this.#work.set(nowMs(), (this.#work.get(nowMs()) ?? 0) + work);
  }

  get largest(): number {
    return Math.max(...this.#work.values());
  }
}

test('a broker and the main thread yield while they read all groups', () =>
  withOffsets(async (cluster, simulation) => {
    const { clock } = simulation.threadOf(1).broker as Broker;
    for (const each of [clock, cluster.coordinator.platform.clock])
      assert.ok((await yieldsDuring(each, () => cluster.problems())) >= SLICES - 1);
  }));

test('groups that expire together are deleted in pieces that do not grow with their number', async () => {
  const largest: number[] = [];
  const config = { 'offsets.retention.minutes': 1, 'offsets.topic.num.partitions': 2 };
  for (const groups of [100, 400])
    await withCluster({ brokers: 1, config }, async (cluster, simulation) => {
      await commitFor(cluster, groups);
      const broker = simulation.threadOf(1).broker as Broker;
      const appendOwn = broker.appendOwn.bind(broker);
      const appends = new Pieces();
      Object.assign(broker, {
        appendOwn: (...args: Parameters<typeof appendOwn>) => {
          appends.add(1);
          appendOwn(...args);
        },
      });
      await sleep(11 * 60_000);
      assert.equal(await cluster.admin.listGroups(), []);
      largest.push(appends.largest);
    });
  assert.ok(largest[0] > 0);
  assert.is(largest[1], largest[0]);
});

test('metricsText() yields after each slice of lines', () =>
  withOffsets(async (cluster) => {
    const yields = await yieldsDuring(cluster.coordinator.platform.clock, () => cluster.metricsText());
    // Each offset is read once, and has two lines.
    assert.ok(yields >= 3 * SLICES - 1);
  }));

test('a scrape is complete although its topic is deleted and its cluster closed during a yield', () =>
  withOffsets(async (cluster) => {
    const { clock } = cluster.coordinator.platform;
    const { yieldToEventLoop } = clock;
    clock.yieldToEventLoop = async () => {
      clock.yieldToEventLoop = yieldToEventLoop;
      await cluster.admin.deleteTopic('t');
      await cluster.close();
    };
    const scrape = await Scrape.of(cluster);
    assert.is(clock.yieldToEventLoop, yieldToEventLoop);
    assert.is(scrape.values('kafka_consumergroup_lag').length, OFFSETS);
    assert.is(scrape.values('kafka_topic_partition_leader', { topic: 't' }).length, PARTITIONS);
  }));

test('a registry gets each large metric in a piece of its own', () => {
  const registry = new Registry();
  return withOffsets(async () => {
    const samples = new Pieces();
    const collect = async (metric: { get(): Promise<{ values: unknown[] }> }) =>
      samples.add((await metric.get()).values.length);
    await Promise.all((registry.getMetricsAsArray() as never[]).map(collect));
    assert.ok(samples.largest >= OFFSETS && samples.largest < 2 * OFFSETS);
  }, registry);
});

test.run();
