// How the differential test allows for each difference that src/docs/queue/backends.md declares. That page is the list:
// an allowance applies only to the backends under whose heading its title stands.
import type { QueueOptions } from '../../../src/index.ts';
import { readPage } from '../../tools/examples.ts';
import type { JobView, Observation, Operation } from './operations.ts';

export const BACKENDS = ['Redis', 'PostgreSQL'] as const;
export type Backend = (typeof BACKENDS)[number];

/** What the data directory has before an operation. */
export interface Before {
  readonly jobs: readonly JobView[];
  /** The operations so far. */
  readonly history: readonly Operation[];
}

export interface Allowance {
  /** The options with which a data directory behaves as BullMQ does. */
  readonly options?: QueueOptions;
  /** A statement after which PostgreSQL behaves as a data directory does. */
  readonly sql?: string;
  /** Whether the backends would have different jobs after this operation. It is then left out. */
  avoids?(operation: Operation, before: Before): boolean;
  /** Hides the difference in what either side shows. */
  hide?(observation: Observation): Observation;
  hideEvents?(events: readonly string[]): readonly string[];
}

/** The difference needs time to pass, a fault, a race or values that the operations lack. Other tests show it. */
const OUT_OF_REACH: Allowance = {};
const LIST_ORDER = ['completed', 'failed', 'running', 'suspended', 'waiting', 'delayed'];

function withJobs(
  change: (jobs: readonly JobView[]) => readonly JobView[],
): (seen: Observation) => Observation {
  return (seen) => ({ ...seen, found: change(seen.found), jobs: change(seen.jobs) });
}

/** Returns the jobs that a change names, or that its filter may match. */
function targetsOf(operation: Operation, { jobs }: Before): JobView[] {
  const target = 'target' in operation ? operation.target : 'id' in operation ? operation.id : undefined;
  if (typeof target !== 'object') return jobs.filter(({ id }) => id === target);
  return jobs.filter((job) =>
    Object.entries(target).every(([field, value]) => job[field as 'key'] === value),
  );
}

function isUnique({ id, value }: JobView, { history }: Before): boolean {
  const sent = history.flatMap((operation) => (operation.type === 'send' ? operation.jobs : []));
  return sent.some((job) => job.id === id && job.value === value && job.uniqueForMs !== undefined);
}

/** Finished jobs, and waiting jobs of one priority, keep their order. */
function inListOrder(one: JobView, other: JobView): number {
  if (one.state !== other.state) return LIST_ORDER.indexOf(one.state) - LIST_ORDER.indexOf(other.state);
  if (one.state === 'waiting') return other.priority - one.priority;
  return one.hasFinished ? 0 : one.id.localeCompare(other.id);
}

const isTick = ({ id }: JobView): boolean => id.includes('@');

export const ALLOWANCES: Readonly<Record<string, Allowance>> = {
  'A cancelled or expired job is deleted.': { options: { keep: { cancelled: { count: 0 } } } },
  'Only workers recover stalled jobs and apply `keep`.': OUT_OF_REACH,
  'A busy or paused queue skips ticks.': OUT_OF_REACH,
  'A job expires only when a worker takes it.': OUT_OF_REACH,
  'Limits are less exact.': OUT_OF_REACH,
  'A stalled job is never delayed.': OUT_OF_REACH,
  '`uniqueForMs` ends when a job is cancelled.': {
    avoids: (operation, before) =>
      operation.type === 'cancel' && targetsOf(operation, before).some((job) => isUnique(job, before)),
  },
  '`uniqueForMs` ends earlier if the finished job is not kept.': OUT_OF_REACH,
  '`stats()` reports less.': OUT_OF_REACH,
  'A job that has started never expires.': OUT_OF_REACH,
  'A removal can delete a job that has just changed.': OUT_OF_REACH,
  'Some outcomes read as `undefined`.': {
    hide: (seen) =>
      withJobs((jobs) =>
        jobs.map((job) => ({ ...job, result: job.result ?? undefined, progress: job.progress || undefined })),
      )({ ...seen, outcome: seen.outcome ?? undefined }),
  },
  '`list()` is not in order of age.': { hide: withJobs((jobs) => jobs.toSorted(inListOrder)) },
  'A filter changes jobs in another order.': {
    hideEvents: (events) =>
      events.toSorted((one, other) => one.split(' ')[1].localeCompare(other.split(' ')[1])),
    avoids: (operation, before) =>
      operation.type === 'promote' &&
      targetsOf(operation, before).filter(({ state }) => state === 'delayed' || state === 'suspended')
        .length > 1,
  },
  '`reschedule()` treats a waiting job differently.': {
    avoids: (operation, before) =>
      operation.type === 'reschedule' &&
      targetsOf(operation, before).some(({ state }) => state === 'waiting'),
  },
  'A delayed job can get a different place in the queue.': OUT_OF_REACH,
  'Changing a schedule can move, repeat or lose a tick.': OUT_OF_REACH,
  "A schedule's next tick is a delayed job.": {
    hide: (seen) => ({
      ...withJobs((jobs) => jobs.filter((job) => !isTick(job)))(seen),
      counts: { ...seen.counts, delayed: seen.counts.delayed - seen.jobs.filter(isTick).length },
    }),
    hideEvents: (events) => events.filter((event) => !event.includes('@')),
  },
  'A dead letter is sent at least once.': OUT_OF_REACH,
  'Steps need a worker.': OUT_OF_REACH,
  'A child must be in the same database as its parent.': OUT_OF_REACH,
  '`signal()` can resolve to `false` although it has stored the signal.': OUT_OF_REACH,
  'A parent that completes a second time does not cancel its earlier children.': OUT_OF_REACH,
  'A slow listener loses events.': OUT_OF_REACH,
  'Each pending `result()` reads its job again every five seconds.': OUT_OF_REACH,
  'A page of `list()` can repeat jobs from earlier pages.': OUT_OF_REACH,
  "Leases follow the workers' clocks, so keep those in sync.": OUT_OF_REACH,
  'A `count` in `keep` can be at most 20,000.': OUT_OF_REACH,
  '`retry()` forgets the errors of a job.': {
    hide: withJobs((jobs) =>
      jobs.map((job) => ({ ...job, errors: job.state === 'failed' ? job.errors.slice(-1) : [] })),
    ),
  },
  'Not every value can be stored as it is.': OUT_OF_REACH,
  '`stats().workers` counts connections by name.': OUT_OF_REACH,
  'A job can be overtaken while it is being changed.': {
    sql: `DO $$ BEGIN EXECUTE replace(pg_get_functiondef('move_to_active'::regproc), 'SKIP LOCKED', ''); END $$`,
  },
  'Events can come a second late, and out of order.': { hideEvents: (events) => events.toSorted() },
  'Jobs that `close()` gives back change their order.': OUT_OF_REACH,
  'Children can be cancelled late.': OUT_OF_REACH,
};

/** Returns the titles of the differences that the page declares for a backend. */
export function declaredFor(backend: Backend): string[] {
  const section = /^## Differences$(.*?)^## /ms.exec(readPage('queue/backends.md'))?.[1] ?? '';
  return section
    .split(/^### /m)
    .filter((part) => part.split('\n', 1)[0].includes(backend))
    .flatMap((part) =>
      Array.from(part.matchAll(/^- (?:\*\*(.*?)\*\*|.*)/gm), ([line, title]) => title ?? line),
    );
}
