// Queues on BullMQ, with one real server for all tests of a file.
import { test } from 'uvu';
import { Cluster, openQueue } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';
import { testSuite } from '../queue/suite/suite.ts';
import { type Server, startPostgres, startRedis, testWith } from './servers.ts';

export function testSuiteOn(name: 'Redis' | 'PostgreSQL'): void {
  let started: [Server, Cluster] | undefined;
  test.after(() => Promise.all([started?.[0].stop(), started?.[1].close()]).then(() => undefined));
  testSuite(testWith(name), async () => {
    started = await Promise.all([
      (name === 'Redis' ? startRedis : startPostgres)(),
      Cluster.start({ brokers: 1, durability: 'memory' }),
    ]);
    const [{ url }, client] = started;
    return {
      name,
      client,
      address: url,
      open: (queue, options) => openQueue(queue, { ...options, backend: bullmq({ connection: url }) }),
    };
  });
}
