// The same jobs in Tidemark, in BullMQ on Redis, and in plainjob on SQLite. All three acknowledge from the page cache.
// Tidemark's API on BullMQ is compared with plain BullMQ on the same store.
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { type OpenQueueOptions, openQueue } from '../../src/index.ts';
import { bullmq as backendOf } from '../../src/queue/backends/bullmq/index.ts';
import { startPostgres } from '../../test/interop/servers.ts';
import { callInLoops } from '../load.ts';
import { newDirectory } from '../machine.ts';
import {
  type Group,
  Missing,
  RECORD_BYTES,
  type RoundResult,
  type Scenario,
  type ScenarioEntry,
} from '../scenario.ts';
import { FloorScenario, KEPT_JOBS } from './floor.ts';
import { optionalPackage, RedisServer } from './redis.ts';

const FILL_CALL_JOBS = 1_000;
const MIN_BACKLOG = 1_000;
const MAX_BACKLOG = 200_000;
const BATCH_SIZE = 500;
const COLD_JOBS = 20_000;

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

function onBackend({ url, stop }: Server): Promise<Jobs> {
  return tidemark({ backend: backendOf({ connection: url }) }, stop);
}

async function tidemark(options: OpenQueueOptions<Value>, cleanUp?: () => Promise<void>): Promise<Jobs> {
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
      await cleanUp?.();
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
  const logger = { error: console.error, warn: console.error, info: () => undefined, debug: () => undefined };
  const queue = defineQueue({ connection: better(new Database(join(newDirectory(), 'jobs.db'))), logger });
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
    close: async () => queue.close(),
  };
}

const SYSTEMS = {
  tidemark: () => tidemark({ dataDir: newDirectory() }),
  bullmq: () => redis().then(bullmq),
  plainjob,
  onRedis: () => redis().then(onBackend),
  onPostgres: () => postgres().then(onBackend),
  postgres: () => postgres().then(bullmq),
};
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
    this.#open = SYSTEMS[system];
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
    const { records } = await this.fill(this.backlogFor(durationMs));
    return this.workOff(records);
  }

  /** Half of a round is left for the filling. */
  protected backlogFor(durationMs: number): number {
    return Math.min(MAX_BACKLOG, Math.max(MIN_BACKLOG, (this.#jobsPerMs * durationMs) / 2));
  }

  async fill(wanted: number): Promise<RoundResult> {
    let [records, elapsedMs] = [0, 0];
    for (; records < wanted; records += FILL_CALL_JOBS) {
      const values = Array.from({ length: FILL_CALL_JOBS }, () => this.newValue());
      const calledMs = performance.now();
      await this.jobs.addMany(values);
      elapsedMs += performance.now() - calledMs;
    }
    return { records, failed: 0, elapsedMs, latenciesMs: [] };
  }

  async workOff(records: number): Promise<RoundResult> {
    let startedMs = 0;
    let left = records;
    let stop = (): Promise<unknown> => Promise.resolve();
    await new Promise<void>((resolve) => {
      const handle = (value: Value): number => {
        if (left === records) startedMs = performance.now();
        if (--left === 0) resolve();
        return this.handle(value);
      };
      stop = this.jobs.work({ ...this.#work, handle });
    });
    // How long a worker takes to connect and to stop is no part of its rate.
    const elapsedMs = performance.now() - startedMs;
    await stop();
    this.#jobsPerMs = records / elapsedMs;
    return { records, failed: 0, elapsedMs, latenciesMs: [] };
  }
}

/** Measures the filling instead. */
class FillScenario extends BacklogScenario {
  override async round(durationMs: number): Promise<RoundResult> {
    const filled = await this.fill(this.backlogFor(durationMs));
    await this.workOff(filled.records);
    return filled;
  }
}

type ColdRound = RoundResult & { readonly isValid: boolean };

/** The program of cold-child.ts. */
export async function coldRound(concurrency: number): Promise<ColdRound> {
  const backlog = new BacklogScenario('tidemark', { concurrency });
  await backlog.start();
  await backlog.fill(COLD_JOBS);
  const round = { ...(await backlog.workOff(COLD_JOBS)), isValid: await backlog.verify() };
  await backlog.close();
  return round;
}

/** Each round is the first backlog of a new process, in which V8 has not yet optimized the code of a worker. */
function coldScenario(concurrency: number): Scenario {
  const child = fileURLToPath(new URL('./cold-child.js', import.meta.url));
  let areAllValid = true;
  return {
    start: async () => undefined,
    round: async () => {
      const { stdout } = await promisify(execFile)(process.execPath, [child, `${concurrency}`]);
      const { isValid, ...round }: ColdRound = JSON.parse(stdout);
      areAllValid &&= isValid;
      return round;
    },
    verify: async () => areAllValid,
    close: async () => undefined,
  };
}

interface Workload {
  readonly what: string;
  readonly systems: readonly System[];
  make(system: System): Scenario;
  /** The scenarios that run this workload in another way, by the last part of their names. */
  readonly variants?: Readonly<Record<string, Pick<ScenarioEntry, 'make' | 'pace'>>>;
}

const backlog = (concurrency: number, ...others: readonly System[]): Workload => ({
  what: `a backlog of jobs, concurrency ${concurrency}`,
  systems: ['tidemark', 'bullmq', 'plainjob', ...others],
  make: (system) => new BacklogScenario(system, { concurrency }),
  variants: {
    cold: {
      make: () => coldScenario(concurrency),
      pace: () => ({ runInMs: 0, warmUpMinMs: 0, warmUpMaxMs: 0 }),
    },
    floor: { make: () => new FloorScenario(concurrency) },
  },
});

const IN_BATCHES = { concurrency: 4, size: BATCH_SIZE };

/** Maps the first part of a scenario's name to its workload. plainjob polls, so it has no row in which callers wait. */
const WORKLOADS: Readonly<Record<string, Workload>> = {
  jobs1: backlog(1),
  jobs16: backlog(16, 'onRedis', 'onPostgres', 'postgres'),
  jobs128: backlog(128),
  jobsBatch: {
    what: `a backlog of jobs in batches of ${BATCH_SIZE}, four at a time`,
    systems: ['tidemark'],
    make: (system) => new BacklogScenario(system, IN_BATCHES),
  },
  jobsSend: {
    what: 'one caller adds jobs with sendBatch, 1,000 per call',
    systems: ['tidemark'],
    make: (system) => new FillScenario(system, IN_BATCHES),
  },
  jobs: {
    what: '128 callers add a job and wait for its handler',
    systems: ['tidemark', 'bullmq'],
    make: (system) => new CallerScenario(system, 128),
  },
  jobsLatency: {
    what: 'one caller adds a job and waits for its handler',
    systems: ['tidemark', 'bullmq'],
    make: (system) => new CallerScenario(system, 1),
  },
};

export const JOB_PEERS: readonly Group[] = Object.entries(WORKLOADS).map(([name, workload]) => {
  const { what, systems, make, variants = {} } = workload;
  const usual = systems.map((system) => [system, { make: () => make(system) }] as const);
  return Object.fromEntries(
    [...usual, ...Object.entries(variants)].map(([system, entry]) => [
      `${name}.${system}`,
      { what, only: 'peers', pace: () => ({ runInMs: 0 }), ...entry },
    ]),
  );
});
