import { Backlog } from '../../../engine/client/backlog.ts';
import { requireTopicName } from '../../../engine/client/common-errors.ts';
import { inTime } from '../../../engine/client/host-watch.ts';
import type { Session } from '../../../engine/client/session.ts';
import { isQueue, QUEUE_FORMAT, type TopicConfigInput } from '../../../engine/common/config.ts';
import { argumentError, TidemarkError } from '../../../engine/common/errors.ts';
import { DEFAULT_ADMIN_TIMEOUT_MS, MAX_QUEUE_REQUEST_BYTES } from '../../../engine/common/limits.ts';
import { sinceEpochMs } from '../../../engine/common/wall-time.ts';
import { checkNewTopicName } from '../../../engine/core/metadata/topic-name.ts';
import { newShortId } from '../../../engine/platform/random.ts';
import type { JobWriter } from '../../../transactions/client/transaction.ts';
import type {
  BackendOptions,
  Consumer,
  ConsumerOptions,
  EncodedJob,
  EventListener,
  QueueBackend,
  StoredJob,
  Subscription,
} from '../../client/backend.ts';
import { restoredJob } from '../../client/backend.ts';
import { NO_ENTRIES, type StepEntries } from '../../client/step-entries.ts';
import type { JobError, JobReference, QueueStats } from '../../client/types.ts';
import type { JobAction, JobChanges } from '../../core/actions.ts';
import { type Body, Decoder, Encoder, encodeBody, readBody, writeNewJob } from '../../core/codec.ts';
import { isFinished, Part } from '../../core/job.ts';
import { parseJobOptions } from '../../core/job-options.ts';
import type { JobFilter, PastAttempts, SequenceRange } from '../../core/job-queue.ts';
import type { NewSchedule, Schedule } from '../../core/schedules.ts';
import type { QueueSettings, SettingsInput } from '../../core/settings.ts';
import {
  alterQueue,
  type Commands,
  decodeJson,
  encodeJson,
  type JobSummary,
  OPTIONS_HEADER,
  type Queries,
  readQueue,
  sendJobs,
  TRACE_HEADER,
  type WorkerInfo,
} from '../../protocol/requests.ts';
import { ADDRESS_PREFIX, TidemarkConsumer } from './consumer.ts';
import { Leader } from './leader.ts';
import { parseContent, TidemarkSubscription } from './subscription.ts';

/** The log is freed by whole segments, so they are small. What is removed leaves it within an hour. */
const TOPIC_CONFIG = {
  'cleanup.policy': 'queue',
  'segment.bytes': 16 << 20,
  'max.compaction.lag.ms': 3_600_000,
} as const;
/** How often to try to find or create the topic, if brokers fail meanwhile. */
const MAX_OPEN_TRIES = 3;

export interface TopicAdmin {
  createTopic(name: string, options: { partitions: number; config: TopicConfigInput }): Promise<unknown>;
}

/** A change that waits for its turn. */
interface Task {
  readonly deadlineMs: number;
  run(): Promise<unknown>;
  resolve(result: unknown): void;
  reject(error: unknown): void;
}

/**
 * Keeps a queue in a topic of Tidemark's brokers. One change is in flight at a time, which keeps their order on
 * any transport. Jobs that are sent meanwhile share the next request.
 */
export class TidemarkBackend implements QueueBackend {
  readonly #session: Session;
  readonly #admin: TopicAdmin;
  readonly #topic: string;
  readonly #options: BackendOptions;
  readonly #leader: Leader;
  readonly #client: string;
  #sequence = 0;
  readonly #tasks = new Backlog<Task>();
  #working: Promise<void> | undefined;
  #lastChange: Promise<unknown> | undefined;
  /** The last task, if it sends jobs and has not started. */
  #batch: { readonly jobs: Encoder; readonly stored: Promise<void> } | undefined;
  /** The id of the topic that was last checked and configured. */
  #openedId: string | undefined;
  #opening: Promise<void> | undefined;
  readonly #reads = new Set<Promise<unknown>>();
  readonly #consumers = new Set<TidemarkConsumer>();
  readonly #subscriptions = new Set<TidemarkSubscription>();

