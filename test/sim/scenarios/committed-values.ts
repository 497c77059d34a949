import type { Cluster } from '../../../src/index.ts';
import { text } from '../../cluster/helpers.ts';

/** The values that a reader of committed records gets now, partition by partition. Transactions may be open. */
export async function committedValues(cluster: Cluster, topic: string): Promise<(string | null)[]> {
  const values: (string | null)[] = [];
  const { partitions = [] } = cluster.status().topics.find(({ name }) => name === topic) ?? {};
  for (const partition of partitions.keys())
    for (let offset = 0; ; ) {
      const { records, nextOffset } = await cluster.read(topic, { partition, offset });
      values.push(...records.map(({ value }) => text(value)));
      if (nextOffset === offset) break;
      offset = nextOffset;
    }
  return values;
}
