// A job's entries are lines of its log, so BullMQ deletes them with the job. A suspended job is in the state
// 'waiting-children'. One helper queue, which the workers of all queues with steps serve, holds two kinds of jobs:
//
// - A timer is delayed until its job's next sleep or timeout ends, and then stores that event.
// - A watcher is BullMQ's parent of a job that has a parent, children or a timer. So BullMQ starts it however that
//   job ends. It reports the outcome to the job's parent, cancels the children in its log, and removes the timer.

import type * as Bull from 'bullmq';
import { TidemarkError } from '../../../engine/common/errors.ts';
import { epochMs } from '../../../engine/platform/clock.ts';
import { type ChildJob, foreignChild } from '../../client/backend.ts';
import { entriesOf, type StepEntries } from '../../client/step-entries.ts';
import type { JobReference } from '../../client/types.ts';
import { jobNotFound } from '../../core/actions.ts';
import { isStepEntry, StepEntry } from '../../core/job.ts';
import type { Outcome } from '../../core/outcomes.ts';
import { entryAfterRetry, parseObject, type StoredEvent, type StoredStep } from '../../core/steps.ts';
import { MAX_JOB_SIGNALS, MAX_JOB_STEP_BYTES, MAX_JOB_STEPS } from '../../limits.ts';
import {
  errorsOf,
  fromBullId,
  isInPlainFlow,
  type JobRef,
  parentOf,
  refOf,
  requireStorable,
  toBullId,
  toBullJob,
} from './jobs.ts';
import type { ScriptName } from './scripts.ts';
import { HELPER_QUEUE, isRejection, type Store } from './store.ts';
import { cancelActive, cancellationOf, removeInactive } from './subscription.ts';

const HELPER_OPTS = { attempts: 2 ** 31 - 1, backoff: { type: 'fixed', delay: 1_000 }, stackTraceLimit: 1 };
const ALL_LINES = 2 ** 31 - 1;

type Helped = JobRef & { readonly parent?: JobRef; readonly timer?: string; readonly run?: number };

const helperId = (kind: 'timer' | 'watcher', { queue, jobId, sent }: JobRef): string =>
  [kind, queue, sent, jobId.replaceAll(':', '%3A')].join('/');

/** JSON escapes the characters of a name that PostgreSQL cannot store. */
const lineOf = (name: string, content: string) => ({
  name: JSON.stringify(name),
  row: `${JSON.stringify(name)} ${content}`,
});

function run(store: Store, script: ScriptName, job: JobRef, args: object): Promise<string | undefined> {
  const helperOpts = JSON.stringify(HELPER_OPTS);
  return store.runScript(script, {
    ...job,
    ...args,
    watcher: helperId('watcher', job),
    helperOpts,
    now: epochMs(),
  });
}

export async function readEntries({ queue }: Store, jobId: string): Promise<StepEntries> {
  // With an end of -1, PostgreSQL would count the lines first, and miss one if another is added meanwhile.
  const { logs } = await queue.getJobLogs(jobId, 0, ALL_LINES);
  const entries = new Map<string, string>();
  for (const line of logs) {
    const [quoted] = /^"(?:[^"\\]|\\.)*" /.exec(line) ?? [''];
    const { name = '' } = parseObject<{ name: string }>(`{"name":${quoted}}`) ?? {};
    if (isStepEntry(name)) entries.set(name, line.slice(quoted.length));
  }
  return entries;
}

/** Resolves to false if the job is not locked with the token. `args` has its marks, and what prepareChild() returns. */
export async function addStep(
  store: Store,
  job: Bull.Job,
  token: string | undefined,
  name: string,
  content: string,
  args = {},
) {
  return (await run(store, 'step', refOf(job), { token, ...lineOf(name, content), ...args })) === 'done';
}

export async function isLocked(store: Store, job: Bull.Job, token: string): Promise<boolean> {
  return (await run(store, 'check', refOf(job), { token })) === 'done';
}

/** Call this before a retry. It changes nothing if the job has been retried since it was read. */
export async function forgetFailure(store: Store, job: Bull.Job): Promise<void> {
  const error = errorsOf(job).at(-1);
  const entries = error?.step === undefined ? undefined : await readEntries(store, job.id as string);
  const step = entryAfterRetry(error, (name) => entries?.get(name));
  if (step === undefined) return;
  await run(store, 'step', refOf(job), { finished: job.finishedOn, ...lineOf(step.name, step.content) });
}

export async function addEvent(
  store: Store,
  job: JobRef,
  name: string,
  content: string,
  isCopy = false,
): Promise<boolean> {
  return (await run(store, 'event', job, { ...lineOf(name, content), isCopy })) === 'done';
}

