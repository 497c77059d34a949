import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { pageRecords } from '../../src/console/page-records.ts';
import type { ServedCluster } from '../../src/console/served-cluster.ts';
import type { ReadOptions } from '../../src/engine/client/read.ts';

/** What one poll of a topic with so many partitions asks for at once. */
async function askedBytes(count: number): Promise<number> {
  let bytes = 0;
  const partitions = Array.from({ length: count }, (_, id) => ({ id, logStart: 0, hwm: 9 }));
  const cluster = {
    status: () => ({ topics: [{ name: 't', partitions }] }),
    read: async (_: string, { maxBytes = 0 }: ReadOptions) => {
      bytes += maxBytes;
      return { records: [], nextOffset: 9, hwm: 9 };
    },
  } as unknown as ServedCluster;
  const request = { topic: 't', partition: undefined, offset: undefined, timestamp: undefined, count: 20 };
  await pageRecords(cluster, request);
  return bytes;
}

test('the memory for a poll of all partitions does not grow with their number', async () => {
  const one = await askedBytes(1);
  assert.ok(one > 0);
  assert.ok((await askedBytes(1_000)) <= one + 1_000);
});

test.run();
