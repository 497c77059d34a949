// The same jobs in Tidemark, in BullMQ on Redis, and in plainjob on SQLite. All three acknowledge from the page cache.
// Tidemark's API on BullMQ is compared with plain BullMQ on the same store.
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { connect, openQueue, type Queue } from '../../src/index.ts';
import { bullmq as backendOf } from '../../src/queue/backends/bullmq/index.ts';
import { startPostgres } from '../../test/interop/servers.ts';
import { newDirectory } from '../common/machine.ts';
import type { RoundResult } from '../common/round.ts';
import { tidemarkServer } from '../measure/log-scenario.ts';
import {
  check,
  type Group,
  type Pace,
  type Requirement,
  type Scenario,
  type ScenarioEntry,
  UnavailableError,
} from '../measure/scenario.ts';
import { unwrap } from '../measure/scenario-process.ts';
import { callInLoops } from '../workload/load.ts';
import { RECORD_BYTES } from '../workload/records.ts';
import { FloorScenario } from './floor.ts';
import { RedisServer } from './redis.ts';
import { NEEDS, optionalPackage } from './requirements.ts';

const FILL_CALL_JOBS = 1_000;
const MIN_BACKLOG = 1_000;
const MAX_BACKLOG = 200_000;
const COLD_JOBS = 20_000;
const DRAIN_CONCURRENCY = 128;

interface Value {
  readonly number: number;
  readonly payload: string;
}

interface Work {
  readonly concurrency: number;
  /** One of the system's `SETTINGS`, if it has any. */
  readonly setting?: string | undefined;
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
  return startPostgres({ durable: true }).catch((error) =>
    Promise.reject(new UnavailableError(error.message)),
  );
}

function jobsOf(queue: Queue<Value>, cleanUp?: () => Promise<unknown>): Jobs {
  return {
    add: (value) => queue.send(value),
    addMany: (values) => queue.sendBatch(values.map((value) => ({ value }))),
    work: ({ concurrency, handle }) => {
      const worker = queue.process(async ({ value }) => handle(value), { concurrency });
      return () => worker.close();
    },
    close: async () => {
      await queue.close();
      await cleanUp?.();
    },
  };
}

async function onBackend({ url, stop }: Server): Promise<Jobs> {
  return jobsOf(await openQueue<Value>('jobs', { backend: backendOf({ connection: url }) }), stop);
}

/** Opens a Tidemark queue whose broker runs in another process, as Redis does. */
async function overTcp(): Promise<Jobs> {
  const server = tidemarkServer({ brokers: 1 });
  const { addresses } = await server.check({ records: 0, failed: 0 }, false);
  const client = await connect({ brokers: addresses });
  return jobsOf(client.queue<Value>('jobs'), () => client.close().finally(() => server.close()));
}

/** The number of workers that a setting asks for. They divide the concurrency among themselves. */
const workerCountOf = ({ concurrency, setting = '' }: Work): number =>
  Math.min(concurrency, Number(/workers=(\d+)/.exec(setting)?.[1] ?? 1));

async function bullmq({ url, stop }: Server): Promise<Jobs> {
  const bull = await optionalPackage('bullmq');
  const isRedis = url.startsWith('redis');
  const { Queue, Worker } = isRedis ? bull : bull.withBackend(bull.createPostgresBackend);
  const connection = isRedis ? { url } : { connectionString: url, migrate: true };
  const queue = new Queue('jobs', { connection });
  return {
    add: (value) => queue.add('job', value),
    addMany: (values) => queue.addBulk(values.map((data) => ({ name: 'job', data }))),
    work: (work) => {
      const process = async ({ data }: { data: Value }): Promise<number> => work.handle(data);
      const removal = work.setting?.includes('removeOnComplete') && { removeOnComplete: { count: 0 } };
      const count = workerCountOf(work);
      const options = { connection, concurrency: work.concurrency / count, autorun: false, ...removal };
      const workers = Array.from({ length: count }, () => new Worker('jobs', process, options));
      // The first job starts the clock, so all workers connect before it.
      void Promise.all(workers.map((worker) => worker.waitUntilReady())).then(() =>
        workers.map((worker) => worker.run()),
      );
      return () => Promise.all(workers.map((worker) => worker.close()));
    },
    close: async () => {
      await queue.close();
      await stop();
    },
  };
}

