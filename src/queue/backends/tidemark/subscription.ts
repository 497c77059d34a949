import { LONG_POLL_MS } from '../../../engine/client/host-watch.ts';
import { reportUnhandled, TidemarkError } from '../../../engine/common/errors.ts';
import { newShortId } from '../../../engine/platform/random.ts';
import { pause } from '../../../engine/platform/timers.ts';
import { unscopedTopicId } from '../../../groups/core/offset-metadata.ts';
import type { EventListener, Subscription } from '../../client/backend.ts';
import { Decoder } from '../../core/codec.ts';
import { EVENT_TYPES, type EventType } from '../../core/job.ts';
import { watchJobs } from '../../protocol/requests.ts';
import { Failures, type QueueLeader } from './leader.ts';

/**
 * The interval at which the request that interrupts a poll is repeated. Over TCP, that request can arrive before the
 * poll, and then has no effect.
 */
const INTERRUPT_INTERVAL_MS = 50;
const UNKNOWN_OFFSET = -1;

export interface SubscriptionCallbacks {
  /** Opens the queue. A missing queue is created only if `mayCreate` is true. */
  ready(mayCreate: boolean): Promise<void> | undefined;
  /** Makes the backend's later calls wait for this promise. */
  waitFor(promise: Promise<void>): void;
  onWarning(error: TidemarkError): void;
  warnThrottled(error: TidemarkError): void;
}

interface CatchUpCall {
  resolve(): void;
  reject(error: unknown): void;
}

/** Reads job events from a queue's log. It starts at the end of the log when `setTypes` first selects an event type. */
export class TidemarkSubscription implements Subscription {
  readonly #leader: QueueLeader;
  readonly #listener: EventListener;
  readonly #backend: SubscriptionCallbacks;
  readonly #failures: Failures;
  readonly #id: string;
  /** One bit for each of EVENT_TYPES. */
  #types = 0;
  #isClosed = false;
  #offset = UNKNOWN_OFFSET;
  #topicId: string | undefined;
  #loop: Promise<void> | undefined;
  /** Ends the poll in flight. */
  #interrupt: (() => void) | undefined;
  /** Resolves once the subscription receives all event types that were last passed to `setTypes`. */
  #inEffect: Promise<void> = Promise.resolve();
  /**
   * The pending calls of `catchUp`. While there are any, the loop reads to the end of the log instead of long polling.
   */
  #waiters: CatchUpCall[] = [];

  constructor(leader: QueueLeader, listener: EventListener, backend: SubscriptionCallbacks) {
    this.#leader = leader;
    this.#id = newShortId(leader.session.platform);
    this.#listener = listener;
    this.#backend = backend;
    this.#failures = new Failures(leader, 'Receiving the events', backend.warnThrottled);
  }

