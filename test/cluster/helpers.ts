// What tests ask of a cluster, on real threads and in the simulator.
import type { Cluster, PartitionStatus, ReadRecord, RecordInput, TopicConfigInput } from '../../src/index.ts';

/** Describes the topic 't', which exists when a test begins. */
export interface TopicOptions {
  readonly partitions?: number;
  readonly replicationFactor?: number;
  readonly topicConfig?: TopicConfigInput;
}

export function partitionOf(cluster: Cluster, partition = 0, topic = 't'): PartitionStatus {
  const found = cluster.status().topics.find(({ name }) => name === topic)?.partitions[partition];
  if (found === undefined) throw new Error(`no partition ${partition} of ${topic}`);
  return found;
}

export function stateOf(cluster: Cluster, broker: number): string | undefined {
  return cluster.status().brokers.find(({ id }) => id === broker)?.state;
}

/** Whether every replica of a topic is in the ISR of its partition. */
export function isInSync(cluster: Cluster, topic: string): boolean {
  const { partitions = [] } = cluster.status().topics.find(({ name }) => name === topic) ?? {};
  return partitions.every(({ isr, replicas }) => isr.length === replicas.length);
}

/** All committed records of a partition, in as many reads as that takes. */
export async function recordsOf(cluster: Cluster, partition = 0, topic = 't'): Promise<ReadRecord[]> {
  const found: ReadRecord[] = [];
  const { logStart, hwm } = partitionOf(cluster, partition, topic);
  for (let offset = logStart; offset < hwm; ) {
    const { records, nextOffset } = await cluster.read(topic, { partition, offset });
    found.push(...records);
    offset = nextOffset;
  }
  return found;
}

export async function valuesOf(cluster: Cluster, partition = 0, topic = 't'): Promise<(string | null)[]> {
  return (await recordsOf(cluster, partition, topic)).map(({ value }) => text(value));
}

/** Records with the values "0", "1" and so on, from `from`, padded with dots to `size` bytes. */
export function numbered(count: number, size = 0, from = 0): RecordInput[] {
  return Array.from({ length: count }, (_, n) => ({ value: `${from + n}`.padEnd(size, '.') }));
}

export function text(bytes: Uint8Array | null): string | null {
  return bytes === null ? null : Buffer.from(bytes).toString();
}
