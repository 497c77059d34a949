// Converts between our jobs and BullMQ's, in both directions. Jobs that plain BullMQ has added convert too.

import { isDeepStrictEqual } from 'node:util';
import type * as Bull from 'bullmq';
import { show, TidemarkError } from '../../../engine/common/errors.ts';
import { epochMs } from '../../../engine/platform/clock.ts';
import type { EncodedJob, StoredJob } from '../../client/backend.ts';
import { NO_ENTRIES } from '../../client/step-entries.ts';
import type { JobError } from '../../client/types.ts';
import { type Body, decodeTrace, encodeTrace } from '../../core/codec.ts';
import { DEFAULT_JOB_OPTIONS, type JobOptions, jobOptions, parseJobOptions } from '../../core/job-options.ts';
import { stalledError } from '../../core/outcomes.ts';
import { parseTickId, tickId } from '../../core/schedules.ts';
import { parseObject } from '../../core/steps.ts';
import {
  MAX_JOB_ATTEMPTS,
  MAX_JOB_DELAY_MS,
  MAX_JOB_ERRORS,
  MAX_JOB_PRIORITY,
  MAX_JOB_TIMEOUT_MS,
} from '../../limits.ts';
import { dueTimeOf, INDEXES, type IndexPosition, parseCursor, toCursor } from './indexes.ts';
import { DUE_OPTION } from './scripts.ts';
import { HELPER_QUEUE, type Store } from './store.ts';

/** The name for a job that has none, because BullMQ requires a name. Bull Board displays such a job as unnamed. */
const NO_NAME = '__default__';
const STALLED_REASON = 'job stalled more than allowable limit';
/**
 * The BullMQ priority that corresponds to our priority 0. Even a job with the default priority needs a BullMQ priority,
 * because BullMQ runs jobs without a priority before all others. Lower numbers are more urgent, and those below our
 * range are left to plain BullMQ.
 */
const BASE_PRIORITY = 2 ** 21 - 1 - MAX_JOB_PRIORITY;
/**
 * Matches the job ids that must be escaped. BullMQ rejects custom ids that are integers, and most that contain colons.
 * The listed words would collide with the queue's own keys in Redis. A leading '~' marks an escaped id.
 */
const UNSAFE_ID =
  /^~|[:\0]|^(-?\d+|NaN|active|completed|de|delayed|events|failed|id|limiter|marker|meta|metrics|paused|pc|prioritized|priority|repeat|stalled(-check)?|wait(ing-children)?)$/;
/** Matches ids that a job added by plain BullMQ can have, but that `toBullId` escapes. */
const PLAIN_ID = /^(\d+|[^:]+:[^:]+:[^:]+)$/;
/** Matches the id of a job that a BullMQ scheduler created. Captures the schedule's name and the due time. */
const TICK_ID = /^repeat:(.+):(\d{13})$/s;

/**
 * The line that is added to a job's log when a worker fetched the job but did not run it. BullMQ counts the fetch as a
 * start, which would otherwise keep the job from expiring. Never reword this line: it is stored with jobs, and workers
 * find it by comparing the text.
 */
export const NOT_RUN = 'A worker has given the job back without running it.';

/** Identifies a job. The timestamp `sent` distinguishes it from earlier and later jobs with the same id. */
export interface JobRef {
  readonly queue: string;
  readonly jobId: string;
  readonly sent: number;
}

/** The fields of a job that BullMQ has no option for. They are stored in `job.opts.tidemark`. */
interface Extras {
  readonly key?: string;
  /** The `text` of the job's options. */
  readonly options: string;
  /** How the value is encoded in `job.data`. Missing if `job.data` is the JSON value itself. */
  readonly encoding?: 'utf8' | 'base64' | 'null';
  readonly nonce?: string;
  readonly origin?: string;
  readonly parent?: JobRef;
}

/** A job, or the template of a scheduler. */
interface JobData {
  readonly name: string;
  readonly data: unknown;
  readonly opts: Bull.JobsOptions & { readonly tidemark?: Extras; readonly [DUE_OPTION]?: number };
}

export const refOf = ({ queueName, id, timestamp }: Bull.Job): JobRef => ({
  queue: queueName,
  jobId: id as string,
  sent: timestamp,
});

export const toBullPriority = (priority: number): number => BASE_PRIORITY - priority;

export const toBullId = (id: string): string => (UNSAFE_ID.test(id) ? `~${encodeURIComponent(id)}` : id);

export const bullTickId = (name: string, time: number): string => `repeat:${name}:${time}`;

export const bullIdOf = ({ cursor }: StoredJob): string => parseCursor(cursor).jobId;

export function fromBullId(jobId: string): string {
  const [, name, time] = TICK_ID.exec(jobId) ?? [];
  if (name !== undefined) return tickId(name, Number(time));
  try {
    const id = jobId.startsWith('~') ? decodeURIComponent(jobId.slice(1)) : jobId;
    return toBullId(id) === jobId ? id : jobId;
  } catch {
    return jobId;
  }
}

