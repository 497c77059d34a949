// Interprets a job's stored steps and events. Workers, `queue.get()` and `tidemark queues move` use these functions.
// See core/steps.ts for the stored format.

import { show, TidemarkError } from '../../engine/common/errors.ts';
import { isEvent, type JobState, StepEntry } from '../core/job.ts';
import type { ErrorData } from '../core/outcomes.ts';
import { parseObject, type StoredEvent, type StoredStep } from '../core/steps.ts';
import { MAX_JOB_STEP_BYTES } from '../limits.ts';
import { errorData, outcomeError } from './job-errors.ts';
import type { SignalInfo, StepInfo } from './types.ts';

/** Maps the name of each step entry to its JSON content. The content of a corrupt entry is undefined. */
export type StepEntries = ReadonlyMap<string, string | undefined>;

export const NO_ENTRIES: StepEntries = new Map();

/** The fields that are added to a step when it ends. If an event ended the step, `number` is that event's number. */
export interface StepEnd extends Pick<StoredStep, 'result' | 'event' | 'error'> {
  readonly finished: number;
  readonly number?: number | undefined;
}

/** Parses a step entry. Returns undefined if there is no such entry, and throws if the entry is corrupt. */
export function readEntry<T extends StoredStep | StoredEvent>(
  entries: StepEntries,
  name: string,
): T | undefined {
  const entry = parseObject<T>(entries.get(name));
  if (entry !== undefined || !entries.has(name)) return entry;
  const message = `The stored ${show(name)} of the job is corrupt. Send the job again.`;
  throw new TidemarkError('CORRUPT_MESSAGE', message);
}

/** Returns how a `waitFor` or `call` step ends, or undefined if its signal or child outcome has not arrived yet. */
export function endByEvent(
  entries: StepEntries,
  name: string,
  { type, child }: StoredStep,
): StepEnd | undefined {
  const event = child ? StepEntry.CHILD + child.id : StepEntry.SIGNAL + name;
  const found = type === 'waitFor' || child ? readEntry<StoredEvent>(entries, event) : undefined;
  if (found === undefined) return undefined;
  if (found.state === 'dropped') throw tooManyBytes();
  const error = child && outcomeError(child.id, found.state ?? 'removed', found.content);
  const end = error ? { error: { ...errorData(error), cause: error.cause as ErrorData } } : { event };
  return { ...end, finished: found.time, number: found.number ?? 0 };
}

/** Returns the name of a step's timer. It includes the due time, so each attempt of the step has a different name. */
export const timerName = ({ position, due }: StoredStep): string => `${position} ${due}`;

/**
 * Returns how a step's wait ends if its timer has fired or is overdue at `now`, and otherwise undefined. If the queue
 * has recorded that the timer fired, the wait ends even if this worker's clock says that it is too early.
 */
export function endByTimer(entries: StepEntries, step: StoredStep, now: number): StepEnd | undefined {
  if (step.due === undefined) return undefined;
  const timer = parseObject<StoredEvent>(entries.get(StepEntry.TIMER));
  if (timer?.content === timerName(step)) return { finished: Math.min(step.due, timer.time) };
  return step.due < now ? { finished: step.due } : undefined;
}

/**
 * Sorts steps by when they ended. Ends that have an event number always stay in the order of those numbers, because
 * their timestamps may come from different clocks.
 */
export function inOrderOfEnds<Item extends { readonly end: StepEnd }>(items: readonly Item[]): Item[] {
  let latest = 0;
  return items
    .toSorted((one, other) => (one.end.number ?? -1) - (other.end.number ?? -1))
    .map((item) => {
      const { number, finished } = item.end;
      if (number !== undefined) latest = Math.max(latest, finished);
      return { item, time: number === undefined ? finished : latest };
    })
    .sort((one, other) => one.time - other.time)
    .map(({ item }) => item);
}

export function resultOf(entries: StepEntries, { result, event }: StoredStep): unknown {
  return event === undefined ? result : readEntry<StoredEvent>(entries, event)?.content;
}

export function invalidStep(message: string): TidemarkError {
  return new TidemarkError('INVALID_STEP', message);
}

export function tooManyBytes(): TidemarkError {
  return invalidStep(
    `The results of a job's steps and children may have about ${MAX_JOB_STEP_BYTES} bytes in all. Store large data elsewhere, and return a reference to it.`,
  );
}

/** Returns a job's steps and signals as `get` shows them. */
export function describeSteps(entries: StepEntries, state: JobState) {
  const isOver = state === 'completed' || state === 'cancelled';
  const steps = entriesOf<StoredStep>(entries, StepEntry.STEP)
    .sort(([, one], [, other]) => one.position - other.position)
    .map(([name, stored]): StepInfo => {
      const isOpen = stored.finished === undefined && !stored.isClosed && !isOver;
      const step = withOutcome(entries, name, stored, isOpen);
      const { type, started, due, finished, child, attempts, result, error } = step;
      return {
        name,
        type,
        state: finished !== undefined ? (error ? 'failed' : 'completed') : isOpen ? 'waiting' : 'abandoned',
        result,
        ...(attempts && { attempts }),
        ...(error && { error }),
        ...(child && { child }),
        times: {
          started,
          ...(due !== undefined && { due }),
          ...(finished !== undefined && { finished: Math.max(started, finished) }),
        },
      };
    });
  const signals = entriesOf<StoredEvent>(entries, StepEntry.SIGNAL)
    .sort(([, { number: one = 0 }], [, { number: other = 0 }]) => one - other)
    .map(([name, { time, content }]): SignalInfo => ({ name, body: content, time }));
  return { steps, signals };
}

/**
 * Returns a step with its result filled in. If the step is still waiting but its event has arrived, the step is shown
 * as finished, as the next run will see it. If the event cannot be read, the step is shown as failed.
 */
function withOutcome(entries: StepEntries, name: string, stored: StoredStep, isOpen: boolean): StoredStep {
  try {
    const step = { ...stored, ...(isOpen && endByEvent(entries, name, stored)) };
    return { ...step, result: resultOf(entries, step) };
  } catch (error) {
    return { ...stored, finished: stored.finished ?? stored.started, error: errorData(error) };
  }
}

/**
 * Returns the name and the content of the newest signal or child outcome. If there is none, returns the timer event, if
 * any.
 */
export function lastEventOf(entries: StepEntries): readonly [string, string | undefined] | undefined {
  const numberOf = (name: string): number => parseObject<StoredEvent>(entries.get(name))?.number ?? -1;
  const events = [...entries.keys()].filter(isEvent).map((name) => ({ name, number: numberOf(name) }));
  const last = events.sort((one, other) => one.number - other.number).at(-1);
  return last && [last.name, entries.get(last.name)];
}

/** Returns the number of a job's children whose outcome has not arrived. */
export function openCalls(entries: StepEntries): number {
  const steps = entriesOf<StoredStep>(entries, StepEntry.STEP);
  return steps.filter(([, { child }]) => child && !entries.has(StepEntry.CHILD + child.id)).length;
}

/** Parses the entries whose names have this prefix, and skips corrupt ones. */
export function entriesOf<T>(entries: StepEntries, prefix: string): (readonly [name: string, entry: T])[] {
  return [...entries].flatMap(([name, content]) => {
    const entry = name.startsWith(prefix) ? parseObject<T>(content) : undefined;
    return entry === undefined ? [] : [[name.slice(prefix.length), entry] as const];
  });
}
