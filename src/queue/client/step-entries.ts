// What is stored of a job's steps. Backends keep entries of JSON by name, without looking into them. Only the
// job's worker writes steps. Everything else is an event, which comes from outside and resumes the job.

import { show, TidemarkError } from '../../engine/common/errors.ts';
import { Entry, type JobState } from '../core/job.ts';
import type { ErrorData } from '../core/outcomes.ts';
import type { JobReference, SignalInfo, StepInfo } from './types.ts';

/** Maps the name of an entry to its content, which is undefined if it is damaged. */
export type StepEntries = ReadonlyMap<string, string | undefined>;

export const NO_ENTRIES: StepEntries = new Map();

/** Times are milliseconds since 1970. */
export interface StoredStep {
  readonly type: StepInfo['type'];
  readonly started: number;
  readonly due?: number | undefined;
  readonly child?: JobReference;
  /** Counts the job's steps as they finish. Undefined while the step is waiting. */
  readonly order?: number;
  readonly finished?: number;
  /** A wait has its result in its event instead. */
  readonly result?: unknown;
  /** The name of the event that has ended a wait with a result. */
  readonly event?: string;
  readonly error?: ErrorData;
}

/** A signal, the end of a timer, or the outcome of a child. */
export interface StoredEvent {
  readonly time: number;
  /** How a child has ended. */
  readonly state?: 'completed' | 'failed' | 'cancelled' | 'removed';
  /** The body of a signal, or a child's result or last error. */
  readonly content?: unknown;
}

/** Returns undefined if there is no such entry, and throws if it is damaged. */
export function readEntry<T extends StoredStep | StoredEvent>(
  entries: StepEntries,
  name: string,
): T | undefined {
  if (!entries.has(name)) return undefined;
  const entry = parse<T>(entries.get(name));
  if (entry !== undefined) return entry;
  throw new TidemarkError(
    'CORRUPT_MESSAGE',
    `The stored ${show(name)} of the job is damaged. Send the job again.`,
  );
}

function parse<T>(content: string | undefined): T | undefined {
  try {
    return content?.startsWith('{') ? JSON.parse(content) : undefined;
  } catch {
    return undefined;
  }
}

/** Returns a job's steps and signals as `get` shows them. Damaged entries are left out. */
export function describeSteps(entries: StepEntries, state: JobState) {
  const steps = entriesOf<StoredStep>(entries, Entry.STEP)
    .sort(([, one], [, other]) => one.started - other.started || (one.order ?? 0) - (other.order ?? 0))
    .map(([name, { type, started, due, finished, child, result, event, error }]): StepInfo => {
      const unfinished = state === 'completed' || state === 'cancelled' ? 'abandoned' : 'waiting';
      return {
        name,
        type,
        state: finished === undefined ? unfinished : error === undefined ? 'completed' : 'failed',
        result: event === undefined ? result : parse<StoredEvent>(entries.get(event))?.content,
        ...(error && { error }),
        ...(child && { child }),
        times: { started, ...(due !== undefined && { due }), ...(finished !== undefined && { finished }) },
      };
    });
  const signals = entriesOf<StoredEvent>(entries, Entry.SIGNAL)
    .map(([name, { time, content }]): SignalInfo => ({ name, body: content, time }))
    .sort((one, other) => one.time - other.time);
  return { steps, signals };
}

/** Returns the number of a job's children whose outcome has not arrived. */
export function openCalls(entries: StepEntries): number {
  const steps = entriesOf<StoredStep>(entries, Entry.STEP);
  return steps.filter(([, { child }]) => child && !entries.has(Entry.CHILD + child.id)).length;
}

function entriesOf<T>(entries: StepEntries, prefix: string): (readonly [name: string, entry: T])[] {
  return [...entries].flatMap(([name, content]) => {
    const entry = name.startsWith(prefix) ? parse<T>(content) : undefined;
    return entry === undefined ? [] : [[name.slice(prefix.length), entry] as const];
  });
}
