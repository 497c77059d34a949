// Runs and replays the steps of one run of a job. docs/queue/steps.md describes the behaviour that users see.
//
// Each call such as job.step() starts an async task, which advances its step as far as possible in this run. If all
// tasks are done and a step is still pending, that step has to wait for a later run, so the job is suspended. A "wait"
// is a step that job.sleep(), sleepUntil(), waitFor() or call() has created.
//
// Each finished step is stored with an `endPosition`, which records the order in which the steps ended. Their promises
// settle in that order, one at a time, and the handler gets to react to each before the next settles. So during a
// replay, the handler sees the steps end in the same order as it did originally.

import { AsyncLocalStorage } from 'node:async_hooks';
import { checkJson } from '../../engine/client/json-loss.ts';
import { isPlainObject, isUnrecoverable, show, type TidemarkError } from '../../engine/common/errors.ts';
import { afterMicrotasks, epochMs } from '../../engine/platform/clock.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import { isEvent, StepEntry } from '../core/job.ts';
import { backoffMs, digest, requireName } from '../core/job-options.ts';
import type { Outcome } from '../core/outcomes.ts';
import { SortedSet } from '../core/sorted-set.ts';
import {
  parseObject,
  type StepType,
  type StoredEvent,
  type StoredStep,
  withoutFailure,
} from '../core/steps.ts';
import { compareText } from '../core/task.ts';
import { MAX_JOB_DELAY_MS, MAX_JOB_RESULT_BYTES, MAX_JOB_STEP_BYTES, MAX_JOB_STEPS } from '../limits.ts';
import type { ChildJob, Lease } from './backend.ts';
import { errorData, retryAfterMs, toError } from './job-errors.ts';
import { encodeLimited } from './options.ts';
import { POSTPONED } from './postponed.ts';
import {
  endByEvent,
  endByTimer,
  entriesOf,
  inOrderOfEnds,
  invalidStep,
  NO_ENTRIES,
  readEntry,
  resultOf,
  type StepEnd,
  timerName,
  tooManyBytes,
} from './step-entries.ts';
import type { JobSpan } from './tracing.ts';
import type { StepContext } from './types.ts';

/**
 * The step whose function is running, used to detect nested steps. Before Node.js 24, an AsyncLocalStorage slows down
 * all promises, so it is enabled only while a step runs.
 */
const currentStep = new AsyncLocalStorage<Step>();
let runningSteps = 0;
/**
 * The `StepEnd.number` for a job.step() whose function ends in this run. It sorts the step after all waits that were
 * ended by a signal or a child, because those events were stored before the function ran.
 */
const AFTER_ALL_EVENTS = Number.MAX_SAFE_INTEGER;
/** How long a run that has timed out waits for its running steps, before the job's signal aborts. */
const TIMEOUT_GRACE_MS = 5_000;

/** The run that the steps belong to, and the callbacks of its worker. */
export interface RunContext {
  readonly clock: Clock;
  readonly queue: string;
  readonly lease: Lease;
  /** The span of the handler's call. */
  readonly span: JobSpan | undefined;
  /** Whether the handler had already settled when the first step was called, for example from a leftover callback. */
  readonly hasEnded: boolean;
  /** Ends the run with this outcome instead of the handler's own, for example because the job is being suspended. */
  onBlocked(outcome: Outcome<string>): void;
  /** Called if the handler misused a step, or if steps cannot be read or written. The worker must abort the run. */
  onError(error: unknown): void;
  /** Called when a step's function has thrown, and the step will be retried. */
  onRetrying(step: string, attempt: number, error: unknown): void;
  /** Called if a step's result loses data in JSON, for example because a Map becomes {}. */
  onJsonDataLoss(problem: string, step: string): void;
  onWarning(error: TidemarkError): void;
}

/**
 * Computes the due time or the child job of a new wait. It is not called during a replay, which uses the stored wait
 * and ignores the handler's arguments.
 */
export type Begin = (now: number, trace: string | undefined) => Promise<{ due?: number; child?: ChildJob }>;

/**
 * The state of a run:
 *
 * - running: the handler is running, and can start steps.
 * - returned, thrown: the handler has settled, or timed out ('thrown'). Steps that have started may still finish.
 * - aborted: the worker has given up the run, for example after a cancellation. Nothing more is stored.
 * - suspended: the job waits for a later run, and its slot is free. Calling a step now causes a warning.
 * - released: like 'suspended', the slot is free, but calls of steps are ignored without a warning.
 */
