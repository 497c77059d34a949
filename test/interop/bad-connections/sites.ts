// The remote backends, each behind a proxy.
import { Cluster, connect, openQueue, type Queue, type QueueOptions } from '../../../src/index.ts';
import { bullmq } from '../../../src/queue/backends/bullmq/index.ts';
import { SILENT } from '../../queue/api-fixtures.ts';
import { freePorts, LONG_SESSION } from '../../threads/fixtures.ts';
import { TcpProxy } from '../../tools/proxy.ts';
import { type StoreName, sharedServers } from '../servers.ts';

export type Backend = 'TCP' | StoreName;

export const PASSWORD = 'never-in-an-error';
const QUEUE = 'jobs';
const DEFAULT_TIMEOUT_MS = 30_000;

/** One queue on a server, and a proxy in front of that server. Sites share no jobs, so they can run side by side. */
export interface Site extends AsyncDisposable {
  readonly proxy: TcpProxy;
  /** Opens the queue through the proxy. A call waits up to `timeoutMs` for an unavailable server. */
  openProxied<Value>(options: QueueOptions<Value>, timeoutMs?: number): Promise<Queue<Value>>;
  /** Opens the same queue on a path that no fault touches. */
  openDirect<Value>(options: QueueOptions<Value>): Promise<Queue<Value>>;
}

const openServerOf = sharedServers();
const protectedServerOf = sharedServers({ password: PASSWORD });
let sites = 0;

/** With `hasLogin`, the server asks for PASSWORD, which costs CPU time for each connection. */
export function startSite(backend: Backend, { hasLogin = false } = {}): Promise<Site> {
  return backend === 'TCP' ? startTcpSite(hasLogin) : startBullMQSite(backend, hasLogin);
}

/** A broker advertises only one address, so each proxy needs a cluster of its own. */
async function startTcpSite(hasLogin: boolean): Promise<Site> {
  const port = await freePorts();
  const proxy = await TcpProxy.start(port);
  const cluster = await Cluster.start({
    brokers: 1,
    durability: 'memory',
    logger: SILENT,
    config: LONG_SESSION,
    listen: { port, advertise: proxy.address, ...(hasLogin && { users: { worker: PASSWORD } }) },
  });
  const sasl = { mechanism: 'SCRAM-SHA-256', username: 'worker', password: PASSWORD } as const;
  const clients: Pick<Queue, 'close'>[] = [];
  return {
    proxy,
    async openProxied(options, deliveryTimeoutMs = DEFAULT_TIMEOUT_MS) {
      const client = await connect({
        brokers: [proxy.address],
        deliveryTimeoutMs,
        ...(hasLogin && { sasl }),
      });
      clients.push(client);
      return client.queue(QUEUE, options);
    },
    openDirect: async (options) => cluster.queue(QUEUE, options),
    async [Symbol.asyncDispose]() {
      await closeAll(proxy, clients);
      await cluster.close({ timeoutMs: DEFAULT_TIMEOUT_MS });
    },
  };
}

async function startBullMQSite(store: StoreName, hasLogin: boolean): Promise<Site> {
  const { url } = await (hasLogin ? protectedServerOf : openServerOf)(store);
  const { host, port } = new URL(url);
  const proxy = await TcpProxy.start(Number(port));
  // The queues of one prefix or schema would serve each other's timers.
  const place = `site${++sites}`;
  const queues: Pick<Queue, 'close'>[] = [];
  async function open<Value>(address: string, options: QueueOptions<Value>, timeoutMs = DEFAULT_TIMEOUT_MS) {
    const connectionString = url.replace(host, address);
    const backend =
      store === 'Redis'
        ? bullmq({ connection: connectionString, prefix: place, timeoutMs })
        : bullmq({ connection: { connectionString, schema: place, migrate: true }, timeoutMs });
    const queue = await openQueue<Value>(QUEUE, { ...options, backend });
    queues.push(queue);
    return queue;
  }
  return {
    proxy,
    openProxied: (options, timeoutMs) => open(proxy.address, options, timeoutMs),
    openDirect: (options) => open(host, options),
    [Symbol.asyncDispose]: () => closeAll(proxy, queues),
  };
}

/** Restores the connections first, so that a test can still report a close that hangs during a fault. */
async function closeAll(proxy: TcpProxy, opened: Pick<Queue, 'close'>[]): Promise<void> {
  proxy.restore();
  await Promise.allSettled(opened.map((each) => each.close({ timeoutMs: 0 })));
  await proxy.close();
}
