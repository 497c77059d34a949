// The results as tables, for the terminal, the page and the READMEs.
import { RIVALS, SYSTEMS } from './peers/index.ts';
import {
  heldRoundOf,
  medianOf,
  P50,
  RATE,
  type Report,
  type Result,
  ratioIntervalOf,
  resultOf,
} from './report.ts';
import { type Bottleneck, RECORD_BYTES } from './scenario.ts';
import { RATIOS, type Ratio, SCENARIOS, scenarioNamed, sustainedMs } from './scenarios.ts';
import type { Interval, Percentiles } from './statistics.ts';
import { MAX_P99_MS } from './sustained-scenario.ts';
import { aligned, percent, quotient, ratioText, rounded } from './text.ts';

export interface Table {
  readonly title: string;
  /** The first row is the head. */
  readonly rows: readonly (readonly string[])[];
  readonly note?: string;
}

/** Leaves out the columns that are empty. */
function table(
  title: string,
  head: readonly string[],
  body: readonly (readonly string[])[],
  note?: string,
): Table {
  const isUsed = (_: string, column: number): boolean => body.some((row) => (row[column] ?? '') !== '');
  const rows = [head, ...body].map((row) => head.map((_, column) => row[column] ?? '').filter(isUsed));
  return { title, rows, ...(note !== undefined && { note }) };
}

const NOT_REACHED = 'not reached';

const ofKind = ({ results }: Report, kind: string): Result[] =>
  results.filter(({ scenario }) => scenarioNamed(scenario).kind === kind);

export const curvesOf = (report: Report): Result[] => ofKind(report, 'curve');

function times(percentiles: Percentiles | undefined, ...names: readonly (keyof Percentiles)[]): string[] {
  return names.map((name) => (percentiles === undefined ? '' : rounded(percentiles[name])));
}

/** The records per second of a scenario, as printed. Empty if it has sustained no load. */
export function rateText(result: Result): string {
  if (scenarioNamed(result.scenario).kind !== 'sustained') return rounded(medianOf(result), 3);
  return heldRoundOf(result)?.offered?.toLocaleString('en-US') ?? '';
}

export const secondsText = (ms: number): string => `${rounded(ms / 1000)} s`;

const caveatsOf = (...results: readonly Result[]): string =>
  [...new Set(results.flatMap(({ caveats }) => caveats))].join(', ');

/** The bars span four powers of ten, from 0.03 ms. */
const BAR = { fromMs: 0.03, widthPerDecade: 7, width: 28 };

function barOf({ p50, p99, p999 }: Percentiles): string {
  const end = (ms: number): number =>
    Math.min(BAR.width, Math.max(1, Math.round(Math.log10(ms / BAR.fromMs) * BAR.widthPerDecade)));
  return '█'.repeat(end(p50)).padEnd(end(p99), '▒').padEnd(end(p999), '·');
}

function curveTable(curve: Result, roundMs: number, hasBars: boolean): Table {
  const rows = curve.rounds.map(({ offered = 0, rate, latencyMs, lagMs }) => {
    if (latencyMs === undefined) return [rounded(offered), rounded(rate), NOT_REACHED];
    const figures = [...times(latencyMs, 'p50', 'p99', 'p999'), ...times(lagMs, 'p50', 'p99')];
    return [rounded(offered), rounded(rate), ...figures, hasBars ? barOf(latencyMs) : ''];
  });
  const caveat = curve.caveats.length > 0 ? ` (${caveatsOf(curve)})` : '';
  const head = [
    'offered/s',
    'acked/s',
    'p50',
    'p99',
    'p99.9',
    'lag p50',
    'lag p99',
    '█ p50 ▒ p99 · p99.9, log',
  ];
  const title = `Latency in ms, in bursts of ${secondsText(roundMs)}: ${SCENARIOS[curve.scenario].what}${caveat}`;
  return table(title, head, rows);
}

