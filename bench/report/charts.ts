// Draws line charts as SVG.
import type { Point } from '../common/round.ts';

const [WIDTH, HEIGHT] = [340, 200];
const PLOT = { left: 44, right: WIDTH - 16, top: 8, bottom: HEIGHT - 38 };
/** A series with more points than this is drawn without dots. */
const MAX_DOTS = 20;

/** These colours suit light and dark pages. */
const COLOURS = ['#3d8be8', '#e0702a', '#1fa088', '#a371e0', '#d6457a', '#a89a1e', '#768390', '#8c5a3c'];
export const colourOf = (index: number): string => COLOURS[index % COLOURS.length];

export function escaped(text: string): string {
  const names: Readonly<Record<string, string>> = { '&': '&amp;', '<': '&lt;', '>': '&gt;', '"': '&quot;' };
  return text.replace(/[&<>"]/g, (character) => names[character]);
}

interface Axis {
  readonly isLog?: boolean;
  /** Whether the ticks are whole numbers. */
  readonly isWhole?: boolean;
  /** Where a linear axis ends. Default: at the first tick that covers all values. */
  readonly end?: number;
  /** The texts for the ticks at 0, 1, 2 and so on. */
  readonly labels?: readonly string[];
}

export interface Chart {
  /** The title also names the unit of y. */
  readonly title: string;
  /** A series with an empty name is not in the legend. */
  readonly series: readonly { readonly name: string; readonly points: readonly Point[] }[];
  readonly x: Axis & { readonly unit: string };
  readonly y: Axis;
  /** A range of x to highlight. */
  readonly shaded?: readonly [from: number, to: number];
}

/** Maps values to the pixels from `from` to `to`, and chooses round ticks. */
function scaleOf(
  values: readonly number[],
  { isLog, isWhole, end = 0, labels }: Axis,
  from: number,
  to: number,
) {
  const place = isLog ? Math.log10 : (value: number): number => value;
  const places = values.map(place).filter(Number.isFinite);
  const most = Math.max(...places, ...(isLog && places.length > 0 ? [] : [end, 0]));
  const rough = Math.max((most || 1) / 5, isWhole ? 1 : 0);
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = isLog ? 1 : power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10);
  const first = isLog ? Math.floor(Math.min(most, ...places)) : 0;
  const steps = Math.max(1, end > 0 ? most / step : Math.ceil(most / step) - first);
  const at = (value: number): number =>
    Math.round(10 * (from + (Math.max(0, place(value) / step - first) / steps) * (to - from))) / 10;
  const ticks = Array.from({ length: Math.floor(steps) + 1 }, (_, index) => {
    const value = isLog ? 10 ** (first + index) : index * step;
    const text =
      labels?.[index] ?? value.toLocaleString('en-US', { maximumSignificantDigits: 3, notation: 'compact' });
    return { at: at(value), text };
  });
  return { at, ticks };
}

const label = (x: number, y: number, text: string, anchor: string): string =>
  `<text x="${x}" y="${y}" text-anchor="${anchor}">${escaped(text)}</text>`;

export const CHART_STYLE = `text { font-size: 13px; fill: currentColor } .grid { stroke: #76839055 } .shade { fill: #76839033 }
polyline { fill: none; stroke-width: 1.8; stroke-linejoin: round }`;

/** The series that have points, with their appearance. */
const linesOf = ({ series }: Chart) =>
  series
    .map((each, index) => ({ ...each, colour: colourOf(index), isDashed: index >= COLOURS.length }))
    .filter(({ points }) => points.length > 0);

const legendOf = (chart: Chart) => linesOf(chart).filter(({ name }) => name !== '');

/** Draws the axes and lines of a chart. */
function plotOf(chart: Chart): string {
  const { series, x, y, shaded } = chart;
  const { left, right, top, bottom } = PLOT;
  const all = series.flatMap(({ points }) => points);
  const across = scaleOf(
    all.map(([value]) => value),
    x,
    left,
    right,
  );
  const up = scaleOf(
    all.map(([, value]) => value),
    y,
    bottom,
    top,
  );
  const parts = [
    shaded
      ? `<path class="shade" d="M${across.at(shaded[0])} ${top}V${bottom}H${across.at(shaded[1])}V${top}"/>`
      : '',
    ...up.ticks.map(
      ({ at, text }) =>
        `<path class="grid" d="M${left} ${at}H${right}"/>${label(left - 5, at + 4, text, 'end')}`,
    ),
    ...across.ticks.map(
      ({ at, text }) =>
        `<path class="grid" d="M${at} ${bottom}v4"/>${label(at, bottom + 17, text, 'middle')}`,
    ),
    label(right, bottom + 33, x.unit, 'end'),
  ];
  for (const { points, colour, isDashed } of linesOf(chart)) {
    const pixels = points.map((point) => [across.at(point[0]), up.at(point[1])]);
    parts.push(
      `<polyline points="${pixels.join(' ')}" stroke="${colour}"${isDashed ? ' stroke-dasharray="5 3"' : ''}/>`,
    );
    for (const [cx, cy] of pixels.length > MAX_DOTS ? [] : pixels)
      parts.push(`<circle cx="${cx}" cy="${cy}" r="2.4" fill="${colour}"/>`);
  }
  return parts.join('');
}

/** Returns the chart as HTML, with its title and legend, or nothing if it has no points. */
export function figureOf(chart: Chart): string {
  if (linesOf(chart).length === 0) return '';
  const title = escaped(chart.title);
  const legend = legendOf(chart).map(
    ({ name, colour, isDashed }) =>
      `<span><i style="border-top: 3px ${isDashed ? 'dashed' : 'solid'} ${colour}"></i>${escaped(name)}</span>`,
  );
  const svg = `<svg viewBox="0 0 ${WIDTH} ${HEIGHT}" role="img" aria-label="${title}">${plotOf(chart)}</svg>`;
  return `<figure><figcaption>${title}</figcaption>${svg}${legend.join(' ')}</figure>`;
}

const LINE_HEIGHT = 20;

/** Returns an SVG file with rows of charts, and lines of text below them. */
export function imageOf(rows: readonly (readonly Chart[])[], notes: readonly string[]): string {
  const rowHeight = HEIGHT + 3 * LINE_HEIGHT;
  const cells = rows.flatMap((charts, row) =>
    charts.map((chart, column) => {
      const legend = legendOf(chart).map(
        ({ name, colour }) => `<tspan fill="${colour}">● ${escaped(name)}</tspan>`,
      );
      return `<g transform="translate(${column * WIDTH} ${row * rowHeight + 2 * LINE_HEIGHT})">
<text x="8" y="-26" font-weight="600">${escaped(chart.title)}</text><text x="8" y="-8">${legend.join(' ')}</text>
${plotOf(chart)}</g>`;
    }),
  );
  const bottom = rows.length * rowHeight;
  const lines = notes.map((note, index) => label(8, bottom + index * LINE_HEIGHT, note, 'start'));
  const size = `${rows[0].length * WIDTH} ${bottom + notes.length * LINE_HEIGHT}`;
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${size}" color="#768390" font-family="system-ui, sans-serif">
<title>${escaped(
    rows
      .flat()
      .map(({ title }) => title)
      .join('; '),
  )}</title>
<style>${CHART_STYLE}</style>
${[...cells, ...lines].join('\n')}
</svg>
`;
}
