// Checks a history against the queue's promises. A check's name starts with the number of its promise. What
// concerns one job is in model.ts, what concerns steps in workflow-checks.ts, and the rest is here.
import type { QueueSettings, QueueStats } from '../../../src/index.ts';
import { JOB_STATES } from '../../../src/queue/core/job.ts';
import {
  CONCURRENCY,
  DRIVER,
  type Entry,
  type Period,
  QUEUES,
  SCHEDULE,
  SETTINGS,
  type Seen,
  TICK_MS,
} from './history.ts';
import { checkModel, MODEL_CHECKS } from './model.ts';
import {
  type Call,
  type Expect,
  groupBy,
  NEVER,
  overlap,
  ROUNDING_MS,
  type Run,
  type Send,
  STEP_MARGIN_MS,
  Timeline,
} from './timeline.ts';
import { WORKFLOW_CHECKS } from './workflow-checks.ts';

/** A call that has waited for so long may time out. */
const MIN_TIMEOUT_MS = 10_000;
const EXPECTED_ERRORS = [
  'JOB_EXISTS',
  'JOB_NOT_FOUND',
  'INVALID_JOB_STATE',
  'JOB_FAILED',
  'JOB_CANCELLED',
  'TimeoutError',
];

export interface Verdict {
  /** How many cases each check has looked at. */
  readonly checked: Record<string, number>;
  readonly violations: { readonly check: string; readonly message: string }[];
}

export function checkHistory(entries: readonly Entry[]): Verdict {
  const timeline = new Timeline(entries);
  const names = [...MODEL_CHECKS, ...Object.keys(CHECKS)].sort(
    (one, other) => Number.parseInt(one, 10) - Number.parseInt(other, 10),
  );
  const verdict: Verdict = { checked: Object.fromEntries(names.map((name) => [name, 0])), violations: [] };
  const expect = (check: string, holds: boolean, describe: () => string): void => {
    verdict.checked[check]++;
    if (!holds) verdict.violations.push({ check, message: describe() });
  };
  checkModel(timeline, expect);
  for (const [name, check] of Object.entries(CHECKS)) check(timeline, expect.bind(undefined, name));
  return verdict;
}

const show = (seen: unknown): string => JSON.stringify(seen);
const showRuns = (runs: readonly Run[]): string =>
  runs
    .map(
      ({ run, queue, id, fromMs, toMs }) =>
        `${run} of ${queue} ${id}, ${Math.round(fromMs)} to ${Math.round(toMs)}`,
    )
    .join('; ');
const succeeded = ({ toMs, error }: Call): boolean => toMs < NEVER && error === undefined;