/** Opens a plainjob queue. Its calls are synchronous, and each worker runs one job at a time. */
async function plainjob(): Promise<Jobs> {
  const { better, defineQueue, defineWorker } = await optionalPackage('plainjob');
  const { default: Database } = await optionalPackage('better-sqlite3');
  const logger = { error: console.error, warn: console.error, info: () => undefined, debug: () => undefined };
  const queue = defineQueue({ connection: better(new Database(join(newDirectory(), 'jobs.db'))), logger });
  return {
    add: async (value) => queue.add('job', value),
    addMany: async (values) => queue.addMany('job', values),
    work: (work) => {
      const process = async ({ data }: { data: string }): Promise<void> => void work.handle(JSON.parse(data));
      const workers = Array.from({ length: workerCountOf(work) }, () =>
        defineWorker('job', process, { queue, logger }),
      );
      const running = workers.map((worker) => worker.start());
      return async () => {
        await Promise.all([...workers.map((worker) => worker.stop()), ...running]);
        queue.removeDoneJobs(0);
      };
    },
    close: async () => queue.close(),
  };
}

const SYSTEMS = {
  tidemark: async () => jobsOf(await openQueue<Value>('jobs', { dataDir: newDirectory() })),
  tcp: overTcp,
  bullmq: () => redis().then(bullmq),
  plainjob,
  onRedis: () => redis().then(onBackend),
  onPostgres: () => postgres().then(onBackend),
  postgres: () => postgres().then(bullmq),
};
type System = keyof typeof SYSTEMS;

const SYSTEM_NEEDS: Partial<Record<System, readonly Requirement[]>> = {
  bullmq: [NEEDS.redis],
  plainjob: [NEEDS.plainjob],
  onRedis: [NEEDS.redis],
  onPostgres: [NEEDS.postgres],
  postgres: [NEEDS.postgres],
};

const BULLMQ_SETTINGS = [
  'workers=1',
  'workers=4',
  'workers=1 removeOnComplete',
  'workers=4 removeOnComplete',
];

/** The settings to try for each peer, which is then measured with the fastest. Tidemark keeps its defaults. */
const SETTINGS: Partial<Record<System, readonly string[]>> = {
  bullmq: BULLMQ_SETTINGS,
  postgres: BULLMQ_SETTINGS,
  plainjob: ['workers=1', 'workers=4'],
};

/** Checks that each job that was added is handled once. */
abstract class JobScenario implements Scenario {
  protected jobs!: Jobs;
  readonly #open: () => Promise<Jobs>;
  /** Maps the number of each unhandled job to the callback of the caller that waits for it, if any. */
  readonly #waiting = new Map<number, (() => void) | undefined>();
  #added = 0;
  #hasRepeats = false;

  constructor(system: System) {
    this.#open = SYSTEMS[system];
  }

  async start(): Promise<void> {
    this.jobs = await this.#open();
  }

  abstract round(durationMs: number): Promise<RoundResult>;

