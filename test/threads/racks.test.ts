// Replicas are spread over racks.
// time limit: 60 s
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';

function racksOf(cluster: Cluster): (string | null)[] {
  return cluster.status().brokers.map(({ rack }) => rack);
}

/** Every partition must have its replicas on that many racks. */
function assertSpread(cluster: Cluster, topic: string, racks: number): void {
  const rackOf = new Map(cluster.status().brokers.map(({ id, rack }) => [id, rack]));
  const found = cluster.status().topics.find(({ name }) => name === topic);
  for (const { replicas } of found?.partitions ?? [])
    assert.is(new Set(replicas.map((id) => rackOf.get(id))).size, racks, `${topic} on ${replicas}`);
}

test('replicas are spread over racks, which survive restarts and can be given to new brokers', async () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-racks-'));
  let cluster = await Cluster.start({ brokers: 4, dataDir, racks: ['a', 'a', 'b', 'b'] });
  try {
    await cluster.admin.createTopic('t', { partitions: 8, replicationFactor: 2 });
    assertSpread(cluster, 't', 2);
    assert.is(await cluster.addBroker({ rack: 'c' }), 5);
    assert.equal(racksOf(cluster), ['a', 'a', 'b', 'b', 'c']);
    await cluster.admin.createTopic('u', { partitions: 8, replicationFactor: 3 });
    assertSpread(cluster, 'u', 3);
    await cluster.faults.restart(3);
    assert.equal(racksOf(cluster), ['a', 'a', 'b', 'b', 'c']);
    await cluster.close();
    cluster = await Cluster.start({ dataDir });
    assert.equal(racksOf(cluster), ['a', 'a', 'b', 'b', 'c']);
    await cluster.close();
    cluster = await Cluster.start({ dataDir, racks: { 5: 'a' } });
    assert.equal(racksOf(cluster), ['a', 'a', 'b', 'b', 'a']);
    await cluster.admin.reassign('t', { replicationFactor: 1 });
    await cluster.admin.reassign('t', { replicationFactor: 2 });
    assertSpread(cluster, 't', 2);
  } finally {
    await cluster.close();
    rmSync(dataDir, { recursive: true });
  }
});

test('invalid racks are rejected', async () => {
  const start = (racks: unknown) =>
    Cluster.start({ brokers: 2, durability: 'memory', racks: racks as string[] });
  await assertRejected(start('a'), 'INVALID_ARGUMENT', /racks/);
  await assertRejected(start(['a', '']), 'INVALID_ARGUMENT', /broker 2/);
  const sparse: string[] = [];
  sparse[1] = 'b';
  await assertRejected(start(sparse), 'INVALID_ARGUMENT', /broker 1/);
  await assertRejected(start({ a: 'a' }), 'INVALID_ARGUMENT', /racks/);
  await assertRejected(start({ 3: 'c' }), 'INVALID_ARGUMENT', /broker 3/);
  await using cluster = await Cluster.start({ durability: 'memory' });
  await assertRejected(cluster.addBroker({ rack: 7 as never }), 'INVALID_ARGUMENT', /rack/);
  assert.equal(racksOf(cluster), [null]);
});

test.run();
