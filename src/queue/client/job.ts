import { AsyncResource } from 'node:async_hooks';
import { isDate } from 'node:util/types';
import { checkJson, notPromise, type OnJsonDataLoss } from '../../engine/client/json-loss.ts';
import { argumentError, requireInteger, requireOptions, TidemarkError } from '../../engine/common/errors.ts';
import { checkNewDelay } from '../core/job-options.ts';
import {
  MAX_JOB_ATTEMPTS,
  MAX_JOB_DELAY_MS,
  MAX_JOB_PROGRESS_BYTES,
  MAX_JOB_RESULT_BYTES,
} from '../limits.ts';
import type { AttemptOutcome, ChildJob, Lease, LeaseListener } from './backend.ts';
import { parseOrigin } from './job-errors.ts';
import { encodeLimited } from './options.ts';
import { POSTPONED, type Postponed } from './postponed.ts';
import type { Steps } from './steps.ts';
import type { JobSpan } from './tracing.ts';
import type {
  CallOptions,
  Decoded,
  JobOrigin,
  RaceResult,
  StepContext,
  StepOptions,
  WaitOptions,
} from './types.ts';

/** The type of the queue argument of `job.call()`. */
export interface ChildQueue<Input, Result> {
  send(value: Input): Promise<string>;
  result(id: string): Promise<Result>;
  /** @internal */
  prepareChild(value: Input, options: CallOptions): (trace: string | undefined) => Promise<ChildJob>;
}

/**
 * The job that is passed to a handler. Delivery is at least once: after a crash or a stall, the handler may receive a
 * job that it has already processed. So make the handler idempotent.
 */
