// The chart of a run: latency and replication lag against the offered load, and through the crash of a leader.
import { type Chart, imageOf, type Series } from './charts.ts';
import { CRASH_LOAD } from './failover-scenario.ts';
import { type Report, type Result, type Round, resultOf } from './report.ts';
import type { Point } from './scenario.ts';
import { SCENARIOS } from './scenarios.ts';
import { curvesOf, secondsText } from './tables.ts';
import { rounded } from './text.ts';

const CURVES = Object.keys(SCENARIOS).filter((name) => SCENARIOS[name].kind === 'curve');

function seriesOf({ scenario, rounds }: Result, figure: (round: Round) => number | undefined): Series {
  const points = rounds.flatMap((round): Point[] => {
    const value = figure(round);
    return value === undefined ? [] : [[round.offered as number, value]];
  });
  return {
    points,
    colour: CURVES.indexOf(scenario),
    missing: rounds.filter(({ isReached }) => !isReached).map(({ offered }) => offered as number),
  };
}

const BY_LOAD = { unit: 'offered records/s', isLog: true };

function latencyCharts(curves: readonly Result[]): Chart[] {
  const rounds = curves.flatMap((curve) => curve.rounds);
  const covers = rounds.flatMap(({ latencyMs }) => (latencyMs ? [latencyMs.p50, latencyMs.p999] : []));
  const percentiles = curves.length === 0 ? [] : (['p50', 'p99', 'p999'] as const);
  return percentiles.map((percentile, column) => ({
    title: `Latency, ${percentile.replace('999', '99.9')}, in ms`,
    series: curves.map((curve) => ({
      ...seriesOf(curve, ({ latencyMs }) => latencyMs?.[percentile]),
      // The three charts share one legend.
      ...(column === 0 && { name: SCENARIOS[curve.scenario].what }),
    })),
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
  const curves = curvesOf(report);
  const rows = [latencyCharts(curves), [...lagCharts(curves), ...crashCharts(report)]];
  const shown = [...curves, resultOf(report, 'crash')];
  const caveats = [...new Set(shown.flatMap((result) => result?.caveats ?? []))];
  return imageOf(
    'Latency and replication lag against the offered load, and through the crash of a leader',
    rows,
    [
      `Open loop in bursts of ${secondsText(report.pace.longRoundMs)}, records of 256 bytes, default settings. A cross marks a load that was not reached.`,
      `${report.machine}.${caveats.length > 0 ? ` Caveat: ${caveats.join(', ')}.` : ''}`,
    ],
  );
}
