import type { EventEmitter } from 'node:events';
import { isUint8Array } from 'node:util/types';
import type { CloseOptions } from '../../engine/client/argument-checks.ts';
import { CloseDeadline, type Draining } from '../../engine/client/close-deadline.ts';
import { checkJson, notPromise, rejectJsonDataLoss } from '../../engine/client/json-loss.ts';
import { json } from '../../engine/client/serializers.ts';
import {
  argumentError,
  CLOSE_ORDER_HINT,
  isPlainObject,
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
} from '../../engine/common/errors.ts';
import { requireOutsideNextBuild } from '../../engine/common/next-js.ts';
import { throttleWarnings } from '../../engine/common/retry.ts';
import type { BackupOptions, BackupResult } from '../../engine/common/status-types.ts';
import { TypedEmitter } from '../../engine/common/typed-emitter.ts';
import { afterMicrotasks, epochMs, queueMicrotask } from '../../engine/platform/clock.ts';
import type { Clock, Platform } from '../../engine/platform/ports.ts';
import { newShortId } from '../../engine/platform/random.ts';
import { abortable, callListener } from '../../engine/platform/timers.ts';
import type { JobWriter } from '../../transactions/client/transaction.ts';
import { type JobAction, type JobChanges, jobNotFound } from '../core/actions.ts';
import { EVENT_TYPES, type EventType, type JobState, StepEntry } from '../core/job.ts';
import type { JobFilter } from '../core/job-index.ts';
import {
  checkNewDelay,
  JOB_OPTIONS,
  jobOptions,
  newJob,
  requireName,
  SEND_HINTS,
  SEND_OPTIONS,
  type SendOptions,
} from '../core/job-options.ts';
import { checkRule, type Schedule, type ScheduleRule } from '../core/schedules.ts';
import type { QueueSettings, SettingChange, SettingsInput } from '../core/settings.ts';
import type { StoredEvent } from '../core/steps.ts';
import { MAX_JOB_SIGNAL_BYTES, MAX_JOB_VALUE_BYTES, MAX_SCHEDULE_NAME_BYTES } from '../limits.ts';
import type { WorkerInfo } from '../protocol/requests.ts';
import type {
  BackendOptions,
  ChildJob,
  EncodedJob,
  QueueBackend,
  StoredJob,
  Subscription,
} from './backend.ts';
import { requireEvent } from './hints.ts';
import type { Job } from './job.ts';
import { JobExistsError, parseOrigin } from './job-errors.ts';
import { LateListeners } from './late-listeners.ts';
import {
  type CheckedQueueOptions,
  checkFilter,
  checkQueueOptions,
  checkSettings,
  checkSignal,
  checkWorkerOptions,
  encodeLimited,
  requireId,
  schemaOutput,
  type WorkerSettings,
} from './options.ts';
import type { Postponed } from './postponed.ts';
import { throwQueueError, toQueueError } from './queue-errors.ts';
import { FINAL_EVENTS, Results } from './results.ts';
import { describeSteps } from './step-entries.ts';
import { type StoreJobs, Telemetry } from './telemetry.ts';
import type {
  BatchOptions,
  CallOptions,
  JobInfo,
  JobInput,
  ListOptions,
  ProcessOptions,
  QueueEvents,
  QueueOptions,
  QueueStats,
  ResultOptions,
  ScheduleInfo,
  ScheduleOptions,
  SchemaResult,
} from './types.ts';
import { type CloseInTime, QueueWorker } from './worker.ts';

const DEFAULT_LIST_LIMIT = 100;
const IDLE_POLL_INTERVAL_MS = 20;
const SEND_CALL_OPTIONS = [...SEND_OPTIONS, 'signal'];
const BATCH_JOB_FIELDS = ['value', ...SEND_OPTIONS];
const BATCH_JOB_HINTS = { ...SEND_HINTS, signal: 'Pass it for all jobs, as in sendBatch(jobs, { signal }).' };
const SCHEDULE_OPTIONS = ['name', 'key', ...JOB_OPTIONS.filter((option) => option !== 'uniqueForMs')];
const CALL_OPTIONS = [...SCHEDULE_OPTIONS, 'delayMs'];
/** The default for `filter.state`, by action. */
const DEFAULT_STATES: Partial<Record<JobAction, JobState>> = { retry: 'failed', promote: 'delayed' };
/** The name of an event's payload, by the event's type. For types that are not listed, it is `error`. */
const EVENT_FIELDS: Partial<Record<EventType, string>> = { completed: 'result', progress: 'progress' };

/** Processes one job. It returns the job's result, or throws to fail the attempt. It may get the same job again. */
export type JobHandler<Value, Result> = (
  job: Job<Value>,
) => Result | Postponed | PromiseLike<Result | Postponed>;

