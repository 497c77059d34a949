// Line charts as SVG.
import type { Point } from '../measure/scenario.ts';

const WIDTH = 310;
const GAP = 16;
const PLOT = { left: 40, right: WIDTH - 16, top: 46, bottom: 200 };
const LINE = 17;
/** The legend is one line. That of a row's first chart may run below the others. */
const LEGEND_Y = PLOT.bottom + 3 * LINE;

/** An image cannot know the colours of the page around it, so these suit light and dark pages. */
const COLOURS = ['#3d8be8', '#1fa088', '#e0702a', '#a371e0'];
const STYLE = `text { font: 13px system-ui, sans-serif; fill: #768390 } .title { font-weight: 600 }
line { stroke: #768390; stroke-opacity: .3 } line.event { stroke-opacity: 1; stroke-dasharray: 2 3 }
path { fill: none; stroke-width: 1.8; stroke-linejoin: round }`;

export function escaped(text: string): string {
  const names: Readonly<Record<string, string>> = { '&': '&amp;', '<': '&lt;', '>': '&gt;', '"': '&quot;' };
  return text.replace(/[&<>"]/g, (character) => names[character]);
}

const px = (value: number): number => Math.round(value * 10) / 10;

function text(x: number, y: number, content: string, attributes = ''): string {
  return `<text x="${px(x)}" y="${px(y)}" ${attributes}>${escaped(content)}</text>`;
}

function line(x1: number, y1: number, x2: number, y2: number, attributes = ''): string {
  return `<line x1="${px(x1)}" y1="${px(y1)}" x2="${px(x2)}" y2="${px(y2)}" ${attributes}/>`;
}

export interface Series {
  /** Without a name, it is not in the legend. */
  readonly name?: string;
  readonly points: readonly Point[];
  readonly colour?: number;
  readonly isDashed?: boolean;
  /** Values of x that have no y. A cross above the chart marks each, and the line has a gap there. */
  readonly missing?: readonly number[];
}

export interface Axis {
  readonly isLog?: boolean;
  /** Values that the axis covers besides those of the chart, so that several charts share it. */
  readonly covers?: readonly number[];
}

export interface Chart {
  /** It also names the unit of y. */
  readonly title: string;
  readonly series: readonly Series[];
  readonly x: Axis & { readonly unit: string };
  readonly y: Axis;
  readonly events?: readonly (readonly [x: number, name: string])[];
}

function scaleOf(own: readonly number[], { isLog, covers = [] }: Axis, from: number, to: number) {
  const place = isLog ? Math.log10 : (value: number): number => value;
  const places = [...own, ...covers, ...(isLog ? [] : [0])].map(place).filter(Number.isFinite);
  const [least, most] = places.length === 0 ? [0, 0] : [Math.min(...places), Math.max(...places)];
  const rough = (most - least || 1) / 5;
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = isLog ? 1 : power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10);
  const first = Math.floor(least / step);
  const steps = Math.max(1, Math.ceil(most / step) - first);
  return {
    at: (value: number): number => from + (Math.max(0, place(value) / step - first) / steps) * (to - from),
    ticks: Array.from({ length: steps + 1 }, (_, index) =>
      isLog ? 10 ** (first + index) : (first + index) * step,
    ),
  };
}

function shown(value: number): string {
  return value.toLocaleString('en-US', { maximumSignificantDigits: 3, notation: 'compact' });
}

/** A series with more points than this is drawn without dots. */
const MAX_DOTS = 20;

function drawn({ title, series, x, y, events = [] }: Chart): string {
  const { left, right, top, bottom } = PLOT;
  const xs = series.flatMap(({ points, missing = [] }) => [...points.map(([value]) => value), ...missing]);
  const ys = series.flatMap(({ points }) => points.map(([, value]) => value));
  const across = scaleOf(xs, x, left, right);
  const up = scaleOf(ys, y, bottom, top);
  const parts = [
    text(0, 14, title, 'class="title"'),
    ...up.ticks.map((tick) => line(left, up.at(tick), right, up.at(tick))),
    ...up.ticks.map((tick) => text(left - 5, up.at(tick) + 4, shown(tick), 'text-anchor="end"')),
    ...across.ticks.map((tick) => line(across.at(tick), bottom, across.at(tick), bottom + 4)),
    ...across.ticks.map((tick) => text(across.at(tick), bottom + 17, shown(tick), 'text-anchor="middle"')),
    text(right, bottom + 34, x.unit, 'text-anchor="end"'),
    ...events.map(([at]) => line(across.at(at), top - 14, across.at(at), bottom, 'class="event"')),
    ...events.map(([at, name]) => text(across.at(at) + 4, top - 4, name)),
  ];
  let legendX = left;
  for (const { name, points, colour = 0, isDashed, missing = [] } of series) {
    const stroke = `stroke="${COLOURS[colour]}"`;
    const style = `${stroke}${isDashed ? ' stroke-dasharray="5 3"' : ''}`;
    const path = points.map(([px1, py1], index) => {
      const isJoined = index > 0 && !missing.some((at) => at > points[index - 1][0] && at < px1);
      return `${isJoined ? 'L' : 'M'}${px(across.at(px1))} ${px(up.at(py1))}`;
    });
    parts.push(`<path d="${path.join('')}" ${style}/>`);
    for (const [px1, py1] of points.length > MAX_DOTS ? [] : points)
      parts.push(
        `<circle cx="${px(across.at(px1))}" cy="${px(up.at(py1))}" r="2.4" fill="${COLOURS[colour]}"/>`,
      );
    for (const at of missing)
      parts.push(`<path d="M${px(across.at(at) - 3)} ${top - 26 + 8 * colour}l6 6m0-6l-6 6" ${stroke}/>`);
    if (name === undefined) continue;
    parts.push(`<path d="M${legendX} ${LEGEND_Y - 4}h18" ${style}/>`, text(legendX + 24, LEGEND_Y, name));
    legendX += 40 + 7 * name.length;
  }
  return parts.join('');
}

/** One image with the charts in rows, and lines of text below them. */
export function imageOf(
  label: string,
  rows: readonly (readonly Chart[])[],
  notes: readonly string[] = [],
): string {
  const parts: string[] = [];
  let top = 0;
  for (const row of rows.filter(({ length }) => length > 0)) {
    parts.push(
      ...row.map(
        (chart, column) => `<g transform="translate(${column * (WIDTH + GAP)} ${top})">${drawn(chart)}</g>`,
      ),
    );
    top += LEGEND_Y + GAP;
  }
  parts.push(...notes.map((note, index) => text(0, top + LINE * (index + 0.7), note)));
  const width = Math.max(notes.length > 0 ? 3 : 1, ...rows.map(({ length }) => length)) * (WIDTH + GAP) - GAP;
  const height = top + LINE * notes.length;
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${height}" role="img" aria-label="${escaped(label)}">
<style>${STYLE}</style>
${parts.join('\n')}
</svg>
`;
}
