import { json, type Serializer } from '../../engine/client/serializers.ts';
import {
  isPlainObject,
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
} from '../../engine/common/errors.ts';
import {
  MAX_JOB_ATTEMPTS,
  MAX_JOB_DEDUPE_ID_BYTES,
  MAX_JOB_DELAY_MS,
  MAX_JOB_LEASE_MS,
  MAX_JOB_PRIORITY,
} from '../../engine/common/limits.ts';
import type { BackoffOptions, SendOptions } from '../../engine/common/types.ts';
import { JobState } from '../protocol/queues.ts';
import type { AttemptSettings } from './attempt-settings.ts';
import type {
  AttemptOptions,
  JobInput,
  PeekOptions,
  ProcessOptions,
  QueueOptions,
  RateLimit,
  ReceiveOptions,
  RequestOptions,
  RescheduleOptions,
  ScheduleOptions,
} from './types.ts';

const ATTEMPTS = 5;
const BACKOFF_BASE_MS = 1_000;
const DEFAULT_MAX_BACKOFF_MS = 300_000;
const LEASE_MS = 30_000;
/** Leases are renewed when half of their time is over, and a busy event loop may be late. */
const MIN_LEASE_MS = 1_000;
const TIMEOUT_MS = 3_600_000;
/** Leaders remember a dedupeId for this long at most. */
const MAX_DEDUPE_MS = 24 * 3_600_000;
/** How many jobs peek() returns by default. */
export const DEFAULT_PEEK_JOBS = 100;
/** How long request() waits for a result. */
const REQUEST_MS = 30_000;
const MAX_CONCURRENCY = 100_000;
/** How many jobs fit the response to one receive(). */
const MAX_JOBS_PER_RECEIVE = 10_000;

export interface QueueSettings<V> extends AttemptSettings {
  readonly leaseMs: number;
  readonly isOrdered: boolean;
  readonly value: Serializer<V>;
}

export const QUEUE_OPTIONS = ['attempts', 'backoff', 'leaseMs', 'timeoutMs', 'orderBy', 'value'];
export const QUEUE_OPTIONS_ELSEWHERE = {
  concurrency: 'It is an option of process(handler, { concurrency }).',
  connection: 'There is no server to connect to: see openQueue(name, { dataDir }), or connect({ brokers }).',
  delay: 'It is an option of send(value, { delayMs }).',
  delayMs: 'It is an option of send(value, { delayMs }).',
  priority: 'It is an option of send(value, { priority }).',
  defaultJobOptions: 'Give them to the queue itself, such as { attempts, backoff }.',
  lockDuration: 'Use leaseMs.',
  prefix: 'Put it into the name of the queue.',
  removeOnComplete: 'Jobs that are done are always deleted.',
  removeOnFail: 'Dead letters stay until queue.deadLetters.drop().',
};

export function settingsOf<V>(options: QueueOptions<V>): QueueSettings<V> {
  requireOptions('queue options', options, QUEUE_OPTIONS, QUEUE_OPTIONS_ELSEWHERE);
  const { attempts = ATTEMPTS, backoff = {}, timeoutMs = TIMEOUT_MS } = options;
  const { leaseMs = LEASE_MS, orderBy = 'none', value = json } = options;
  if (typeof value?.encode !== 'function' || typeof value.decode !== 'function') {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `The option value must be a serializer, such as json or text; got ${show(value)}.`,
    );
  }
  return {
    ...(attemptSettingsOf({ attempts, backoff, timeoutMs }) as AttemptSettings),
    leaseMs: requireInteger('leaseMs', leaseMs, MIN_LEASE_MS, MAX_JOB_LEASE_MS),
    isOrdered: requireOneOf('orderBy', orderBy, ['key', 'none'] as const) === 'key',
    value,
  };
}

/** Returns only the settings that are given. */
export function attemptSettingsOf({
  attempts,
  backoff,
  timeoutMs,
}: AttemptOptions): Partial<AttemptSettings> {
  return {
    ...(attempts !== undefined && { attempts: requireInteger('attempts', attempts, 1, MAX_JOB_ATTEMPTS) }),
    ...(backoff !== undefined && backoffOf(backoff)),
    ...(timeoutMs !== undefined && {
      timeoutMs: requireInteger('timeoutMs', timeoutMs, 1, MAX_JOB_LEASE_MS),
    }),
  };
}

function backoffOf(backoff: BackoffOptions): Pick<AttemptSettings, 'backoffBaseMs' | 'backoffMaxMs'> {
  requireOptions('backoff', backoff, ['baseMs', 'maxMs'], {
    type: 'The delay doubles from baseMs to maxMs. For a fixed delay, set both to the same value.',
    delay: 'Use baseMs.',
  });
  const { baseMs = BACKOFF_BASE_MS, maxMs = Math.max(baseMs, DEFAULT_MAX_BACKOFF_MS) } = backoff;
  return {
    backoffBaseMs: requireInteger('backoff.baseMs', baseMs, 0, MAX_JOB_DELAY_MS),
    backoffMaxMs: requireInteger('backoff.maxMs', maxMs, baseMs, MAX_JOB_DELAY_MS),
  };
}

const SEND_OPTIONS = [
  'delayMs',
  'priority',
  'key',
  'dedupeId',
  'dedupeMs',
  'attempts',
  'backoff',
  'timeoutMs',
];
const SEND_ELSEWHERE = {
  delay: 'Use delayMs.',
  jobId: 'Use dedupeId to send a job only once.',
  removeOnComplete: 'Jobs that are done are always deleted.',
  removeOnFail: 'Dead letters stay until queue.deadLetters.drop().',
};

