// Runs the commands and queries of clients. They arrive as JSON from anyone, so all arguments are checked.

import {
  argumentError,
  isPlainObject,
  requireInteger,
  requireOneOf,
  TidemarkError,
} from '../../engine/common/errors.ts';
import { checkTopicName } from '../../engine/core/metadata/topic-name.ts';
import { isAllowed, JOB_ACTIONS } from '../core/actions.ts';
import type { Encoder } from '../core/codec.ts';
import type { Letters } from '../core/dead-letters.ts';
import {
  type IndexedJob,
  isEvent,
  isFinished,
  isStepEntry,
  JOB_STATES,
  type JobState,
  Part,
  StepEntry,
  type StoredPart,
} from '../core/job.ts';
import { type JobFilter, MAX_PAGE_BYTES } from '../core/job-index.ts';
import { requireDelay, requireName } from '../core/job-options.ts';
import type { PastAttempts } from '../core/outcomes.ts';
import type { Schedule } from '../core/schedules.ts';
import type { QueueStateMachine } from '../core/state-machine.ts';
import { compareText, sorted, type Task } from '../core/task.ts';
import type { Worker } from '../core/workers.ts';
import {
  MAX_ANCESTOR_KEYS,
  MAX_DEAD_LETTER_BYTES,
  MAX_JOB_ATTEMPTS,
  MAX_JOB_ERROR_BYTES,
  MAX_JOB_ERRORS,
  MAX_JOB_NAME_BYTES,
  MAX_JOB_STEPS,
  MAX_JOBS_PER_REQUEST,
  MAX_QUEUE_RESPONSE_BYTES,
} from '../limits.ts';
import { NO_CONTENT } from '../protocol/entries.ts';
import {
  type Commands,
  decodeChild,
  decodeJobs,
  type JobSummary,
  MAX_COMMANDS_PER_BATCH,
  type Queries,
  type QueueCounts,
  requireEntry,
  type Tagged,
  type WorkerInfo,
} from '../protocol/requests.ts';
import { parsed } from './dispatcher.ts';
import type { QueueLog } from './queue-log.ts';

/** These bounds keep a request short, because other requests of its queue wait for it. */
const MAX_SCANNED_JOBS = 50_000;
const MAX_LISTED_WORKERS = 1_000;
/** An allowance for the JSON of a job in a response, besides its id, key and options. */
const SUMMARY_BYTES = 1_000;

type Result<Calls extends Record<keyof Calls, [unknown, unknown]>> = Calls[keyof Calls][1];

/** The commands that only the leader of another queue may send. They can be repeated, so they need not be atomic. */
export type PeerCommand = Tagged<Pick<Commands, 'deliver' | 'deliverLetters'>>;

export function runPeerCommand(queue: QueueStateMachine, command: PeerCommand): Task {
  return command.type === 'deliverLetters' ? receiveLetters(queue, command) : receiveMessages(queue, command);
}

/**
 * Runs a command without pausing, because its changes must be stored atomically with its result. Each command must
 * therefore limit how much work it does.
 */
