// Helpers for the tests that use queues through the public API.
import { test } from 'uvu';
import {
  Cluster,
  type ClusterOptions,
  type Job,
  type JobState,
  type Queue,
  type QueueOptions,
} from '../../src/index.ts';
import { EVENT_TYPES, JOB_STATES } from '../../src/queue/core/job.ts';
import { LONG_SESSION } from '../threads/fixtures.ts';
import { letWorkersAct, until } from './time.ts';

export const HOUR = 3_600_000;
export const NO_BACKOFF = { backoff: { baseMs: 0 } };

export const ignore = (): void => undefined;

export const circular: Record<string, unknown> = {};
circular.self = circular;

export const moduleOf = (source: string): URL =>
  new URL(`data:text/javascript,${encodeURIComponent(source)}`);

/** A program with a schedule, listeners, a call of result(), a hung handler and a handler in a thread, which then closes. */
export const BUSY = `
  queue.on('completed', () => {}).on('progress', () => {}).on('warning', () => {});
  await queue.schedule('daily', { cron: '0 3 * * *' }, 'a');
  const pending = queue.result(await queue.send('a', { delayMs: 3_600_000 })).catch(({ code }) => code);
  await queue.send('hangs');
  const { signal } = await new Promise((resolve) => queue.process((job) => new Promise(() => resolve(job))));
  queue.process(new URL('data:text/javascript,export default () => 1'));
  await queue.result(await queue.send('in a thread'));
  await queue.close({ timeoutMs: 10 });
  console.log(await pending, signal.reason.code);`;

type AnyQueue = Pick<Queue, 'get' | 'stats'>;

/** Without a logger, a cluster would warn whenever a test kills its broker. */
export const SILENT = { info: ignore, warn: ignore, error: ignore };

/**
 * `open` opens a new queue, or with a name another object of an earlier one, which shares nothing with the first but
 * the broker.
 */
export function openerOf(cluster: Cluster) {
  const opened: Pick<Queue, 'close'>[] = [];
  let names = 0;
  function open<Value = string, Result = unknown>(given: QueueOptions<Value> = {}, name = `q${++names}`) {
    const queue = cluster.queue<Value, Result>(name, given);
    const warnings: string[] = [];
    queue.on('warning', ({ code }) => warnings.push(code));
    opened.push(queue);
    return Object.assign(queue, { warnings });
  }
  async function closeAll(): Promise<void> {
    await Promise.all(opened.splice(0).map((queue) => queue.close({ timeoutMs: 0 })));
  }
  return { open, closeAll };
}

/** Starts a cluster of real threads for all tests of a file. The queues close after their test. */
export async function shareCluster(options: ClusterOptions = {}) {
  const config = { ...LONG_SESSION, ...options.config };
  const cluster = await Cluster.start({
    brokers: 1,
    durability: 'memory',
    logger: SILENT,
    ...options,
    config,
  });
  const { open, closeAll } = openerOf(cluster);
  test.after.each(closeAll);
  test.after(() => cluster.close());
  return { cluster, open };
}

/** A handler whose calls settle only when the test says so. */
export class HeldJobs<Value = string> {
  /** The jobs of all calls so far. */
  readonly jobs: Job<Value>[] = [];
  readonly #unsettled = new Map<Job<Value>, (outcome: unknown) => void>();
  #isReleased = false;

  readonly handler = (job: Job<Value>): Promise<unknown> => {
    this.jobs.push(job);
    return new Promise((resolve) => {
      if (this.#isReleased) resolve(undefined);
      else this.#unsettled.set(job, resolve);
    });
  };

  get values(): Value[] {
    return this.jobs.map(({ value }) => value);
  }

  /** Waits until there have been this many calls. */
  started(count: number): Promise<void> {
    return until(`${count} jobs have started`, () => this.jobs.length >= count);
  }

  /** Ends the oldest unsettled call for this value. It throws the outcome if that is an Error. */
  settle(value: Value, outcome?: unknown): void {
    const [job, resolve] = [...this.#unsettled].find(([each]) => each.value === value) ?? [];
    if (job === undefined || resolve === undefined) throw new Error(`No handler is running for ${value}.`);
    this.#unsettled.delete(job);
    resolve(outcome instanceof Error ? Promise.reject(outcome) : outcome);
  }

  /** Lets all calls return, including later ones. */
  release(): void {
    this.#isReleased = true;
    for (const resolve of this.#unsettled.values()) resolve(undefined);
    this.#unsettled.clear();
  }
}

/** Jobs for `sendBatch` whose ids are their values. */
export function named(...ids: string[]): { id: string; value: string }[] {
  return ids.map((id) => ({ id, value: id }));
}

/** Jobs for `sendBatch` with the values 0, 1 and so on. */
export function numbers<Options extends object>(count: number, options?: Options) {
  return Array.from({ length: count }, (_, value) => ({ value, ...options }));
}

/** Counts the jobs of the states that have any. */
export async function countsOf(queue: AnyQueue): Promise<Partial<Record<JobState, number>>> {
  const stats = await queue.stats();
  return Object.fromEntries(
    JOB_STATES.map((state) => [state, stats[state]]).filter(([, count]) => count !== 0),
  );
}

export function untilState(queue: AnyQueue, id: string, state: JobState | undefined): Promise<void> {
  return until(`the job ${id} is ${state}`, async () => (await queue.get(id))?.state === state);
}

/** Returns these fields of a job. Each error is reduced to its code, or else its message. */
export async function fieldsOf(queue: AnyQueue, id: string, ...names: string[]): Promise<unknown[]> {
  const job = await queue.get(id);
  const fields: Record<string, unknown> = { ...job, errors: job?.errors.map((e) => e.code ?? e.message) };
  return names.map((name) => fields[name]);
}

/** Collects a queue's events, such as 'completed a'. Resolves once none can be missed, whoever causes it. */
export async function eventsOf(queue: Pick<Queue, 'configure'> & NodeJS.EventEmitter): Promise<string[]> {
  const events: string[] = [];
  for (const type of EVENT_TYPES) queue.on(type, ({ id }) => events.push(`${type} ${id}`));
  // Changes wait until the subscription is in effect.
  await queue.configure({});
  return events;
}

/** Gives workers the time to start a job that they must not start. */
export async function quiesce(queue: AnyQueue): Promise<void> {
  await queue.stats();
  await letWorkersAct();
  await queue.stats();
}
