// The same jobs in Tidemark, in BullMQ on Redis, and in plainjob on SQLite. All three acknowledge from the page cache.
// Tidemark's API on BullMQ is compared with plain BullMQ on the same store.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type OpenQueueOptions, openQueue } from '../../src/index.ts';
import { bullmq as backendOf } from '../../src/queue/backends/bullmq/index.ts';
import { startPostgres } from '../../test/interop/servers.ts';
import { callInLoops } from '../load.ts';
import { ratioOf, resultOf } from '../report.ts';
import {
  type Group,
  Missing,
  RECORD_BYTES,
  type Result,
  type RoundResult,
  type Scenario,
} from '../scenario.ts';
import { aligned } from '../text.ts';
import { optionalPackage, RedisServer } from './redis.ts';

/** Tidemark's default. BullMQ keeps as many, and plainjob keeps all jobs but no results. */
const KEPT_JOBS = 10_000;
const FILL_CALL_JOBS = 1_000;
const MIN_BACKLOG = 1_000;
const MAX_BACKLOG = 200_000;
const BATCH_SIZE = 500;

interface Value {
  readonly number: number;
  readonly payload: string;
}

interface Work {
  readonly concurrency: number;
  /** Only Tidemark has batches. */
  readonly size?: number;
  /** Returns the job's result. */
  handle(value: Value): number;
}

interface Jobs {
  add(value: Value): Promise<unknown>;
  addMany(values: Value[]): Promise<unknown>;
  /** Starts a worker. Returns a function that stops it, and resolves when its outcomes are stored. */
  work(work: Work): () => Promise<unknown>;
  close(): Promise<void>;
}

const payload = 'x'.repeat(RECORD_BYTES - 32);

interface Server {
  readonly url: string;
  stop(): Promise<void>;
}

async function redis(): Promise<Server> {
  const server = await RedisServer.start();
  return { url: `redis://127.0.0.1:${server.port}`, stop: () => server.close() };
}

function postgres(): Promise<Server> {
  return startPostgres({ durable: true }).catch((error) => Promise.reject(new Missing(error.message)));
}

function inFiles(): Promise<Jobs> {
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-bench-jobs-'));
  return tidemark({ dataDir }, async () => rmSync(dataDir, { recursive: true, force: true }));
}

function onBackend({ url, stop }: Server): Promise<Jobs> {
  return tidemark({ backend: backendOf({ connection: url }) }, stop);
}

async function tidemark(options: OpenQueueOptions<Value>, cleanUp: () => Promise<void>): Promise<Jobs> {
  const queue = await openQueue<Value>('jobs', options);
  return {
    add: (value) => queue.send(value),
    addMany: (values) => queue.sendBatch(values.map((value) => ({ value }))),
    work: ({ concurrency, size, handle }) => {
      const worker =
        size === undefined
          ? queue.process(async ({ value }) => handle(value), { concurrency })
          : queue.processBatch(async (jobs) => jobs.map(({ value }) => handle(value)), { concurrency, size });
      return () => worker.close();
    },
    close: async () => {
      await queue.close();
      await cleanUp();
    },
  };
}

/** In PostgreSQL a retention makes each job read all that are kept, so there BullMQ keeps all, as by default. */
async function bullmq({ url, stop }: Server): Promise<Jobs> {
  const bull = await optionalPackage('bullmq');
  const isRedis = url.startsWith('redis');
  const { Queue, Worker } = isRedis ? bull : bull.withBackend(bull.createPostgresBackend);
  const connection = isRedis ? { url } : { connectionString: url, migrate: true };
  const queue = new Queue('jobs', {
    connection,
    defaultJobOptions: { removeOnComplete: isRedis && KEPT_JOBS },
  });
  return {
    add: (value) => queue.add('job', value),
    addMany: (values) => queue.addBulk(values.map((data) => ({ name: 'job', data }))),
    work: ({ concurrency, handle }) => {
      const worker = new Worker('jobs', async ({ data }: { data: Value }) => handle(data), {
        connection,
        concurrency,
      });
      return () => worker.close();
    },
    close: async () => {
      await queue.close();
      await stop();
    },
  };
}

