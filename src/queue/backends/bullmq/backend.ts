import type * as Bull from 'bullmq';
import { show, TidemarkError } from '../../../engine/common/errors.ts';
import { epochMs, nowMs } from '../../../engine/platform/clock.ts';
import type {
  BackendOptions,
  EncodedJob,
  EventListener,
  JobConsumer,
  JobConsumerOptions,
  JobOutcome,
  QueueBackend,
  StoredJob,
  Subscription,
} from '../../client/backend.ts';
import { Sequencer } from '../../client/sequencer.ts';
import type { QueueStats } from '../../client/types.ts';
import {
  checkAction,
  type ExpectedJob,
  isAllowed,
  type JobAction,
  type JobChanges,
  jobNotFound,
  tooManySignals,
} from '../../core/actions.ts';
import type { JobState } from '../../core/job.ts';
import type { JobFilter } from '../../core/job-index.ts';
import type { NewSchedule, Schedule } from '../../core/schedules.ts';
import type { QueueSettings, SettingsInput } from '../../core/settings.ts';
import { BullMQConsumer } from './consumer.ts';
import {
  dueTimeOf,
  INDEXES,
  type IndexPosition,
  idsOf,
  parseCursor,
  positionOf,
  readPage,
} from './indexes.ts';
import {
  bullIdOf,
  dueAt,
  findJob,
  fromBullId,
  isIncomplete,
  keyOf,
  optionsOf,
  requireStorable,
  sentAt,
  setDue,
  toBullId,
  toBullJob,
  toBullPriority,
  toStoredJob,
  unsupported,
} from './jobs.ts';
import { checkJob, discardJobs, recoverJobs, restoreJobs } from './restore.ts';
import { listSchedules, prepareSchedule, removeSchedule } from './schedules.ts';
import { readSettings, requireSupported, writeSettings } from './settings.ts';
import { addSignal, announce, cancelRetriedChildren, endTimer, forgetFailure, readEntries } from './steps.ts';
import { isRejection, type Store } from './store.ts';
import { BullMQSubscription, cancelActive, removeInactive } from './subscription.ts';

const JOBS_PER_CALL = 1_000;
/** How many outcomes are read at a time. The number is small, because workers need the same connections. */
const OUTCOMES_PER_CALL = 100;
/**
 * How many job changes run concurrently. BullMQ cannot check a job's state and remove the job atomically. A low number
 * keeps the time between the check and the change short.
 */
const CONCURRENT_CHANGES = 16;
interface Change {
  readonly id: string;
  readonly action: JobAction | 'signal';
  apply(): Promise<boolean>;
}

/**
 * A job that `changeAll` has selected. `matches` checks that the id was not reused since, and that the job's state
 * still matches the filter.
 */
interface Listed {
  readonly jobId: string;
  matches(job: StoredJob): boolean;
}

/**
 * Returns how many changes may run concurrently. Actions that enqueue jobs run one at a time, to keep the jobs' order.
 */
function concurrencyOf(action: Change['action']): number {
  return action === 'retry' || action === 'promote' || action === 'reschedule' ? 1 : CONCURRENT_CHANGES;
}

