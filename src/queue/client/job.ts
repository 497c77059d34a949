import { inspect } from 'node:util';
import { isError, type TidemarkError, textOfThrown } from '../../engine/common/errors.ts';
import {
  MAX_JOB_DELAY_MS,
  MAX_JOB_ERROR_BYTES,
  MAX_JOB_PROGRESS_BYTES,
  MAX_JOB_RESULT_BYTES,
} from '../../engine/common/limits.ts';
import { requireDelay } from '../core/job-options.ts';
import type { ErrorData } from '../core/job-queue.ts';
import type { Lease, LeaseListener } from './backend.ts';
import { addJobHints } from './hints.ts';
import { encodeLimited } from './options.ts';
import type { JobSpan } from './tracing.ts';

const MAX_CAUSES = 4;

declare const postponed: unique symbol;

/** What `job.postpone()` returns, for the handler to return. */
export interface Postponed {
  readonly [postponed]: true;
}

/** @internal */
export const POSTPONED = Object.freeze({}) as Postponed;

/**
 * A job, as its handler gets it. Delivery is at least once: after a crash or a stall the handler may get a job
 * that it has already done, so make it idempotent.
 */
export class Job<Value = unknown> {
  /** The same in each attempt. */
  readonly id: string;
  readonly name: string | undefined;
  readonly key: string | undefined;
  readonly value: Value;
  readonly priority: number;
  /** 1 for the first attempt. Only a handler's own failures count. */
  readonly attempt: number;
  readonly maxAttempts: number;
  /** When the job was sent, in milliseconds since 1970. */
  readonly sentAt: number;
  readonly #run: JobRun<Value>;

  /** @internal */
  constructor(run: JobRun<Value>, value: Value) {
    const { lease } = run;
    this.id = lease.id;
    this.name = lease.options.name;
    this.key = lease.key;
    this.value = value;
    this.priority = lease.options.priority;
    this.attempt = lease.attempt;
    this.maxAttempts = lease.options.attempts;
    this.sentAt = lease.sentAt;
    this.#run = run;
  }

  /**
   * Aborts when the job is cancelled, times out or stalls, and when its worker closes without waiting for it. The
   * `code` of the reason says which.
   */
  get signal(): AbortSignal {
    return this.#run.signal;
  }

  /** Stores any JSON as the job's progress, and emits it to all processes. You need not await it. */
  progress(progress: unknown): Promise<void> {
    return this.#run.lease.progress(encodeProgress(progress));
  }

  /** Runs the job again after a delay, without using an attempt. It takes effect when the handler returns. */
  postpone(delayMs: number): Postponed {
    this.#run.postponedMs = requireDelay(delayMs);
    return POSTPONED;
  }

  static {
    addJobHints(Job.prototype);
  }
}

/** @internal */
export interface RunListener<Value> {
  onCompleted(run: JobRun<Value>): void;
  onLost(run: JobRun<Value>, reason: TidemarkError): void;
}

/**
 * What a worker knows of one run of a job.
 *
 * @internal
 */
export class JobRun<Value> implements LeaseListener {
  readonly lease: Lease;
  readonly job: Job<Value>;
  postponedMs: number | undefined = undefined;
  result: unknown = undefined;
  /** Why the signal has aborted. */
  abortReason: Error | undefined = undefined;
  /** Telemetry writes these two. */
  span: JobSpan | undefined = undefined;
  hasFailed = false;
  readonly #listener: RunListener<Value>;
  /** Most handlers never use their signal, and creating one takes longer than the rest of a job. */
  #controller: AbortController | undefined;

  constructor(lease: Lease, value: Value, listener: RunListener<Value>) {
    this.lease = lease;
    this.job = new Job(this, value);
    this.#listener = listener;
    lease.listener = this;
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.abortReason !== undefined) this.#controller.abort(this.abortReason);
    return this.#controller.signal;
  }

  onAbort(reason: Error): void {
    this.abortReason ??= reason;
    this.#controller?.abort(this.abortReason);
  }

  onCompleted(): void {
    this.#listener.onCompleted(this);
  }

  onLost(reason: TidemarkError): void {
    this.#listener.onLost(this, reason);
  }
}

/**
 * Converts whatever a handler has thrown to what is stored. Long texts are cut until it fits.
 *
 * @internal
 */
export function errorData(thrown: unknown): ErrorData {
  for (let maxLength = MAX_JOB_ERROR_BYTES / 2; ; maxLength /= 2) {
    const data = describeThrown(thrown, maxLength, MAX_CAUSES);
    // The report and the stored error have a few more fields.
    if (Buffer.byteLength(JSON.stringify(data)) < MAX_JOB_ERROR_BYTES - 100) return data;
  }
}

function describeThrown(thrown: unknown, maxLength: number, causes: number): ErrorData {
  const cut = (text: unknown): string => String(text).slice(0, maxLength);
  try {
    if (!isError(thrown))
      return { name: 'Error', message: cut(typeof thrown === 'string' ? thrown : inspect(thrown)) };
    const { name, message, stack, cause, code } = thrown as Error & { code?: unknown };
    return {
      name: cut(name),
      message: cut(message),
      ...(code !== undefined && { code: cut(code) }),
      ...(stack !== undefined && { stack: cut(stack) }),
      ...(cause !== undefined && causes > 0 && { cause: describeThrown(cause, maxLength, causes - 1) }),
    };
  } catch {
    // A getter has thrown.
    return { name: 'Error', message: cut(textOfThrown(thrown)) };
  }
}

/** An error can choose the delay before the next attempt, such as that of a Retry-After header. @internal */
export function retryAfterMs(thrown: unknown): number | undefined {
  try {
    const delayMs = (thrown as { retryAfterMs?: unknown } | undefined)?.retryAfterMs;
    return typeof delayMs === 'number' && delayMs >= 0
      ? Math.min(Math.ceil(delayMs), MAX_JOB_DELAY_MS)
      : undefined;
  } catch {
    return undefined;
  }
}

/** @internal */
export function encodeProgress(progress: unknown): string {
  return encodeLimited('progress', MAX_JOB_PROGRESS_BYTES, () => JSON.stringify(progress) ?? 'null');
}

/** Returns an empty string if there is no result. @internal */
export function encodeResult(result: unknown): string {
  return encodeLimited('result', MAX_JOB_RESULT_BYTES, () => JSON.stringify(result) ?? '');
}