type State = 'running' | 'returned' | 'thrown' | 'aborted' | 'suspended' | 'released';

/** A promise that records whether it was awaited, so that the worker can warn about a failed step that was not. */
class StepPromise extends Promise<unknown> {
  static override readonly [Symbol.species] = Promise;
  #isAwaited = false;

  get isAwaited(): boolean {
    return this.#isAwaited;
  }

  // biome-ignore lint/suspicious/noThenProperty: it is a promise
  override then(...callbacks: Parameters<Promise<unknown>['then']>): Promise<never> {
    this.#isAwaited = true;
    return super.then(...callbacks) as Promise<never>;
  }
}

class Step {
  readonly name: string;
  /** The step as it is stored, or as it will be if it is new. */
  record: StoredStep;
  /** Resolves when this run can do no more for the step: it has either finished, or has to wait for a later run. */
  task: Promise<void> | undefined;
  /** Whether `task` is done. `promise` settles only after that, and after the promises of steps that ended earlier. */
  isReady = false;
  isRunning = false;
  /** The step's place in the order in which steps have ended. It is assigned before the end is stored. */
  endPosition: number | undefined;
  /** For a wait, the race that it takes part in. */
  race: Step | undefined;
  /** For a race, the wait that has won. */
  winner: Step | undefined;
  resolve!: (result: unknown) => void;
  reject!: (error: unknown) => void;
  readonly promise: Promise<unknown> & { readonly isAwaited?: boolean };

  constructor(name: string, record: StoredStep) {
    this.name = name;
    this.record = record;
    const Type = record.type === 'step' ? StepPromise : Promise;
    this.promise = new Type((resolve, reject) => Object.assign(this, { resolve, reject }));
    // A step may reject before the handler awaits it. Prevent an unhandled rejection, without marking it as awaited.
    Promise.prototype.then.call(this.promise, undefined, () => undefined);
  }
}

/** Orders steps by `endPosition`. A race has the same position as its winner, and is sorted right after the winner. */
const byEnd = (one: Step, other: Step): number =>
  (one.endPosition ?? Number.MAX_SAFE_INTEGER) - (other.endPosition ?? Number.MAX_SAFE_INTEGER) ||
  Number(one.record.type === 'race') - Number(other.record.type === 'race') ||
  compareText(one.name, other.name);

interface Ending {
  readonly step: Step;
  readonly end: StepEnd;
  /** Called with the pending write that stores the step's end. */
  resolve(written: Promise<void>): void;
}

export class Steps {
  readonly #run: RunContext;
  #state: State;
  #reading: Promise<void> | undefined;
  #entries = NO_ENTRIES;
  /**
   * When the step entries were read. Timeouts are compared with this time instead of the current time. Otherwise a wait
   * could time out although its signal had arrived in time, just after the read.
   */
  #readAt = 0;
  #stored = new Map<string, StoredStep>();
  #bytes = 0;
  #lastPosition = 0;
  /** How many times queue.retry() has reset a failed step of this job. */
  #retries = 0;
  #tasks = 0;
  #isCheckDue = false;
  /** Whether the run has timed out or was aborted. From then on, no step starts and no step's promise settles. */
  #isStopped = false;
  /**
   * Reports the outcome of a handler that has settled or timed out. It is called once no step is running, or
   * TIMEOUT_GRACE_MS after a timeout.
   */
  #decide: (() => void) | undefined;
  #onIdle: (() => void) | undefined;
  readonly #names = new Set<string>();
  /** The steps whose promises have not settled, excluding waits that lost a race. */
  readonly #pending = new Set<Step>();
  /** The steps that have ended in this run, and have no `endPosition` yet. */
  readonly #ending: Ending[] = [];
  /** The steps that have ended but whose promises have not settled yet, in the order in which they will settle. */
  readonly #ended = new SortedSet(byEnd);
  /** Maps the promise of each wait to its Step, so that job.race() can look up the promises that it is given. */
  readonly #waits = new Map<unknown, Step>();
  /**
   * Maps the error of each rejected step to that step. `calls` is how many steps the handler had called when the step
   * rejected.
   */
  readonly #failures = new Map<unknown, { readonly step: Step; readonly calls: number }>();

  constructor(run: RunContext) {
    this.#run = run;
    this.#state = run.hasEnded ? 'returned' : 'running';
    this.#checkSoon();
  }

