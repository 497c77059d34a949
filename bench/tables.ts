// The results as tables, for the terminal, the page and the READMEs.
import { RIVALS, SYSTEMS } from './peers/index.ts';
import { medianOf, P50, RATE, type Report, type Result, ratioOf, resultOf } from './report.ts';
import { RATIOS, type Ratio, SCENARIOS, scenarioNamed } from './scenarios.ts';
import { type Interval, MIN_CONFIDENCE, type Percentiles } from './statistics.ts';
import { aligned, percent, rounded } from './text.ts';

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

const caveatsOf = (...results: readonly Result[]): string =>
  [...new Set(results.flatMap(({ caveats }) => caveats))].join(', ');

/** The bars span four powers of ten, from 0.03 ms. */
const BAR = { fromMs: 0.03, widthPerDecade: 7, width: 28 };

function barOf({ p50, p99, p999 }: Percentiles): string {
  const end = (ms: number): number =>
    Math.min(BAR.width, Math.max(1, Math.round(Math.log10(ms / BAR.fromMs) * BAR.widthPerDecade)));
  return '█'.repeat(end(p50)).padEnd(end(p99), '▒').padEnd(end(p999), '·');
}

function curveTable(curve: Result, hasBars: boolean): Table {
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
  return table(`Latency in ms, open loop: ${SCENARIOS[curve.scenario].what}${caveat}`, head, rows);
}

function scenarioTable(report: Report): Table {
  const rows = report.results.flatMap((result) => {
    const { scenario, records, failed, isReached, latencyMs } = result;
    const { what, kind, only } = scenarioNamed(scenario);
    if (kind !== undefined || only === 'peers') return [];
    const latencies = isReached ? times(latencyMs, 'p50', 'p99') : [NOT_REACHED, ''];
    // Rounds down, so that 100 % means all.
    const success = `${Math.floor((1000 * records) / Math.max(1, records + failed)) / 10}`;
    return [[scenario, what, rounded(medianOf(result)), ...latencies, success, caveatsOf(result)]];
  });
  return table(
    'Throughput and latency',
    ['scenario', 'what runs', 'records/s', 'p50 ms', 'p99 ms', '% acked', 'caveat'],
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

function ratioText({ median, low, high }: Interval): string {
  return `${median.toFixed(2)} (${low.toFixed(2)} to ${high.toFixed(2)})`;
}

function intervalNote(intervals: readonly Interval[]): string {
  const kinds = new Set(
    intervals.map(({ confidence, rounds }) => `${percent(confidence)} with ${rounds} rounds`),
  );
  return `A ratio is the median of alternating rounds, with its confidence interval (sign test, ${[...kinds].join('; ')}).`;
}

function aimText({ aim, isLatency }: Ratio, { low, high, confidence }: Interval): string {
  if (aim === undefined) return '';
  const isUnclear = confidence < MIN_CONFIDENCE || (low <= aim && aim <= high);
  const outcome = isUnclear ? 'unclear' : low > aim === !isLatency ? 'met' : 'missed';
  return `at ${isLatency ? 'most' : 'least'} ${aim}: ${outcome}`;
}

function ratioTable(report: Report): Table {
  // The clusters of a custom workload are compared with its first one.
  const [first, ...custom] = report.results
    .map(({ scenario }) => scenario)
    .filter((name) => !(name in SCENARIOS));
  const found = [...RATIOS, ...custom.map((of): Ratio => ({ of, to: first }))].flatMap((ratio) => {
    const [one, other] = [resultOf(report, ratio.of), resultOf(report, ratio.to)];
    if (one === undefined || other === undefined) return [];
    const interval = ratioOf(one, other, ratio.isLatency ? P50 : RATE);
    const name = `${ratio.of.split(' ')[0]} / ${ratio.to.split(' ')[0]}${ratio.isLatency ? ', p50' : ''}`;
    return [{ interval, row: [name, ratioText(interval), aimText(ratio, interval), caveatsOf(one, other)] }];
  });
  const note = intervalNote(found.map(({ interval }) => interval));
  return table(
    'Ratios',
    ['scenarios', 'ratio', 'aim', 'caveat'],
    found.map(({ row }) => row),
    note,
  );
}

/** Each of our scenarios for `--peers`, with each other system that did the same work. */
function matchesOf(report: Report) {
  return report.results.flatMap((ours) => {
    const [workload, system] = ours.scenario.split('.');
    return (RIVALS[system] ?? []).flatMap((rival) => {
      const theirs = resultOf(report, `${workload}.${rival}`);
      return theirs === undefined ? [] : [{ system, rival, ours, theirs, interval: ratioOf(ours, theirs) }];
    });
  });
}

/** With `headline`, it has only those scenarios of other systems, and every row that another system wins. */
export function peerTable(report: Report, headline?: readonly string[]): Table {
  const matches = matchesOf(report).filter(
    ({ theirs, interval }) => (headline?.includes(theirs.scenario) ?? true) || interval.median < 1,
  );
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
    return [
      what,
      rounded(medianOf(ours)),
      SYSTEMS[rival],
      rounded(medianOf(theirs)),
      ratioText(interval),
      caveats.join(', '),
    ];
  });
  const alone = resultOf(report, 'jobsBatch.tidemark');
  if (alone && !headline)
    rows.push([SCENARIOS[alone.scenario].what, rounded(medianOf(alone)), '', '', '', caveatsOf(alone)]);
  const head = ['workload', 'Tidemark, per second', 'other system', 'per second', 'ratio', 'caveat'];
  return table('Other systems', head, rows, intervalNote(matches.map(({ interval }) => interval)));
}