  constructor(session: Session, admin: TopicAdmin, topic: string, options: BackendOptions) {
    requireTopicName(topic, 'queue');
    checkNewTopicName(topic, 'queue');
    if (!session.serves(sendJobs))
      throw new TidemarkError(
        'UNSUPPORTED',
        `Cannot open the queue '${topic}': queues need Tidemark brokers of this version, and this server is not one. Use a producer and a consumer group instead.`,
      );
    this.#session = session;
    this.#admin = admin;
    this.#topic = topic;
    this.#options = options;
    this.#leader = new Leader(session, topic);
    this.#client = newShortId(this.#session.platform);
  }

  async ready(): Promise<void> {
    const opening = this.#ready();
    if (opening !== undefined) await inTime(this.#session, opening, this.#session.deliveryTimeoutMs);
  }

  send(jobs: readonly EncodedJob[]): Promise<void> {
    const stored: Promise<void>[] = [];
    for (const job of jobs) {
      const body = encodeBody(job.body);
      if (this.#batch === undefined || this.#batch.jobs.at + body.length > MAX_QUEUE_REQUEST_BYTES)
        this.#startBatch();
      const batch = this.#batch as { jobs: Encoder; stored: Promise<void> };
      writeNewJob(batch.jobs, job, body);
      if (stored.at(-1) !== batch.stored) stored.push(batch.stored);
    }
    return stored.length === 1 ? stored[0] : Promise.all(stored).then(() => undefined);
  }

  /** Writes the job as a record, which the leader turns into a job once the transaction is committed. */
  async sendIn(writer: JobWriter, { id, key, options, delayMs, replaces, body }: EncodedJob): Promise<void> {
    if (writer.session !== this.#session)
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `The queue '${this.#topic}' and the producer of the transaction have different clients. Open both with the same cluster or client.`,
      );
    const { text: _, backoffBaseMs: baseMs, backoffMaxMs: maxMs, ...others } = options;
    const all = {
      ...others,
      id,
      delayMs,
      backoff: { baseMs, maxMs },
      ifExists: replaces ? 'replace' : 'ignore',
    };
    const headers = {
      [OPTIONS_HEADER]: JSON.stringify(all),
      ...(body.trace && { [TRACE_HEADER]: body.trace }),
    };
    const opening = this.#ready();
    if (opening !== undefined) await opening;
    await writer.sendEncoded(this.#topic, { key, value: body.value, headers, partition: 0 });
  }

  async flush(): Promise<void> {
    await this.#lastChange?.catch(() => undefined);
  }

  async address(): Promise<string> {
    await this.ready();
    return ADDRESS_PREFIX + this.#openedId;
  }

  async get(id: string, withEntries = false): Promise<StoredJob | undefined> {
    const [{ jobs }, data] = await this.#query('get', { id });
    return (await this.#decode(jobs, data, withEntries))[0];
  }

  async #decode(jobs: readonly JobSummary[], data: Decoder, withEntries: boolean): Promise<StoredJob[]> {
    const read = (job: JobSummary) => (withEntries && job.hasEntries ? this.#entries(job.id) : NO_ENTRIES);
    const entries = await Promise.all(jobs.map(read));
    return jobs.map((job, index) => decodeJob(job, data, entries[index]));
  }

  readonly #entries = async (id: string, lease?: Queries['entries'][0]['lease']): Promise<StepEntries> => {
    const entries = new Map<string, string | undefined>();
    for (let after: string | undefined = ''; after !== undefined; ) {
      const [page, data]: [Queries['entries'][1], Decoder] = await this.#query('entries', {
        id,
        after,
        lease,
      });
      if (page.loss === 'cancelled') throw new TidemarkError('JOB_CANCELLED', 'The job was cancelled.');
      if (page.loss) throw new TidemarkError('JOB_STALLED', "The job is no longer this worker's.");
      for (const name of page.names) entries.set(name, data.text());
      after = page.last;
    }
    return entries;
  };

  async list(
    filter: JobFilter,
    cursor: string | undefined,
    limit: number,
    isReversed = false,
  ): Promise<StoredJob[]> {
    const listed: StoredJob[] = [];
    let after: number | undefined = Number(cursor ?? (isReversed ? Number.MAX_SAFE_INTEGER : 0));
    if (!Number.isSafeInteger(after)) throw argumentError('The cursor is not that of a job', cursor);
    while (after !== undefined && listed.length < limit) {
      const page: [Queries['list'][1], Decoder] = await this.#query('list', {
        filter,
        after,
        limit: limit - listed.length,
        isReversed,
      });
      listed.push(...(await this.#decode(page[0].jobs, page[1], true)));
      after = page[0].last;
    }
    return listed;
  }

  async stats(timeoutMs?: number): Promise<QueueStats> {
    const [counts] = await this.#query('stats', {}, () => this.#ready(timeoutMs === undefined), timeoutMs);
    const processes = this.#session.metadata.processes?.();
    return processes === undefined ? counts : { ...counts, processes };
  }

  change(action: JobAction, id: string, changes?: JobChanges): Promise<boolean> {
    return this.#command('change', { action, id, changes });
  }

  async changeAll(action: JobAction, filter: JobFilter): Promise<number> {
    let changed = 0;
    let range: SequenceRange | undefined;
    do {
      const { count, next } = await this.#command('changeAll', { action, filter, range });
      changed += count;
      range = next;
    } while (range !== undefined);
    return changed;
  }

  signal(id: string, name: string, content: string): Promise<boolean> {
    return this.#command('signal', { id, name, content });
  }

  async restore(jobs: readonly StoredJob[]): Promise<string[]> {
    const refused: string[] = [];
    for (let next = 0; next < jobs.length; ) {
      const first = next;
      const now = sinceEpochMs(this.#session.clock.wallClock());
      const encoder = new Encoder();
      const attempts: PastAttempts[] = [];
      for (let bytes = 0; next < jobs.length && encoder.at + bytes < MAX_QUEUE_REQUEST_BYTES / 2; next++) {
        const { failures, isFailed, errors, entries, ...job } = restoredJob(jobs[next], now);
        writeNewJob(encoder, job, encodeBody(job.body));
        attempts.push({ failures, isFailed, errors, entries });
        bytes += Buffer.byteLength(JSON.stringify(attempts.at(-1)));
      }
      const skipped = await this.#command('restore', { jobs: encoder.written.toString('base64'), attempts });
      refused.push(...skipped.map((index) => jobs[first + index].id));
    }
    return refused;
  }

  async discard(jobs: readonly StoredJob[]): Promise<string[]> {
    const kept = await this.#command('discard', {
      jobs: jobs.map(({ id, cursor, entries }) => [id, Number(cursor), entries.size]),
    });
    return kept.map((index) => jobs[index].id);
  }

