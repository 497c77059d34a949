// The results as tables, for the terminal, the page and the READMEs.

import { RECORD_BYTES } from '../measure/scenario.ts';
import { RIVALS, SYSTEMS } from '../peers/index.ts';
import { JOB_PEERS } from '../peers/jobs.ts';
import { controlOf, RATIOS, SCENARIOS, scenarioNamed, sustainedMs } from '../workload/presets.ts';
import { customRatios, differencesOf } from '../workload/settings.ts';
import {
  BROKERS_US,
  type Caveat,
  CLIENT_US,
  type Figure,
  hasRunOutOfTime,
  medianOf,
  pointsOf,
  RATE,
  type Report,
  type Result,
  ratioIntervalOf,
  resultOf,
  wrongOf,
} from './report.ts';
import type { Percentiles } from './statistics.ts';
import { aligned, percent, quotient, rangeText, ratioText, rounded } from './text.ts';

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

/** The clusters of an open loop that ran, each with its control if that ran too. */
export function withControls(
  report: Report,
  kind: 'curve' | 'sustained',
): [ours: Result, control: Result | undefined][] {
  return ofKind(report, kind)
    .filter((_, at, all) => !all.some(({ scenario }) => controlOf(scenario) === all[at].scenario))
    .map((ours) => [ours, resultOf(report, controlOf(ours.scenario))]);
}

function times(percentiles: Percentiles | undefined, ...names: readonly (keyof Percentiles)[]): string[] {
  return names.map((name) => (percentiles === undefined ? '' : rounded(percentiles[name])));
}

/** The records per second of a scenario, as printed. */
export const rateText = (result: Result): string => rounded(medianOf(result), 3);

export const secondsText = (ms: number): string => `${rounded(ms / 1000)} s`;

/** The median of a figure that the rounds may lack. */
function figureText(result: Result, figure: Figure): string {
  const value = medianOf(result, figure);
  return Number.isNaN(value) ? '' : rounded(value);
}

const CPU_HEAD = ['client µs', 'brokers µs'];
const cpuCells = (result: Result): string[] =>
  [CLIENT_US, BROKERS_US].map((figure) => figureText(result, figure));

const UNSETTLED: readonly Caveat[] = ['still warming up', 'speed changed'];
const isUnsettled = ({ caveats }: Result): boolean => caveats.some((caveat) => UNSETTLED.includes(caveat));
const UNSETTLED_NOTE =
  "* The rate had not quite settled, because it still rose or the machine's speed changed";

/** A rate that has not settled is only marked for a footnote. */
function caveatsOf(...results: readonly (Result | undefined)[]): string {
  const caveats = new Set(results.flatMap((result) => result?.caveats ?? []));
  return [...new Set(Array.from(caveats, (caveat) => (UNSETTLED.includes(caveat) ? '*' : caveat)))].join(
    ', ',
  );
}

/** The median rate, or the range of the rounds if the rate has not settled. */
const rateCell = (result: Result): string =>
  isUnsettled(result) ? rangeText(result.rounds.map(RATE)) : rateText(result);

/** The quotient of two rates, and its interval. */
function ratioCell(one: Result, other: Result): string {
  const { low, high } = ratioIntervalOf(one, other);
  return `${quotient(rateText(one), rateText(other))} (${ratioText(low)}–${ratioText(high)})`;
}

function scenarioTable(report: Report): Table {
  const rows = report.results.flatMap((result) => {
    const { scenario, records, failed, isReached, latencyMs, lagMs } = result;
    const { what, kind, only } = scenarioNamed(scenario);
    if (kind !== undefined || only === 'peers') return [];
    const latencies = isReached ? times(latencyMs, 'p50', 'p99') : [NOT_REACHED, ''];
    // This rounds down, so that a few failures do not show as 100 %.
    const success = failed === 0 ? '' : `${Math.floor((1000 * records) / (records + failed)) / 10}`;
    const figures = [rateCell(result), ...cpuCells(result), ...latencies, ...times(lagMs, 'p50', 'p99')];
    return [[scenario, what, ...figures, success, caveatsOf(result)]];
  });
  const head = [
    'scenario',
    'what runs',
    'records/s',
    ...CPU_HEAD,
    'p50',
    'p99',
    'lag p50',
    'lag p99',
    '% acked',
    'caveat',
  ];
  const note = rows.some(([scenario]) => /^(send\.128|tcp)/.test(scenario))
    ? 'In send.128 and tcp, 128 callers share one producer, and each awaits its own record. In tcp, records have random keys.'
    : undefined;
  return table('Bursts: CPU time per record, and latency and replication lag in ms', head, rows, note);
}