const CHECKS: Record<string, (timeline: Timeline, expect: Expect) => void> = {
  ...WORKFLOW_CHECKS,

  '1 calls succeed'(timeline, expect) {
    for (const call of timeline.calls) {
      const isExcused =
        call.toMs - call.fromMs > MIN_TIMEOUT_MS || timeline.isClosing(call.process, call.toMs);
      expect(call.error === undefined || EXPECTED_ERRORS.includes(call.error) || isExcused, () => show(call));
    }
    for (const { target, crash } of timeline.all('exited'))
      expect(!crash, () => `${target} has crashed: ${crash}`);
  },

  '1 every job finishes'(timeline, expect) {
    for (const { queue, jobs } of finalLists(timeline))
      for (const job of jobs)
        expect(['completed', 'failed', 'cancelled'].includes(job.state), () => `${queue}: ${show(job)}`);
  },

  '2 stats agree with lists'(timeline, expect) {
    for (const { queue, jobs, toMs } of finalLists(timeline)) {
      const call = timeline.callsOf('stats', queue).find(({ isFinal, fromMs }) => isFinal && fromMs >= toMs);
      for (const state of JOB_STATES) {
        const listed = jobs.filter((job) => job.state === state).length;
        expect(
          (call?.result as QueueStats)?.[state] === listed,
          () => `${listed} jobs are ${state}: ${show(call)}`,
        );
      }
    }
  },

  '2 all get the same events'(timeline, expect) {
    const events = timeline.all('event').filter(({ queue }) => queue === 'ordered');
    const texts = new Map<string, string>();
    for (const { process, type, id, content } of events)
      texts.set(process, `${texts.get(process) ?? ''}${type} ${id} ${content}\n`);
    for (const [process, text] of texts)
      if (process !== DRIVER)
        expect(
          texts.get(DRIVER)?.includes(text) === true,
          () => `${process} has got other events than the driver.`,
        );
  },

  // Only the jobs that fill a worker's slots when the queue is paused can still run.
  '3 a pause acts at once'(timeline, expect) {
    for (const pause of pauses(timeline)) {
      const runs = timeline.runsOf('jobs').filter((run) => overlap(run, pause));
      for (const own of groupBy(runs, ({ process }) => process).values())
        expect(own.length <= CONCURRENCY, () => `During the pause ${show(pause)}: ${showRuns(own)}`);
      for (const send of timeline.sends.values()) {
        if (send.queue !== 'jobs' || send.fromMs < pause.fromMs || send.toMs > pause.toMs) continue;
        const own = runs.filter(({ token }) => token === send.value.token);
        expect(own.length === 0, () => `During the pause ${show(pause)}: ${showRuns(own)}`);
      }
    }
  },

  // One job may have been leased before the urgent one arrived.
  '3 priority acts at once'(timeline, expect) {
    for (const { send, before } of overtakers(timeline))
      if (send.priority === 1)
        expect(before.length <= 1, () => `${send.id} has waited for ${showRuns(before)}`);
  },

  '5 concurrency holds'(timeline, expect) {
    for (const runs of groupBy(timeline.runs, ({ process, queue }) => `${process} ${queue}`).values())
      expectAtMost(CONCURRENCY, runs, expect);
  },

  '5 a key runs one job'(timeline, expect) {
    for (const runs of leasedByKey(timeline, 'ordered')) expectAtMost(1, runs, expect);
  },

  '5 a key keeps its order'(timeline, expect) {
    const retried = new Set(timeline.callsOf('retry').map(({ id }) => id));
    for (const runs of leasedByKey(timeline, 'ordered')) {
      const sends = runs.flatMap(({ id }) => (retried.has(id) ? [] : (timeline.sends.get(id) ?? [])));
      for (const [index, later] of sends.slice(1).entries())
        expect(later.toMs > sends[index].fromMs, () => `${sends[index].id} has run before ${later.id}.`);
    }
  },

  '7 limits hold'(timeline, expect) {
    for (const queue of ['ordered', 'turns'] as const) {
      const runs = timeline.runsOf(queue).filter((run) => timeline.hasLease(run));
      expectAtMost(SETTINGS[queue].limit.running, runs, expect);
    }
    for (const runs of leasedByKey(timeline, 'jobs'))
      expectAtMost(SETTINGS.jobs.limit.perKey.running, runs, expect);
  },

  '7 the rate holds'(timeline, expect) {
    const { jobs, perMs } = SETTINGS.rated.limit.rate;
    const untilMs = timeline.callsOf('unlimit')[0]?.fromMs ?? NEVER;
    const leases = timeline
      .runsOf('rated')
      .filter(({ fromMs }) => fromMs < untilMs)
      .map(({ token, fromMs }) => ({ fromMs: timeline.sends.get(token)?.fromMs ?? 0, toMs: fromMs }));
    for (const { fromMs } of leases)
      for (const [index, { toMs }] of leases.filter((lease) => lease.fromMs >= fromMs).entries()) {
        const periods = Math.ceil(timeline.maxMonotonicMs(fromMs, toMs) / perMs);
        if (index >= jobs)
          expect(index < periods * jobs, () => `${index + 1} jobs from ${fromMs} to ${toMs}.`);
      }
  },

  '7 settings are stored'(timeline, expect) {
    const writes = timeline.callsOf('configure');
    for (const read of timeline.callsOf('settings').filter(succeeded)) {
      const { keep, limit } = read.result as QueueSettings;
      const counts = visible(writes, read).map((write) => write?.count ?? null);
      const hasLimit = limit.perKey?.running === SETTINGS.jobs.limit.perKey.running;
      expect(
        hasLimit && counts.includes(keep.failed.count),
        () => `${show(read)} should have ${show(counts)}.`,
      );
    }
    const switches = timeline.calls.filter(
      ({ op, queue }) => queue === 'jobs' && (op === 'pause' || op === 'resume'),
    );
    for (const read of timeline.callsOf('stats', 'jobs').filter(succeeded)) {
      const possible = visible(switches, read).map((write) => write?.op === 'pause');
      expect(possible.includes((read.result as QueueStats).isPaused), () => show(read));
    }
  },

  // Ticks that a leader has missed count as one, so a tick is due only if there was a leader before and after it.
  '7 a schedule fires once per tick'(timeline, expect) {
    const [fromMs, toMs] = [timeline.callsOf('schedule')[0]?.toMs, timeline.callsOf('unschedule')[0]?.fromMs];
    const clocks = timeline.all('clock');
    const fired = groupBy(
      timeline.events.filter(({ type, id }) => type === 'completed' && id.startsWith(`${SCHEDULE}@`)),
      ({ id }) => String(Date.parse(id.slice(SCHEDULE.length + 1)) / TICK_MS),
    );
    const due = new Set<number>();
    for (const [index, { aheadMs, atMs }] of clocks.entries()) {
      const steadyFromMs = Math.max(fromMs, atMs + STEP_MARGIN_MS);
      const steadyToMs = Math.min(toMs, (clocks[index + 1]?.atMs ?? NEVER) - STEP_MARGIN_MS);
      const tickAt = (ms: number): number => Math.floor((ms + aheadMs) / TICK_MS);
      const served = timeline
        .callsOf('stats', 'brief')
        .filter((call) => succeeded(call) && call.fromMs > steadyFromMs && call.toMs < steadyToMs)
        .filter((call) => tickAt(call.fromMs - ROUNDING_MS) === tickAt(call.toMs + ROUNDING_MS))
        .map((call) => tickAt(call.fromMs));
      for (const tick of served) if (served.includes(tick - 1)) due.add(tick);
    }
    for (const tick of due)
      expect(fired.has(String(tick)), () => `The tick at ${tick * TICK_MS} has no job.`);
    for (const [tick, events] of fired) {
      const repeats = clocks.filter(({ stepMs, aheadMs, atMs }) => {
        const sinceMs = Number(tick) * TICK_MS - (atMs + aheadMs);
        return stepMs < 0 && sinceMs > -STEP_MARGIN_MS && sinceMs < STEP_MARGIN_MS - stepMs;
      });
      if (events.length > 1 + repeats.length) expect(false, () => show(events));
    }
  },

  // One job of a key may have been leased before the other key's arrived, and then the key may have its turn.
  '8 keys take turns'(timeline, expect) {
    for (const { send, before } of overtakers(timeline)) {
      if (send.priority === 1) continue;
      const byKey = [...groupBy(before, ({ key }) => String(key)).values()];
      expect(
        byKey.every(({ length }) => length <= 2),
        () => `${send.id} has waited for ${showRuns(before)}`,
      );
    }
  },

  '9 retention keeps the newest'(timeline, expect) {
    const { count } = SETTINGS.brief.keep.completed;
    for (const call of timeline.callsOf('stats', 'brief').filter(succeeded))
      expect((call.result as QueueStats).completed <= count, () => show(call));
    const completed = timeline.events.filter(({ queue, type }) => queue === 'brief' && type === 'completed');
    const newest = [...new Set(completed.map(({ id }) => id).reverse())].slice(0, count).reverse();
    for (const { queue, jobs } of finalLists(timeline)) {
      const kept = jobs.filter(({ state }) => state === 'completed').map(({ id }) => id);
      if (queue === 'brief')
        expect(show(kept) === show(newest), () => `${kept} are kept instead of ${newest}.`);
    }
  },

  '9 each final failure sends one dead letter'(timeline, expect) {
    const letters = finalLists(timeline).findLast(({ queue }) => queue === 'dead')?.jobs;
    if (letters === undefined) return;
    const failures = timeline.events
      .filter(({ queue, type }) => type === 'failed' && 'deadLetter' in SETTINGS[queue])
      .map(({ queue, id, content }) => `${queue} ${id} ${content}`);
    const [sent, arrived] = [groupBy(failures, String), groupBy(letters, ({ origin }) => String(origin))];
    for (const origin of new Set([...sent.keys(), ...arrived.keys()])) {
      const own = arrived.get(origin) ?? [];
      const hasValues = own.every(({ token }) => origin.includes(` ${timeline.sends.get(token ?? '')?.id} `));
      expect(own.length === sent.get(origin)?.length && hasValues, () => `${origin} has sent ${show(own)}.`);
    }
    // The list has only the last job of an id.
    const runs = timeline.events.filter(({ queue, type }) => queue === 'dead' && type === 'completed');
    for (const [id, own] of groupBy(runs, ({ id }) => id))
      expect(own.length === 1, () => `${id} was added twice.`);
  },

  '9 removed jobs leave the disk'(timeline, expect) {
    for (const { before, after } of timeline.all('disk'))
      for (const token of before) expect(!after.includes(token), () => `${token} is still in the files.`);
  },

  '10 damage costs its own job'(timeline, expect) {
    for (const { id: damagedId } of timeline.all('flipped')) {
      const jobs = finalLists(timeline).findLast(({ queue }) => queue === 'damaged')?.jobs ?? [];
      for (const { id } of timeline.callsOf('send', 'damaged').flatMap((call) => call.jobs)) {
        const job = jobs.find((each) => each.id === id);
        const expected = id === damagedId ? 'failed CORRUPT_MESSAGE' : 'completed ';
        expect(
          `${job?.state} ${job?.errors}` === expected,
          () => `${id} should be ${expected}: ${show(job)}`,
        );
      }
    }
  },
};

