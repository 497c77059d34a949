// What the processes of the queue's model test do and see. Each appends to its own file with synchronous writes, so
// SIGKILL loses nothing. All times are on the monotonic clock, which processes share and which never steps.
import { openSync, writeSync } from 'node:fs';
import { nowMs } from '../../../src/engine/platform/clock.ts';
import type { JobError, JobInfo, Queue, SendOptions, TidemarkError } from '../../../src/index.ts';

export const LEASE_MS = 2_000;
export const TICK_MS = 400;
export const SCHEDULE = 'tick';
/** The process that injects the faults. It suffers none, so it gets every event. */
export const DRIVER = 'driver';

/** Only the driver passes these settings. The other processes open the queues without any. */
export const SETTINGS = {
  jobs: { limit: { perKey: { running: 2 } }, deadLetter: 'dead' },
  ordered: { orderBy: 'key', limit: { running: 3 }, deadLetter: 'dead' },
  /** One job runs at a time, so handlers start in the order that the queue has chosen. */
  turns: { limit: { running: 1, perKey: {} } },
  rated: { limit: { rate: { jobs: 3, perMs: 3_000 } } },
  brief: { keep: { completed: { count: 10 } } },
  damaged: {},
  /** It gets the dead letters of two queues, and keeps all of them. */
  dead: { keep: { completed: null } },
  /** Workflows, and some of their children. */
  flows: {},
  /** The other children, of which nothing is kept. */
  tasks: { keep: { completed: { count: 0 }, failed: { count: 0 }, cancelled: { count: 0 } } },
} as const;
export type QueueName = keyof typeof SETTINGS;
export const QUEUES = Object.keys(SETTINGS) as QueueName[];
export const CONCURRENCY = 2;

/** The actions of workflows. Only those that a process has sent wait for a signal. */
export const OF_PARENTS = ['wait', 'wait', 'timeout', 'call', 'call', 'fan out', 'abandon'] as const;
export const OF_ALL = ['step', 'parallel', 'flaky', 'caught', 'race', 'sleep'] as const;
/** 'hang' waits until the job is cancelled, and 'doomed' calls a child that does. */
export type Action = (typeof OF_PARENTS | typeof OF_ALL)[number] | 'fail' | 'hang' | 'doomed';

/** A job's value tells its handler what to do. */
export interface Value {
  /** Unique for each job that is sent, even if its id is not. */
  readonly token: string;
  readonly workMs: number;
  /** So many attempts throw. */
  readonly throws?: number;
  /** The first attempt ignores its timeout. */
  readonly hangs?: boolean;
  readonly postpones?: boolean;
  readonly killsProcess?: boolean;
  readonly plan?: readonly Action[];
}

export type TestQueue = Queue<Value, string>;
export type Queues = Record<QueueName, TestQueue>;

export interface Sent extends SendOptions {
  readonly id: string;
  readonly value: Value;
}

/** A job as `get` or `list` has shown it. Its progress, result and errors name the runs that they come from. */
export interface Seen extends Pick<JobInfo, 'id' | 'state' | 'attempts' | 'stalls' | 'progress' | 'result'> {
  readonly token: string | undefined;
  readonly errors: readonly string[];
  /** For a dead letter: the queue, the id and the last error of the job that has failed. */
  readonly origin?: string;
  /** The results of its steps, by name. */
  readonly steps?: Readonly<Record<string, string>>;
}

export type Change = 'cancel' | 'retry' | 'remove' | 'promote';
export type Request =
  | { readonly op: 'send'; readonly jobs: readonly Sent[] }
  | { readonly op: Change | 'get' | 'result'; readonly id: string }
  | { readonly op: 'signal'; readonly id: string; readonly name: string; readonly body: string }
  /** A final call is made while nothing else happens, and a final list has all jobs. */
  | { readonly op: 'list' | 'stats'; readonly isFinal?: boolean }
  | { readonly op: 'pause' | 'resume' | 'settings' | 'schedule' | 'unschedule' | 'unlimit' }
  /** Sets `keep.failed.count`, to a number that is never reached. */
  | { readonly op: 'configure'; readonly count: number };

export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

export type RunEnd = 'returned' | 'threw' | 'postponed';
const EVENTS = ['completed', 'failed', 'retrying', 'cancelled', 'progress', 'stalled', 'removed'] as const;

interface StepNote {
  readonly token: string;
  readonly step: string;
}

