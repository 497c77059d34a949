// The random operations of the differential test, and what each shows of a queue. Delays are whole hours, and a job
// starts only when an operation says so. So no result depends on how fast a backend is.
import { isDeepStrictEqual } from 'node:util';
import {
  type Job,
  type JobInfo,
  type JobState,
  type Queue,
  type QueueWorker,
  type SendOptions,
  UnrecoverableError,
} from '../../../src/index.ts';
import { JOB_STATES } from '../../../src/queue/core/job.ts';
import { HOUR } from '../../queue/api-fixtures.ts';
import type { Dice } from '../../sim/dice.ts';
import { until } from '../../threads/fixtures.ts';

/** Few ids, so that operations meet. BullMQ can store some of them only when they are escaped. */
const IDS = ['a', 'b', 'c', 'd', 'e', '1', 'x:y', 'wait'];
const MAX_RUNNING = 3;
const ACTIONS = ['cancel', 'retry', 'remove', 'promote'] as const;
const RESULTS = [undefined, null, 0, 'text', { list: [1, null] }];

/** How a handler ends. */
const ENDINGS = {
  return: (_: Job, result: unknown) => result,
  throw: () => Promise.reject(new RangeError('on purpose')),
  giveUp: () => Promise.reject(new UnrecoverableError('on purpose')),
  postpone: (job: Job) => job.postpone(2 * HOUR),
};
const STEP_ENDINGS = {
  step: (job: Job, result: unknown) => job.step('work', () => result),
  failStep: (job: Job) => job.step('work', ENDINGS.giveUp),
  sleep: (job: Job) => job.sleep('nap', 3 * HOUR),
  waitFor: (job: Job) => job.waitFor('go'),
};

const ALL_ENDINGS = { ...ENDINGS, ...STEP_ENDINGS };
type Ending = keyof typeof ALL_ENDINGS;

/** A workflow has a step at its start, so that each backend has read its signals at the same moment. */
const isWorkflow = (value: unknown): boolean => Number(value) % 2 === 0;

interface Filter {
  readonly state?: JobState;
  readonly key?: string;
  readonly name?: string;
}

type NewJob = Omit<SendOptions, 'signal'> & { readonly id: string; readonly value: number };

export type Operation =
  | { readonly type: 'send'; readonly jobs: readonly NewJob[] }
  | { readonly type: (typeof ACTIONS)[number]; readonly target: string | Filter }
  | {
      readonly type: 'reschedule';
      readonly id: string;
      readonly changes: { delayMs?: number; priority?: number };
    }
  | { readonly type: 'get' | 'result' | 'signal'; readonly id: string }
  | { readonly type: 'list'; readonly filter: Filter }
  /** Removes the last job of a page before it asks for the next. */
  | { readonly type: 'page'; readonly id: string; readonly order: 'oldest' | 'newest' }
  | { readonly type: 'start' | 'pause' | 'resume' | 'schedule' | 'unschedule' }
  /** `run` is the index of a handler that has not ended, even if its job was cancelled. */
  | { readonly type: 'progress'; readonly run: number; readonly progress: unknown }
  | {
      readonly type: 'end';
      readonly run: number;
      readonly how: Ending;
      readonly result: unknown;
    };

/** `jobs` and `running` make most operations apply to something. */
export function randomOperation(dice: Dice, jobs: readonly JobView[], running: readonly Job[]): Operation {
  const maybe = <T extends object>(percent: number, fields: T) => (dice.percent(percent) ? fields : {});
  const id = jobs.length > 0 && dice.percent(90) ? dice.pick(jobs).id : dice.pick(IDS);
  const labels = (percent: number) => ({
    ...maybe(percent, { key: dice.pick(['k', 'l']) }),
    ...maybe(percent, { name: dice.pick(['m', 'n']) }),
  });
  const filter = (): Filter => ({ ...maybe(50, { state: dice.pick(JOB_STATES) }), ...labels(30) });
  const job = (): NewJob => ({
    id: dice.pick(IDS),
    value: dice.below(1_000),
    attempts: 1 + dice.below(3),
    backoff: dice.pick([{ baseMs: 0 }, { baseMs: HOUR, maxMs: HOUR }]),
    ...labels(50),
    ...maybe(40, { priority: dice.pick([-1, 1]) }),
    ...maybe(25, { delayMs: (1 + dice.below(3)) * HOUR }),
    ...maybe(15, { uniqueForMs: HOUR }),
    ...maybe(15, { expiresInMs: HOUR }),
  });
  const changes = [{ delayMs: 0 }, { delayMs: 4 * HOUR }, { priority: 1 }, { priority: 0, delayMs: HOUR }];
  const runs = running.length;
  const [run, result] = [dice.below(Math.max(runs, 1)), dice.pick(RESULTS)];
  const how = dice.pick(Object.keys(isWorkflow(running[run]?.value) ? ALL_ENDINGS : ENDINGS)) as Ending;
  const choices: [weight: number, operation: Operation][] = [
    [16, { type: 'send', jobs: Array.from({ length: dice.pick([1, 1, 3]) }, job) }],
    [18, { type: dice.pick(ACTIONS), target: id }],
    [8, { type: dice.pick(ACTIONS), target: filter() }],
    [5, { type: 'reschedule', id, changes: dice.pick(changes) }],
    [8, { type: dice.pick(['get', 'result', 'signal'] as const), id }],
    [3, { type: 'list', filter: filter() }],
    [3, { type: 'page', id, order: dice.pick(['oldest', 'newest'] as const) }],
    [5, { type: dice.pick(['pause', 'resume', 'resume', 'resume', 'schedule', 'unschedule'] as const) }],
    [runs < MAX_RUNNING ? 20 : 0, { type: 'start' }],
    [runs * 4, { type: 'progress', run, progress: result ?? null }],
    [runs * 12, { type: 'end', run, how, result }],
  ];
  return dice.pick(choices.flatMap(([weight, operation]) => Array<Operation>(weight).fill(operation)));
}

