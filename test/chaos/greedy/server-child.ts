// The cluster that greedy clients attack, in a process of its own: its memory can be measured alone.
import { gzipSync } from 'node:zlib';
import { Cluster, connect } from '../../../src/index.ts';
import { recordCrashes } from '../crashes.ts';

recordCrashes(process.ppid);

export interface Served {
  readonly addresses: readonly string[];
}

export interface ServerStatus {
  readonly rssBytes: number;
  /** Brokers that do not run, with their state. */
  readonly down: readonly string[];
}

const RECORDS = 2_000;
const PARTITIONS = 12;

const cluster = await Cluster.start({ brokers: 3, listen: { port: 0 } });
const client = await connect({ brokers: cluster.addresses });
const topics = { watched: {}, plain: {}, packed: {}, compacted: { 'cleanup.policy': 'compact' } } as const;
for (const [name, config] of Object.entries(topics))
  await cluster.admin.createTopic(name, { partitions: PARTITIONS, replicationFactor: 3, config });
const records = Array.from({ length: RECORDS }, (_, n) => ({
  partition: n % PARTITIONS,
  key: `${n}`,
  value: gzipSync(`${n}`.repeat(100)).toString('base64'),
}));
for (const name of ['plain', 'packed', 'compacted'])
  await client.producer({ compression: name === 'packed' ? 'gzip' : 'none' }).sendBatch(name, records);
const queue = client.queue('jobs');
for (let n = 0; n < 100; n++) await queue.send(`${n}`);
for (const group of ['g0', 'g1', 'g2']) {
  const consumer = client.consumer({ group, topics: ['plain', 'packed'] });
  let count = 0;
  for await (const _ of consumer) if (++count === 100) break;
  await consumer.close();
}
process.send?.({ addresses: cluster.addresses } satisfies Served);
process.on('message', () => {
  const down = cluster
    .status()
    .brokers.filter(({ state }) => state !== 'running')
    .map(({ id, state }) => `broker ${id} is ${state}`);
  process.send?.({ rssBytes: process.memoryUsage().rss, down } satisfies ServerStatus);
});
process.once('disconnect', () => process.exit());