export type Note =
  | { readonly what: 'call'; readonly call: string; readonly queue: QueueName; readonly request: Request }
  | { readonly what: 'response'; readonly call: string; readonly result?: unknown; readonly error?: string }
  | {
      readonly what: 'start';
      readonly run: string;
      readonly queue: QueueName;
      readonly id: string;
      readonly key?: string;
      readonly token: string;
      readonly attempt: number;
    }
  /** The handler of a workflow was called. */
  | { readonly what: 'flow'; readonly run: string; readonly id: string; readonly token: string }
  /** The function of a step was called. */
  | (StepNote & { readonly what: 'ran'; readonly run: string; readonly result: string })
  /** A handler has got an outcome, and that is stored. */
  | (StepNote & { readonly what: 'got'; readonly run: string; readonly outcome: string })
  /** A handler has caught the error of a step. */
  | (StepNote & { readonly what: 'caught'; readonly isFinal: boolean })
  | (StepNote & { readonly what: 'sleep' })
  | { readonly what: 'abort'; readonly run: string; readonly code: string }
  | { readonly what: 'end'; readonly run: string; readonly end: RunEnd }
  | {
      readonly what: 'event';
      readonly queue: QueueName;
      readonly type: (typeof EVENTS)[number];
      readonly id: string;
      /** The result, the progress or the error. */
      readonly content?: string;
    }
  | { readonly what: 'warning'; readonly queue: QueueName; readonly code: string; readonly message: string }
  /** The process's event loop has not run since then. */
  | { readonly what: 'lag'; readonly fromMs: number }
  | { readonly what: 'closing' }
  // Only the driver writes the following notes.
  | { readonly what: 'stopped'; readonly target: string; readonly fromMs: number }
  | { readonly what: 'exited'; readonly target: string; readonly crash?: string }
  /** The wall clock has stepped, and is now `aheadMs` ahead of the monotonic one. */
  | { readonly what: 'clock'; readonly stepMs: number; readonly aheadMs: number }
  | { readonly what: 'flipped'; readonly id: string }
  /** The tokens of removed jobs that were in the files before cleaning, and those that still are. */
  | { readonly what: 'disk'; readonly before: readonly string[]; readonly after: readonly string[] };

export type Entry = Note & { readonly process: string; readonly atMs: number };

/** Makes calls on behalf of one process, and writes its history. */
export class Recorder {
  readonly #file: number;
  readonly #process: string;
  #names = 0;

  constructor(path: string, process: string) {
    this.#file = openSync(path, 'a');
    this.#process = process;
  }

  /** Returns a name that is unique among all processes, and not a part of any other. */
  newName(): string {
    return `<${this.#process}.${this.#names++}>`;
  }

  note(note: Note): void {
    writeSync(this.#file, `${JSON.stringify({ ...note, process: this.#process, atMs: nowMs() })}\n`);
  }

  /** Resolves to undefined if the call fails. */
  async call<T>(queue: TestQueue, request: Request, make: () => Promise<T>): Promise<T | undefined> {
    const call = this.newName();
    this.note({ what: 'call', call, queue: queue.name as QueueName, request });
    try {
      const result = await make();
      this.note({ what: 'response', call, result });
      return result;
    } catch (error) {
      const { code, name } = error as TidemarkError;
      this.note({ what: 'response', call, error: typeof code === 'string' ? code : name });
      return undefined;
    }
  }

  async send(queue: TestQueue, ...jobs: Sent[]): Promise<void> {
    const { value, ...options } = jobs[0];
    await this.call(queue, { op: 'send', jobs }, async () => {
      await (jobs.length === 1 ? queue.send(value, options) : queue.sendBatch(jobs));
    });
  }

  async signal(queue: TestQueue, id: string, name: string): Promise<void> {
    const body = this.newName();
    await this.call(queue, { op: 'signal', id, name, body }, () => queue.signal(id, name, body));
  }

  async cancel(queue: TestQueue, id: string): Promise<void> {
    await this.call(queue, { op: 'cancel', id }, () => queue.cancel(id));
  }

  listen(queue: TestQueue): void {
    for (const type of EVENTS)
      queue.on(type, (event: { id: string; result?: string; progress?: unknown; error?: JobError }) => {
        const content = event.result ?? (event.progress as string) ?? (event.error && nameOf(event.error));
        this.note({ what: 'event', queue: queue.name as QueueName, type, id: event.id, content });
      });
  }

  noteWarnings(queue: TestQueue): void {
    queue.on('warning', ({ code, message }) =>
      this.note({ what: 'warning', queue: queue.name as QueueName, code, message }),
    );
  }
}

export function seenOf({
  id,
  state,
  value,
  attempts,
  stalls,
  progress,
  result,
  errors,
  steps,
  origin,
}: JobInfo<Value>): Seen {
  const seen = {
    id,
    state,
    token: value?.token,
    attempts,
    stalls,
    progress,
    result,
    errors: errors.map(nameOf),
    ...(origin && { origin: `${origin.queue} ${origin.id} ${origin.errors.map(nameOf).at(-1)}` }),
  };
  const results = steps
    .filter((step) => step.state === 'completed')
    .map((step) => [step.name, `${step.result}`]);
  return results.length === 0 ? seen : { ...seen, steps: Object.fromEntries(results) };
}

/** A handler's error has the name of its run as its message, and as that of its cause. */
function nameOf({ code, message, stack, cause, time }: JobError): string {
  const isWhole = stack?.includes(message) === true && cause?.message === message && time > 0;
  return code ?? (isWhole ? message : `${message} without its stack, cause or time`);
}
