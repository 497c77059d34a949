// Runs the groups of a plan one after another, and divides the time limit among them.
import { join } from 'node:path';
import { sampleMachine } from './common/machine.ts';
import { hgrmOf } from './common/statistics.ts';
import {
  type Environment,
  expectedMs,
  GroupRun,
  type IsConclusive,
  type Measured,
  type Planned,
} from './measure/group-run.ts';
import type { Progress } from './measure/progress.ts';
import { CheckFailedError, type Group, type Pace } from './measure/scenario.ts';
import { ScenarioProcess } from './measure/scenario-process.ts';
import { kafkaWarmUpMs, withKafka } from './peers/apache-kafka.ts';
import {
  type Caveat,
  GROUP_FAILED,
  medianOf,
  NO_TIME_LEFT,
  type Report,
  type Result,
  resultOf,
} from './report/report.ts';
import { presetLabelOf } from './report/rows.ts';
import { hasFault } from './workload/settings.ts';

export interface Plan {
  readonly groups: readonly Group[];
  readonly pace: Pace;
  /** After this time no round begins. By default, the limit follows from the estimated duration. */
  readonly limitMs?: number | undefined;
  /** Whether a group with a spoiled row is measured again, in new processes. */
  readonly repeatsGroups?: boolean | undefined;
  readonly isConclusive?: IsConclusive | undefined;
}

export interface Run extends Pick<Report, 'results' | 'skipped' | 'warnings'> {
  /** The contents of the histograms and of the warm-ups' rates, by their file names. */
  readonly files: ReadonlyMap<string, string>;
}

/** With `profileDir`, the threads of each scenario write CPU profiles. */
export function realEnvironment(progress: Progress, signal: AbortSignal, profileDir?: string): Environment {
  return {
    progress,
    signal,
    nowMs: () => performance.now(),
    sampleMachine,
    spawn: (name, entry) => new ScenarioProcess(name, entry, profileDir && join(profileDir, name)),
  };
}

/** Gives each scenario its pace, and completes its workload with the results of earlier groups. */
function plannedOf(group: Group, usual: Pace, results: readonly Result[] = []): Planned[] {
  return Object.entries(group).map(([name, entry]) => {
    const own = { ...usual, ...entry.pace?.(usual) };
    const leastMs = kafkaWarmUpMs(name, Object.keys(group), usual);
    const pace = {
      ...own,
      warmUpMinMs: Math.max(own.warmUpMinMs, leastMs),
      warmUpMaxMs: Math.max(own.warmUpMaxMs, 2 * leastMs),
    };
    const full = resultOf({ results }, entry.capacityFrom);
    const workload = entry.workload && {
      ...entry.workload,
      capacity: full && medianOf(full),
      hasTimeline: (entry.workload.faultSeconds ?? entry.workload.beside) !== undefined || pace.rounds === 1,
    };
    return { name, entry: { ...entry, workload }, pace };
  });
}

/** Estimates how long these groups take, with the shortest warm-ups and no repeated round. */
export function estimateMsOf({ groups, pace }: Plan): number {
  return expectedMs(groups.flatMap((group) => plannedOf(group, pace)));
}

/** A run may take this many times as long as its estimate. */
const LIMIT_PER_ESTIMATE = 3;
/** On a slow machine, starting the processes of a short run can take longer than its whole estimate. */
const MIN_LIMIT_MS = 60_000;

export function limitMsOf(plan: Plan): number {
  return plan.limitMs ?? Math.max(MIN_LIMIT_MS, LIMIT_PER_ESTIMATE * estimateMsOf(plan));
}

/** One measurement of a group. After an error, it has no results. */
type Attempt = Pick<GroupRun, 'measured' | 'skipped'> & { readonly hasError: boolean };

async function measureGroup(
  names: readonly string[],
  run: GroupRun,
  { progress, signal }: Environment,
): Promise<Attempt> {
  try {
    await withKafka(
      names,
      (line) => progress.begin(line),
      signal,
      () => run.measure(),
    );
    return { measured: run.measured, skipped: run.skipped, hasError: false };
  } catch (error) {
    // The run continues, so that the minutes that the other groups take are not lost.
    console.error(`bench: ${error instanceof CheckFailedError ? error.message : (error as Error).stack}`);
    const skipped = new Map(names.map((name) => [name, run.skipped.get(name) ?? GROUP_FAILED]));
    return { measured: [], skipped, hasError: true };
  }
}

