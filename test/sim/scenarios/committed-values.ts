import type { Cluster } from '../../../src/index.ts';
import { text } from '../../cluster/helpers.ts';

/** The values that a reader of committed records gets now, partition by partition. Transactions may be open. */
export async function committedValues(cluster: Cluster, topic: string): Promise<(string | null)[]> {
  const values: (string | null)[] = [];
  const { partitions = [] } = cluster.status().topics.find(({ name }) => name === topic) ?? {};
  // The log start is -1 while a partition has no leader.
  for (const [partition, { logStart }] of partitions.entries())
    for (let offset = Math.max(0, logStart); ; ) {
      const { records, nextOffset } = await cluster.read(topic, { partition, offset });
      values.push(...records.map(({ value }) => text(value)));
      if (nextOffset === offset) break;
      offset = nextOffset;
    }
  return values;
}