export type JobView = ReturnType<typeof viewOf>;

/** Leaves out what depends on the clock, and stacks. */
function viewOf({ times, cursor: _, errors, steps, signals, ...job }: JobInfo) {
  return {
    ...job,
    errors: errors.map(({ name, message, code, attempt, step }) => ({ name, message, code, attempt, step })),
    steps: steps.map(({ name, type, state, result, attempts }) => ({ name, type, state, result, attempts })),
    signals: signals.map(({ name, body }) => ({ name, body })),
    dueInHours: times.due && Math.ceil((times.due - times.sent) / HOUR - 0.1),
    hasStarted: times.started !== undefined,
    hasFinished: times.finished !== undefined,
  };
}

/** The outcome of an operation, and the queue after it. */
export interface Observation {
  /** What the call has resolved to, or the code of its error. */
  readonly outcome: unknown;
  /** The jobs that the call has read. */
  readonly found: readonly JobView[];
  readonly jobs: readonly JobView[];
  readonly counts: Readonly<Record<JobState, number>>;
  readonly isPaused: boolean;
}

interface Run {
  readonly job: Job;
  readonly worker: QueueWorker;
  end(outcome: () => unknown): void;
}

/** Applies operations to one queue. */
export class Subject {
  readonly #queue: Queue;
  readonly #runs: Run[] = [];

  constructor(queue: Queue) {
    this.#queue = queue;
  }

  /** The jobs whose handlers have not ended. */
  get running(): Job[] {
    return this.#runs.map(({ job }) => job);
  }

  async apply(operation: Operation): Promise<Observation> {
    const found: JobInfo[] = [];
    const outcome = await this.#call(operation, found).catch((error) => error.code ?? Promise.reject(error));
    const [jobs, stats] = await Promise.all([this.#queue.list(), this.#queue.stats()]);
    const counts = Object.fromEntries(
      JOB_STATES.map((state) => [state, stats[state]]),
    ) as Observation['counts'];
    return { outcome, found: found.map(viewOf), jobs: jobs.map(viewOf), counts, isPaused: stats.isPaused };
  }

  async #call(operation: Operation, found: JobInfo[]): Promise<unknown> {
    const queue = this.#queue;
    switch (operation.type) {
      case 'send':
        return queue.sendBatch(operation.jobs);
      case 'reschedule':
        return queue.reschedule(operation.id, operation.changes);
      case 'get':
        return void found.push(...[await queue.get(operation.id)].filter((job) => job !== undefined));
      case 'list':
        return void found.push(...(await queue.list(operation.filter)));
      case 'result': {
        const job = await queue.get(operation.id);
        return job?.times.finished === undefined ? 'unfinished' : queue.result(operation.id);
      }
      case 'signal':
        return queue.signal(operation.id, 'go', 1);
      case 'page':
        return this.#page(operation.id, operation.order);
      case 'pause':
      case 'resume':
        return queue[operation.type]();
      case 'schedule':
        await queue.schedule('rare', { everyMs: 365 * 24 * HOUR }, -1);
        return queue.schedules();
      case 'unschedule':
        return queue.unschedule('rare');
      case 'start':
        return this.#start();
      case 'progress':
        return this.#runs[operation.run].job.progress(operation.progress);
      case 'end': {
        const [{ job, worker, end }] = this.#runs.splice(operation.run, 1);
        end(() => ALL_ENDINGS[operation.how](job, operation.result));
        return this.#close(worker);
      }
      default:
        return queue[operation.type](operation.target as string);
    }
  }

  /** Resolves to whether the next page is the rest of the list. The backends order their lists differently. */
  async #page(id: string, order: 'oldest' | 'newest'): Promise<boolean> {
    const jobs = await this.#queue.list({ order });
    const at = jobs.findIndex((job) => job.id === id);
    await this.#queue.remove(id);
    const rest = await this.#queue.list({ order, after: jobs[at] });
    return isDeepStrictEqual(rest, jobs.slice(at + 1));
  }

  /** Starts the next job in a worker of its own, which takes no other. */
  async #start(): Promise<unknown> {
    const { waiting, isPaused } = await this.#queue.stats();
    if (waiting === 0 || isPaused) return 'none';
    const run = await new Promise<Run>((onStarted) => {
      const worker = this.#queue.process(async (job) => {
        worker.pause();
        if (isWorkflow(job.value)) await job.step('begin', () => null);
        const outcome = await new Promise<() => unknown>((end) => onStarted({ job, worker, end }));
        return outcome();
      });
    });
    this.#runs.push(run);
    const { id, name, key, value, priority, attempt, maxAttempts } = run.job;
    return { id, name, key, value, priority, attempt, maxAttempts };
  }

  /** Resolves once the outcome of the worker's job is stored. A worker that closes would not let its job begin a step. */
  async #close(worker: QueueWorker): Promise<void> {
    await until('the handler has ended', () => worker.running === 0);
    await worker.close();
  }
}
