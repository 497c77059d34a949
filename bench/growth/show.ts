// The measured sizes as a table for a README, and as a chart.
import { imageOf } from '../charts.ts';
import { rounded } from '../text.ts';
import type { Point } from './child.ts';

interface Column {
  readonly name: string;
  readonly value: (point: Point) => number | undefined;
  readonly unit: string;
}

const COLUMNS: readonly Column[] = [
  { name: 'ready after', value: ({ readyMs }) => readyMs, unit: 'ms' },
  { name: 'memory', value: ({ megabytes }) => megabytes, unit: 'MB' },
  { name: 'idle', value: ({ idlePercent }) => idlePercent, unit: '% of a core' },
  { name: 'one `send`, p50', value: ({ sendMs }) => sendMs.p50, unit: 'ms' },
  { name: 'p99', value: ({ sendMs }) => sendMs.p99, unit: 'ms' },
  { name: 'written', value: ({ writtenPerSecond }) => writtenPerSecond, unit: 'records/s' },
  { name: 'failover', value: ({ failoverMs }) => failoverMs, unit: 'ms' },
  { name: 'consumed', value: ({ consumedPerSecond }) => consumedPerSecond, unit: 'records/s' },
];

export function tableOf(what: string, points: readonly Point[]): string {
  const columns = COLUMNS.filter(({ value }) => points.some((point) => value(point) !== undefined));
  const row = (cells: readonly string[]): string => `| ${cells.join(' | ')} |`;
  const cell = (point: Point, { value }: Column): string => {
    const number = value(point);
    return number === undefined ? '–' : rounded(number);
  };
  return [
    row([what, ...columns.map(({ name, unit }) => `${name} (${unit})`)]),
    row(['---', ...columns.map(() => '---')]),
    ...points.map((point) =>
      row([point.size.toLocaleString('en-US'), ...columns.map((column) => cell(point, column))]),
    ),
  ].join('\n');
}

const CHARTED: readonly (readonly [
  title: string,
  unit: string,
  value: (point: Point) => number | undefined,
])[] = [
  ['Memory', 'MB', ({ megabytes }) => megabytes],
  ['Records written with acks=all', 'records/s', ({ writtenPerSecond }) => writtenPerSecond],
  ['One send, p99', 'ms', ({ sendMs }) => sendMs.p99],
  ['Failover', 'ms', ({ failoverMs }) => failoverMs],
];

/** Two rows of charts: memory, throughput, latency and failover by size. Both axes are logarithmic. */
export function chartOf(what: string, points: readonly Point[]): string {
  const charts = CHARTED.map(([name, unit, value]) => {
    const measured = points.flatMap((point) => {
      const number = value(point);
      return number === undefined ? [] : [[point.size, number] as const];
    });
    const axes = { x: { unit: what, isLog: true }, y: { isLog: true } };
    return { title: `${name}, in ${unit}`, series: [{ points: measured }], ...axes };
  });
  return imageOf(`What each size costs: ${what}`, [charts.slice(0, 2), charts.slice(2)]);
}
