// Reads job events from BullMQ's event stream. BullMQ has no events for retries and cancellations, so we add our own.

import type * as Bull from 'bullmq';
import { LONG_POLL_MS, OverdueTimer } from '../../../engine/client/host-watch.ts';
import { reportUnhandled, runGuarded } from '../../../engine/common/errors.ts';
import { RetryWarning } from '../../../engine/common/retry.ts';
import { epochMs, nowMs, systemClock } from '../../../engine/platform/clock.ts';
import { newShortId } from '../../../engine/platform/random.ts';
import type { EventListener, Subscription } from '../../client/backend.ts';
import type { EventType } from '../../core/job.ts';
import { expiredError } from '../../core/outcomes.ts';
import { errorsOf, fromBullId } from './jobs.ts';
import type { Store } from './store.ts';

export const RETRYING = 'tidemark:retrying';
/**
 * An event that gives the reason for a job's upcoming removal. Only Redis needs it, because there BullMQ publishes the
 * 'removed' event itself, without a reason.
 */
const REMOVING = 'tidemark:removing';
/**
 * An event that a reader publishes to itself. When the marker arrives, the reader has caught up with earlier events.
 */
const MARKER = 'tidemark:marker';
const UNLOCK_LUA = "if redis.call('EXISTS', KEYS[1]) == 0 then redis.call('DEL', KEYS[1] .. ':lock') end";
const CANCELLED_REASON = /^Cancelled by Tidemark(?: after (\d+) ms)?$/;
/**
 * The interval at which the listener is told that it may have missed events. BullMQ trims its event stream without
 * notifying slow readers, so a real gap cannot be detected.
 */
const GAP_INTERVAL_MS = 5_000;
/**
 * The interval at which a PostgreSQL reader rewinds to its position of two intervals ago. Events get their ids before
 * they are committed, so an event can become visible after the reader has passed its id.
 */
const REWIND_INTERVAL_MS = 500;
/**
 * BullMQ reads this many events at a time from PostgreSQL. A shorter page means that the reader has reached the end.
 */
const EVENTS_PER_PAGE = 100;
/** How long a close waits for the last events. It is short, because an outage delays every close by this time. */
const LAST_EVENTS_TIMEOUT_MS = 2_000;

/** Cancels an active job by failing and deleting it in one step. The token '0' overrides any worker's lock. */
export async function cancelActive(
  store: Store,
  job: Bull.Job,
  token = '0',
  expiresInMs?: number,
): Promise<void> {
  Object.assign(job.opts, { attempts: 0, removeOnFail: true });
  const reason = `Cancelled by Tidemark${expiresInMs ? ` after ${expiresInMs} ms` : ''}`;
  await job.moveToFailed(new Error(reason), token);
  // In Redis, an overridden lock remains. Delete it, or the old handler could use it to fail a new job with this id.
  const key = store.queueOf(job.queueName).toKey(job.id as string);
  if (token === '0' && !store.isPostgres) await store.runLua('tidemarkUnlock', UNLOCK_LUA, [key]);
  await job.removeDeduplicationKey();
}

/**
 * Why a job is removed. 'replaced' means that a finished job makes way for a new job with the same id, and emits no
 * event. Each other reason emits the event of the same name.
 */
type RemovalReason = 'removed' | 'cancelled' | 'moved' | 'replaced';

/** Removes a job that is not running, and publishes the reason. Resolves to false if the job is locked. */
export async function removeInactive(
  store: Store,
  job: Bull.Job,
  reason: RemovalReason,
  prev = 'unknown',
): Promise<boolean> {
  const [queue, jobId] = [store.queueOf(job.queueName), job.id as string];
  if (job.repeatJobKey !== undefined) await store.detachFromScheduler(jobId);
  if (!store.isPostgres && reason !== 'removed') await store.publish(REMOVING, { jobId, reason }, queue);
  if (!(await queue.remove(jobId, { removeChildren: false }))) return false;
  // On PostgreSQL, a reader may get two events in either order, so one event carries both the removal and its reason.
  if (store.isPostgres && reason !== 'replaced')
    await store.publish('removed', { jobId, prev, reason }, queue);
  return true;
}

