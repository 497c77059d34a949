// Chooses the published figures of the long run. A figure from a spoiled row carries its mark wherever it appears.

import type { Percentiles } from '../common/statistics.ts';
import { FAILOVER, type Figure, medianOf, type Report, type Result, valuesOf } from '../report/report.ts';
import {
  labelAmong,
  NOT_ALWAYS_REACHED,
  notesText,
  roundsText,
  SYSTEMS,
  sectionsOf,
  titleOf,
} from '../report/rows.ts';
import {
  type Block,
  CPU_COLUMNS,
  FAULT_COLUMNS,
  OTHER_WORK_COLUMNS,
  pairsOf,
  rateText,
  ratioCell,
  type Table,
  table,
} from '../report/tables.ts';
import { quotient, rangeText, ratioText, rounded } from '../report/text.ts';
import { hasFault, type OTHER_WORK } from '../workload/settings.ts';

/** The results of a complete run, by their scenarios. */
export type Rows = Readonly<Record<string, Result>>;

/** The caveats of these rows, to append to a figure. Empty if they have none. */
export function markOf(...results: readonly Result[]): string {
  const caveats = new Set<string>(results.flatMap((result) => result.caveats));
  if (notesText(...results).includes(NOT_ALWAYS_REACHED)) caveats.add(NOT_ALWAYS_REACHED);
  return caveats.size > 0 ? ` (${[...caveats].join(', ')})` : '';
}

const markedRate = (result: Result): string => rateText(result) + markOf(result);
const markedRatio = (one: Result, baseline: Result): string =>
  quotient(rateText(one), rateText(baseline)) + markOf(one, baseline);
const p99Text = (times: Percentiles | undefined): string =>
  times ? `${rounded(times.p99)} ms` : 'not reached';

/** The ratio in README.md's sentence on a caller that waits for each job. */
export const oneJobText = (rows: Rows): string =>
  markedRatio(rows['jobsLatency.tcp'], rows['jobsLatency.bullmq']);

const OTHER_WORK_NAMES: Record<Exclude<(typeof OTHER_WORK)[number], 'none'>, string> = {
  retention: 'retention',
  replay: 'a replay',
  move: 'a replica move',
  bulk: 'a bulk load',
};

/** The sentence on the kind of other work that delayed sends most. */
function besideText(rows: Rows): string {
  const p99Of = ([work]: readonly string[]): number => Number(rows[`beside.${work}`].latencyMs?.p99);
  const [[work, name]] = Object.entries(OTHER_WORK_NAMES).sort((one, other) => p99Of(other) - p99Of(one));
  const { 'beside.none': alone, [`beside.${work}`]: worst } = rows;
  const kinds = new Intl.ListFormat('en-GB', { type: 'disjunction' }).format(Object.values(OTHER_WORK_NAMES));
  return `**Other work** is ${kinds} on another topic. The worst, ${name}, raised the latency p99 at ${rateText(alone)} records/s from ${p99Text(alone.latencyMs)} to ${p99Text(worst.latencyMs)}${markOf(alone, worst)}.`;
}

/** The sentences below README.md's first table. */
export function longRunText(rows: Rows): string {
  const { 'fixed.cluster': fixed, crash, 'failover.kill': kill, 'sustained.cluster': sustained } = rows;
  const failover = (row: Result, load: string): string =>
    `${rangeText(valuesOf(row, FAILOVER))} ms in ${row.rounds.length} crashes ${load}${markOf(row)}`;
  const oneLeader = markedRatio(rows['tcp.oneLeader'], rows['tcp.standalone']);
  const manyCallers = markedRatio(rows['callers.cluster.2048'], rows['callers.standalone.2048']);
  return [
    `Much of the cost is **smaller batches and shared cores**: the ratio over TCP was ${oneLeader} with one leader, and ${manyCallers} with 2,048 callers.`,
    `With 128 **separate producers** over TCP, three brokers reached ${markedRate(rows['connections.cluster'])} records/s, against ${markedRate(rows['tcp.cluster'])} with one shared producer.`,
    `At a fixed ${rateText(fixed)} records/s, the **lag** p99 was ${p99Text(fixed.lagMs)}${markOf(fixed)}.`,
    `A **failover** took ${failover(crash, 'at a fixed rate')}, and ${failover(kill, 'at full load')}.`,
    `**Sustained** bulk writes reached ${rateText(sustained)} records/s on three brokers, with a lag p99 of ${p99Text(sustained.lagMs)}${markOf(sustained)}.`,
    besideText(rows),
  ].join('\n');
}

export function queueTable(rows: Rows): Table {
  const systems = ['tidemark', 'cold', 'tcp', 'bullmq', 'plainjob'];
  return [
    ['jobs per second, from a backlog', ...systems.map((system) => SYSTEMS[system])],
    ...[1, 16, 128].map((concurrency) => [
      `concurrency ${concurrency}`,
      ...systems.map((system) => markedRate(rows[`jobs${concurrency}.${system}`])),
    ]),
  ];
}

const TITLES: Readonly<Record<string, string>> = {
  send: 'Single records',
  tcp: 'Over TCP',
  callers: 'By the number of callers',
  connections: 'Many connections',
  bulk: 'Bulk, in bursts of a second',
  compression: 'Compression',
  load: 'By the share of full load',
  fixed: 'A fixed rate',
  curve: 'By the offered load',
  sustained: 'Bulk, sustained for 30 s',
  beside: 'Beside other work',
  delivery: 'Until a consumer has the record',
  consume: 'Consumers',
};

const timesText = (times: Percentiles | undefined) =>
  times && [times.p50, times.p99, times.max].map((ms) => rounded(ms)).join(' / ');

