// real threads
import { test } from 'uvu';
import { Cluster } from '../../../src/index.ts';
import { LONG_SESSION } from '../../threads/fixtures.ts';
import { checkRecreatedTopic, RECREATED_TOPIC_CHECKS } from './recreated-topic.ts';

let cluster: Cluster;
test.before(async () => {
  const config = { ...LONG_SESSION, 'group.initial.rebalance.delay.ms': 0 };
  cluster = await Cluster.start({ brokers: 3, durability: 'memory', listen: { port: 0 }, config });
});
test.after(() => cluster.close());

for (const check of RECREATED_TOPIC_CHECKS)
  test(check, () => checkRecreatedTopic(check, cluster, cluster.addresses));

test.run();