function ratioTable(report: Report): Table {
  const custom = report.results.map(({ scenario }) => scenario).filter((name) => !(name in SCENARIOS));
  const labelOf = ({ scenario }: Result): string =>
    custom.includes(scenario) ? differencesOf(scenario, custom).join(' ') : scenario;
  const pairs = [...RATIOS, ...customRatios(custom)].flatMap((names) => {
    const [one, other] = names.map((name) => resultOf(report, name));
    return one && other ? [[one, other] as const] : [];
  });
  const rows = pairs.map((pair) => [pair.map(labelOf).join(' / '), ratioCell(...pair), caveatsOf(...pair)]);
  const intervals = pairs.map((pair) => ratioIntervalOf(...pair));
  const kinds = new Set(
    intervals.map(({ confidence, rounds }) => `${percent(confidence)} with ${rounds} rounds`),
  );
  const note = `The interval in brackets is from the ratios of single rounds (sign test, ${[...kinds].join('; ')}). If it includes 1, there is no clear difference.`;
  return table('Ratios of the rates', ['scenarios', 'ratio', 'caveat'], rows, note);
}

export const sweepsOf = (report: Report): Result[] => ofKind(report, 'sweep');

function callersTable(report: Report): Table {
  const sweeps = sweepsOf(report);
  const points = sweeps.map(pointsOf);
  const settings = [...(points[0]?.keys() ?? [])].filter((setting) =>
    points.every((one) => one.has(setting)),
  );
  const rows = settings.map((callers) => {
    const results = points.map((one) => one.get(callers) as Result);
    const ratio = results.length === 2 ? ratioCell(results[1], results[0]) : '';
    const figures = results.flatMap((result) => [rateCell(result), figureText(result, BROKERS_US)]);
    return [rounded(Number(callers), 4), ...figures, ratio, caveatsOf(...sweeps)];
  });
  const head = sweeps.flatMap(({ scenario }) => [SCENARIOS[scenario].what, 'brokers µs']);
  return table(
    'Records per second in tcp, by the number of callers',
    ['callers', ...head, 'ratio', 'caveat'],
    rows,
  );
}

function sustainedTable(report: Report): Table {
  const rows = withControls(report, 'sustained').map(([ours, control]) => [
    SCENARIOS[ours.scenario].what,
    rateCell(ours),
    ...(control ? [rateCell(control), ratioCell(ours, control)] : ['', '']),
    rounded((medianOf(ours) * RECORD_BYTES) / 1e6),
    ...times(ours.latencyMs, 'p50', 'p99'),
    caveatsOf(ours, control),
  ]);
  const head = ['cluster', 'records/s', 'control', 'ratio', 'MB/s per replica', 'p50', 'p99', 'caveat'];
  return table(`Bulk, sustained for ${secondsText(sustainedMs(report.pace))}`, head, rows);
}

function curveTable(ours: Result, control: Result | undefined, roundMs: number): Table {
  // Each curve ends once it is saturated, and the control's may go further.
  const longer = control && control.rounds.length > ours.rounds.length ? control : ours;
  const rows = longer.rounds.map(({ offered = 0 }, index) => {
    const [own, bare] = [ours.rounds.at(index), control?.rounds.at(index)];
    const [p99, bareP99] = [own, bare].map((round) =>
      round ? times(round.latencyMs, 'p99')[0] || NOT_REACHED : '',
    );
    const figures = [
      ...times(own?.latencyMs, 'p50'),
      p99,
      bareP99,
      quotient(p99, bareP99),
      ...times(own?.lagMs, 'p50', 'p99'),
    ];
    return [rounded(offered), ...figures, caveatsOf(ours, control)];
  });
  const head = ['offered/s', 'p50', 'p99', 'control p99', 'ratio', 'lag p50', 'lag p99', 'caveat'];
  return table(
    `Latency in ms, in bursts of ${secondsText(roundMs)}: ${SCENARIOS[ours.scenario].what}`,
    head,
    rows,
  );
}