export class Job<Value = unknown> {
  /** The job's id, which is the same in every attempt. */
  readonly id: string;
  readonly name: string | undefined;
  readonly key: string | undefined;
  readonly value: Value;
  readonly priority: number;
  /** The number of this attempt, starting at 1. It increases after a failed attempt, but not after a stall. */
  readonly attempt: number;
  readonly maxAttempts: number;
  /** When the job was sent, in milliseconds since 1970. */
  readonly sentAt: number;
  /** Set if this job is a dead letter. Identifies the original job that failed, and lists its errors. */
  readonly origin: JobOrigin | undefined;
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
    this.origin = parseOrigin(lease.origin);
    this.#run = run;
  }

  /**
   * Aborts when the job is cancelled, times out or stalls, and when its worker closes without waiting for it. The
   * `code` of the reason says which. After a timeout, running steps first get up to five seconds to finish.
   */
  get signal(): AbortSignal {
    return this.#run.signal;
  }

  /**
   * Stores any JSON value as the job's progress, and emits 'progress' in all processes. You need not await this call.
   */
  progress(progress: unknown): Promise<void> {
    return this.#run.progress(progress);
  }

  /** Runs the job again after a delay, without using an attempt. It takes effect when the handler returns. */
  postpone(delayMs: number): Postponed {
    this.#run.postponedMs = checkHandlerDelay(delayMs);
    return POSTPONED;
  }

  /**
   * Runs a function, and stores its result as JSON. Later runs of the job get the stored result without running the
   * function. Each step of a job needs a unique name.
   *
   * The function can run more than once. It runs again if the job is interrupted before the result is stored. If it
   * throws, it is retried, unless it has no attempts left or the error is an UnrecoverableError. In those two cases,
   * the promise rejects.
   */
  step<T>(
    name: string,
    run: (context: StepContext) => T,
    options: StepOptions = {},
  ): Promise<Decoded<Awaited<T>>> {
    return this.#run.useSteps().step(name, run, () => {
      if (typeof run !== 'function')
        throw argumentError("step takes a name and a function, such as step('charge', () => pay())", run);
      requireOptions('step options', options, ['attempts']);
      return requireInteger('attempts', options.attempts ?? this.maxAttempts, 1, MAX_JOB_ATTEMPTS);
    }) as Promise<never>;
  }

  /**
   * Suspends the job for `delayMs`, which frees its slot in the worker. After the delay, the handler is called again
   * from the start, and this time the promise resolves.
   */
  sleep(name: string, delayMs: number): Promise<void> {
    const begin = async (now: number) => ({ due: now + checkHandlerDelay(delayMs) });
    return this.#run.useSteps().wait(name, 'sleep', begin) as Promise<void>;
  }

  /** Like `sleep`, but waits until a point in time: a Date, an ISO date string, or milliseconds since 1970. */
  sleepUntil(name: string, time: Date | string | number): Promise<void> {
    const due = typeof time === 'string' ? Date.parse(time) : isDate(time) ? time.getTime() : time;
    return this.#run.useSteps().wait(name, 'sleep', async (now) => {
      if (!Number.isFinite(due))
        throw argumentError('sleepUntil takes a Date, its JSON, or milliseconds since 1970', time);
      return { due: now + waitMs('The time from now', due - now) };
    }) as Promise<void>;
  }

  /**
   * Suspends the job until `queue.signal()` sends it a signal with this name, and resolves to the signal's body. A
   * signal that arrived before this call counts too. Resolves to undefined if `timeoutMs` passes first.
   */
  waitFor<Body = unknown>(name: string): Promise<Body>;
  waitFor<Body = unknown>(name: string, options: WaitOptions): Promise<Body | undefined>;
  waitFor(name: string, options: WaitOptions = {}): Promise<unknown> {
    return this.#run.useSteps().wait(name, 'waitFor', async (now) => {
      requireOptions('waitFor options', options, ['timeoutMs']);
      return options.timeoutMs === undefined ? {} : { due: now + waitMs('timeoutMs', options.timeoutMs) };
    });
  }

  /**
   * Sends a child job exactly once, and suspends this job until the child has finished. Resolves and rejects as
   * `queue.result()` does. Cancelling this job also cancels the child.
   */
  call<Input, Result>(
    name: string,
    queue: ChildQueue<Input, Result>,
    value: NoInfer<Input>,
    options: CallOptions = {},
  ): Promise<Decoded<Result>> {
    const prepare = queue?.prepareChild?.(value, options);
    return this.#run.useSteps().wait(name, 'call', async (_, trace) => {
      if (prepare !== undefined) return { child: await prepare(trace) };
      throw argumentError(
        "call takes a name, an open queue and a value, such as call('label', printing, item)",
        queue,
      );
    }) as Promise<never>;
  }

  /**
   * Waits for the first of several waits to end. A wait is a promise returned by `sleep`, `sleepUntil`, `waitFor` or
   * `call`. Resolves to the winner's key and value, or rejects with the winner's error. Every run of the job sees the
   * same winner.
   *
   * Waits that have not ended are abandoned: their promises never settle, and their child jobs are cancelled.
   */
  race<Waits extends Record<string, Promise<unknown>>>(
    name: string,
    waits: Waits,
  ): Promise<RaceResult<Waits>> {
    return this.#run.useSteps().race(name, waits) as Promise<never>;
  }
}

/**
 * Validates a delay. Fractions are rounded up and negative values become 0, because handlers often compute a delay from
 * the current time.
 */
function waitMs(what: string, delayMs: number): number {
  if (typeof delayMs === 'number' && delayMs <= MAX_JOB_DELAY_MS) return Math.max(0, Math.ceil(delayMs));
  throw argumentError(`${what} must be a number of at most ${MAX_JOB_DELAY_MS} milliseconds`, delayMs);
}

/** Validates the `delayMs` of postpone() or sleep(). As in `waitMs`, a negative value becomes 0. @internal */
export function checkHandlerDelay(delayMs: number): number {
  return checkNewDelay(waitMs('delayMs', delayMs));
}

/**
 * What a handler threw, or undefined if it did not throw. The wrapper is needed because `throw undefined` is legal.
 * @internal
 */
export type Thrown = { readonly error: unknown } | undefined;

/** @internal */
export interface RunListener<Value> {
  newSteps(run: JobRun<Value>): Steps;
  readonly onJsonDataLoss: OnJsonDataLoss;
  onStored(run: JobRun<Value>, outcome: AttemptOutcome): void;
  onLost(run: JobRun<Value>, reason: TidemarkError): void;
  /** Called once, when the job's signal has aborted. */
  onAborted(run: JobRun<Value>): void;
}