/**
 * Finds a job by its Tidemark id. Also tries the unescaped id, which a job added by plain BullMQ would have. Throws if
 * both the escaped and the unescaped id exist.
 */
export async function findJob({ queue }: Store, id: string): Promise<Bull.Job | undefined> {
  const tick = parseTickId(id);
  if (tick) return (await queue.getJob(toBullId(id))) ?? queue.getJob(bullTickId(tick.name, tick.time));
  const [ours, plain] = await Promise.all([
    queue.getJob(toBullId(id)),
    PLAIN_ID.test(id) ? queue.getJob(id) : undefined,
  ]);
  if (ours === undefined || plain === undefined) return ours ?? plain;
  throw unsupported(
    `two jobs with the id ${show(id)}, of which plain BullMQ has added one`,
    "Choose between them with a filter, and give your ids a prefix such as 'order-'.",
  );
}

export function unsupported(what: string, hint: string): TidemarkError {
  return new TidemarkError('UNSUPPORTED', `A queue on BullMQ does not support ${what}. ${hint}`);
}

export function requireStorable(store: Store, { key, options }: Pick<EncodedJob, 'key' | 'options'>): void {
  // BullMQ limits stalls per worker and not per job, so only the default is supported.
  if (options.maxStalls !== DEFAULT_JOB_OPTIONS.maxStalls)
    throw unsupported(
      `maxStalls other than ${DEFAULT_JOB_OPTIONS.maxStalls}`,
      'Leave it out, or keep this queue in a data directory.',
    );
  if (!store.canStore(options.text + JSON.stringify(key)))
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      'PostgreSQL cannot store a name or a key with a NUL character or a lone surrogate.',
    );
}

/**
 * Converts a job to BullMQ's name, data and options, without an id or a delay. With `isJson`, a string value is parsed
 * as JSON. A binary value is then parsed too, if serializing it again gives the same bytes.
 */
export function toTemplate(
  store: Store,
  { key, options, body }: Pick<EncodedJob, 'key' | 'options' | 'body'>,
  isJson: boolean,
): JobData {
  const { name = NO_NAME, priority, attempts, backoffBaseMs, backoffMaxMs, text } = options;
  const [data, encoding] = toData(store, body.value, isJson);
  const opts = {
    attempts,
    priority: toBullPriority(priority),
    backoff: { type: backoffBaseMs === backoffMaxMs ? 'fixed' : 'exponential', delay: backoffBaseMs },
    // Store the trace context in the format of BullMQ's own telemetry.
    ...(body.trace && { telemetry: { metadata: JSON.stringify(decodeTrace(body.trace)) } }),
    tidemark: { options: text, ...(key !== undefined && { key }), ...(encoding && { encoding }) },
  };
  return { name, data, opts };
}

function toData(
  store: Store,
  value: Uint8Array | string | null,
  isJson: boolean,
): [unknown, Extras['encoding']?] {
  // Null needs an encoding of its own, because BullMQ on PostgreSQL reads null data back as {}.
  if (value === null) return [null, 'null'];
  const text = typeof value === 'string' ? value : isJson ? asJson(Buffer.from(value)) : undefined;
  if (text === undefined || !store.canStore(isJson ? text : JSON.stringify(text)))
    return [Buffer.from(value).toString('base64'), 'base64'];
  return isJson && text !== 'null' ? [JSON.parse(text)] : [text, 'utf8'];
}

function asJson(bytes: Buffer): string | undefined {
  try {
    const text = JSON.stringify(JSON.parse(bytes.toString()));
    return bytes.equals(Buffer.from(text)) ? text : undefined;
  } catch {
    return undefined;
  }
}

export function toBullJob(store: Store, job: EncodedJob, isJson: boolean): JobData {
  const { id, options, delayMs, body, hasOwnId } = job;
  const template = toTemplate(store, job, isJson);
  const due = epochMs() + delayMs;
  Object.assign(template.opts, { jobId: toBullId(id), timestamp: body.sentAt });
  // Add 1 ms, because the clock is rounded to milliseconds and the delay must not end early.
  if (delayMs > 0) template.opts.delay = Math.max(1, due + 1 - body.sentAt);
  // Store the due time explicitly. A dead letter or a moved job keeps its original timestamp, but its waiting time and
  // its expiry must count from when it is due in this queue.
  if (options.expiresInMs > 0 || body.origin !== undefined)
    Object.assign(template.opts, { [DUE_OPTION]: due });
  if (body.nonce !== undefined) Object.assign(template.opts.tidemark as Extras, { nonce: body.nonce });
  if (body.origin !== undefined) Object.assign(template.opts.tidemark as Extras, { origin: body.origin });
  // BullMQ's deduplication key reserves the id even after the finished job has been deleted.
  if (hasOwnId && options.uniqueForMs > 0)
    template.opts.deduplication = { id: toBullId(id), ttl: delayMs + options.uniqueForMs };
  return template;
}

