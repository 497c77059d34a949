import { argumentError, requireInteger, requireOptions, TidemarkError } from '../../engine/common/errors.ts';
import {
  MAX_JOB_DELAY_MS,
  MAX_JOB_PROGRESS_BYTES,
  MAX_JOB_RESULT_BYTES,
} from '../../engine/common/limits.ts';
import { requireDelay } from '../core/job-options.ts';
import type { ChildJob, Lease, LeaseListener } from './backend.ts';
import { addJobHints } from './hints.ts';
import { encodeLimited } from './options.ts';
import type { Steps } from './steps.ts';
import type { JobSpan } from './tracing.ts';
import type { CallOptions, Decoded, StepContext, WaitOptions } from './types.ts';

declare const postponed: unique symbol;

/** What `job.postpone()` returns, for the handler to return. */
export interface Postponed {
  readonly [postponed]: true;
}

/** @internal */
export const POSTPONED = Object.freeze({}) as Postponed;

/** A queue, as `job.call()` takes it. */
export interface ChildQueue<Input, Result> {
  send(value: Input): Promise<string>;
  result(id: string): Promise<Result>;
  /** @internal */
  prepareChild(value: Input, options: CallOptions): (trace: string | undefined) => Promise<ChildJob>;
}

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
    const stored = this.#run.lease.progress(encodeProgress(progress));
    return this.#run.steps?.track(stored) ?? stored;
  }

  /** Runs the job again after a delay, without using an attempt. It takes effect when the handler returns. */
  postpone(delayMs: number): Postponed {
    this.#run.postponedMs = requireDelay(delayMs);
    return POSTPONED;
  }

  /**
   * Runs a function, and stores its result as JSON. Later runs of the job get that result instead. The function
   * runs at least once: again if it throws, or if its worker dies before the result is stored. A name may be used
   * once in a job.
   */
  step<T>(name: string, run: (context: StepContext) => T): Promise<Decoded<Awaited<T>>> {
    return this.#run.request(name, () => {
      if (typeof run !== 'function')
        throw argumentError("step takes a name and a function, such as step('charge', () => pay())", run);
      return { type: 'step', run };
    });
  }

  /** Suspends the job, which frees its slot. After the delay, the handler is called again and gets past this step. */
  sleep(name: string, delayMs: number): Promise<void> {
    return this.#run.request(name, () => ({ type: 'sleep', delayMs: requireDelay(delayMs) }));
  }

  /**
   * Suspends the job until it has a signal of this name, from `queue.signal()`, and resolves to its body. The
   * signal may come earlier. Resolves to undefined after the timeout.
   */
  waitFor<Body = unknown>(name: string): Promise<Body>;
  waitFor<Body = unknown>(name: string, options: WaitOptions): Promise<Body | undefined>;
  waitFor(name: string, options: WaitOptions = {}): Promise<unknown> {
    return this.#run.request(name, () => {
      requireOptions('waitFor options', options, ['timeoutMs']);
      const { timeoutMs } = options;
      return {
        type: 'waitFor',
        delayMs:
          timeoutMs === undefined ? undefined : requireInteger('timeoutMs', timeoutMs, 0, MAX_JOB_DELAY_MS),
      };
    });
  }

  /**
   * Sends a child job exactly once, and suspends this job until the child has finished. Resolves and rejects as
   * `queue.result()` does. The child is cancelled with its parent.
   */
  call<Input, Result>(
    name: string,
    queue: ChildQueue<Input, Result>,
    value: NoInfer<Input>,
    options: CallOptions = {},
  ): Promise<Decoded<Result>> {
    return this.#run.request(name, () => {
      if (typeof queue?.prepareChild !== 'function')
        throw argumentError(
          "call takes a name, an open queue and a value, such as call('label', printing, item)",
          queue,
        );
      return { type: 'call', prepare: queue.prepareChild(value, options) };
    });
  }

  static {
    addJobHints(Job.prototype);
  }
}

/** @internal */
export interface RunListener<Value> {
  newSteps(run: JobRun<Value>): Steps;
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
  /** Created by the first step. */
  steps: Steps | undefined = undefined;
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

  request<T>(...parameters: Parameters<Steps['request']>): Promise<T> {
    this.steps ??= this.#listener.newSteps(this);
    if (this.abortReason !== undefined) this.steps.abort(this.abortReason);
    return this.steps.request(...parameters) as Promise<T>;
  }

  onAbort(reason: Error): void {
    this.abortReason ??= reason;
    this.steps?.abort(this.abortReason);
    this.#controller?.abort(this.abortReason);
  }

  onCompleted(): void {
    this.#listener.onCompleted(this);
  }

  onLost(reason: TidemarkError): void {
    this.#listener.onLost(this, reason);
  }
}

/** @internal */
export function stepsUnsupported(where: string): TidemarkError {
  const message = `Steps are not available in ${where}. Use process() with a function. It can pass work on with job.call().`;
  return new TidemarkError('UNSUPPORTED', message);
}

/** @internal */
export function encodeProgress(progress: unknown): string {
  return encodeLimited('progress', MAX_JOB_PROGRESS_BYTES, () => JSON.stringify(progress) ?? 'null');
}

/** Returns an empty string if there is no result. @internal */
export function encodeResult(result: unknown): string {
  return encodeLimited('result', MAX_JOB_RESULT_BYTES, () => JSON.stringify(result) ?? '');
}