/** A worker's state for one run of a job. @internal */
export class JobRun<Value> implements LeaseListener {
  readonly lease: Lease;
  /** Identifies the handler call that this run belongs to. All jobs of a batch have the same number. */
  readonly callNumber: number;
  readonly job: Job<Value>;
  postponedMs: number | undefined = undefined;
  /** What the handler returned or threw. The worker's events carry these original values, not their JSON copies. */
  result: unknown = undefined;
  thrown: Thrown = undefined;
  /** Why the run was aborted, if it was. This is also the `reason` of `job.signal`. */
  abortReason: Error | undefined = undefined;
  /** Telemetry sets `span` and `hasFailed`. */
  span: JobSpan | undefined = undefined;
  hasFailed = false;
  /** Undefined until the handler calls its first step. */
  steps: Steps | undefined = undefined;
  readonly #listener: RunListener<Value>;
  /**
   * Created on first use of `signal`. Most handlers never need it, and creating it costs more than the rest of a job.
   */
  #controller: AbortController | undefined;
  /**
   * The promise of the latest `progress` call. `useSteps` passes it to Steps, so that the job is not suspended before
   * its progress is stored.
   */
  #progress: Promise<void> | undefined;

  constructor(lease: Lease, callNumber: number, value: Value, listener: RunListener<Value>) {
    this.lease = lease;
    this.callNumber = callNumber;
    this.job = new Job(this, value);
    this.#listener = listener;
    lease.listener = this;
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.abortReason !== undefined) this.#controller.abort(this.abortReason);
    return this.#controller.signal;
  }

  progress(progress: unknown): Promise<void> {
    this.#progress = this.lease.progress(encodeProgress(progress, this.#listener.onJsonDataLoss));
    return this.steps?.trackProgress(this.#progress) ?? this.#progress;
  }

  useSteps(): Steps {
    if (this.steps !== undefined) return this.steps;
    this.steps = this.#listener.newSteps(this);
    if (this.#progress !== undefined) this.steps.trackProgress(this.#progress);
    if (this.abortReason !== undefined) this.steps.abort();
    return this.steps;
  }

  onAbort(reason: Error): void {
    if (this.abortReason !== undefined) return;
    this.abortReason = reason;
    this.steps?.abort();
    this.#controller?.abort(reason);
    this.#listener.onAborted(this);
  }

  onStored(outcome: AttemptOutcome): void {
    this.#listener.onStored(this, outcome);
  }

  onLost(reason: TidemarkError): void {
    this.#listener.onLost(this, reason);
  }
}

/**
 * Runs each handler call in a fresh copy of the worker's async context. If a handler calls
 * `AsyncLocalStorage.enterWith`, the value therefore does not leak into other jobs.
 * @internal
 */
export class HandlerScope {
  readonly #original = new AsyncResource('TidemarkWorker');

  run(handler: () => unknown): unknown {
    return this.#original.runInAsyncScope(() => new AsyncResource('TidemarkJob').runInAsyncScope(handler));
  }
}

/** @internal */
export function stepsUnsupported(where: string): TidemarkError {
  const message = `Steps are not available in ${where}. Use process() with a function. It can pass work on with job.call().`;
  return new TidemarkError('UNSUPPORTED', message);
}

/** @internal */
export function encodeProgress(progress: unknown, onJsonDataLoss: OnJsonDataLoss): string {
  return encodeLimited('progress', MAX_JOB_PROGRESS_BYTES, () =>
    checkJson('progress', progress, JSON.stringify(notPromise(progress)) ?? 'null', onJsonDataLoss),
  );
}

/** Encodes a handler's result as JSON, or as an empty string if there is no result. @internal */
export function encodeResult(result: unknown, onJsonDataLoss: OnJsonDataLoss): string {
  return encodeLimited('result', MAX_JOB_RESULT_BYTES, () =>
    checkJson('result', result, JSON.stringify(notPromise(result)) ?? '', onJsonDataLoss),
  );
}
