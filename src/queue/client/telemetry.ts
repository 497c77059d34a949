// Reports a queue's activity to the user's logger, metrics registry and tracer provider. It never affects jobs.
import { show, type TidemarkError } from '../../engine/common/errors.ts';
import { type Logger, log } from '../../engine/common/observers.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import type { EncodedJob } from './backend.ts';
import type { JobRun } from './job.ts';
import { errorData } from './job-errors.ts';
import { QueueMetrics, type ReadStats } from './metrics.ts';
import type { CheckedQueueOptions } from './options.ts';
import { isTracing, JobSpan } from './tracing.ts';

/** Measures one call of a handler. */
export interface Observation {
  readonly span: JobSpan | undefined;
  /** Ends the measurement. Call this once the outcome of each job is known. Further calls are ignored. */
  end(): void;
}

/** Passes jobs to the backend. Resolves to the indexes of the jobs that were not added. */
export type StoreJobs = (jobs: readonly EncodedJob[]) => Promise<readonly number[]>;

export class Telemetry {
  readonly #clock: Clock;
  readonly #queue: string;
  readonly #logger: Logger | undefined;
  readonly #metrics: QueueMetrics | undefined;

  constructor(
    clock: Clock,
    queue: string,
    { logger, registry }: Pick<CheckedQueueOptions<unknown>, 'logger' | 'registry'>,
    readStats: ReadStats,
  ) {
    this.#clock = clock;
    this.#queue = queue;
    this.#logger = logger;
    this.#metrics = registry && new QueueMetrics(clock, registry, queue, readStats);
  }

  get isLogging(): boolean {
    return this.#logger !== undefined;
  }

  /** Traces and counts a send. Calls `store` synchronously, with the trace context added to the jobs. */
  send(jobs: readonly EncodedJob[], isBatch: boolean, store: StoreJobs): Promise<readonly number[]> {
    return this.#metrics === undefined && !isTracing() ? store(jobs) : this.#send(jobs, isBatch, store);
  }

  async #send(jobs: readonly EncodedJob[], isBatch: boolean, store: StoreJobs): Promise<readonly number[]> {
    const span = isTracing() ? JobSpan.send(this.#queue, jobs, isBatch) : undefined;
    try {
      const trace = span?.inject();
      const unsent = await store(
        trace === undefined ? jobs : jobs.map((job) => ({ ...job, body: { ...job.body, trace } })),
      );
      if (this.#metrics !== undefined) this.#metrics.counters.sent += jobs.length - unsent.length;
      return unsent;
    } catch (error) {
      span?.fail(errorData(error));
      throw error;
    } finally {
      span?.end();
    }
  }

  /** Starts measuring a call of a handler. Returns undefined if neither metrics nor tracing are enabled. */
  observe<Value>(runs: readonly JobRun<Value>[], isBatch: boolean): Observation | undefined {
    const counters = this.#metrics?.counters;
    if (counters === undefined && !isTracing()) return undefined;
    const leases = runs.map(({ lease }) => lease);
    const span = isTracing() ? JobSpan.process(this.#queue, leases, isBatch) : undefined;
    for (const run of runs) {
      run.span = span;
      counters?.wait.observe(run.lease.waitedMs);
    }
    const startMs = this.#clock.nowMs();
    let hasEnded = false;
    const end = (): void => {
      if (hasEnded) return;
      hasEnded = true;
      const abortReason = runs.find((run) => run.abortReason !== undefined)?.abortReason;
      if (abortReason !== undefined) span?.fail(errorData(abortReason));
      span?.end();
      if (counters === undefined) return;
      counters.duration.observe(this.#clock.nowMs() - startMs);
      for (const run of runs) {
        if (run.hasFailed) continue;
        if (run.abortReason !== undefined) counters.attempts.aborted++;
        else if (run.steps?.isSuspended) counters.attempts.suspended++;
        else if (run.postponedMs !== undefined) counters.attempts.postponed++;
        else counters.attempts.completed++;
      }
    };
    return { span, end };
  }

  /**
   * Records a failed attempt in the span and the counters. It does not wait until the failure is stored, because spans
   * and counters describe what this process did, even if the queue discards the outcome.
   */
  onFailed<Value>(run: JobRun<Value>, error: unknown, willRetry: boolean): void {
    run.hasFailed = true;
    run.span?.fail(errorData(error));
    if (this.#metrics !== undefined) this.#metrics.counters.attempts[willRetry ? 'retrying' : 'failed']++;
  }

  onFailureStored<Value>(run: JobRun<Value>, error: unknown, willRetry: boolean): void {
    if (willRetry) this.#logJob('warn', run, 'retrying', error, 'has failed an attempt, and will be retried');
    else this.#logJob('error', run, 'failed', error, 'has failed');
  }

  onStepRetrying<Value>(run: JobRun<Value>, step: string, attempt: number, error: unknown): void {
    const what = `has failed attempt ${attempt} of the step ${show(step)}, which will be retried`;
    this.#logJob('warn', run, 'stepRetrying', error, what);
  }

  onLost<Value>(run: JobRun<Value>, reason: TidemarkError): void {
    if (this.#metrics !== undefined) this.#metrics.counters.lostLeases++;
    this.#logJob('warn', run, 'stalled', reason, 'has lost its lease, and may run twice');
  }

  onWarning(error: TidemarkError): void {
    log(this.#logger, 'warn', { event: 'warning', queue: this.#queue, err: error }, error.message);
  }

  close(): void {
    this.#metrics?.close();
  }

  #logJob<Value>(level: keyof Logger, run: JobRun<Value>, event: string, err: unknown, what: string): void {
    if (this.#logger === undefined) return;
    const { id, name, key, attempt, maxAttempts } = run.job;
    // The job's fields are nested, because pino uses `name` for the logger.
    const fields = { event, queue: this.#queue, job: { id, name, key, attempt, maxAttempts }, err };
    const write = () => log(this.#logger, level, fields, `The job ${show(id)} ${what}.`);
    // Log inside the job's span, because loggers take the trace id from the active span.
    if (run.span === undefined) write();
    else run.span.run(write);
  }
}
