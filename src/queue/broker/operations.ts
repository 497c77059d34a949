// Runs the commands and queries of clients. They arrive as JSON from anyone, so all arguments are checked.

import { argumentError, isPlainObject, requireInteger, requireOneOf } from '../../engine/common/errors.ts';
import {
  MAX_JOB_ATTEMPTS,
  MAX_JOB_ERROR_BYTES,
  MAX_JOB_ERRORS,
  MAX_JOB_TRACE_BYTES,
  MAX_JOB_VALUE_BYTES,
  MAX_JOBS_PER_WORKER,
  MAX_QUEUE_REQUEST_BYTES,
  MAX_QUEUE_RESPONSE_BYTES,
} from '../../engine/common/limits.ts';
import { Decoder, type Encoder, readNewJob } from '../core/codec.ts';
import { isFinished, JOB_STATES, type Job, type JobState, Part } from '../core/job.ts';
import { requireDelay } from '../core/job-options.ts';
import { JOB_ACTIONS, type JobFilter, JobQueue, type PastAttempts } from '../core/job-queue.ts';
import type { Call, Commands, JobSummary, Queries, QueueCounts } from '../protocol/requests.ts';
import { parsed } from './dispatcher.ts';
import type { QueueLog } from './queue-log.ts';

/** These bounds keep a request to a few milliseconds. */
const MAX_JOBS_PER_REQUEST = 1_000;
const MAX_SCANNED_JOBS = 50_000;
/** An allowance for the JSON of a job in a response, besides its id, key and options. */
const SUMMARY_BYTES = 1_000;
/** An allowance for the fields of a job's body besides its value. */
const BODY_FIELD_BYTES = MAX_JOB_TRACE_BYTES + 100;

type Result<Calls extends Record<keyof Calls, [unknown, unknown]>> = Calls[keyof Calls][1];

export function runCommand(queue: JobQueue, wallMs: number, command: Call<Commands>): Result<Commands> {
  requireObject(command);
  switch (command.type) {
    case 'configure':
      return queue.configure(command.settings);
    case 'pause':
      queue.setPaused(command.isPaused === true);
      return null;
    case 'change': {
      const { action, id, changes } = command;
      if (changes?.delayMs !== undefined) requireDelay(changes.delayMs);
      return queue.change(requireOneOf('action', action, JOB_ACTIONS), id, changes ?? {});
    }
    case 'changeAll': {
      const action = requireOneOf('action', command.action, JOB_ACTIONS);
      // A job that changes gets a higher number, so the range must not grow.
      const range = Array.isArray(command.range) ? command.range : [0, queue.sequence];
      const [after, end] = [requireInteger('after', range[0], 0), requireInteger('last', range[1], 0)];
      const found = queue.search(checkFilter(command.filter), after, MAX_JOBS_PER_REQUEST, MAX_SCANNED_JOBS);
      const jobs = found.jobs.filter((job) => job.sequence <= end && JobQueue.allows(action, job));
      // A cancellation may make retention remove another job, but only a finished one.
      for (const { id } of jobs) queue.change(action, id);
      const isDone = found.last === undefined || found.last >= end;
      return isDone ? { count: jobs.length } : { count: jobs.length, next: [found.last as number, end] };
    }
    case 'restore': {
      const jobs = parsed(() => {
        // Buffer.from would allocate whatever length an object claims to have.
        if (typeof command.jobs !== 'string') throw argumentError('jobs must be a string', command.jobs);
        return decodeJobs(Buffer.from(command.jobs, 'base64'));
      });
      const attempts = parsed(() => jobs.map((_, index) => checkAttempts(command.attempts[index])));
      return jobs.flatMap((job, index) => (queue.adopt(job, job.body, attempts[index]) ? [] : [index]));
    }
    case 'discard': {
      const listed = parsed(() => command.jobs.map(([id, sequence]) => ({ id, sequence })));
      requireInteger('The number of jobs', listed.length, 0, MAX_JOBS_PER_REQUEST);
      return listed.flatMap(({ id, sequence }, index) => {
        const job = queue.get(id);
        if (job === undefined) return [];
        const isSame = job.sequence === sequence && job.part(Part.SUCCESSOR) === undefined;
        return isSame && JobQueue.allows('remove', job) && queue.change('remove', id) ? [] : [index];
      });
    }
    case 'schedule':
      queue.schedules.set(requireObject(command.schedule), wallMs);
      return null;
    case 'unschedule':
      return queue.schedules.delete(command.name);
    default:
      throw argumentError('The command is unknown', (command as { type: unknown }).type);
  }
}