export function runCommand(queue: QueueStateMachine, command: Tagged<Commands>): Result<Commands> {
  requireObject(command);
  switch (command.type) {
    case 'configure':
      return queue.configure(command.settings);
    case 'pause':
      queue.setPaused(command.isPaused === true);
      return null;
    case 'change': {
      const { action, id, changes, expected } = command;
      if (expected !== undefined) requireOneOf('state', expected?.state, JOB_STATES);
      if (changes?.delayMs !== undefined) requireDelay(changes.delayMs);
      requireOneOf('action', action, JOB_ACTIONS);
      return queue.change(action, requireString('id', id), changes ?? {}, expected);
    }
    case 'changeAll': {
      const action = requireOneOf('action', command.action, JOB_ACTIONS);
      const { filter, range } = command;
      if (range !== undefined) for (const index of [0, 1]) requireInteger('range', range?.[index], 0);
      return queue.changeAll(action, checkFilter(filter), range && [range[0], range[1]]);
    }
    case 'restore': {
      const jobs = parsed(() => decodeJobs(fromBase64(command.jobs), MAX_DEAD_LETTER_BYTES));
      const attempts = parsed(() => jobs.map((_, index) => checkAttempts(command.attempts[index])));
      return jobs.flatMap((job, index) => (queue.adopt(job, job.body, attempts[index]) ? [] : [index]));
    }
    case 'discard': {
      const listed = parsed(() =>
        command.jobs.map(([id, sequence, entries]) => ({ id: requireString('id', id), sequence, entries })),
      );
      requireInteger('The number of jobs', listed.length, 0, MAX_JOBS_PER_REQUEST);
      return listed.flatMap(({ id, sequence, entries }, index) => {
        const job = queue.get(id);
        if (job === undefined) return [];
        const isSame =
          job.sequence === sequence &&
          (job.history?.entries?.size ?? 0) === entries &&
          job.part(Part.SUCCESSOR) === undefined;
        if (!isSame || !isAllowed('remove', job.state)) return [index];
        queue.discard(job);
        return [];
      });
    }
    case 'signal': {
      const { id, name, content } = command;
      return queue.signal(requireString('id', id), requireEntry(name, sizeOf(content), isEvent), content);
    }
    case 'batch': {
      const { commands } = command;
      requireInteger(
        'The number of commands',
        Array.isArray(commands) && commands.length,
        1,
        MAX_COMMANDS_PER_BATCH,
      );
      for (const each of commands) requireOneOf('type', requireObject(each).type, ['change', 'signal']);
      const results: Commands['batch'][1][number][] = [];
      let bytes = 0;
      for (const each of commands) {
        bytes += (typeof each.id === 'string' && queue.get(each.id)?.storedBytes) || 0;
        if (bytes > MAX_PAGE_BYTES && results.length > 0) break;
        const result = orError(() => runCommand(queue, each) as boolean);
        results.push(
          result instanceof TidemarkError ? { code: result.code, message: result.message } : result,
        );
      }
      return results;
    }
    case 'schedule':
      queue.schedules.set(requireObject(command.schedule), queue.wallMs);
      return null;
    case 'unschedule':
      return queue.schedules.delete(requireString('name', command.name));
    default:
      throw argumentError('The command is unknown', (command as { type: unknown }).type);
  }
}

/** Runs a query and returns its result. Contents read from the log, such as job bodies, are written to `data`. */
export function* runQuery(
  queue: QueueStateMachine,
  log: QueueLog,
  query: Tagged<Queries>,
  data: Encoder,
): Task<Result<Queries>> {
  requireObject(query);
  switch (query.type) {
    case 'get': {
      const found = queue.get(requireString('id', query.id));
      const job = found && failIfCorrupt(queue, log, found);
      return { jobs: job === undefined ? [] : [Object.assign(describe(log, job, data), queue.explain(job))] };
    }
    case 'outcomes': {
      const { ids } = query;
      requireInteger('The number of ids', Array.isArray(ids) && ids.length, 1, MAX_JOBS_PER_REQUEST);
      const jobs: Queries['outcomes'][1][number][] = [];
      let bytes = 0;
      for (const id of ids) {
        const job = queue.get(requireString('id', id));
        const hasOutcome = job !== undefined && isFinished(job.state);
        const result = query.isBrief && job?.state === 'completed' ? readResult(log, job) : undefined;
        if (hasOutcome) bytes += result?.length ?? summaryBytes(job) + job.storedBytes;
        if (bytes > MAX_QUEUE_RESPONSE_BYTES && jobs.length > 0) break;
        if (result !== undefined) data.data(result);
        const needsSummary = hasOutcome && result === undefined;
        jobs.push(needsSummary ? describe(log, job, data) : ((job?.state as JobState) ?? null));
        if (log.endsStride()) yield;
      }
      return jobs;
    }
    case 'list': {
      const limit = Math.min(requireInteger('limit', query.limit, 1), MAX_JOBS_PER_REQUEST);
      const after = requireInteger('after', query.after, 0);
      const found = yield* queue.search(
        checkFilter(query.filter),
        after,
        limit,
        MAX_SCANNED_JOBS,
        query.isReversed,
      );
      const jobs: JobSummary[] = [];
      let jsonBytes = 0;
      for (const job of found.jobs) {
        jsonBytes += summaryBytes(job);
        const isFull = data.at + job.storedBytes + jsonBytes > MAX_QUEUE_RESPONSE_BYTES;
        if (isFull && jobs.length > 0) return { jobs, last: jobs[jobs.length - 1].sequence };
        const { sequence } = job;
        if (failIfCorrupt(queue, log, job)?.sequence === sequence) jobs.push(describe(log, job, data));
        yield;
      }
      return { jobs, last: found.last };
    }
    case 'entries': {
      const [id, after] = [requireString('id', query.id), requireString('after', query.after)];
      // For a worker, find the job by its lease. If the worker has lost the job, the id may belong to a new job by now.
      const lease = query.lease && queue.workers.get(query.lease.worker)?.leases.get(query.lease.number);
      if (query.lease && lease?.job === undefined) return { names: [], loss: lease ? 'cancelled' : 'lost' };
      const entries = (lease?.job ?? queue.get(id))?.history?.entries;
      const names = [...(entries?.keys() ?? [])].filter(
        (name) => name > after && !name.startsWith(StepEntry.CALL),
      );
      const all = yield* sorted(names, compareText);
      const page: StoredPart[] = [];
      let bytes = 0;
      for (const name of all.values()) {
        const part = entries?.get(name) as StoredPart;
        bytes += part.bytes + 6 * name.length;
        if (bytes > MAX_QUEUE_RESPONSE_BYTES && page.length > 0) break;
        page.push(part);
      }
      const last = page.length < all.size ? page.at(-1)?.name : undefined;
      // Read the entries in log order, so that a batch with several of them is read only once.
      const parts = [...(yield* sorted(page, byLocation)).values()];
      for (const part of parts) {
        data.data(log.read(part));
        yield;
      }
      return { names: parts.map(({ name }) => name), last };
    }
    case 'hasId':
      return queue.hasId(requireString('id', query.id));
    case 'stats':
      return countJobs(queue);
    case 'workers':
      return [...queue.workers.values()].slice(0, MAX_LISTED_WORKERS).map(describeWorker);
    case 'settings':
      return queue.settings;
    case 'schedules': {
      const after = requireString('after', query.after);
      const all = yield* sorted(queue.schedules.values(), (one, other) => compareText(one.name, other.name));
      const page: Schedule[] = [];
      let bytes = 0;
      for (const schedule of all.values(({ name }) => name <= after)) {
        bytes += Buffer.byteLength(JSON.stringify(schedule));
        if (bytes > MAX_QUEUE_RESPONSE_BYTES && page.length > 0) break;
        page.push(schedule);
        yield;
      }
      return page;
    }
    default:
      throw argumentError('The query is unknown', (query as { type: unknown }).type);
  }
}

