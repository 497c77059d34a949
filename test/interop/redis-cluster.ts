// A Redis Cluster of two nodes, and a queue on it.
import { Cluster, Redis } from 'ioredis';
import { openQueue, type Queue, type QueueOptions } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';
import { ignore } from '../queue/api-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { type Server, startRedis } from './servers.ts';

export const HOST = '127.0.0.1';
export const PREFIX = '{bull}';
const LAST_SLOT = 16_383;

interface Node {
  readonly server: Server;
  readonly port: number;
  readonly id: string;
  /** Is connected to this node alone. */
  readonly client: Redis;
}

interface Setup {
  /** Has all slots. */
  readonly first: Node;
  /** A primary without slots. */
  readonly second: Node;
  /** Opens a queue with a client of its own. */
  open(name: string, options?: QueueOptions): Promise<Queue>;
}

export async function withRedisCluster(run: (setup: Setup) => Promise<void>): Promise<void> {
  const cleanUps: (() => unknown)[] = [];
  const startNode = async (): Promise<Node> => {
    const server = await startRedis({}, (port) => ({
      'cluster-enabled': 'yes',
      'cluster-port': port + 1,
      'repl-diskless-sync-delay': 0,
    }));
    const client = new Redis(server.url).on('error', ignore);
    cleanUps.push(server.stop, () => client.disconnect());
    return { server, client, port: Number(new URL(server.url).port), id: await client.cluster('MYID') };
  };
  try {
    const [first, second] = [await startNode(), await startNode()];
    await first.client.cluster('ADDSLOTSRANGE', 0, LAST_SLOT);
    await first.client.call('CLUSTER', 'MEET', HOST, second.port, second.port + 1);
    for (const { client } of [first, second])
      await until('the cluster is up', async () =>
        /state:ok.*known_nodes:2/s.test(await client.cluster('INFO')),
      );
    const open = async (name: string, options?: QueueOptions): Promise<Queue> => {
      const nodes = [first, second].map(({ port }) => ({ host: HOST, port }));
      // With fewer redirections, ioredis gives up on a request sooner, which shortens the tests.
      const connection = new Cluster(nodes, { maxRedirections: 3 }).on('error', ignore);
      cleanUps.push(() => connection.disconnect());
      const queue = await openQueue(name, { ...options, backend: bullmq({ connection, prefix: PREFIX }) });
      cleanUps.push(() => queue.close({ timeoutMs: 0 }));
      return queue.on('warning', ignore);
    };
    await run({ first, second, open });
  } finally {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  }
}
