import { useEffect, useRef } from 'preact/hooks';
import Plot from 'uplot';
import { compact, timeOfDay } from './format.ts';

const HEIGHT = 130;
const DARK = matchMedia('(prefers-color-scheme: dark)');

export interface Series {
  readonly label: string;
  /** The name of a color variable in page.css. */
  readonly color: 'accent' | 'bad' | 'warn' | 'busy' | 'good' | 'soft';
  readonly values: readonly (number | null)[];
}

interface ChartProps {
  title: string;
  /** Milliseconds since 1970. */
  times: readonly number[];
  series: readonly Series[];
  format?: (value: number) => string;
  minWindowS?: number;
}

/** A line chart over time. Its caption repeats the latest values as text, for screen readers. */
export function Chart({ title, times, series, format = compact, minWindowS = 60 }: ChartProps) {
  const element = useRef<HTMLDivElement>(null);
  const plot = useRef<Plot>(undefined);
  const data = [times.map((time) => time / 1_000), ...series.map(({ values }) => values)] as Plot.AlignedData;
  useEffect(() => {
    const parent = element.current as HTMLDivElement;
    // A canvas cannot use CSS variables, so look up their values.
    const color = (name: string) => () => getComputedStyle(parent).getPropertyValue(`--${name}`);
    const axis = {
      stroke: color('soft'),
      grid: { stroke: color('line'), width: 1 },
      ticks: { show: false },
      font: '11px system-ui',
    };
    // Draw a point if there is only one sample, because a line needs two.
    const points = { show: ({ data: [seconds] }: Plot) => seconds.length === 1 };
    const options: Plot.Options = {
      width: parent.clientWidth,
      height: HEIGHT,
      legend: { show: false },
      cursor: { show: false },
      scales: {
        x: {
          // Set the range explicitly. For a single sample, uPlot would choose a range of years.
          range: ({ data: [seconds] }) => {
            const max = seconds[seconds.length - 1] ?? Date.now() / 1_000;
            return [Math.min(seconds[0] ?? max, max - minWindowS), max];
          },
        },
        y: { range: (_, __, max) => [0, 1.1 * (max || 1)] },
      },
      axes: [
        {
          ...axis,
          size: 24,
          space: 58,
          values: (_, ticks) => ticks.map((tick) => timeOfDay(1_000 * tick)),
        },
        { ...axis, size: 52, values: (_, ticks) => ticks.map(format) },
      ],
      series: [{}, ...series.map((each) => ({ stroke: color(each.color), width: 2, points }))],
    };
    const created = new Plot(options, data, parent);
    const observer = new ResizeObserver(() => created.setSize({ width: parent.clientWidth, height: HEIGHT }));
    observer.observe(parent);
    const redraw = (): void => created.redraw(false);
    DARK.addEventListener('change', redraw);
    plot.current = created;
    return () => {
      DARK.removeEventListener('change', redraw);
      observer.disconnect();
      created.destroy();
    };
  }, [series.map(({ label }) => label).join()]);
  useEffect(() => plot.current?.setData(data), [times.at(-1)]);
  return (
    <figure class="card chart">
      <figcaption>
        <strong>{title}</strong>
        {series.map(({ label, color, values }) => (
          <span key={label} class={`legend ${color}`}>
            {label} <b>{values.at(-1) == null ? '–' : format(values.at(-1) as number)}</b>
          </span>
        ))}
      </figcaption>
      <div ref={element} aria-hidden="true" />
    </figure>
  );
}
