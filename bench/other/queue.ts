// `npm run bench -- queue`: what a start, a long queue and an idle one cost. This file is also the host's program.
import { type ChildProcess, execFileSync, fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { openQueue, type Queue } from '../../src/index.ts';
import { median } from '../common/statistics.ts';
import { rejectArguments } from '../options.ts';
import { NEEDS } from '../peers/requirements.ts';
import { RECORD_BYTES } from '../workload/records.ts';

const JOBS = 1_000_000;
const CALL_JOBS = 1_000;
const CALLS = 3_000;
const STARTS = 21;
const HOUR_MS = 3_600_000;
/** Long enough for brokers to sync their logs and write a checkpoint, which they do every five seconds. */
const SETTLE_MS = 12_000;
/** The wait before measuring an idle queue, because V8 collects garbage a few times after a thread has become idle. */
const IDLE_WARM_UP_MS = 45_000;
const IDLE_MS = 30_000;
const LIMIT_MS = 600_000;

const payload = 'x'.repeat(RECORD_BYTES - 32);

async function host(dataDir: string): Promise<void> {
  await openQueue('jobs', { dataDir });
  process.on('message', () => process.send?.(process.memoryUsage.rss()));
  process.send?.('ready');
}

async function megabytesOf(child: ChildProcess): Promise<number> {
  child.send('memory');
  return (await once(child, 'message'))[0] / 1e6;
}

/** Returns the median time of `send`, `get` and `stats`. `get` asks for each of the ids in turn. */
async function timeCalls(queue: Queue, ids: string[]): Promise<string> {
  const calls = {
    send: async () => ids.push(await queue.send({ payload }, { delayMs: HOUR_MS, name: 'timed' })),
    get: (index: number) => queue.get(ids[index]),
    stats: () => queue.stats(),
  };
  const medians: string[] = [];
  for (const [name, call] of Object.entries(calls)) {
    const timesMs: number[] = [];
    for (let index = 0; index < CALLS; index++) {
      const startedMs = performance.now();
      await call(index);
      timesMs.push(performance.now() - startedMs);
    }
    medians.push(`${name} ${median(timesMs).toFixed(2)} ms`);
  }
  await queue.remove({ name: 'timed' });
  return medians.join(', ');
}

async function longQueue(dataDir: string, state: 'waiting' | 'delayed'): Promise<void> {
  const env = { ...process.env, BENCH_HOSTS: dataDir };
  const child = fork(new URL(import.meta.url), { env, timeout: LIMIT_MS, killSignal: 'SIGKILL' });
  try {
    await once(child, 'message');
    const queue = await openQueue('jobs', { dataDir });
    await timeCalls(queue, []);
    console.log(`an empty queue: ${await timeCalls(queue, [])}`);
    const emptyMegabytes = await megabytesOf(child);
    const sample: string[] = [];
    for (let sent = 0; sent < JOBS; sent += CALL_JOBS) {
      const jobs = Array.from({ length: CALL_JOBS }, (_, index) => ({
        value: { number: sent + index, payload },
        delayMs: state === 'delayed' ? HOUR_MS + Math.floor(Math.random() * HOUR_MS) : 0,
      }));
      const ids = await queue.sendBatch(jobs);
      sample.push(...ids.filter((_, index) => index % Math.floor(JOBS / CALLS) === 0));
    }
    const megabytes = (await megabytesOf(child)) - emptyMegabytes;
    sample.sort(() => Math.random() - 0.5);
    console.log(
      `a million ${state} jobs: ${await timeCalls(queue, sample)}; ${megabytes.toFixed(0)} MB more memory`,
    );
    await queue.send('first');
    await sleep(SETTLE_MS);
    const killedMs = performance.now();
    child.kill('SIGKILL');
    await once(child, 'exit');
    await new Promise((resolve) => queue.process(resolve));
    console.log(
      `  the first job runs ${Math.round(performance.now() - killedMs)} ms after SIGKILL of the host`,
    );
    await queue.close();
  } finally {
    child.kill('SIGKILL');
  }
}

/** Times the start of each system in turn, in new processes. The first start creates the files, and does not count. */
async function starts(dataDir: string): Promise<void> {
  const systems = ['tidemark'];
  const reason = await NEEDS.plainjob();
  if (reason === undefined) systems.push('plainjob');
  else console.log(`Skipped plainjob: ${reason}.`);
  const child = fileURLToPath(new URL('./start-child.js', import.meta.url));
  const startMs = (system: string): number =>
    Number(execFileSync(process.execPath, [child, system, join(dataDir, system)], { timeout: LIMIT_MS }));
  for (const system of systems) mkdirSync(join(dataDir, system));
  const [, ...rounds] = Array.from({ length: 1 + STARTS }, () => systems.map(startMs));
  const medians = systems.map(
    (system, at) => `${system} ${median(rounds.map((ms) => ms[at])).toFixed(0)} ms`,
  );
  console.log(`from import to the first acknowledged job, in an existing directory: ${medians.join(', ')}`);
}

async function idleQueue(dataDir: string): Promise<void> {
  const queue = await openQueue('jobs', { dataDir });
  queue.process(() => undefined);
  await sleep(IDLE_WARM_UP_MS);
  const before = process.cpuUsage();
  await sleep(IDLE_MS);
  const { user, system } = process.cpuUsage(before);
  console.log(`an idle host with a worker: ${((user + system) / 10 / IDLE_MS).toFixed(2)} % of a core`);
  await queue.close();
}

async function inDirectory(use: (dataDir: string) => Promise<void>): Promise<void> {
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-bench-'));
  await use(dataDir).finally(() => rmSync(dataDir, { recursive: true, force: true }));
}

async function main(): Promise<void> {
  rejectArguments(`npm run bench -- queue

Measures the start of a queue, beside plainjob's if that is installed, an idle queue, and one with a million jobs:
its memory, its calls from a connected process, and a takeover.
It takes no arguments, about three minutes, and 400 MB in the temporary directory.`);
  await inDirectory(starts);
  await inDirectory(idleQueue);
  await inDirectory((dataDir) => longQueue(dataDir, 'waiting'));
  await inDirectory((dataDir) => longQueue(dataDir, 'delayed'));
}

const hosted = process.env.BENCH_HOSTS;
await (hosted === undefined ? main() : host(hosted));
