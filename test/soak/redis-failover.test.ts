// only in soak: it waits for the failover of a Redis Cluster
// real threads
// time limit: 120 s
import { test } from 'uvu';
import { withRedisCluster } from '../interop/redis-cluster.ts';
import { testWith } from '../interop/servers.ts';
import { sleep, until } from '../threads/fixtures.ts';

const QUEUES = 8;
/** BullMQ resets a connection whose blocking read is a second late. */
const OUTAGE_MS = 4_000;
const LIMIT_MS = 30_000;

testWith('Redis')('idle workers and listeners go on after the failover of a Redis Cluster', () =>
  withRedisCluster(async ({ first, second, open }) => {
    await second.client.cluster('REPLICATE', first.id);
    await until('the replica is in sync', async () => /link_status:up/.test(await second.client.info()));
    const queues = await Promise.all(Array.from({ length: QUEUES }, (_, n) => open(`q${n}`)));
    const completed = new Set<string>();
    for (const queue of queues) {
      queue.on('completed', ({ id }) => completed.add(id));
      await queue.configure({});
      queue.process(() => 'done');
    }
    const runJobs = async (round: string): Promise<void> => {
      const ids = await Promise.all(queues.map((queue, n) => queue.send('job', { id: `${round}-${n}` })));
      await until(`each queue has run a job ${round}`, () => ids.every((id) => completed.has(id)), LIMIT_MS);
    };
    await runJobs('before');
    await first.server.stop();
    await sleep(OUTAGE_MS);
    await second.client.cluster('FAILOVER', 'TAKEOVER');
    await runJobs('after');
  }),
);

test.run();
