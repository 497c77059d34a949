import { show, TidemarkError } from '../../engine/common/errors.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import { abortable } from '../../engine/platform/timers.ts';
import { jobNotFound } from '../core/actions.ts';
import { type EventType, isFinished } from '../core/job.ts';
import { MAX_JOBS_PER_REQUEST } from '../limits.ts';
import type { JobOutcome, QueueBackend, Subscription } from './backend.ts';
import { outcomeError } from './job-errors.ts';
import { toQueueError } from './queue-errors.ts';

/** The events after which a job may have its outcome. */
export const FINAL_EVENTS: readonly EventType[] = ['completed', 'failed', 'cancelled', 'removed', 'moved'];

interface ResultEvents extends Pick<Subscription, 'catchUp'> {
  /** Subscribes to FINAL_EVENTS if `isWaiting` holds, and otherwise unsubscribes. */
  subscribe(): Promise<void>;
  /** Whether the id is a generated one, whose `completed` event cannot be that of an earlier job or run. */
  completesOnce(id: string): boolean;
}

interface Waiter {
  readonly id: string;
  /** The last final event of the job. If the job is no longer kept, the outcome comes from this event. */
  event: { readonly type: EventType; readonly content: unknown } | undefined;
  /** A waiter is starting until the subscription and the earlier calls for its job are in effect. */
  state: 'starting' | 'waiting' | 'done';
  resolve(result: unknown): void;
  reject(error: unknown): void;
}

/**
 * Waits for the outcomes of jobs, which it reads in batches, one at a time. After an event it reads the job again,
 * because the event may belong to an earlier job with the same id, or the job may have been retried.
 */
export class Results {
  readonly #backend: Pick<QueueBackend, 'flush' | 'outcomes'>;
  readonly #events: ResultEvents;
  readonly #waiters = new InFlight<string, Set<Waiter>>();
  /** The starting waiters, by the earlier calls that they wait for. Those of a burst usually share one entry. */
  readonly #starting = new InFlight<Promise<void>, Waiter[]>();
  /** The waiters whose jobs the next round reads. */
  readonly #toRead = new Set<Waiter>();
  #subscribed: Promise<void> | undefined;
  #reading: Promise<void> | undefined;
  #closed: TidemarkError | undefined;

  constructor(backend: Pick<QueueBackend, 'flush' | 'outcomes'>, events: ResultEvents) {
    this.#backend = backend;
    this.#events = events;
  }

  get isWaiting(): boolean {
    return this.#waiters.size > 0;
  }

