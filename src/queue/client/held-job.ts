import { TidemarkError } from '../../engine/common/errors.ts';
import type { ReadRecord } from '../../engine/common/types.ts';
import { nowMs } from '../../engine/platform/clock.ts';
import { JobOutcome } from '../protocol/queues.ts';
import { type AttemptSettings, settingsOfJob } from './attempt-settings.ts';

/** The outcome of a job, on its way to the job's leader. */
export interface Settlement {
  readonly job: HeldJob;
  /** One of JobOutcome. */
  readonly outcome: number;
  readonly delayMs: number;
  readonly reason: string | null;
  /** Called once it is committed, or has failed. */
  readonly onSettled?: (error?: TidemarkError) => void;
  /** The leader may know of the outcome already, because a response was lost. */
  isRepeated?: boolean;
  /** Sent separately, because the leader has rejected it together with others. */
  isAlone?: boolean;
}

/** Jobs that came with one response. */
export interface Grant {
  readonly settlements: { add(settlement: Settlement): void };
  readonly jobs: HeldJob[];
  /** How many of these jobs the leader still counts as held, as far as this client knows. */
  held: number;
  /** When their leases end. */
  untilMs: number;
  /** The settings of the queue: see HeldJob.settings. */
  readonly settings: AttemptSettings;
}

/**
 * A job that this client has got from a leader.
 *
 *   held      no other worker gets it
 *   settled   its outcome is decided, and is sent or will be
 *   lost      its lease has ended before
 */
export class HeldJob {
  readonly record: ReadRecord;
  readonly id: string;
  /**
   * The attempt goes up if the lease has ended, and the leader has given the job to the same worker again.
   */
  attempt: number;
  /** The `Job` that its handler has got. */
  job: unknown;
  readonly grant: Grant;
  readonly settings: AttemptSettings;
  /** The leader has taken the outcome, or has given the job to others. */
  isOver = false;
  /** Until when the job is held, if extend() was called. */
  extendedUntilMs = 0;
  #state: 'held' | 'settled' | 'lost' = 'held';
  /** One of JobOutcome, once it is decided, and why. */
  #outcome: number | undefined;
  #reason: string | null = null;
  #delayMs = 0;
  /** Created when a handler asks for its signal. Most handlers do not. */
  #abort: AbortController | undefined;
  #abortReason: unknown;

  constructor(record: ReadRecord, id: string, attempt: number, grant: Grant) {
    this.record = record;
    this.id = id;
    this.attempt = attempt;
    this.grant = grant;
    this.settings = settingsOfJob(record, grant.settings);
  }

  get isHeld(): boolean {
    return this.#state === 'held';
  }

  get outcome(): number | undefined {
    return this.#outcome;
  }

  /** Why the job is a dead letter. */
  get reason(): string | null {
    return this.#reason;
  }

  /** After how long the job is tried again. */
  get delayMs(): number {
    return this.#delayMs;
  }

  get signal(): AbortSignal {
    if (this.#abort === undefined) {
      this.#abort = new AbortController();
      if (this.#abortReason !== undefined) this.#abort.abort(this.#abortReason);
    }
    return this.#abort.signal;
  }

  /** Aborts the handler's signal, because its result is no longer awaited. */
  abort(reason: TidemarkError): void {
    this.#abortReason ??= reason;
    this.#abort?.abort(reason);
  }

  /** Decides the outcome of the job, without waiting for the commit. */
  decide(outcome: number, delayMs = 0, reason: string | null = null): void {
    if (this.#state !== 'held') return;
    this.#state = 'settled';
    this.#outcome = outcome;
    this.#reason = reason;
    this.#delayMs = delayMs;
    this.grant.settlements.add({ job: this, outcome, delayMs, reason });
  }

  /** Decides the outcome of the job, and resolves once it is committed. */
  settle(outcome: number, delayMs = 0, reason: string | null = null): Promise<void> {
    if (this.#state !== 'held') return Promise.reject(this.#notHeld());
    this.#state = 'settled';
    this.#outcome = outcome;
    this.#reason = reason;
    this.#delayMs = delayMs;
    return this.#request(outcome, delayMs, reason);
  }

  extend(milliseconds: number): Promise<void> {
    if (this.#state !== 'held') return Promise.reject(this.#notHeld());
    this.extendedUntilMs = nowMs() + milliseconds;
    return this.#request(JobOutcome.EXTEND, milliseconds, null);
  }

  /** Renews the lease without waiting for the response, because the worker goes on in any case. */
  renew(milliseconds: number): void {
    this.grant.settlements.add({
      job: this,
      outcome: JobOutcome.EXTEND,
      delayMs: milliseconds,
      reason: null,
    });
  }

  /** Marks the job as lost: its lease has ended, and another worker may have it. */
  lose(): void {
    if (this.#state !== 'held') return;
    this.#state = 'lost';
    this.abort(this.#notHeld());
  }

  #request(outcome: number, delayMs: number, reason: string | null): Promise<void> {
    return new Promise((resolve, reject) => {
      const onSettled = (error?: TidemarkError): void => (error === undefined ? resolve() : reject(error));
      this.grant.settlements.add({ job: this, outcome, delayMs, reason, onSettled });
    });
  }

  #notHeld(): TidemarkError {
    const reason = this.#state === 'settled' ? 'its outcome was decided before' : 'its lease has ended';
    return new TidemarkError('INVALID_RECORD_STATE', `Job ${this.id} is not held any more: ${reason}.`);
  }
}
