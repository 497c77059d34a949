// `npm run bench -- processes`: what it costs that processes share a directory. This file is also the host's program.
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, type DirectoryClient } from '../../src/index.ts';
import { median, percentilesOf } from '../common/statistics.ts';
import { SMALL_LOGS } from '../measure/bench-cluster.ts';
import { rejectArguments } from '../options.ts';
import { BULK, callInLoops, loadOf, singleLoad } from '../workload/load.ts';

const TOPIC = 'bench';
const ROUNDS = 5;
const ROUND_MS = 1_000;
const TAKEOVERS = 5;
const DIRECTORY_BYTES = 2 ** 30;
const VALUE_BYTES = 1_024;
/** Long enough for brokers to sync their logs and write a checkpoint, which they do every five seconds. */
const SETTLE_MS = 12_000;
const LIMIT_MS = 600_000;

const LOADS = {
  'one caller': (client: DirectoryClient) => singleLoad(1)(client.producer(), TOPIC, ROUND_MS),
  '128 callers': (client: DirectoryClient) => singleLoad(128)(client.producer(), TOPIC, ROUND_MS),
  batches: (client: DirectoryClient) => loadOf(BULK)(client.producer(), TOPIC, ROUND_MS),
  'jobs, 128 callers': async (client: DirectoryClient) => {
    const queue = client.queue('jobs');
    queue.process(() => undefined, { concurrency: 128 });
    const result = await callInLoops(128, ROUND_MS, 1, (caller) => queue.send({ caller }));
    await queue.idle();
    await queue.close();
    return result;
  },
};
type LoadName = keyof typeof LOADS;

interface Figures {
  readonly rate: number;
  readonly p50Ms: number;
}

async function measure(client: DirectoryClient, load: LoadName): Promise<Figures> {
  const { records, failed, elapsedMs, latencies } = await LOADS[load](client);
  if (failed > 0) throw new Error(`${failed} records were rejected`);
  return { rate: (records / elapsedMs) * 1_000, p50Ms: percentilesOf(latencies).p50 };
}

/** Hosts the directory, and runs the loads that its parent names. Other messages ask for the time of its event loop. */
async function host(dataDir: string): Promise<void> {
  const client = await connect({ dataDir, host: true });
  process.on('message', async (load: LoadName | 'loop') =>
    process.send?.(load === 'loop' ? performance.eventLoopUtilization() : await measure(client, load)),
  );
  process.send?.('ready');
}

async function withHost<T>(dataDir: string, use: (child: ChildProcess) => Promise<T>): Promise<T> {
  const env = { ...process.env, BENCH_HOSTS: dataDir };
  const child = fork(new URL(import.meta.url), { env, timeout: LIMIT_MS, killSignal: 'SIGKILL' });
  const ended = once(child, 'exit');
  try {
    await once(child, 'message');
    return await use(child);
  } finally {
    child.kill('SIGKILL');
    await ended;
  }
}

async function request<T>(child: ChildProcess, message: string): Promise<T> {
  child.send(message);
  return (await once(child, 'message'))[0];
}

async function compareLoads(dataDir: string, child: ChildProcess): Promise<void> {
  const client = await connect({ dataDir });
  await client.admin.createTopic(TOPIC, { config: SMALL_LOGS });
  const loop = () => request<{ idle: number; active: number }>(child, 'loop');
  for (const load of Object.keys(LOADS) as LoadName[]) {
    const rounds: { own: Figures; other: Figures; busy: number }[] = [];
    // The first round warms up.
    for (let round = 0; round <= ROUNDS; round++) {
      const own = await request<Figures>(child, load);
      const before = await loop();
      const other = await measure(client, load);
      const { idle, active } = await loop();
      const busy = (active - before.active) / (active + idle - before.active - before.idle);
      if (round > 0) rounds.push({ own, other, busy });
    }
    const of = (figure: (round: (typeof rounds)[number]) => number, digits: number): string =>
      median(rounds.map(figure)).toFixed(digits);
    console.log(
      `${load}: host ${of(({ own }) => own.rate, 0)}/s, p50 ${of(({ own }) => own.p50Ms, 2)} ms; ` +
        `connected ${of(({ other }) => other.rate, 0)}/s, p50 ${of(({ other }) => other.p50Ms, 2)} ms; ` +
        `ratio ${of(({ own, other }) => other.rate / own.rate, 2)}; ` +
        `the host's event loop is ${of(({ busy }) => 100 * busy, 1)} % busy meanwhile`,
    );
  }
  await client.close();
}

/** Kills the host, and measures until a send is acknowledged, and until a worker gets a job. */
async function takeOver(
  dataDir: string,
  child: ChildProcess,
  fill?: (client: DirectoryClient) => Promise<void>,
) {
  const client = await connect({ dataDir, host: true });
  const queue = client.queue('jobs');
  await fill?.(client);
  await queue.send('before');
  const killedMs = performance.now();
  child.kill('SIGKILL');
  await queue.send('after');
  const sentMs = performance.now() - killedMs;
  await new Promise((resolve) => queue.process(resolve));
  const receivedMs = performance.now() - killedMs;
  await client.close();
  return { sentMs, receivedMs };
}

function filling(settleMs: number): (client: DirectoryClient) => Promise<void> {
  return async (client) => {
    const producer = client.producer();
    const records = Array.from({ length: 4_096 }, () => ({ value: `"${'x'.repeat(VALUE_BYTES - 2)}"` }));
    for (let bytes = 0; bytes < DIRECTORY_BYTES; bytes += records.length * VALUE_BYTES)
      await producer.sendBatch(TOPIC, records);
    await sleep(settleMs);
  };
}

async function inDirectory<T>(use: (dataDir: string) => Promise<T>): Promise<T> {
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-bench-'));
  return use(dataDir).finally(() => rmSync(dataDir, { recursive: true, force: true }));
}

async function main(): Promise<void> {
  rejectArguments(`npm run bench -- processes

Compares a connected process with the host of a directory, and measures how long a takeover takes after SIGKILL.
It takes no arguments, about three minutes, and 1 GiB in the temporary directory.`);
  await inDirectory((dataDir) => withHost(dataDir, (child) => compareLoads(dataDir, child)));
  for (const [what, fill, times] of [
    ['an empty directory', undefined, TAKEOVERS],
    ['1 GiB of records', filling(SETTLE_MS), 3],
    ['1 GiB of records that were written just now', filling(0), 3],
  ] as const) {
    const results = [];
    for (let n = 0; n < times; n++)
      results.push(
        await inDirectory((dataDir) => withHost(dataDir, (child) => takeOver(dataDir, child, fill))),
      );
    const listed = (figures: number[]): string => figures.map(Math.round).join(', ');
    console.log(
      `takeover with ${what}: a send after ${listed(results.map(({ sentMs }) => sentMs))} ms, ` +
        `a job after ${listed(results.map(({ receivedMs }) => receivedMs))} ms`,
    );
  }
}

const hosted = process.env.BENCH_HOSTS;
await (hosted === undefined ? main() : host(hosted));