export function bodyOf({ data, opts }: JobData): Omit<Body, 'sentAt'> {
  // Ignore the stored encoding if the data no longer fits it, for example after an edit in Bull Board.
  const isEncoded =
    opts.tidemark?.encoding === 'null'
      ? data === null || isDeepStrictEqual(data, {})
      : typeof data === 'string';
  const encoding = isEncoded ? opts.tidemark?.encoding : undefined;
  const metadata = opts.telemetry?.metadata;
  const text = encoding === undefined ? JSON.stringify(data) : (data as string);
  return {
    trace: metadata === undefined ? undefined : encodeTrace(parseObject(metadata) ?? {}),
    value: encoding === 'null' ? null : Buffer.from(text, encoding),
    nonce: opts.tidemark?.nonce,
    origin: opts.tidemark?.origin,
  };
}

/** Whether the job's data is its value itself, and not an encoding of it. */
export const hasJsonData = ({ opts }: JobData): boolean => opts.tidemark?.encoding === undefined;

export const keyOf = ({ opts }: JobData): string | undefined => opts.tidemark?.key;

export const parentOf = ({ opts }: JobData): JobRef | undefined => opts.tidemark?.parent;

export const isInPlainFlow = ({ parentKey }: Bull.Job): boolean =>
  !!parentKey && !parentKey.includes(`${HELPER_QUEUE}:`);

/** Whether `queues move` has begun to copy this job here, but has not finished. See restore.ts. */
export const isIncomplete = ({ opts, priority }: Bull.Job): boolean =>
  'tidemark' in opts && opts.lifo === true && !priority;

export function optionsOf({
  name,
  opts,
  priority: stored = opts.priority ?? 0,
}: JobData & { readonly priority?: number }): JobOptions {
  const priority = stored >= toBullPriority(MAX_JOB_PRIORITY) ? BASE_PRIORITY - stored : 0 - stored;
  if (opts.tidemark !== undefined) {
    const options = parseJobOptions(opts.tidemark.options);
    return priority === options.priority ? options : jobOptions({ priority }, options);
  }
  const { type, delay = 0 } =
    typeof opts.backoff === 'object' ? opts.backoff : { type: 'fixed', delay: opts.backoff };
  const baseMs = clamp(delay, 0, MAX_JOB_DELAY_MS);
  const input = {
    // Truncate the name, because Tidemark allows at most 256 bytes.
    name: name === NO_NAME ? undefined : Buffer.from(name).toString('utf8', 0, 250) || undefined,
    priority,
    attempts: clamp(opts.attempts ?? 1, 1, MAX_JOB_ATTEMPTS),
    timeoutMs: MAX_JOB_TIMEOUT_MS,
    // A custom backoff strategy exists only as a function in the user's BullMQ workers, so use our default instead.
    backoff: ['fixed', 'exponential'].includes(type)
      ? { baseMs, maxMs: type === 'fixed' ? baseMs : MAX_JOB_DELAY_MS }
      : undefined,
  };
  return jobOptions(input, DEFAULT_JOB_OPTIONS);
}

/** Returns when a job was sent. For a schedule's job, this is its due time, because BullMQ adds it one period early. */
export const sentAt = ({ id = '', timestamp }: Bull.Job): number =>
  Number(TICK_ID.exec(id)?.[2] ?? timestamp);

/** Returns the job's latest due time, which may be in the future. */
export function dueAt(job: Bull.Job & JobData): number {
  const stored = job.opts[DUE_OPTION];
  // A schedule's job can inherit the options of the previous job, including an outdated due time.
  if (job.repeatJobKey) return Math.max(sentAt(job), stored ?? 0);
  return stored ?? job.timestamp + (job.opts.delay ?? 0);
}

/** Records that the job is due in `delayMs`. Call this before requeuing a job or changing its delay. */
export async function setDue(store: Store, job: Bull.Job, delayMs: number): Promise<void> {
  await store.runScript('due', { ...refOf(job), at: epochMs() + delayMs });
}

/**
 * Converts an error for BullMQ, which keeps only the stack of each error. The other fields are therefore appended to
 * the stack as a line of JSON.
 */
export function toBullError({ stack = '', ...fields }: JobError): { message: string; stack: string } {
  const storable = (text: string): string => Buffer.from(text.replaceAll('\0', '')).toString();
  return { message: storable(fields.message), stack: `${storable(stack)}\n${JSON.stringify(fields)}` };
}