const summaryBytes = ({ id, key, options }: IndexedJob): number =>
  SUMMARY_BYTES + Buffer.byteLength(JSON.stringify([id, key, options.text]));

const byLocation = (one: StoredPart, other: StoredPart): number =>
  one.offset - other.offset || one.position - other.position;

export function countJobs(queue: QueueStateMachine): QueueCounts {
  const counts = Object.fromEntries(JOB_STATES.map((state) => [state, queue.count(state)]));
  const { workers, retrying, oldestWaitingMs, isPaused } = queue;
  const reservedIds = queue.count('reserved');
  return {
    ...(counts as Record<JobState, number>),
    reservedIds,
    retrying,
    workers: workers.size,
    oldestWaitingMs,
    heldDeadLetters: queue.deadLetters.size,
    ...(queue.deadLetters.areStuck && { hasStuckDeadLetters: true }),
    isPaused,
  };
}

/** Returns the result of a completed job, which is empty if the job has none. Returns undefined if it is corrupt. */
function readResult(log: QueueLog, job: IndexedJob): Buffer | undefined {
  const part = job.part(Part.RESULT);
  return part === undefined ? NO_CONTENT : log.read(part);
}

function describeWorker({
  identity: { id, name, process, concurrency },
  leases,
  isActive,
}: Worker): WorkerInfo {
  return { id, name, process, concurrency, running: leases.size, isActive };
}

export function orError<T>(work: () => T): T | TidemarkError {
  try {
    return work();
  } catch (error) {
    if (error instanceof TidemarkError) return error;
    throw error;
  }
}

function requireObject<T>(value: T): T {
  if (isPlainObject(value)) return value;
  throw argumentError('The request must have an object here', value);
}

function requireString(what: string, value: unknown): string {
  if (typeof value === 'string') return value;
  throw argumentError(`${what} must be a string`, value);
}

function checkFilter(filter: JobFilter): JobFilter {
  const { state, key, name } = requireObject(filter);
  return {
    state: state === undefined ? undefined : requireOneOf('state', state, JOB_STATES),
    key: key === undefined ? undefined : requireString('key', key),
    name: name === undefined ? undefined : requireString('name', name),
  };
}

/** Decodes base64. The type is checked first, because Buffer.from({ length }) would allocate that many bytes. */
function fromBase64(text: unknown): Buffer {
  return Buffer.from(requireString('jobs', text), 'base64');
}

