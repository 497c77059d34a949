import type { Cluster, Consumer } from '../../src/index.ts';
import { text } from '../cluster/helpers.ts';

export const GROUP = { group: 'g', topics: 't' } as const;

/** The values of the next records of a loop that ends by break, so that the last one stays undone. */
export async function take(consumer: Consumer, count: number): Promise<(string | null)[]> {
  const values: (string | null)[] = [];
  for await (const { value } of consumer) {
    values.push(text(value));
    if (values.length === count) break;
  }
  return values;
}

export function texts(count: number, from = 0): string[] {
  return Array.from({ length: count }, (_, n) => `${from + n}`);
}

/** What another member of the group begins with. */
export async function nextOfGroup(cluster: Cluster): Promise<string | null> {
  const consumer = cluster.consumer(GROUP);
  const [value] = await take(consumer, 1);
  await consumer.close();
  return value;
}
