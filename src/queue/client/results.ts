import { show, TidemarkError } from '../../engine/common/errors.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import { abortable } from '../../engine/platform/timers.ts';
import { jobNotFound } from '../core/actions.ts';
import { type EventType, isFinished } from '../core/job.ts';
import type { QueueBackend, Subscription } from './backend.ts';
import { outcomeError } from './job-errors.ts';
import type { JobError } from './types.ts';

/** The events after which a job may have its outcome. */
export const FINAL_EVENTS: readonly EventType[] = ['completed', 'failed', 'cancelled', 'removed', 'moved'];

interface ResultEvents extends Pick<Subscription, 'catchUp'> {
  /** Subscribes to FINAL_EVENTS if `isWaiting` holds, and otherwise unsubscribes. */
  subscribe(): Promise<void>;
}

interface Waiter {
  /** The last final event of the job. If the job is no longer kept, the outcome comes from this event. */
  event: { readonly type: EventType; readonly content: unknown } | undefined;
  /** Rises with each event, and whenever some may have been missed. */
  changes: number;
  wake(): void;
}

/**
 * Waits for the outcomes of jobs. After each event it reads the job again, because the event may belong to an earlier
 * job with the same id, or the job may have been retried.
 */
export class Results {
  readonly #backend: Pick<QueueBackend, 'flush' | 'get'>;
  readonly #events: ResultEvents;
  readonly #waiters = new InFlight<string, Set<Waiter>>();
  #closed: TidemarkError | undefined;

  constructor(backend: Pick<QueueBackend, 'flush' | 'get'>, events: ResultEvents) {
    this.#backend = backend;
    this.#events = events;
  }

  get isWaiting(): boolean {
    return this.#waiters.size > 0;
  }

  async wait(id: string, signal: AbortSignal | undefined): Promise<unknown> {
    signal?.throwIfAborted();
    const waiter: Waiter = { event: undefined, changes: 0, wake: () => undefined };
    const waiters = this.#waiters.get(id) ?? new Set();
    this.#waiters.set(id, waiters.add(waiter));
    try {
      return await abortable(this.#outcomeOf(id, waiter), signal);
    } finally {
      waiters.delete(waiter);
      if (waiters.size === 0) this.#waiters.delete(id);
      this.#events.subscribe().catch(() => undefined);
    }
  }

  onEvent(type: EventType, id: string, content: unknown): void {
    const waiters = this.#waiters.get(id);
    if (waiters === undefined || !FINAL_EVENTS.includes(type)) return;
    for (const waiter of waiters) {
      waiter.event = { type, content };
      wake(waiter);
    }
  }

  onGap(): void {
    for (const waiters of this.#waiters.values()) for (const waiter of waiters) wake(waiter);
  }

  /** Makes each waiter get its job once more, and reject if its job is still unfinished. */
  close(error: TidemarkError): void {
    this.#closed = error;
    this.onGap();
  }

  async #outcomeOf(id: string, waiter: Waiter): Promise<unknown> {
    await Promise.all([this.#backend.flush(id), this.#events.subscribe()]);
    for (;;) {
      const { changes } = waiter;
      const job = await this.#backend.get(id);
      if (job !== undefined && isFinished(job.state))
        return outcome(id, job.state, job.state === 'completed' ? job.result : job.errors.at(-1), job.errors);
      if (job === undefined) {
        // The job may just have ended without being kept, while its event is still on its way. An event that
        // has arrived may be that of an earlier job, but a closing queue cannot wait for more.
        if (waiter.event === undefined || this.#closed === undefined) await this.#events.catchUp();
        const { event } = waiter;
        if (event === undefined) throw jobNotFound(id);
        return outcome(id, event.type, event.content, []);
      }
      if (this.#closed !== undefined) throw this.#closed;
      if (waiter.changes === changes)
        await new Promise<void>((resolve) => {
          waiter.wake = resolve;
        });
    }
  }
}

function wake(waiter: Waiter): void {
  waiter.changes++;
  waiter.wake();
}

function outcome(id: string, type: EventType, content: unknown, errors: readonly JobError[]): unknown {
  const error = outcomeError(id, type, content);
  if (error !== undefined) throw error;
  if (content !== undefined || errors.at(-1)?.code !== 'CORRUPT_MESSAGE') return content;
  throw new TidemarkError('CORRUPT_MESSAGE', `The stored result of the job ${show(id)} is corrupt.`);
}