function failoverTable(report: Report): Table {
  const rows = ofKind(report, 'failover').map((result) => {
    const { scenario, rounds, latencyMs, stallMs = 0 } = result;
    const figures = [...times(latencyMs, 'p50', 'max'), rounded(stallMs)];
    return [scenario, SCENARIOS[scenario].what, `${rounds.length}`, ...figures, caveatsOf(result)];
  });
  const head = ['scenario', 'what happens', 'trials', 'p50', 'max', 'longest call', 'caveat'];
  return table('Failover in ms, until a new leader acknowledges', head, rows);
}

const JOB_WORKLOADS = JOB_PEERS.map((group) => {
  const [[name, { what }]] = Object.entries(group);
  return { name: name.split('.')[0], what };
});

/** The setting that the warm-up has chosen. */
const settingText = ({ rounds }: Result): string => rounds[0].setting ?? '';

/** One column for each workload. The rates are followed by their ratios, and by the settings of the peers. */
function jobTable(report: Report): Table {
  const row = (label: string, cell: (...results: Result[]) => string, ...systems: string[]): string[] => [
    label,
    ...JOB_WORKLOADS.map(({ name }) => {
      const results = systems.flatMap((system) => resultOf(report, `${name}.${system}`) ?? []);
      return results.length === systems.length ? cell(...results) : '';
    }),
  ];
  const rate = (result: Result): string => `${rateCell(result)} ${caveatsOf(result)}`.trim();
  const rows = [
    ...Object.entries(SYSTEMS).map(([system, label]) => row(label, rate, system)),
    ...Object.entries(RIVALS).flatMap(([system, rivals]) =>
      rivals.map((rival) => row(`${SYSTEMS[system]} / ${SYSTEMS[rival]}`, ratioCell, system, rival)),
    ),
    ...Object.entries(SYSTEMS).map(([system, label]) => row(`best of ${label}`, settingText, system)),
  ].filter((cells) => cells.slice(1).some((cell) => cell !== ''));
  return table(
    'Jobs per second, and ratios with their intervals',
    ['system', ...JOB_WORKLOADS.map(({ what }) => what)],
    rows,
  );
}

function logTable(report: Report): Table {
  const rows = report.results.flatMap((result) => {
    const [workload, system] = result.scenario.split('.');
    const { what, only } = scenarioNamed(result.scenario);
    if (only !== 'peers' || JOB_WORKLOADS.some(({ name }) => name === workload)) return [];
    const ours = resultOf(report, `${workload}.tidemark`);
    const isRival = ours !== undefined && ours !== result;
    const perRequest = figureText(result, ({ recordsPerRequest = Number.NaN }) => recordsPerRequest);
    const figures = [
      perRequest,
      figureText(result, BROKERS_US),
      ...times(result.latencyMs, 'p99'),
      rateCell(result),
    ];
    return [
      [
        isRival && what === scenarioNamed(ours.scenario).what ? '' : what,
        SYSTEMS[system],
        settingText(result),
        ...figures,
        isRival ? ratioCell(ours, result) : '',
        caveatsOf(result),
      ],
    ];
  });
  const head = [
    'client',
    'server',
    'best setting',
    'records per request',
    'server µs per record',
    'p99 ms',
    'records/s',
    'Tidemark / this',
    'caveat',
  ];
  return table(
    'Logs over TCP, with three brokers unless noted. Client and servers share the cores',
    head,
    rows,
  );
}

const hasRows = ({ rows }: Table): boolean => rows.length > 1;