export async function failAttempt(
  job: Bull.Job,
  token: string,
  error: JobError,
  retryInMs: number | undefined,
): Promise<void> {
  // BullMQ decides about a retry by these options. Setting them changes only this object, and not the stored job.
  job.opts.attempts = retryInMs === undefined ? 0 : Number.POSITIVE_INFINITY;
  job.opts.backoff = { type: 'fixed', delay: retryInMs ?? 0 };
  job.opts.stackTraceLimit ??= MAX_JOB_ERRORS;
  const stacktrace = [...(job.stacktrace ?? [])];
  try {
    await job.moveToFailed(toBullError(error) as Error, token);
  } finally {
    job.stacktrace = stacktrace;
  }
}

export function errorsOf({
  stacktrace,
  failedReason,
  attemptsMade,
  finishedOn,
  processedOn,
  timestamp,
}: Bull.Job): JobError[] {
  const stacks = stacktrace?.length || !failedReason ? (stacktrace ?? []) : [''];
  const errors = stacks.map((text, index): JobError => {
    const end = text.lastIndexOf('\n');
    const ours = parseObject<JobError>(text.slice(end + 1));
    if (ours?.attempt !== undefined) return end > 0 ? { ...ours, stack: text.slice(0, end) } : ours;
    const [, name = 'Error', message = ''] = /^(\w+): (.*)/.exec(text) ?? [];
    const isLast = index === stacks.length - 1;
    const attempt = Math.min(index + 1, Math.max(attemptsMade, 1));
    return {
      name,
      message: (isLast && failedReason) || message,
      stack: text,
      attempt,
      time: finishedOn ?? processedOn ?? timestamp,
    };
  });
  return errors.map(explainStalls);
}

/** Converts BullMQ's error for a job that has stalled too often, and returns any other as it is. */
export function explainStalls<T extends { readonly message: string }>(error: T): T {
  return error.message === STALLED_REASON
    ? { ...error, ...stalledError(DEFAULT_JOB_OPTIONS.maxStalls + 1) }
    : error;
}

/**
 * Reads a job's data again as raw JSON if it has integers too large for a JavaScript number, and otherwise resolves to
 * undefined. A producer in another language can store such integers, and BullMQ rounds them when it parses the data.
 */
async function exactValueOf(store: Store, job: Bull.Job): Promise<Buffer | undefined> {
  if ('tidemark' in job.opts || !hasUnsafeInteger(job.data)) return undefined;
  const text = await store.runScript('data', { ...refOf(job) });
  return text === undefined ? undefined : Buffer.from(text);
}

function hasUnsafeInteger(data: unknown): boolean {
  if (typeof data === 'number') return Math.abs(data) > Number.MAX_SAFE_INTEGER;
  return typeof data === 'object' && data !== null && Object.values(data).some(hasUnsafeInteger);
}

export async function toStoredJob(
  store: Store,
  job: Bull.Job,
  position: IndexPosition,
): Promise<StoredJob | undefined> {
  const { id = '', attemptsMade, processedOn: started, finishedOn: finished } = job;
  const due = dueTimeOf(position);
  const state = due !== undefined && due > epochMs() ? 'delayed' : INDEXES[position.type]?.[0];
  if (state === undefined) return undefined;
  const options = optionsOf(job);
  const { value, trace, nonce, origin } = bodyOf(job);
  const isTick = job.repeatJobKey !== undefined && state === 'delayed' && job.attemptsStarted === 0;
  // Only a job added by plain BullMQ can be the parent in a flow. No field marks a parent, so count its children.
  const children = 'tidemark' in job.opts ? {} : await job.getDependenciesCount();
  const isInFlow = isInPlainFlow(job) || Object.values(children).some(Boolean);
  const parent = parentOf(job);
  return {
    id: fromBullId(id),
    name: options.name,
    key: keyOf(job),
    state,
    value: (await exactValueOf(store, job)) ?? value,
    priority: options.priority,
    attempts: attemptsMade + Number(state === 'running'),
    maxAttempts: options.attempts,
    stalls: job.stalledCounter,
    // BullMQ uses 0 for "no progress" and null for "no result", so both become undefined.
    progress: job.progress === 0 ? undefined : job.progress,
    result: job.returnvalue ?? undefined,
    errors: errorsOf(job),
    entries: NO_ENTRIES,
    ...(parent && { parent: { queue: parent.queue, id: fromBullId(parent.jobId) } }),
    times: {
      sent: sentAt(job),
      ...(state === 'delayed' && { due }),
      ...(started !== undefined && { started }),
      ...(finished !== undefined && { finished }),
    },
    cursor: toCursor(position),
    options,
    trace,
    nonce,
    origin,
    tiedTo: isInFlow ? 'flow' : isTick ? 'schedule' : isIncomplete(job) ? 'move' : undefined,
  };
}

function clamp(value: number, min: number, max: number): number {
  return Math.min(Math.max(Math.round(value) || 0, min), max);
}
