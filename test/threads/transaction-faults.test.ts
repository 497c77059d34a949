// Transactions while brokers are killed, hang, are cut off and restart. `npm run chaos` does the same for longer, at random.
// time limit: 180 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { checkTransactions, TransactionClients } from '../chaos/transactions.ts';
import { partitionOf } from '../cluster/helpers.ts';
import { allInSync, sleep, withCluster } from './fixtures.ts';

const partitions = 3;
const options = { durability: 'os', config: { 'broker.session.timeout.ms': 1_500 } } as const;
const PAUSE_MS = 500;

test('readers see whole transactions, and consumers copy each record once, whatever fails', () =>
  withCluster(options, async (cluster) => {
    const { faults } = cluster;
    const config = { 'min.insync.replicas': 2 };
    const clients = await TransactionClients.start(cluster, { seed: 1, partitions, config });
    const leader = (partition: number): number =>
      partitionOf(cluster, partition, 'chaos-transactions').leader;
    const healthy = async (): Promise<void> => {
      await sleep(PAUSE_MS);
      await allInSync(cluster, 'chaos-transactions');
    };
    await healthy();
    const killed = leader(0);
    await faults.kill(killed);
    await sleep(PAUSE_MS);
    await faults.restart(killed);
    await healthy();
    const hanging = leader(1);
    await faults.pause(hanging);
    await sleep(2_500);
    await faults.resume(hanging);
    await healthy();
    await faults.isolate([leader(2)]);
    await sleep(2_500);
    await faults.heal();
    await healthy();
    for (const broker of [1, 2, 3]) {
      await faults.restart(broker);
      await healthy();
    }
    const history = await clients.stop(cluster);
    assert.equal(checkTransactions(history), []);
    const outcomes = [...history.outcomes.values()];
    assert.ok(outcomes.includes('committed') && outcomes.includes('aborted') && history.seen.length > 0);
  }));

test.run();
