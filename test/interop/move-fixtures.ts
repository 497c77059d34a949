// Helpers for the tests of `tidemark queues move`.
import { mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type * as Bull from 'bullmq';
import * as assert from 'uvu/assert';
import { type OpenQueueOptions, openQueue, type Queue } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';
import { Store } from '../../src/queue/backends/bullmq/store.ts';
import type { StoredJob } from '../../src/queue/client/backend.ts';
import { tidemark } from '../cli/fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { sampleOf } from '../tools/quick.ts';
import { STORE_NAMES, type StoreName, sharedServers, testWith } from './servers.ts';

// This is the copy of the package that the backend loads.
export const bull: typeof Bull = createRequire(import.meta.url)('bullmq');

const ignore = (): void => undefined;

/** A queue's name with a data directory and a server. What it opens is closed after the test. */
export class Places {
  readonly name: string;
  readonly url: string;
  readonly #root = mkdtempSync(join(tmpdir(), 'tidemark-move-'));
  /** This directory does not exist at first. */
  readonly dataDir = join(this.#root, 'data');
  readonly #opened: (() => Promise<unknown>)[] = [];

  constructor(name: string, url: string) {
    this.name = name;
    this.url = url;
  }

  async open(place: string, options: OpenQueueOptions = {}): Promise<Queue> {
    const where = place === this.url ? { backend: bullmq({ connection: place }) } : { dataDir: place };
    const logger = { info: ignore, warn: ignore, error: ignore };
    const queue = await openQueue(this.name, { ...where, logger, ...options });
    this.#opened.push(() => queue.close({ timeoutMs: 0 }));
    return queue;
  }

  /** Creates an object of plain BullMQ, such as a Queue. */
  plain<T extends { close(): Promise<void> }>(create: (options: Bull.QueueOptions, factory: never) => T): T {
    const isPostgres = this.url.startsWith('postgres');
    const connection = isPostgres ? { connectionString: this.url, migrate: true } : { url: this.url };
    const factory = isPostgres ? bull.createPostgresBackend : bull.createRedisBackend;
    const created = create({ connection } as Bull.QueueOptions, factory as never);
    this.#opened.push(() => created.close());
    return created;
  }

  plainQueue(): Bull.Queue {
    return this.plain((options, factory) => new bull.Queue(this.name, options, factory));
  }

  /** Returns the arguments of the command. */
  move(from: string, ...flags: string[]): string[] {
    const to = from === this.url ? this.dataDir : this.url;
    return ['queues', 'move', this.name, '--from', from, '--to', to, ...flags];
  }

  async close(): Promise<void> {
    await Promise.all(this.#opened.map((close) => close()));
    rmSync(this.#root, { recursive: true, force: true });
  }
}

/** Connects to a queue's server, without BullMQ's queue or worker. */
export async function withStore<T>(
  { name, url }: Pick<Places, 'name' | 'url'>,
  use: (store: Store) => Promise<T>,
): Promise<T> {
  const store = new Store(
    name,
    { connection: url, prefix: undefined, timeoutMs: 60_000, name: url, place: '' },
    { onWarning: ignore, warnThrottled: ignore },
  );
  // With this option, the queue can take a job as a worker does.
  Object.assign(store.queue.opts, { lockDuration: 60_000 });
  return store.connected.then(() => use(store)).finally(() => store.close());
}

/** Takes the next job with a lock that expires at once, until the job has stalled this many times. */
export async function stall(plain: Bull.Queue, times: number): Promise<void> {
  Object.assign(plain.opts, { lockDuration: 1, stalledInterval: 1, maxStalledCount: 4 });
  const backend = plain.getBackend();
  for (let n = 0; n < times; n++) {
    await backend.moveToActive('token');
    await until('the job has stalled', async () => (await backend.moveStalledJobsToWait()).length > 0);
  }
}

const serverOf = sharedServers();
let queues = 0;

function testStore(store: StoreName, name: string, run: (places: Places) => Promise<void>): void {
  testWith(store)(`${store}: ${name}`, async () => {
    const places = new Places(`q${++queues}`, (await serverOf(store)).url);
    await run(places).finally(() => places.close());
  });
}

/** Adds a test for each store. In a run of all tests, the stores alternate from test to test. */
export function testStores(
  name: string,
  run: (places: Places, store: StoreName) => Promise<void>,
  stores = STORE_NAMES,
): void {
  for (const store of sampleOf(stores, 1)) testStore(store, name, (places) => run(places, store));
}

const MOVES = ['to', 'from'].flatMap((direction) => STORE_NAMES.map((store) => ({ store, direction })));

/** Adds a test for each store and direction. In a run of all tests, these take turns. */
export function testMoves(
  name: string,
  run: (places: Places, from: string, to: string) => Promise<void>,
): void {
  for (const { store, direction } of sampleOf(MOVES, 1))
    testStore(store, `${direction} it, ${name}`, (places) =>
      direction === 'to' ? run(places, places.dataDir, places.url) : run(places, places.url, places.dataDir),
    );
}

export const NOTHING = { waiting: 0, delayed: 0, failed: 0, schedules: 0, left: 0, problems: 0 };

/** Runs the move after a dry run, and checks the exit codes and counts of both. Resolves to the move's stderr. */
export async function assertMove(args: string[], counts: Partial<typeof NOTHING>): Promise<string> {
  const { left, ...planned } = { ...NOTHING, ...counts };
  const dry = await tidemark(...args, '--json', '--dry-run');
  const { exitCode, out, err } = await tidemark(...args, '--json');
  assert.not.equal(out, '', err);
  assert.equal(JSON.parse(out), { ...planned, left }, err);
  assert.is(exitCode, left || planned.problems ? 1 : 0, err);
  assert.equal([dry.exitCode, JSON.parse(dry.out)], [exitCode, planned], dry.err);
  return err;
}

export async function jobsOf(queue: Queue): Promise<StoredJob[]> {
  const jobs: StoredJob[] = [];
  for (;;) {
    const page = await queue.backend.list({}, jobs.at(-1)?.cursor, 10_000);
    if (page.length === 0) return jobs;
    jobs.push(...page);
  }
}

/** Returns the id and the state of each job, sorted. */
export async function statesOf(queue: Queue): Promise<string[]> {
  return (await jobsOf(queue)).map(({ id, state }) => `${id} ${state}`).sort();
}

/** Returns what a move must not change. */
export function essenceOf({
  id,
  name,
  key,
  state,
  value,
  priority,
  attempts,
  errors,
  options,
  times,
  entries,
}: StoredJob) {
  const [hex, sent] = [value?.toString('hex') ?? value, times.sent];
  return {
    id,
    name,
    key,
    state,
    hex,
    priority,
    attempts,
    errors,
    options: options.text,
    sent,
    entries: [...entries].sort(),
  };
}