export function ownTables(report: Report): Table[] {
  return [
    scenarioTable(report),
    ratioTable(report),
    callersTable(report),
    sustainedTable(report),
    ...withControls(report, 'curve').map((pair) => curveTable(...pair, report.pace.longRoundMs)),
    failoverTable(report),
  ].filter(hasRows);
}

export function peerTables(report: Report): Table[] {
  return [jobTable(report), logTable(report)].filter(hasRows);
}

/** In such a check, a lost record can be offset by a duplicate, or by a failed send that was committed. */
function isOnlyCounted({ scenario, failed }: Result): boolean {
  const { only, isOnlyCounted = only === 'peers' } = scenarioNamed(scenario);
  return isOnlyCounted || failed > 0;
}

function checksOf(report: Report): string[] {
  const { results, isPartial } = report;
  const wrong = wrongOf(report);
  if (wrong.length > 0)
    return [`WRONG: records are missing or damaged, or replicas differ, in ${wrong.join(', ')}.`];
  if (isPartial) return ['Interrupted: this is what was measured until then, and not all of it was checked.'];
  if (results.length === 0) return ['Nothing was measured.'];
  const unchecked = results.filter(({ isVerified }) => !isVerified).map(({ scenario }) => scenario);
  if (unchecked.length > 0) return [`The time was over before ${unchecked.join(', ')} could be checked.`];
  if (results.some(({ caveats }) => caveats.includes('sends failed')))
    return ['Sends have failed, so the check cannot tell whether an acknowledged record is missing.'];
  const counted = results.filter(isOnlyCounted).map(({ scenario }) => scenario);
  const own = counted.filter((name) => scenarioNamed(name).only !== 'peers');
  const exceptions = own.length < counted.length ? [...own, 'the comparisons with other systems'] : own;
  const checked = "Checked: no acknowledged record is missing, and Tidemark's replicas hold the same bytes.";
  return exceptions.length === 0 ? [checked] : [checked, `Only counted: ${exceptions.join(', ')}.`];
}

const OUT_OF_TIME_NOTE =
  'The run reached its time limit, because the machine was busy or is too slow for this workload. Stop other programs, and run it again.';

/** What holds for the whole run. */
export function remarksOf(report: Report): string[] {
  const skipped = Object.entries(report.skipped).map(
    ([name, reason]) => `Not measured: ${name} (${reason}).`,
  );
  const repeats = report.results.reduce((sum, result) => sum + result.repeats, 0);
  const spoiled = report.results
    .filter(({ caveats }) => caveats.some((caveat) => !UNSETTLED.includes(caveat)))
    .map(({ scenario, caveats }) => `Spoiled ${scenario}: ${caveats.join(', ')}.`);
  const unsettled = report.results.filter(isUnsettled).map(({ scenario }) => scenario);
  return [
    ...checksOf(report),
    ...(unsettled.length > 0 ? [`${UNSETTLED_NOTE}: ${unsettled.join(', ')}.`] : []),
    ...(repeats > 0 ? [`Rounds that the machine disturbed, and that were repeated: ${repeats}.`] : []),
    ...spoiled,
    ...skipped,
    ...(hasRunOutOfTime(report) ? [OUT_OF_TIME_NOTE] : []),
    ...machinesOf(report),
  ];
}

/** Names the machine of most rows, and then each other machine of a `--redo` with its rows. */
function machinesOf(report: Report): string[] {
  const rows = new Map<string, string[]>();
  for (const { scenario, machine = report.machine } of report.results)
    rows.set(machine, [...(rows.get(machine) ?? []), scenario]);
  const [most, ...others] = [...rows].sort(([, one], [, other]) => other.length - one.length);
  return [
    `${most?.[0] ?? report.machine}.`,
    ...others.map(([machine, names]) => `These rows are from ${machine}: ${names.join(', ')}.`),
  ];
}

export function terminalTextOf(report: Report): string {
  const blocks = [...ownTables(report), ...peerTables(report)].map(({ title, rows, note }) =>
    [title, ...aligned(rows), ...(note === undefined ? [] : [note])].join('\n  '),
  );
  return [...blocks, remarksOf(report).join('\n')].join('\n\n');
}
