import type { Moment, PageEvent, PageState } from '../page-data.ts';
import { Brokers } from './brokers.ts';
import { byId, setText } from './dom.ts';
import { time } from './format.ts';
import { SPAN_MS, timeAt } from './plot.ts';
import { TrafficCharts } from './traffic.ts';

/**
 * Shows the brokers and their traffic on one time axis. Under the pointer, it describes that moment in words.
 */
export class Timeline {
  readonly #brokers: Brokers;
  readonly #traffic = new TrafficCharts();
  readonly #area = byId('plots');
  readonly #cursor = byId('cursor');
  #state: PageState | undefined;
  #moments: readonly Moment[] = [];
  #events: readonly PageEvent[] = [];
  /** The position of the pointer, from 0 at the left end to 1. */
  #place: number | undefined;

  constructor(refresh: () => void) {
    this.#brokers = new Brokers(refresh);
    this.#area.addEventListener('pointermove', ({ clientX, target }) => {
      const { left, width } = (this.#area.querySelector('.plot') ?? this.#area).getBoundingClientRect();
      const place = (clientX - left) / width;
      this.#point(target instanceof HTMLButtonElement || place < 0 || place > 1 ? undefined : place);
    });
    this.#area.addEventListener('pointerleave', () => this.#point(undefined));
  }

  update(state: PageState, moments: readonly Moment[], events: readonly PageEvent[]): void {
    this.#state = state;
    this.#moments = moments.filter(({ atMs }) => atMs > state.nowMs - SPAN_MS);
    this.#events = events;
    this.#draw();
  }

  #point(place: number | undefined): void {
    if (place === this.#place) return;
    this.#place = place;
    this.#draw();
  }

  #draw(): void {
    const state = this.#state;
    if (state === undefined) return;
    const past = this.#past(state.nowMs);
    this.#brokers.update(state, this.#moments, this.#events, past);
    this.#traffic.update(this.#moments, state.nowMs, past);
  }

  #past(nowMs: number): Moment | undefined {
    const atMs = this.#place === undefined ? undefined : timeAt(this.#place, nowMs);
    const past = atMs === undefined ? undefined : this.#moments.findLast((moment) => moment.atMs <= atMs);
    this.#cursor.hidden = past === undefined;
    if (past === undefined || this.#place === undefined) return undefined;
    const { left, width } = (this.#area.querySelector('.plot') ?? this.#area).getBoundingClientRect();
    this.#cursor.style.left = `${left - this.#area.getBoundingClientRect().left + this.#place * width}px`;
    setText(this.#cursor, time(past.atMs).slice(0, 8));
    return past;
  }
}