  setTypes(types: readonly EventType[]): Promise<void> {
    if (this.#isClosed) return Promise.resolve();
    const before = this.#types;
    this.#types = types.reduce((bits, type) => bits | (1 << EVENT_TYPES.indexOf(type)), 0);
    if (this.#types === 0) this.#interrupt?.();
    else if ((this.#types & ~before) !== 0) {
      this.#inEffect = this.catchUp();
      this.#backend.waitFor(this.#inEffect);
    }
    return this.#inEffect;
  }

  catchUp(): Promise<void> {
    // close() makes the last read. Further reads would keep it waiting for as long as calls keep coming.
    if (this.#isClosed) return Promise.resolve(this.#loop);
    const caughtUp = new Promise<void>((resolve, reject) => this.#waiters.push({ resolve, reject }));
    this.#interrupt?.();
    this.#loop ??= this.#follow().catch(reportUnhandled);
    return caughtUp;
  }

  /** Delivers the events that have already happened, if the leader is reachable, and then stops. */
  async close(): Promise<void> {
    const caughtUp = this.#types === 0 ? undefined : this.catchUp();
    this.#isClosed = true;
    await caughtUp?.catch(() => undefined);
    this.#types = 0;
    this.#interrupt?.();
    await this.#loop;
  }

  async #follow(): Promise<void> {
    const { session } = this.#leader;
    session.hold();
    // Lets the caller assign `#loop` before this function can clear it.
    await null;
    while (this.#waiters.length > 0 || (this.#types !== 0 && !this.#isClosed && this.#leader.isOpen)) {
      const waiters = this.#waiters.splice(0);
      this.#failures.overdue.start();
      try {
        // A deleted queue is recreated only for a pending `catchUp` call, and never by the background poll.
        await this.#backend.ready(this.#topicId === undefined || (waiters.length > 0 && !this.#isClosed));
        if (waiters.length > 0 || this.#offset === UNKNOWN_OFFSET) await this.#fetchAll();
        else await this.#fetch(this.#waiters.length > 0 || this.#types === 0 ? 0 : LONG_POLL_MS);
        this.#failures.reset();
        for (const { resolve } of waiters) resolve();
      } catch (error) {
        await this.#onError(error as TidemarkError, waiters);
      }
    }
    this.#failures.overdue.stop();
    this.#failures.reset();
    if (!this.#leader.isOpen) this.#listener.onGap();
    this.#offset = UNKNOWN_OFFSET;
    this.#topicId = undefined;
    this.#loop = undefined;
    session.release();
  }

  async #onError(error: TidemarkError, waiters: readonly CatchUpCall[]): Promise<void> {
    if (error.code === 'OFFSET_OUT_OF_RANGE') {
      const message = `This process has missed events of the queue '${this.#leader.topic}', because it was blocked or disconnected for too long, or the queue was restored from a backup.`;
      this.#backend.onWarning(new TidemarkError(error.code, message));
      this.#offset = UNKNOWN_OFFSET;
      this.#waiters.push(...waiters);
      return;
    }
    const isLasting = this.#isClosed || this.#failures.add(error);
    if (isLasting) {
      for (const { reject } of waiters) reject(error);
      this.#inEffect = Promise.resolve();
    } else this.#waiters.push(...waiters);
    // `onGap` makes pending result() calls read their jobs again, so that they notice the failure or the deleted queue.
    if (isLasting || this.#leader.partition === undefined) this.#listener.onGap();
    if (!this.#isClosed && this.#leader.isOpen) await this.#leader.backoff(this.#failures.count);
  }

  async #fetchAll(): Promise<void> {
    this.#checkTopic();
    const end = await this.#end();
    if (this.#offset === UNKNOWN_OFFSET) {
      this.#offset = end;
      this.#listener.onGap();
    }
    while (this.#offset < end) {
      const before = this.#offset;
      await this.#fetch(0);
      // Without progress, throw so that the loop retries with a new `end`. Either a new leader has not committed its
      // log yet, or the queue was recreated and `end` belongs to the old log.
      if (this.#offset === before)
        throw new TidemarkError('LEADER_NOT_AVAILABLE', "The queue's leader has not committed its log yet.");
    }
  }

  /** Fetches the end offset of the log. The request also makes this subscription's waiting poll return. */
  async #end(): Promise<number> {
    const request = { topic: this.#leader.topic, watcher: this.#id, offset: UNKNOWN_OFFSET };
    return (await this.#leader.attempt(watchJobs, request)).offset;
  }

  /**
   * Checks whether the queue's topic was replaced. If it was deleted and recreated, moves to offset 0 and returns true.
   * If it was restored from a backup, throws an error that makes `#onError` skip to the end of the log.
   */
  #checkTopic(): boolean {
    const topicId = this.#leader.session.topicId(this.#leader.topic) ?? this.#topicId;
    const before = this.#topicId;
    this.#topicId = topicId;
    if (before === undefined || topicId === undefined || topicId === before) return false;
    if (unscopedTopicId(topicId) === unscopedTopicId(before))
      throw new TidemarkError('OFFSET_OUT_OF_RANGE', 'The queue was restored from a backup.');
    this.#offset = 0;
    this.#listener.onGap();
    return true;
  }

  async #fetch(maxWaitMs: number): Promise<void> {
    const { topic } = this.#leader;
    this.#checkTopic();
    const request = { topic, watcher: this.#id, offset: this.#offset, types: this.#types, maxWaitMs };
    let isPolling = true;
    const interrupt = async (): Promise<void> => {
      this.#interrupt = undefined;
      while (isPolling) {
        await this.#end().catch(() => undefined);
        if (isPolling) await pause(this.#leader.session.clock, INTERRUPT_INTERVAL_MS);
      }
    };
    if (maxWaitMs > 0) this.#interrupt = interrupt;
    this.#failures.overdue.start(maxWaitMs);
    try {
      const { offset, events } = await this.#leader.attempt(watchJobs, request, maxWaitMs);
      this.#interrupt = undefined;
      // If the queue was recreated meanwhile, ignore the response: the requested offset belonged to the old log.
      if (this.#checkTopic()) return;
      this.#offset = offset;
      for (const decoder = new Decoder(events); decoder.hasMore; ) {
        const [type, id] = [EVENT_TYPES[decoder.number()], decoder.text() as string];
        this.#listener.onEvent(type, id, parseContent(decoder.data()));
      }
    } finally {
      this.#interrupt = undefined;
      isPolling = false;
    }
  }
}

/** Returns undefined if there is no content, or if another client has stored something that is not JSON. */
export function parseContent(content: Buffer | null): unknown {
  try {
    return content === null || content.length === 0 ? undefined : JSON.parse(content.toString());
  } catch {
    return undefined;
  }
}
