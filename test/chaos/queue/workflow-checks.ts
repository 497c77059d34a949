// Checks the history of the workflows against the promises of steps, which count as the queue's promise 11.
import type { Seen } from './history.ts';
import { type EntryOf, type Expect, groupBy, NEVER, type Timeline } from './timeline.ts';
import { SLEEP_MS, stepOf } from './workflows.ts';

const show = (seen: unknown): string => JSON.stringify(seen);
const keyOf = ({ token, step }: { token: string; step: string }): string => `${token}/${step}`;

export const WORKFLOW_CHECKS: Record<string, (timeline: Timeline, expect: Expect) => void> = {
  // A worker that has lost its lease may start a step before it hears of that.
  '11 a stored step never runs again'(timeline, expect) {
    const outcomes = groupBy(timeline.all('got'), keyOf);
    const runs = new Map(timeline.all('flow').map((flow) => [flow.run, flow]));
    for (const ran of timeline.all('ran')) {
      const stored = outcomes.get(keyOf(ran))?.[0];
      if (stored === undefined) continue;
      const period = { fromMs: runs.get(ran.run)?.atMs ?? 0, toMs: ran.atMs };
      expect(ran.atMs < stored.atMs || timeline.mayLoseLeases(ran.process, period), () =>
        show([stored, ran]),
      );
    }
  },

  '11 all runs get the same outcome'(timeline, expect) {
    const outcomes = groupBy(timeline.all('got'), keyOf);
    for (const [first, ...later] of outcomes.values())
      for (const got of later) expect(got.outcome === first.outcome, () => show([first, got]));
    for (const { token = '', steps = {} } of finalFlows(timeline))
      for (const [step, result] of Object.entries(steps)) {
        const got = outcomes.get(keyOf({ token, step }))?.[0];
        if (got !== undefined) expect(got.outcome === result, () => `${result} is stored: ${show(got)}`);
      }
  },

  '11 all runs get their outcomes in the same order'(timeline, expect) {
    for (const [token, outcomes] of groupBy(timeline.all('got'), ({ token }) => token)) {
      const runs = Array.from(groupBy(outcomes, ({ run }) => run).values(), (all) =>
        all.map(({ step }) => step),
      );
      const longest = runs.reduce((one, other) => (other.length > one.length ? other : one));
      for (const steps of runs)
        expect(
          steps.every((step, index) => step === longest[index]),
          () => `${token}: ${show([steps, longest])}`,
        );
    }
  },

  '11 catch sees only final failures'(timeline, expect) {
    for (const caught of timeline.all('caught')) expect(caught.isFinal, () => show(caught));
  },

  '11 no step is skipped'(timeline, expect) {
    const executions = groupBy(timeline.all('ran'), keyOf);
    const cancelled = new Set(timeline.callsOf('cancel').map(({ id }) => id));
    const ends = endsOf(timeline);
    const stored = new Map(finalFlows(timeline).map(({ id, steps }) => [id, steps]));
    for (const { id, queue, value, toMs } of timeline.sends.values()) {
      if (queue !== 'flows' || toMs === NEVER || cancelled.has(id)) continue;
      const end = ends.get(id)?.[0];
      if (end?.content === 'JOB_STALLED') continue;
      expect(end?.type === 'completed', () => `${id} should complete ${value.plan}: ${show(end)}`);
      if (end?.type !== 'completed') continue;
      for (const step of value.plan?.map(stepOf) ?? []) {
        const results = executions.get(keyOf({ token: id, step }))?.map(({ result }) => result) ?? [];
        expect(results.includes(stored.get(id)?.[step] as string), () => `${id} has skipped ${step}.`);
      }
    }
  },

  // A signal that does not resume its job fails the check that every job finishes.
  '11 no signal is lost'(timeline, expect) {
    const outcomes = groupBy(timeline.all('got'), keyOf);
    const executions = groupBy(timeline.all('ran'), keyOf);
    for (const call of timeline.callsOf('signal').filter(({ result }) => result === true)) {
      const got = outcomes.get(keyOf({ token: call.id, step: call.name }))?.[0];
      if (got === undefined) continue;
      const before = executions.get(keyOf({ token: call.id, step: call.name.replace('signal', 'before') }));
      const mayBeLate = before !== undefined && before[0].atMs < call.toMs;
      expect(got.outcome === call.body || (mayBeLate && got.outcome === 'undefined'), () =>
        show([call, got]),
      );
    }
  },

  '11 a sleep does not end early'(timeline, expect) {
    const outcomes = groupBy(timeline.all('got'), keyOf);
    for (const [key, [{ atMs }]] of groupBy(timeline.all('sleep'), keyOf)) {
      const toMs = outcomes.get(key)?.[0].atMs ?? NEVER;
      if (toMs < NEVER)
        expect(
          timeline.elapsedMs(atMs, toMs).max >= SLEEP_MS,
          () => `${key} has slept from ${atMs} to ${toMs}.`,
        );
    }
  },

  // The token of a child is the key of its call.
  '11 a child is sent once'(timeline, expect) {
    const ends = endsOf(timeline);
    for (const [token, runs] of groupBy(timeline.all('flow'), ({ token }) => token)) {
      if (!token.includes('/')) continue;
      const ids = [...new Set(runs.map(({ id }) => id))];
      const own = ids.flatMap((id) => ends.get(id) ?? []);
      expect(ids.length === 1 && own.length <= 1, () => `${token} has the ids ${ids}: ${show(own)}`);
    }
  },

  "11 a call gets its child's outcome"(timeline, expect) {
    const ends = endsOf(timeline);
    const runs = groupBy(timeline.all('flow'), ({ token }) => token);
    for (const got of timeline.all('got').filter(({ step }) => step.includes('child'))) {
      const end = ends.get(runs.get(keyOf(got))?.[0].id ?? '')?.[0];
      const expected = end?.type === 'completed' ? end.content : `JOB_${end?.type.toUpperCase()}`;
      // A child may stall or be cancelled before its handler is called.
      const isUnseen = end === undefined && (got.outcome === 'JOB_FAILED' || got.outcome === 'JOB_CANCELLED');
      expect(got.outcome === expected || isUnseen, () => show([got, end]));
    }
  },
};

/** Returns the events that end each job. */
function endsOf({ events }: Timeline): Map<string, EntryOf<'event'>[]> {
  const ends = events.filter(({ type }) => type === 'completed' || type === 'failed' || type === 'cancelled');
  return groupBy(ends, ({ id }) => id);
}

function finalFlows(timeline: Timeline): Seen[] {
  return (timeline.callsOf('list', 'flows').findLast(({ isFinal }) => isFinal)?.result ?? []) as Seen[];
}
