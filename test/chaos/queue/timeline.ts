// Turns the histories into calls, runs and faults, and says what those faults excuse. The checks know only
// intervals: a call takes effect between its start and its response, and a job is leased before its handler starts.
import {
  DRIVER,
  type Entry,
  LEASE_MS,
  type Period,
  type QueueName,
  type Request,
  type RunEnd,
  type Sent,
} from './history.ts';

/** A worker renews its leases after a third of their time, and a leader may stall unnoticed for almost another. */
const RISKY_SILENCE_MS = LEASE_MS / 3;
/** How long a process may take to notice a step of the wall clock. */
export const STEP_MARGIN_MS = 1_000;
/** The queue rounds its times, and ignores small steps of the wall clock. */
export const ROUNDING_MS = 50;
export const NEVER = Number.POSITIVE_INFINITY;

/** Counts one case that a check has looked at. */
export type Expect = (holds: boolean, describe: () => string) => void;

export type EntryOf<What extends Entry['what']> = Extract<Entry, { what: What }>;

/** `toMs` is NEVER if the call has no response. */
export type Call<Op extends Request['op'] = Request['op']> = Period &
  Request & {
    readonly op: Op;
    readonly process: string;
    readonly queue: QueueName;
    readonly result?: unknown;
    readonly error?: string;
  };

/** The period is one in which the handler has certainly been running. */
export interface Run extends EntryOf<'start'>, Period {
  readonly end?: RunEnd;
  readonly abort?: EntryOf<'abort'>;
}

/** The period is that of the call. It never ends if the outcome is unknown, because the job may still arrive. */
export interface Send extends Sent, Period {
  readonly queue: QueueName;
  readonly isRejected: boolean;
}

export function overlap(one: Period, other: Period): boolean {
  return one.fromMs < other.toMs && other.fromMs < one.toMs;
}

export function groupBy<T>(items: readonly T[], keyOf: (item: T) => string): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const item of items) groups.get(keyOf(item))?.push(item) ?? groups.set(keyOf(item), [item]);
  return groups;
}

export class Timeline {
  readonly calls: readonly Call[];
  /** Sorted by start. */
  readonly runs: readonly Run[];
  /** Sends by token. */
  readonly sends: ReadonlyMap<string, Send>;
  /** All events, in the order of their queues' logs. */
  readonly events: readonly EntryOf<'event'>[];
  readonly #entries: ReadonlyMap<string, Entry[]>;
  /** For each process, the period in which it closed or died. */
  readonly #ends = new Map<string, Period>();
  /** For each process, the periods in which it may have lost its leases although it was alive. */
  readonly #silences = new Map<string, Period[]>();

  constructor(unsorted: readonly Entry[]) {
    const entries = unsorted.toSorted((one, other) => one.atMs - other.atMs);
    this.#entries = groupBy(entries, ({ what }) => what);
    const byProcess = groupBy(entries, ({ process }) => process);
    const lastMs = (process: string): number => byProcess.get(process)?.at(-1)?.atMs ?? NEVER;

    const responses = new Map(this.all('response').map((response) => [response.call, response]));
    this.calls = this.all('call').map(({ call, process, queue, request, atMs }) => {
      const { result, error, atMs: toMs = NEVER } = responses.get(call) ?? {};
      return { ...request, process, queue, result, error, fromMs: atMs, toMs };
    });
    const sends = this.callsOf('send').flatMap(({ jobs, queue, fromMs, toMs, error }) => {
      // Only single jobs are sent with ifExists: 'reject'.
      const isRejected = error === 'JOB_EXISTS';
      return jobs.map((job) => ({
        ...job,
        queue,
        isRejected,
        fromMs,
        toMs: error === undefined || isRejected ? toMs : NEVER,
      }));
    });
    this.sends = new Map(sends.map((send) => [send.value.token, send]));
    const ends = new Map(this.all('end').map((end) => [end.run, end]));
    const aborts = new Map(this.all('abort').map((abort) => [abort.run, abort]));
    this.runs = this.all('start').map((start) => {
      const { end, atMs: toMs = lastMs(start.process) } = ends.get(start.run) ?? {};
      return { ...start, fromMs: start.atMs, toMs, end, abort: aborts.get(start.run) };
    });
    this.events = this.all('event').filter(({ process }) => process === DRIVER);

    for (const { target, atMs } of this.all('exited')) {
      const closing = this.all('closing').find(({ process }) => process === target);
      this.#ends.set(target, { fromMs: Math.min(closing?.atMs ?? lastMs(target), atMs), toMs: atMs });
    }
    this.#findSilences([...byProcess.keys()]);
  }

