// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { until, withCluster } from '../../threads/fixtures.ts';
import { connectAsToKafka } from '../../threads/kafka-client.ts';

test('a client spreads partitions over brokers that do not do so themselves', () =>
  withCluster({ partitions: 6, replicationFactor: 1, listen: { port: 0 } }, async (cluster) => {
    const client = await connectAsToKafka(cluster);
    const { admin } = client;
    const leadersIn = (loads: readonly { readonly leaders: number }[]): string =>
      loads.map(({ leaders }) => leaders).join();
    /** Brokers hear of the last change a little later. */
    const settled = (leaders: string): Promise<void> =>
      until(`the brokers lead ${leaders} partitions`, async () => {
        if ((await admin.listReassignments()).length > 0) return false;
        return leadersIn((await admin.rebalance({ dryRun: true })).before) === leaders;
      });
    await admin.reassign([0, 1, 2, 3, 4, 5].map((partition) => ({ topic: 't', partition, replicas: [2] })));
    await settled('0,6,0');
    const { moves, after } = await admin.rebalance({ dryRun: true });
    assert.equal([moves.length, leadersIn(after)], [4, '2,2,2']);
    await admin.rebalance();
    await settled('2,2,2');
    assert.equal((await admin.rebalance()).moves, []);
    await admin.rebalance({ brokers: [3] });
    await settled('0,0,6');
    await assertRejected(admin.rebalance({ brokers: [7] }), 'INVALID_REPLICA_ASSIGNMENT');
    await client.close();
  }));

test.run();
