// The chart of a run: by the number of callers, by the offered load, and through the crash of a leader.

import { CRASH_LOAD } from '../measure/faults.ts';
import type { Point } from '../measure/scenario.ts';
import { SCENARIOS } from '../workload/presets.ts';
import { type Chart, imageOf, type Series } from './charts.ts';
import {
  BROKERS_US,
  CLIENT_US,
  medianOf,
  pointsOf,
  RATE,
  type Report,
  type Result,
  type Round,
  resultOf,
} from './report.ts';
import { secondsText, sweepsOf, withControls } from './tables.ts';
import { rounded } from './text.ts';

const colourOf = (scenario: string): number => (scenario.includes('standalone') ? 0 : 2);

function callerCharts(sweeps: readonly Result[]): Chart[] {
  const figures = [
    ['Records/s over TCP', RATE],
    ["Brokers' CPU time per record, in µs", BROKERS_US],
    ["Client's CPU time per record, in µs", CLIENT_US],
  ] as const;
  const charts = figures.map(([title, figure], column) => ({
    title,
    series: sweeps.map((sweep) => ({
      points: Array.from(
        pointsOf(sweep),
        ([callers, point]): Point => [Number(callers), medianOf(point, figure)],
      ),
      colour: colourOf(sweep.scenario),
      // The charts of a row share one legend.
      ...(column === 0 && { name: SCENARIOS[sweep.scenario].what }),
    })),
    x: { unit: 'callers', isLog: true },
    y: { isLog: true },
  }));
  return charts.filter(({ series }) => series.some(({ points }) => points.every(([, y]) => y > 0)));
}

function seriesOf({ scenario, rounds }: Result, figure: (round: Round) => number | undefined): Series {
  const points = rounds.flatMap((round): Point[] => {
    const value = figure(round);
    return value === undefined ? [] : [[round.offered as number, value]];
  });
  return {
    points,
    colour: colourOf(scenario),
    missing: rounds.filter(({ isReached }) => !isReached).map(({ offered }) => offered as number),
  };
}

const BY_LOAD = { unit: 'offered records/s', isLog: true };

function latencyCharts(curves: ReturnType<typeof withControls>): Chart[] {
  const rounds = curves.flat().flatMap((curve) => curve?.rounds ?? []);
  const covers = rounds.flatMap(({ latencyMs }) => (latencyMs ? [latencyMs.p50, latencyMs.p999] : []));
  const percentiles = curves.length === 0 ? [] : (['p50', 'p99', 'p999'] as const);
  return percentiles.map((percentile, column) => ({
    title: `Latency, ${percentile.replace('999', '99.9')}, in ms`,
    series: curves.flatMap(([ours, control]) => {
      const line = (curve: Result, name: string): Series => ({
        ...seriesOf(curve, ({ latencyMs }) => latencyMs?.[percentile]),
        ...(column === 0 && { name }),
      });
      const dashed = control ? [{ ...line(control, 'its control'), isDashed: true, missing: [] }] : [];
      return [line(ours, SCENARIOS[ours.scenario].what), ...dashed];
    }),
    x: BY_LOAD,
    y: { isLog: true, covers },
  }));
}

function lagCharts(curves: readonly Result[]): Chart[] {
  const replicated = curves.filter(({ rounds }) => rounds.some(({ lagMs }) => lagMs));
  const series = replicated.flatMap((curve) => {
    const isNamed = curve === replicated.at(-1);
    return [
      { ...seriesOf(curve, ({ lagMs }) => lagMs?.p99), isDashed: true, ...(isNamed && { name: 'p99' }) },
      { ...seriesOf(curve, ({ lagMs }) => lagMs?.p50), ...(isNamed && { name: 'p50' }) },
    ];
  });
  return series.length === 0
    ? []
    : [{ title: 'Replication lag, in ms', series, x: BY_LOAD, y: { isLog: true } }];
}

function crashCharts(report: Report): Chart[] {
  const { crash } = resultOf(report, 'crash') ?? {};
  if (crash === undefined) return [];
  const inSeconds = (points: readonly Point[]): Point[] => points.map(([ms, value]) => [ms / 1000, value]);
  const x = { unit: `seconds, at ${rounded(CRASH_LOAD)} records/s` };
  const events = [
    [0, 'crash'],
    [crash.restartMs / 1000, 'restart'],
  ] as const;
  const times = [
    { name: 'latency', points: inSeconds(crash.latencyMs), colour: 2 },
    { name: 'replication lag', points: inSeconds(crash.lagMs), colour: 3 },
  ];
  const behind = [{ points: inSeconds(crash.behind), colour: 3 }];
  return [
    { title: 'A leader crashes: maximum in ms', series: times, x, y: { isLog: true }, events },
    { title: 'Records the crashed broker lacks', series: behind, x, y: {}, events },
  ];
}

/** It has no charts if the run had neither a curve nor the crash. */
export function pictureOf(report: Report): string {
  const [sweeps, curves] = [sweepsOf(report), withControls(report, 'curve')];
  const lags = lagCharts(curves.map(([ours]) => ours));
  const rows = [callerCharts(sweeps), latencyCharts(curves), [...lags, ...crashCharts(report)]];
  const shown = [...sweeps, ...curves.flat(), resultOf(report, 'crash')];
  const caveats = [...new Set(shown.flatMap((result) => result?.caveats ?? []))];
  const machines = new Set(shown.flatMap((result) => (result ? (result.machine ?? report.machine) : [])));
  const openLoop = `Each load is offered for ${secondsText(report.pace.longRoundMs)}, and a cross marks one that was not reached. The control is bare threads with the same writes and syncs.`;
  return imageOf(
    'One broker and three: by callers, by the offered load, and through the crash of a leader',
    rows,
    [
      ...(curves.length > 0 ? [openLoop] : []),
      `Records of 256 bytes, acks=all, default settings. ${[...machines].join('; ')}.${caveats.length > 0 ? ` Caveat: ${caveats.join(', ')}.` : ''}`,
    ],
  );
}