/** Resolves to 'rejected' if the job is finished, or has too many events. */
export async function addSignal(store: Store, job: Bull.Job, name: string, content: string): Promise<string> {
  const limits = { maxEvents: MAX_JOB_SIGNALS + MAX_JOB_STEPS, maxBytes: MAX_JOB_STEP_BYTES };
  const result = await run(store, 'event', refOf(job), { ...lineOf(name, content), ...limits });
  if (result === undefined) throw jobNotFound(fromBullId(job.id as string));
  return result;
}

/** Returns the arguments with which the script 'step' sends a child. */
export function prepareChild(store: Store, parent: Bull.Job, { queue, address, job }: ChildJob): object {
  const [hasJsonValues, place] = JSON.parse(address.startsWith('[') ? address : '[]');
  if (place !== store.place) throw foreignChild(queue);
  if (isInPlainFlow(parent))
    throw new TidemarkError('UNSUPPORTED', 'A child in a flow of plain BullMQ cannot use job.call().');
  requireStorable(store, job);
  const { name, data, opts } = toBullJob(store, job, hasJsonValues);
  const { jobId = '', timestamp = 0, delay = 0, priority, attempts, telemetry } = opts;
  const ref = { queue, jobId, sent: timestamp };
  const [child, id] = [JSON.stringify({ ...ref, parent: refOf(parent) }), helperId('watcher', ref)];
  const stored = { ...opts, tidemark: { ...opts.tidemark, parent: refOf(parent) } };
  if (!store.isPostgres)
    return {
      child,
      childWatcher: id,
      childQueue: queue,
      childId: jobId,
      childName: Buffer.from(name).toString(),
      childData: JSON.stringify(data),
      childOpts: JSON.stringify({ ...stored, telemetry: undefined, tm: telemetry?.metadata }),
      childSent: timestamp,
      childDelay: delay,
      childPriority: priority,
    };
  const flow = [
    {
      queue: HELPER_QUEUE,
      id,
      name: 'watcher',
      data: child,
      opts: HELPER_OPTS,
      timestamp,
      addToWaitingChildren: true,
    },
    {
      ...{ queue, id: jobId, name, data: JSON.stringify(data), timestamp, delay, priority, attempts },
      ...{ parentQueue: HELPER_QUEUE, parentId: id, parentKey: `${HELPER_QUEUE}:${id}` },
      opts: { ...stored, ignoreDependencyOnFailure: true },
    },
  ];
  return { child, flow: JSON.stringify(flow) };
}

/** Resolves to false if the job has completed or is gone, or is not locked with the token. */
export async function watch(store: Store, job: Bull.Job, token?: string): Promise<boolean> {
  const data = JSON.stringify({ ...refOf(job), parent: parentOf(job) });
  return (await run(store, 'watch', refOf(job), { token, data })) === 'done';
}

/** After an event, the job is delayed for `resumeMs`. Resolves to false if it is not locked with the token. */
export async function suspend(
  store: Store,
  job: Bull.Job,
  token: string,
  { events, timer: next }: Extract<Outcome, { type: 'suspended' }>,
  resumeMs: number,
  after: string | undefined,
): Promise<boolean> {
  const ref = refOf(job);
  const timer = next && JSON.stringify({ ...ref, timer: next.name, run: job.attemptsStarted });
  // The clock is rounded to milliseconds, so one more keeps a timer from ending early.
  const args = {
    token,
    events,
    resumeMs,
    after,
    timer,
    timerId: helperId('timer', ref),
    delayMs: (next?.delayMs ?? 0) + 1,
  };
  return (await run(store, 'suspend', ref, args)) === 'done';
}

/** Resolves to false unless the job's last run was suspended with a timer. A job with a timer has a parent. */
export async function endTimer(store: Store, job: Bull.Job): Promise<boolean> {
  if (!job.parentKey) return false;
  const timer = await store.queueOf(HELPER_QUEUE).getJob(helperId('timer', refOf(job)));
  return timer?.data.run === job.attemptsStarted && onTimer(store, timer.data);
}

function onTimer(store: Store, { timer: content, ...job }: Helped): Promise<boolean> {
  return addEvent(store, job, StepEntry.TIMER, JSON.stringify({ time: epochMs(), content }));
}

async function addOutcome(store: Store, parent: JobRef, child: JobRef, end: Omit<StoredEvent, 'time'>) {
  const [name, time] = [StepEntry.CHILD + fromBullId(child.jobId), epochMs()];
  const line = lineOf(name, JSON.stringify({ ...end, time }));
  if ((await run(store, 'event', parent, { ...line, maxBytes: MAX_JOB_STEP_BYTES })) === 'rejected')
    await addEvent(store, parent, name, JSON.stringify({ state: 'dropped', time } satisfies StoredEvent));
}

/** Makes a job reject signals while a move removes it. Resolves to false if it has got another event. */
export async function seal(store: Store, job: Bull.Job, events: number): Promise<boolean> {
  return (
    (await run(store, 'seal', refOf(job), { events, until: epochMs() + 2 * store.timeoutMs })) === 'done'
  );
}

