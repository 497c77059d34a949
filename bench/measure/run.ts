// Each scenario runs in a process of its own, and only one group of scenarios runs at a time.
import { join } from 'node:path';
import { kafkaWarmUpMs, withKafka } from '../peers/apache-kafka.ts';
import { GROUP_FAILED, NO_TIME_LEFT, type Report, type Result, spoiledOf } from '../report/report.ts';
import { hgrmOf } from '../report/statistics.ts';
import { groupsOf, RATIOS, SCENARIOS, scenarioNamed } from '../workload/presets.ts';
import { type Environment, expectedMs, GroupRun, type IsConclusive, type Measured } from './group-run.ts';
import { sampleMachine } from './machine.ts';
import type { Progress } from './progress.ts';
import { hasOwnLoads, type Pace, Wrong } from './scenario.ts';
import { ScenarioProcess } from './scenario-process.ts';

export interface Plan {
  readonly scenarios: readonly string[];
  readonly pace: Pace;
  /** After this time no round begins. By default, the limit follows from the estimated duration. */
  readonly limitMs?: number | undefined;
  /** The least warm-up of some scenarios, from what an earlier run has shown. */
  readonly warmUpsMs?: ReadonlyMap<string, number>;
  readonly isConclusive?: IsConclusive | undefined;
}

export interface Run extends Pick<Report, 'results' | 'skipped'> {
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
    spawn: (name) => new ScenarioProcess(name, scenarioNamed(name).env, profileDir && join(profileDir, name)),
  };
}

function paceOf(name: string, { scenarios, pace: usual, warmUpsMs }: Plan): Pace {
  const pace = { ...usual, ...scenarioNamed(name).pace?.(usual) };
  const leastMs = Math.max(warmUpsMs?.get(name) ?? 0, kafkaWarmUpMs(name, scenarios, usual));
  const warmUpMinMs = Math.max(pace.warmUpMinMs, leastMs);
  return { ...pace, warmUpMinMs, warmUpMaxMs: Math.max(pace.warmUpMaxMs, 2 * leastMs) };
}

/** The estimate assumes the shortest warm-ups and no repeated round, so a run may take this many times as long. */
const LIMIT_PER_ESTIMATE = 3;
/** On a slow machine, starting the processes of a short run can take longer than its whole estimate. */
const MIN_LIMIT_MS = 60_000;

/** The time limit of a run. */
export function limitMsOf(plan: Plan): number {
  const estimateMs = expectedMs(plan.scenarios.map((name) => paceOf(name, plan)));
  return plan.limitMs ?? Math.max(MIN_LIMIT_MS, LIMIT_PER_ESTIMATE * estimateMs);
}

/** Whether the report may compare two scenarios of a group, in a ratio or in a table of their own. */
function areCompared(one: string, other: string): boolean {
  const { only, kind } = scenarioNamed(one);
  if (only === 'peers') return one.split('.')[0] === other.split('.')[0];
  const ratios = RATIOS.filter((pair) => pair.includes(one));
  return kind !== undefined || !(one in SCENARIOS) || ratios.some((pair) => pair.includes(other));
}

/** The wanted scenarios of a group, and their partners: those that a chain of comparisons ties to them. */
function withPartners(wanted: readonly string[], group: readonly string[]): string[] {
  const found = new Set(group.filter((name) => wanted.includes(name)));
  // The loop also visits the names that it adds.
  for (const name of found) for (const other of group) if (areCompared(name, other)) found.add(other);
  return group.filter((name) => found.has(name));
}

/**
 * Plans to measure some scenarios of a run again, or to add them to it. Their partners run too, because a ratio needs
 * figures that were measured next to each other. By default it plans the spoiled rows, and doubles each warm-up that was
 * too short. Named scenarios get their usual warm-ups, because the code or the machine may have changed.
 */
export function redoPlanOf(report: Report, named?: readonly string[]): Plan {
  const wanted = named ?? spoiledOf(report);
  const groups = groupsOf([
    ...report.results.map(({ scenario }) => scenario),
    ...Object.keys(report.skipped),
    ...wanted,
  ]);
  const warmUpOf = ({ caveats, warmUpMs }: Result): number =>
    (caveats.includes('still warming up') ? 2 : 1) * warmUpMs;
  return {
    scenarios: groups.flatMap((group) => withPartners(wanted, group)),
    pace: report.pace,
    ...(named === undefined && {
      warmUpsMs: new Map(report.results.map((result) => [result.scenario, warmUpOf(result)])),
    }),
  };
}

