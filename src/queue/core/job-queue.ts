import { comesFirst, type Holder, JobSpan, type JobState, SpanHeap, SpanList } from './job-spans.ts';

/** A new state of the jobs at these offsets. Done jobs are forgotten. */
export interface JobChange {
  readonly from: number;
  readonly to: number;
  readonly state: JobState | 'done';
  readonly attempts: number;
  readonly untilMs: number;
  /** Why a dead letter has failed; undefined if its worker has never settled it. */
  readonly reason?: string;
  /** Undefined keeps the present priority. */
  readonly priority?: number;
}

/**
 * A job that was copied to the end of the log. The record has all that is known about the job, because the
 * log may no longer have its old place.
 */
export interface JobMove extends Omit<JobChange, 'to'> {
  readonly copy: number;
  readonly id: number;
  readonly priority: number;
  readonly maxAttempts: number;
}

/**
 * After this many attempts that were never settled, jobs run one at a time. One of them may crash its
 * process, and the others would lose all of their attempts together with it.
 */
const SUSPECT_ATTEMPTS = 2;

export type JobCounts = Readonly<Record<JobState, number>>;

/**
 * The jobs of one partition, and who works on them. Its leader logs each change, and a new leader gets the
 * same state by applying them again. Only the ends of leases are not logged: they follow from the clock.
 */
export class JobQueue {
  readonly #spans = new SpanList();
  readonly #counts: Record<JobState, number> = { waiting: 0, delayed: 0, running: 0, dead: 0 };
  readonly #waiting = new SpanHeap(comesFirst);
  readonly #suspects = new SpanHeap(comesFirst);
  #runningSuspects = 0;
  readonly #delayed = new SpanHeap((one, other) => one.untilMs < other.untilMs);
  readonly #running = new SpanHeap((one, other) => one.untilMs < other.untilMs);
  /** Maps the id of a job that was copied to the end of the log to its offset there. */
  readonly #moved = new Map<number, number>();

  /** Set only if the jobs of a key run one after the other. */
  #locks: KeyLocks | undefined;

  get counts(): JobCounts {
    return this.#counts;
  }

  /** The jobs with the highest priority, and the oldest of these. Only one suspect may run at a time. */
  get next(): JobSpan | undefined {
    const { top } = this.#waiting;
    const suspect = this.#runningSuspects > 0 ? undefined : this.#suspects.top;
    if (suspect === undefined || top === undefined) return top ?? suspect;
    return comesFirst(suspect, top) ? suspect : top;
  }

  /** The oldest jobs that are not done. */
  get oldest(): JobSpan | undefined {
    return this.#spans.first;
  }

