// Handles the console's calls about queues. The handlers work on every backend.

import {
  argumentError,
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
} from '../engine/common/errors.ts';
import { epochMs, systemClock } from '../engine/platform/clock.ts';
import type { Clock } from '../engine/platform/ports.ts';
import { withTimeout } from '../engine/platform/timers.ts';
import type { QueueFacts } from '../monitor/problems.ts';
import { requireId } from '../queue/client/options.ts';
import type { JobError, JobInfo } from '../queue/client/types.ts';
import { jobNotFound } from '../queue/core/actions.ts';
import { isFinished, JOB_STATES } from '../queue/core/job.ts';
import type {
  BacklogSample,
  JobChoice,
  JobFilter,
  JobRow,
  JobState,
  QueueCalls,
  QueueCounts,
  ShownJob,
  Wait,
} from './calls.ts';
import { DETAIL_LENGTH, type Handlers, PREVIEW_LENGTH, parseSignal, shown } from './handlers.ts';
import { errorText, findCauses, searchJobs, UNBOUNDED } from './job-search.ts';
import { QueueRates, SAMPLE_MS } from './queue-rates.ts';
import type { ConsoleJob, ConsoleQueue } from './redaction.ts';
import { withSample } from './samples.ts';

const JOBS_PER_PAGE = 50;
const SAMPLED_JOBS = 10;
/** The timeout for reading a queue's counts, so that an unresponsive queue does not block the page. */
const COUNTS_TIMEOUT_MS = 3_000;
/**
 * The period over which a backlog is compared. A backlog counts as growing if it has more jobs than one period ago, and
 * its oldest job has waited for at least one period.
 */
const BACKLOG_MS = 10_000;

const JOB_ACTIONS = ['retry', 'cancel', 'remove', 'promote'] as const;

/** For each type of step, the words between "Waits for" and the step's name in a job's note. */
const WAITS = {
  step: 'the next attempt of',
  sleep: 'the end of',
  waitFor: 'the signal',
  call: 'the child',
  race: 'the race',
};

/** The queues that a console shows. */
export interface QueueSource {
  /** Resolves to the queues by name, in the order in which they are shown. */
  list(): Promise<ReadonlyMap<string, ConsoleQueue>>;
  close(): Promise<void>;
}

export class QueueApi {
  readonly #source: QueueSource;
  readonly #clock: Clock;
  readonly #rates = new Map<ConsoleQueue, QueueRates>();
  readonly #backlogs = new WeakMap<ConsoleQueue, readonly BacklogSample[]>();
  readonly #stopTimer: () => void;
  #listed: ReadonlyMap<string, ConsoleQueue> = new Map();

