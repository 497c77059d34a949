// What can grow, in which steps, and how a cluster of that size is made.
import { once } from 'node:events';
import { connect as connectSocket, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { Cluster, type ClusterOptions, type Consumer } from '../../../src/index.ts';

export interface Grown {
  readonly cluster: Cluster;
  /** Where the load writes to. */
  readonly topic: string;
  /** Returns the number of records consumed so far, if there are consumers. */
  readonly consumed?: () => number;
  /** How many groups read each record. */
  readonly groups?: number;
  /** Waits until all records are read. Rejects if a member was evicted, or the backlog does not end. */
  readonly catchUp?: () => Promise<void>;
  readonly close: () => Promise<void>;
}

export interface Dimension {
  /** What is counted, such as 'brokers'. */
  readonly what: string;
  readonly setting: string;
  readonly sizes: readonly number[];
  readonly grow: (size: number) => Promise<Grown>;
}

const TOPIC = 'growth';
const CATCH_UP_LIMIT_MS = 180_000;
/** A Kafka client's first request: its size, ApiVersions, version 0, number 1, no client id. */
const API_VERSIONS = Uint8Array.of(0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 255, 255);

async function clusterWith(partitions: number, options: ClusterOptions = {}): Promise<Cluster> {
  const { brokers = 3 } = options;
  const cluster = await Cluster.start({ brokers, ...options });
  const replicationFactor = Math.min(3, brokers);
  await cluster.admin.createTopic(TOPIC, { partitions, replicationFactor });
  return cluster;
}

function alone(cluster: Cluster): Grown {
  return { cluster, topic: TOPIC, close: () => cluster.close() };
}

/** Starts the consumers, and waits until each of them has its partitions. */
async function withConsumers(
  partitions: number,
  count: number,
  groupOf: (index: number) => string,
): Promise<Grown> {
  const cluster = await clusterWith(partitions);
  let consumed = 0;
  let evictions = 0;
  const consumers: Consumer[] = [];
  const assigned: Promise<unknown>[] = [];
  const running: Promise<void>[] = [];
  for (let index = 0; index < count; index++) {
    const consumer = cluster.consumer({ group: groupOf(index), topics: TOPIC, from: 'latest' });
    consumers.push(consumer);
    consumer.on('lost', () => evictions++);
    assigned.push(once(consumer, 'assigned'));
    running.push(
      readAll(consumer, (records) => {
        consumed += records;
      }),
    );
  }
  await Promise.all(assigned);
  const groups = new Set(consumers.map((_, index) => groupOf(index))).size;
  const catchUp = async (): Promise<void> => {
    const { partitions: ends } = cluster.status().topics.filter(({ name }) => name === TOPIC)[0];
    const isBehind = ({ lag }: Consumer): boolean =>
      lag.some((each) => each.lag > 0 || each.offset < ends[each.partition].hwm);
    const deadlineMs = performance.now() + CATCH_UP_LIMIT_MS;
    while (evictions === 0 && consumers.some(isBehind)) {
      if (performance.now() > deadlineMs)
        throw new Error(`The backlog has not ended in ${CATCH_UP_LIMIT_MS} ms.`);
      await sleep(100);
    }
    if (evictions > 0) throw new Error(`${evictions} members were evicted.`);
  };
  const close = async (): Promise<void> => {
    await Promise.all(consumers.map((consumer) => consumer.close()));
    await Promise.all(running);
    await cluster.close();
  };
  return { cluster, topic: TOPIC, consumed: () => consumed, groups, catchUp, close };
}

async function readAll(consumer: Consumer, add: (records: number) => void): Promise<void> {
  for await (const { records } of consumer.batches()) add(records.length);
}

/** Kafka clients that have connected, and then are silent. */
async function withConnections(count: number): Promise<Grown> {
  const cluster = await clusterWith(3, { listen: { port: 0 } });
  const sockets: Socket[] = [];
  for (let index = 0; index < count; index++) {
    const [host, port] = cluster.addresses[index % cluster.addresses.length].split(':');
    const socket = connectSocket(Number(port), host);
    await once(socket, 'connect');
    socket.write(API_VERSIONS);
    await once(socket, 'data');
    sockets.push(socket);
  }
  const close = async (): Promise<void> => {
    for (const socket of sockets) socket.destroy();
    await cluster.close();
  };
  return { cluster, topic: TOPIC, close };
}

export const DIMENSIONS: Readonly<Record<string, Dimension>> = {
  brokers: {
    what: 'brokers',
    setting: '3 partitions, with three replicas where there are three brokers',
    sizes: [1, 3, 10, 30, 100],
    grow: async (brokers) => alone(await clusterWith(3, { brokers })),
  },
  partitions: {
    what: 'partitions',
    setting: 'three brokers, three replicas of each partition',
    sizes: [1, 10, 100, 1000, 10_000],
    grow: async (partitions) => alone(await clusterWith(partitions)),
  },
  consumers: {
    what: 'consumers of one group',
    setting: 'three brokers, a topic with 1,000 partitions',
    sizes: [1, 10, 100, 1000],
    grow: (consumers) => withConsumers(1000, consumers, () => 'one'),
  },
  groups: {
    what: 'groups',
    setting: 'three brokers, three partitions; each group has one consumer, which reads all records',
    sizes: [1, 10, 100, 1000],
    grow: (groups) => withConsumers(3, groups, (index) => `group-${index}`),
  },
  connections: {
    what: 'idle Kafka clients',
    setting: 'three brokers, three partitions',
    // A broker limits its connections. The limit is lower if the process may open only a few files.
    sizes: [1, 10, 100, 1000, 4000],
    grow: withConnections,
  },
};
