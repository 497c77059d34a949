// A leader that runs hands its records over before another broker leads.
// time limit: 120 s
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../src/index.ts';
import { partitionOf, recordsOf, text } from '../cluster/helpers.ts';
import type { AttachedTask } from './attached-worker.ts';
import { allInSync, until, withCluster } from './fixtures.ts';

const CHANGES = 3;
const WRITERS = ['a', 'b'];

/** Other threads write with acks 1 while `change` replaces the leader. Every acknowledged record must stay. */
function keepsAll(change: (cluster: Cluster, leader: number) => Promise<void>): Promise<void> {
  return withCluster({ brokers: 3 }, async (cluster) => {
    const acknowledged = new Int32Array(new SharedArrayBuffer(4));
    const writers = WRITERS.map((name) => {
      const end = 'close' as const;
      const task: AttachedTask = { handle: cluster.handle, name, records: 1e9, acks: 1, acknowledged, end };
      return new Worker(new URL('./attached-worker.js', import.meta.url), { workerData: task });
    });
    for (let n = 0; n < CHANGES; n++) {
      const enough = Atomics.load(acknowledged, 0) + 2_000;
      await until('more is written', () => Atomics.load(acknowledged, 0) >= enough);
      await change(cluster, partitionOf(cluster).leader);
      await allInSync(cluster);
    }
    const written = writers.map(async (writer) => {
      writer.postMessage('end');
      const [{ places }] = await once(writer, 'message');
      return places as { offset: number; value: string }[];
    });
    const places = (await Promise.all(written)).flat();
    await until('all is committed', () => {
      const { hwm, leo, leader } = partitionOf(cluster);
      return hwm === leo[leader];
    });
    const found = new Map<number, string | null>();
    for (const { offset, value } of await recordsOf(cluster)) found.set(offset, text(value));
    const lost = places.filter(({ offset, value }) => found.get(offset) !== value);
    assert.equal(lost.length, 0, `${lost.length} of ${places.length} acknowledged records are lost`);
  });
}

test('a broker that is stopped loses no record that it has acknowledged', () =>
  keepsAll(async (cluster, leader) => {
    await cluster.stopBroker(leader);
    await cluster.startBroker(leader);
  }));

test('nor does the leader of a partition that is reassigned', () =>
  keepsAll(async (cluster, leader) => {
    const others = [1, 2, 3].filter((id) => id !== leader);
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: others }]);
    await until('the partition has moved', () => partitionOf(cluster).replicas.length === 2);
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [...others, leader] }]);
  }));

test('nor does one that gives way to the preferred leader', () =>
  keepsAll(async (cluster, leader) => {
    const others = [1, 2, 3].filter((id) => id !== leader);
    // The order of the replicas says who is preferred.
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [...others, leader] }]);
    await cluster.admin.electLeaders();
    assert.is(partitionOf(cluster).leader, others[0]);
  }));

test('a leader that hangs is replaced all the same', () =>
  withCluster({ brokers: 3, sessionMs: 60_000 }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    const others = [1, 2, 3].filter((id) => id !== leader);
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [...others, leader] }]);
    await cluster.faults.pause(leader);
    await cluster.admin.electLeaders();
    assert.is(partitionOf(cluster).leader, others[0]);
    await cluster.producer({ acks: 1 }).send('t', { value: 'v' });
    await cluster.faults.resume(leader);
  }));

test.run();
