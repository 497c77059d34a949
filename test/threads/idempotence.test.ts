// Idempotent producers while leaders die and responses are lost: each batch is in the log once.
// time limit: 180 s
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';
import { partitionOf, valuesOf } from '../cluster/helpers.ts';
import { sampleOf } from '../tools/quick.ts';
import { allInSync, assertReplicated, until, withCluster } from './fixtures.ts';
import { IdempotentClient } from './idempotent-client.ts';

const CONFIG = { 'min.insync.replicas': 2, 'segment.bytes': 16_384 } as const;

/** Every sequence number must be there once, in order, at the offset that its producer got. */
async function assertOnceEach(cluster: Cluster, client: IdempotentClient): Promise<void> {
  const found = (await valuesOf(cluster)).map(Number);
  assert.equal(
    found,
    Array.from({ length: client.produced }, (_, n) => n),
  );
  for (const [sequence, offset] of client.places) assert.is(found[offset], sequence);
}

for (const durability of sampleOf(['os', 'memory'] as const, 1)) {
  test(`${durability}: leaders die under load and responses are lost, but no batch is lost or duplicated`, () =>
    withCluster({ durability, topicConfig: CONFIG }, async (cluster) => {
      const client = await IdempotentClient.open(cluster);
      let isOver = false;
      const running = client.run(() => isOver);
      // If the test fails earlier, that error is the one to report.
      running.catch(() => undefined);
      for (let round = 0; round < 6; round++) {
        const before = client.places.size;
        await until('more batches are acknowledged', () => client.places.size >= before + 20);
        const { leader } = partitionOf(cluster);
        await cluster.faults.kill(leader);
        await cluster.faults.restart(leader);
        await allInSync(cluster);
      }
      isOver = true;
      await running;
      await assertOnceEach(cluster, client);
      await assertReplicated(cluster, client.produced);
      assert.ok(client.lost > 0);
      assert.ok((client.errors.get('BROKER_FAILED') ?? 0) > 0, 'no request was under way when a leader died');
      assert.is(client.errors.get('UNKNOWN_PRODUCER_ID') ?? 0, 0);
      await client.close();
    }));
}

for (const start of ['trusts', 'scans'] as const) {
  test(`a restart that ${start} the logs restores all producers, and does not reuse their ids`, async () => {
    const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-idempotence-'));
    const ids = new Set<number>();
    let before: IdempotentClient | undefined;
    try {
      for (let incarnation = 1; incarnation <= 3; incarnation++) {
        const cluster = await Cluster.start({ brokers: 3, dataDir, config: CONFIG });
        if (incarnation === 1) await cluster.admin.createTopic('t', { partitions: 1 });
        const other = await IdempotentClient.open(cluster);
        const client = await IdempotentClient.open(cluster, before);
        ids.add(other.producer.producerId).add(client.producer.producerId);
        assert.is(ids.size, incarnation + 1);
        await client.run(() => client.produced >= 500 * incarnation);
        await assertOnceEach(cluster, client);
        await other.close();
        await client.close();
        before = client;
        await cluster.close();
        if (start === 'trusts') continue;
        for (const broker of [1, 2, 3]) rmSync(join(dataDir, `broker-${broker}`, 'closed-logs-checkpoint'));
      }
    } finally {
      rmSync(dataDir, { recursive: true, force: true });
    }
  });
}

test.run();
