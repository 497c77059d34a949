import type { ErrorCode } from '../../engine/common/errors.ts';

/** An error in its stored form. Either a handler threw it, or the queue created it to explain why it ended a job. */
export interface ErrorData {
  readonly name: string;
  readonly message: string;
  readonly code?: string;
  readonly stack?: string;
  readonly cause?: ErrorData;
  /** The first errors of an AggregateError. */
  readonly errors?: readonly ErrorData[];
}

/** How a run ended. 'released' means that the job did not run or was interrupted, which does not use up an attempt. */
export type Outcome<Data = Uint8Array | string> =
  | { readonly type: 'completed'; readonly result: Data }
  /** If `delayMs` is set, the next attempt starts after that delay instead of the usual backoff. */
  | { readonly type: 'failed' | 'unrecoverable'; readonly error: ErrorData; readonly delayMs?: number }
  | { readonly type: 'postponed'; readonly delayMs: number }
  /** `events` is the number of the job's events that the run has read. `timer` is the job's earliest pending timer. */
  | {
      readonly type: 'suspended';
      readonly events: number;
      /** Whether the run waits for no timer and no signal, so that only a child can resume the job. */
      readonly needsChild?: boolean;
      /** Whether a step waits for another attempt. */
      readonly isRetrying?: boolean;
      readonly timer?: { readonly name: string; readonly delayMs: number } | undefined;
    }
  /** `isUnused` means that no handler was called for the lease, so the run does not count as a start. */
  | { readonly type: 'released'; readonly isUnused?: boolean };

/** The outcome of a lease whose job never reached a handler. The job returns to the queue, and loses no attempt. */
export const NOT_STARTED = { type: 'released', isUnused: true } as const;

/** The attempts and steps of a job that is being moved from another queue. */
export interface PastAttempts {
  readonly entries: readonly (readonly [name: string, content: string])[];
  readonly failures: number;
  readonly hasStarted: boolean;
  readonly isFailed: boolean;
  readonly errors: readonly (ErrorData & { readonly attempt: number; readonly time: number })[];
}

export function queueError(code: ErrorCode, message: string): ErrorData {
  return { name: 'TidemarkError', code, message };
}

export function expiredError(expiresInMs: number): ErrorData {
  return queueError('JOB_EXPIRED', `The job did not start within ${expiresInMs} ms.`);
}

export function stalledError(stalls: number): ErrorData {
  const message = `The job's worker died or stopped responding ${stalls === 1 ? 'once' : `${stalls} times`}, which is more than maxStalls allows. The job may crash its process, run out of memory, or block the event loop.`;
  return queueError('JOB_STALLED', message);
}