  async check(isLast: boolean): Promise<undefined> {
    if (!isLast) return;
    check(!this.#hasRepeats && this.#waiting.size === 0, 'not every job was handled exactly once');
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
    if (!this.#waiting.delete(number)) this.#hasRepeats = true;
    return number;
  };

  /** Runs a new worker until it has handled `count` jobs. Returns how long it took, without its start and its end. */
  protected async drain(count: number, concurrency: number, setting?: string): Promise<number> {
    let startedMs = 0;
    let left = count;
    let stop = (): Promise<unknown> => Promise.resolve();
    await new Promise<void>((resolve) => {
      const handle = (value: Value): number => {
        if (left === count) startedMs = performance.now();
        if (--left === 0) resolve();
        return this.handle(value);
      };
      stop = this.jobs.work({ concurrency, setting, handle });
    });
    const elapsedMs = performance.now() - startedMs;
    await stop();
    return elapsedMs;
  }
}

/** One caller adds a job, waits until its handler is called, and adds the next one. */
class CallerScenario extends JobScenario {
  async round(durationMs: number, _isMeasured?: boolean, setting?: string): Promise<RoundResult> {
    const stop = this.jobs.work({ concurrency: 1, setting, handle: this.handle });
    const call = () =>
      new Promise<void>((resolve, reject) => this.jobs.add(this.newValue(resolve)).catch(reject));
    // Run one job first, so that the time in which the worker connects does not count.
    await call();
    return callInLoops(1, durationMs, 1, call).finally(stop);
  }
}

/** One caller only adds jobs, and awaits each. A worker empties the queue after each round. */
class AddScenario extends JobScenario {
  async round(durationMs: number): Promise<RoundResult> {
    const round = await callInLoops(1, durationMs, 1, () => this.jobs.add(this.newValue()));
    await this.drain(round.records, DRAIN_CONCURRENCY);
    return round;
  }
}

/** Fills the queue, and measures how long a new worker takes to empty it. */
class BacklogScenario extends JobScenario {
  readonly #concurrency: number;
  #jobsPerMs = 0;

  constructor(system: System, concurrency: number) {
    super(system);
    this.#concurrency = concurrency;
  }

  /** Sizes the backlog for half of the round, because filling the queue takes the other half. */
  round(durationMs: number, _isMeasured?: boolean, setting?: string): Promise<RoundResult> {
    return this.workOff(
      Math.min(MAX_BACKLOG, Math.max(MIN_BACKLOG, (this.#jobsPerMs * durationMs) / 2)),
      setting,
    );
  }

  async workOff(wanted: number, setting?: string): Promise<RoundResult> {
    let records = 0;
    for (; records < wanted; records += FILL_CALL_JOBS)
      await this.jobs.addMany(Array.from({ length: FILL_CALL_JOBS }, () => this.newValue()));
    const elapsedMs = await this.drain(records, this.#concurrency, setting);
    this.#jobsPerMs = records / elapsedMs;
    return { records, failed: 0, elapsedMs };
  }
}

/** Works off one backlog. cold-child.ts calls this in a new process. */
export async function coldRound(concurrency: number): Promise<RoundResult> {
  const backlog = new BacklogScenario('tidemark', concurrency);
  await backlog.start();
  try {
    const round = await backlog.workOff(COLD_JOBS);
    await backlog.check(true);
    return round;
  } finally {
    await backlog.close();
  }
}

/** Each round is the first backlog of a new process, in which V8 has not yet optimized the code of a worker. */
function coldScenario(concurrency: number): Scenario {
  const child = fileURLToPath(new URL('./cold-child.js', import.meta.url));
  return {
    start: async () => undefined,
    round: async () => {
      const { stdout } = await promisify(execFile)(process.execPath, [child, `${concurrency}`]);
      return unwrap<RoundResult>(JSON.parse(stdout), 'the cold process');
    },
    close: async () => undefined,
  };
}

interface Workload {
  readonly what: string;
  readonly systems: readonly System[];
  make(system: System): Scenario;
  /** Set if no worker is measured, so that a peer's `SETTINGS` do not matter. */
  readonly hasNoWorker?: true;
  /** The scenarios that run this workload in another way, by the last part of their names. */
  readonly variants?: Readonly<Record<string, Pick<ScenarioEntry, 'make' | 'pace'>>>;
}

const backlog = (concurrency: number, ...others: readonly System[]): Workload => ({
  what: `concurrency ${concurrency}`,
  systems: ['tidemark', 'tcp', 'bullmq', 'plainjob', ...others],
  make: (system) => new BacklogScenario(system, concurrency),
  variants: {
    cold: {
      make: () => coldScenario(concurrency),
      pace: () => ({ runInMs: 0, warmUpMinMs: 0, warmUpMaxMs: 0 }),
    },
    floor: { make: () => new FloorScenario(concurrency) },
  },
});

/** Maps the first part of a scenario's name to its workload. */
const WORKLOADS: Readonly<Record<string, Workload>> = {
  jobs1: backlog(1),
  jobs16: backlog(16, 'onRedis', 'onPostgres', 'postgres'),
  jobs128: backlog(128),
  // plainjob is left out here, because its workers only poll.
  jobsLatency: {
    what: 'one caller',
    systems: ['tidemark', 'tcp', 'bullmq'],
    make: (system) => new CallerScenario(system),
  },
  jobsAdd: {
    what: 'only adding',
    systems: ['tidemark', 'tcp', 'bullmq', 'plainjob'],
    make: (system) => new AddScenario(system),
    hasNoWorker: true,
  },
};

/** Lengthens the rounds, including those of the warm-up, because each round starts a new worker. */
const jobPace = ({ roundMs, warmUpMinMs, warmUpMaxMs }: Pace): Partial<Pace> => ({
  runInMs: roundMs,
  roundMs: 2 * roundMs,
  warmUpRoundMs: roundMs / 2,
  warmUpMinMs: 4 * warmUpMinMs,
  warmUpMaxMs: 3 * warmUpMaxMs,
});

export const JOB_PEERS: readonly Group[] = Object.entries(WORKLOADS).map(([name, workload]) => {
  const { what, systems, make, hasNoWorker, variants = {} } = workload;
  const usual = systems.map(
    (system) =>
      [
        system,
        {
          make: () => make(system),
          settings: hasNoWorker ? undefined : SETTINGS[system],
          needs: SYSTEM_NEEDS[system],
        },
      ] as const,
  );
  return Object.fromEntries(
    [...usual, ...Object.entries(variants)].map(([system, entry]) => [
      `${name}.${system}`,
      { what, only: 'peers', section: 'jobs', pace: jobPace, ...entry },
    ]),
  );
});
