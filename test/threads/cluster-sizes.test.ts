// Every small cluster can gain a broker, or lose any one, and then has the voters of a new cluster of its size.
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';
import { numbered } from '../cluster/helpers.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { sampleOf } from '../tools/quick.ts';
import { assertReplicated, LONG_SESSION, until } from './fixtures.ts';

/** The number of voters, indexed by the number of brokers. */
const VOTERS = [0, 1, 1, 3, 3, 5, 5, 5];

const changes = [1, 2, 3, 4, 5, 6].flatMap((brokers) => [
  { brokers, removed: undefined },
  ...Array.from({ length: brokers > 1 ? brokers : 0 }, (_, n) => ({ brokers, removed: n + 1 })),
]);

for (const { brokers, removed } of sampleOf(changes, 4))
  test(`a cluster of ${brokers} ${removed === undefined ? 'gains a broker' : `loses broker ${removed}`}`, async () => {
    const cluster = await Cluster.start({ brokers, config: LONG_SESSION });
    try {
      const replicationFactor = Math.max(1, Math.min(3, brokers - 1));
      await cluster.admin.createTopic('t', { partitions: brokers, replicationFactor });
      await cluster.producer().sendBatch('t', numbered(10));
      if (removed === undefined) await cluster.addBroker();
      else await cluster.removeBroker(removed, { reassign: true });
      const ids = cluster.status().brokers.map(({ id }) => id);
      assert.is(ids.length, brokers + (removed === undefined ? 1 : -1));
      await until('the voters match the brokers', () => {
        const { voters } = cluster.status().quorum;
        return voters.length === VOTERS[ids.length] && voters.every((id) => ids.includes(id));
      });
      await cluster.admin.createTopic('u');
      await cluster.producer().sendBatch('t', numbered(10));
      await assertReplicated(cluster, 20);
    } finally {
      await cluster.close();
    }
  });

for (const [brokers, what] of [
  [3, 'removed'],
  [2, 'spare'],
] as const)
  test(`a cluster of ${brokers} does not need the directory of a ${what} broker for its metadata`, () =>
    withDirectory(async (dataDir) => {
      let cluster = await Cluster.start({ brokers, dataDir, config: LONG_SESSION });
      try {
        if (what === 'removed') {
          await cluster.removeBroker(brokers);
          await cluster.close();
          cluster = await Cluster.start({ dataDir, config: LONG_SESSION });
          assert.equal([...cluster.coordinator.metadataLogEnds.keys()].sort(), [1, 2]);
        }
        rmSync(join(dataDir, `broker-${brokers}`), { recursive: true });
      } finally {
        await cluster.close();
      }
    }));

test.run();
