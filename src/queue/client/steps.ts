// Runs the steps of one run of a job. A handler always starts from the top, and gets the stored outcome of each
// step that has finished. Steps are matched by name. Their promises settle one at a time, in the order in which
// the steps first finished, so a race has the same winner in every run.

import { AsyncLocalStorage } from 'node:async_hooks';
import { show, TidemarkError } from '../../engine/common/errors.ts';
import { MAX_JOB_RESULT_BYTES, MAX_JOB_STEP_BYTES, MAX_JOB_STEPS } from '../../engine/common/limits.ts';
import { sinceEpochMs } from '../../engine/common/wall-time.ts';
import { afterMicrotasks, wallClock } from '../../engine/platform/clock.ts';
import { Entry } from '../core/job.ts';
import { requireName } from '../core/job-options.ts';
import type { ErrorData, Outcome } from '../core/job-queue.ts';
import { SortedSet } from '../core/sorted-set.ts';
import type { ChildJob, Lease } from './backend.ts';
import { errorData, toError } from './job-errors.ts';
import { encodeLimited } from './options.ts';
import { outcomeError } from './results.ts';
import { readEntry, type StepEntries, type StoredEvent, type StoredStep } from './step-entries.ts';
import type { JobSpan } from './tracing.ts';
import type { StepContext } from './types.ts';

/** Another attempt would end with these errors too. */
const FINAL_CODES = /^(INVALID_|UNSUPPORTED$|MESSAGE_TOO_LARGE$|CORRUPT_MESSAGE$)/;
const currentStep = new AsyncLocalStorage<Step>();
const now = (): number => sinceEpochMs(wallClock());

type Suspension = Extract<Outcome, { type: 'suspended' }>;

export interface StepsHost {
  readonly queue: string;
  readonly lease: Lease;
  /** The span of the handler's call. */
  readonly span: JobSpan | undefined;
  /** Whether the handler has settled before its first step. */
  readonly hasEnded: boolean;
  onSuspended(outcome: Suspension): void;
  /** Stores an event for the job. */
  signal(name: string, content: string): Promise<unknown>;
  onWarning(error: TidemarkError): void;
}

/** What a handler asks for. */
type StepRequest =
  | { readonly type: 'step'; run(context: StepContext): unknown }
  | { readonly type: 'sleep' | 'waitFor'; readonly delayMs: number | undefined }
  | { readonly type: 'call'; prepare(trace: string | undefined): Promise<ChildJob> };

/** Why an attempt fails. With `isFinal`, no other attempt follows. */
export interface Failure {
  readonly error: unknown;
  readonly isFinal?: boolean;
  /** The step whose error the handler has not caught. */
  readonly step?: string;
}

/** Reports that it is awaited. `await` calls `then` on every promise that is not a plain one. */
class StepPromise extends Promise<unknown> {
  static override readonly [Symbol.species] = Promise;
  onAwaited: (() => void) | undefined;

  // biome-ignore lint/suspicious/noThenProperty: It is a promise.
  override then<A, B>(
    onValue?: ((value: unknown) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.onAwaited?.();
    return super.then(onValue, onError);
  }
}

class Step {
  readonly owner: Steps;
  readonly name: string;
  readonly request: StepRequest;
  /** How many steps had settled when the handler asked for this one. */
  readonly settledBefore: number;
  resolve!: (result: unknown) => void;
  #reject!: (error: unknown) => void;
  readonly promise = new StepPromise((resolve, reject) => {
    this.resolve = resolve;
    this.#reject = reject;
  });
  isRunning = false;
  stored: StoredStep | undefined;
  /** Whether it has failed in this run, and that is not stored. */
  mayRunAgain = false;
  /** What its function has thrown. */
  thrown: unknown;

  constructor(owner: Steps, name: string, request: StepRequest, settledBefore: number) {
    this.owner = owner;
    this.name = name;
    this.request = request;
    this.settledBefore = settledBefore;
  }