/**
 * Parses the failure reason that cancelActive() writes, and returns undefined for any other reason. `error` is set only
 * if the job was cancelled because it expired.
 */
export function cancellationOf(failedReason: string): { readonly error: unknown } | undefined {
  const [isCancelled, expiresInMs] = CANCELLED_REASON.exec(failedReason) ?? [];
  const error = expiresInMs && { ...expiredError(Number(expiresInMs)), attempt: 1, time: epochMs() };
  return isCancelled ? { error } : undefined;
}

export class BullMQSubscription implements Subscription {
  readonly #store: Store;
  readonly #listener: EventListener;
  /** Runs an operation before all later changes of the queue. */
  readonly #enqueue: (operation: () => Promise<void>) => Promise<void>;
  readonly #outage: RetryWarning;
  readonly #overdue: OverdueTimer;
  readonly #markers = new Map<string, () => void>();
  /** The reasons from REMOVING events, by job id. Each is kept until the job is removed or finishes. */
  readonly #announced = new Map<string, string>();
  #types: readonly EventType[] = [];
  #started: Promise<void> | undefined;
  #reader: Bull.IQueueBackend | undefined;
  #stopTimer: (() => void) | undefined;
  #isClosed = false;

  constructor(
    store: Store,
    listener: EventListener,
    enqueue: (operation: () => Promise<void>) => Promise<void>,
  ) {
    this.#store = store;
    this.#listener = listener;
    this.#enqueue = enqueue;
    const subject = `Receiving the events of the queue '${store.queue.name}'`;
    this.#outage = new RetryWarning(systemClock, subject, store.warnThrottled);
    this.#overdue = new OverdueTimer({ clock: systemClock }, () => this.#outage.failed(store.timeoutError()));
  }

  async setTypes(types: readonly EventType[]): Promise<void> {
    this.#types = types;
    if (types.length === 0 || this.#isClosed) return;
    this.#stopTimer ??= systemClock.every(GAP_INTERVAL_MS, () => this.#onInterval());
    this.#started ??= this.#enqueue(async () => {
      const from = await this.#watch(this.#store.publish(MARKER, { marker: '' }), 0);
      if (this.#reader === undefined && this.#stopTimer !== undefined) runGuarded(() => this.#read(from));
    }).catch((error) => {
      this.#started = undefined;
      throw error;
    });
    await this.#started;
  }