  /**
   * Returns the first job that has waited since it was sent, and the time since when any other job has waited
   * that was delayed or begun before.
   */
  longestWaiting(): { readonly sent: JobSpan | undefined; readonly sinceMs: number } {
    let sent: JobSpan | undefined;
    let sinceMs = Number.POSITIVE_INFINITY;
    for (const spans of [this.#waiting.all, this.#suspects.all, ...(this.#locks?.parked ?? [])]) {
      for (const span of spans) {
        if (span.untilMs > 0) sinceMs = Math.min(sinceMs, span.untilMs);
        else if (sent === undefined || span.from + span.idShift < sent.from + sent.idShift) sent = span;
      }
    }
    return { sent, sinceMs };
  }

  /** When tick() has something to do. */
  get dueMs(): number {
    const delayedMs = this.#delayed.top?.untilMs ?? Number.POSITIVE_INFINITY;
    return Math.min(delayedMs, this.#running.top?.untilMs ?? Number.POSITIVE_INFINITY);
  }

  /** The first jobs at or after the offset that are not done. */
  since(offset: number): JobSpan | undefined {
    return this.#spans.since(offset);
  }

  /** Finds the job with this id. Undefined if it is done, or never existed. */
  find(id: number): { readonly offset: number; readonly state: JobState } | undefined {
    const offset = this.#moved.get(id) ?? id;
    const span = this.#spans.since(offset);
    // A copied job has another id than its offset.
    const isThere = span !== undefined && span.from <= offset && offset + span.idShift === id;
    return isThere ? { offset, state: span.state } : undefined;
  }

  /** From now on the jobs of a key run one after the other. */
  orderByKey(keyOf: (offset: number) => number | undefined): void {
    if (this.#locks !== undefined) return;
    this.#locks = new KeyLocks();
    for (let span = this.#spans.first; span !== undefined; span = this.#spans.since(span.to)) {
      if (span.attempts === 0 || span.state === 'dead') continue;
      for (let offset = span.from; offset < span.to; offset++) {
        const key = keyOf(offset);
        if (key !== undefined) this.#locks.lock(key, offset);
      }
    }
  }

  /** Returns the offset up to which these jobs may run now. If none of them may, the first one is parked. */
  admit(span: JobSpan, to: number, keyOf: (offset: number) => number | undefined): number {
    const locks = this.#locks;
    const end = span.isSuspect ? span.from + 1 : to;
    if (locks === undefined) return end;
    for (let offset = span.from; offset < end; offset++) {
      const key = keyOf(offset);
      if (key === undefined || locks.lock(key, offset)) continue;
      if (offset === span.from) {
        const piece = this.#cut(span, offset, offset + 1);
        this.#heapOf(piece)?.remove(piece);
        locks.park(key, piece);
      }
      return offset;
    }
    return end;
  }

  /** Adds new jobs, which are at the end of the log. */
  append(from: number, to: number, priority = 0, untilMs = 0, maxAttempts = 0): void {
    const { last } = this.#spans;
    const isAlike = last?.state === 'waiting' && last.priority === priority && last.parkedFor === undefined;
    if (
      isAlike &&
      last.maxAttempts === maxAttempts &&
      last.to === from &&
      last.attempts === 0 &&
      last.idShift === 0 &&
      last.untilMs + untilMs === 0
    ) {
      last.to = to;
      this.#counts.waiting += to - from;
      return;
    }
    const state = untilMs === 0 ? 'waiting' : 'delayed';
    const span = new JobSpan(from, to, state, 0, untilMs, priority, 0);
    span.maxAttempts = maxAttempts;
    this.#insert(span);
  }

  /** Changes the jobs at these offsets. Those that are done stay done. */
  change({ from, to, state, attempts, untilMs, reason, priority }: JobChange, holder?: Holder): void {
    for (let span = this.#spans.since(from); span !== undefined && span.from < to; ) {
      const piece = this.#cut(span, from, to);
      this.#leave(piece);
      if (state === 'done' || state === 'dead')
        for (const freed of this.#locks?.release(piece.from, piece.to) ?? []) this.#heapOf(freed)?.add(freed);
      if (state === 'done') {
        this.#spans.remove(piece);
        if (piece.idShift !== 0) this.#moved.delete(piece.from + piece.idShift);
      } else {
        piece.state = state;
        piece.attempts = attempts;
        piece.untilMs = untilMs;
        piece.priority = priority ?? piece.priority;
        const isUnsettled = state === 'dead' && reason === undefined;
        // Its last worker may have been blocked: see holdAgain().
        if (!isUnsettled) piece.holder = holder;
        if (state !== 'running') {
          piece.reason = reason;
          piece.isSuspect = false;
        }
        this.#enter(piece);
      }
      span = this.#spans.since(piece.to);
    }
  }

  /** Gives a job its new place in the log. */
  move({ from, state, attempts, untilMs, reason, copy, id, priority, maxAttempts }: JobMove): void {
    this.#locks?.move(from, copy);
    this.change({ from, to: from + 1, state: 'done', attempts, untilMs });
    if (state === 'done') return;
    const span = new JobSpan(copy, copy + 1, state, attempts, untilMs, priority, id - copy);
    span.reason = reason;
    span.maxAttempts = maxAttempts;
    this.#moved.set(id, copy);
    this.#insert(span);
  }

  /**
   * Whether all jobs at these offsets are at this attempt, and the worker holds them. An empty name checks
   * that no worker holds them.
   */
  isHeld(from: number, to: number, worker: string, attempts: number): boolean {
    let at = from;
    while (at < to) {
      const span = this.#spans.since(at);
      if (span === undefined || span.from > at || span.attempts !== attempts) return false;
      if ((span.state === 'running' ? span.holder?.worker : '') !== worker) return false;
      at = span.to;
    }
    return from < to;
  }

  /**
   * A worker that was blocked holds its jobs again after their leases have ended, if no other worker has
   * taken them since. They may have become dead letters meanwhile, if that was their last attempt.
   */
  holdAgain(from: number, to: number, worker: string, attempts: number, nowMs: number): boolean {
    const { holder, state } = this.#spans.since(from) ?? {};
    if (holder?.worker !== worker || state === 'running') return false;
    for (let at = from; at < to; ) {
      const span = this.#spans.since(at);
      if (span?.attempts !== attempts || span.from > at || span.state !== state) return false;
      if (span.holder?.worker !== worker) return false;
      at = span.to;
    }
    this.change({ from, to, state: 'running', attempts, untilMs: nowMs + holder.leaseMs }, holder);
    return from < to;
  }

  /**
   * Ends the delays and leases that are due. Returns whether there were any: their jobs can be handed out.
   */
  tick(nowMs: number): boolean {
    let hasEnded = false;
    for (const heap of [this.#delayed, this.#running]) {
      for (let span = heap.top; span !== undefined && span.untilMs <= nowMs; span = heap.top) {
        this.#wait(span);
        hasEnded = true;
      }
    }
    return hasEnded;
  }

  /** Changes the time at which each lease ends. */
  adjustLeases(endOf: (holder: Holder, untilMs: number) => number): void {
    for (const span of [...this.#running.all]) {
      this.#running.remove(span);
      span.untilMs = endOf(span.holder as Holder, span.untilMs);
      this.#running.add(span);
    }
  }

  #insert(span: JobSpan): void {
    this.#spans.insert(span);
    this.#enter(span);
  }

  #wait(span: JobSpan): void {
    this.#leave(span);
    if (span.state === 'running') {
      span.isSuspect = span.attempts >= SUSPECT_ATTEMPTS;
      // The reason for this failure is unknown.
      span.reason = undefined;
    }
    span.state = 'waiting';
    this.#enter(span);
  }

  /** Returns the part of a span within these bounds. The jobs outside of them become spans of their own. */
  #cut(span: JobSpan, from: number, to: number): JobSpan {
    const piece = span.from < from ? this.#split(span, from) : span;
    if (piece.to > to) this.#split(piece, to);
    return piece;
  }

  /** Ends a span at an offset, and returns the rest. */
  #split(span: JobSpan, at: number): JobSpan {
    const rest = span.split(at);
    this.#spans.insert(rest);
    this.#heapOf(rest)?.add(rest);
    return rest;
  }

  #enter(span: JobSpan): void {
    this.#counts[span.state] += span.to - span.from;
    if (span.state === 'running' && span.isSuspect) this.#runningSuspects += span.to - span.from;
    this.#heapOf(span)?.add(span);
  }

  #leave(span: JobSpan): void {
    this.#counts[span.state] -= span.to - span.from;
    if (span.state === 'running' && span.isSuspect) this.#runningSuspects -= span.to - span.from;
    if (span.parkedFor === undefined) this.#heapOf(span)?.remove(span);
    else this.#locks?.unpark(span);
  }