function scenarioTable(report: Report): Table {
  const rows = report.results.flatMap((result) => {
    const { scenario, records, failed, isReached, latencyMs, lagMs } = result;
    const { what, kind, only } = scenarioNamed(scenario);
    if (kind !== undefined || only === 'peers') return [];
    const latencies = isReached ? times(latencyMs, 'p50', 'p99') : [NOT_REACHED, ''];
    // Rounds down, so that 100 % means all.
    const success = `${Math.floor((1000 * records) / Math.max(1, records + failed)) / 10}`;
    const lags = times(lagMs, 'p50', 'p99');
    return [[scenario, what, rateText(result), ...latencies, ...lags, success, caveatsOf(result)]];
  });
  const head = [
    'scenario',
    'what runs',
    'records/s',
    'p50',
    'p99',
    'lag p50',
    'lag p99',
    '% acked',
    'caveat',
  ];
  return table('Throughput in bursts of seconds, with latency and replication lag in ms', head, rows);
}

/** The lowest load that was tried and not held. */
export function lowestFailureOf({ rounds }: Result) {
  const round = rounds.findLast(({ bottleneck }) => bottleneck !== undefined);
  return round && { offered: round.offered as number, ...(round.bottleneck as Bottleneck) };
}

function bottleneckText({ cause, cores }: Bottleneck): string {
  if (cause === 'syncs') return 'disk: syncs fell behind';
  return `${cause === 'writes' ? 'disk: writes blocked' : 'processor'}, with ${cores.toFixed(1)} cores busy`;
}

function sustainedTable(report: Report): Table {
  const rows = ofKind(report, 'sustained').map((result) => {
    const [held, failure] = [heldRoundOf(result), lowestFailureOf(result)];
    return [
      SCENARIOS[result.scenario].what,
      rateText(result) || NOT_REACHED,
      held === undefined ? '' : rounded((held.rate * RECORD_BYTES) / 1e6),
      ...times(held?.latencyMs, 'p50', 'p99'),
      ...times(held?.lagMs, 'p99'),
      failure?.offered.toLocaleString('en-US') ?? '',
      failure === undefined ? 'no higher load was tried' : bottleneckText(failure),
      caveatsOf(result),
    ];
  });
  const head = [
    'cluster',
    'records/s',
    'MB/s per replica',
    'p50',
    'p99',
    'lag p99',
    'fails at',
    'what ends it',
    'caveat',
  ];
  return table(
    `Sustained for ${secondsText(sustainedMs(report.pace))} with p99 under ${MAX_P99_MS} ms`,
    head,
    rows,
  );
}

function failoverTable(report: Report): Table {
  const rows = ofKind(report, 'failover').map((result) => {
    const { scenario, rounds, latencyMs, stallMs = 0 } = result;
    const figures = latencyMs ? [...times(latencyMs, 'p50', 'max'), rounded(stallMs)] : [NOT_REACHED, '', ''];
    return [scenario, SCENARIOS[scenario].what, `${rounds.length}`, ...figures, caveatsOf(result)];
  });
  const head = ['scenario', 'what happens', 'times', 'p50', 'max', 'longest call', 'caveat'];
  return table('Failover in ms, until a new leader acknowledges', head, rows);
}

function soakTable(soak: Result): Table {
  const rows = soak.rounds.map(({ rate, latencyMs, lagMs, memoryMiB }, index) => {
    const latencies = latencyMs ? times(latencyMs, 'p50', 'p99') : [NOT_REACHED, ''];
    return [
      `${index + 1}`,
      rounded(rate),
      ...latencies,
      ...times(lagMs, 'p99'),
      `${memoryMiB}`,
      caveatsOf(soak),
    ];
  });
  // The first round fills the logs.
  const [early, last] = [soak.rounds.at(1) ?? soak.rounds[0], soak.rounds[soak.rounds.length - 1]];
  const drift =
    early.isReached && last.isReached
      ? `, and p50 by a factor of ${(P50(last) / P50(early)).toFixed(2)}`
      : '';
  const note = `From the second round to the last, memory changed by ${last.memoryMiB - early.memoryMiB} MiB${drift}.`;
  const head = ['round', 'acked/s', 'p50 ms', 'p99 ms', 'lag p99 ms', 'memory MiB', 'caveat'];
  return table(`Soak at ${rounded(early.offered ?? 0)} records/s`, head, rows, note);
}

