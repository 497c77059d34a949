// Routine work on all groups is divided into slices. It uses no disk, so bounded-work.test.ts cannot count it.
// only in test:all: it commits tens of thousands of offsets
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Broker } from '../../../src/engine/broker/broker.ts';
import type { Cluster } from '../../../src/index.ts';
import { nowMs, sleep, withCluster } from './fixtures.ts';

function commitFor({ admin }: Cluster, groups: number): Promise<unknown> {
  return Promise.all(
    Array.from({ length: groups }, (_, n) => admin.resetOffsets(`group ${n}`, { topics: 't', to: 0 })),
  );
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

test.run();