export class BullMQBackend implements QueueBackend {
  readonly #store: Store;
  readonly #queue: Bull.Queue;
  readonly #options: BackendOptions;
  readonly #opened: Promise<void>;
  readonly #sequencer = new Sequencer<EncodedJob, Change>({
    nowMs,
    sends: {
      shareOf: () => 1 / JOBS_PER_CALL,
      run: (jobs, calledMs) => {
        let tries = 0;
        return this.#call(() => this.#add(jobs, ++tries > 1), calledMs).then(() => []);
      },
    },
    changes: {
      shareOf: ({ action }) => 1 / concurrencyOf(action),
      run: (changes, calledMs) => this.#changeJobs(changes, calledMs),
    },
  });
  /** The error of the last change, if it is transient. */
  #outage: TidemarkError | undefined;
  /** For each `changeAll` in progress, the BullMQ job ids that it has listed. */
  readonly #listings = new Set<Set<string>>();
  readonly #reads = new Set<Promise<unknown>>();
  readonly #consumers = new Set<BullMQConsumer>();
  readonly #subscriptions = new Set<BullMQSubscription>();

  constructor(store: Store, options: BackendOptions) {
    this.#store = store;
    this.#queue = store.queue;
    this.#options = options;
    const { settings, onSettingsChanged } = options;
    this.#opened = store.connected.then(async () => {
      await store.call(() => store.checkStepsFormat());
      const changes =
        settings === undefined ? [] : await store.call(() => writeSettings(this.#store, settings));
      if (changes.length > 0) onSettingsChanged(changes);
    });
    this.#sequencer.first(() => this.#opened).catch(() => undefined);
  }

  ready(): Promise<void> {
    return this.#opened;
  }

  async send(jobs: readonly EncodedJob[]): Promise<number[]> {
    for (const job of jobs) {
      if (job.ifExists === 'replace')
        throw unsupported(
          "ifExists: 'replace'",
          'To debounce a job, call reschedule(id, { delayMs }) after send.',
        );
      if (job.ifExists === 'reject')
        throw unsupported(
          "ifExists: 'reject'",
          'BullMQ does not report whether it has added a job. Leave the option out: a taken id adds nothing.',
        );
      requireStorable(this.#store, job);
    }
    return this.#sequencer.send(jobs);
  }

  async #add(jobs: readonly EncodedJob[], isRetry: boolean): Promise<void> {
    const first = new Map<string, EncodedJob>();
    for (const job of jobs) if (!first.has(job.id)) first.set(job.id, job);
    const own = [...first.values()].filter(({ hasOwnId }) => hasOwnId);
    await Promise.all(own.map(async (job) => (await this.#freeId(job, isRetry)) || first.delete(job.id)));
    // These ids now belong to new jobs, which a `changeAll` in progress must not mistake for the jobs that it listed.
    for (const listing of this.#listings) for (const id of first.keys()) listing.delete(toBullId(id));
    const added = Array.from(first.values(), (job) =>
      toBullJob(this.#store, job, this.#options.hasJsonValues),
    );
    if (added.length > 1) await this.#queue.addBulk(added);
    else if (added.length === 1) await this.#queue.add(added[0].name, added[0].data, added[0].opts);
  }

  /**
   * Resolves to whether a new job can use this id. BullMQ does not reuse the id of a finished job, so such a job is
   * removed first, unless its `uniqueForMs` still applies.
   */
  async #freeId({ id, body }: EncodedJob, isRetry: boolean): Promise<boolean> {
    const jobId = toBullId(id);
    const [job, holder] = await Promise.all([
      this.#queue.getJob(jobId),
      this.#queue.getDeduplicationJobId(jobId),
    ]);
    if (job === undefined) return holder !== jobId;
    if (job.finishedOn === undefined) return false;
    // An earlier try of this send has added the job, and only its response was lost.
    if (isRetry && sentAt(job) === body.sentAt) return false;
    const { uniqueForMs } = optionsOf(job);
    if (uniqueForMs > 0 && job.finishedOn + uniqueForMs > epochMs()) return false;
    await cancelRetriedChildren(this.#store, job);
    await removeInactive(this.#store, job, 'replaced');
    return true;
  }

  async sendIn(): Promise<void> {
    throw unsupported('transaction.sendJob()', 'Send the job after the commit, with an id.');
  }

  async address(): Promise<string> {
    await this.#read(() => this.#store.useSteps());
    return JSON.stringify([this.#options.hasJsonValues, this.#store.place]);
  }

  signal(id: string, name: string, content: string): Promise<boolean> {
    return this.#sequencer.change({ id, action: 'signal', apply: () => this.#signal(id, name, content) });
  }

  async #signal(id: string, name: string, content: string): Promise<boolean> {
    const job = await findJob(this.#store, id);
    // An incomplete copy from `queues move` counts as missing. The next move replaces it, which would lose the signal.
    if (job === undefined || isIncomplete(job)) throw jobNotFound(id);
    const result = await addSignal(this.#store, job, name, content);
    if (result !== 'rejected') return result === 'done';
    checkAction('signal', id, (await this.#withState(job))?.[1].state);
    throw tooManySignals(id);
  }

  flush(id?: string): Promise<void> {
    return this.#sequencer.flush(id);
  }

  get(id: string, withEntries = false): Promise<StoredJob | undefined> {
    return this.#read(async () => {
      const [, job] = (await this.#withState(await findJob(this.#store, id))) ?? [];
      return job && withEntries ? this.#withEntries(job) : job;
    });
  }

  outcomes(ids: readonly string[]): Promise<(JobOutcome | Error | undefined)[]> {
    const read = async (id: string): Promise<JobOutcome | undefined> => {
      const job = await findJob(this.#store, id);
      if (job === undefined) return undefined;
      if (job.finishedOn === undefined) return { state: 'waiting' };
      // A job with a result must be completed, so no further requests are needed to find its state.
      const result = job.returnvalue ?? undefined;
      return result === undefined ? (await this.#withState(job))?.[1] : { state: 'completed', result };
    };
    const unlessOutage = (thrown: unknown) => {
      const error = this.#store.convert(thrown);
      return error.retriable ? Promise.reject(error) : error;
    };
    const page = ids.slice(0, OUTCOMES_PER_CALL);
    return this.#read(() => Promise.all(page.map((id) => read(id).catch(unlessOutage))));
  }

  async #withEntries(job: StoredJob): Promise<StoredJob> {
    return { ...job, entries: await readEntries(this.#store, bullIdOf(job)) };
  }

  /**
   * Reads a job's state, and converts the job. BullMQ needs separate requests for a job and its state, so both are read
   * again if the job has finished an attempt or was retried in between.
   */
  async #withState(found: Bull.Job | undefined): Promise<[Bull.Job, StoredJob] | undefined> {
    for (let job = found; job !== undefined; ) {
      const type = await job.getState();
      const [again, position]: [Bull.Job | undefined, IndexPosition] = await Promise.all([
        this.#queue.getJob(job.id as string),
        positionOf(this.#store, type, job.id as string),
      ]);
      const isSame = again?.finishedOn === job.finishedOn && again?.attemptsMade === job.attemptsMade;
      if (again !== undefined && isSame) {
        const stored = await toStoredJob(this.#store, again, position);
        return stored && [again, stored];
      }
      job = again;
    }
    return undefined;
  }

  list(
    filter: JobFilter,
    cursor: string | undefined,
    limit: number,
    isReversed = false,
  ): Promise<StoredJob[]> {
    return this.#read(async () => {
      // Deduplicate by id, because a job that changes its state during the search can be found twice.
      const listed = new Map<string, StoredJob>();
      for await (const page of this.#search(filter, Math.min(limit, JOBS_PER_CALL), cursor, isReversed)) {
        for (const job of page) if (!listed.has(bullIdOf(job))) listed.set(bullIdOf(job), job);
        if (listed.size >= limit) break;
      }
      return Promise.all([...listed.values()].slice(0, limit).map((job) => this.#withEntries(job)));
    });
  }

  /** Reads jobs in pages of `pageSize`, and yields the jobs of each page that match the filter. */
  async *#search({ state, key, name }: JobFilter, pageSize: number, cursor?: string, isReversed = false) {
    const start = cursor === undefined ? undefined : parseCursor(cursor);
    const types = isReversed ? Object.keys(INDEXES).reverse() : Object.keys(INDEXES);
    for (const type of types.slice(start && types.indexOf(start.type))) {
      if (state !== undefined && !INDEXES[type].includes(state)) continue;
      const isFinished = type === 'completed' || type === 'failed';
      const dueBy = type === 'delayed' && state === 'waiting' ? epochMs() : undefined;
      let after = type === start?.type ? start : undefined;
      do {
        const page = await readPage(this.#store, type, pageSize, { after, isReversed, dueBy });
        const read = page.map(async (position) => {
          const job = await this.#queue.getJob(position.jobId);
          return job && isFinished === (job.finishedOn !== undefined)
            ? toStoredJob(this.#store, job, position)
            : undefined;
        });
        yield (await Promise.all(read)).filter(
          (job): job is StoredJob =>
            job !== undefined &&
            (state ?? job.state) === job.state &&
            (key ?? job.key) === job.key &&
            (name ?? job.name) === job.name,
        );
        after = page.length < pageSize ? undefined : page.at(-1);
      } while (after !== undefined);
    }
  }

  stats(timeoutMs?: number): Promise<QueueStats> {
    return this.#read(async () => {
      const queue = this.#queue;
      // Delayed jobs that are due count as waiting. Count them first, because a worker may take them at any moment.
      const due = await queue.getDelayedCount(epochMs() + 1);
      const [counts, workers, isPaused, next, [delayed]] = await Promise.all([
        queue.getJobCounts(),
        this.#store.countWorkers(),
        queue.isPaused(),
        queue.getJobs(['waiting', 'prioritized'], 0, 0, true),
        due > 0 ? readPage(this.#store, 'delayed', 1) : [],
      ]);
      const since = next.map((job) => Math.max(job.processedOn ?? 0, dueAt(job)));
      if (delayed !== undefined) since.push(dueTimeOf(delayed) as number);
      const stillDue = Math.min(due, counts.delayed);
      return {
        waiting: counts.waiting + counts.prioritized + stillDue,
        delayed: counts.delayed - stillDue,
        running: counts.active,
        suspended: counts['waiting-children'],
        completed: counts.completed,
        failed: counts.failed,
        cancelled: 0,
        workers,
        oldestWaitingMs: Math.max(0, ...since.map((time) => epochMs() - time)),
        heldDeadLetters: 0,
        isPaused,
      };
    }, timeoutMs);
  }

  change(action: JobAction, id: string, changes: JobChanges = {}, expected?: ExpectedJob): Promise<boolean> {
    return this.#sequencer.change({ id, action, apply: () => this.#apply(action, id, changes, expected) });
  }

  /** Runs changes concurrently, except that changes to the same job run in order. */
  #changeJobs(changes: readonly Change[], calledMs: number): Promise<PromiseSettledResult<boolean>[]> {
    const last = new Map<string, Promise<boolean>>();
    return Promise.allSettled(
      changes.map(({ id, apply }) => {
        const run = () => this.#call(apply, calledMs);
        const change = last.get(id)?.then(run, run) ?? run();
        last.set(id, change);
        return change;
      }),
    );
  }

  /**
   * Applies an action to a job, in the way that the job's state requires. If BullMQ rejects the action because the
   * state has changed meanwhile, reads the job again and retries.
   */
  async #apply(
    action: JobAction,
    id: string,
    changes: JobChanges,
    expected?: ExpectedJob,
    listed?: Listed,
  ): Promise<boolean> {
    const deadlineMs = nowMs() + this.#store.timeoutMs / 2;
    for (; nowMs() < deadlineMs; await this.#store.pause()) {
      const found = listed ? this.#queue.getJob(listed.jobId) : findJob(this.#store, id);
      const [job, stored] = (await this.#withState(await found)) ?? [];
      // For `changeAll`, skip a job that no longer matches the filter, or was replaced by a new job with the same id.
      if (listed && !(stored && listed.matches(stored))) return false;
      if (job === undefined && action === 'remove' && expected === undefined)
        return (await this.#queue.removeDeduplicationKey(toBullId(id))) > 0;
      const status = checkAction(action, id, stored?.state, expected, stored?.cursor);
      if (status === 'done' || job === undefined || stored === undefined) return false;
      // A change of this job would move or drop the schedule's next tick.
      if (stored.tiedTo === 'schedule') throw belongsToSchedule(action, id);
      const { state } = stored;
      try {
        // Look for a timer even if the job is not suspended. A job with many children is briefly 'delayed' after each
        // event, while its sleep or timeout is still pending.
        if (action === 'promote' && (await endTimer(this.#store, job))) return true;
        if (action === 'promote' && state === 'suspended') return false;
        if (action === 'promote' || action === 'reschedule')
          await this.#reschedule(job, state, action === 'promote' ? { delayMs: 0 } : changes);
        else if (action === 'retry') {
          if (state === 'failed') await forgetFailure(this.#store, job);
          await setDue(this.#store, job, 0);
          await job.retry(state as Bull.FinishedStatus, { resetAttemptsMade: true });
        } else if (state === 'running') await cancelActive(this.#store, job);
        else {
          if (action === 'cancel') await announce(this.#store, job, { state: 'cancelled' });
          else await cancelRetriedChildren(this.#store, job);
          // Retry if the job is locked. In Redis, an earlier job with this id may have been cancelled and left its lock
          // behind, until its worker notices.
          if (!(await removeInactive(this.#store, job, action === 'cancel' ? 'cancelled' : 'removed', state)))
            continue;
        }
        return true;
      } catch (error) {
        if (!isRejection(error)) throw error;
        if (error.code === this.#store.bull.ErrorCode.JobBelongsToJobScheduler)
          throw belongsToSchedule(action, id);
      }
    }
    throw new TidemarkError(
      'INVALID_JOB_STATE',
      `Cannot ${action} the job ${show(id)}, because a worker holds its lock. Try again after leaseMs.`,
    );
  }

  async #reschedule(job: Bull.Job, state: JobState, { delayMs, priority }: JobChanges): Promise<void> {
    if (delayMs && state === 'waiting')
      throw unsupported('reschedule with delayMs for a waiting job', 'Remove the job, and send it again.');
    if (priority !== undefined) await job.changePriority({ priority: toBullPriority(priority) });
    if (delayMs === undefined || state === 'waiting') return;
    await setDue(this.#store, job, delayMs);
    // Add 1 ms, because the clock is rounded to milliseconds and the delay must not end early.
    await (delayMs === 0 ? job.promote() : job.changeDelay(delayMs + 1));
  }

  async changeAll(action: JobAction, filter: JobFilter): Promise<number> {
    const listing = new Set<string>();
    const pages = this.#changePages(action, filter, listing);
    let changed = 0;
    const runPage = async (): Promise<boolean> => {
      const { done, value } = await pages.next();
      changed += value ?? 0;
      return done !== true;
    };
    await this.#sequencer.walk(runPage).finally(() => this.#listings.delete(listing));
    return changed;
  }

  /**
   * Changes the matching jobs page by page, and yields the number of changed jobs for each page. The ids for all states
   * are listed atomically, so that a job is not missed when it changes state. There may be very many jobs, so the
   * timeout applies to each page and not to the whole operation.
   */
  async *#changePages(
    action: JobAction,
    { state, key, name }: JobFilter,
    listing: Set<string>,
  ): AsyncGenerator<number, undefined> {
    const store = this.#store;
    const applies = (each: JobState): boolean => (state ?? each) === each && isAllowed(action, each);
    const types = Object.keys(INDEXES).filter((type) => INDEXES[type].some(applies));
    const jobIds = await store.call(() => idsOf(store, types), 10 * store.timeoutMs);
    for (const jobId of jobIds) listing.add(jobId);
    this.#listings.add(listing);
    yield 0;
    // Read all jobs before changing any, to record when each was sent. If an id is reused while the changes run, only
    // that time distinguishes the new job from the listed job.
    const found: Listed[] = [];
    for (let at = 0; at < jobIds.length; at += JOBS_PER_CALL) {
      const read = () =>
        Promise.all(jobIds.slice(at, at + JOBS_PER_CALL).map((id) => this.#queue.getJob(id)));
      for (const job of await store.call(read)) {
        if (job === undefined || (key ?? keyOf(job)) !== keyOf(job)) continue;
        if (name !== undefined && name !== optionsOf(job).name) continue;
        const [jobId, sent] = [job.id as string, sentAt(job)];
        found.push({
          jobId,
          matches: (now) => listing.has(jobId) && now.times.sent === sent && applies(now.state),
        });
      }
      yield 0;
    }
    const step = concurrencyOf(action);
    for (let at = 0; at < found.length; at += step) {
      const page = found
        .slice(at, at + step)
        .map((job) =>
          store
            .call(() => this.#apply(action, fromBullId(job.jobId), {}, undefined, job))
            .catch(ignoreChangedJob),
        );
      yield (await Promise.all(page)).filter(Boolean).length;
    }
  }

  async checkAdd(item: StoredJob | NewSchedule): Promise<void> {
    if ('rule' in item) prepareSchedule(this.#store, item, this.#options.hasJsonValues);
    else await this.#read(() => checkJob(this.#store, item));
  }

  recover(): Promise<void> {
    return this.#change(() => recoverJobs(this.#store));
  }

  async countPausedList(): Promise<number> {
    if (this.#store.isPostgres) return 0;
    // BullMQ 6 still counts this list, although its types no longer name it.
    return this.#read(() => this.#queue.getJobCountByTypes('paused' as Bull.JobType));
  }

  restore(jobs: readonly StoredJob[]): Promise<string[]> {
    // Allow ten times the usual timeout, because restoring needs one request for each step of each job.
    const store = this.#store;
    return this.#sequencer.exclusive(() => store.call(() => restoreJobs(store, jobs), 10 * store.timeoutMs));
  }

  discard(jobs: readonly StoredJob[]): Promise<string[]> {
    return this.#change(() => discardJobs(this.#store, jobs));
  }

  async workers(): Promise<never> {
    throw unsupported('workers()', 'BullMQ knows only their connections, which stats().workers counts.');
  }

  settings(): Promise<QueueSettings> {
    return this.#read(() => readSettings(this.#queue));
  }

  async configure(settings: SettingsInput): Promise<void> {
    requireSupported(settings, this.#store.isPostgres);
    await this.#change(() => writeSettings(this.#store, settings));
  }

  setPaused(isPaused: boolean): Promise<void> {
    return this.#change(() => (isPaused ? this.#queue.pause() : this.#queue.resume()));
  }

  async schedule(schedule: NewSchedule): Promise<void> {
    return this.#change(prepareSchedule(this.#store, schedule, this.#options.hasJsonValues));
  }

  unschedule(name: string): Promise<boolean> {
    return this.#change(() => removeSchedule(this.#queue, name));
  }

  schedules(): Promise<Schedule[]> {
    return this.#read(() => listSchedules(this.#queue));
  }

  consume(options: JobConsumerOptions): JobConsumer {
    // Wait one microtask, so that listeners added right after the worker is started do not miss its first jobs.
    const ready = Promise.resolve().then(() => this.flush());
    const consumer = new BullMQConsumer(this.#store, options, ready);
    this.#consumers.add(consumer);
    return {
      setPaused: (isPaused) => consumer.setPaused(isPaused),
      setConcurrency: (concurrency) => consumer.setConcurrency(concurrency),
      close: () => consumer.close().finally(() => this.#consumers.delete(consumer)),
      stop: () => consumer.stop(),
    };
  }

  subscribe(listener: EventListener): Subscription {
    const subscription = new BullMQSubscription(this.#store, listener, (operation) =>
      this.#sequencer.first((calledMs) => this.#call(operation, calledMs)),
    );
    this.#subscriptions.add(subscription);
    return subscription;
  }

  async close(): Promise<void> {
    await Promise.all([this.flush(), ...Array.from(this.#consumers, (consumer) => consumer.close())]);
    await Promise.allSettled(this.#reads);
    await Promise.all(Array.from(this.#subscriptions, (subscription) => subscription.close()));
    await this.#store.close();
  }

  abandon(error: TidemarkError): void {
    for (const consumer of this.#consumers) consumer.stop();
    this.#store.abandon(error);
  }

  #read<T>(operation: () => Promise<T>, timeoutMs?: number): Promise<T> {
    const read = this.#store.call(operation, timeoutMs);
    this.#reads.add(read);
    return read.finally(() => this.#reads.delete(read));
  }

  /** Runs a change that concerns the whole queue. */
  #change<T>(operation: () => Promise<T>): Promise<T> {
    return this.#sequencer.exclusive((calledMs) => this.#call(operation, calledMs));
  }

  async #call<T>(operation: () => Promise<T>, calledMs: number): Promise<T> {
    // During an outage, the time that a change was queued counts towards its timeout. Otherwise the queued changes
    // would each wait for a full timeout, one after the other.
    const timeoutMs = this.#store.timeoutMs - (this.#outage === undefined ? 0 : nowMs() - calledMs);
    if (timeoutMs <= 0) throw this.#outage;
    try {
      const result = await this.#store.call(operation, timeoutMs);
      this.#outage = undefined;
      return result;
    } catch (error) {
      this.#outage = error instanceof TidemarkError && error.retriable ? error : undefined;
      throw error;
    }
  }
}

function belongsToSchedule(action: JobAction, id: string): TidemarkError {
  const message = `Cannot ${action} the job ${show(id)}, because it belongs to a schedule of BullMQ. Use schedule() or unschedule() to change the schedule, and send() for an extra job.`;
  return new TidemarkError('INVALID_JOB_STATE', message);
}

function ignoreChangedJob(error: TidemarkError): false {
  if (error.code === 'INVALID_JOB_STATE' || error.code === 'JOB_NOT_FOUND') return false;
  throw error;
}
