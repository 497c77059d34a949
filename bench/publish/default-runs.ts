// README's first table shows five default runs, so that a reader's own `npm run bench` can confirm it.
import { median } from '../common/statistics.ts';
import { UsageError } from '../options.ts';
import { DEFAULT_RUN } from '../presets.ts';
import { type Caveat, FAILOVER, hasFailed, medianOf, type Report, resultOf } from '../report/report.ts';
import { spoilersOf } from '../report/rows.ts';
import type { Table } from '../report/tables.ts';
import { rangeText, ratioText, rounded } from '../report/text.ts';

export const DEFAULT_COMMAND = 'npm run bench';
const RUN_COUNT = 5;

interface RowSummary {
  readonly rate: number;
  readonly latencyP99Ms: number;
  readonly lagP99Ms: number;
  readonly failoverMs: number;
  readonly caveats: readonly Caveat[];
}

/** What is saved of a default run. A row has only the figures that it measures. */
export interface RunSummary extends Pick<Report, 'date' | 'commit' | 'machine'> {
  readonly rows: Readonly<Record<string, RowSummary>>;
}

export function summaryOf(report: Report): RunSummary {
  const { date, commit, machine, results } = report;
  const rows = results
    .filter(({ scenario }) => DEFAULT_RUN.includes(scenario))
    .map((result) => {
      const { scenario, latencyMs, lagMs, caveats } = result;
      const [rate, failoverMs] = [medianOf(result), medianOf(result, FAILOVER) || undefined];
      return [scenario, { rate, latencyP99Ms: latencyMs?.p99, lagP99Ms: lagMs?.p99, failoverMs, caveats }];
    });
  return { date, commit, machine, rows: Object.fromEntries(rows) };
}

function faultsOf(report: Report): string[] {
  const faults = DEFAULT_RUN.flatMap((name) => {
    const result = resultOf(report, name);
    const reasons = result === undefined ? [report.skipped[name] ?? 'not in this run'] : spoilersOf(result);
    return reasons.map((reason) => `${name}: ${reason}`);
  });
  if (report.isPartial) faults.push('it was interrupted');
  else if (hasFailed(report)) faults.push('it has failed');
  return faults.map((fault) => `The run of ${report.date}: ${fault}.`);
}

/** Returns the summaries of five default runs, the oldest first. Throws if one is spoiled, or from another machine. */
export function summariesOf(reports: readonly Report[]): RunSummary[] {
  const faults = reports.flatMap(faultsOf);
  const count = new Set(reports.map(({ date }) => date)).size;
  if (count !== RUN_COUNT || count < reports.length)
    faults.push(`Got ${reports.length} files with ${count} different runs.`);
  if (reports.some(({ machine }) => machine !== reports[0].machine))
    faults.push('The runs are from different machines.');
  if (faults.length > 0)
    throw new UsageError(
      `publish needs ${RUN_COUNT} default runs from one machine, and none may be spoiled:\n  ${faults.join('\n  ')}\nMake another run on a quiet machine: ${DEFAULT_COMMAND}`,
    );
  return reports.map(summaryOf).sort((one, other) => one.date.localeCompare(other.date));
}

/** A workload's scenarios with one broker and with three. */
type Pair = readonly [one: string, three: string];
const OVER_TCP: Pair = ['tcp.standalone', 'tcp.cluster'];
const IN_PROCESS: Pair = ['send.128.keys.standalone', 'send.128.keys'];

const ratioOf = ({ rows }: RunSummary, [one, three]: Pair): number => rows[three].rate / rows[one].rate;
const medianRatioText = (runs: readonly RunSummary[], pair: Pair): string =>
  ratioText(median(runs.map((run) => ratioOf(run, pair))));

/** The figures in README.md's sentences, by their markers. */
export const headlineOf = (runs: readonly RunSummary[]): Record<string, string> => ({
  'tcp ratio': medianRatioText(runs, OVER_TCP),
  ratio: medianRatioText(runs, IN_PROCESS),
  machine: runs[0].machine,
});

/** Each cell has the median of the runs, and their range below it. */
export function replicationTable(runs: readonly RunSummary[]): Table {
  const cell = (name: string, figure: 'rate' | 'latencyP99Ms' | 'lagP99Ms'): string => {
    const values = runs.map(({ rows }) => rows[name][figure]);
    const [digits, unit] = figure === 'rate' ? [3, '/s'] : [2, ' ms'];
    return `**${rounded(median(values), digits)}${unit}**<br>${rangeText(values, digits)}`;
  };
  const line = (label: string, pair: Pair): string[] => {
    const [one, three] = pair;
    const ratios = runs.map((run) => ratioOf(run, pair));
    return [
      label,
      `**${medianRatioText(runs, pair)}**<br>${ratioText(Math.min(...ratios))}–${ratioText(Math.max(...ratios))}`,
      cell(one, 'rate'),
      cell(three, 'rate'),
      cell(three, 'latencyP99Ms'),
      cell(three, 'lagP99Ms'),
    ];
  };
  return [
    ['128 callers, acks=all', 'ratio', 'one broker', 'three brokers', 'latency p99', 'lag p99'],
    line('over TCP', OVER_TCP),
    line('in the process', IN_PROCESS),
  ];
}

/** One line for each default run, and one for the long run. */
export function runsTable(runs: readonly RunSummary[], longRun: RunSummary): Table {
  const line = (label: string, run: RunSummary): string[] => [
    `${label}, ${run.date.replace(/:\d\d UTC/, '')}`,
    run.commit,
    ...[OVER_TCP, IN_PROCESS].flatMap((pair) => [
      pair.map((name) => rounded(run.rows[name].rate, 3)).join(' / '),
      ratioText(ratioOf(run, pair)),
    ]),
    rounded(run.rows.crash.failoverMs),
    Object.entries(run.rows)
      .flatMap(([name, { caveats }]) => (caveats.length > 0 ? `${name}: ${caveats.join(', ')}` : []))
      .join('; '),
  ];
  return [
    ['run (UTC)', 'commit', 'over TCP', 'ratio', 'in the process', 'ratio', 'failover, ms', 'notes'],
    ...runs.map((run) => line('default', run)),
    line('long', longRun),
  ];
}

/** Says how many runs exceed all of these rates, which are given by their scenarios. */
export function reachedText(runs: readonly RunSummary[], targets: Readonly<Record<string, number>>): string {
  const reached = runs.filter(({ rows }) =>
    Object.entries(targets).every(([name, rate]) => rows[name].rate > rate),
  );
  return `${reached.length} of the ${runs.length} default runs`;
}