/** Writes the bodies and parts of the returned jobs to `data`. */
export function runQuery(
  queue: JobQueue,
  log: QueueLog,
  query: Call<Queries>,
  data: Encoder,
): Result<Queries> {
  requireObject(query);
  switch (query.type) {
    case 'get': {
      const found = queue.get(query.id);
      const job = found && checked(queue, log, found);
      return { jobs: job === undefined ? [] : [describe(log, job, data)] };
    }
    case 'list': {
      const limit = Math.min(requireInteger('limit', query.limit, 1), MAX_JOBS_PER_REQUEST);
      const after = requireInteger('after', query.after, 0);
      const found = queue.search(checkFilter(query.filter), after, limit, MAX_SCANNED_JOBS, query.isReversed);
      const jobs: JobSummary[] = [];
      let jsonBytes = 0;
      for (const job of found.jobs) {
        jsonBytes += SUMMARY_BYTES + Buffer.byteLength(JSON.stringify([job.id, job.key, job.options.text]));
        const parts = job.history?.parts ?? [];
        const bytes = parts.reduce((sum, part) => sum + part.bytes, job.bytes);
        const isFull = data.at + bytes + jsonBytes > MAX_QUEUE_RESPONSE_BYTES;
        if (isFull && jobs.length > 0) return { jobs, last: jobs[jobs.length - 1].sequence };
        const { sequence } = job;
        if (checked(queue, log, job)?.sequence === sequence) jobs.push(describe(log, job, data));
      }
      return { jobs, last: found.last };
    }
    case 'stats':
      return countJobs(queue);
    case 'settings':
      return queue.settings;
    case 'schedules': {
      if (typeof query.after !== 'string') throw argumentError('after must be a string', query.after);
      const schedules = queue.schedules.after(query.after);
      let bytes = 0;
      const end = schedules.findIndex((schedule, index) => {
        bytes += Buffer.byteLength(JSON.stringify(schedule));
        return index > 0 && bytes > MAX_QUEUE_RESPONSE_BYTES;
      });
      return end === -1 ? schedules : schedules.slice(0, end);
    }
    default:
      throw argumentError('The query is unknown', (query as { type: unknown }).type);
  }
}

export function countJobs(queue: JobQueue): QueueCounts {
  const counts = Object.fromEntries(JOB_STATES.map((state) => [state, queue.count(state)]));
  const { workers, oldestWaitingMs, isPaused } = queue;
  return { ...(counts as Record<JobState, number>), workers: workers.size, oldestWaitingMs, isPaused };
}

function requireObject<T>(value: T): T {
  if (isPlainObject(value)) return value;
  throw argumentError('The request must have an object here', value);
}

function checkFilter(filter: JobFilter): JobFilter {
  if (requireObject(filter).state !== undefined) requireOneOf('state', filter.state, JOB_STATES);
  return filter;
}

function checkAttempts({ failures, isFailed, errors }: PastAttempts): PastAttempts {
  requireInteger('The number of errors', errors.length, 0, MAX_JOB_ERRORS);
  for (const error of errors)
    requireInteger(
      'The size of an error',
      Buffer.byteLength(JSON.stringify(requireObject(error))),
      0,
      MAX_JOB_ERROR_BYTES,
    );
  return {
    failures: requireInteger('failures', failures, 0, MAX_JOB_ATTEMPTS),
    isFailed,
    errors: [...errors],
  };
}

/** Fails a job that could not run because it is damaged. Returns the job that has its id afterwards. */
function checked(queue: JobQueue, log: QueueLog, job: Job): Job | undefined {
  const canRun = !isFinished(job.state) && job.state !== 'running';
  if (canRun && log.read(job) === undefined) queue.rejectDamaged(job);
  return queue.get(job.id);
}

function describe(log: QueueLog, job: Job, data: Encoder): JobSummary {
  const { id, key, options, sequence, history } = job;
  const parts = history?.parts.filter(({ name }) => name !== Part.SUCCESSOR) ?? [];
  for (const location of [job, ...parts]) data.data(log.read(location));
  return {
    id,
    key,
    options: options.text,
    state: job.state as JobState,
    sequence,
    time: log.toWall(job.timeMs),
    startedAt: history?.startedMs === undefined ? undefined : log.toWall(history.startedMs),
    failures: history?.failures ?? 0,
    stalls: history?.stalls ?? 0,
    parts: parts.map(({ name }) => name),
    hasSuccessor: job.part(Part.SUCCESSOR) !== undefined,
  };
}

export function decodeJobs(encoded: Uint8Array): ReturnType<typeof readNewJob>[] {
  // The jobs of a request become one batch, which is read for each of them.
  if (encoded.length > MAX_QUEUE_REQUEST_BYTES + MAX_JOB_VALUE_BYTES)
    throw argumentError('The request has too many bytes', encoded.length);
  const jobs: ReturnType<typeof readNewJob>[] = [];
  for (const decoder = new Decoder(encoded); decoder.hasMore; ) {
    const job = readNewJob(decoder);
    const { length } = job.body;
    if (length === 0 || length > MAX_JOB_VALUE_BYTES + BODY_FIELD_BYTES)
      throw argumentError('The body of a job has an invalid size', length);
    if (jobs.push(job) > MAX_JOBS_PER_WORKER)
      throw argumentError('The request has too many jobs', jobs.length);
  }
  return jobs;
}