function sizeOf(content: unknown): number {
  return typeof content === 'string' ? Buffer.byteLength(content) : 0;
}

/** Applies the child jobs and outcomes that another queue has delivered. All are validated before any is applied. */
function* receiveMessages(queue: QueueStateMachine, command: Commands['deliver'][0]): Task {
  const from = requireName('from', command.from);
  const count = parsed(() => command.calls.length + command.outcomes.length);
  requireInteger('The number of messages', count, 0, 2 * MAX_JOBS_PER_REQUEST);
  const calls = yield* checkEach(command.calls, (call) => ({
    ...checkIds(call),
    series: requireInteger('series', call.series, 0),
    sequence: requireInteger('sequence', call.sequence, 0),
    hasOutcome: call.hasOutcome === true,
    keys: call.keys
      ?.slice(0, MAX_ANCESTOR_KEYS)
      .map((key) => requireName('A key', key, 2 * MAX_JOB_NAME_BYTES)),
    job: call.job === undefined ? undefined : decodeChild(fromBase64(call.job)),
  }));
  const outcomes = yield* checkEach(command.outcomes, (outcome) => {
    requireEntry(StepEntry.CHILD + outcome.child, sizeOf(outcome.event), isEvent);
    return { ...checkIds(outcome), event: outcome.event };
  });
  yield* queue.children.receive(from, { calls, outcomes });
}

function* checkEach<Item, Checked>(items: readonly Item[], check: (item: Item) => Checked): Task<Checked[]> {
  const checked: Checked[] = [];
  for (let index = 0; index < items.length; index++) {
    checked.push(parsed(() => check(items[index])));
    yield;
  }
  return checked;
}

function checkIds({ parent, child }: { parent: unknown; child: unknown }) {
  return { parent: requireName('parent', parent), child: requireName('child', child) };
}

function receiveLetters(queue: QueueStateMachine, command: Commands['deliverLetters'][0]): Task {
  const check = (): Letters => {
    requireInteger('The number of letters', command.letters.length, 0, 2 * MAX_JOBS_PER_REQUEST);
    return {
      series: requireInteger('series', command.series, 0),
      letters: command.letters.map(([number, content]) => [
        requireInteger('The number of a letter', number, 0),
        requireString('A letter', content),
      ]),
    };
  };
  checkTopicName(command.from, 'queue');
  return queue.deadLetters.receive(command.from, parsed(check));
}

function checkAttempts({ failures, hasStarted, isFailed, errors, entries = [] }: PastAttempts): PastAttempts {
  requireInteger('The number of entries', entries.length, 0, MAX_JOB_STEPS);
  const isAllowed = (name: string): boolean => isStepEntry(name) && !name.startsWith(StepEntry.CALL);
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
    hasStarted: hasStarted === true || failures > 0,
    isFailed,
    errors: [...errors],
    entries: entries.map(([name, content]) => [requireEntry(name, sizeOf(content), isAllowed), content]),
  };
}

/**
 * Fails a job whose body is corrupt, unless the job is running or finished. Then looks up the id again and returns the
 * result, because failing may have removed or replaced the job.
 */
function failIfCorrupt(queue: QueueStateMachine, log: QueueLog, job: IndexedJob): IndexedJob | undefined {
  const canRun = !isFinished(job.state) && job.state !== 'running';
  if (canRun && log.read(job) === undefined) queue.rejectCorrupt(job);
  return queue.get(job.id);
}

function describe(log: QueueLog, job: IndexedJob, data: Encoder): JobSummary {
  const { id, key, options, sequence, history } = job;
  const parts = history?.parts.filter(({ name }) => name !== Part.SUCCESSOR) ?? [];
  // Sort the parts by name, so that the response stays the same when log cleaning reorders them.
  parts.sort((one, other) => compareText(one.name, other.name));
  for (const location of [job, ...parts]) data.data(log.read(location));
  return {
    id,
    key,
    options: options.text,
    state: job.state as JobState,
    sequence,
    time: log.originMs + job.timeMs,
    startedAt: history?.startedMs === undefined ? undefined : log.originMs + history.startedMs,
    failures: history?.failures ?? 0,
    stalls: history?.stalls ?? 0,
    parts: parts.map(({ name }) => name),
    hasSuccessor: job.part(Part.SUCCESSOR) !== undefined,
    hasEntries: history?.entries !== undefined,
  };
}