  async catchUp(): Promise<void> {
    if (this.#reader === undefined) return;
    const marker = newShortId();
    const arrived = new Promise<void>((resolve) => this.#markers.set(marker, resolve));
    await this.#store.call(() => this.#store.publish(MARKER, { marker }));
    await arrived;
  }

  /**
   * Delivers the events that have already happened, and then stops. So listeners still get the events of jobs that
   * finished while the queue was closing.
   */
  async close(): Promise<void> {
    this.#isClosed = true;
    if (this.#types.length > 0) await this.#store.waitToClose(this.catchUp(), LAST_EVENTS_TIMEOUT_MS);
    await this.#stop();
  }

  /** Stops reading until `setTypes` is called again. */
  async #stop(): Promise<void> {
    const reader = this.#reader;
    this.#stopTimer?.();
    this.#overdue.stop();
    this.#outage.reset();
    this.#reader = this.#started = this.#stopTimer = undefined;
    for (const onArrived of this.#markers.values()) onArrived();
    this.#markers.clear();
    // `disconnect` interrupts a blocking read. `close(true)` settles even if the server is down.
    if (reader) await this.#store.waitToClose(Promise.race([reader.disconnect(), reader.close(true)]));
  }

  #onInterval(): void {
    if (this.#types.length === 0) this.#stop().catch(reportUnhandled);
    // Start reading if an earlier attempt to start failed, as when the server was down.
    else this.setTypes(this.#types).catch(this.#store.warn);
    for (const marker of this.#markers.keys())
      this.#store.publish(MARKER, { marker }).catch(this.#store.warn);
    this.#listener.onGap();
  }

  /**
   * Awaits one attempt of a request that the caller retries forever. Warns if attempts keep failing or get no response.
   */
  async #watch<T>(request: Promise<T>, waitMs: number): Promise<T> {
    const timer = this.#stopTimer;
    const isCurrent = (): boolean => timer !== undefined && timer === this.#stopTimer;
    if (isCurrent()) this.#overdue.start(waitMs);
    try {
      const response = await request;
      this.#outage.reset();
      // Null does not prove that Redis is reachable, because BullMQ also returns null when a read gets no response.
      if (response !== null || this.#store.isPostgres) this.#store.onReached();
      return response;
    } catch (error) {
      if (isCurrent()) this.#store.warn(error);
      throw error;
    } finally {
      if (isCurrent()) this.#overdue.stop();
    }
  }

  async #read(from: string): Promise<void> {
    const { isPostgres, bull } = this.#store;
    const reader = this.#store.newReader();
    this.#reader = reader;
    const seen = new Set<string>();
    const positions = [from, from];
    const waitMs = isPostgres ? REWIND_INTERVAL_MS : LONG_POLL_MS;
    let hasNewMarker = false;
    for (let cursor = from, rewindMs = 0; this.#reader === reader; ) {
      const read = this.#watch(reader.readEvents(cursor, waitMs), waitMs);
      const page = await read.catch(() => (this.#reader === reader ? this.#store.pause() : undefined));
      const events = page?.[0][1] ?? [];
      for (const [id, list] of events) {
        const fields = bull.array2obj(list);
        const isNew = !seen.has(id);
        cursor = id;
        if (isPostgres) seen.add(id);
        const onArrived = this.#markers.get(fields.marker);
        if (onArrived !== undefined && isPostgres && isNew) {
          // An earlier event may have been committed late and skipped. So `catchUp` resolves only when its marker is
          // read for the second time, after a rewind.
          hasNewMarker = true;
        } else if (onArrived !== undefined) {
          onArrived();
          this.#markers.delete(fields.marker);
        } else if (isNew) await this.#onEvent(fields).catch(this.#store.warn);
      }
      if (!isPostgres || (page && Number(cursor) < Number(positions[1]))) continue;
      if (nowMs() >= rewindMs) {
        positions.push(cursor);
        cursor = positions.shift() as string;
        hasNewMarker = false;
        rewindMs = nowMs() + REWIND_INTERVAL_MS;
        for (const id of seen) if (Number(id) <= Number(cursor)) seen.delete(id);
      } else if (hasNewMarker && events.length < EVENTS_PER_PAGE) {
        // Rewind early, to read the new markers again. The reader is at the newest event, so one rewind covers them
        // all. Do not advance `positions`, or frequent markers would shrink the window for late commits to
        // milliseconds.
        cursor = positions[0];
        hasNewMarker = false;
      }
    }
  }

  async #onEvent(fields: Record<string, string>): Promise<void> {
    const { event, jobId, failedReason = '', returnvalue, data, error } = fields;
    const emit = (type: EventType, content?: unknown): void => {
      if (this.#types.includes(type)) this.#listener.onEvent(type, fromBullId(jobId), content);
    };
    const reason = (fields.reason ?? this.#announced.get(jobId) ?? 'removed') as RemovalReason;
    if (['completed', 'failed', 'removed'].includes(event)) this.#announced.delete(jobId);
    const cancellation = cancellationOf(failedReason);
    if (event === REMOVING) this.#announced.set(jobId, reason);
    else if (event === RETRYING) emit('retrying', JSON.parse(error));
    else if (event === 'completed') emit(event, JSON.parse(returnvalue || 'null') ?? undefined);
    else if (event === 'progress') emit(event, JSON.parse(data || 'null'));
    else if (event === 'stalled') emit(event);
    else if (event === 'removed' && reason !== 'replaced') emit(reason);
    else if (cancellation) emit('cancelled', cancellation.error);
    else if (event === 'failed' && this.#types.includes(event)) {
      const job = await this.#store.call(() => this.#store.queue.getJob(jobId)).catch(() => undefined);
      const unknown = { name: 'Error', message: failedReason, attempt: 1, time: epochMs() };
      emit(event, (job && errorsOf(job).at(-1)) ?? unknown);
    }
  }
}