/** Its calls are synchronous, so concurrency is a number of workers in one thread. */
async function plainjob(): Promise<Jobs> {
  const { better, defineQueue, defineWorker } = await optionalPackage('plainjob');
  const { default: Database } = await optionalPackage('better-sqlite3');
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-bench-sqlite-'));
  const logger = { error: console.error, warn: console.error, info: () => undefined, debug: () => undefined };
  const queue = defineQueue({ connection: better(new Database(join(directory, 'jobs.db'))), logger });
  return {
    add: async (value) => queue.add('job', value),
    addMany: async (values) => queue.addMany('job', values),
    work: ({ concurrency, handle }) => {
      const process = async ({ data }: { data: string }): Promise<void> => void handle(JSON.parse(data));
      const workers = Array.from({ length: concurrency }, () =>
        defineWorker('job', process, { queue, logger }),
      );
      const running = workers.map((worker) => worker.start());
      return () => Promise.all([...workers.map((worker) => worker.stop()), ...running]);
    },
    close: async () => {
      queue.close();
      rmSync(directory, { recursive: true, force: true });
    },
  };
}

const SYSTEMS = {
  tidemark: { open: inFiles, name: 'Tidemark, one broker, in files' },
  bullmq: { open: () => redis().then(bullmq), name: 'BullMQ, append-only file' },
  plainjob: { open: plainjob, name: 'plainjob, SQLite' },
  onRedis: { open: () => redis().then(onBackend), name: 'tidemark/bullmq on Redis' },
  onPostgres: { open: () => postgres().then(onBackend), name: 'tidemark/bullmq on PostgreSQL' },
  postgres: { open: () => postgres().then(bullmq), name: 'BullMQ on PostgreSQL' },
};
/** Each table compares its first system with the others. */
const TABLES = [
  { tidemark: 'Tidemark', bullmq: 'BullMQ', plainjob: 'plainjob' },
  { onRedis: 'tidemark/bullmq on Redis', bullmq: 'BullMQ' },
  { onPostgres: 'tidemark/bullmq on PostgreSQL', postgres: 'BullMQ' },
];
const ON_SERVERS = ['bullmq', 'onRedis', 'onPostgres', 'postgres'] as const;
type System = keyof typeof SYSTEMS;

/** Checks that each job that was added is handled once. */
abstract class JobScenario implements Scenario {
  protected jobs!: Jobs;
  readonly #open: () => Promise<Jobs>;
  /** Maps the numbers of the jobs that are not handled yet to what waits for them. */
  readonly #waiting = new Map<number, (() => void) | undefined>();
  #added = 0;
  #isValid = true;

  constructor(system: System) {
    this.#open = SYSTEMS[system].open;
  }

  async start(): Promise<void> {
    this.jobs = await this.#open();
  }

  abstract round(durationMs: number): Promise<RoundResult>;

  async verify(): Promise<boolean> {
    return this.#isValid && this.#waiting.size === 0;
  }

  async close(): Promise<void> {
    await this.jobs?.close();
  }

