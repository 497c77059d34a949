import { show, TidemarkError } from '../../engine/common/errors.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import { abortable } from '../../engine/platform/timers.ts';
import { jobNotFound } from '../core/actions.ts';
import { type EventType, isFinished } from '../core/job.ts';
import { MAX_JOBS_PER_REQUEST } from '../limits.ts';
import type { JobOutcome, QueueBackend, Subscription } from './backend.ts';
import { outcomeError } from './job-errors.ts';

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
  event?: { readonly type: EventType; readonly content: unknown };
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

  async wait(id: string, signal: AbortSignal | undefined): Promise<unknown> {
    signal?.throwIfAborted();
    let waiter!: Waiter;
    const outcome = new Promise((resolve, reject) => {
      waiter = { id, state: 'starting', resolve, reject };
    });
    const waiters = this.#waiters.get(id) ?? new Set();
    this.#waiters.set(id, waiters.add(waiter));
    const flushed = this.#backend.flush(id);
    this.#subscribed ??= this.#events.subscribe();
    this.#subscribed
      .then(() => flushed)
      .then(() => {
        if (waiter.state === 'starting') waiter.state = 'waiting';
        this.#readSoon(waiter);
      }, waiter.reject);
    try {
      return await abortable(outcome, signal);
    } finally {
      waiter.state = 'done';
      waiters.delete(waiter);
      if (waiters.size === 0) this.#waiters.delete(id);
      if (!this.isWaiting) {
        this.#subscribed = undefined;
        this.#events.subscribe().catch(() => undefined);
      }
    }
  }

  onEvent(type: EventType, id: string, content: unknown): void {
    const waiters = this.#waiters.get(id);
    if (waiters === undefined || !FINAL_EVENTS.includes(type)) return;
    for (const waiter of waiters) {
      // Other waiters and the queue's listeners get the same event, and may modify its content.
      const copy = typeof content === 'object' ? JSON.parse(JSON.stringify(content)) : content;
      waiter.event = { type, content: copy };
      // Only a read tells a result of undefined from a corrupt one.
      if (type === 'completed' && copy !== undefined && this.#events.completesOnce(id)) waiter.resolve(copy);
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
        for (const { reject } of round) reject(error);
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
        if (job instanceof Error) waiter.reject(job);
        else if (job !== undefined) this.#onJob(waiter, job);
        else if (waiter.event !== undefined && this.#closed !== undefined) settle(waiter, waiter.event);
        else {
          // The job may just have ended without being kept, while its event is still on its way. An event that
          // has arrived may be that of an earlier job, but a closing queue cannot wait for more.
          caughtUp ??= this.#events.catchUp();
          caughtUp.then(() => settle(waiter, waiter.event), waiter.reject);
        }
      }
    }
  }

  #onJob(waiter: Waiter, { state, result, errors }: JobOutcome): void {
    const error = errors?.at(-1);
    if (state === 'completed' && result === undefined && error?.code === 'CORRUPT_MESSAGE')
      waiter.reject(
        new TidemarkError(error.code, `The stored result of the job ${show(waiter.id)} is corrupt.`),
      );
    else if (isFinished(state))
      settle(waiter, { type: state, content: state === 'completed' ? result : error });
    else if (this.#closed !== undefined && !this.#toRead.has(waiter)) waiter.reject(this.#closed);
  }
}

function settle({ id, resolve, reject }: Waiter, event: Waiter['event']): void {
  const error = event === undefined ? jobNotFound(id) : outcomeError(id, event.type, event.content);
  if (error === undefined) resolve(event?.content);
  else reject(error);
}
