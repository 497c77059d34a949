// Takes all file descriptors of this process for 30 seconds while it sends jobs, and then waits until they have run.
import { closeSync, openSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Cluster, connect, openQueue } from '../../src/index.ts';

const OUTAGE_MS = 30_000;

const [dataDir, brokers] = process.argv.slice(2);
const cluster =
  brokers === '1'
    ? undefined
    : await Cluster.start({ dataDir, brokers: Number(brokers), listen: { port: 0 } });
const queue = cluster?.queue<number>('q') ?? (await openQueue<number>('q', { dataDir }));
const done = new Set<number>();
queue.process(({ value }) => void done.add(value));

const acknowledged: number[] = [];
let sent = 0;
async function trySend(): Promise<boolean> {
  const value = sent++;
  const [{ status }] = await Promise.allSettled([queue.send(value)]);
  if (status === 'fulfilled') acknowledged.push(value);
  return status === 'fulfilled';
}
await queue.send(-1);

// This worker's first thread starts during the outage.
const threaded = cluster?.queue('threaded') ?? (await openQueue('threaded', { dataDir }));
const threadedId = await threaded.send(0);
threaded.process(new URL('data:text/javascript,export default () => {}'));

const useTcp = async () =>
  cluster && (await connect({ brokers: cluster.addresses, deliveryTimeoutMs: 5_000 })).close();
let firstConnect: Promise<unknown> | undefined;

const taken: number[] = [];
const sends: Promise<boolean>[] = [];
for (const endMs = performance.now() + OUTAGE_MS; performance.now() < endMs; await sleep(20)) {
  // Like a server's waiting connections, this also takes each descriptor that Tidemark closes.
  try {
    for (;;) taken.push(openSync('/dev/null', 'r'));
  } catch {
    sends.push(trySend());
    firstConnect ??= useTcp().catch(() => undefined);
  }
}
for (const descriptor of taken) closeSync(descriptor);

await Promise.all(sends);
while (!(await trySend())) await sleep(100);
while (!acknowledged.every((value) => done.has(value))) await sleep(100);
while (cluster?.status().brokers.some(({ state }) => state !== 'running')) await sleep(100);
await firstConnect;
await useTcp();
await threaded.result(threadedId);
await threaded.close();
await queue.close();
await cluster?.close();