  protected newValue(onHandled?: () => void): Value {
    this.#waiting.set(this.#added, onHandled);
    return { number: this.#added++, payload };
  }

  protected readonly handle = ({ number }: Value): number => {
    this.#waiting.get(number)?.();
    if (!this.#waiting.delete(number)) this.#isValid = false;
    return number;
  };
}

/** Each caller adds a job, waits until its handler is called, and adds the next one. */
class CallerScenario extends JobScenario {
  readonly #callers: number;
  #stop: (() => Promise<unknown>) | undefined;

  constructor(system: System, callers: number) {
    super(system);
    this.#callers = callers;
  }

  round(durationMs: number): Promise<RoundResult> {
    this.#stop ??= this.jobs.work({ concurrency: Math.min(64, this.#callers), handle: this.handle });
    return callInLoops(
      this.#callers,
      durationMs,
      1,
      () => new Promise<void>((resolve, reject) => this.jobs.add(this.newValue(resolve)).catch(reject)),
    );
  }

  override async close(): Promise<void> {
    await this.#stop?.();
    await super.close();
  }
}

/** Fills the queue, and measures how long a new worker takes to empty it. */
class BacklogScenario extends JobScenario {
  readonly #work: Omit<Work, 'handle'>;
  #jobsPerMs = 0;

  constructor(system: System, work: Omit<Work, 'handle'>) {
    super(system);
    this.#work = work;
  }

  async round(durationMs: number): Promise<RoundResult> {
    // Half of the round is left for the filling.
    const wanted = Math.min(MAX_BACKLOG, Math.max(MIN_BACKLOG, (this.#jobsPerMs * durationMs) / 2));
    let records = 0;
    for (; records < wanted; records += FILL_CALL_JOBS)
      await this.jobs.addMany(Array.from({ length: FILL_CALL_JOBS }, () => this.newValue()));
    const startedMs = performance.now();
    let left = records;
    let stop = (): Promise<unknown> => Promise.resolve();
    await new Promise<void>((resolve) => {
      const handle = (value: Value): number => {
        if (--left === 0) resolve();
        return this.handle(value);
      };
      stop = this.jobs.work({ ...this.#work, handle });
    });
    // How long a worker takes to stop is no part of its rate.
    const elapsedMs = performance.now() - startedMs;
    await stop();
    this.#jobsPerMs = records / elapsedMs;
    return { records, failed: 0, elapsedMs, latenciesMs: [] };
  }
}

interface Workload {
  readonly what: string;
  readonly systems: readonly System[];
  make(system: System): Scenario;
}

const backlog = (concurrency: number): Workload => ({
  what: `a backlog is worked off with concurrency ${concurrency}`,
  systems: ['tidemark', 'plainjob', ...ON_SERVERS],
  make: (system) => new BacklogScenario(system, { concurrency }),
});

/** Maps the first part of a scenario's name to its workload. plainjob polls, so it has no row in which callers wait. */
const WORKLOADS: Readonly<Record<string, Workload>> = {
  jobs1: backlog(1),
  jobs16: backlog(16),
  jobs128: backlog(128),
  jobsBatch: {
    what: `a backlog is worked off in batches of ${BATCH_SIZE}, four at a time`,
    systems: ['tidemark'],
    make: (system) => new BacklogScenario(system, { concurrency: 4, size: BATCH_SIZE }),
  },
  jobs: {
    what: '128 callers add a job and wait for its handler',
    systems: ['tidemark', ...ON_SERVERS],
    make: (system) => new CallerScenario(system, 128),
  },
  jobsLatency: {
    what: 'one caller adds a job and waits for its handler',
    systems: ['tidemark', ...ON_SERVERS],
    make: (system) => new CallerScenario(system, 1),
  },
};

export const JOB_PEERS: readonly Group[] = Object.entries(WORKLOADS).map(([name, { what, systems, make }]) =>
  Object.fromEntries(
    systems.map((system) => [
      `${name}.${system}`,
      { what: `${what}: ${SYSTEMS[system].name}`, make: () => make(system), only: 'peers' },
    ]),
  ),
);

/** A row for each workload, with each system's rate and Tidemark's ratio to it. */
export function comparedQueues(results: readonly Result[]): string[] {
  return TABLES.flatMap((titles) => compared(results, titles));
}

function compared(results: readonly Result[], titles: object): string[] {
  const [ours] = Object.keys(titles);
  const rows = Object.entries(WORKLOADS).flatMap(([name, { what }]) => {
    const cells = Object.keys(titles).map((system) => {
      const result = resultOf(results, `${name}.${system}`);
      if (result === undefined) return '';
      const rate = result.recordsPerSecond.toLocaleString('en-US', { maximumSignificantDigits: 3 });
      const latency = result.latencyMs === null ? '' : `, p50 ${result.latencyMs.p50.toFixed(2)} ms`;
      const ratio = system === ours ? undefined : ratioOf(results, `${name}.${ours}`, `${name}.${system}`);
      if (ratio === undefined) return rate + latency;
      return `${rate}${latency} (${ratio.median.toFixed(2)}x, ${ratio.low.toFixed(2)} to ${ratio.high.toFixed(2)})`;
    });
    return cells[0] !== '' ? [[what, ...cells]] : [];
  });
  if (rows.length === 0) return [];
  return [...aligned([["jobs/s (Tidemark's ratio)", ...Object.values(titles)], ...rows]), ''];
}