function finalLists(timeline: Timeline) {
  return QUEUES.flatMap((queue) => timeline.callsOf('list', queue))
    .filter(({ isFinal }) => isFinal)
    .map(({ queue, result, toMs }) => ({ queue, toMs, jobs: (result ?? []) as Seen[] }));
}

/** Counts only the runs that reach the limit. */
function expectAtMost(limit: number, runs: readonly Run[], expect: Expect): void {
  let running: Run[] = [];
  for (const run of runs) {
    running = [...running.filter(({ toMs }) => toMs > run.fromMs), run];
    if (running.length >= limit) expect(running.length <= limit, () => showRuns(running));
  }
}

function leasedByKey(timeline: Timeline, queue: 'jobs' | 'ordered'): Run[][] {
  const runs = timeline.runsOf(queue).filter((run) => run.key !== undefined && timeline.hasLease(run));
  return [...groupBy(runs, ({ key }) => key as string).values()];
}

/** Returns the periods in which the queue has certainly been paused. Only the driver pauses and resumes it. */
function pauses(timeline: Timeline): Period[] {
  const resumes = timeline.callsOf('resume', 'jobs');
  return timeline
    .callsOf('pause', 'jobs')
    .filter(succeeded)
    .map(({ toMs }) => ({
      fromMs: toMs,
      toMs: resumes.find(({ fromMs }) => fromMs >= toMs)?.fromMs ?? NEVER,
    }));
}

