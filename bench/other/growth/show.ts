// The measured sizes as a table for a README.
import { rounded } from '../../report/text.ts';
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
