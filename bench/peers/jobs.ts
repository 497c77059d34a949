import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { openQueue } from '../../src/index.ts';
import { callInLoops } from '../load.ts';
import { RECORD_BYTES, type RoundResult, type Scenario } from '../scenario.ts';
import { optionalPackage, RedisServer } from './redis.ts';

const CALLERS = 128;
const CONCURRENCY = 64;

interface Jobs {
  add(number: number): Promise<unknown>;
  close(): Promise<void>;
}

/** Starts the system. It calls `handle` for each job. */
type OpenJobs = (handle: (number: number) => void) => Promise<Jobs>;

const payload = 'x'.repeat(RECORD_BYTES - 32);

export const tidemarkJobs: OpenJobs = async (handle) => {
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-bench-jobs-'));
  const queue = await openQueue<{ readonly number: number; readonly payload: string }>('jobs', { dataDir });
  queue.process(async ({ value }) => handle(value.number), { concurrency: CONCURRENCY });
  return {
    add: (number) => queue.send({ number, payload }),
    close: async () => {
      await queue.close();
      rmSync(dataDir, { recursive: true, force: true });
    },
  };
};

export const bullmq: OpenJobs = async (handle) => {
  const { Queue, Worker } = await optionalPackage('bullmq');
  const server = await RedisServer.start();
  const connection = { host: '127.0.0.1', port: server.port };
  const queue = new Queue('jobs', { connection, defaultJobOptions: { removeOnComplete: true } });
  const work = async ({ data }: { data: { number: number } }): Promise<void> => handle(data.number);
  const worker = new Worker('jobs', work, { connection, concurrency: CONCURRENCY });
  await worker.waitUntilReady();
  return {
    add: (number) => queue.add('job', { number, payload }),
    close: async () => {
      await worker.close();
      await queue.close();
      await server.close();
    },
  };
};

/** Each caller adds a job, waits until it is stored and handled, and adds the next one. */
export class JobScenario implements Scenario {
  readonly #open: OpenJobs;
  readonly #waiting = new Map<number, () => void>();
  #jobs: Jobs | undefined;
  #added = 0;
  #isValid = true;

  constructor(open: OpenJobs) {
    this.#open = open;
  }

  async start(): Promise<void> {
    this.#jobs = await this.#open((number) => {
      const done = this.#waiting.get(number);
      // Handled twice, or never added.
      if (done === undefined) this.#isValid = false;
      this.#waiting.delete(number);
      done?.();
    });
  }

  round(durationMs: number): Promise<RoundResult> {
    return callInLoops(CALLERS, durationMs, 1, async () => {
      const number = this.#added++;
      const handled = new Promise<void>((resolve) => this.#waiting.set(number, resolve));
      await this.#jobs?.add(number);
      await handled;
    });
  }

  async verify(): Promise<boolean> {
    return this.#isValid && this.#waiting.size === 0;
  }

  async close(): Promise<void> {
    await this.#jobs?.close();
  }
}
