// A worker thread of a user's program that connects to a cluster in another thread.
import { parentPort, workerData } from 'node:worker_threads';
import { beforeThreadExit } from '../../src/engine/platform/thread-end.ts';
import { type ClusterHandle, connect } from '../../src/index.ts';

export interface AttachedTask {
  readonly handle: ClusterHandle;
  /** The first word of its keys and values. */
  readonly name: string;
  /** Records to write, ten a call. */
  readonly records: number;
  /** close: closes its client and ends by itself. exit: ends in the middle of requests. */
  readonly end: 'close' | 'exit';
  /** Counts acknowledged records, for a parent whose event loop is blocked. */
  readonly acknowledged?: Int32Array;
  /** The topic to create and write to. Default: 't', which exists. */
  readonly topic?: string;
  /** How many clients it connects. Only one of them writes. */
  readonly clients?: number;
}

const task = workerData as AttachedTask;
const { handle, name, records, end, acknowledged, topic = 't', clients = 1 } = task;
const client = await connect(handle);
for (let n = 1; n < clients; n++) await connect(handle);
if (topic !== 't') await client.admin.createTopic(topic);
const producer = client.producer();
const places: { partition: number; offset: number; value: string }[] = [];
for (let n = 0; n < records; n += 10) {
  const values = Array.from({ length: 10 }, (_, record) => `${name} ${n + record}`);
  const written = await producer.sendBatch(
    topic,
    values.map((value) => ({ key: value, value })),
  );
  for (const [record, place] of written.entries()) places.push({ ...place, value: values[record] });
  if (acknowledged !== undefined) Atomics.add(acknowledged, 0, values.length);
}
if (end === 'exit') {
  for (let n = 0; n < 1_000; n++) void producer.send(topic, { value: `lost ${n}` }).catch(() => {});
  void client.read(topic, { partition: 0, offset: 0, waitMs: 60_000 }).catch(() => {});
  // Must be called before a thread ends itself.
  beforeThreadExit();
  process.exit(0);
}
const { topics } = await client.status();
parentPort?.postMessage({ places, topics: topics.map((each) => each.name) });
await client.close();