const intervalText = ({ low, high }: Interval): string => `${ratioText(low)} to ${ratioText(high)}`;

function intervalNote(intervals: readonly Interval[]): string | undefined {
  const kinds = new Set(
    intervals.map(({ confidence, rounds }) => `${percent(confidence)} with ${rounds} rounds`),
  );
  if (kinds.size === 0) return undefined;
  return `The interval is from the ratios of single rounds (sign test, ${[...kinds].join('; ')}). If it includes 1, there is no clear difference.`;
}

function ratioTable(report: Report): Table {
  // The clusters of a custom workload are compared with its first one.
  const [first, ...custom] = report.results
    .map(({ scenario }) => scenario)
    .filter((name) => !(name in SCENARIOS));
  const found = [...RATIOS, ...custom.map((of): Ratio => ({ of, to: first }))].flatMap((ratio) => {
    const [one, other] = [resultOf(report, ratio.of), resultOf(report, ratio.to)];
    if (one === undefined || other === undefined) return [];
    const figures = [one, other].map((result) =>
      ratio.isLatency ? times(result.latencyMs, 'p50')[0] : rateText(result),
    );
    const isPaired = scenarioNamed(ratio.of).kind === undefined;
    const interval = isPaired ? ratioIntervalOf(one, other, ratio.isLatency ? P50 : RATE) : undefined;
    const name = `${ratio.of.split(' ')[0]} / ${ratio.to.split(' ')[0]}${ratio.isLatency ? ', p50 in ms' : ''}`;
    const cells = [
      quotient(figures[0], figures[1]),
      interval ? intervalText(interval) : '',
      caveatsOf(one, other),
    ];
    return [{ interval, row: [name, ...figures, ...cells] }];
  });
  return table(
    'Ratios',
    ['scenarios', 'first', 'second', 'ratio', 'interval', 'caveat'],
    found.map(({ row }) => row),
    intervalNote(found.flatMap(({ interval }) => interval ?? [])),
  );
}

/** Each of our scenarios for `--peers`, with each other system that did the same work. */
function matchesOf(report: Report) {
  return report.results.flatMap((ours) => {
    const [workload, system] = ours.scenario.split('.');
    return (RIVALS[system] ?? []).flatMap((rival) => {
      const theirs = resultOf(report, `${workload}.${rival}`);
      return theirs === undefined
        ? []
        : [{ system, rival, ours, theirs, interval: ratioIntervalOf(ours, theirs) }];
    });
  });
}

function peerTable(report: Report): Table {
  const matches = matchesOf(report);
  const rows = matches.map(({ system, rival, ours, theirs, interval }) => {
    const what = `${SCENARIOS[ours.scenario].what}${system === 'tidemark' ? '' : `, ${SYSTEMS[system]}`}`;
    const caveats = [
      ...new Set(
        [ours, theirs].flatMap(({ caveats }, side) =>
          caveats.map((caveat) =>
            caveat === 'still warming up' ? `${side === 0 ? 'Tidemark' : 'the other'} ${caveat}` : caveat,
          ),
        ),
      ),
    ];
    const [own, other] = [rateText(ours), rateText(theirs)];
    return [
      what,
      own,
      SYSTEMS[rival],
      other,
      quotient(own, other),
      intervalText(interval),
      caveats.join(', '),
    ];
  });
  for (const alone of ['jobsBatch.tidemark', 'jobsSend.tidemark'].flatMap(
    (name) => resultOf(report, name) ?? [],
  ))
    rows.push([SCENARIOS[alone.scenario].what, rateText(alone), '', '', '', '', caveatsOf(alone)]);
  const head = [
    'workload',
    'Tidemark, per second',
    'other system',
    'per second',
    'ratio',
    'interval',
    'caveat',
  ];
  return table('Other systems', head, rows, intervalNote(matches.map(({ interval }) => interval)));
}

