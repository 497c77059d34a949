// What a run says first: a reader who knows nothing about Tidemark must understand it.
import { comparedWithKafka } from './peers/index.ts';
import { comparedQueues } from './peers/jobs.ts';
import { isDifference, noiseOf, type Report, ratioOf, resultOf } from './report.ts';
import type { Lags, Result } from './scenario.ts';
import { SCENARIOS } from './scenarios.ts';
import type { Spread } from './statistics.ts';
import { percent, rangeOf, rounded } from './text.ts';

const BAR_WIDTH = 24;
const ACKS = { acks0: 'acks=0', acks1: 'acks=1', acksAll: 'acks=all' } as const;

function bar(share: number): string {
  const eighths = Math.round(share * BAR_WIDTH * 8);
  return ('█'.repeat(eighths >> 3) + ['', '▏', '▎', '▍', '▌', '▋', '▊', '▉'][eighths % 8]).padEnd(BAR_WIDTH);
}

/** `ratio` as a share of `what`, or that the noise hides the difference. */
function shareOf(ratio: Spread, what: string): string {
  if (isDifference(ratio)) return `${percent(ratio.median)} of ${what}`;
  return `no clear difference: ${rangeOf(ratio)} of ${what}`;
}

function throughput(results: readonly Result[]): string[] {
  const kinds = [
    ['standalone', 'one broker'],
    ['cluster', 'three brokers'],
  ] as const;
  const rows = kinds.flatMap(([kind, label]) =>
    Object.entries(ACKS).flatMap(([acks, text]) => {
      const result = resultOf(results, `${kind}.${acks}`);
      return result === undefined ? [] : [{ label, acks, text, kind, rate: result.recordsPerSecond }];
    }),
  );
  if (rows.length === 0) return [];
  const fastest = Math.max(...rows.map(({ rate }) => rate));
  const lines = rows.map(({ label, acks, text, kind, rate }, index) => {
    const name = rows[index - 1]?.label === label ? '' : label;
    const ratio = kind === 'cluster' ? ratioOf(results, `cluster.${acks}`, `standalone.${acks}`) : undefined;
    const share = ratio === undefined ? '' : `   ${shareOf(ratio, 'one broker')}`;
    return `  ${name.padEnd(15)}${text.padEnd(10)}${bar(rate / fastest)} ${rounded(rate).padStart(10)}${share}`;
  });
  return [
    'Records written per second, 512 in each call',
    ...lines,
    '  acks=0 waits for no response, acks=1 until the leader has the record, acks=all until all in-sync replicas have it.',
    '',
  ];
}

function times({ p50, p99, max }: Lags): string {
  return `typically ${rounded(p50)} ms, 99 % within ${rounded(p99)} ms, at worst ${rounded(max)} ms`;
}

function copying(results: readonly Result[]): string | undefined {
  const ratio = ratioOf(results, 'cluster.acksAll', 'limit.3');
  if (ratio === undefined) return undefined;
  return `three brokers reach ${percent(ratio.median)} (${rangeOf(ratio)}) of the speed at which threads only copy the same bytes`;
}

function singleSends(results: readonly Result[]): string | undefined {
  const three = resultOf(results, 'callers.128');
  const one = resultOf(results, 'callers.128.standalone');
  if (three === undefined) return undefined;
  const latency = three.latencyMs === null ? '' : ` (99 % within ${rounded(three.latencyMs.p99)} ms)`;
  const alone = one === undefined ? '' : `, ${rounded(one.recordsPerSecond)} with one`;
  return `${rounded(three.recordsPerSecond)} records/s with three brokers${latency}${alone}`;
}

const LOADS = {
  quarter: 'a quarter of the load',
  half: 'half',
  threeQuarters: 'three quarters',
  full: 'full load',
} as const;

/** How long it takes until all replicas have what the leader has. */
function lags(results: readonly Result[]): string | undefined {
  const found = Object.entries(LOADS).flatMap(([name, load]) => {
    const { lagMs } = resultOf(results, `lag.${name}`) ?? {};
    return lagMs === undefined ? [] : [{ load, ...lagMs }];
  });
  if (found.length === 0) return undefined;
  const typical = found.map(({ load, p50 }) => `${rounded(p50)} ms at ${load}`).join(', ');
  return `typically ${typical}; 99 % within ${found.map(({ p99 }) => rounded(p99)).join(', ')} ms`;
}

function failover(results: readonly Result[]): string | undefined {
  const { latencyMs, latencySamples } = resultOf(results, 'failover.kill') ?? {};
  return latencyMs
    ? `typically after ${rounded(latencyMs.p50)} ms, at worst ${rounded(latencyMs.max)} ms (${latencySamples} crashes)`
    : undefined;
}

/** These scenarios only count records: a single broker, bare threads, and other systems. */
const WITHOUT_REPLICAS = /^(standalone|limit|streams|jobs\w*|tcp|kafkajs|java\w*)\.|over=tcp$|^brokers=1 /;

function checks({ results, config }: Report): string | undefined {
  const wrong = results.filter(({ verified }) => !verified).map(({ scenario }) => scenario);
  if (results.length === 0) return undefined;
  if (config.isPartial) return 'not all replicas were compared';
  if (wrong.length > 0) return `WRONG: replicas differ, or records are missing, in ${wrong.join(', ')}`;
  const hasReplicas = results.some(({ scenario }) => !WITHOUT_REPLICAS.test(scenario));
  return `no acknowledged record is missing${hasReplicas ? ', and all replicas hold the same bytes' : ''}`;
}

/** The findings of this run, as pairs of a label and a text. What was not measured is left out. */
export function findingsOf(report: Report): (readonly [string, string])[] {
  const { results, skipped } = report;
  const oneCall = resultOf(results, 'callers.1')?.latencyMs;
  const findings: readonly (readonly [string, string | undefined])[] = [
    ['Limit of this machine', copying(results)],
    ['128 callers, a record a call, acks=all', singleSends(results)],
    ['One caller, a record a call, acks=all', oneCall ? times(oneCall) : undefined],
    ['Replication lag', lags(results)],
    ['Writes go on after a leader crashes', failover(results)],
    ...results
      .filter(({ scenario }) => scenario.startsWith('streams.'))
      .map(
        ({ scenario, recordsPerSecond }) =>
          [SCENARIOS[scenario].what, `${rounded(recordsPerSecond)} records/s`] as const,
      ),
    ['Checked', checks(report)],
    ...Object.entries(skipped).map(([name, reason]) => [`Skipped ${name}`, reason] as const),
  ];
  return findings.flatMap(([label, finding]) => (finding === undefined ? [] : [[label, finding] as const]));
}

export function hostText(
  { host: { cores, cpu, node } }: Report,
  records = 'Records of 256 bytes in memory',
): string {
  return `${cores} cores (${cpu}), Node ${node}. ${records}, a replica on each broker.`;
}

/** The summary begins with the table of a custom workload, if there is one. */
export function summaryOf(report: Report, workloadTable?: string): string {
  const findings = findingsOf(report);
  const width = Math.max(0, ...findings.map(([label]) => label.length));
  return [
    ...(report.config.isPartial ? ['Interrupted: this is what was measured until then.', ''] : []),
    ...(workloadTable === undefined ? [] : [workloadTable, '']),
    ...throughput(report.results),
    ...comparedQueues(report.results),
    ...comparedWithKafka(report.results),
    ...findings.map(([label, finding]) => `${label.padEnd(width)}   ${finding}`),
    '',
    hostText(report, workloadTable && 'Logs in memory'),
    ...noiseOf(report),
  ].join('\n');
}
