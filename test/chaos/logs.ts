import type { Cluster, Isolation } from '../../src/index.ts';
import { numberIn, TOPIC } from './clients.ts';
import type { FinalLog } from './history.ts';

interface LogOptions {
  readonly topic?: string;
  readonly decode?: (value: Uint8Array | null) => number;
  readonly isolation?: Isolation;
}

/** Reads all partitions from their leaders. */
export async function readLogs(
  cluster: Cluster,
  partitions: number,
  { topic = TOPIC, decode = numberIn, isolation }: LogOptions = {},
): Promise<FinalLog[]> {
  const logs: FinalLog[] = [];
  for (let partition = 0; partition < partitions; partition++) {
    const offsets: number[] = [];
    const values: number[] = [];
    let end = 0;
    for (let from = 0; ; ) {
      const { records, nextOffset, hwm } = await cluster.read(topic, { partition, offset: from, isolation });
      for (const record of records) {
        offsets.push(record.offset);
        values.push(decode(record.value));
      }
      end = hwm;
      if (nextOffset === from) break;
      from = nextOffset;
    }
    logs.push({ partition, offsets, values, hwm: end });
  }
  return logs;
}
