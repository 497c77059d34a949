// `npm run bench -- steps`: what steps, sleeping jobs and children cost.
import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { type Job, openQueue, type Queue } from '../../src/index.ts';
import { median } from '../common/statistics.ts';
import { rejectArguments } from '../options.ts';

const ROUNDS = 5;
const CONCURRENCY = 256;
const JOBS_PER_ROUND = 5_000;
const STEPS_PER_JOB = 10;
const SLEEPING_JOBS = 100_000;
const DAY_MS = 24 * 3_600_000;
const LIMIT_MS = 600_000;

type Open = (name: string) => Promise<Queue<number>>;

const range = (length: number): number[] => [...Array(length).keys()];
const jobsOf = (count: number) => range(count).map((value) => ({ value }));

/** Returns the median of a few rounds after a warm-up, with the CPU time of all threads. */
async function measure(work: () => Promise<unknown>): Promise<{ ms: number; cpuMs: number }> {
  const rounds: { ms: number; cpuMs: number }[] = [];
  for (const _ of range(ROUNDS + 1)) {
    const [startedMs, before] = [performance.now(), process.cpuUsage()];
    await work();
    const { user, system } = process.cpuUsage(before);
    rounds.push({ ms: performance.now() - startedMs, cpuMs: (user + system) / 1_000 });
  }
  const warm = rounds.slice(1);
  return { ms: median(warm.map(({ ms }) => ms)), cpuMs: median(warm.map(({ cpuMs }) => cpuMs)) };
}

async function inSequence(count: number, step: (name: string) => Promise<unknown>): Promise<void> {
  for (const n of range(count)) await step(`step ${n}`);
}

async function sleepingJobs(open: Open): Promise<void> {
  setFlagsFromString('--expose-gc');
  const collectGarbage = runInNewContext('gc') as () => void;
  const queue = await open('sleeping');
  const sample: WeakRef<Job<number>>[] = [];
  const worker = queue.process(
    async (job) => {
      if (job.value === 0) sample.push(new WeakRef(job));
      await job.sleep('a day', DAY_MS);
    },
    { concurrency: CONCURRENCY },
  );
  const fill = async (count: number): Promise<number> => {
    for (let sent = 0; sent < count; sent += 1_000) await queue.sendBatch(jobsOf(1_000));
    await queue.idle();
    collectGarbage();
    return process.memoryUsage.rss() / 1e6;
  };
  const before = await fill(SLEEPING_JOBS / 10);
  const megabytes = (await fill(SLEEPING_JOBS)) - before;
  const alive = sample.filter((job) => job.deref() !== undefined).length;
  console.log(
    `${SLEEPING_JOBS} more sleeping jobs: ${megabytes.toFixed(0)} MB more memory, ${worker.running} slots in use, ${alive} of ${sample.length} sampled handlers in memory`,
  );
}

async function throughput(open: Open): Promise<void> {
  const queue = await open('throughput');
  queue.process((job) => inSequence(STEPS_PER_JOB, (name) => job.step(name, () => job.value)), {
    concurrency: CONCURRENCY,
  });
  const { ms, cpuMs } = await measure(() => queue.sendBatch(jobsOf(JOBS_PER_ROUND)).then(() => queue.idle()));
  const steps = JOBS_PER_ROUND * STEPS_PER_JOB;
  console.log(
    `${Math.round((1_000 * steps) / ms)} steps/s, ${((1_000 * cpuMs) / steps).toFixed(0)} µs of CPU time each`,
  );
}

async function longJobs(open: Open): Promise<void> {
  const children = await open('children');
  children.process(({ value }) => value);
  const handlers: Record<string, (job: Job<number>) => Promise<unknown>> = {
    'steps in sequence': (job) => inSequence(job.value, (name) => job.step(name, () => 1)),
    'children at once': (job) =>
      Promise.all(range(job.value).map((n) => job.call(`child ${n}`, children, n))),
    'sleeps in sequence': (job) => inSequence(job.value, (name) => job.sleep(name, 0)),
  };
  for (const [what, handler] of Object.entries(handlers)) {
    const queue = await open(what.replaceAll(' ', '-'));
    queue.process(handler);
    for (const count of [100, 1_000]) {
      const { ms, cpuMs } = await measure(async () => queue.result(await queue.send(count)));
      console.log(`one job with ${count} ${what}: ${ms.toFixed(0)} ms, ${cpuMs.toFixed(0)} ms of CPU time`);
    }
  }
}

rejectArguments(`npm run bench -- steps

Measures durable steps in a data directory with the default settings: their rate, the memory of sleeping jobs, and
how the time of one job grows with its steps. It takes no arguments, and about two minutes.`);
const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-bench-'));
setTimeout(() => process.exit(1), LIMIT_MS).unref();
for (const scenario of [sleepingJobs, throughput, longJobs]) {
  const opened: Queue<number>[] = [];
  await scenario(
    async (name) =>
      opened[opened.push(await openQueue<number>(name, { dataDir: join(dataDir, scenario.name) })) - 1],
  );
  await Promise.all(opened.map((queue) => queue.close()));
}