  async workers(): Promise<WorkerInfo[]> {
    return (await this.#query('workers', {}))[0];
  }

  async settings(): Promise<QueueSettings> {
    return (await this.#query('settings', {}))[0];
  }

  async configure(settings: SettingsInput): Promise<void> {
    await this.#command('configure', { settings });
  }

  async setPaused(isPaused: boolean): Promise<void> {
    await this.#command('pause', { isPaused });
  }

  async schedule(schedule: NewSchedule): Promise<void> {
    await this.#command('schedule', { schedule });
  }

  unschedule(name: string): Promise<boolean> {
    return this.#command('unschedule', { name });
  }

  async schedules(): Promise<Schedule[]> {
    const all: Schedule[] = [];
    for (;;) {
      const [page] = await this.#query('schedules', { after: all.at(-1)?.name ?? '' });
      if (page.length === 0) return all;
      all.push(...page);
    }
  }

  consume(options: ConsumerOptions): Consumer {
    this.#session.requireOpen();
    const ready = async (isFirst: boolean): Promise<void> => {
      // Listeners that are added right after the worker is started must not miss its first jobs.
      await null;
      if (isFirst) await this.#enqueue(async () => undefined);
      await this.#ready(isFirst);
    };
    const consumer = new TidemarkConsumer(this.#leader, options, {
      ready,
      readEntries: this.#entries,
      onStopped: () => this.#consumers.delete(consumer),
    });
    this.#consumers.add(consumer);
    return consumer;
  }

  subscribe(listener: EventListener): Subscription {
    const subscription = new TidemarkSubscription(this.#leader, listener, {
      ready: (mayCreate) => this.#ready(mayCreate),
      waitFor: (promise) => {
        const settled = promise.catch(() => undefined);
        this.#enqueue((deadlineMs) =>
          inTime(this.#session, settled, deadlineMs - this.#leader.nowMs()),
        ).catch(() => undefined);
      },
      onWarning: this.#options.onWarning,
    });
    this.#subscriptions.add(subscription);
    return subscription;
  }