const MAX_GROUP_REPEATS = 2;
/** A group is repeated only while this many times the remaining estimate is left, so that the later groups still fit. */
const REPEAT_MARGIN = 2;
/** A repeat would have these caveats again. */
const LASTING_CAVEATS: readonly Caveat[] = ['tmpfs', 'disk too small'];

/** Describes each row that a repeat could improve. */
function spoiledRowsOf({ measured }: Attempt): string[] {
  return measured.flatMap(({ result }) => {
    const passing = result.caveats.filter((caveat) => !LASTING_CAVEATS.includes(caveat));
    return passing.length > 0 ? `${presetLabelOf(result.scenario, result)} (${passing.join(', ')})` : [];
  });
}

/** Whether records may be lost, or replicas may differ. No other attempt may hide that. */
const isSuspect = ({ hasError, measured }: Attempt): boolean =>
  hasError || measured.some(({ result }) => result.caveats.includes('sends failed'));

/** Chooses between two attempts without looking at their figures. An attempt counts as a whole, so that its rows compare. */
function replaces(again: Attempt, earlier: Attempt): boolean {
  const isComplete =
    again.measured.filter(({ result }) => result.isVerified).length >= earlier.measured.length;
  return isSuspect(again) || (isComplete && spoiledRowsOf(again).length < spoiledRowsOf(earlier).length);
}

/** Runs the scenarios of a plan. If the environment's signal aborts, it returns what has been measured. */
export async function runPlan(plan: Plan, environment: Environment): Promise<Run> {
  const { progress, signal, nowMs } = environment;
  const { groups, pace } = plan;
  const endMs = nowMs() + limitMsOf(plan);
  const results: Result[] = [];
  const skipped: Record<string, string> = {};
  const warnings: string[] = [];
  const files = new Map<string, string>();
  for (const [index, group] of groups.entries()) {
    const names = Object.keys(group);
    // On a busy machine, the earlier groups would use up the time of the failover, so that time is reserved.
    const withFaults = groups
      .slice(index + 1)
      .filter((later) => Object.values(later).some(({ workload }) => hasFault(workload)));
    const reservedMs = estimateMsOf({ groups: withFaults, pace });
    const leftMs = (): number => endMs - reservedMs - nowMs();
    if (leftMs() <= 0) for (const name of names) skipped[name] = NO_TIME_LEFT;
    if (leftMs() <= 0 || signal.aborted) continue;
    const planned = plannedOf(group, pace, results);
    const remainingMs = estimateMsOf({ groups: groups.slice(index), pace });
    const attempt = (): Promise<Attempt> => {
      progress.expect(Math.min(endMs - nowMs(), remainingMs));
      const shareMs = (leftMs() * expectedMs(planned)) / (remainingMs - reservedMs);
      const budget = { shareMs, endMs: endMs - reservedMs };
      return measureGroup(names, new GroupRun(planned, budget, environment, plan.isConclusive), environment);
    };
    let run = await attempt();
    for (let repeats = 0; plan.repeatsGroups && repeats < MAX_GROUP_REPEATS; repeats++) {
      const spoiled = spoiledRowsOf(run);
      if (spoiled.length === 0 || isSuspect(run) || signal.aborted) break;
      if (leftMs() < REPEAT_MARGIN * remainingMs) break;
      warnings.push(`A group was repeated because of ${spoiled.join('; ')}.`);
      progress.note(`repeats the group of ${spoiled.join('; ')}`);
      const again = await attempt();
      if (replaces(again, run)) run = again;
    }
    for (const measured of run.measured) {
      results.push(measured.result);
      for (const [suffix, text] of filesOf(measured)) files.set(measured.result.scenario + suffix, text);
    }
    const isInterrupted = signal.aborted && nowMs() < endMs;
    for (const name of names.filter((each) => !resultOf({ results }, each))) {
      const reason = run.skipped.get(name) ?? (isInterrupted ? undefined : NO_TIME_LEFT);
      if (reason !== undefined) skipped[name] = reason;
    }
  }
  return { results, skipped, warnings, files };
}

function* filesOf({ result, rounds, warmUpRates }: Measured): Generator<[suffix: string, text: string]> {
  yield ['.warm-up.txt', warmUpRates.map(Math.round).join('\n')];
  if (result.latencyMs) yield ['.hgrm', hgrmOf(rounds.flatMap(({ latencies = [] }) => latencies))];
  if (result.lagMs) yield ['.lag.hgrm', hgrmOf(rounds.flatMap(({ lags = [] }) => lags))];
  if (result.deliveryMs)
    yield ['.consumers.hgrm', hgrmOf(rounds.flatMap(({ deliveries = [] }) => deliveries))];
}
