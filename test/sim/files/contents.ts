// What an application can see of a cluster, as lists that are easy to compare.
import { crc32c } from '../../../native-free/crc32c/index.ts';
import type { ReadOptions } from '../../../src/engine/client/read.ts';
import type { ReadRecord } from '../../../src/engine/common/types.ts';
import { OFFSETS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import { METADATA_TOPIC } from '../../../src/engine/core/metadata/topic-name.ts';
import { type Cluster, TidemarkError } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';

/** The topics that hold ordinary records. Each has one partition. */
export const TOPICS = [
  'trimmed',
  'timed',
  'forever',
  'transactions',
  'compacted',
  'single',
  'empty',
] as const;
export type Topic = (typeof TOPICS)[number];
export const QUEUE = 'jobs';
export const GROUPS = ['first', 'second', 'third', 'fourth', 'fifth'] as const;

/** One way to look at a cluster. Later writes only add items to the end of its list. */
export interface View {
  readonly name: string;
  /** The topic whose log holds the items. */
  readonly topic: string;
  /** Set if the items are positions in a log, which move when records are lost. */
  readonly isPosition?: true;
  /** Set if `read` can ask a given replica instead of the leader. */
  readonly isPerReplica?: true;
  read(cluster: Cluster, broker?: number): Promise<string[]>;
}

export type Contents = ReadonlyMap<View, readonly string[]>;

/** The views of a cluster. They search for the timestamps of some records that it has now. */
export async function viewsOf(cluster: Cluster): Promise<View[]> {
  const present = [METADATA_TOPIC, ...cluster.status().topics.map(({ name }) => name)];
  const views = FIXED_VIEWS.filter(({ topic }) => present.includes(topic));
  for (const topic of TOPICS.filter((name) => present.includes(name))) {
    const records = await readAll(cluster, topic);
    const timestamps = records.filter((_, n) => n % 11 === 2).map(({ timestamp }) => timestamp);
    views.push(...topicViews(topic, timestamps));
  }
  return views;
}

export async function contentsOf(cluster: Cluster, views: readonly View[]): Promise<Contents> {
  return new Map(await Promise.all(views.map(async (view) => [view, await view.read(cluster)] as const)));
}

const FIXED_VIEWS: readonly View[] = [
  { name: 'topics', topic: METADATA_TOPIC, read: ({ admin }) => admin.listTopics() },
  {
    name: 'cluster settings',
    topic: METADATA_TOPIC,
    read: async ({ config }) => Object.entries(config).map((setting) => JSON.stringify(setting)),
  },
  {
    name: 'topic settings',
    topic: METADATA_TOPIC,
    read: async ({ admin }) =>
      Promise.all(
        (await admin.listTopics()).map(async (topic) =>
          JSON.stringify([topic, await admin.describeTopicConfig(topic)]),
        ),
      ),
  },
  {
    name: 'ACLs',
    topic: METADATA_TOPIC,
    read: async ({ admin }) => (await admin.listAcls()).map(({ resourceName }) => resourceName).sort(),
  },
  { name: 'group offsets', topic: OFFSETS_TOPIC, read: groupOffsetsOf },
  { name: 'jobs', topic: QUEUE, read: jobsOf },
  {
    name: 'read_uncommitted records',
    topic: 'transactions',
    read: async (cluster) =>
      (await readAll(cluster, 'transactions', { isolation: 'read_uncommitted' })).map(itemOf),
  },
];

function topicViews(topic: Topic, timestamps: readonly number[]): View[] {
  return [
    {
      name: `records of ${topic}`,
      topic,
      isPerReplica: true,
      read: async (cluster, broker) => {
        const records = await readAll(cluster, topic, { broker });
        return (topic === 'compacted' ? lastOfEachKey(records) : records).map(itemOf);
      },
    },
    {
      name: `log start of ${topic}`,
      topic,
      isPosition: true,
      read: async (cluster) => [`${await logStartOf(cluster, topic)}`],
    },
    {
      name: `search by time in ${topic}`,
      topic,
      isPosition: true,
      read: (cluster) =>
        Promise.all(
          timestamps.map(async (timestamp) => {
            const { records } = await cluster.read(topic, { partition: 0, timestamp, maxBytes: 1 });
            return `${timestamp} at ${records[0]?.offset}`;
          }),
        ),
    },
  ];
}

async function logStartOf(cluster: Cluster, topic: string): Promise<number> {
  // The status has no log start without a leader. A read waits for one, or rejects with the reason.
  while (partitionOf(cluster, 0, topic).leader === -1)
    await cluster.read(topic, { partition: 0, timestamp: 0 });
  return partitionOf(cluster, 0, topic).logStart;
}

export async function readAll(
  cluster: Cluster,
  topic: string,
  options: Partial<ReadOptions> = {},
): Promise<ReadRecord[]> {
  const found: ReadRecord[] = [];
  for (let offset = await logStartOf(cluster, topic); ; ) {
    const { records, nextOffset, hwm } = await cluster.read(topic, { ...options, partition: 0, offset });
    found.push(...records);
    if (nextOffset >= hwm || nextOffset <= offset) return found;
    offset = nextOffset;
  }
}

/** A compacted log may also have overwritten records, depending on how far compaction has come. */
function lastOfEachKey(records: readonly ReadRecord[]): ReadRecord[] {
  const last = new Map(records.map((record) => [String(record.key), record]));
  return records.filter((record) => last.get(String(record.key)) === record);
}

function itemOf({ offset, timestamp, key, value }: ReadRecord): string {
  return `${offset}: ${key} at ${timestamp}, CRC ${value && crc32c(value)}`;
}

async function groupOffsetsOf({ admin }: Cluster): Promise<string[]> {
  const items: string[] = [];
  for (const group of GROUPS) {
    try {
      const { partitions } = await admin.describeGroup(group);
      items.push(...partitions.map(({ topic, offset }) => `${group} in ${topic} at ${offset}`));
    } catch (error) {
      if (!(error instanceof TidemarkError) || error.code !== 'GROUP_ID_NOT_FOUND') throw error;
    }
  }
  return items;
}

/** Leaves out failed jobs, with which a queue reports its corrupt entries. */
async function jobsOf(cluster: Cluster): Promise<string[]> {
  const jobs = await cluster.queue(QUEUE).list({ state: 'waiting' });
  return jobs.map(({ id, value }) => `${id}, CRC ${crc32c(Buffer.from(String(value)))}`);
}
