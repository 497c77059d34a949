import { type CloseOptions, checkClose } from '../../engine/client/argument-checks.ts';
import { requireTopicName } from '../../engine/client/common-errors.ts';
import { BaseProducer } from '../../engine/client/producer.ts';
import type { Session } from '../../engine/client/session.ts';
import { isQueue } from '../../engine/common/config.ts';
import { show, TidemarkError } from '../../engine/common/errors.ts';
import type { RecordInput, RecordPlace, SendOptions } from '../../engine/common/types.ts';
import { checkNewTopicName } from '../../engine/core/metadata/topic-name.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { JobWriter } from '../../transactions/client/transaction.ts';
import { JobOutcome, JobState, receiveJobs } from '../protocol/queues.ts';
import { DeadLetters } from './dead-letters.ts';
import type { Job } from './job.ts';
import { encodeJob, idOf, placeJob, rethrowForJob } from './job-record.ts';
import { noQueue } from './leaders.ts';
import { JobBrowser } from './listing.ts';
import { ModuleHandler } from './module-handler.ts';
import {
  checkJobInput,
  checkPeekOptions,
  checkProcessOptions,
  checkReceiveOptions,
  checkRequestOptions,
  checkReschedule,
  checkScheduleOptions,
  checkSendOptions,
  type QueueSettings,
  settingsOf,
} from './queue-options.ts';
import { Receiver } from './receiver.ts';
import { REPLY_HEADER, Replies, type TopicAdmin } from './replies.ts';
import { Schedules } from './schedules.ts';
import type {
  JobInput,
  JobStatus,
  PeekOptions,
  ProcessOptions,
  QueueOptions,
  QueueStats,
  ReceiveOptions,
  RequestOptions,
  RescheduleOptions,
  ScheduleOptions,
  ScheduleRule,
  StoredJob,
} from './types.ts';
import { QueueWorker } from './worker.ts';

/** Jobs that are done are deleted by whole segments, so segments are small. */
const TOPIC_CONFIG = { 'cleanup.policy': 'queue', 'segment.bytes': 16 << 20 } as const;
/** The states of jobs that no worker holds. */
const UNHELD = [JobState.DELAYED, JobState.WAITING, JobState.DEAD];
/** How many times to try to find or create the topic, if brokers fail meanwhile. */
const MAX_OPEN_TRIES = 3;
const IDLE_POLL_INTERVAL_MS = 50;

/**
 * A queue of jobs. Any thread or process can send jobs and process them. Delivery is at least once, so
 * handlers should be idempotent.
 */
export class Queue<V = unknown> {
  readonly name: string;
  /** Jobs that have failed for good. */
  readonly deadLetters: DeadLetters<V>;
  readonly #session: Session;
  readonly #admin: TopicAdmin;
  readonly #settings: QueueSettings<V>;
  readonly #producer: BaseProducer;
  readonly #listing: JobBrowser;
  readonly #schedules: Schedules;
  readonly #replies: Replies;
  readonly #workers = new Set<Pick<QueueWorker<V>, 'close' | 'running'>>();
  /** Called in this order once the queue has closed. */
  readonly #onClosed: (() => unknown)[];
  readonly #receiver: Receiver<V>;
  #onClosing: ((options: CloseOptions) => void) | undefined;
  #opening: Promise<void> | undefined;
  /** Whether the topic counts as a queue although this client may not see its properties. */
  #isChecked = false;
  /** While it closes, handlers may still send. */
  #state: 'open' | 'closing' | 'closed' = 'open';
  #ending: Promise<void> | undefined;
  #closing: Promise<void> | undefined;