/** A page is wider than a terminal, so one table holds all figures of a section. */
function wideBlock(results: readonly Result[]): Block {
  const { section = '' } = results[0];
  const pairs = pairsOf(results);
  const tables = table(results, {
    scenario: ({ scenario }) => scenario,
    'what runs': (result) => labelAmong(result, results),
    'records/s': (result) =>
      rateText(result) + (result.workload?.rate ? '' : ` (${rangeText(valuesOf(result), 3)})`),
    ratio: (result) =>
      pairs
        .filter(([one]) => one === result)
        .map((pair) => `${ratioCell(pair)} of ${labelAmong(pair[1], pair)}`)
        .join('; '),
    'compression ratio': ({ compressionRatio = 1 }) =>
      section === 'compression' && ratioText(compressionRatio),
    ...CPU_COLUMNS,
    latency: ({ latencyMs }) => timesText(latencyMs),
    lag: ({ lagMs }) => timesText(lagMs),
    'to a consumer': ({ deliveryMs }) => timesText(deliveryMs),
    ...OTHER_WORK_COLUMNS,
    notes: (result) => notesText(result),
  });
  return {
    title: TITLES[section] ?? section,
    tables,
    note: `${results[0].workload ? titleOf(results) : roundsText(...results)}.`,
  };
}

export function resultBlocks(report: Report): Block[] {
  const steady = sectionsOf(report).filter(([{ workload }]) => !hasFault(workload));
  const faults = report.results.filter(({ workload }) => hasFault(workload));
  const tables = table(faults, {
    scenario: ({ scenario }) => scenario,
    'what runs': (result) => labelAmong(result, faults),
    ...FAULT_COLUMNS,
    lag: ({ lagMs }) => timesText(lagMs),
    notes: (result) => notesText(result),
  });
  return [...steady.map(wideBlock), { title: 'Faults', tables, note: `${titleOf(faults)}.` }];
}

/** A spoiled row cannot show that a target is met. */
function verdict(isMet: boolean, text: string, ...results: readonly Result[]): string {
  const mark = markOf(...results);
  if (!isMet) return `**Missed**: ${text}${mark}`;
  return `${mark === '' ? 'Met' : 'Unclear'}: ${text}${mark}`;
}

const LAG_P99: Figure = ({ lagMs }) => lagMs?.p99;
const isUnder = (times: Percentiles | undefined, limitMs: number): boolean =>
  times !== undefined && times.p99 < limitMs;

function lagVerdict(result: Result, limitMs: number): string {
  const rounds = result.lagMs
    ? `, and ${rangeText(valuesOf(result, LAG_P99))} ms in ${roundsText(result)}`
    : '';
  return verdict(isUnder(result.lagMs, limitMs), p99Text(result.lagMs) + rounds, result);
}

/** The highest offered rate up to which every row with three brokers kept its lag under the limit. */
function highestRateText(rows: Rows, limitMs: number): string {
  const offered = Object.values(rows).filter(({ scenario }) =>
    /^(curve\.cluster\.|fixed\.cluster$)/.test(scenario),
  );
  const rateOf = ({ workload }: Result): number => Number(workload?.rate);
  const missed = Math.min(...offered.filter(({ lagMs }) => !isUnder(lagMs, limitMs)).map(rateOf));
  const held = offered.filter((result) => rateOf(result) < missed);
  return held.length > 0 ? `${rounded(Math.max(...held.map(rateOf)))} records/s${markOf(...held)}` : 'none';
}

/** The rates that Chronik has published for 128 callers with one producer. */
export const CHRONIK_RATES = { 'tcp.standalone': 61_946, 'tcp.cluster': 50_238 };

/** The figures beside the targets, by their markers. Each says whether its target is met. */
export function targetsOf(rows: Rows): Record<string, string> {
  const ratesVerdict = (targets: Readonly<Record<string, number>>): string =>
    verdict(
      Object.entries(targets).every(([name, rate]) => medianOf(rows[name]) > rate),
      Object.keys(targets)
        .map((name) => rateText(rows[name]))
        .join(' and '),
      ...Object.keys(targets).map((name) => rows[name]),
    );
  const { crash, 'failover.kill': kill, 'failover.hang': hang, 'tcp.cluster': tcp } = rows;
  const [crashMs, hangMs] = [[crash, kill], [hang]].map((results) =>
    Math.max(...results.flatMap((result) => valuesOf(result, FAILOVER))),
  );
  return {
    'half lag': lagVerdict(rows['load.50'], 100),
    'full lag': lagVerdict(rows['load.full'], 100),
    'sustained lag': lagVerdict(rows['sustained.cluster'], 100),
    'fixed lag': lagVerdict(rows['fixed.cluster'], 10),
    'highest rate': highestRateText(rows, 10),
    failover: verdict(
      Math.max(crashMs, hangMs) < 3_000,
      `at most ${rounded(crashMs)} ms after a crash, and ${rounded(hangMs)} ms after a hang`,
      crash,
      kill,
      hang,
    ),
    'acks all': ratesVerdict({ 'tcp.cluster': 40_000 }),
    fsync: ratesVerdict({ 'tcp.cluster.fsync': 40_000 }),
    'one producer': ratesVerdict(CHRONIK_RATES),
    connections: ratesVerdict({ 'connections.standalone': 61_946, 'connections.cluster': 50_238 }),
    'later rates': ratesVerdict({ 'tcp.standalone': 348_000, 'tcp.cluster': 166_000 }),
    'later latency': verdict(isUnder(tcp.latencyMs, 1.8), p99Text(tcp.latencyMs), tcp),
  };
}
