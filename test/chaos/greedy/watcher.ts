// An ordinary client in a thread of its own, which records how long each call takes.
import { parentPort, workerData } from 'node:worker_threads';
import { nowMs, systemClock } from '../../../src/engine/platform/clock.ts';
import { connect } from '../../../src/index.ts';

/** One call: a record is acknowledged by all replicas, and read again. */
export interface Sample {
  readonly endedAtMs: number;
  readonly tookMs: number;
}

const EVERY_MS = 5;
const { addresses, partitions } = workerData as { addresses: string[]; partitions: number };
const client = await connect({ brokers: addresses });
const producer = client.producer();
const offsets = new Map<number, number>();
let isOver = false;
parentPort?.once('message', () => {
  isOver = true;
});
for (let n = 0; !isOver; n++) {
  const partition = n % partitions;
  const beganMs = nowMs();
  const { offset } = await producer.send('watched', { partition, value: `${n}` });
  const { records } = await client.read('watched', { partition, offset });
  const endedAtMs = nowMs();
  if (offset !== (offsets.get(partition) ?? 0)) throw new Error(`offset ${offset} is not the next one`);
  if (String(records[0]?.value) !== `${n}`) throw new Error(`record ${offset} is not the one that was sent`);
  offsets.set(partition, offset + 1);
  parentPort?.postMessage({ endedAtMs, tookMs: endedAtMs - beganMs } satisfies Sample);
  await new Promise<void>((resolve) => systemClock.schedule(EVERY_MS, resolve));
}
await client.close();
