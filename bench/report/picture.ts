// Chooses the line charts for the rows of a section: curves over a swept number, percentiles, and timelines.
import type { Point } from '../common/round.ts';
import { PERCENTILES } from '../common/statistics.ts';
import {
  differencesOf,
  flagOf,
  labelOf,
  offeredOf,
  type SettingName,
  type Workload,
} from '../workload/settings.ts';
import type { Chart } from './charts.ts';
import { medianOf, type Result } from './report.ts';
import { groupBy, labelAmong, workloadsOf } from './rows.ts';

const TIMES = [
  ['Latency', 'latencyMs'],
  ['Replication lag', 'lagMs'],
  ['Time to a consumer', 'deliveryMs'],
] as const;

function numberOf({ workload }: Result, name: SettingName): number | undefined {
  const value = workload && (name === 'rate' ? offeredOf(workload) : workload[name]);
  return typeof value === 'number' && name !== 'acks' ? value : undefined;
}

/** Draws the rate and the p99 times over the numeric setting that has the most values. */
export function curveCharts(results: readonly Result[]): Chart[] {
  const countOf = (name: SettingName): number =>
    new Set(results.flatMap((each) => numberOf(each, name) ?? [])).size;
  const differences = differencesOf(workloadsOf(results));
  // One broker against three is a comparison, which the bars show.
  const [swept] = differences
    .filter((name) => countOf(name) > (name === 'brokers' ? 2 : 1))
    .sort((one, other) => countOf(other) - countOf(one));
  if (swept === undefined) return [];
  const xOf = (result: Result): number => numberOf(result, swept) as number;
  const rows = results.filter((each) => xOf(each) !== undefined).sort((one, other) => xOf(one) - xOf(other));
  // A setting that only follows the swept number, as the batch of the preset `curve` does, starts no line of its own.
  const others = differences.filter((name) =>
    groupBy(rows, ({ workload }) => workload?.[swept]).some((same) =>
      differencesOf(workloadsOf(same)).includes(name),
    ),
  );
  const nameOf = ({ workload, what }: Result): string =>
    [labelOf(workload as Workload, others), what].filter(Boolean).join(', ');
  const [least, most] = [xOf(rows[0]), xOf(rows[rows.length - 1])];
  const chart = (title: string, yOf: (result: Result) => number | undefined, isLog: boolean): Chart => ({
    title,
    series: groupBy(rows, nameOf).map((line) => ({
      name: nameOf(line[0]),
      points: line.flatMap((each): Point[] =>
        yOf(each) === undefined ? [] : [[xOf(each), yOf(each) as number]],
      ),
    })),
    x: {
      unit: swept === 'rate' ? 'offered records/s' : flagOf(swept),
      isLog: least > 0 && most > 20 * least,
    },
    y: { isLog },
  });
  return [
    chart('Records/s', medianOf, false),
    ...TIMES.map(([title, field]) => chart(`${title}, p99 in ms`, (result) => result[field]?.p99, true)),
  ];
}

export function percentileCharts(results: readonly Result[]): Chart[] {
  const names = Object.keys(PERCENTILES) as (keyof typeof PERCENTILES)[];
  const labels = names.map((name) => (name === 'max' ? name : `${PERCENTILES[name]}`));
  return TIMES.map(([title, field]) => ({
    title: `${title}, in ms`,
    series: results.map((result) => ({
      name: labelAmong(result, results),
      points: names.flatMap((name, at): Point[] => (result[field] ? [[at, result[field][name]]] : [])),
    })),
    x: { unit: 'percentile', labels },
    y: { isLog: true },
  }));
}

export function timelineCharts({ timeline }: Result): Chart[] {
  if (timeline === undefined) return [];
  const { rate, latencyMs, lagMs, behind, isr, fault } = timeline;
  const chart = (title: string, lines: Record<string, readonly Point[]>, y: Chart['y']): Chart => ({
    title,
    series: Object.entries(lines).map(([name, points]) => ({
      name,
      points: points.map(([ms, value]) => [ms / 1000, value]),
    })),
    x: {
      unit: fault ? 'seconds; the fault is shaded' : 'seconds',
      end: Math.max(...[...rate, ...isr].map(([ms]) => ms / 1000)),
    },
    y,
    shaded: fault && [fault.fromMs / 1000, fault.toMs / 1000],
  });
  return [
    chart('Committed records/s', { '': rate }, {}),
    chart(
      'Maximum in each interval, in ms',
      { 'latency, at the call': latencyMs, 'lag, at the commit': lagMs },
      { isLog: true },
    ),
    chart('Records behind the leaders', { '': behind }, { isWhole: true }),
    chart('In-sync replicas', { '': isr }, { isWhole: true }),
  ];
}