  readonly handlers: Handlers<QueueCalls> = {
    queue: {
      role: 'view',
      run: async ({ queue: name }) => {
        const { queue, counts } = await this.#find(name);
        const rates = this.#rates.get(queue) ?? new QueueRates(queue, () => this.#rates.delete(queue));
        this.#rates.set(queue, rates);
        const backlog = this.#sample(queue, counts);
        return { counts, backlog, rates: await rates.samples(), settings: await queue.direct.settings() };
      },
    },
    jobs: {
      role: 'view',
      run: async ({ queue, filter, after, limit = JOBS_PER_PAGE }) => {
        requireInteger('limit', limit, 1, JOBS_PER_PAGE);
        const { state } = filterOf(filter);
        const order = state === undefined || isFinished(state) ? 'newest' : 'oldest';
        const options = {
          ...filter,
          order,
          limit: limit + 1,
          after: after ? { cursor: after } : undefined,
        } as const;
        const rows: JobRow[] = [];
        const rest = await searchJobs(
          await this.#queue(queue),
          options,
          (job) => rows.push(jobRow(job)) <= limit,
        );
        const jobs = rows.slice(0, limit);
        return { jobs, next: rows.length > limit ? jobs.at(-1)?.cursor : rest };
      },
    },
    causes: {
      role: 'view',
      run: async ({ queue, filter }) => findCauses(await this.#queue(queue), filterOf(filter)),
    },
    job: {
      role: 'view',
      run: async ({ queue: name, id }) => {
        const { queue, counts } = await this.#find(name);
        const job = await queue.get(id);
        return job === undefined ? null : shownJob(job, counts);
      },
    },
    schedules: {
      role: 'view',
      run: async ({ queue }) =>
        (await (await this.#queue(queue)).schedules()).map(
          ({ name, cron, timeZone, everyMs, value, nextAt }) => ({
            name,
            rule: cron === undefined ? everyMs : `${cron} (${timeZone})`,
            value: shown(value, PREVIEW_LENGTH),
            nextAt,
          }),
        ),
    },
    changeJobs: {
      role: 'operate',
      run: async (choice) => {
        const action = requireOneOf('action', choice.action, JOB_ACTIONS);
        const queue = await this.#queue(choice.queue);
        if ('filter' in choice && filterOf(choice.filter).cause === undefined)
          return queue.direct[action](choice.filter);
        const state = 'filter' in choice ? 'failed' : requireOneOf('state', choice.state, JOB_STATES);
        const cursor = 'id' in choice ? choice.cursor : undefined;
        const change = (id: string) => queue.change(action, requireId(id), { state, cursor });
        return 'id' in choice ? Number(await change(choice.id)) : changeEach(queue, choice, state, change);
      },
    },
    signalJobs: {
      role: 'operate',
      run: async ({ name, json, ...choice }) => {
        const [queue, body] = [await this.#queue(choice.queue), parseSignal(json)];
        const signal = (id: string) => queue.direct.signal(id, name, body);
        return 'id' in choice
          ? Number(await signal(choice.id))
          : changeEach(queue, choice, 'suspended', signal);
      },
    },
    sendAgain: {
      role: 'operate',
      run: async ({ queue: queueName, id, state, cursor, json }) => {
        const queue = await this.#queue(queueName);
        const job = await queue.get(id);
        if (job === undefined) throw jobNotFound(id);
        if (job.state !== requireOneOf('state', state, JOB_STATES))
          throw new TidemarkError('INVALID_JOB_STATE', `The job is ${job.state} now, so nothing was sent.`);
        if (cursor !== undefined && cursor !== job.cursor)
          throw new TidemarkError(
            'INVALID_JOB_STATE',
            'The job has finished again since, so nothing was sent.',
          );
        if (job.isRedacted)
          throw new TidemarkError(
            'UNSUPPORTED',
            'A part of this value is hidden, so a copy would lack it. Retry the job instead.',
          );
        return queue.sendCopy(job, json);
      },
    },
    pauseQueue: {
      role: 'operate',
      run: async ({ queue, isPaused }) => {
        await (await this.#queue(queue)).direct[isPaused ? 'pause' : 'resume']();
        return null;
      },
    },
    unschedule: {
      role: 'administer',
      run: async ({ queue, name }) => (await this.#queue(queue)).direct.unschedule(name),
    },
  };

  constructor(source: QueueSource, clock = systemClock) {
    this.#source = source;
    this.#clock = clock;
    // Sample the backlogs even while no page is open, because their past sizes cannot be reconstructed later.
    this.#stopTimer = clock.every(BACKLOG_MS, () => this.facts());
  }

  async facts(): Promise<QueueFacts[]> {
    // If listing fails, for example because the host is down, use the previous list. Its queues can then still be
    // reported as unreadable.
    this.#listed = await withTimeout(systemClock, this.#source.list(), COUNTS_TIMEOUT_MS, Error).catch(
      () => this.#listed,
    );
    return readQueues(this.#listed, (queue, counts) => this.#isGrowing(queue, counts));
  }

  close(): Promise<void> {
    this.#stopTimer();
    for (const rates of this.#rates.values()) rates.close();
    return this.#source.close();
  }

  async #queue(name: string): Promise<ConsoleQueue> {
    return (await this.#find(name)).queue;
  }

  async #find(name: string): Promise<{ queue: ConsoleQueue; counts: QueueCounts }> {
    const queue = (await this.#source.list()).get(name);
    if (queue === undefined)
      throw new TidemarkError('UNKNOWN_TOPIC_OR_PARTITION', `This console has no queue ${show(name)}.`);
    // Read the counts before any other call. If the queue was deleted, this read fails, whereas other calls would
    // create the queue again.
    return { queue, counts: await countsOf(queue) };
  }

  /** Records a sample of the queue's backlog, unless there is a recent sample. Returns all samples of the queue. */
  #sample(queue: ConsoleQueue, { waiting, oldestWaitingMs }: QueueCounts): readonly BacklogSample[] {
    const [time, samples] = [epochMs(this.#clock), this.#backlogs.get(queue) ?? []];
    if (samples.some((sample) => Math.abs(time - sample.time) < SAMPLE_MS)) return samples;
    const added = withSample(samples, { time, waiting, oldestWaitingMs });
    this.#backlogs.set(queue, added);
    return added;
  }

  #isGrowing(queue: ConsoleQueue, counts: QueueCounts): boolean {
    const before = this.#sample(queue, counts).findLast(
      ({ time }) => epochMs(this.#clock) - time >= BACKLOG_MS,
    );
    return before !== undefined && counts.waiting > before.waiting && counts.oldestWaitingMs >= BACKLOG_MS;
  }
}

export function readQueues(
  queues: ReadonlyMap<string, ConsoleQueue>,
  isGrowing?: (queue: ConsoleQueue, counts: QueueCounts) => boolean,
): Promise<QueueFacts[]> {
  const read = async ([name, queue]: [string, ConsoleQueue]): Promise<QueueFacts> => {
    try {
      const counts = await countsOf(queue);
      const retrying = counts.retrying ?? (counts.delayed > 0 ? await inTime(sampleRetrying(queue)) : 0);
      return { name, counts: { ...counts, retrying }, isGrowing: isGrowing?.(queue, counts) };
    } catch (error) {
      return { name, error: error as TidemarkError };
    }
  };
  return Promise.all(Array.from(queues, read));
}

/**
 * Returns a lower bound for the number of jobs that are waiting for a retry. BullMQ has no such count, so this function
 * inspects the first few delayed jobs.
 */
async function sampleRetrying(queue: ConsoleQueue): Promise<number> {
  const jobs = await queue.list({ state: 'delayed', limit: SAMPLED_JOBS });
  return jobs.filter(({ attempts }) => attempts > 0).length;
}

/** Calls `change` with the id of each chosen job, and resolves to the number of jobs that changed. */
async function changeEach(
  queue: ConsoleQueue,
  choice: Exclude<JobChoice, { id: string }>,
  state: JobState,
  change: (id: string) => Promise<boolean>,
): Promise<number> {
  if ('ids' in choice && !Array.isArray(choice.ids)) throw argumentError('ids must be an array', choice.ids);
  // A job moves in the list when it is changed, so the ids are collected first.
  const ids = new Set('ids' in choice ? choice.ids.map((id) => requireId(id)) : []);
  if ('filter' in choice)
    await searchJobs(queue, { state, ...filterOf(choice.filter) }, ({ id }) => ids.add(id), UNBOUNDED);
  // A search finds the newest jobs first, so reverse its ids. A retried job goes to the end of the queue, so retrying
  // the oldest first preserves the order.
  const rest = 'filter' in choice ? [...ids].reverse() : [...ids];
  let changed = 0;
  while (rest.length > 0) {
    const changes = rest.splice(0, JOBS_PER_PAGE).map((id) => change(id).catch(ignoreChangedJob));
    changed += (await Promise.all(changes)).filter(Boolean).length;
  }
  return changed;
}

async function countsOf(queue: ConsoleQueue) {
  const { processes: _, ...counts } = await inTime(queue.stats(COUNTS_TIMEOUT_MS));
  return counts;
}

function inTime<T>(promise: Promise<T>): Promise<T> {
  const timedOut = () => new TidemarkError('REQUEST_TIMED_OUT', 'The host or the server is not responding.');
  return withTimeout(systemClock, promise, COUNTS_TIMEOUT_MS, timedOut);
}

function ignoreChangedJob(error: TidemarkError): false {
  if (error.code === 'INVALID_JOB_STATE' || error.code === 'JOB_NOT_FOUND') return false;
  throw error;
}

/** Throws if the filter has an unknown field. Ignoring a misspelt field would apply an action to too many jobs. */
function filterOf(filter: JobFilter): JobFilter {
  requireOptions('filter', filter, ['state', 'name', 'key', 'cause']);
  return filter;
}

function jobRow(job: JobInfo): JobRow {
  const { id, name, key, state, attempts, maxAttempts, times, cursor } = job;
  const note = noteOf(job).slice(0, 2 * PREVIEW_LENGTH);
  return {
    id,
    name,
    key,
    state,
    attempts,
    maxAttempts,
    times,
    cursor,
    note,
    value: shown(job.value, PREVIEW_LENGTH),
  };
}

function noteOf({ state, steps, progress, result, errors }: JobInfo): string {
  const waits = steps
    .filter((step) => step.state === 'waiting')
    .map(({ type, name }) => `${WAITS[type]} ${name}`);
  if (state === 'suspended' && waits.length > 0) return `Waits for ${waits.join(', ')}`;
  const value = state === 'completed' ? result : state === 'running' ? progress : undefined;
  if (value !== undefined) return shown(value, PREVIEW_LENGTH).text;
  const error = state === 'completed' ? undefined : errors.at(-1);
  if (error === undefined) return '';
  return error.step === undefined ? errorText(error) : `${error.step}: ${errorText(error)}`;
}

function waitOf({ obstacle }: ConsoleJob, { isPaused, workers }: QueueCounts): Wait {
  if (isPaused) return 'pause';
  if (workers === 0) return 'no worker';
  return obstacle === undefined ? 'unknown' : (obstacle.setting ?? 'free worker');
}

function shownJob(job: ConsoleJob, counts: QueueCounts): ShownJob {
  const { priority, stalls, parent, origin, worker, isRedacted } = job;
  const attempts = (errors: readonly JobError[]) =>
    errors.map((error) => ({ ...error, summary: errorText(error).slice(0, 2 * PREVIEW_LENGTH) }));
  const optional = (value: unknown, maxLength: number) =>
    value === undefined ? undefined : shown(value, maxLength);
  return {
    ...jobRow(job),
    priority,
    stalls,
    parent,
    isRedacted,
    worker,
    waitsFor: job.state === 'waiting' ? waitOf(job, counts) : undefined,
    behind: job.obstacle?.behind,
    origin: origin && { ...origin, errors: attempts(origin.errors) },
    errors: attempts(job.errors),
    value: shown(job.value, DETAIL_LENGTH),
    progress: optional(job.progress, DETAIL_LENGTH),
    result: optional(job.result, DETAIL_LENGTH),
    steps: job.steps.map((step) => ({ ...step, result: optional(step.result, PREVIEW_LENGTH) })),
    signals: job.signals.map((signal) => ({ ...signal, body: shown(signal.body, PREVIEW_LENGTH) })),
  };
}