  get isSuspended(): boolean {
    return this.#state === 'suspended' || this.#state === 'released';
  }

  /**
   * Returns text for the timeout error that says what the run was doing.
   *
   * If no step is pending, the handler may be stuck awaiting a wait that lost a race, which never settles. In that
   * case, this method also rejects all such waits, so that the handler ends and frees its slot.
   */
  explainTimeout(): string {
    const pending = [...this.#pending];
    const running = pending.find(({ isRunning }) => isRunning);
    const open = pending.find(({ isRunning, record }) => !isRunning && record.finished === undefined);
    const hint = open ? ` It must not await ${show(open.name)}, which can end only in a later run.` : '';
    if (running) return ` The step ${show(running.name)} was still running.${hint}`;
    const closed =
      pending.length > 0 ? [] : [...this.#waits.values()].filter(({ record }) => record.isClosed);
    if (closed.length === 0) return '';
    const message = `Do not await a wait that has lost a race, such as ${show(closed[0].name)}: it never ends.`;
    for (const { reject } of closed) reject(invalidStep(message));
    return ` ${message}`;
  }

  /**
   * Handles the timeout of the run. No more steps start, and running steps get `TIMEOUT_GRACE_MS` to finish. Then
   * `fail` is called, unless the handler had settled before the timeout. If one of the running steps has failed, `fail`
   * receives its name, so that queue.retry() can reset that step.
   *
   * `abort` aborts the job's signal, and is called last. If the signal aborted earlier, a step could return early
   * because of it, and would wrongly be stored as finished.
   */
  timeOut(fail: (step: string | undefined) => void, abort: () => void): void {
    const running = [...this.#pending].filter(({ isRunning }) => isRunning);
    const decide = this.#decide ?? (() => fail(running.find(({ record }) => record.error)?.name));
    const cancelTimer = this.#run.clock.schedule(TIMEOUT_GRACE_MS, () => this.#reportOutcome());
    if (this.#state === 'running') this.#state = 'thrown';
    this.#isStopped = true;
    this.#decide = () => {
      cancelTimer();
      decide();
      abort();
    };
    this.#checkSoon();
  }

  /** Implements job.step(). `check` validates the handler's arguments, and returns the maximum number of attempts. */
  step(name: string, action: (context: StepContext) => unknown, check: () => number): Promise<unknown> {
    return this.#call(name, 'step', async (step) => {
      const attempts = check();
      const { finished, due } = step.record;
      const isDue = due === undefined || endByTimer(this.#entries, step.record, this.#readAt) !== undefined;
      if (finished === undefined && isDue) await this.#attempt(step, action, attempts);
    }).promise;
  }

  wait(name: string, type: 'sleep' | 'waitFor' | 'call', begin: Begin): Promise<unknown> {
    const wait = this.#call(name, type, async (step, isNew) => {
      if (step.record.isClosed) this.#pending.delete(step);
      if (step.record.isClosed || step.record.finished !== undefined) return;
      const { span } = this.#run;
      const begun = isNew ? await begin(step.record.started, span?.inject()) : {};
      const [due, child] = [begun.due, begun.child && this.#identify(begun.child, name)];
      const record = isNew
        ? { ...step.record, due, child: child && { queue: child.queue, id: child.job.id } }
        : step.record;
      // Skip the timer check for a new wait. If the wall clock was set back after `#readAt`, it would look overdue.
      const end =
        endByEvent(this.#entries, name, record) ??
        (isNew ? undefined : endByTimer(this.#entries, record, this.#readAt));
      if (end === undefined) return isNew ? this.#write(step, record, child) : undefined;
      span?.step(name, type, record.started)?.end(end.error);
      await this.#finish(step, record, end);
    });
    this.#waits.set(wait.promise, wait);
    return wait.promise;
  }

  race(name: string, waits: unknown): Promise<unknown> {
    return this.#call(name, 'race', async (race, isNew) => {
      const racers = this.#racersOf(race, waits);
      const firstEnded = () =>
        [...racers].reduce((one, other) => (byEnd(other[1], one[1]) < 0 ? other : one));
      this.#markEnded(race, firstEnded()[1].endPosition);
      await Promise.all(Array.from(racers.values(), ({ task }) => task));
      if (isNew) {
        const closed = [...racers.values()].find(({ record }) => record.isClosed);
        if (closed)
          throw invalidStep(`The wait ${show(closed.name)} has lost an earlier race. Give it a new name.`);
        const [result, first] = firstEnded();
        const { finished, endPosition } = first.record;
        if (finished === undefined) return;
        const started = [...racers.values()].reduce((last, { record }) => Math.max(last, record.started), 0);
        await this.#write(race, { ...race.record, started, finished, endPosition, result });
      }
      race.winner = racers.get(race.record.result as string);
      if (race.winner === undefined)
        throw invalidStep(
          `The race ${show(name)} was won by ${show(race.record.result)}, which it no longer has. Give the race and its waits new names.`,
        );
      await Promise.all(Array.from(racers.values(), (each) => each !== race.winner && this.#close(each)));
    }).promise;
  }

  /** Keeps the job from being suspended until a call of `progress` has settled. */
  trackProgress(stored: Promise<void>): Promise<void> {
    return this.#state === 'running' || this.isSuspended ? this.#track(stored) : stored;
  }

  #track(task: Promise<void>): Promise<void> {
    if (this.#isOver()) return new Promise(() => undefined);
    const onSettled = (): void => {
      this.#tasks--;
      this.#checkSoon();
    };
    this.#tasks++;
    task.then(onSettled, (error) => {
      if (this.#state !== 'aborted') this.#run.onError(error);
      onSettled();
    });
    return task;
  }

  abort(): void {
    this.#isStopped = true;
    if (!this.isSuspended) this.#state = 'aborted';
    this.#checkSoon();
  }

  /**
   * Call this when the handler has settled. Waits until no step is running, calls `decide` to report the outcome, and
   * resolves. If the job is suspended or released instead, `decide` is not called and the promise never settles.
   */
  end(thrown: { readonly error: unknown } | undefined, decide: () => void): Promise<void> {
    return new Promise((resolve) => {
      if (this.#isOver()) return;
      if (this.#state === 'running') this.#state = thrown ? 'thrown' : 'returned';
      // queue.retry() resets only the step that made the job fail, but parallel steps may have failed too. If the
      // handler now throws such a failure from before the retry, reset that step as well, and run the job again. Do not
      // reset it if the handler called another step after seeing the failure: that step may have compensated for it.
      const { step, calls } = (thrown && this.#failures.get(thrown.error)) ?? {};
      const isOutdated = step && calls === this.#names.size && (step.record.retries ?? 0) < this.#retries;
      if (isOutdated && !this.#isStopped) {
        this.#track(this.#write(step, withoutFailure(step.record, this.#retries)));
        this.#onIdle = () => this.#release();
      } else {
        this.#decide ??= decide;
        this.#onIdle = resolve;
      }
      this.#checkSoon();
    });
  }

  /** If `error` is what a step's promise rejected with, returns the name of that step. */
  stepOf(error: unknown): string | undefined {
    return this.#failures.get(error)?.step.name;
  }

  #call(name: string, type: StepType, perform: (step: Step, isNew: boolean) => Promise<void>): Step {
    const step = new Step(name, { type, position: 0, started: epochMs(this.#run.clock) });
    if (this.#isOver() || this.#rejectIfNested(step)) return step;
    if (this.#state === 'returned')
      this.#warn(`has returned, so its step ${show(name)} does not run. Await all branches that have steps.`);
    this.#pending.add(step);
    if (this.#state === 'running') step.task = this.#track(this.#start(step, perform));
    else this.#checkSoon();
    return step;
  }

  async #start(step: Step, perform: (step: Step, isNew: boolean) => Promise<void>): Promise<void> {
    const { name, record } = step;
    this.#claim(name);
    this.#reading ??= this.#read();
    await this.#reading;
    const stored = this.#stored.get(name) ?? readEntry<StoredStep>(this.#entries, StepEntry.STEP + name);
    if (stored !== undefined && stored.type !== record.type)
      throw invalidStep(
        `The step ${show(name)} was stored by job.${stored.type}(), and is now job.${record.type}(). Give it a new name.`,
      );
    step.record = stored ?? { ...record, position: ++this.#lastPosition };
    if (stored?.finished !== undefined) this.#markEnded(step, stored.endPosition ?? 0);
    if (!this.#isStopped) await perform(step, stored === undefined);
    step.isReady = true;
  }

  /**
   * Rejects a step if it was started inside another step's function, and returns whether it did. If the inner step were
   * left pending, the outer step would never finish, and the job would occupy its slot forever.
   */
  #rejectIfNested({ name, reject }: Step): boolean {
    const outer = currentStep.getStore();
    if (!outer?.isRunning || !this.#pending.has(outer)) return false;
    const error = invalidStep(
      `The step ${show(name)} was started inside the step ${show(outer.name)}. Move it out of that step's function.`,
    );
    if (this.#state !== 'aborted') this.#run.onError(error);
    reject(error);
    return true;
  }

  #claim(name: string): void {
    requireName('The name of a step', name);
    if (this.#names.has(name))
      throw invalidStep(
        `The job has two steps named ${show(name)}. In a loop, add an id or an index to the name.`,
      );
    if (this.#names.add(name).size > MAX_JOB_STEPS)
      throw invalidStep(
        `A job may have at most ${MAX_JOB_STEPS} steps. Move some of them into children, with job.call().`,
      );
  }

  async #read(): Promise<void> {
    this.#readAt = epochMs(this.#run.clock);
    this.#entries = await this.#run.lease.readSteps();
    for (const content of this.#entries.values()) this.#bytes += content?.length ?? 0;
    this.#stored = new Map(entriesOf<StoredStep>(this.#entries, StepEntry.STEP));
    for (const { position, endPosition = 0, retries = 0 } of this.#stored.values()) {
      this.#lastPosition = Math.max(this.#lastPosition, position, endPosition);
      this.#retries = Math.max(this.#retries, retries);
    }
    for (const [name, { failedPosition }] of this.#stored)
      if (failedPosition !== undefined) await this.#finishRetry(name, failedPosition);
  }

  /**
   * Finishes the work of a queue.retry(). Other job.call() steps may have failed after the retried step did. If the
   * child of such a call has completed since, the call is reset too.
   *
   * The retried step's `failedPosition` is cleared last, so that the next run repeats this work if this run is
   * interrupted.
   */
  async #finishRetry(retried: string, failedPosition: number): Promise<void> {
    const later = [...this.#stored].filter(
      ([, { child, error, endPosition = 0 }]) =>
        child &&
        error &&
        endPosition > failedPosition &&
        parseObject<StoredEvent>(this.#entries.get(StepEntry.CHILD + child.id))?.state === 'completed',
    );
    await Promise.all(
      [...later.map(([name]) => name), retried].map((name) => {
        const record = withoutFailure(this.#stored.get(name) as StoredStep, this.#retries);
        this.#stored.set(name, record);
        return this.#write(new Step(name, record), record);
      }),
    );
  }

  async #attempt(step: Step, action: (context: StepContext) => unknown, maxAttempts: number): Promise<void> {
    const { clock, lease } = this.#run;
    const { type, position, started, retries, attempts: before = 0 } = step.record;
    const attempts = before + 1;
    const span = this.#run.span?.step(step.name, type);
    const idempotencyKey = digest(this.#identityOf(step.name));
    const call = (): unknown => currentStep.run(step, action, { idempotencyKey, attempt: attempts });
    let result: unknown;
    let failure: { readonly thrown: unknown } | undefined;
    step.isRunning = true;
    runningSteps++;
    try {
      result = await (span === undefined ? call() : span.run(call));
    } catch (thrown) {
      failure = { thrown };
    }
    step.isRunning = false;
    if (--runningSteps === 0) currentStep.disable();
    const now = epochMs(clock);
    const error = failure && errorData(failure.thrown);
    const record = { type, position, started, retries, attempts };
    span?.end(error);
    if (result === POSTPONED)
      throw invalidStep(
        `The step ${show(step.name)} cannot postpone its job. Throw an error with retryAfterMs.`,
      );
    if (failure === undefined || attempts >= maxAttempts || isUnrecoverable(failure.thrown))
      return this.#finish(step, record, { finished: now, result, error, number: AFTER_ALL_EVENTS });
    const delayMs = retryAfterMs(failure.thrown) ?? backoffMs(lease.options, attempts, now + position);
    const event = JSON.stringify({ ...errorData(failure.thrown, step.name), attempt: attempts, time: now });
    await this.#write(step, { ...record, error, due: now + delayMs }, undefined, event);
    if (step.record.attempts === attempts) this.#run.onRetrying(step.name, attempts, failure.thrown);
  }

  /** Returns the fields that identify a step uniquely among all jobs. */
  #identityOf(name: string): [nonce: string, ...others: string[]] {
    const { queue, lease } = this.#run;
    return [lease.nonce ?? String(lease.sentAt), queue, lease.id, name];
  }

  /**
   * Gives a child job an id that is derived from the parent and the step's name. If the stored call is lost and has to
   * be repeated, the child gets the same id and the same idempotency keys.
   */
  #identify(child: ChildJob, name: string): ChildJob {
    const identity = this.#identityOf(name);
    const body = { ...child.job.body, nonce: identity[0] };
    return { ...child, job: { ...child.job, id: digest(identity), body } };
  }

  #racersOf(race: Step, waits: unknown): Map<string, Step> {
    const { name } = race;
    const entries = isPlainObject(waits) ? Object.entries(waits) : [];
    if (entries.length === 0)
      throw invalidStep(
        `The race ${show(name)} needs an object with at least one wait, such as { paid: job.waitFor('paid') }.`,
      );
    return new Map(
      entries.map(([key, promise]) => {
        const wait = this.#waits.get(promise);
        if (wait === undefined)
          throw invalidStep(
            `${show(key)} in the race ${show(name)} is not a wait. Pass what job.sleep(), sleepUntil(), waitFor() or call() returns, without then() or an async function around it. To limit the time of a step, use AbortSignal.timeout() inside it.`,
          );
        if (wait.race !== undefined)
          throw invalidStep(
            `The wait ${show(wait.name)} is already in the race ${show(wait.race.name)}, which closes it. To keep a wait open over several rounds, use Promise.race().`,
          );
        wait.race = race;
        return [key, wait];
      }),
    );
  }

  /**
   * Closes a wait that lost a race. Its child, if any, is cancelled before the wait is stored as closed. So if this run
   * is interrupted in between, the next run closes the wait again and no child is left running.
   */
  async #close(wait: Step): Promise<void> {
    if (this.#state === 'aborted' || wait.record.finished !== undefined || !this.#pending.delete(wait))
      return;
    if (wait.record.child) await this.#run.lease.cancelChild(wait.record.child);
    await this.#write(wait, { ...wait.record, isClosed: true });
  }

  /** Queues the end of a step for `#writeEnds`, and resolves when it is stored. */
  #finish(step: Step, record: StoredStep, end: StepEnd): Promise<void> {
    step.record = record;
    this.#checkSoon();
    return new Promise((resolve) => this.#ending.push({ step, end, resolve }));
  }

  /** Queues an ended step, so that `#check` settles its promise. If the step wins a race, queues the race too. */
  #markEnded(step: Step, endPosition: number | undefined): void {
    if (endPosition === undefined || step.endPosition !== undefined) return;
    step.endPosition = endPosition;
    this.#ended.add(step);
    if (step.race !== undefined) this.#markEnded(step.race, endPosition);
  }

  #writeEnds(): void {
    for (const { step, end, resolve } of inOrderOfEnds(this.#ending.splice(0))) {
      const { number: _, ...fields } = end;
      const endPosition = ++this.#lastPosition;
      this.#markEnded(step, endPosition);
      resolve(this.#write(step, { ...step.record, ...fields, endPosition }));
    }
  }

  async #write(step: Step, record: StoredStep, child?: ChildJob, error?: string): Promise<void> {
    // Store nothing after an abort. The step's function may have returned early because of `job.signal`.
    if (this.#state === 'aborted') return;
    const retries = record.error ? this.#retries : record.retries;
    const content = encodeLimited(`result of the step '${step.name}'`, MAX_JOB_RESULT_BYTES, () =>
      checkJson('result', record.result, JSON.stringify({ ...record, retries }), (problem) =>
        this.#run.onJsonDataLoss(problem, step.name),
      ),
    );
    this.#bytes += content.length;
    if (this.#bytes > MAX_JOB_STEP_BYTES) throw tooManyBytes();
    await this.#run.lease.writeStep(StepEntry.STEP + step.name, content, child, error);
    // Use the result after its round trip through JSON, so that the first run sees the same value as a replay.
    step.record = JSON.parse(content);
  }

  async #settle(step: Step): Promise<void> {
    const { record, winner } = step;
    const value = resultOf(this.#entries, record);
    const error = record.error && toError(record.error);
    this.#pending.delete(step);
    if (winner) step.resolve(winner.promise.then((won) => ({ winner: value, value: won })));
    else if (error === undefined) step.resolve(value);
    else {
      this.#failures.set(error, { step, calls: this.#names.size });
      step.reject(error);
    }
  }

  #checkSoon(): void {
    if (this.#isCheckDue) return;
    this.#isCheckDue = true;
    afterMicrotasks(this.#check);
  }

  /**
   * Advances the run: settles the next step, stores the steps that have ended, or ends the run if nothing is left to
   * do. It is called after the microtask queue has drained, when the handler cannot continue without I/O.
   */
  readonly #check = (): void => {
    this.#isCheckDue = false;
    const next = this.#isStopped ? undefined : this.#ended.first;
    // Settle steps that already have an end position before assigning new positions. In reaction, the handler may call
    // a wait whose event arrived earlier than the ends in `#ending`, and that wait must come first.
    if (!next?.isReady) this.#writeEnds();
    else {
      this.#ended.delete(next);
      this.#checkSoon();
      this.#track(this.#settle(next));
    }
    if (this.#tasks > 0 || this.isSuspended) return;
    this.#reportOutcome();
    if (this.#onIdle !== undefined) this.#onIdle();
    else if (this.#pending.size === 0) return;
    else if (this.#state === 'running') this.#suspend();
    else if (this.#state === 'aborted' && !this.#run.hasEnded) this.#release();
  };

  #reportOutcome(): void {
    const decide = this.#decide;
    if (decide === undefined) return;
    this.#decide = undefined;
    if (this.#state === 'returned') {
      this.#warnOfUnseenFailure();
      this.#warnOfUnawaitedCall();
    }
    decide();
  }

  #release(): void {
    this.#state = 'released';
    this.#run.onBlocked({ type: 'released' });
  }

  #suspend(): void {
    const now = epochMs(this.#run.clock);
    let timer: { name: string; delayMs: number } | undefined;
    for (const { record } of this.#pending) {
      const leftMs = (record.due ?? Number.POSITIVE_INFINITY) - now;
      if (leftMs < (timer?.delayMs ?? Number.POSITIVE_INFINITY))
        timer = { name: timerName(record), delayMs: Math.min(Math.max(0, leftMs), MAX_JOB_DELAY_MS) };
    }
    this.#state = 'suspended';
    this.#run.onBlocked({
      type: 'suspended',
      events: [...this.#entries.keys()].filter(isEvent).length,
      timer,
      needsChild: !timer && ![...this.#pending].some(({ record }) => record.type === 'waitFor'),
      isRetrying: [...this.#pending].some(({ record }) => record.error !== undefined),
    });
  }

  /**
   * Whether the run was suspended or released, so that the handler's calls must be ignored. Emits a warning the first
   * time that the handler continues after a suspension.
   */
  #isOver(): boolean {
    if (this.#state !== 'suspended') return this.#state === 'released';
    const [{ name }] = this.#pending;
    this.#state = 'released';
    this.#warn(
      `has gone on after the job was suspended for ${show(name)}, and is ignored. While a wait is open, move I/O, timers and promises with their own scheduler into a job.step(). To give up a wait, use job.race().`,
    );
    return true;
  }

  #warnOfUnseenFailure(): void {
    const rejected = Array.from(this.#failures.values(), ({ step }) => step);
    const unseen = [...this.#pending, ...rejected.filter(({ promise }) => promise.isAwaited === false)];
    const step = unseen.find(({ record, isRunning }) => record.error || isRunning);
    if (step === undefined) return;
    const what = step.isRunning ? 'timed out.' : `failed: ${step.record.error?.message}`;
    this.#warn(`has returned without awaiting its step ${show(step.name)}, which has ${what}`);
  }

  /** Warns of a pending call that began in this run. A call from an earlier run may just have lost a Promise.race(). */
  #warnOfUnawaitedCall(): void {
    const call = [...this.#pending].find(({ name, record }) => record.child && !this.#stored.has(name));
    if (call === undefined) return;
    this.#warn(
      `has returned without awaiting its call ${show(call.name)}, so that child may never run. Await every call, as in await Promise.all(items.map((item) => job.call(...))), or use send() in a step.`,
    );
  }

  #warn(problem: string): void {
    const { queue, lease, onWarning } = this.#run;
    onWarning(invalidStep(`The handler of the job ${show(lease.id)} in the queue '${queue}' ${problem}`));
  }
}
