// Draws lines and areas over the time that the page shows, all on one time axis.

export const SPAN_MS = 120_000;
const WIDTH = 1_200;
const HEIGHT = 100;
/** After a gap this long, the values in between are unknown. */
const GAP_MS = 4_000;
const SVG = 'http://www.w3.org/2000/svg';

/** Returns the time at a place of a plot, from 0 at its left end to 1. */
export function timeAt(place: number, nowMs: number): number {
  return nowMs - (1 - place) * SPAN_MS;
}

export interface Point {
  readonly atMs: number;
  /** From 0 to 1. */
  readonly level: number;
}

/** Draws paths one above the other. Each has a class, which says how it looks. */
export class Plot {
  readonly root: SVGSVGElement;
  readonly #paths: readonly SVGPathElement[];

  constructor(...classes: string[]) {
    this.root = document.createElementNS(SVG, 'svg');
    this.root.setAttribute('viewBox', `0 0 ${WIDTH} ${HEIGHT}`);
    this.root.setAttribute('preserveAspectRatio', 'none');
    this.root.setAttribute('aria-hidden', 'true');
    this.#paths = classes.map((name) => {
      const path = document.createElementNS(SVG, 'path');
      path.setAttribute('class', name);
      return path;
    });
    this.root.append(...this.#paths);
  }

  draw(...outlines: string[]): void {
    for (const [n, outline] of outlines.entries()) this.#paths[n].setAttribute('d', outline);
  }
}

/** Returns the path of a line through the points. */
export function line(points: readonly Point[], nowMs: number): string {
  return runsOf(points)
    .map((run) => `M${run.map(({ atMs, level }) => `${x(atMs, nowMs)} ${y(level)}`).join('L')}`)
    .join('');
}

/** Returns the path of steps: each level holds until the next point. */
export function steps(points: readonly Point[], nowMs: number): string {
  return runsOf(points)
    .map((run) => {
      const [first, ...rest] = run.map(({ atMs, level }) => [x(atMs, nowMs), y(level)]);
      return `M${first[0]} ${first[1]}${rest.map(([right, height]) => `H${right}V${height}`).join('')}`;
    })
    .join('');
}

/** Returns the path around the area below a line or steps. */
export function below(outline: string): string {
  return outline
    .split(/(?=M)/)
    .filter((run) => run !== '')
    .map((run) => {
      const left = run.slice(1, run.indexOf(' '));
      return `${run}V${HEIGHT}H${left}Z`;
    })
    .join('');
}

/** Returns the path of vertical lines at some times. */
export function marks(times: readonly number[], nowMs: number): string {
  return times.map((atMs) => `M${x(atMs, nowMs)} 0V${HEIGHT}`).join('');
}

function runsOf(points: readonly Point[]): Point[][] {
  const runs: Point[][] = [];
  let lastMs = Number.NEGATIVE_INFINITY;
  for (const point of points) {
    if (point.atMs - lastMs > GAP_MS) runs.push([]);
    runs.at(-1)?.push(point);
    lastMs = point.atMs;
  }
  return runs;
}

function x(atMs: number, nowMs: number): number {
  return Math.round(WIDTH * (1 - (nowMs - atMs) / SPAN_MS));
}

function y(level: number): number {
  // This leaves a margin above, and half a line's width below.
  return Math.round(10 + (HEIGHT - 11) * (1 - level));
}
