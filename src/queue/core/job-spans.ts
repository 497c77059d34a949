// A span has the jobs of a queue that have consecutive offsets and share their state. A million untouched
// jobs are one span.

/** Who works on a job. */
export interface Holder {
  readonly worker: string;
  /** Where the worker runs. It shows which workers have ended together with their process. */
  readonly host: string;
  readonly leaseMs: number;
}

/** A delayed job waits for a certain time. A dead one has failed too often, or was rejected. */
export type JobState = 'waiting' | 'delayed' | 'running' | 'dead';

/** There may be a million spans, and a class keeps each of them small and quick to make. */
export class JobSpan {
  /** The first offset, and the one after the last. */
  from: number;
  to: number;
  state: JobState;
  /** How often the jobs were begun. */
  attempts: number;
  /**
   * Milliseconds since 1970. Delayed jobs wait until then, and running ones are held until then. Waiting jobs
   * have been free since then, or since they were sent if this is 0.
   */
  untilMs: number;
  priority: number;
  /** An offset plus this shift is the job's id. It is not 0 once the job was copied to the end of the log. */
  readonly idShift: number;
  /** How often the jobs are tried. With 0, the worker that asks for them decides. */
  maxAttempts = 0;
  /** Who has the running jobs. Stays after a lease has ended, until another worker takes the jobs. */
  holder: Holder | undefined = undefined;
  /** Why the last attempt that has ended failed. Undefined if it was never settled. */
  reason: string | undefined = undefined;
  /** The span's index in the heap that holds it. */
  place = -1;
  /** Whether the workers of several attempts have ended or stalled. These jobs may be the reason. */
  isSuspect = false;
  /** The key that this job waits for. It is in no heap until the job that has the key is done. */
  parkedFor: number | undefined = undefined;

  constructor(
    from: number,
    to: number,
    state: JobState,
    attempts: number,
    untilMs: number,
    priority: number,
    idShift: number,
  ) {
    this.from = from;
    this.to = to;
    this.state = state;
    this.attempts = attempts;
    this.untilMs = untilMs;
    this.priority = priority;
    this.idShift = idShift;
  }

  /** Ends the span at an offset. Returns the rest, which is in no list yet. */
  split(at: number): JobSpan {
    const { to, state, attempts, untilMs, priority, idShift } = this;
    const rest = new JobSpan(at, to, state, attempts, untilMs, priority, idShift);
    rest.maxAttempts = this.maxAttempts;
    rest.holder = this.holder;
    rest.reason = this.reason;
    rest.isSuspect = this.isSuspect;
    this.to = at;
    return rest;
  }
}

/** The order in which waiting jobs are handed out. */
export function comesFirst(one: JobSpan, other: JobSpan): boolean {
  if (one.priority !== other.priority) return one.priority > other.priority;
  return one.from + one.idShift < other.from + other.idShift;
}

const MAX_SPANS_PER_BLOCK = 512;

/** Spans in the order of their offsets. They do not overlap. An array of blocks keeps insertions cheap. */
export class SpanList {
  readonly #blocks: JobSpan[][] = [];

  get first(): JobSpan | undefined {
    return this.#blocks[0]?.[0];
  }

  get last(): JobSpan | undefined {
    return this.#blocks.at(-1)?.at(-1);
  }

  /** The first span with jobs at or after the offset. */
  since(offset: number): JobSpan | undefined {
    const block = this.#blocks[this.#blockOf(offset)];
    return block?.[indexOf(block, offset)];
  }

  insert(span: JobSpan): void {
    if (this.#blocks.length === 0) {
      this.#blocks.push([span]);
      return;
    }
    const index = Math.min(this.#blockOf(span.from), this.#blocks.length - 1);
    const block = this.#blocks[index];
    if (block.length === MAX_SPANS_PER_BLOCK && block[block.length - 1].to <= span.from) {
      // Most spans come at the end.
      this.#blocks.splice(index + 1, 0, [span]);
      return;
    }
    block.splice(indexOf(block, span.from), 0, span);
    if (block.length > MAX_SPANS_PER_BLOCK)
      this.#blocks.splice(index + 1, 0, block.splice(MAX_SPANS_PER_BLOCK / 2));
  }

  remove(span: JobSpan): void {
    const index = this.#blockOf(span.from);
    const block = this.#blocks[index];
    block.splice(indexOf(block, span.from), 1);
    if (block.length === 0) this.#blocks.splice(index, 1);
  }

  /** The index of the first block that ends after the offset. */
  #blockOf(offset: number): number {
    let low = 0;
    let high = this.#blocks.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const block = this.#blocks[middle];
      if (block[block.length - 1].to <= offset) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/** The index of the first span that ends after the offset. */
function indexOf(block: readonly JobSpan[], offset: number): number {
  let low = 0;
  let high = block.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (block[middle].to <= offset) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The span that comes before all others is at the top. A span is in one heap at most. */
export class SpanHeap {
  readonly #spans: JobSpan[] = [];
  readonly #isBefore: (one: JobSpan, other: JobSpan) => boolean;

  constructor(isBefore: (one: JobSpan, other: JobSpan) => boolean) {
    this.#isBefore = isBefore;
  }

  get top(): JobSpan | undefined {
    return this.#spans[0];
  }

  /** All spans, in no particular order. */
  get all(): readonly JobSpan[] {
    return this.#spans;
  }

  add(span: JobSpan): void {
    this.#rise(span, this.#spans.length);
  }

  remove(span: JobSpan): void {
    const { place } = span;
    const last = this.#spans.pop() as JobSpan;
    if (last === span) return;
    if (place > 0 && this.#isBefore(last, this.#spans[(place - 1) >>> 1])) this.#rise(last, place);
    else this.#sink(last, place);
  }

  #rise(span: JobSpan, from: number): void {
    let place = from;
    while (place > 0) {
      const above = (place - 1) >>> 1;
      if (!this.#isBefore(span, this.#spans[above])) break;
      this.#put(this.#spans[above], place);
      place = above;
    }
    this.#put(span, place);
  }

  #sink(span: JobSpan, from: number): void {
    const { length } = this.#spans;
    let place = from;
    for (;;) {
      let below = 2 * place + 1;
      if (below >= length) break;
      if (below + 1 < length && this.#isBefore(this.#spans[below + 1], this.#spans[below])) below++;
      if (!this.#isBefore(this.#spans[below], span)) break;
      this.#put(this.#spans[below], place);
      place = below;
    }
    this.#put(span, place);
  }

  #put(span: JobSpan, place: number): void {
    this.#spans[place] = span;
    span.place = place;
  }
}
