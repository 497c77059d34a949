// Runs the steps of one run of a job. A handler always starts from the top, and gets the stored outcome of each
// step that has finished. Steps are matched by name. Their promises settle one at a time, in the order in which
// the steps first finished, so a race has the same winner in every run.

import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks';
import { show, TidemarkError } from '../../engine/common/errors.ts';
import { MAX_JOB_RESULT_BYTES, MAX_JOB_STEP_BYTES, MAX_JOB_STEPS } from '../../engine/common/limits.ts';
import { afterMicrotasks, epochMs } from '../../engine/platform/clock.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import { Entry } from '../core/job.ts';
import { requireName } from '../core/job-options.ts';
import type { ErrorData, Outcome } from '../core/outcomes.ts';
import { SortedSet } from '../core/sorted-set.ts';
import type { ChildJob, Lease } from './backend.ts';
import { errorData, toError } from './job-errors.ts';
import { encodeLimited } from './options.ts';
import { outcomeError } from './results.ts';
import { readEntry, type StepEntries, type StoredEvent, type StoredStep } from './step-entries.ts';
import { StepPromise } from './step-promise.ts';
import type { JobSpan } from './tracing.ts';
import type { StepContext } from './types.ts';

/** Another attempt would end with these errors too. */
const FINAL_CODES = /^(INVALID_|UNSUPPORTED$|MESSAGE_TOO_LARGE$|CORRUPT_MESSAGE$)/;
/** How long a run is not suspended where an earlier one was still busy. It doubles each time. */
const BUSY_MS = 10_000;

/** Before Node.js 24 this slows down all promises, so it is enabled only while the functions of steps run. */
const currentStep = new AsyncLocalStorage<Step>();
let runningSteps = 0;

export interface StepsHost {
  readonly clock: Clock;
  readonly queue: string;
  readonly lease: Lease;
  /** The span of the handler's call. */
  readonly span: JobSpan | undefined;
  /** Whether the handler has settled before its first step. */
  readonly hasEnded: boolean;
  /** The handler waits for a promise that will never settle. */
  onBlocked(outcome: Outcome<string>): void;
  /** The attempt fails, whatever the handler does next. */
  onFailed(failure: Failure): void;
  /** Stores an event for the job. */
  signal(name: string, content: string): Promise<unknown>;
  onWarning(error: TidemarkError): void;
}

/** What a handler asks for. All but 'step' are waits. */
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

type StepEnd = Pick<StoredStep, 'result' | 'event' | 'error'> & { readonly finished: number };

class Step {
  readonly name: string;
  readonly request: StepRequest;
  /** How many steps had settled when the handler asked for this one. */
  readonly settledBefore: number;
  /** The function of a step runs in the asynchronous context in which the handler has asked for it. */
  readonly scope: AsyncResource | undefined;
  resolve!: (result: unknown) => void;
  #reject!: (error: unknown) => void;
  readonly promise = new StepPromise((resolve, reject) => {
    this.resolve = resolve;
    this.#reject = reject;
  });
  /** What is stored, or will be. */
  record: StoredStep;
  /** Whether it has failed in this run, and that is not stored. */
  mayRunAgain = false;
  /** What its function has thrown. */
  thrown: unknown;

  constructor(name: string, request: StepRequest, settledBefore: number, started: number) {
    const { type } = request;
    const delayMs = 'delayMs' in request ? request.delayMs : undefined;
    this.name = name;
    this.request = request;
    this.settledBefore = settledBefore;
    this.scope = type === 'step' ? new AsyncResource('TidemarkStep') : undefined;
    this.record = { type, started, due: delayMs === undefined ? undefined : started + delayMs };
  }

  reject(error: unknown): void {
    this.promise.ignoreRejection();
    this.#reject(error);
  }
}

const byName = (one: Step, other: Step): number => (one.name < other.name ? -1 : Number(one !== other));

