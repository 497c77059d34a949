// `npm run bench -- waiting`: what it costs to wait for many results, and to read beside idle consumers.
import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, Cluster, connect, openQueue } from '../../src/index.ts';
import { median } from '../common/statistics.ts';
import { rejectArguments } from '../options.ts';
import { ratioText, rounded } from '../report/text.ts';

const ROUNDS = 5;
const JOBS = 20_000;
const MANY_JOBS = 250_000;
const CONCURRENCY = 256;
const CONSUMERS = 100;
const CONSUMER_START_MS = 500;
const READING_MS = 1_000;
const BURST = 5_000;
const LIMIT_MS = 600_000;
const TOPIC = 'events';

/** Runs the measurements in turn, and returns the median of each. A first round warms up. */
async function alternate(...measurements: (() => Promise<number>)[]): Promise<number[]> {
  const samples = measurements.map((): number[] => []);
  for (let round = 0; round <= ROUNDS; round++)
    for (const [index, measure] of measurements.entries()) samples[index].push(await measure());
  return samples.map((values) => median(values.slice(1)));
}

async function results(): Promise<void> {
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-bench-'));
  const queue = await openQueue<number>('jobs', { dataDir });
  /** Returns the CPU time of all threads for sending, running and awaiting a job, in microseconds. */
  const cost = async (count: number, wait: (ids: string[]) => Promise<unknown>): Promise<number> => {
    const before = process.cpuUsage();
    const waiting = wait(await queue.sendBatch(Array.from({ length: count }, (_, value) => ({ value }))));
    const worker = queue.process(({ value }) => value, { concurrency: CONCURRENCY });
    await waiting;
    await worker.close();
    const { user, system } = process.cpuUsage(before);
    return (user + system) / count;
  };
  const allResults = (ids: string[]) => Promise.all(ids.map((id) => queue.result(id)));
  const [idle, few] = await alternate(
    () => cost(JOBS, () => queue.idle()),
    () => cost(JOBS, allResults),
  );
  const many = await cost(MANY_JOBS, allResults);
  await queue.close();
  console.log(
    `result() of ${rounded(JOBS)} jobs: ${rounded(few)} µs of CPU time per job, ${ratioText(few / idle)} times that of idle(). ` +
      `Of ${rounded(MANY_JOBS)} jobs: ${ratioText(many / few)} times as much per job`,
  );
}

const readAt = (client: Client, offset: number) => client.read(TOPIC, { partition: 0, offset, maxBytes: 1 });

/** Returns the mean time of a read in milliseconds, because a median would hide the reads that stall. */
async function readBeside(client: Client, idleConsumers: number): Promise<number> {
  const consumers = Array.from({ length: idleConsumers }, () =>
    client.consumer({ topics: TOPIC, from: 'latest' }),
  );
  const running = consumers.map((consumer) => consumer.run(() => undefined));
  await sleep(CONSUMER_START_MS);
  const startedMs = performance.now();
  let count = 0;
  for (; performance.now() - startedMs < READING_MS; count++) await readAt(client, 0);
  const meanMs = (performance.now() - startedMs) / count;
  await Promise.all([...consumers.map((consumer) => consumer.close()), ...running]);
  return meanMs;
}

/** Returns the reads per second. Each read has its own offset, so that no reads share a request. */
async function burst(client: Client): Promise<number> {
  const startedMs = performance.now();
  await Promise.all(Array.from({ length: BURST }, (_, offset) => readAt(client, offset)));
  return (1_000 * BURST) / (performance.now() - startedMs);
}

async function reads(): Promise<void> {
  const cluster = await Cluster.start({ brokers: 1, listen: { port: 0 } });
  await cluster.admin.createTopic(TOPIC, { partitions: 1 });
  const producer = cluster.producer();
  for (let n = 0; n < BURST; n++) await producer.send(TOPIC, { value: `${n}` });
  const client = await connect({ brokers: cluster.addresses });
  const [alone, beside, rate] = await alternate(
    () => readBeside(client, 0),
    () => readBeside(client, CONSUMERS),
    () => burst(client),
  );
  await client.close();
  await cluster.close();
  console.log(
    `A read over TCP beside ${CONSUMERS} idle consumers: ${rounded(beside)} ms, ${ratioText(beside / alone)} times as long as alone. ` +
      `A burst on one partition: ${rounded(rate)} reads/s`,
  );
}

rejectArguments(`npm run bench -- waiting

Compares result() of many jobs with idle(), and a read over TCP beside idle consumers with one alone. Prints the
medians of ${ROUNDS} alternating runs; ${rounded(MANY_JOBS)} jobs run once. It takes no arguments, and about a minute.`);
setTimeout(() => process.exit(1), LIMIT_MS).unref();
await results();
await reads();