function costTable(report: Report): Table {
  // Nanoseconds for a record are milliseconds for a million.
  const cpu = (result: Result): string =>
    rounded(medianOf(result, ({ cpuNsPerRecord }) => cpuNsPerRecord / 1000));
  const memory = (result: Result): string => rounded(medianOf(result, ({ memoryMiB }) => memoryMiB));
  const latency = ({ latencyMs }: Result): string =>
    latencyMs ? times(latencyMs, 'p50', 'p99').join(' / ') : '';
  const rows = matchesOf(report)
    .filter(({ rival, ours }) => rival === 'kafka' && ours.rounds[0].memoryMiB > 0)
    .map(({ ours, theirs }) => [
      SCENARIOS[ours.scenario].what,
      ...[latency, cpu, memory].flatMap((cell) => [cell(ours), cell(theirs)]),
    ]);
  const figures = ['p50 / p99 in ms', 'CPU seconds per million records', 'memory in MiB'];
  const head = ['workload', ...figures.flatMap((figure) => [figure, 'Kafka'])];
  return table("Latency, and what the brokers use, beside Apache Kafka's three nodes", head, rows);
}

const hasRows = ({ rows }: Table): boolean => rows.length > 1;

export function ownTables(report: Report, hasBars = false): Table[] {
  const curves = curvesOf(report).map((curve) => curveTable(curve, report.pace.longRoundMs, hasBars));
  const soaks = ofKind(report, 'soak').map(soakTable);
  return [
    scenarioTable(report),
    sustainedTable(report),
    ...curves,
    failoverTable(report),
    ...soaks,
    ratioTable(report),
  ].filter(hasRows);
}

export function peerTables(report: Report): Table[] {
  return [peerTable(report), costTable(report)].filter(hasRows);
}

function checksOf({ results, isPartial }: Report): string {
  const wrong = results.filter(({ isVerified }) => isVerified === false).map(({ scenario }) => scenario);
  if (wrong.length > 0) return `WRONG: records are missing, or replicas differ, in ${wrong.join(', ')}.`;
  if (isPartial) return 'Interrupted: this is what was measured until then, and not all of it was checked.';
  const unchecked = results.filter(({ isVerified }) => !isVerified).map(({ scenario }) => scenario);
  if (unchecked.length > 0) return `The time was over before ${unchecked.join(', ')} could be checked.`;
  return "Checked: no acknowledged record is missing, and Tidemark's replicas hold the same bytes.";
}

/** What holds for the whole run. */
export function remarksOf(report: Report): string[] {
  const skipped = Object.entries(report.skipped).map(([name, reason]) => `Skipped ${name}: ${reason}.`);
  const repeats = report.results.reduce((sum, result) => sum + result.repeats, 0);
  const spoiled = report.results
    .filter(({ caveats }) => caveats.length > 0)
    .map((result) => `Spoiled ${result.scenario}: ${caveatsOf(result)}.`);
  return [
    ...(report.results.length > 0 || report.isPartial ? [checksOf(report)] : []),
    ...(repeats > 0 ? [`Rounds that the machine disturbed, and that were repeated: ${repeats}.`] : []),
    ...spoiled,
    ...skipped,
    `${report.machine}.`,
  ];
}

export function terminalTextOf(report: Report): string {
  const blocks = [...ownTables(report, true), ...peerTables(report)].map(({ title, rows, note }) =>
    [title, ...aligned(rows), ...(note === undefined ? [] : [note])].join('\n  '),
  );
  return [...blocks, remarksOf(report).join('\n')].join('\n\n');
}