  /** @internal */
  constructor(
    session: Session,
    admin: TopicAdmin,
    name: string,
    options: QueueOptions<V>,
    onClosed: () => unknown,
  ) {
    requireTopicName(name, 'queue');
    checkNewTopicName(name, 'queue');
    if (!session.serves(receiveJobs))
      throw new TidemarkError(
        'UNSUPPORTED',
        `Cannot open the queue '${name}': queues need Tidemark brokers, and this server is not one. Use a producer and a consumer group instead.`,
      );
    this.name = name;
    this.#session = session;
    this.#admin = admin;
    this.#settings = settingsOf(options);
    this.#onClosed = [onClosed];
    this.#producer = new BaseProducer(session, {});
    const ready = (): Promise<void> => this.ready();
    const listing = new JobBrowser(session, name, ready);
    this.#listing = listing;
    this.#receiver = new Receiver({ session, queue: name, settings: this.#settings, ready });
    this.#schedules = new Schedules({
      session,
      queue: name,
      listing,
      send: (value, send, headers) => this.#send(value as V, send, headers),
      encode: (value, options) => this.#encode(value as V, options),
    });
    this.#replies = new Replies({ session, admin, producer: this.#producer, queue: name });
    this.deadLetters = new DeadLetters(listing, this.#settings.value);
  }

  /** Creates the queue if it does not exist. Every other call does that too. */
  ready(): Promise<void> {
    if (this.#isReady) return Promise.resolve();
    this.#opening ??= this.#open().finally(() => {
      this.#opening = undefined;
    });
    return this.#opening;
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
   * Calls `begin` when close() is first called, and `end` once the queue has closed.
   *
   * @internal
   */
  onClose(begin: (options: CloseOptions) => void, end: () => unknown): void {
    this.#onClosing = begin;
    this.#onClosed.push(end);
  }

  /**
   * Sends a job, and resolves to its id once it is stored. If the job repeats another one, it is dropped, and
   * the id is that of the other job.
   */
  send(value: V, options?: SendOptions): Promise<string> {
    try {
      if (options !== undefined) checkSendOptions(options);
      return this.#send(value, options);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /**
   * Sends a job in the transaction that the writer belongs to: see Transaction.sendJob().
   *
   * @internal
   */
  async sendIn(writer: JobWriter, value: V, options: SendOptions = {}): Promise<string> {
    checkSendOptions(options);
    if (writer.session !== this.#session)
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `The queue '${this.name}' and the producer of the transaction have different clients. Open both with the same cluster or client.`,
      );
    return this.#send(value, options, undefined, writer);
  }

  /**
   * Sends a job, and resolves to what its handler has returned, of the type that you name. Rejects if the job
   * becomes a dead letter, or after `timeoutMs`.
   */
  async request<R = unknown>(value: V, options: RequestOptions = {}): Promise<R> {
    const timeoutMs = checkRequestOptions(options);
    this.#requireOpen();
    // Here timeoutMs limits the wait for the result, not an attempt.
    const { timeoutMs: _, ...ofJob } = options;
    const send = (id: string): Promise<string> => this.#send(value, ofJob, { [REPLY_HEADER]: id });
    return (await this.#replies.request(send, timeoutMs)) as R;
  }

  /** Sends many jobs with one promise. Resolves to their ids. If one of them is invalid, none is sent. */
  async sendBatch(jobs: readonly JobInput<V>[]): Promise<string[]> {
    if (!Array.isArray(jobs)) {
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `sendBatch takes an array of jobs, such as [{ value: 1 }]; got ${show(jobs)}.`,
      );
    }
    const records = jobs.map((job) => {
      checkJobInput(job);
      return this.#encode(job.value, job);
    });
    await this.ready();
    const placed = records.map((record, n) => this.#placed(record, jobs[n]));
    const places = await this.#producer.sendBatch(this.name, placed).catch(rethrowForJob);
    if (jobs.every(({ dedupeId }) => dedupeId === undefined)) return places.map(idOf);
    return Promise.all(places.map((place, n) => this.#idOf(place, jobs[n].dedupeId)));
  }

  /**
   * Calls the handler for each job, up to `concurrency` at a time. The job is done when it returns. If it
   * throws, the job is tried again after a pause, and becomes a dead letter after the last attempt. A URL
   * names a module whose default export is the handler: it runs in threads of its own.
   */
  process<R = unknown>(
    handler: ((job: Job<V>) => R) | URL,
    options: ProcessOptions = {},
  ): QueueWorker<V, Awaited<R>> {
    const settings = checkProcessOptions(handler, options);
    this.#requireOpen();
    const warn = (error: TidemarkError): void => worker.warn(error);
    const module =
      handler instanceof URL ? new ModuleHandler(handler, settings.concurrency, warn) : undefined;
    let loaded: Promise<void> | undefined;
    const host = {
      session: this.#session,
      queue: this.name,
      settings: this.#settings,
      replies: this.#replies,
      isReady: () => this.#isReady,
      ready: async () => {
        loaded ??= module?.load();
        await loaded;
        await this.ready();
      },
      closed: async () => {
        this.#workers.delete(worker);
        freeName?.();
        await module?.close();
      },
    };
    const handle = module === undefined ? handler : (job: Job<V>) => module.handle(job);
    const worker = new QueueWorker<V, Awaited<R>>(host, handle as (job: Job<V>) => unknown, settings);
    this.#workers.add(worker);
    const name = options.name && `worker ${this.name} ${options.name}`;
    const freeName = name ? this.#session.claim(name, () => void worker.close()) : undefined;
    return worker;
  }

  /**
   * Gets some jobs; an empty array if there is none in time. Call ack(), retry() or reject() of each before
   * its lease ends.
   */
  async receive(options: ReceiveOptions = {}): Promise<Job<V>[]> {
    const { max, waitMs } = checkReceiveOptions(options);
    this.#requireOpen();
    return this.#receiver.receive(max, waitMs);
  }

  /**
   * Sends a job with this value again and again, for as long as the queue is open in some process that has
   * called this. The next job is stored ahead. A call replaces the schedule with the same name, so call it at
   * each start.
   */
  async schedule(name: string, rule: ScheduleRule, value: V, options: ScheduleOptions = {}): Promise<void> {
    checkScheduleOptions(options);
    this.#requireOpen();
    await this.#schedules.set(name, rule, value, options);
  }

  /** Ends a schedule, and deletes its next job. Resolves to whether there was one. */
  async unschedule(name: string): Promise<boolean> {
    this.#requireOpen();
    return this.#schedules.remove(name);
  }

  /** How many jobs there are in each state, and how work goes on. */
  async stats(): Promise<QueueStats> {
    this.#requireOpen();
    const stats = await this.#listing.stats();
    const processes = this.#session.metadata.processes?.();
    return processes === undefined ? stats : { ...stats, processes };
  }

  /**
   * Stops handing out jobs to all workers, in any process, until resume(), even across restarts. Workers
   * finish the jobs that they have.
   */
  pause(): Promise<void> {
    return this.#setPaused(true);
  }

  resume(): Promise<void> {
    return this.#setPaused(false);
  }

  /**
   * Resolves once no job is waiting or running. Delayed ones do not count, nor do those that wait for their
   * next attempt.
   */
  async idle(): Promise<void> {
    this.#session.hold();
    try {
      for (;;) {
        const { waiting, running } = await this.stats();
        if (waiting + running === 0) return;
        await pause(systemClock, IDLE_POLL_INTERVAL_MS);
      }
    } finally {
      this.#session.release();
    }
  }

  /** Looks a job up by its id: where it is, and what has happened to it so far. */
  async find(id: string): Promise<JobStatus<V>> {
    this.#requireOpen();
    return this.#listing.find(id, this.#settings.value);
  }

  /** Shows jobs without taking them. */
  async peek(options: PeekOptions = {}): Promise<StoredJob<V>[]> {
    const { state, max } = checkPeekOptions(options);
    this.#requireOpen();
    return this.#listing.peek(state, max, this.#settings.value);
  }

  /**
   * Lets delayed jobs begin now, also those that wait for their next attempt. Default: all. Resolves to their
   * number.
   */
  async promote(ids?: readonly string[]): Promise<number> {
    this.#requireOpen();
    return this.#listing.settleSome([JobState.DELAYED], JobOutcome.RELEASE, ids ?? 'all');
  }

  /**
   * Lets a job that no worker has got begin at another time, or with another priority. Resolves to false if
   * there is none with this id.
   */
  async reschedule(id: string, options: RescheduleOptions): Promise<boolean> {
    checkReschedule(options);
    this.#requireOpen();
    return this.#listing.reschedule(id, options);
  }

  /** Deletes all jobs that no worker holds, dead letters too. Resolves to their number. */
  async purge(): Promise<number> {
    this.#requireOpen();
    return this.#listing.settleSome(UNHELD, JobOutcome.REMOVE, 'all');
  }

  /** Deletes these jobs, unless a worker holds them. Resolves to the number of those that were there. */
  async remove(ids: readonly string[]): Promise<number> {
    this.#requireOpen();
    return this.#listing.settleSome(UNHELD, JobOutcome.REMOVE, ids);
  }

  /** Closes the workers, waits for what was sent, and rejects further calls. */
  close(options: CloseOptions = {}): Promise<void> {
    const timeoutMs = checkClose(options);
    if (this.#closing === undefined) this.#onClosing?.(options);
    this.#closing ??= this.#close(timeoutMs);
    return this.#closing;
  }

  /**
   * The first part of close(). Handlers of other queues may still send jobs to this one after that.
   *
   * @internal
   */
  endWork(timeoutMs: number): Promise<void> {
    this.#ending ??= this.#endWork(timeoutMs);
    return this.#ending;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #endWork(timeoutMs: number): Promise<void> {
    this.#state = 'closing';
    this.#schedules.close();
    const workers = Array.from(this.#workers, (worker) => worker.close({ timeoutMs }));
    await Promise.all([this.#replies.close(), this.#receiver.end(), ...workers]);
  }

  async #close(timeoutMs: number): Promise<void> {
    await this.endWork(timeoutMs);
    this.#state = 'closed';
    await this.#producer.close();
    await this.#receiver.close();
    for (const act of this.#onClosed) await act();
  }

  async #setPaused(isPaused: boolean): Promise<void> {
    this.#requireOpen();
    await this.ready();
    await this.#admin.alterTopicConfig(this.name, { set: { 'queue.paused': isPaused } });
  }

  /**
   * Whether the topic exists, and is that of a queue. If it was deleted, it has to be created again as one.
   */
  get #isReady(): boolean {
    const topic = this.#session.metadata.known(this.name);
    return topic !== undefined && (this.#isChecked || isQueue(topic.config));
  }

  #requireOpen(): void {
    if (this.#state !== 'open') throw this.#closedError();
    this.#session.requireOpen();
  }

  #closedError(): TidemarkError {
    return new TidemarkError('CLOSED', `The queue '${this.name}' is closed. Open it again.`);
  }

  /** Retries if a broker fails before it responds. The requests are idempotent. */
  async #open(): Promise<void> {
    for (let tries = 1; ; tries++) {
      try {
        return await this.#findOrCreate();
      } catch (error) {
        if ((error as TidemarkError).code !== 'BROKER_FAILED' || tries === MAX_OPEN_TRIES) throw error;
      }
    }
  }

  async #findOrCreate(): Promise<void> {
    const { metadata } = this.#session;
    if (this.#state === 'closed') throw this.#closedError();
    // This asks the cluster again, because an ordinary topic may have become that of a queue.
    let topic = await metadata.find(this.name);
    if (topic === undefined) {
      await this.#admin.createTopic(this.name, { config: TOPIC_CONFIG }).catch((error: TidemarkError) => {
        if (error.code !== 'TOPIC_ALREADY_EXISTS') throw error;
      });
      topic = await this.#session.topic(this.name);
    }
    if (isQueue(topic.config)) return;
    if (await this.#isOrdinary()) throw noQueue(this.name);
    this.#isChecked = true;
  }

  /**
   * Whether the topic is an ordinary one. It may have become a queue since the last check. A client without
   * permission to see the topic's config finds out from its leaders.
   */
  async #isOrdinary(): Promise<boolean> {
    try {
      const config = await this.#admin.describeTopicConfig(this.name);
      return config['cleanup.policy'].value !== 'queue';
    } catch (error) {
      if (error instanceof TidemarkError && error.code === 'TOPIC_AUTHORIZATION_FAILED') return false;
      throw error;
    }
  }

  #send(
    value: V,
    options: SendOptions | undefined,
    extra?: Readonly<Record<string, string>>,
    writer: JobWriter = this.#producer,
  ): Promise<string> {
    if (this.#state === 'closed') throw this.#closedError();
    const record = this.#encode(value, options, extra);
    const dedupeId = writer === this.#producer ? options?.dedupeId : undefined;
    const idOfSent = dedupeId === undefined ? idOf : (place: RecordPlace) => this.#idOf(place, dedupeId);
    const store = (): Promise<string> =>
      writer.sendEncoded(this.name, this.#placed(record, options)).then(idOfSent, rethrowForJob);
    return this.#isReady ? store() : this.ready().then(store);
  }

  #idOf(place: RecordPlace, dedupeId: string | undefined): string | Promise<string> {
    return dedupeId === undefined ? idOf(place) : this.#listing.firstOf(place, dedupeId).then(idOf);
  }

  #encode(value: V, options?: SendOptions, extra?: Readonly<Record<string, string>>): RecordInput {
    return encodeJob(this.name, this.#settings.value, value, options, extra);
  }

  #placed(record: RecordInput, options: SendOptions | undefined): RecordInput {
    return placeJob(record, options, this.#session.metadata.known(this.name)?.partitions.length ?? 0);
  }
}