/** Replaces the scenarios of a report with those that were measured again. */
export function withRedone(
  report: Report,
  run: Pick<Run, 'results' | 'skipped'>,
  machine = report.machine,
): Report {
  const { skipped } = run;
  const results = run.results.map((result) => (machine === report.machine ? result : { ...result, machine }));
  const redone = [...results.map(({ scenario }) => scenario), ...Object.keys(skipped)];
  const all = [...report.results.filter(({ scenario }) => !redone.includes(scenario)), ...results];
  const order = groupsOf(all.map(({ scenario }) => scenario)).flat();
  const stillSkipped = Object.entries(report.skipped).filter(([name]) => !redone.includes(name));
  return {
    ...report,
    results: all.sort((one, other) => order.indexOf(one.scenario) - order.indexOf(other.scenario)),
    skipped: { ...Object.fromEntries(stillSkipped), ...skipped },
  };
}

/** Runs the scenarios of a plan. If the environment's signal aborts, it returns what has been measured. */
export async function runPlan(plan: Plan, environment: Environment): Promise<Run> {
  const { progress, signal, nowMs } = environment;
  const groups = groupsOf(plan.scenarios).map(
    (names) => new Map(names.map((name) => [name, paceOf(name, plan)])),
  );
  const endMs = nowMs() + limitMsOf(plan);
  const results: Result[] = [];
  const skipped: Record<string, string> = {};
  const files = new Map<string, string>();
  for (const [index, group] of groups.entries()) {
    const names = [...group.keys()];
    const leftMs = endMs - nowMs();
    if (leftMs <= 0) for (const name of names) skipped[name] = NO_TIME_LEFT;
    if (leftMs <= 0 || signal.aborted) continue;
    const remainingMs = expectedMs(groups.slice(index).flatMap((later) => [...later.values()]));
    progress.expect(Math.min(leftMs, remainingMs));
    const shareMs = (leftMs * expectedMs([...group.values()])) / remainingMs;
    const run = new GroupRun(group, { shareMs, endMs }, environment, plan.isConclusive);
    try {
      await withKafka(
        names,
        (line) => progress.begin(line),
        signal,
        () => run.measure(),
      );
    } catch (error) {
      // The minutes that the other groups take must not be lost.
      console.error(`bench: ${error instanceof Wrong ? error.message : (error as Error).stack}`);
      for (const name of names) skipped[name] = run.skipped.get(name) ?? GROUP_FAILED;
      continue;
    }
    for (const measured of run.measured) {
      results.push(measured.result);
      files.set(`${measured.result.scenario}.warm-up.txt`, measured.warmUpRates.map(Math.round).join('\n'));
      for (const [file, samples] of distributionsOf(measured))
        if (samples.length > 0) files.set(`${file}.hgrm`, hgrmOf(samples));
    }
    for (const name of names) {
      if (run.measured.some(({ result }) => result.scenario === name)) continue;
      const isInterrupted = signal.aborted && nowMs() < endMs;
      const reason = run.skipped.get(name) ?? (isInterrupted ? undefined : NO_TIME_LEFT);
      if (reason !== undefined) skipped[name] = reason;
    }
  }
  return { results, skipped, files };
}

function distributionsOf({ result, rounds }: Measured): [name: string, samplesMs: readonly number[]][] {
  const { scenario, isReached } = result;
  const parts = hasOwnLoads(scenarioNamed(scenario))
    ? rounds
        .filter((round) => round.isReached)
        .map((round) => [`${scenario}.${round.offered}`, [round]] as const)
    : [[scenario, isReached ? rounds : []] as const];
  return parts.flatMap(([name, part]) => [
    [name, part.flatMap(({ latenciesMs }) => latenciesMs)],
    [`${name}.lag`, part.flatMap(({ lagsMs = [] }) => lagsMs)],
  ]);
}