export class Steps {
  readonly #host: StepsHost;
  #entries: StepEntries | undefined;
  /** Waits end only by what was known at this time, so a signal that came in time beats its timeout. */
  #readAt = 0;
  #events = 0;
  #bytes = 0;
  #lastOrder = 0;
  readonly #all = new Map<string, Step>();
  /** A step goes through these, in this order. Only waits end before they finish, and only functions run. */
  readonly #requested: Step[] = [];
  readonly #ended = new SortedSet<readonly [Step, StepEnd]>(
    (one, other) => one[1].finished - other[1].finished || byName(one[0], other[0]),
  );
  readonly #running = new Set<Step>();
  readonly #finished = new SortedSet<Step>(
    (one, other) => (one.record.order as number) - (other.record.order as number) || byName(one, other),
  );
  readonly #unsettled = new Set<Step>();
  #settledCount = 0;
  /** A failure is stored only once the handler goes on after it. Otherwise the next attempt runs the step again. */
  readonly #unstoredFailures = new Set<Step>();
  readonly #errors = new Map<unknown, Step>();
  #lastWrite: Promise<void> | undefined;
  /** No function starts before the failures that led to it are stored. */
  #barrier: Promise<unknown> | undefined;
  #tasks = 0;
  #state: 'running' | 'blocked' | 'settled';
  /** Once this is set, no step starts or is stored. Functions reject with it, and waits never settle. */
  #aborted: { readonly error: unknown; rejections: number } | undefined;
  /** Such steps never settle, because nothing would catch the errors of their callers. */
  #hasForgottenSteps = false;
  #hasThrown = false;
  #isScheduled = false;
  #onIdle: (() => void) | undefined;
  /** Where the handler seems to be blocked, and since when. */
  #idle = { point: '', sinceMs: 0 };
  /** The event that says that the handler was still busy where the job was suspended. */
  #busyEvent: string | undefined;

  constructor(host: StepsHost) {
    this.#host = host;
    this.#state = host.hasEnded ? 'settled' : 'running';
  }

  get isSuspended(): boolean {
    return this.#state === 'blocked';
  }

  /** `check` checks the handler's arguments. A mistake fails the job, even if the handler catches it. */
  request(name: string, check: () => StepRequest): Promise<unknown> {
    this.#onContinued();
    let step: Step;
    try {
      step = new Step(name, check(), this.#settledCount, epochMs(this.#host.clock));
      if (this.#aborted === undefined) this.#checkName(name);
    } catch (error) {
      this.#fail(error);
      step = new Step(name, { type: 'step', run: () => undefined }, 0, epochMs(this.#host.clock));
    }
    step.promise.onAwaited = () => this.#onAwaited(step);
    if (this.#aborted === undefined) this.#all.set(name, step);
    this.#unsettled.add(step);
    this.#requested.push(step);
    this.#schedule();
    return step.promise;
  }

  /** Keeps the job from being suspended until a task has settled. */
  track<T>(task: Promise<T>): Promise<T> {
    this.#tasks++;
    task.then(this.#onTaskSettled, (error) => {
      this.#fail(error);
      this.#onTaskSettled();
    });
    return task;
  }

  abort(error: unknown): void {
    this.#aborted ??= { error, rejections: 0 };
    this.#schedule();
  }

  /** Call this when the handler has settled. Resolves once no step is running, and never if it was blocked. */
  async end(thrown: Failure | undefined): Promise<Failure | undefined> {
    this.#onContinued();
    if (this.#state === 'blocked') return new Promise(() => undefined);
    this.#state = 'settled';
    this.#hasThrown = thrown !== undefined;
    const failure = thrown === undefined ? this.#checkAwaited() : this.#failureOf(thrown.error);
    await new Promise<void>((resolve) => {
      this.#onIdle = resolve;
      this.#schedule();
    });
    return failure;
  }

  /** A wait cannot end while a function runs, so one that awaits it would never return. */
  #onAwaited(step: Step): void {
    const outer = step.scope === undefined && this.#unsettled.has(step) ? this.#outerStep : undefined;
    this.#schedule();
    if (outer === undefined) return;
    const error = invalidStep(
      `The step ${show(step.name)} is awaited inside the step ${show(outer.name)}. Await it before that step.`,
    );
    this.#fail(error);
    step.reject(error);
  }

  /** The step of this job whose function is calling. */
  get #outerStep(): Step | undefined {
    const step = currentStep.getStore();
    return step !== undefined && this.#running.has(step) ? step : undefined;
  }

  #fail(error: unknown): void {
    if (this.#aborted !== undefined || this.#state === 'blocked') return;
    this.abort(error);
    if (this.#state === 'running')
      this.#host.onFailed({ error, isFinal: error instanceof TidemarkError && FINAL_CODES.test(error.code) });
  }

  #checkName(name: string): void {
    requireName('The name of a step', name);
    const outer = this.#outerStep;
    if (outer !== undefined)
      throw invalidStep(
        `The step ${show(name)} was started inside the step ${show(outer.name)}. Move it out of that step's function.`,
      );
    if (this.#all.has(name))
      throw invalidStep(
        `The job has two steps named ${show(name)}. In a loop, add an id or an index to the name.`,
      );
    if (this.#all.size === MAX_JOB_STEPS)
      throw invalidStep(
        `A job may have at most ${MAX_JOB_STEPS} steps. Move some of them into children, with job.call().`,
      );
  }

  /** A handler may return before a step that can have lost a race, because another one has settled. */
  #checkAwaited(): Failure | undefined {
    const count = this.#settledCount;
    const isForgotten = (step: Step): boolean => {
      const { promise, settledBefore, request } = step;
      if (!promise.wasAwaited) return true;
      // A sleep or a signal that is left behind loses no work, so its rival may also have settled earlier.
      return (
        this.#unsettled.has(step) && promise.isAwaited && count === ('delayMs' in request ? 0 : settledBefore)
      );
    };
    const step = [...this.#all.values()].find(isForgotten);
    if (step === undefined) return undefined;
    this.#hasForgottenSteps = true;
    const message = `The handler has returned without awaiting the step ${show(step.name)}. Await each step, or pass them to Promise.all().`;
    return { error: invalidStep(message), isFinal: true };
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

  readonly #onTaskSettled = (): void => {
    this.#tasks--;
    this.#schedule();
  };

  readonly #schedule = (): void => {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    afterMicrotasks(this.#advance);
  };

  /** Runs when the handler has got as far as it can without I/O. */
  readonly #advance = (): void => {
    this.#isScheduled = false;
    if (this.#state === 'blocked') return;
    try {
      if (this.#aborted !== undefined) this.#unwind(this.#aborted);
      else if (this.#state === 'settled') this.#drain();
      else if (this.#entries !== undefined) this.#proceed(this.#entries);
      else if (this.#tasks === 0) this.track(this.#read());
    } catch (error) {
      this.#fail(error);
    }
  };

  #proceed(entries: StepEntries): void {
    for (const step of this.#requested.splice(0)) this.#start(entries, step);
    // A timer ends only when nothing else can go on. The handler may yet ask for a signal that came before it.
    for (let next = this.#ended.first; next !== undefined; next = this.#ended.first) {
      const [step, end] = next;
      if ((end.event ?? end.error) === undefined && this.#tasks + this.#finished.size > 0) break;
      this.#ended.delete(next);
      this.#host.span?.step(step.name, step.record.type, step.record.started)?.end(end.error);
      this.track(this.#finish(step, { ...end, finished: Math.max(step.record.started, end.finished) }));
    }
    if (this.#finished.size > 0) this.#settleNext();
    else if (this.#tasks === 0) this.#suspendIfBlocked(entries);
  }

  /** Lets the functions that were running when the handler settled finish, so that their callers can clean up. */
  #drain(): void {
    for (const step of this.#hasForgottenSteps ? [] : this.#requested.splice(0)) {
      const message = `The step ${show(step.name)} of the job ${show(this.#host.lease.id)} does not run, because its handler has ended.`;
      if (step.scope === undefined) continue;
      // Without a failure, the handler has probably not awaited this branch, and nothing would catch an error.
      if (this.#errors.size > 0 || this.#hasThrown) step.reject(invalidStep(message));
      else this.#host.onWarning(invalidStep(`${message} Await each step.`));
    }
    if (this.#finished.size > 0 && !this.#hasForgottenSteps) this.#settleNext();
    else if (this.#tasks === 0) this.#onIdle?.();
  }

  #unwind(aborted: { readonly error: unknown; rejections: number }): void {
    let isBlocked = false;
    for (const step of this.#hasForgottenSteps ? [] : this.#unsettled) {
      // A handler that catches these errors in a loop would never let the event loop run.
      if (step.scope === undefined || aborted.rejections > MAX_JOB_STEPS)
        isBlocked ||= step.promise.isAwaited;
      else if (!this.#running.has(step)) {
        aborted.rejections++;
        this.#unsettled.delete(step);
        step.reject(aborted.error);
        this.#schedule();
      }
    }
    if (this.#running.size > 0 || this.#isScheduled) return;
    if (this.#state === 'settled') this.#onIdle?.();
    else if (isBlocked) this.#block({ type: 'released' });
  }

  async #read(): Promise<void> {
    this.#readAt = epochMs(this.#host.clock);
    const entries = await this.#host.lease.readSteps();
    for (const [name, content = ''] of entries) {
      if (!name.startsWith(Entry.STEP)) this.#events++;
      else this.#bytes += content.length;
      // `#finish` writes the order first, so steps that the handler no longer asks for need not be parsed.
      this.#lastOrder = Math.max(this.#lastOrder, Number(/^\{"order":(\d+)/.exec(content)?.[1] ?? 0));
    }
    this.#entries = entries;
  }

  #start(entries: StepEntries, step: Step): void {
    const { name, request } = step;
    const stored = readEntry<StoredStep>(entries, Entry.STEP + name);
    if (stored !== undefined && stored.type !== request.type)
      throw invalidStep(
        `The step ${show(name)} was stored by job.${stored.type}(), and is now job.${request.type}(). Give it a new name.`,
      );
    step.record = stored ?? step.record;
    if (stored?.order !== undefined) {
      this.#finished.add(step);
      return;
    }
    this.#storeFailures();
    const end = this.#endOf(entries, step);
    if (request.type === 'step') this.track(this.#run(step, request.run));
    else if (end !== undefined) this.#ended.add([step, end]);
    else if (stored === undefined) this.track(this.#begin(step));
  }

  /** Returns how a wait has ended, if it has. */
  #endOf(entries: StepEntries, { name, record: { type, due, child } }: Step): StepEnd | undefined {
    const event = child ? Entry.CHILD + child.id : Entry.SIGNAL + name;
    const found = type === 'waitFor' || child ? readEntry<StoredEvent>(entries, event) : undefined;
    if (found !== undefined) {
      const error = child && outcomeError(child.id, found.state ?? 'removed', found.content);
      if (error === undefined) return { finished: found.time, event };
      return { finished: found.time, error: { ...errorData(error), cause: error.cause as ErrorData } };
    }
    // A new wait is not over, even if the wall clock has been set back since the entries were read.
    if (due === undefined || !entries.has(Entry.STEP + name)) return undefined;
    const firedAt = readEntry<StoredEvent>(entries, Entry.TIMER + name)?.time;
    return firedAt !== undefined || due < this.#readAt
      ? { finished: Math.min(due, firedAt ?? due) }
      : undefined;
  }

  /** Stores that a wait has begun. The backend sends a child together with that. */
  async #begin(step: Step): Promise<void> {
    const { request } = step;
    const child = request.type === 'call' ? await request.prepare(this.#host.span?.inject()) : undefined;
    if (child) step.record = { ...step.record, child: { queue: child.queue, id: child.job.id } };
    await this.#write(step, child);
  }

  async #run(step: Step, run: (context: StepContext) => unknown): Promise<void> {
    if (this.#barrier !== undefined) await this.#barrier;
    if (this.#aborted !== undefined) return;
    const { queue, lease } = this.#host;
    const span = this.#host.span?.step(step.name, 'step');
    const context = new Context([queue, lease.id, lease.sentAt, step.name]);
    const call = (): unknown => currentStep.run(step, run, context);
    let end: Omit<StepEnd, 'finished'>;
    this.#running.add(step);
    runningSteps++;
    try {
      end = { result: await step.scope?.runInAsyncScope(span === undefined ? call : () => span.run(call)) };
    } catch (thrown) {
      step.thrown = thrown;
      end = { error: errorData(thrown) };
    }
    this.#running.delete(step);
    if (--runningSteps === 0) currentStep.disable();
    span?.end(end.error);
    this.#schedule();
    await this.#finish(step, { finished: epochMs(this.#host.clock), ...end });
  }

  async #finish(step: Step, end: StepEnd): Promise<void> {
    step.record = { order: ++this.#lastOrder, ...step.record, ...end };
    step.mayRunAgain = end.error !== undefined;
    // A failure is not written yet, but must not overtake the steps before it.
    await (step.mayRunAgain ? this.#lastWrite : this.#write(step));
    this.#finished.add(step);
  }

  #write(step: Step, child?: ChildJob): Promise<void> | undefined {
    // A function that has returned because of the job's signal has probably not finished its work.
    if (this.#aborted !== undefined) return undefined;
    const content = encodeLimited(`result of the step '${step.name}'`, MAX_JOB_RESULT_BYTES, () =>
      JSON.stringify(step.record),
    );
    this.#bytes += content.length;
    if (this.#bytes > MAX_JOB_STEP_BYTES)
      throw invalidStep(
        `The steps of a job may have about ${MAX_JOB_STEP_BYTES} bytes in all. Store large data elsewhere.`,
      );
    // The first run gets the decoded result too, so that all runs see the same.
    step.record = JSON.parse(content);
    step.mayRunAgain = false;
    this.#lastWrite = this.#host.lease.writeStep(Entry.STEP + step.name, content, child);
    return this.#lastWrite;
  }

  /** Stores the failures that the handler has seen. */
  #storeFailures(): void {
    for (const step of this.#unstoredFailures)
      if (step.promise.wasAwaited && this.#unstoredFailures.delete(step))
        this.#barrier = this.track(Promise.resolve(this.#write(step)));
  }

  #settleNext(): void {
    const step = this.#finished.first as Step;
    const { result, event, error } = step.record;
    const value =
      event === undefined ? result : readEntry<StoredEvent>(this.#entries as StepEntries, event)?.content;
    this.#finished.delete(step);
    this.#settledCount++;
    this.#unsettled.delete(step);
    this.#schedule();
    if (error === undefined) step.resolve(value);
    else {
      const decoded = toError(error);
      this.#errors.set(decoded, step);
      if (step.mayRunAgain) this.#unstoredFailures.add(step);
      step.reject(decoded);
    }
  }

  #suspendIfBlocked(entries: StepEntries): void {
    const waits = [...this.#unsettled].filter(({ promise }) => promise.isAwaited);
    if (waits.length === 0) return;
    const point = `${Entry.BUSY}${this.#all.size} ${this.#settledCount} `;
    let busyRuns = 0;
    while (entries.has(point + busyRuns)) busyRuns++;
    if (this.#idle.point !== point) this.#idle = { point, sinceMs: this.#host.clock.nowMs() };
    const leftMs = this.#idle.sinceMs + BUSY_MS * (2 ** busyRuns - 1) - this.#host.clock.nowMs();
    if (leftMs > 0) {
      this.#host.clock.schedule(leftMs, this.#schedule);
      return;
    }
    let timer: { name: string; delayMs: number } | undefined;
    for (const {
      name,
      record: { started, due },
    } of waits) {
      // The wall clock may have been set back.
      const delayMs =
        due === undefined ? undefined : Math.max(0, due - Math.max(started, epochMs(this.#host.clock)));
      if (delayMs !== undefined && (timer === undefined || delayMs < timer.delayMs))
        timer = { name, delayMs };
    }
    this.#busyEvent = point + busyRuns;
    this.#block({ type: 'suspended', events: this.#events, timer });
  }

  #block(outcome: Outcome<string>): void {
    this.#state = 'blocked';
    this.#host.onBlocked(outcome);
  }

  /**
   * Nothing shows that a handler is also waiting for I/O outside of a step, until it goes on. The job then runs
   * again, and is not suspended at once at the same point.
   */
  #onContinued(): void {
    const event = this.#busyEvent;
    if (event === undefined) return;
    const { queue, lease, signal, onWarning } = this.#host;
    const warn = (what: string): void =>
      onWarning(
        invalidStep(
          `The handler of the job ${show(lease.id)} in the queue '${queue}' has gone on after the job was suspended. Move its I/O into a job.step(). ${what}`,
        ),
      );
    this.#busyEvent = undefined;
    signal(event, JSON.stringify({ time: epochMs(this.#host.clock) } satisfies StoredEvent)).then(
      () => warn('The job runs again.'),
      (error) => warn(`The job could not be resumed: ${error.message}`),
    );
  }
}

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