export function checkSendOptions(options: SendOptions): void {
  requireOptions('send options', options, SEND_OPTIONS, SEND_ELSEWHERE);
  checkSendFields(options);
}

export function checkRequestOptions(options: RequestOptions): number {
  requireOptions('request options', options, SEND_OPTIONS, SEND_ELSEWHERE);
  checkSendFields(options);
  return requireInteger('timeoutMs', options.timeoutMs ?? REQUEST_MS, 1, MAX_JOB_LEASE_MS);
}

export function checkReschedule(options: RescheduleOptions): void {
  requireOptions('reschedule options', options, ['delayMs', 'priority'], { delay: 'Use delayMs.' });
  if (options.delayMs === undefined && options.priority === undefined)
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      'reschedule needs a delayMs, a priority, or both, such as { delayMs: 5000 }.',
    );
  checkSendFields(options);
}

export function checkScheduleOptions(options: ScheduleOptions): void {
  requireOptions('schedule options', options, ['priority', 'attempts', 'backoff', 'timeoutMs']);
  checkSendFields(options);
}

/** `value` is required: a job without one is usually a mistake. */
export function checkJobInput(job: JobInput<unknown>): void {
  if (!isPlainObject(job) || !('value' in job)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `sendBatch takes an array of jobs, each with its value, such as [{ value: 1 }, { value: 2, delayMs: 500 }]; got ${show(job)}.`,
    );
  }
  requireOptions('a job', job, ['value', ...SEND_OPTIONS], SEND_ELSEWHERE);
  checkSendFields(job);
}

function checkSendFields(options: SendOptions): void {
  const { delayMs, priority, key, dedupeId, dedupeMs } = options;
  attemptSettingsOf(options);
  if (delayMs !== undefined) requireInteger('delayMs', delayMs, 0, MAX_JOB_DELAY_MS);
  if (priority !== undefined) requireInteger('priority', priority, 0, MAX_JOB_PRIORITY);
  if (key !== undefined && typeof key !== 'string')
    throw new TidemarkError('INVALID_ARGUMENT', `key must be a string; got ${show(key)}.`);
  if (dedupeId !== undefined && (typeof dedupeId !== 'string' || dedupeId === ''))
    throw new TidemarkError('INVALID_ARGUMENT', `dedupeId must be a text; got ${show(dedupeId)}.`);
  if (dedupeId !== undefined && Buffer.byteLength(dedupeId) > MAX_JOB_DEDUPE_ID_BYTES)
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `dedupeId may have ${MAX_JOB_DEDUPE_ID_BYTES} bytes; got ${Buffer.byteLength(dedupeId)}. Send a hash of it instead.`,
    );
  if (dedupeMs === undefined) return;
  requireInteger('dedupeMs', dedupeMs, 1, MAX_DEDUPE_MS);
  if (dedupeId === undefined)
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      'dedupeMs says for how long a dedupeId counts: give that too.',
    );
}

export interface ProcessSettings {
  readonly concurrency: number;
  /** The limit of all workers together. */
  readonly rateLimit: Required<RateLimit> | undefined;
}

export function checkProcessOptions(handler: unknown, options: ProcessOptions): ProcessSettings {
  if (typeof handler !== 'function' && !(handler instanceof URL)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `process takes a function that does a job, such as process(async (job) => {}), or the URL of a module that exports one; got ${show(handler)}.`,
    );
  }
  requireOptions('process options', options, ['concurrency', 'rateLimit', 'name'], {
    limiter: 'Use rateLimit, such as { jobs: 100, perMs: 1000 }.',
    lockDuration: 'It is an option of the queue: leaseMs.',
  });
  const { concurrency = 1, rateLimit, name } = options;
  if (name !== undefined && (typeof name !== 'string' || name === ''))
    throw new TidemarkError('INVALID_ARGUMENT', `The name of a worker must be a text; got ${show(name)}.`);
  requireInteger('concurrency', concurrency, 1, MAX_CONCURRENCY);
  if (rateLimit === undefined) return { concurrency, rateLimit };
  requireOptions('rateLimit', rateLimit, ['jobs', 'perMs']);
  return {
    concurrency,
    rateLimit: {
      jobs: requireInteger('rateLimit.jobs', rateLimit.jobs, 1),
      perMs: requireInteger('rateLimit.perMs', rateLimit.perMs ?? 1_000, 1, MAX_JOB_LEASE_MS),
    },
  };
}

export function checkReceiveOptions(options: ReceiveOptions): { max: number; waitMs: number } {
  requireOptions('receive options', options, ['max', 'waitMs']);
  return {
    max: requireInteger('max', options.max ?? 1, 1, MAX_JOBS_PER_RECEIVE),
    waitMs: requireInteger('waitMs', options.waitMs ?? 0, 0, MAX_JOB_LEASE_MS),
  };
}

export function checkPeekOptions(options: PeekOptions): { state: number; max: number } {
  requireOptions('peek options', options, ['state', 'max']);
  const { state = 'waiting', max = DEFAULT_PEEK_JOBS } = options;
  requireOneOf('state', state, ['waiting', 'delayed', 'running', 'dead'] as const);
  const number = JobState[state.toUpperCase() as keyof typeof JobState];
  return { state: number, max: requireInteger('max', max, 1) };
}
