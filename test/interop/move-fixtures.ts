// Helpers for the tests of `tidemark queues move`.
import { mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type * as Bull from 'bullmq';
import { test } from 'uvu';
import { type OpenQueueOptions, openQueue, type Queue } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';
import type { StoredJob } from '../../src/queue/client/backend.ts';
import { sampleOf } from '../tools/quick.ts';
import { type Server, startPostgres, startRedis, testWith } from './servers.ts';

export const STORES = { Redis: startRedis, PostgreSQL: startPostgres } as const;
type StoreName = keyof typeof STORES;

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

const servers = new Map<StoreName, Promise<Server>>();
let queues = 0;
test.after(async () => {
  for (const server of servers.values()) await (await server).stop();
});

const SAMPLED_STORES = sampleOf(Object.keys(STORES) as StoreName[], 1);

/** Adds a test for each store, or for one of them in a run of all tests. The tests of a file share the servers. */
export function testStores(
  name: string,
  run: (places: Places, store: StoreName) => Promise<void>,
  stores = SAMPLED_STORES,
): void {
  for (const store of stores)
    testWith(store)(`${store}: ${name}`, async () => {
      if (!servers.has(store)) servers.set(store, STORES[store]());
      const places = new Places(`q${++queues}`, (await (servers.get(store) as Promise<Server>)).url);
      await run(places, store).finally(() => places.close());
    });
}

/** Adds a test for each store and direction. */
export function testMoves(
  name: string,
  run: (places: Places, from: string, to: string, store: StoreName) => Promise<void>,
): void {
  const directions = [
    () => testStores(`to it, ${name}`, (places, store) => run(places, places.dataDir, places.url, store)),
    () => testStores(`from it, ${name}`, (places, store) => run(places, places.url, places.dataDir, store)),
  ];
  for (const addTests of sampleOf(directions, 1)) addTests();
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