  /** A step that is not awaited fails its job, and not the process. */
  reject(error: unknown): void {
    Promise.prototype.then.call(this.promise, undefined, () => undefined);
    this.#reject(error);
  }
}

type Finished = Step & { stored: StoredStep & { order: number } };

export class Steps {
  readonly #host: StepsHost;
  #entries: StepEntries | undefined;
  /** Waits end only by what was known at this time, so a signal that came in time beats its timeout. */
  #readAt = 0;
  #events = 0;
  #bytes = 0;
  #lastOrder = 0;
  readonly #names = new Set<string>();
  readonly #unsettled = new Set<Step>();
  readonly #notAwaited = new Set<Step>();
  #requested: Step[] = [];
  readonly #finished = new SortedSet<Finished>(
    (one, other) => one.stored.order - other.stored.order || (one.name < other.name ? -1 : +(one !== other)),
  );
  /** Failures are stored only once the handler goes on after them. Otherwise the next attempt runs the step again. */
  #caught: Step[] = [];
  readonly #errors = new Map<unknown, Step>();
  /** No step starts before the failures that led to it are stored. */
  #barrier: Promise<unknown> | undefined;
  /** How many tasks are under way, and how many of them are the functions of steps. */
  #tasks = 0;
  #running = 0;
  #state: 'running' | 'suspended' | 'returned' | 'thrown';
  #failure: Failure | undefined;
  #isScheduled = false;
  #onIdle: (() => void) | undefined;
  /** The event that says that the handler was still busy where it was suspended. */
  #busyEvent = '';

  constructor(host: StepsHost) {
    this.#host = host;
    this.#state = host.hasEnded ? 'returned' : 'running';
  }

  get isSuspended(): boolean {
    return this.#state === 'suspended';
  }

