import { AsyncResource } from 'node:async_hooks';
import { isDate } from 'node:util/types';
import { argumentError, requireInteger, requireOptions, TidemarkError } from '../../engine/common/errors.ts';
import {
  MAX_JOB_ATTEMPTS,
  MAX_JOB_DELAY_MS,
  MAX_JOB_PROGRESS_BYTES,
  MAX_JOB_RESULT_BYTES,
} from '../limits.ts';
import type { AttemptOutcome, ChildJob, Lease, LeaseListener } from './backend.ts';
import { parseOrigin } from './job-errors.ts';
import { checkJson, encodeLimited, notPromise, type OnJsonDataLoss } from './options.ts';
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
  /** If the job is a dead letter: the job that has failed, with its errors. */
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

  /** Stores any JSON as the job's progress, and emits it to all processes. You need not await it. */
  progress(progress: unknown): Promise<void> {
    return this.#run.progress(progress);
  }

  /** Runs the job again after a delay, without using an attempt. It takes effect when the handler returns. */
  postpone(delayMs: number): Postponed {
    this.#run.postponedMs = waitMs('delayMs', delayMs);
    return POSTPONED;
  }

  /**
   * Runs a function, and stores its result as JSON. Later runs of the job get that result instead. The function
   * runs at least once: again if it throws and has attempts left, or if its run ends before the result
   * is stored. The promise rejects only after the last attempt. A name may be used once in a job.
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

  /** Suspends the job, which frees its slot. After the delay, the handler is called again and gets past this step. */
  sleep(name: string, delayMs: number): Promise<void> {
    const begin = async (now: number) => ({ due: now + waitMs('delayMs', delayMs) });
    return this.#run.useSteps().wait(name, 'sleep', begin) as Promise<void>;
  }

  /** Like `sleep`, until a Date, its JSON, or milliseconds since 1970. */
  sleepUntil(name: string, time: Date | string | number): Promise<void> {
    const due = typeof time === 'string' ? Date.parse(time) : isDate(time) ? time.getTime() : time;
    return this.#run.useSteps().wait(name, 'sleep', async (now) => {
      if (!Number.isFinite(due))
        throw argumentError('sleepUntil takes a Date, its JSON, or milliseconds since 1970', time);
      return { due: now + waitMs('The time from now', due - now) };
    }) as Promise<void>;
  }

  /**
   * Suspends the job until it has a signal of this name, from `queue.signal()`, and resolves to its body. The
   * signal may come earlier. Resolves to undefined after the timeout.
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
   * `queue.result()` does. The child is cancelled with its parent.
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
   * Settles as the wait that ends first, which is the same in every run, and closes those that have not. That cancels their
   * children, and their promises never settle. It takes what `sleep`, `sleepUntil`, `waitFor` and `call` return.
   */
  race<Waits extends Record<string, Promise<unknown>>>(
    name: string,
    waits: Waits,
  ): Promise<RaceResult<Waits>> {
    return this.#run.useSteps().race(name, waits) as Promise<never>;
  }
}

/** Rounds a delay up, and to at least 0, because handlers often compute it from the clock. @internal */
export function waitMs(what: string, delayMs: number): number {
  if (typeof delayMs === 'number' && delayMs <= MAX_JOB_DELAY_MS) return Math.max(0, Math.ceil(delayMs));
  throw argumentError(`${what} must be a number of at most ${MAX_JOB_DELAY_MS} milliseconds`, delayMs);
}

/** What a handler has thrown, which may be undefined itself. @internal */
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

/**
 * What a worker knows of one run of a job.
 *
 * @internal
 */
export class JobRun<Value> implements LeaseListener {
  readonly lease: Lease;
  /** Identifies the call of the handler, which the jobs of a batch share. */
  readonly callNumber: number;
  readonly job: Job<Value>;
  postponedMs: number | undefined = undefined;
  /** What the handler has returned or thrown. Events pass these on, instead of their stored forms. */
  result: unknown = undefined;
  thrown: Thrown = undefined;
  /** Why the worker has given up the run. It is also the reason of the job's signal. */
  abortReason: Error | undefined = undefined;
  /** Telemetry sets `span` and `hasFailed`. */
  span: JobSpan | undefined = undefined;
  hasFailed = false;
  /** Created by the first step. */
  steps: Steps | undefined = undefined;
  readonly #listener: RunListener<Value>;
  /** Most handlers never use their signal, and creating one takes longer than the rest of a job. */
  #controller: AbortController | undefined;
  /** The last call of `progress`. If steps begin later, the job is not suspended before that is stored. */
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

/** Runs each handler in a new copy of one asynchronous context, so that its `enterWith` reaches no other job. @internal */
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

/** Returns an empty string if there is no result. @internal */
export function encodeResult(result: unknown, onJsonDataLoss: OnJsonDataLoss): string {
  return encodeLimited('result', MAX_JOB_RESULT_BYTES, () =>
    checkJson('result', result, JSON.stringify(notPromise(result)) ?? '', onJsonDataLoss),
  );
}
