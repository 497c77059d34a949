import type { Moment, MomentTraffic } from '../page-data.ts';
import { byId, element, setText } from './dom.ts';
import { bytes, count, duration } from './format.ts';
import { below, line, Plot } from './plot.ts';

interface Chart {
  readonly title: string;
  /** The values that the chart shows. The first line is filled. */
  readonly values: readonly ((traffic: MomentTraffic) => number)[];
  readonly note: (traffic: MomentTraffic) => string;
  readonly scale: (most: number) => string;
}

const CHARTS: readonly Chart[] = [
  {
    title: 'Written',
    values: [({ recordsIn }) => recordsIn],
    note: ({ recordsIn, bytesIn }) => `${count(recordsIn)} records/s, ${bytes(bytesIn)}/s`,
    scale: (most) => `${count(most)}/s`,
  },
  {
    title: 'Read',
    values: [({ recordsOut }) => recordsOut],
    note: ({ recordsOut }) => `${count(recordsOut)} records/s`,
    scale: (most) => `${count(most)}/s`,
  },
  {
    title: 'Replicated',
    values: [({ commitP99 }) => commitP99, ({ commitP50 }) => commitP50],
    note: ({ commitP50, commitP99 }) =>
      commitP99 === 0
        ? 'nothing to replicate'
        : `typically ${duration(commitP50)}, 99 % within ${duration(commitP99)}`,
    scale: duration,
  },
];

const IDLE: MomentTraffic = { recordsIn: 0, bytesIn: 0, recordsOut: 0, commitP50: 0, commitP99: 0 };

/** Updates a chart. Its words describe the latest moment, or `past`. */
type Update = (moments: readonly Moment[], nowMs: number, past: Moment | undefined) => void;

/** Shows throughput and latency, below the brokers and on the same time axis. */
export class TrafficCharts {
  readonly #updates: readonly Update[];

  constructor() {
    this.#updates = CHARTS.map((chart) => drawn(byId('traffic'), chart));
  }

  update(...shown: Parameters<Update>): void {
    for (const update of this.#updates) update(...shown);
  }
}

function drawn(parent: Element, { title, values, note, scale }: Chart): Update {
  const plot = new Plot('level', 'edge', 'edge second');
  const shown = element('span', { class: 'note' });
  const top = element('span', { class: 'scale' });
  parent.append(
    element(
      'li',
      { class: 'lane' },
      element('div', { class: 'label' }, element('strong', {}, title), shown),
      element('div', { class: 'plot' }, plot.root, top),
    ),
  );
  return (moments, nowMs, past) => {
    const known = moments.flatMap(({ atMs, traffic }) => (traffic === undefined ? [] : [{ atMs, traffic }]));
    const most = roundUp(Math.max(0, ...known.map(({ traffic }) => values[0](traffic))));
    const told = known.findLast(({ atMs }) => past === undefined || atMs <= past.atMs);
    setText(shown, note(told?.traffic ?? IDLE));
    setText(top, most === 0 ? '' : scale(most));
    const lines = values.map((value) =>
      line(
        known.map(({ atMs, traffic }) => ({
          atMs,
          level: most === 0 ? 0 : Math.min(1, value(traffic) / most),
        })),
        nowMs,
      ),
    );
    plot.draw(below(lines[0]), ...lines);
  };
}

/** Rounds up to 1, 2 or 5 with zeros, so that the scale seldom changes. */
function roundUp(most: number): number {
  if (most <= 0) return 0;
  const unit = 10 ** Math.floor(Math.log10(most));
  return ([1, 2, 5].find((step) => step * unit >= most) ?? 10) * unit;
}