/**
 * Removes the timer and the watcher of a job that has moved. Those of a child stay, because they still report to its
 * parent.
 */
export async function removeHelpers(store: Store, job: Bull.Job): Promise<void> {
  for (const kind of job.parentKey && !parentOf(job) ? (['timer', 'watcher'] as const) : [])
    await store.queueOf(HELPER_QUEUE).remove(helperId(kind, refOf(job)), { removeChildren: false });
}

/**
 * Tells a child's watcher how the child will end. Call this before a failure or a removal: BullMQ passes on only a
 * failure's message, and nothing of a removal.
 */
export async function announce(store: Store, job: Bull.Job, end: Omit<StoredEvent, 'time'>): Promise<void> {
  if (parentOf(job) === undefined) return;
  const helper = store.queueOf(HELPER_QUEUE).getBackend();
  await helper.updateProgress(helperId('watcher', refOf(job)), JSON.stringify(end)).catch(ignoreRejection);
}

function ignoreRejection(error: unknown): void {
  if (!isRejection(error)) throw error;
}

/** Runs a job of the helper queue. It may run more than once. */
export async function runHelper(store: Store, helper: Bull.Job<Helped>): Promise<void> {
  if (helper.name === 'timer') return void (await onTimer(store, helper.data));
  const { parent, ...ref } = helper.data;
  const queue = store.queueOf(HELPER_QUEUE);
  for (;;) {
    // The job is read first, because its outcome no longer changes once it is gone.
    const job = await find(store, ref);
    const { processed = {}, ignored = {} } = await helper.getDependencies();
    const [results, [reason]] = [Object.values(processed), Object.values(ignored)];
    const isOver = job === undefined || results.length > 0;
    if (parent !== undefined && (isOver || reason !== undefined)) {
      const announced = results.length > 0 ? undefined : (await queue.getJob(helper.id as string))?.progress;
      const end = outcomeOf(results, reason, parseObject(String(announced)), job ?? helper);
      await addOutcome(store, parent, ref, end);
    }
    if (isOver) break;
    // A failed job may be retried or removed later. A job has no watcher if it has moved away and back.
    if (!job.parentKey && !(await watch(store, job))) break;
    if (job.parentKey && reason !== undefined) await watch(store, job);
    if (await helper.moveToWaitingChildren(helper.token as string))
      throw new store.bull.WaitingChildrenError();
  }
  // The timer goes first. Cancelling the children may take seconds, in which the job could be retried and get a new
  // timer.
  await queue.remove(helperId('timer', ref), { removeChildren: false });
  for (const child of (await queue.getJobLogs(helper.id as string, 0, ALL_LINES)).logs)
    await cancel(store, JSON.parse(child));
}

function outcomeOf(
  results: unknown[],
  failedReason: string | undefined,
  announced: Omit<StoredEvent, 'time'> | undefined,
  job: Bull.Job,
): Omit<StoredEvent, 'time'> {
  if (results.length > 0) return { state: 'completed', content: results[0] ?? undefined };
  if (failedReason === undefined) return announced?.state === 'cancelled' ? announced : { state: 'removed' };
  const cancellation = cancellationOf(failedReason);
  if (cancellation !== undefined) return { state: 'cancelled', content: cancellation.error };
  // Workers of plain BullMQ announce nothing. `error` has a code only if the job has stalled too often, which overrides
  // an announcement.
  const [error] = errorsOf({ ...job, failedReason, stacktrace: [] } as unknown as Bull.Job);
  return announced?.state === 'failed' && error?.code === undefined
    ? announced
    : { state: 'failed', content: error };
}

async function find(store: Store, { queue, jobId, sent }: JobRef): Promise<Bull.Job | undefined> {
  const job = await store.queueOf(queue).getJob(jobId);
  return job?.timestamp === sent ? job : undefined;
}

/** The id of a child follows from its call, so no other job has it. */
export async function cancelChild(store: Store, { queue, id }: JobReference): Promise<void> {
  const job = await store.queueOf(queue).getJob(toBullId(id));
  if (job !== undefined) await cancel(store, refOf(job));
}

/** Call this before a removal. A completed job has no watcher any more, but its children may have been retried. */
export async function cancelRetriedChildren(store: Store, job: Bull.Job): Promise<void> {
  if (!job.parentKey || !(await job.isCompleted())) return;
  const steps = entriesOf<StoredStep>(await readEntries(store, job.id as string), StepEntry.STEP);
  await Promise.all(steps.map(([, { child }]) => child && cancelChild(store, child)));
}

async function cancel(store: Store, child: JobRef): Promise<void> {
  for (let job = await find(store, child); job && !job.finishedOn; job = await find(store, child)) {
    await announce(store, job, { state: 'cancelled' });
    // BullMQ rejects this if the run has ended meanwhile, and the next round sees how.
    if (await job.isActive()) await cancelActive(store, job).catch(ignoreRejection);
    else await removeInactive(store, job, 'cancelled');
  }
}