  async close(): Promise<void> {
    await Promise.all([this.#working, ...Array.from(this.#consumers, (consumer) => consumer.close(true))]);
    await Promise.all(Array.from(this.#subscriptions, (subscription) => subscription.close()));
    await Promise.allSettled(this.#reads);
    this.#leader.close();
  }

  abandon(error: TidemarkError): void {
    this.#leader.abandon(error);
    for (const consumer of this.#consumers) consumer.stop();
  }

  // Requests

  #startBatch(): void {
    const jobs = new Encoder();
    const stored = this.#enqueue(async (deadlineMs) => {
      if (this.#batch?.jobs === jobs) this.#batch = undefined;
      const request = {
        topic: this.#topic,
        client: this.#client,
        sequence: ++this.#sequence,
        jobs: jobs.written,
      };
      await this.#leader.request(sendJobs, request, deadlineMs, this.#ready);
    });
    this.#batch = { jobs, stored };
  }

  #command<Type extends keyof Commands>(type: Type, fields: Commands[Type][0]): Promise<Commands[Type][1]> {
    const command = encodeJson({ type, ...fields });
    return this.#enqueue(async (deadlineMs) => {
      const request = { topic: this.#topic, client: this.#client, sequence: ++this.#sequence, command };
      return decodeJson((await this.#leader.request(alterQueue, request, deadlineMs, this.#ready)).result);
    });
  }

  async #query<Type extends keyof Queries>(
    type: Type,
    fields: Queries[Type][0],
    prepare: (() => Promise<void> | undefined) | undefined = this.#ready,
    timeoutMs = Math.min(DEFAULT_ADMIN_TIMEOUT_MS, this.#session.deliveryTimeoutMs),
  ): Promise<[Queries[Type][1], Decoder]> {
    const request = { topic: this.#topic, query: encodeJson({ type, ...fields }) };
    const read = this.#leader.request(readQueue, request, this.#leader.nowMs() + timeoutMs, prepare);
    this.#reads.add(read);
    const { result, data } = await read.finally(() => this.#reads.delete(read));
    return [decodeJson(result), new Decoder(data)];
  }

  #enqueue<T>(run: (deadlineMs: number) => Promise<T>): Promise<T> {
    const deadlineMs = this.#leader.nowMs() + this.#session.deliveryTimeoutMs;
    this.#batch = undefined;
    this.#working ??= this.#work();
    const change = new Promise<T>((resolve, reject) =>
      this.#tasks.push({
        deadlineMs,
        run: () => run(deadlineMs),
        resolve: resolve as Task['resolve'],
        reject,
      }),
    );
    this.#lastChange = change;
    return change;
  }

  async #work(): Promise<void> {
    let outage: unknown;
    // Each turn first lets the callers go on, so that the jobs which they send next share a request.
    for (await null; this.#tasks.length > 0; await null) {
      const { deadlineMs, run, resolve, reject } = this.#tasks.shift();
      try {
        // Each overdue task would otherwise wait for a timeout of its own.
        if (outage !== undefined && this.#leader.nowMs() >= deadlineMs && this.#tasks.length > 0)
          throw outage;
        resolve(await run());
        outage = undefined;
      } catch (error) {
        outage = this.#leader.mayPass(error) ? error : undefined;
        reject(error);
      }
    }
    this.#working = undefined;
  }

  // Opening

  /** Returns undefined if the topic exists, and was checked and configured. It may have been created again. */
  readonly #ready = (mayCreate = true): Promise<void> | undefined => {
    const topic = this.#session.metadata.known(this.#topic);
    if (topic !== undefined && topic.topicId === this.#openedId) return undefined;
    if (topic === undefined && !mayCreate)
      return this.#session.metadata.find(this.#topic).then((found) => found && this.#ready());
    if (this.#opening === undefined) return this.#openOnce();
    // The attempt under way is older than this call, so the cause of its refusal may be gone.
    return this.#opening.catch((error) =>
      this.#leader.mayPass(error) ? Promise.reject(error) : this.#openOnce(),
    );
  };

  #openOnce(): Promise<void> {
    this.#opening ??= this.#open().finally(() => {
      this.#opening = undefined;
    });
    return this.#opening;
  }

