// Loops that retry in the background warn within ten seconds of an outage, once a minute, and not about a failover.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster, TidemarkError } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { startClientThread } from './client-thread.ts';
import { allInSync, sleep, takes, until, withCluster } from './fixtures.ts';

type Opener = Pick<Cluster, 'consumer' | 'queue'>;
type Start = (client: Opener, warn: (error: TidemarkError) => void) => { close(): Promise<void> };

const ignore = (): void => undefined;
/** Without a second broker, nothing can fence a paused one for this long, as with a paused host. */
const NO_FENCING = { 'broker.session.timeout.ms': 600_000 };

const LOOPS: readonly (readonly [name: string, topic: string, Start])[] = [
  ['a consumer', 't', (client, warn) => client.consumer({ topics: 't' }).on('warning', warn)],
  ['a worker', 'q', (client, warn) => client.queue('q').process(ignore).on('warning', warn)],
  ['a listener of events', 'q', (client, warn) => client.queue('q').on('warning', warn).on('failed', ignore)],
];

for (const [name, topic, start] of LOOPS) {
  const isConsumer = topic === 't';

  for (const [fault, repair, cause] of [
    ['kill', 'restart', 'LEADER_NOT_AVAILABLE'],
    ['pause', 'resume', 'REQUEST_TIMED_OUT'],
  ] as const)
    test(`${name} warns once about each outage after a ${fault} of its only broker`, () =>
      withCluster({ brokers: 1, partitions: 3, durability: 'os', config: NO_FENCING }, async (cluster) => {
        const warnings: TidemarkError[] = [];
        start(cluster, (warning) => warnings.push(warning));
        // The outages begin at different points of a long poll.
        for (const idleMs of [100, 3_900]) {
          await sleep(idleMs);
          await cluster.faults[fault](1);
          await takes(
            4_000,
            10_000,
            until('it warns', () => warnings.length > 0),
          );
          // The first outage outlasts the timeout of an attempt.
          await sleep(idleMs === 100 ? 40_000 : 5_000);
          const [first, ...others] = warnings;
          assert.equal(
            [first.code, (first.cause as TidemarkError).code, others],
            [isConsumer ? cause : 'QUEUE_UNAVAILABLE', cause, []],
          );
          await cluster.faults[repair](1);
          await sleep(22_000);
          warnings.length = 0;
        }
      }));

  test(`${name} warns if it starts while its broker is silent`, () =>
    withCluster({ brokers: 1, config: NO_FENCING }, async (cluster) => {
      await cluster.queue('q').ready();
      await cluster.faults.pause(1);
      await takes(4_000, 10_000, new Promise((resolve) => start(cluster, resolve)));
      await cluster.faults.resume(1);
    }));

  test(`${name} warns neither about failovers, nor after its own thread was blocked`, () =>
    withCluster({}, async (cluster, simulation) => {
      const warnings: TidemarkError[] = [];
      const { client, strand } = await startClientThread(cluster, simulation);
      start(client, (warning) => warnings.push(warning));
      for (const fault of ['kill', 'pause'] as const) {
        await sleep(3_900);
        const { leader } = partitionOf(cluster, 0, topic);
        await cluster.faults[fault](leader);
        await sleep(7_000);
        await cluster.faults[fault === 'kill' ? 'restart' : 'resume'](leader);
        await allInSync(cluster, topic);
      }
      for (let n = 0; n < 2; n++) {
        strand.stall(12_000);
        await sleep(12_010);
      }
      await client.close();
      assert.equal(warnings, []);
    }));

  test(`${name} that is closed during an outage does not warn later`, () =>
    withCluster({ brokers: 1, durability: 'os' }, async (cluster) => {
      const warnings: TidemarkError[] = [];
      const loop = start(cluster, (warning) => warnings.push(warning));
      await sleep(100);
      await cluster.faults.kill(1);
      await sleep(1_000);
      await loop.close();
      await sleep(10_000);
      assert.equal(warnings, []);
    }));
}

for (const fault of ['kill', 'pause'] as const)
  test(`a member of a group with an uncommitted record warns once a minute for each code after a ${fault}`, () =>
    withCluster({ brokers: 1, partitions: 3, durability: 'os', config: NO_FENCING }, async (cluster) => {
      const codes: string[] = [];
      const consumer = cluster.consumer({ group: 'g', topics: 't', commitEveryMs: 5_000 });
      void consumer.on('warning', ({ code }) => codes.push(code)).run(ignore);
      await sleep(500);
      await cluster.producer().send('t', { value: 'v' });
      await sleep(10);
      await cluster.faults[fault](1);
      for (let minute = 0; minute < 2; minute++) {
        await sleep(60_000);
        assert.ok(codes.length > 0);
        assert.equal(codes, [...new Set(codes)]);
        codes.length = 0;
      }
      await cluster.faults[fault === 'kill' ? 'restart' : 'resume'](1);
    }));

test.run();
