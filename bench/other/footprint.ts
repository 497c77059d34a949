import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { Cluster } from '../../src/index.ts';
import { median } from '../common/statistics.ts';
import { rejectArguments } from '../options.ts';

rejectArguments(`npm run bench -- footprint

Measures what a cluster costs apart from its load: the time to the first committed record, the processor time
while idle, the time and memory for a thousand partitions, the time of a restart, and the cost of metadata
changes. It takes no arguments.`);

const STARTS = 7;
/** The wait before measuring, because V8 collects the garbage of the start about eight seconds later. */
const SETTLE_MS = 12_000;
const IDLE_MS = 10_000;
const PARTITIONS = 1000;

async function firstAcknowledgementMs(): Promise<number> {
  const startedMs = performance.now();
  const cluster = await Cluster.start({ brokers: 3, durability: 'memory' });
  await cluster.admin.createTopic('first', { replicationFactor: 3 });
  await cluster.producer({ acks: 'all' }).send('first', { value: 'v' });
  const elapsedMs = performance.now() - startedMs;
  await cluster.close();
  return elapsedMs;
}

/** The processor time of the whole process, in percent of one core. */
async function idlePercent(): Promise<number> {
  const cluster = await Cluster.start({ brokers: 3, durability: 'memory' });
  await cluster.admin.createTopic('idle', { partitions: 3, replicationFactor: 3 });
  await cluster.producer({ acks: 'all' }).send('idle', { value: 'v' });
  await sleep(SETTLE_MS);
  const before = process.cpuUsage();
  await sleep(IDLE_MS);
  const { user, system } = process.cpuUsage(before);
  await cluster.close();
  return ((user + system) / 1000 / IDLE_MS) * 100;
}

async function thousandPartitions(): Promise<{ elapsedMs: number; megabytes: number }> {
  const cluster = await Cluster.start({ brokers: 3, durability: 'memory' });
  await cluster.admin.createTopic('warm-up', { replicationFactor: 3 });
  const before = process.memoryUsage.rss();
  const startedMs = performance.now();
  await cluster.admin.createTopic('many', { partitions: PARTITIONS, replicationFactor: 3 });
  const producer = cluster.producer({ acks: 'all' });
  // Enough records for every partition, so that none of the 3,000 replicas has an empty log.
  const records = Array.from({ length: PARTITIONS * 12 }, (_, key) => ({ key: String(key), value: 'v' }));
  await producer.sendBatch('many', records);
  const elapsedMs = performance.now() - startedMs;
  const megabytes = (process.memoryUsage.rss() - before) / 1e6;
  await cluster.close();
  return { elapsedMs, megabytes };
}

/** Runs a child script. It prints its result in the last line, or waits to be killed. */
async function child(task: string, directory: string, file = './footprint-child.js'): Promise<string> {
  const script = fileURLToPath(new URL(file, import.meta.url));
  const running = spawn(process.execPath, [script, task, directory], {
    stdio: ['ignore', 'pipe', 'inherit'],
    timeout: 120_000,
    killSignal: 'SIGKILL',
  });
  let output = '';
  running.stdout.setEncoding('utf8').on('data', (chunk: string) => {
    output += chunk;
    if (output.endsWith('kill me\n')) running.kill('SIGKILL');
  });
  await once(running, 'close');
  return output.trimEnd().split('\n').at(-1) ?? '';
}

/** Measures in a temporary directory. */
async function inDirectory(measure: (directory: string) => Promise<void>): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-footprint-'));
  try {
    await measure(directory);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** Deletes the recovery points, so that the next start scans every byte. */
function deleteRecoveryPoints(directory: string): void {
  for (const broker of readdirSync(directory).filter((name) => name.startsWith('broker-')))
    rmSync(join(directory, broker, 'logs-checkpoint'), { force: true });
}

const startsMs: number[] = [];
for (let n = 0; n < STARTS; n++) startsMs.push(await firstAcknowledgementMs());
const shown = startsMs.map((ms) => ms.toFixed(0)).join(', ');
console.log(
  `start of three brokers to the first acks=all acknowledgement: median ${median(startsMs).toFixed(0)} ms (${shown})`,
);
console.log(`idle cluster of three brokers: ${(await idlePercent()).toFixed(2)} % of a core`);
const { elapsedMs, megabytes } = await thousandPartitions();
console.log(
  `${PARTITIONS} partitions x 3 replicas: created and written to in ${elapsedMs.toFixed(0)} ms, ${megabytes.toFixed(0)} MB more`,
);

await inDirectory(async (directory) => {
  await child('write-gigabyte', directory);
  deleteRecoveryPoints(directory);
  console.log(
    `start after a kill with a log of 1 GiB, one partition, one broker: ${await child('recover', directory)}`,
  );
});
await inDirectory(async (directory) => {
  await child('make-partitions', directory);
  console.log(`clean restart of ${PARTITIONS} partitions x 3 replicas: ${await child('restart', directory)}`);
});
const metadata = (task: string, directory: string): Promise<string> =>
  child(task, directory, './footprint-metadata.js');
await inDirectory(async (directory) => {
  console.log(
    `creation of a topic with 3 replicas, three brokers, durability fsync: ${await metadata('create', directory)}`,
  );
});
await inDirectory(async (directory) => {
  console.log(`new leader of the metadata quorum after a kill: ${await metadata('elect', directory)}`);
});