/** Returns the writes of a single writer that a read may see. Undefined stands for none. */
function visible<Write extends Call>(writes: readonly Write[], read: Period): (Write | undefined)[] {
  const last = writes.findLastIndex((write) => succeeded(write) && write.toMs < read.fromMs);
  return [writes[last], ...writes.slice(last + 1).filter(({ fromMs }) => fromMs < read.toMs)];
}

/**
 * Returns the jobs that were sent behind a flood of another key or a lower priority, each with the runs of floods
 * that it has waited for. A fault may cost a job its turn, and a job that has stalled may go first.
 */
function overtakers(timeline: Timeline): { send: Send; before: Run[] }[] {
  const stalled = new Set(timeline.events.filter(({ type }) => type === 'stalled').map(({ id }) => id));
  const runs = timeline.runsOf('turns').filter(({ id }) => !stalled.has(id));
  const isFlood = ({ token }: Run): boolean => timeline.sends.get(token)?.value.workMs !== 0;
  const floods = runs.filter(isFlood);
  return runs.flatMap((run) => {
    const send = timeline.sends.get(run.token);
    if (send === undefined || isFlood(run) || !timeline.isCalm({ fromMs: send.fromMs, toMs: run.fromMs }))
      return [];
    const waiting = floods.filter(({ fromMs }) => fromMs > send.toMs);
    const older = waiting.filter(({ token }) => (timeline.sends.get(token) as Send).toMs < send.fromMs);
    return older.length > 2 ? [{ send, before: waiting.filter(({ fromMs }) => fromMs < run.fromMs) }] : [];
  });
}