  all<What extends Entry['what']>(what: What): readonly EntryOf<What>[] {
    return (this.#entries.get(what) ?? []) as EntryOf<What>[];
  }

  callsOf<Op extends Request['op']>(op: Op, queue?: QueueName): Call<Op>[] {
    return this.calls.filter((call) => call.op === op && (queue ?? call.queue) === call.queue) as Call<Op>[];
  }

  runsOf(queue: QueueName): Run[] {
    return this.runs.filter((run) => run.queue === queue);
  }

  /** Whether the process has begun to close by this time. */
  isClosing(process: string, atMs: number): boolean {
    return this.all('closing').some((entry) => entry.process === process && entry.atMs <= atMs);
  }

  /** Whether the process has ended, or has been silent for long enough to lose its leases, in this period. */
  mayLoseLeases(process: string, period: Period): boolean {
    const hasEnded = (this.#ends.get(process)?.fromMs ?? NEVER) < period.toMs;
    return hasEnded || (this.#silences.get(process) ?? []).some((silence) => overlap(silence, period));
  }

  /** Whether the handler has certainly had its lease for as long as it ran. */
  hasLease(run: Run): boolean {
    return !this.mayLoseLeases(run.process, run);
  }

  /** Whether no process has ended or been silent in this period. */
  isCalm(period: Period): boolean {
    return ![...this.#ends.values(), ...[...this.#silences.values()].flat()].some((each) =>
      overlap(each, period),
    );
  }

  /** The least and the most time that the queue can have measured on the wall clock between two moments. */
  elapsedMs(fromMs: number, toMs: number): { readonly min: number; readonly max: number } {
    const elapsed = { min: toMs - fromMs - ROUNDING_MS, max: toMs - fromMs + ROUNDING_MS };
    for (const { stepMs, atMs } of this.all('clock'))
      if (atMs > fromMs - STEP_MARGIN_MS && atMs < toMs + STEP_MARGIN_MS)
        elapsed[stepMs < 0 ? 'min' : 'max'] += stepMs;
    return elapsed;
  }

  /**
   * The most time that a rate limit can have measured. A new host has only the wall clock to tell how old a start is, so
   * steps count if a process has ended in between.
   */
  maxMonotonicMs(fromMs: number, toMs: number): number {
    const hasEnded = [...this.#ends.values()].some((end) => overlap(end, { fromMs, toMs }));
    return hasEnded ? this.elapsedMs(fromMs, toMs).max : toMs - fromMs + ROUNDING_MS;
  }

  /** SIGSTOP excuses only its target. Any other lag shows an overloaded machine, which excuses all processes. */
  #findSilences(processes: readonly string[]): void {
    const periodOf = ({ fromMs, atMs }: { fromMs: number; atMs: number }): Period => ({ fromMs, toMs: atMs });
    const overload: Period[] = [];
    for (const process of processes) {
      const stops = this.all('stopped')
        .filter(({ target }) => target === process)
        .map(periodOf);
      const lags = this.all('lag')
        .filter((lag) => lag.process === process)
        .map(periodOf);
      const unexplained = lags.filter((lag) => !stops.some((stop) => overlap(stop, lag)));
      overload.push(...riskyPeriods(unexplained));
      // A process that is killed while it is stopped does not note its lag.
      this.#silences.set(process, [...riskyPeriods(lags), ...riskyPeriods(stops)]);
    }
    for (const silences of this.#silences.values()) silences.push(...overload);
  }
}

/** A lease may still expire after a silence, before the worker's next request arrives. */
function riskyPeriods(silences: readonly Period[]): Period[] {
  return silences.flatMap(({ toMs }) => {
    const near = silences.filter((each) => each.toMs <= toMs && each.toMs > toMs - LEASE_MS);
    const silentMs = near.reduce((sum, each) => sum + each.toMs - each.fromMs, 0);
    return silentMs < RISKY_SILENCE_MS ? [] : [{ fromMs: near[0].fromMs, toMs: toMs + RISKY_SILENCE_MS }];
  });
}