function costTable(report: Report): Table {
  // Nanoseconds for a record are milliseconds for a million.
  const cpu = (result: Result): string =>
    rounded(medianOf(result, ({ cpuNsPerRecord }) => cpuNsPerRecord / 1000));
  const memory = (result: Result): string => rounded(medianOf(result, ({ memoryMiB }) => memoryMiB));
  const rows = matchesOf(report)
    .filter(({ rival, ours }) => rival === 'kafka' && ours.rounds[0].memoryMiB > 0)
    .map(({ ours, theirs }) => [
      SCENARIOS[ours.scenario].what,
      cpu(ours),
      cpu(theirs),
      memory(ours),
      memory(theirs),
    ]);
  const head = ['workload', 'CPU seconds per million records', 'Kafka', 'memory in MiB', 'Kafka'];
  return table('What three brokers use, beside Apache Kafka', head, rows);
}

export const hasRows = ({ rows }: Table): boolean => rows.length > 1;

export function ownTables(report: Report, hasBars = false): Table[] {
  const curves = curvesOf(report).map((curve) => curveTable(curve, hasBars));
  const soaks = ofKind(report, 'soak').map(soakTable);
  return [...curves, failoverTable(report), scenarioTable(report), ...soaks, ratioTable(report)].filter(
    hasRows,
  );
}

export function peerTables(report: Report): Table[] {
  return [peerTable(report), costTable(report)].filter(hasRows);
}

function checksOf({ results, isPartial }: Report): string {
  const wrong = results.filter(({ isVerified }) => isVerified === false).map(({ scenario }) => scenario);
  if (wrong.length > 0) return `WRONG: records are missing, or replicas differ, in ${wrong.join(', ')}.`;
  if (isPartial) return 'Interrupted: this is what was measured until then, and not all of it was checked.';
  return "Checked: no acknowledged record is missing, and Tidemark's replicas hold the same bytes.";
}

/** What holds for the whole run. */
export function remarksOf(report: Report): string[] {
  const skipped = Object.entries(report.skipped).map(([name, reason]) => `Skipped ${name}: ${reason}.`);
  return [
    ...(report.results.length > 0 || report.isPartial ? [checksOf(report)] : []),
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