  wait(id: string, signal: AbortSignal | undefined): Promise<unknown> {
    signal?.throwIfAborted();
    let waiter!: Waiter;
    const outcome = new Promise((resolve, reject) => {
      waiter = { id, event: undefined, state: 'starting', resolve, reject };
    });
    this.#waiters.set(id, (this.#waiters.get(id) ?? new Set()).add(waiter));
    const flushed = this.#backend.flush(id);
    (this.#starting.get(flushed) ?? this.#startAfter(flushed)).push(waiter);
    return signal ? abortable(outcome, signal).finally(() => this.#remove(waiter)) : outcome;
  }

  onEvent(type: EventType, id: string, content: unknown): void {
    const waiters = this.#waiters.get(id);
    if (waiters === undefined || !FINAL_EVENTS.includes(type)) return;
    for (const waiter of waiters) {
      // Other waiters and the queue's listeners get the same event, and may modify its content.
      const copy = typeof content === 'object' ? JSON.parse(JSON.stringify(content)) : content;
      waiter.event = { type, content: copy };
      // Only a read tells a result of undefined from a corrupt one.
      if (type === 'completed' && copy !== undefined && this.#events.completesOnce(id)) this.#settle(waiter);
      else this.#readSoon(waiter);
    }
  }

  onGap(): void {
    for (const waiters of this.#waiters.values()) for (const waiter of waiters) this.#readSoon(waiter);
  }

  /** Reads each waiter's job once more, and rejects the waiter if its job is still unfinished. */
  close(error: TidemarkError): Promise<void> | undefined {
    this.#closed = error;
    this.onGap();
    return this.#reading;
  }

  /** Returns an empty list for the waiters that start once `flushed` and the subscription are in effect. */
  #startAfter(flushed: Promise<void>): Waiter[] {
    const waiters: Waiter[] = [];
    this.#starting.set(flushed, waiters);
    this.#subscribed ??= this.#events.subscribe();
    Promise.all([this.#subscribed, flushed])
      .finally(() => this.#starting.delete(flushed))
      .then(
        () => {
          for (const waiter of waiters) {
            if (waiter.state === 'starting') waiter.state = 'waiting';
            this.#readSoon(waiter);
          }
        },
        (error) => this.#reject(waiters, error),
      );
    return waiters;
  }

  #readSoon(waiter: Waiter): void {
    if (waiter.state !== 'waiting') return;
    this.#toRead.add(waiter);
    this.#reading ??= this.#readAll();
  }

  async #readAll(): Promise<void> {
    // Lets the other waiters of this tick join the first round.
    await null;
    while (this.#toRead.size > 0) {
      const round = [...this.#toRead];
      this.#toRead.clear();
      try {
        for (let at = 0; at < round.length; at += MAX_JOBS_PER_REQUEST)
          await this.#read(
            round.slice(at, at + MAX_JOBS_PER_REQUEST).filter(({ state }) => state !== 'done'),
          );
      } catch (error) {
        // During an outage, each batch would otherwise wait for a timeout of its own.
        this.#reject(round, error);
      }
    }
    this.#reading = undefined;
  }

  async #read(batch: Waiter[]): Promise<void> {
    while (batch.length > 0) {
      const jobs = await this.#backend.outcomes(batch.map(({ id }) => id));
      let caughtUp: Promise<void> | undefined;
      for (const job of jobs) {
        const waiter = batch.shift() as Waiter;
        if (job instanceof Error) this.#reject([waiter], job);
        else if (job !== undefined) this.#onJob(waiter, job);
        else if (waiter.event !== undefined && this.#closed !== undefined) this.#settle(waiter);
        else {
          // The job may just have ended without being kept, while its event is still on its way. An event that
          // has arrived may be that of an earlier job, but a closing queue cannot wait for more.
          caughtUp ??= this.#events.catchUp();
          caughtUp.then(
            () => this.#settle(waiter),
            (error) => this.#reject([waiter], error),
          );
        }
      }
    }
  }

  #onJob(waiter: Waiter, { state, result, errors }: JobOutcome): void {
    const error = errors?.at(-1);
    if (state === 'completed' && result === undefined && error?.code === 'CORRUPT_MESSAGE')
      this.#reject(
        [waiter],
        new TidemarkError(error.code, `The stored result of the job ${show(waiter.id)} is corrupt.`),
      );
    else if (isFinished(state))
      this.#settle(waiter, { type: state, content: state === 'completed' ? result : error });
    else if (this.#closed !== undefined && !this.#toRead.has(waiter)) this.#reject([waiter], this.#closed);
  }

  #settle(waiter: Waiter, event = waiter.event): void {
    const error = event ? outcomeError(waiter.id, event.type, event.content) : jobNotFound(waiter.id);
    if (error === undefined) waiter.resolve(event?.content);
    else waiter.reject(error);
    this.#remove(waiter);
  }

  #reject(waiters: readonly Waiter[], cause: unknown): void {
    const error = toQueueError(cause);
    for (const waiter of waiters) {
      waiter.reject(error);
      this.#remove(waiter);
    }
  }

  #remove(waiter: Waiter): void {
    waiter.state = 'done';
    const waiters = this.#waiters.get(waiter.id);
    if (!waiters?.has(waiter)) return;
    if (waiters.size > 1) waiters.delete(waiter);
    else this.#waiters.delete(waiter.id);
    if (this.isWaiting) return;
    // A later waiter needs a subscription of its own.
    this.#starting.clear();
    this.#subscribed = undefined;
    this.#events.subscribe().catch(() => undefined);
  }
}