  #heapOf({ state, isSuspect }: JobSpan): SpanHeap | undefined {
    switch (state) {
      case 'waiting':
        return isSuspect ? this.#suspects : this.#waiting;
      case 'delayed':
        return this.#delayed;
      case 'running':
        return this.#running;
      case 'dead':
        return undefined;
    }
  }
}

/**
 * Lets the jobs of each key run one after the other. One job has the key until it is done or dead, and the
 * others that were examined are parked. Only these cost memory for each job.
 */
class KeyLocks {
  /** Maps a key to the offset of the job that has it. `#keys` maps that offset to the key. */
  readonly #owners = new Map<number, number>();
  readonly #keys = new Map<number, number>();
  readonly #parked = new Map<number, JobSpan[]>();

  /** Gives a key to a job, unless another one has it. */
  lock(key: number, offset: number): boolean {
    const owner = this.#owners.get(key);
    if (owner !== undefined) return owner === offset;
    this.#owners.set(key, offset);
    this.#keys.set(offset, key);
    return true;
  }

  /** Parks a span of one job until the job gets its key. */
  park(key: number, span: JobSpan): void {
    span.parkedFor = key;
    const others = this.#parked.get(key) ?? [];
    let place = others.length;
    // Most jobs come last, but those that were copied to the end of the log do not.
    while (place > 0 && comesFirst(span, others[place - 1])) place--;
    others.splice(place, 0, span);
    if (others.length === 1) this.#parked.set(key, others);
  }

  get parked(): Iterable<readonly JobSpan[]> {
    return this.#parked.values();
  }

  /** The job does not wait for its key any more. */
  unpark(span: JobSpan): void {
    const key = span.parkedFor as number;
    const others = this.#parked.get(key) as JobSpan[];
    span.parkedFor = undefined;
    if (others.length === 1) this.#parked.delete(key);
    else others.splice(others.indexOf(span), 1);
  }

  /** Frees the keys of jobs that have ended. Returns the next jobs, which have these keys now. */
  release(from: number, to: number): readonly JobSpan[] {
    const free: JobSpan[] = [];
    if (this.#keys.size === 0) return free;
    for (let offset = from; offset < to; offset++) {
      const key = this.#keys.get(offset);
      if (key === undefined) continue;
      this.#keys.delete(offset);
      this.#owners.delete(key);
      const next = this.#parked.get(key)?.[0];
      if (next === undefined) continue;
      this.unpark(next);
      this.lock(key, next.from);
      free.push(next);
    }
    return free;
  }

  /** Notes that a job has another offset now. */
  move(from: number, to: number): void {
    const key = this.#keys.get(from);
    if (key === undefined) return;
    this.#keys.delete(from);
    this.#keys.set(to, key);
    this.#owners.set(key, to);
  }
}
