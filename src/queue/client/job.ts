import type { Serializer } from '../../engine/client/serializers.ts';
import { messageOfThrown, requireInteger, show, TidemarkError } from '../../engine/common/errors.ts';
import { MAX_JOB_DELAY_MS, MAX_JOB_LEASE_MS } from '../../engine/common/limits.ts';
import { JobOutcome } from '../protocol/queues.ts';
import type { HeldJob } from './held-job.ts';

/** A job, as its handler gets it. */
export class Job<V = unknown> {
  /** Unique in its queue, and the same in each attempt. */
  readonly id: string;
  readonly value: V;
  readonly key: string | null;
  /** 1 for the first attempt. Attempts that a crash has ended count too. */
  readonly attempt: number;
  /** When it was sent, in milliseconds since 1970. */
  readonly timestamp: number;
  readonly #held: HeldJob;

  /** @internal */
  constructor(held: HeldJob, value: V) {
    const { key, timestamp } = held.record;
    this.id = held.id;
    this.value = value;
    this.key = key === null ? null : key.toString();
    this.attempt = held.attempt;
    this.timestamp = timestamp;
    this.#held = held;
  }

  /** Aborts when the attempt has taken too long, or when its worker closes without waiting for it. */
  get signal(): AbortSignal {
    return this.#held.signal;
  }

  /** Marks the job as done. A handler of process() need not call this: it just returns. */
  ack(): Promise<void> {
    return this.#held.settle(JobOutcome.DONE);
  }

  /**
   * Lets the job be tried again, at once or after `delayMs`. This attempt counts: after the last one, the job
   * becomes a dead letter.
   */
  retry({ delayMs = 0 }: { readonly delayMs?: number } = {}): Promise<void> {
    requireInteger('delayMs', delayMs, 0, MAX_JOB_DELAY_MS);
    const { attempt, settings } = this.#held;
    if (attempt < settings.attempts) return this.#held.settle(JobOutcome.RETRY, delayMs);
    return this.#held.settle(
      JobOutcome.REJECT,
      0,
      `It was to be tried again after attempt ${attempt}, the last one.`,
    );
  }

  /** Makes the job a dead letter at once, because trying again would not help. */
  reject(reason = 'rejected'): Promise<void> {
    if (typeof reason !== 'string')
      throw new TidemarkError('INVALID_ARGUMENT', `The reason must be a string; got ${show(reason)}.`);
    return this.#held.settle(JobOutcome.REJECT, 0, reason);
  }

  /** Holds the job for this long from now on. A handler of process() need not call this: its worker does. */
  extend(milliseconds: number): Promise<void> {
    requireInteger('the time', milliseconds, 1, MAX_JOB_LEASE_MS);
    return this.#held.extend(milliseconds);
  }
}

/**
 * Throws if the value cannot be decoded. The job then becomes a dead letter, because it would fail each time.
 */
export function openJob<V>(held: HeldJob, serializer: Serializer<V>): Job<V> {
  try {
    return new Job(held, serializer.decode(held.record.value));
  } catch (cause) {
    const reason = messageOfThrown(cause);
    const message = `The value of job ${held.id} cannot be decoded: ${reason}`;
    held.decide(JobOutcome.REJECT, 0, message);
    throw new TidemarkError('INVALID_RECORD', message, { cause });
  }
}
