// Writes a log of every kind, and checks that a cluster still has what was written.
import * as assert from 'uvu/assert';
import type { Cluster } from '../../src/index.ts';
import { partitionOf, recordsOf, valuesOf } from '../cluster/helpers.ts';
import { until } from './fixtures.ts';

/** The topic 't' has one batch for each. */
export const WRITTEN = Array.from({ length: 36 }, (_, n) => `${n}`.padEnd(1_000, '.'));
const FEW = WRITTEN.slice(0, 9);
const config = { 'segment.bytes': 16_384 };
const keyOf = (n: number): string => (n % 3 === 0 ? `${n}` : 'overwritten');
const isAborted = (n: number): boolean => n % 3 === 1;

/** The cluster needs a short maintenance interval. */
export async function writeEveryKind(cluster: Cluster): Promise<void> {
  const { admin } = cluster;
  for (const topic of ['t', 'transactions']) await admin.createTopic(topic, { config });
  await admin.createTopic('compacted', {
    config: { ...config, 'cleanup.policy': 'compact', 'min.cleanable.dirty.ratio': 0 },
  });
  const producer = cluster.producer();
  for (const [n, value] of WRITTEN.entries())
    await Promise.all(['t', 'compacted'].map((topic) => producer.send(topic, { key: keyOf(n), value })));
  const transactional = cluster.producer({ transactionalId: 'writer' });
  const abort = new Error('abort');
  await using queue = cluster.queue('jobs');
  for (const [n, value] of FEW.entries()) {
    await transactional
      .transaction(async (transaction) => {
        await transaction.send('transactions', { value });
        if (isAborted(n)) throw abort;
      })
      .catch((error) => assert.is(error, abort));
    await admin.resetOffsets(`group ${n}`, { topics: 't', to: n });
    await queue.send(value, { id: `job ${n}` });
  }
  await until(
    'all markers are written',
    () => partitionOf(cluster, 0, 'transactions').hwm === 2 * FEW.length,
  );
  await until(
    'the log is compacted',
    async () => (await recordsOf(cluster, 0, 'compacted')).length < WRITTEN.length,
  );
}

export async function assertEveryKind(cluster: Cluster): Promise<void> {
  assert.equal(await valuesOf(cluster), WRITTEN);
  assert.equal(
    await valuesOf(cluster, 0, 'transactions'),
    FEW.filter((_, n) => !isAborted(n)),
  );
  assert.equal(
    Object.fromEntries((await recordsOf(cluster, 0, 'compacted')).map(({ key, value }) => [key, `${value}`])),
    Object.fromEntries(WRITTEN.map((value, n) => [keyOf(n), value])),
  );
  await using queue = cluster.queue('jobs');
  assert.equal(
    (await queue.list()).map(({ id }) => id),
    FEW.map((_, n) => `job ${n}`),
  );
  for (const [n, value] of FEW.entries()) {
    assert.is((await queue.get(`job ${n}`))?.value, value);
    assert.is((await cluster.admin.describeGroup(`group ${n}`)).partitions[0].offset, n);
  }
}