  async #open(): Promise<void> {
    const { topicId, config, partitions } = await this.#findOrCreate();
    const topic = this.#topic;
    // The leader says what is wrong with the topic. Clients over TCP do not know its configuration.
    if (!isQueue(config) || config['queue.format'] !== QUEUE_FORMAT || partitions.length > 1)
      await this.#query('stats', {}, () => undefined).catch((error) => {
        if (error.code !== 'TOPIC_AUTHORIZATION_FAILED') throw error;
      });
    const { settings, onSettingsChanged } = this.#options;
    if (settings !== undefined) {
      // This request does not take its turn with the others, so it has its own sequence.
      const request = {
        topic,
        client: newShortId(this.#session.platform),
        command: encodeJson({ type: 'configure', settings }),
      };
      const { result } = await this.#leader.request(
        alterQueue,
        request,
        this.#leader.nowMs() + DEFAULT_ADMIN_TIMEOUT_MS,
      );
      const changes = decodeJson<Commands['configure'][1]>(result);
      if (changes.length > 0) onSettingsChanged(changes);
    }
    this.#openedId = topicId;
  }

  async #findOrCreate() {
    for (let tries = 1; ; tries++) {
      try {
        this.#session.requireOpen();
        const found = await this.#session.metadata.find(this.#topic);
        if (found !== undefined) return found;
        await this.#admin.createTopic(this.#topic, { partitions: 1, config: TOPIC_CONFIG }).catch((error) => {
          if (error.code !== 'TOPIC_ALREADY_EXISTS') throw error;
        });
        return await this.#session.topic(this.#topic);
      } catch (error) {
        if ((error as TidemarkError).code !== 'BROKER_FAILED' || tries === MAX_OPEN_TRIES) throw error;
      }
    }
  }
}

/** Reads a job's body and parts from `data`. */
function decodeJob(summary: JobSummary, data: Decoder, entries: StepEntries): StoredJob {
  const { id, key, state, sequence, time, startedAt, failures, stalls } = summary;
  const options = parseJobOptions(summary.options);
  const { name, priority, attempts: maxAttempts } = options;
  const body = decodeBody(data.data());
  const parts = new Map(summary.parts.map((part) => [part, data.data()]));
  const numberOf = (part: string): number => Number(part.slice(Part.ERROR.length));
  const errors = summary.parts
    .filter((part) => part.startsWith(Part.ERROR))
    .sort((one, other) => numberOf(one) - numberOf(other))
    .map((part) => (parseContent(parts.get(part) ?? null) as JobError) ?? damaged('error', failures, time));
  const parent = parseContent(parts.get(Part.PARENT) ?? null) as JobReference | undefined;
  if (parts.get(Part.RESULT) === null) errors.push(damaged('result', failures + 1, time));
  return {
    id,
    name,
    key,
    state,
    value: body?.value,
    priority,
    attempts: failures + Number(state === 'running' || state === 'completed'),
    maxAttempts,
    stalls,
    progress: parseContent(parts.get(Part.PROGRESS) ?? null),
    result: parseContent(parts.get(Part.RESULT) ?? null),
    errors,
    entries,
    ...(parent && { parent: { queue: parent.queue, id: parent.id } }),
    times: {
      sent: body?.sentAt ?? time,
      ...(state === 'delayed' && { due: time }),
      ...(startedAt !== undefined && { started: startedAt }),
      ...(isFinished(state) && { finished: time }),
    },
    cursor: String(sequence),
    options,
    trace: body?.trace,
    nonce: body?.nonce,
    tiedTo: summary.hasSuccessor ? 'replacement' : undefined,
  };
}

/** Returns undefined if the body is damaged or was lost. */
function decodeBody(bytes: Buffer | null): Body | undefined {
  try {
    const body = bytes === null ? undefined : readBody(new Decoder(bytes));
    return body?.sentAt === 0 ? undefined : body;
  } catch {
    return undefined;
  }
}

function damaged(what: string, attempt: number, time: number): JobError {
  const message = `The stored ${what} is damaged: it does not match its checksum.`;
  return { name: 'TidemarkError', code: 'CORRUPT_MESSAGE', message, attempt, time };
}
