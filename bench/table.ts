// The details of a run, for `--all` and `--only`: a row for each scenario, and the ratios.
import { isDifference, RATIOS, type Report, ratioOf } from './report.ts';
import type { Lags, Result } from './scenario.ts';
import { median } from './statistics.ts';
import { aligned, percent } from './text.ts';

type Column = readonly [name: string, cell: (result: Result) => string];

/** The light load of a failover says nothing about rates. */
const isRate = ({ scenario }: Result): boolean => !scenario.startsWith('failover.');
/** The servers of other systems are processes of their own, whose processor time is not counted. */
const isWhole = ({ scenario }: Result): boolean => !/^(streams|jobs\w*)\./.test(scenario);

const COLUMNS: readonly Column[] = [
  ['scenario', ({ scenario }) => scenario],
  ['records/s', (result) => (isRate(result) ? thousands(result.recordsPerSecond) : '-')],
  ['slowest', (result) => (isRate(result) ? thousands(Math.min(...result.rates)) : '-')],
  ['fastest', (result) => (isRate(result) ? thousands(Math.max(...result.rates)) : '-')],
  ['MB/s', (result) => (isRate(result) ? thousands(result.mbPerSecond) : '-')],
  ['p50 ms', ({ latencyMs }) => latencyMs?.p50.toFixed(2) ?? '-'],
  ['p99 ms', ({ latencyMs }) => latencyMs?.p99.toFixed(2) ?? '-'],
  [
    'CPU ns',
    (result) =>
      isRate(result) && isWhole(result) ? thousands(Math.round(median(result.cpuNsPerRecord))) : '-',
  ],
  ['GC', ({ gcShare }) => percent(gcShare)],
  ['failed', ({ failed }) => thousands(failed)],
];

const NOTES = `
records/s   acknowledged records in a second, or consumed ones in consume.*: the median round, then the slowest
            and the fastest
p50, p99    from a call to its acknowledgement, while other calls wait too; in lag.half, from the moment that a
            record was due; in failover.*, from the fault to the first acknowledgement by a new leader; in
            end-to-end, until the consumer's handler had it
CPU ns      processor time of all threads for one record
GC          share of the time in which garbage collections stopped the producer's thread
verified    no acknowledged record is missing, all replicas hold the same bytes, and consumers got every record
            exactly once`;

function thousands(value: number): string {
  return value.toLocaleString('en-US');
}

function lagText({ p50, p99, max }: Lags): string {
  return `p50 ${p50} ms, p99 ${p99} ms, max ${max} ms`;
}

/** An interrupted run has not compared the replicas of its last scenarios. */
function verifiedText({ verified }: Result, { isPartial }: Report['config']): string {
  return verified ? 'yes' : isPartial ? '-' : 'NO';
}

export function tableOf({ results, config }: Pick<Report, 'results' | 'config'>): string {
  const lines = aligned([
    [...COLUMNS.map(([name]) => name), 'verified'],
    ...results.map((result) => [...COLUMNS.map(([, cell]) => cell(result)), verifiedText(result, config)]),
  ]);
  lines.push(NOTES);
  for (const { scenario, lagMs, followerLagMs } of results) {
    if (lagMs === undefined || followerLagMs === undefined) continue;
    lines.push(`\nReplication lag (${scenario}): after the leader has appended a record, it is`);
    lines.push(`  on a follower   ${lagText(followerLagMs)}`, `  committed       ${lagText(lagMs)}`);
  }
  const ratios = RATIOS.flatMap(([one, other]) => {
    const ratio = ratioOf(results, one, other);
    if (ratio === undefined) return [];
    const range = `${ratio.low.toFixed(2)} to ${ratio.high.toFixed(2)}`;
    const remark = isDifference(ratio) ? '' : '   no difference';
    return [`  ${`${one} / ${other}`.padEnd(44)} ${ratio.median.toFixed(2)}   ${range}${remark}`];
  });
  if (ratios.length > 0)
    lines.push(
      '\nRates compared (p50 for limit.wakeUps), round by round: the median, and its range',
      ...ratios,
    );
  return lines.join('\n');
}