  /** `check` checks the handler's arguments. A mistake fails the job, even if the handler catches it. */
  request(name: string, check: () => StepRequest): Promise<unknown> {
    if (this.#state !== 'running') {
      if (this.#state === 'returned')
        this.#warn(
          `has started the step ${show(name)} after it had ended, so that step does not run. Await each step`,
        );
      this.#onContinued();
      return new Promise(() => undefined);
    }
    let request = NO_REQUEST;
    try {
      this.#checkName(name);
      request = check();
    } catch (error) {
      this.abort(error);
    }
    const step = new Step(this, name, request, this.#settled);
    step.promise.onAwaited = () => {
      if (this.#notAwaited.delete(step)) this.#schedule();
    };
    this.#names.add(name);
    this.#unsettled.add(step);
    this.#notAwaited.add(step);
    this.#requested.push(step);
    this.#schedule();
    return step.promise;
  }

  /** Keeps the job from being suspended until a task has settled. */
  track<T>(task: Promise<T>): Promise<T> {
    this.#tasks++;
    const onSettled = (): void => {
      this.#tasks--;
      this.#schedule();
    };
    task.then(onSettled, (error) => {
      this.abort(error);
      onSettled();
    });
    return task;
  }

  /** Rejects all steps, and stores no more. A running step rejects once its function has settled. */
  abort(error: unknown): void {
    this.#failure ??= { error, isFinal: error instanceof TidemarkError && FINAL_CODES.test(error.code) };
    this.#schedule();
  }

  /** Call this when the handler has settled. Resolves once no step is running, and never after a suspension. */
  async end(thrown: Failure | undefined): Promise<Failure | undefined> {
    if (this.isSuspended) {
      this.#onContinued();
      return new Promise(() => undefined);
    }
    this.#state = thrown === undefined ? 'returned' : 'thrown';
    const failure =
      this.#failure ?? (thrown === undefined ? this.#checkAwaited() : this.#failureOf(thrown.error));
    await new Promise<void>((resolve) => {
      this.#onIdle = resolve;
      this.#schedule();
    });
    return failure;
  }

  get #settled(): number {
    return this.#names.size - this.#unsettled.size;
  }

  #checkName(name: string): void {
    requireName('The name of a step', name);
    const outer = currentStep.getStore();
    if (outer?.owner === this && outer.isRunning)
      throw invalidStep(
        `The step ${show(name)} was started inside the step ${show(outer.name)}. Move it out of that step's function.`,
      );
    if (this.#names.has(name))
      throw invalidStep(
        `The job has two steps named ${show(name)}. In a loop, add an id or an index to the name.`,
      );
    if (this.#names.size === MAX_JOB_STEPS)
      throw invalidStep(
        `A job may have at most ${MAX_JOB_STEPS} steps. Move some of them into children, with job.call().`,
      );
  }

  /** A wait may be left behind if it has lost a race, that is, if another step has settled meanwhile. */
  #checkAwaited(): Failure | undefined {
    const isLeft = ({ request, settledBefore }: Step) =>
      request.type === 'step' || settledBefore === this.#settled;
    const step = [...this.#notAwaited][0] ?? [...this.#unsettled].find(isLeft);
    const message = `The handler has returned without awaiting the step ${show(step?.name)}. Await each step, or pass them to Promise.all().`;
    return step && { error: invalidStep(message), isFinal: true };
  }

  /** Another attempt would get the same error from a child, and from a step whose failure is stored. */
  #failureOf(error: unknown): Failure | undefined {
    const step = this.#errors.get(error);
    return (
      step && {
        error: step.thrown ?? error,
        step: step.name,
        isFinal: step.request.type === 'call' || !step.mayRunAgain,
      }
    );
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    afterMicrotasks(this.#advance);
  }

  /** Runs when the handler has got as far as it can without I/O. */
  readonly #advance = (): void => {
    this.#isScheduled = false;
    if (this.#onIdle !== undefined) {
      if ((this.#failure === undefined ? this.#tasks : this.#running) === 0) this.#onIdle();
    } else if (this.#failure !== undefined) {
      for (const step of this.#unsettled) if (!step.isRunning) step.reject(this.#failure.error);
    } else if (this.#entries === undefined) {
      if (this.#tasks === 0) this.track(this.#read());
    } else if (this.#state === 'running')
      try {
        this.#start(this.#entries, this.#requested.splice(0));
        if (this.#finished.size > 0) this.#settleNext(this.#entries);
        else if (this.#tasks === 0) this.#suspendIfBlocked(this.#entries);
      } catch (error) {
        this.abort(error);
      }
  };

  async #read(): Promise<void> {
    this.#readAt = now();
    const entries = await this.#host.lease.readSteps();
    for (const [name, content = ''] of entries) {
      if (!name.startsWith(Entry.STEP)) this.#events++;
      else this.#bytes += content.length;
      this.#lastOrder = Math.max(this.#lastOrder, Number(/^\{"order":(\d+)/.exec(content)?.[1] ?? 0));
    }
    this.#entries = entries;
  }

  #start(entries: StepEntries, steps: readonly Step[]): void {
    const ended: [Step, Partial<StoredStep> & { finished: number }][] = [];
    for (const step of steps) {
      const { name, request } = step;
      const before = readEntry<StoredStep>(entries, Entry.STEP + name);
      if (before !== undefined && before.type !== request.type)
        throw invalidStep(
          `The step ${show(name)} was stored by job.${before.type}(), and is now job.${request.type}(). Give it a new name.`,
        );
      const started = now();
      const due =
        'delayMs' in request && request.delayMs !== undefined ? started + request.delayMs : undefined;
      step.stored = before ?? { type: request.type, started, due };
      if (before?.order !== undefined) {
        this.#finished.add(step as Finished);
        continue;
      }
      this.#storeCaught();
      const end = this.#endOf(entries, name, step.stored);
      if (request.type === 'step') this.track(this.#run(step, request.run));
      else if (end !== undefined) ended.push([step, end]);
      else if (before === undefined) this.track(this.#begin(step));
    }
    ended.sort(([, one], [, other]) => one.finished - other.finished);
    for (const [step, end] of ended) {
      const { type, started } = step.stored as StoredStep;
      const span = this.#host.span?.step(step.name, type, started);
      if (end.error !== undefined) span?.fail(end.error);
      span?.end();
      this.track(this.#finish(step, { ...end, finished: Math.max(started, end.finished) }));
    }
  }

  /** Returns how a wait has ended, if it has. */
  #endOf(entries: StepEntries, name: string, { type, due, child }: StoredStep) {
    const event = child ? Entry.CHILD + child.id : Entry.SIGNAL + name;
    const found = type === 'waitFor' || child ? readEntry<StoredEvent>(entries, event) : undefined;
    if (found !== undefined) {
      const error = child && outcomeError(child.id, found.state ?? 'removed', found.content);
      if (error === undefined) return { finished: found.time, event };
      return { finished: found.time, error: { ...errorData(error), cause: error.cause as ErrorData } };
    }
    if (due === undefined) return undefined;
    const firedAt = readEntry<StoredEvent>(entries, Entry.TIMER + name)?.time;
    return firedAt !== undefined || due < this.#readAt
      ? { finished: Math.min(due, firedAt ?? due) }
      : undefined;
  }

  /** Stores that a wait has begun. The backend sends a child together with that. */
  async #begin(step: Step): Promise<void> {
    const { request } = step;
    const child = request.type === 'call' ? await request.prepare(this.#host.span?.inject()) : undefined;
    if (child)
      step.stored = { ...(step.stored as StoredStep), child: { queue: child.queue, id: child.job.id } };
    await this.#write(step, child);
  }

  async #run(step: Step, run: (context: StepContext) => unknown): Promise<void> {
    if (this.#barrier !== undefined) await this.#barrier;
    if (this.#failure !== undefined) return;
    const { queue, lease } = this.#host;
    const span = this.#host.span?.step(step.name, 'step');
    const context = new Context([queue, lease.id, lease.sentAt, step.name]);
    const call = (): unknown => currentStep.run(step, run, context);
    let end: Partial<StoredStep>;
    step.isRunning = true;
    this.#running++;
    try {
      end = { result: await (span === undefined ? call() : span.run(call)) };
    } catch (thrown) {
      step.thrown = thrown;
      end = { error: errorData(thrown) };
    }
    step.isRunning = false;
    this.#running--;
    if (end.error !== undefined) span?.fail(end.error);
    span?.end();
    await this.#finish(step, { finished: now(), ...end });
  }

  async #finish(step: Step, end: Partial<StoredStep>): Promise<void> {
    step.stored = { order: ++this.#lastOrder, ...(step.stored as StoredStep), ...end };
    step.mayRunAgain = end.error !== undefined;
    if (!step.mayRunAgain) await this.#write(step);
    this.#finished.add(step as Finished);
  }

  #write(step: Step, child?: ChildJob): Promise<void> | undefined {
    // A function that has returned because of the job's signal has probably not finished its work.
    if (this.#failure !== undefined) return undefined;
    const what = `result of the step '${step.name}'`;
    const content = encodeLimited(what, MAX_JOB_RESULT_BYTES, () => JSON.stringify(step.stored));
    this.#bytes += content.length;
    if (this.#bytes > MAX_JOB_STEP_BYTES)
      throw invalidStep(
        `The steps of a job may have ${MAX_JOB_STEP_BYTES} bytes in all. Store large data elsewhere.`,
      );
    // The first run gets the decoded result too, so that all runs see the same.
    step.stored = JSON.parse(content);
    step.mayRunAgain = false;
    return this.#host.lease.writeStep(Entry.STEP + step.name, content, child);
  }

  #storeCaught(): void {
    if (this.#caught.length === 0) return;
    const writes = this.#caught.splice(0).map((step) => this.#write(step));
    this.#barrier = this.track(Promise.all([this.#barrier, ...writes]));
  }

  #settleNext(entries: StepEntries): void {
    const step = this.#finished.first as Finished;
    const { result, event, error } = step.stored;
    const value = event === undefined ? result : readEntry<StoredEvent>(entries, event)?.content;
    this.#finished.delete(step);
    this.#unsettled.delete(step);
    this.#schedule();
    if (error === undefined) step.resolve(value);
    else {
      const decoded = toError(error);
      this.#errors.set(decoded, step);
      if (step.mayRunAgain) this.#caught.push(step);
      step.reject(decoded);
    }
  }

  #suspendIfBlocked(entries: StepEntries): void {
    const waits = [...this.#unsettled].filter((step) => !this.#notAwaited.has(step));
    this.#busyEvent = `${Entry.BUSY}${this.#names.size} ${this.#settled}`;
    if (waits.length === 0 || entries.has(this.#busyEvent)) return;
    this.#storeCaught();
    if (this.#tasks > 0) return;
    let timer: Suspension['timer'];
    for (const { name, stored } of waits) {
      const { started, due } = stored as StoredStep;
      // The wall clock may have been set back.
      const delayMs = due === undefined ? undefined : Math.max(0, due - Math.max(started, now()));
      if (delayMs !== undefined && (timer === undefined || delayMs < timer.delayMs))
        timer = { name, delayMs };
    }
    this.#state = 'suspended';
    this.#host.onSuspended({ type: 'suspended', events: this.#events, timer });
  }

  /**
   * Nothing shows that a handler is waiting for I/O outside of a step, until it goes on. The job then runs again,
   * and is not suspended at the same point.
   */
  #onContinued(): void {
    if (!this.isSuspended || this.#busyEvent === '') return;
    // The job may have finished meanwhile.
    this.#host
      .signal(this.#busyEvent, JSON.stringify({ time: now() } satisfies StoredEvent))
      .catch(() => undefined);
    this.#busyEvent = '';
    this.#warn('has gone on after the job was suspended, so it runs again. Move its I/O into a job.step()');
  }

  #warn(what: string): void {
    const { queue, lease } = this.#host;
    this.#host.onWarning(
      invalidStep(`The handler of the job ${show(lease.id)} in the queue '${queue}' ${what}.`),
    );
  }
}

const NO_REQUEST: StepRequest = { type: 'sleep', delayMs: undefined };

function invalidStep(message: string): TidemarkError {
  return new TidemarkError('INVALID_STEP', message);
}

class Context implements StepContext {
  readonly #identity: readonly unknown[];

  constructor(identity: readonly unknown[]) {
    this.#identity = identity;
  }

  /** Most steps never use it. */
  get idempotencyKey(): string {
    const { createHash } = process.getBuiltinModule('node:crypto');
    return createHash('sha256').update(JSON.stringify(this.#identity)).digest('hex').slice(0, 32);
  }
}