/**
 * Processes a batch of jobs. If the handler throws, the attempt fails for all jobs. To give each job its own result,
 * return an array with one element per job. An Error or a rejected promise in that array fails only the corresponding
 * job. The handler may be called more than once for the same job.
 */
export type BatchHandler<Value> = (jobs: Job<Value>[]) => unknown;

/** The dependencies of a Queue, provided by the code that opens it. @internal */
export interface QueueEnvironment {
  readonly platform: Platform;
  openBackend(options: BackendOptions): QueueBackend;
  /**
   * Keeps closing queues usable while handlers are still running. All queues of the same cluster, client, directory or
   * server share one instance.
   */
  readonly draining: Draining;
  /** Limits how long close() waits for an unresponsive backend. */
  readonly closeInTime?: CloseInTime;
  /** Missing if the queue has no access to a data directory. */
  readonly backup?: Queue['backup'] | undefined;
}

/**
 * A queue of jobs. Any thread or process can send jobs and process them. Delivery is at least once, so handlers
 * should be idempotent.
 */
export class Queue<Value = unknown, Result = unknown, Input = Value> extends TypedEmitter<
  QueueEvents<Result>
> {
  // The values of `#state`, and the methods that change it:
  //
  //            close()               #end(), normally
  //    open -------------> closing ----------------------------------------> closed
  //                           |                                                ^
  //                           '---- #abandonBackend(), after a timeout --------'
  //
  //    open      All calls are allowed.
  //    closing   No new worker can start. Other calls are allowed, because running handlers may need the queue.
  //    closed    Calls fail with CLOSED. The backend may still be closing.
  //
  // `#end` closes the backend. It runs once, even after `#abandonBackend`, and is started by whichever comes first:
  //
  // - `#close`, after this queue's workers have closed. However, the queue stays in 'closing' while another close() of
  //   the same cluster, client, directory or server waits for handlers, because those handlers may use this queue.
  // - `Draining`, which calls `endNow` after the last of those handlers has finished.
  // - The cluster or client that created the queue, which calls `endNow` during its own close().

  readonly name: string;
  /** @internal */
  readonly deadline: CloseDeadline;
  readonly #lateListeners: LateListeners = new LateListeners(this, (error) => this.#warn(error));
  readonly #environment: QueueEnvironment;
  readonly #clock: Clock;
  readonly #options: CheckedQueueOptions<Value>;
  readonly #backend: QueueBackend;
  readonly #subscription: Subscription;
  readonly #results: Results;
  readonly #telemetry: Telemetry;
  readonly #workers = new Set<Pick<QueueWorker, 'close' | 'deadline' | 'running'>>();
  /** Called in this order once the queue has closed. */
  readonly #onClosed: (() => unknown)[] = [];
  readonly #warnThrottled: (error: TidemarkError) => void;
  readonly #idPrefix: string;
  #sentJobs = 0;
  #state: 'open' | 'closing' | 'closed' = 'open';
  /** The promise that every call of close() returns. It can resolve while the state is still 'closing'. */
  #closePromise: Promise<void> | undefined;
  /** The promise of `#end`, which is kept so that `#end` runs only once. */
  #endPromise: Promise<void> | undefined;
  #resolveBackendAbandoned!: () => void;
  /** Resolved by `#abandonBackend`. While the queue closes, its waits for the backend race against this promise. */
  readonly #backendAbandoned = new Promise<void>((resolve) => {
    this.#resolveBackendAbandoned = resolve;
  });

  /** @internal */
  constructor(environment: QueueEnvironment, name: string, options: QueueOptions<Value, Input>) {
    super();
    this.name = name;
    this.#environment = environment;
    this.#clock = environment.platform.clock;
    this.deadline = new CloseDeadline(this.#clock);
    this.#warnThrottled = throttleWarnings(this.#clock, this.#warn);
    this.#idPrefix = newShortId(environment.platform);
    try {
      this.#options = checkQueueOptions(options);
      this.#backend = environment.openBackend({
        settings: this.#options.settings,
        hasJsonValues: this.#options.serializer === json,
        onSettingsChanged: (changes) => this.#onSettingsChanged(changes),
        onWarning: (error) => this.#warn(toQueueError(error)),
        warnThrottled: (error) => this.#warnThrottled(toQueueError(error)),
      });
    } catch (error) {
      throw toQueueError(error);
    }
    this.#telemetry = new Telemetry(this.#clock, name, this.#options, (timeoutMs) =>
      this.#backend.stats(timeoutMs),
    );
    this.#subscription = this.#backend.subscribe({
      onEvent: (type, id, content) => this.#onEvent(type, id, content),
      onGap: () => this.#results.onGap(),
    });
    this.#results = new Results(this.#backend, {
      subscribe: () => this.#subscribe(),
      catchUp: () => this.#subscription.catchUp(),
    });
    this.#watchListeners();
  }

  /** Creates the queue if it does not exist, and stores its settings. Methods such as `send` do this automatically. */
  async ready(): Promise<void> {
    await this.#call((backend) => backend.ready());
  }

  // Sending

  /** Sends a job, and resolves to its id once it is stored. By default, nothing is added if the id is taken. */
  send(value: Input, options?: SendOptions): Promise<string>;
  send(value: Input, options: SendOptions = {}, third?: unknown): Promise<string> {
    // Reject a call in the style of BullMQ's add(name, data, options). It would store the name as the job's value.
    if (third !== undefined)
      return Promise.reject(argumentError('send takes two arguments, as in send(value, { name })', third));
    return this.#send(value, options, SEND_CALL_OPTIONS, this.#store);
  }

  /**
   * Sends several jobs, and resolves to their ids. If any job is invalid, no job is sent. The option `signal` works as
   * it does in `send`.
   */
  async sendBatch(
    jobs: readonly JobInput<Input>[],
    options: Pick<SendOptions, 'signal'> = {},
  ): Promise<string[]> {
    const rule =
      'sendBatch takes an array of jobs, each with its value, such as [{ value: 1, delayMs: 500 }]';
    if (!Array.isArray(jobs)) throw argumentError(rule, jobs);
    requireOptions('sendBatch(jobs, options)', options, ['signal']);
    const signal = checkSignal(options.signal);
    const validated = jobs.map((job) => {
      if (!isPlainObject(job) || !('value' in job)) throw argumentError(rule, job);
      requireOptions('a job', job, BATCH_JOB_FIELDS, BATCH_JOB_HINTS);
      return this.#validate(job.value);
    });
    const isPending = validated.some((result) => result instanceof Promise);
    const results = isPending
      ? await abortable(Promise.all(validated), signal)
      : (validated as SchemaResult<Value>[]);
    const encoded = jobs.map((job, index) => this.#encode(schemaOutput(results[index]), job, signal));
    const rejected = await abortable(this.#telemetry.send(encoded, true, this.#store), signal);
    const ids = encoded.map(({ id }) => id);
    if (rejected.length > 0) throw new JobExistsError(ids, rejected);
    return ids;
  }

  /**
   * Sends a job in a transaction: see Transaction.sendJob().
   *
   * @internal
   */
  sendIn(writer: JobWriter, value: Input, options: SendOptions = {}): Promise<string> {
    return this.#send(value, options, SEND_OPTIONS, async ([job]) => {
      if (job.ifExists === 'reject')
        throw argumentError(
          "A transaction learns only after its commit whether an id is taken, so ifExists must be 'ignore' or 'replace'",
          job.ifExists,
        );
      await this.#open().sendIn(writer, job);
      return [];
    });
  }

  /**
   * Sends a copy of a job with an edited value, and with the original's key and options. If the encoded value is a
   * string, `rewrite` may change it before it is stored.
   *
   * A stored value is the schema's output, which is not always valid as the schema's input. So the schema's
   * transformations are not applied to the copy, and a validation error is ignored if the original value fails
   * validation too.
   * @internal
   */
  async sendCopy(
    original: Pick<StoredJob, 'key' | 'name' | 'options'> & { readonly value: unknown },
    value: Value,
    rewrite: (text: string) => string | Uint8Array,
  ): Promise<string> {
    const copy = this.#encode(value, { key: original.key, name: original.name });
    const check = async (each: unknown) => schemaOutput(await this.#validate(each));
    const [before, after] = await Promise.allSettled([original.value, value].map(check));
    if (before.status === 'fulfilled' && after.status === 'rejected') throw after.reason;
    await this.#telemetry.send([copy], false, ([job]) => {
      const { value: encoded } = job.body;
      const rewritten = () => (typeof encoded === 'string' ? rewrite(encoded) : encoded);
      const body = { ...job.body, value: encodeLimited('value', MAX_JOB_VALUE_BYTES, rewritten) };
      // The copy has a generated id, which is never sent again. So there is no need to reserve it with `uniqueForMs`.
      return this.#store([{ ...job, body, options: jobOptions({ uniqueForMs: 0 }, original.options) }]);
    });
    return copy.id;
  }

  /**
   * Prepares a child job for `job.call()`. The value is encoded immediately, because the handler may modify it
   * afterwards. The returned function completes the child job, and is called only if no earlier run has sent it.
   * @internal
   */
  prepareChild(value: Input, options: CallOptions): (trace: string | undefined) => Promise<ChildJob> {
    const encode = async (): Promise<EncodedJob> => {
      requireOptions('call options', options, CALL_OPTIONS);
      const validated = this.#validate(value);
      return this.#encode(schemaOutput(validated instanceof Promise ? await validated : validated), options);
    };
    const encoded = encode();
    encoded.catch(() => undefined);
    return async (trace) => {
      const job = await encoded;
      return {
        queue: this.name,
        address: await this.#call((backend) => backend.address()),
        job: { ...job, body: { ...job.body, trace } },
      };
    };
  }

  /**
   * Validates, encodes and stores one job. Unless the schema is asynchronous, `store` is called before the first
   * `await`, so that sends keep their order even if the caller does not await them.
   */
  async #send(
    value: Input,
    options: SendOptions,
    known: readonly string[],
    store: StoreJobs,
  ): Promise<string> {
    requireOptions('send(value, options)', options, known, SEND_HINTS);
    const signal = checkSignal(options.signal);
    const validated = this.#validate(value);
    const result = validated instanceof Promise ? await abortable(validated, signal) : validated;
    const job = this.#encode(schemaOutput(result), options, signal);
    const rejected = await abortable(this.#telemetry.send([job], false, store), signal);
    if (rejected.length > 0) throw new JobExistsError([job.id], rejected);
    return job.id;
  }

  readonly #store: StoreJobs = (jobs) => this.#call((backend) => backend.send(jobs));

  #validate(value: unknown): SchemaResult<Value> | Promise<SchemaResult<Value>> {
    const result = this.#options.schema?.['~standard'].validate(value) ?? { value: value as Value };
    // Under test runners such as Jest, a schema's promise may not be an instance of this Promise class.
    return 'then' in result ? Promise.resolve(result) : result;
  }

  #encode(value: Value, sendOptions: SendOptions, signal?: AbortSignal): EncodedJob {
    const hasOwnId = sendOptions.id !== undefined;
    const defaults = hasOwnId ? this.#options.defaults : this.#options.defaultsWithoutId;
    const { id, key, options, delayMs, ifExists } = newJob(sendOptions, defaults, this.#newId, checkNewDelay);
    const nonce = hasOwnId ? this.#newId() : undefined;
    const body = { sentAt: epochMs(this.#clock), trace: undefined, value: this.#encodeValue(value), nonce };
    return { id, key, options, delayMs, ifExists, body, hasOwnId, signal };
  }

  #encodeValue(value: Value): Uint8Array | string | null {
    if (value === undefined)
      throw new TidemarkError('INVALID_RECORD', 'A job needs a value. Pass null for none.');
    return encodeLimited('value', MAX_JOB_VALUE_BYTES, () => {
      const { serializer } = this.#options;
      if (serializer === json && isUint8Array(value))
        throw new TypeError(
          'bytes are not JSON. Send them in base64, or set the option value to a serializer',
        );
      const encoded = value === null ? null : serializer.encode(notPromise(value));
      if (encoded === null || typeof encoded === 'string' || isUint8Array(encoded)) return encoded;
      throw new TypeError(
        `encode() must return a string, a Uint8Array or null; it returned ${show(encoded)}`,
      );
    });
  }

  readonly #newId = (): string => this.#idPrefix + (this.#sentJobs++).toString(36);

  // Processing

  /**
   * Starts a worker that calls the handler for each job, up to `concurrency` jobs at a time. The handler's return value
   * is the job's result. If the handler throws, the job is retried after a delay until it has no attempts left. An
   * UnrecoverableError fails the job immediately. Delivery is at least once.
   *
   * To run the handler in worker threads, pass the URL of a module that has the handler as its default export.
   */
  process(
    handler: JobHandler<Value, Result> | URL,
    options: ProcessOptions = {},
  ): QueueWorker<Value, Result> {
    if (typeof handler !== 'function' && !(handler instanceof URL))
      throw argumentError(
        'process takes a function, such as process(async (job) => {}), or the URL of a module that exports one',
        handler,
      );
    return this.#startWorker(handler, checkWorkerOptions(options, false));
  }

  /** Like `process`, but calls the handler with up to `size` jobs. Delivery is at least once. */
  processBatch(handler: BatchHandler<Value>, options: BatchOptions): QueueWorker<Value, Result> {
    if (typeof handler !== 'function')
      throw argumentError(
        'processBatch takes a function, such as processBatch(async (jobs) => {}, { size: 100 })',
        handler,
      );
    return this.#startWorker(handler, checkWorkerOptions(options ?? {}, true));
  }

  #startWorker(
    handler: ((jobs: never) => unknown) | URL,
    settings: WorkerSettings,
  ): QueueWorker<Value, Result> {
    requireOutsideNextBuild('A worker');
    if (this.#state !== 'open') throw this.#closedError();
    const backend = this.#open();
    const context = {
      clock: this.#clock,
      queue: this.name,
      backend,
      decode: this.#deserialize,
      leaseMs: this.#options.leaseMs,
      telemetry: this.#telemetry,
      reportsFailures: () => this.listenerCount('failed') + this.listenerCount('retrying') > 0,
      onWarning: this.#warn,
      warnThrottled: this.#warnThrottled,
      draining: this.#environment.draining,
      closeInTime: this.#environment.closeInTime,
      onClosed: (): unknown => this.#workers.delete(worker),
    };
    const worker = new QueueWorker<Value, Result>(context, handler, settings);
    this.#workers.add(worker);
    return worker;
  }

  // Inspecting

  /** Reads a job. Resolves to undefined if the job never existed, or is no longer kept. */
  async get(id: string): Promise<JobInfo<Value, Result> | undefined> {
    const job = await this.#call((backend) => backend.get(requireId(id), true));
    return job && this.decode(job);
  }

  /** Waits until the job has finished, and resolves to its result. Rejects if it fails or is cancelled. */
  async result(id: string, options: ResultOptions = {}): Promise<Result> {
    requireOptions('result options', options, ['signal'], {
      timeoutMs: 'Use signal: AbortSignal.timeout(ms).',
    });
    const signal = checkSignal(options.signal);
    this.#open();
    return this.#results.wait(requireId(id), signal) as Promise<Result>;
  }

  /** Lists jobs, by default the oldest first. A page is shorter than `limit` only if it is the last. */
  async list(options: ListOptions = {}): Promise<JobInfo<Value, Result>[]> {
    return (await this.listStored(options)).map((job) => this.decode(job));
  }

  /** @internal */
  async listStored(options: ListOptions = {}): Promise<StoredJob[]> {
    const filter = checkFilter('list options', options, ['after', 'limit', 'order']);
    const { after, limit = DEFAULT_LIST_LIMIT, order = 'oldest' } = options;
    requireOneOf('order', order, ['oldest', 'newest']);
    requireInteger('limit', limit, 1);
    const last =
      typeof after === 'string' ? await this.#call((backend) => backend.get(requireId(after))) : after;
    if (typeof after === 'string' && last === undefined) throw jobNotFound(after);
    if (last !== undefined && typeof last?.cursor !== 'string')
      throw argumentError('after must be the last job of the previous page, or its id', after);
    return this.#call((backend) => backend.list(filter, last?.cursor, limit, order === 'newest'));
  }

  /** Counts the jobs in each state. */
  async stats(): Promise<QueueStats> {
    const { hasStuckDeadLetters: _, ...stats } = await this.#call((backend) => backend.stats());
    return stats;
  }

  /** Lists up to 1,000 workers, from all processes. A worker that has died is listed until its leases expire. */
  async workers(): Promise<WorkerInfo[]> {
    return this.#call((backend) => backend.workers());
  }

  /**
   * Resolves once no job is waiting or running. It does not wait for delayed or suspended jobs, so it also does not
   * wait for a job that is in its backoff before a retry.
   */
  idle(): Promise<void>;
  async idle(extra?: unknown): Promise<void> {
    if (extra !== undefined)
      throw argumentError(
        'idle takes no arguments. To limit the wait, use Promise.race([queue.idle(), timeout])',
        extra,
      );
    for (;;) {
      await this.#call((backend) => backend.flush());
      const { waiting, running } = await this.stats();
      if (waiting + running === 0) return;
      await new Promise<void>((resolve) => this.#clock.scheduleKeepAlive(IDLE_POLL_INTERVAL_MS, resolve));
    }
  }

  /** @internal */
  decode(stored: StoredJob): JobInfo<Value, Result> {
    const { options: _options, trace: _trace, nonce: _nonce, tiedTo: _tiedTo, ...rest } = stored;
    const { worker: _worker, obstacle: _obstacle, entries, origin, ...job } = rest;
    const info = { ...job, ...describeSteps(entries, job.state), value: this.#decodeValue(job.value) };
    return (origin === undefined ? info : { ...info, origin: parseOrigin(origin) }) as JobInfo<Value, Result>;
  }

  readonly #deserialize = (value: Buffer | null | undefined): Value =>
    value ? this.#options.serializer.decode(value) : (value as Value);

  /** Decodes a value, or returns undefined if that fails. Throwing would make a whole `list()` fail for one bad job. */
  #decodeValue(value: Buffer | null | undefined): Value {
    try {
      return this.#deserialize(value);
    } catch {
      return undefined as Value;
    }
  }

  // Managing. The next four methods take an id or a filter. With an id, they resolve to false if there was nothing to
  // change, and reject if the job's state does not allow the change. With a filter, they skip jobs that they cannot
  // change, and resolve to the number of changed jobs.

  /** Cancels an unfinished job. If it is running, its signal aborts, in whichever process it runs. */
  cancel(id: string): Promise<boolean>;
  cancel(filter: JobFilter): Promise<number>;
  cancel(jobs: string | JobFilter, extra?: unknown): Promise<boolean | number> {
    return this.#change('cancel', jobs, extra);
  }

  /**
   * Runs a finished job again, with its attempt count reset. Stored steps are kept, but if a failed step caused the job
   * to fail, that step runs again. In a filter, `state` defaults to 'failed'.
   */
  retry(id: string): Promise<boolean>;
  retry(filter: JobFilter): Promise<number>;
  retry(jobs: string | JobFilter, extra?: unknown): Promise<boolean | number> {
    return this.#change('retry', jobs, extra);
  }

  /** Deletes a job that is not running, and frees its id. */
  remove(id: string): Promise<boolean>;
  remove(filter: JobFilter): Promise<number>;
  remove(jobs: string | JobFilter, extra?: unknown): Promise<boolean | number> {
    return this.#change('remove', jobs, extra);
  }

  /**
   * Makes a delayed job ready to run now. For a suspended job, ends the sleep, `waitFor` timeout or step backoff that
   * is due next. In a filter, `state` defaults to 'delayed'.
   */
  promote(id: string): Promise<boolean>;
  promote(filter: JobFilter): Promise<number>;
  promote(jobs: string | JobFilter, extra?: unknown): Promise<boolean | number> {
    return this.#change('promote', jobs, extra);
  }

  async #change(action: JobAction, jobs: string | JobFilter, extra: unknown): Promise<boolean | number> {
    if (typeof jobs === 'string') return this.#call((backend) => backend.change(action, requireId(jobs)));
    if (!isPlainObject(jobs))
      throw argumentError(`${action} takes the id of a job, or a filter such as { state: 'failed' }`, jobs);
    if (extra !== undefined)
      throw argumentError(
        `${action} changes all jobs that match its filter, and takes no second argument. To change only some, call ${action}(job.id) for each job of list({ ...filter, limit })`,
        extra,
      );
    const filter = checkFilter('a filter', jobs);
    // An undefined field would match everything, so remove({ key }) with an unset key would delete all jobs.
    for (const [field, value] of Object.entries(jobs))
      if (value === undefined)
        throw argumentError(`To ${action} jobs with any ${field}, leave ${field} out of the filter`, value);
    const { state = DEFAULT_STATES[action] } = filter;
    return this.#call((backend) => backend.changeAll(action, { ...filter, state }));
  }

  /**
   * Sends a signal to an unfinished job. In the handler, `job.waitFor(name)` resolves to `body`. The signal is stored
   * with the job, so you can send it before the job starts waiting. Resolves to false if the job already has a signal
   * with this name.
   */
  async signal(id: string, name: string, body: unknown = null): Promise<boolean> {
    const event: StoredEvent = { time: epochMs(this.#clock), content: body };
    const content = encodeLimited('signal', MAX_JOB_SIGNAL_BYTES, () =>
      checkJson('body', notPromise(body), JSON.stringify(event), rejectJsonDataLoss),
    );
    return this.#call((backend) =>
      backend.signal(requireId(id), StepEntry.SIGNAL + requireName('The name of a signal', name), content),
    );
  }

  /** Changes the delay or the priority of a waiting or delayed job. */
  async reschedule(id: string, changes: JobChanges): Promise<void> {
    requireOptions('reschedule options', changes, ['delayMs', 'priority'], SEND_HINTS);
    const needsDelay = changes.delayMs !== undefined || changes.priority === undefined;
    const checked = needsDelay ? { ...changes, delayMs: checkNewDelay(changes.delayMs) } : changes;
    jobOptions(changes, this.#options.defaults);
    await this.#call((backend) => backend.change('reschedule', requireId(id), checked));
  }

  /** Stops all processes from starting jobs until resume() is called, even across restarts. Running jobs continue. */
  pause(): Promise<void>;
  async pause(extra?: unknown): Promise<void> {
    if (extra !== undefined)
      throw argumentError(
        'pause affects all processes until resume(), and takes no arguments. To pause one worker, use worker.pause()',
        extra,
      );
    await this.#call((backend) => backend.setPaused(true));
  }

  async resume(): Promise<void> {
    await this.#call((backend) => backend.setPaused(false));
  }

  /** Returns the settings that are stored with the queue. */
  async settings(): Promise<QueueSettings> {
    return this.#call((backend) => backend.settings());
  }

  /** Changes settings for all processes. An omitted setting keeps its current value, and null removes a limit. */
  async configure(settings: SettingsInput): Promise<void> {
    await this.#call((backend) => backend.configure(checkSettings(settings)));
  }

  #onSettingsChanged(changes: readonly SettingChange[]): void {
    const described = changes.map(
      ({ name, before, after }) => `${name} from ${JSON.stringify(before)} to ${JSON.stringify(after)}`,
    );
    const message = `Opening the queue '${this.name}' has changed ${described.join(', and ')}, for all processes. If that is not intended, pass the same settings everywhere, or only in one process.`;
    // Warn from a timer, so that the caller of openQueue() can add a listener first.
    this.#clock.scheduleKeepAlive(0, () => this.#warn(new TidemarkError('INVALID_CONFIG', message)));
  }

  // Schedules

  /**
   * Creates a schedule, which sends a job with this value at the times that `rule` specifies. The schedule is stored
   * with the queue until `unschedule` removes it. It replaces any existing schedule with the same name.
   */
  async schedule(
    name: string,
    rule: ScheduleRule,
    value: Input,
    options: ScheduleOptions = {},
  ): Promise<void> {
    requireName('The name of a schedule', name, MAX_SCHEDULE_NAME_BYTES);
    requireOptions('schedule options', options, SCHEDULE_OPTIONS, SEND_HINTS);
    const checkedRule = checkRule(rule, epochMs(this.#clock));
    const validated = this.#validate(value);
    const output = schemaOutput(validated instanceof Promise ? await validated : validated);
    const job = this.#encode(output, { ...options, name: options.name ?? name });
    const encoded = job.body.value === null ? null : Buffer.from(job.body.value).toString('base64');
    const schedule = { name, rule: checkedRule, key: job.key, options: job.options.text, value: encoded };
    await this.#call((backend) => backend.schedule(schedule));
  }

  /** Removes a schedule, and resolves to whether it existed. Jobs that the schedule has already sent are kept. */
  async unschedule(name: string): Promise<boolean> {
    return this.#call((backend) => backend.unschedule(requireName('The name of a schedule', name)));
  }

  /** Lists all schedules of the queue, sorted by name, including those that other processes created. */
  async schedules(): Promise<ScheduleInfo<Value>[]> {
    return (await this.#call((backend) => backend.schedules())).map((each) => this.decodeSchedule(each));
  }

  /** @internal */
  decodeSchedule({ name, rule, value, nextAt }: Schedule): ScheduleInfo<Value> {
    return {
      name,
      ...rule,
      value: this.#decodeValue(value === null ? null : Buffer.from(value, 'base64')),
      nextAt: nextAt ?? undefined,
    };
  }

  // Backups

  /**
   * Copies the data directory, with all its queues, to `target` while jobs keep running. If `target` holds an earlier
   * backup, only new data is copied. To restore a backup, open it as a data directory.
   */
  async backup(target: string | URL, options?: BackupOptions): Promise<BackupResult> {
    const { backup } = this.#environment;
    if (backup !== undefined) return this.#call(() => backup(target, options));
    throw new TidemarkError(
      'UNSUPPORTED',
      'A backup copies a data directory, so it needs a queue that was opened with dataDir, or by cluster.queue(). Back up Redis or PostgreSQL with their own tools.',
    );
  }

  // Events

  /** Updates the subscription when listeners are added or removed, so that only the needed event types are fetched. */
  #watchListeners(): void {
    const emitter = this as EventEmitter;
    const subscribe = (added?: unknown) => this.#subscribe(added).catch(() => undefined);
    emitter.on('newListener', (event) => {
      requireEvent('queue', event, [...EVENT_TYPES, 'warning']);
      subscribe(event);
    });
    emitter.on('removeListener', () => queueMicrotask(subscribe));
  }

  /** @internal */
  override removeAllListeners(...event: [never?]): this {
    super.removeAllListeners(...event);
    if (event.length === 0) this.#watchListeners();
    this.#subscribe().catch(() => undefined);
    return this;
  }

  #subscribe(added?: unknown): Promise<void> {
    const isWanted = (type: EventType): boolean =>
      type === added ||
      this.listenerCount(type) > 0 ||
      (this.#results.isWaiting && FINAL_EVENTS.includes(type));
    return this.#subscription.setTypes(EVENT_TYPES.filter(isWanted));
  }

  #onEvent(type: EventType, id: string, content: unknown): void {
    this.#results.onEvent(type, id, content);
    const field = EVENT_FIELDS[type] ?? (content === undefined ? undefined : 'error');
    this.#emit(type, field === undefined ? { id } : { id, [field]: content });
  }

  readonly #warn = (error: TidemarkError): void => {
    this.#telemetry.onWarning(error);
    if (!this.#emit('warning', error) && !this.#telemetry.isLogging) process.emitWarning(error);
  };

  #emit(type: keyof QueueEvents, event: object): boolean {
    return callListener(() => (this as EventEmitter).emit(type, event));
  }

  // Closing

  /**
   * Closes the queue's workers, and waits until pending sends are stored. After that, calls reject with CLOSED.
   *
   * If another close() on the same cluster, client, directory or server is still waiting for handlers, this queue stays
   * usable until those handlers finish. To shorten the timeout, call close() again.
   */
  close(options: CloseOptions = {}): Promise<void> {
    this.deadline.limit(options);
    if (this.#state === 'open') this.#state = 'closing';
    this.#lateListeners.onClosing();
    this.#closePromise ??= this.#withCloseDeadline(this.#close()).catch(throwQueueError);
    return this.#closePromise;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** @internal */
  get backend(): QueueBackend {
    return this.#open();
  }

  /**
   * Whether handlers are running.
   *
   * @internal
   */
  get isWorking(): boolean {
    return [...this.#workers].some(({ running }) => running > 0);
  }

  /**
   * Calls `end` once the queue has closed.
   *
   * @internal
   */
  onClosed(end: () => unknown): void {
    this.#onClosed.push(end);
  }

  /**
   * Finishes closing a queue that was kept usable after its close(), for handlers that were still running.
   * @internal
   */
  endNow(): Promise<void> {
    this.#endPromise ??= this.#withCloseDeadline(this.#end());
    return this.#endPromise;
  }

  async #close(): Promise<void> {
    const { draining } = this.#environment;
    for (const { deadline } of this.#workers) deadline.follow(this.deadline);
    const drained = Promise.all(Array.from(this.#workers, (worker) => worker.close()));
    // Keep the other queues that share `draining` usable until these workers have closed completely. All the queues
    // then finish closing together.
    const held = this.isWorking ? draining.hold(drained) : undefined;
    await drained.catch(this.#warn);
    // In `Promise.all([a.close(), b.close()])`, let the other close() begin first. Its handlers may need this queue.
    await new Promise<void>(afterMicrotasks);
    const isDeferred = draining.defer(() => this.endNow().catch(this.#warn));
    if (isDeferred) await Promise.race([this.#backend.flush(), this.#backendAbandoned]);
    // A queue whose backend was abandoned cannot serve other handlers, so it ends now too.
    if (!isDeferred || this.#state === 'closed') this.#endPromise ??= this.#end();
    await Promise.all([this.#endPromise, held && this.deadline.wait('files', held)]);
  }

  async #end(): Promise<void> {
    if (EVENT_TYPES.some((type) => this.listenerCount(type) > 0))
      await Promise.race([this.#emitLastEvents().catch(this.#warn), this.#backendAbandoned]);
    this.#state = 'closed';
    this.#telemetry.close();
    if (this.#results.isWaiting) await this.#closeResults();
    try {
      await Promise.race([this.#backend.close(), this.#backendAbandoned]);
    } finally {
      for (const onClosed of this.#onClosed) await onClosed();
    }
  }

  /** Emits the remaining job events and ends the subscription, while listeners can still call the queue. */
  async #emitLastEvents(): Promise<void> {
    // Pending result() calls need the subscription, so they settle first.
    await this.#closeResults();
    await this.#backend.flush();
    await this.#subscription.close();
  }

  /** Settles the pending result() calls by reading their jobs one last time. Rejects them if the close times out. */
  async #closeResults(): Promise<void> {
    const error = this.#closedError();
    const settled = Promise.race([this.#results.close(error), this.#backendAbandoned]);
    if (!(await this.deadline.wait('results', settled))) this.#results.rejectAll(error);
  }

  /** Waits for the work of a close(), and abandons the backend if that does not respond in time. */
  async #withCloseDeadline(work: Promise<void>): Promise<void> {
    const error = await this.#environment.closeInTime?.(work, this.deadline);
    if (error !== undefined) this.#abandonBackend(error);
    await work;
  }

  /** Stops waiting for a backend that did not respond in time, so that close() can finish. */
  #abandonBackend(error: TidemarkError): void {
    this.#state = 'closed';
    this.#backend.abandon?.(error);
    this.#resolveBackendAbandoned();
  }

  async #call<T>(use: (backend: QueueBackend) => Promise<T>): Promise<T> {
    try {
      return await use(this.#open());
    } catch (error) {
      throw toQueueError(error);
    }
  }

  #open(): QueueBackend {
    if (this.#state === 'closed') throw this.#closedError();
    return this.#backend;
  }

  #closedError(): TidemarkError {
    return new TidemarkError(
      'CLOSED',
      `The queue '${this.name}' is closed. Open it again. ${CLOSE_ORDER_HINT}`,
    );
  }
}
