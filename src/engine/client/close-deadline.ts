// The only place that turns the `timeoutMs` of a close() into a deadline. With a timeout, the steps of a close give up
// at these times after it has passed:
//
//   handlers ─┤ 0 s    transactions ─┤ 1 s    flush, results ─┤ 2 s    files ─┤ 5 s
//
// Without one, handlers, results and files have default limits. The other steps have only
// the timeouts of their requests.
import { requireInteger, requireOptions, TidemarkError } from '../common/errors.ts';
import { BROKER_STOP_TIMEOUT_MS, BROKER_STORE_TIMEOUT_MS, FLUSH_TIMEOUT_MS } from '../common/limits.ts';
import type { Clock } from '../platform/ports.ts';
import { MAX_TIMER_MS } from '../platform/timers.ts';
import type { CloseOptions } from './argument-checks.ts';

const DEFAULT_TIMEOUT_MS = 30_000;
/** How long files may take to close at most. Slow brokers have been terminated by then. */
const MAX_FILES_MS = BROKER_STORE_TIMEOUT_MS + BROKER_STOP_TIMEOUT_MS;
/** How long each step may still take once it is due. Transactions leave half of the flush for their abort. */
const GRACE_MS = {
  handlers: 0,
  transactions: FLUSH_TIMEOUT_MS / 2,
  flush: FLUSH_TIMEOUT_MS,
  results: FLUSH_TIMEOUT_MS,
  files: 3_000,
};

type CloseStep = keyof typeof GRACE_MS;

/** When the steps of a close give up. A later close(), or that of an owner, can only make this earlier. */
export class CloseDeadline {
  readonly #clock: Clock;
  readonly #listeners = new Set<() => void>();
  /** The deadline of the first close(), which may be the default one. */
  #firstMs: number | undefined;
  /** The earliest deadline that a caller has asked for. */
  #limitMs = Number.POSITIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get hasBegun(): boolean {
    return this.#firstMs !== undefined;
  }

  /** When the wait for handlers ends. */
  get handlersEndMs(): number {
    return Math.min(this.#firstMs ?? this.#limitMs, this.#limitMs);
  }

  /** Checks and applies the options of a close(). */
  limit(options: CloseOptions): void {
    requireOptions('close options', options, ['timeoutMs']);
    const timeoutMs = requireInteger('timeoutMs', options.timeoutMs ?? DEFAULT_TIMEOUT_MS, 0, MAX_TIMER_MS);
    const atMs = this.#clock.nowMs() + timeoutMs;
    this.#lower(atMs, options.timeoutMs === undefined ? Number.POSITIVE_INFINITY : atMs);
  }

  /** Adopts the present and future timeouts of an owner that is closing. Call it before close(). */
  follow(owner: CloseDeadline): void {
    const update = (): void => this.#lower(owner.#firstMs, owner.#limitMs);
    owner.#listeners.add(update);
    update();
  }

  /**
   * Resolves to whether the work of a step has ended in time. The work itself goes on. The grace period has a timer of
   * its own, so that a step still gets it if it starts late, or if a handler has blocked the thread.
   */
  wait(step: CloseStep, work: Promise<unknown>): Promise<boolean> {
    const clock = this.#clock;
    const startMs = clock.nowMs();
    let cancel: (() => void) | undefined;
    let isDue = false;
    let schedule: () => void;
    return new Promise<boolean>((resolve, reject) => {
      const onDue = (): void => {
        isDue = true;
        cancel = clock.scheduleKeepAlive(GRACE_MS[step], () => resolve(false));
      };
      schedule = () => {
        const leftMs = Math.max(0, this.#dueMs(step, startMs) - clock.nowMs());
        if (isDue || leftMs === Number.POSITIVE_INFINITY) return;
        cancel?.();
        cancel = clock.scheduleKeepAlive(Math.min(leftMs, MAX_TIMER_MS), onDue);
      };
      this.#listeners.add(schedule);
      schedule();
      work.then(() => resolve(true), reject);
    }).finally(() => {
      this.#listeners.delete(schedule);
      cancel?.();
    });
  }

  /** Rejects if brokers do not close their files in time. A thread cannot exit while it is blocked on a disk. */
  async waitForFiles(closed: Promise<unknown>): Promise<void> {
    if (await this.wait('files', closed)) return;
    throw new TidemarkError(
      'KAFKA_STORAGE_ERROR',
      'The cluster is closed, but its files are not: the disk is slow or unresponsive. The data directory stays locked until they are closed or this process exits. The next start checks them.',
    );
  }

  #dueMs(step: CloseStep, startMs: number): number {
    if (step === 'handlers' || step === 'results') return this.handlersEndMs;
    if (step !== 'files') return this.#limitMs;
    return Math.min(this.#limitMs + GRACE_MS.flush, startMs + MAX_FILES_MS - GRACE_MS.files);
  }

  #lower(firstMs: number | undefined, limitMs: number): void {
    this.#firstMs ??= firstMs;
    if (limitMs >= this.#limitMs) return;
    this.#limitMs = limitMs;
    for (const listener of this.#listeners) listener();
  }
}

/**
 * Keeps what an owner, such as a cluster or a client, has made usable while any of its handlers drains. The close() of
 * such a resource must not wait for those handlers, because one of them may be its caller.
 */
export class Draining {
  #holds = 0;
  readonly #deferred: (() => Promise<void>)[] = [];

  get isActive(): boolean {
    return this.#holds > 0;
  }

  /** Waits for handlers. The last hold also ends the resources that were kept usable. Never rejects. */
  async hold(drained: Promise<unknown>): Promise<void> {
    this.#holds++;
    await Promise.allSettled([drained]);
    if (--this.#holds === 0) await Promise.allSettled(this.#deferred.splice(0).map((end) => end()));
  }

  /** Leaves the end of a resource to the last hold. Returns false if there is none. */
  defer(end: () => Promise<void>): boolean {
    if (this.isActive) this.#deferred.push(end);
    return this.isActive;
  }
}
