// Limits how long a client waits for brokers in another process, which may be paused, blocked or gone. In this file,
// "host" means that process: either the host of a data directory, or a server that is reached over TCP.
//
// An ordinary call has a timeout. Opening and closing can legitimately take a long time, so they give up when the host
// stays silent instead. A host counts as silent if it does not respond, or if none of its disks works.
import { reportUnhandled, TidemarkError } from '../common/errors.ts';
import { REQUEST_GRACE_MS } from '../common/limits.ts';
import type { Clock } from '../platform/ports.ts';
import { withResponseTimeout } from '../platform/timers.ts';
import { MAX_TIMEOUT_MS } from './argument-checks.ts';
import type { CloseDeadline } from './close-deadline.ts';

const CHECK_INTERVAL_MS = 100;
/**
 * The most silence that one check can add. A longer gap between two checks means that this thread was blocked, so the
 * host's response may have arrived without being read.
 */
const MAX_GAP_MS = 1_000;
/** A close() gives up after this much silence by default, so that it ends within ten seconds. */
export const MAX_SILENCE_MS = 8_000;
/**
 * How long a broker may hold a background long poll before it responds. Until then, a client cannot tell a silent
 * broker from an idle broker. RetryWarning waits five more seconds, so the user is warned within ten seconds.
 */
export const LONG_POLL_MS = 4_000;
const OVERDUE_INTERVAL_MS = 250;

export interface WatchedHost {
  /**
   * Resolves when the host's main thread responds. The result is an error if none of the host's disks works, and
   * undefined otherwise. Rejects if there is no host.
   */
  ping(): Promise<TidemarkError | undefined>;
  /** Whether the host has shown a sign of life since the last call, even though its main thread may be busy. */
  isRunning(): boolean;
  /**
   * Returns the error for a host that has not responded for `forMs`. Undefined if the brokers always run in this
   * process.
   */
  readonly error?: (forMs: number) => TidemarkError;
}

type GiveUp = (error: TidemarkError | undefined) => void;

/**
 * Pings a host while callers wait for it, and measures how long the host has been silent. The measurement carries over
 * from one step of a close to the next.
 */
export class HostWatch {
  readonly host: WatchedHost;
  readonly #clock: Clock;
  readonly #maxSilenceMs: number;
  readonly #maxBusyMs: number;
  readonly #waits = new Set<GiveUp>();
  #stop: (() => void) | undefined;
  #checkedAtMs = 0;
  #silentMs = 0;
  /** When the oldest ping without a response was sent. */
  #pingedAtMs: number | undefined;
  #isPinging = false;
  /** The error with which the host responded to the last ping, if any. */
  #diskError: TidemarkError | undefined;

  /** A running host whose main thread is busy counts as silent only after `maxBusyMs`. */
  constructor(clock: Clock, host: WatchedHost, maxSilenceMs: number, maxBusyMs: number) {
    this.#clock = clock;
    this.host = host;
    this.#maxSilenceMs = maxSilenceMs;
    this.#maxBusyMs = maxBusyMs;
  }

  get isSilent(): boolean {
    return this.#silentMs >= MAX_GAP_MS;
  }

  get diskError(): TidemarkError | undefined {
    return this.#diskError;
  }

  /** Waits for `work`. Resolves to an error instead if the host stays silent. */
  wait(work: Promise<unknown>): Promise<TidemarkError | undefined> {
    if (this.#stop === undefined) {
      // Forget the silence that an earlier wait measured, because the host may have returned since then.
      if (!this.#isPinging && this.#clock.nowMs() - this.#checkedAtMs > MAX_GAP_MS) this.#reset();
      this.#checkedAtMs = this.#clock.nowMs();
      this.#stop = this.#clock.every(CHECK_INTERVAL_MS, () => this.#check());
    }
    let giveUp: GiveUp;
    return new Promise<TidemarkError | undefined>((resolve, reject) => {
      giveUp = resolve;
      this.#waits.add(giveUp);
      work.then(() => resolve(undefined), reject);
    }).finally(() => {
      this.#waits.delete(giveUp);
      if (this.#waits.size > 0) return;
      this.#stop?.();
      this.#stop = undefined;
    });
  }

  #check(): void {
    const now = this.#clock.nowMs();
    const gapMs = Math.min(now - this.#checkedAtMs, MAX_GAP_MS);
    this.#checkedAtMs = now;
    const isBusy = this.host.isRunning() && now - (this.#pingedAtMs ?? now) < this.#maxBusyMs;
    if (isBusy && this.#diskError === undefined) this.#silentMs = 0;
    if (this.#silentMs >= this.#maxSilenceMs)
      for (const giveUp of this.#waits) giveUp(this.#diskError ?? this.host.error?.(this.#maxSilenceMs));
    // Add to the silence only after the comparison above. If a response is still unread, it can then reset the silence
    // before the next check gives up.
    if (this.#pingedAtMs !== undefined) this.#silentMs += gapMs;
    if (!this.#isPinging) this.#ping().catch(reportUnhandled);
  }

  async #ping(): Promise<void> {
    this.#pingedAtMs ??= this.#clock.nowMs();
    this.#isPinging = true;
    try {
      this.#diskError = await this.host.ping();
      if (this.#diskError === undefined) this.#reset();
    } catch {
      this.#diskError = undefined;
    }
    this.#isPinging = false;
  }

  #reset(): void {
    this.#pingedAtMs = undefined;
    this.#diskError = undefined;
    this.#silentMs = 0;
  }
}

/** Converts a host's response to 'ping' into an error, if the response reports a disk problem. */
export function diskErrorOf(problem: unknown): TidemarkError | undefined {
  return typeof problem === 'string' ? new TidemarkError('KAFKA_STORAGE_ERROR', problem) : undefined;
}

/** Watches brokers that always run in this process. They cannot be suspended or missing, but their disk can fail. */
export function watchDisk(clock: Clock, ping: () => unknown): HostWatch {
  const host = { isRunning: () => true, ping: async () => diskErrorOf(await ping()) };
  return new HostWatch(clock, host, MAX_SILENCE_MS, Number.POSITIVE_INFINITY);
}

/** The parts of a Session that the functions below need. */
interface Watched {
  readonly clock: Clock;
  readonly watch?: HostWatch | undefined;
}

/**
 * Waits for one step of a call, and rejects if the step takes longer than `leftMs` plus a grace period. The grace
 * period lets the step's own, more specific error arrive first. There is no limit if the brokers always run in this
 * process.
 *
 * The step is not cancelled, so it must be harmless if it completes late. If the call began before this step, pass
 * `calledAtMs`, so that the error reports the duration of the whole call.
 */
export function inTime<T>(
  { clock, watch }: Watched,
  step: Promise<T>,
  leftMs: number,
  calledAtMs?: number,
): Promise<T> {
  const error = watch?.host.error;
  if (error === undefined) return step;
  const limitMs = Math.min(Math.ceil(Math.max(0, leftMs)) + REQUEST_GRACE_MS, MAX_TIMEOUT_MS);
  return withResponseTimeout(clock, step, limitMs, () =>
    error(calledAtMs === undefined ? limitMs : Math.round(clock.nowMs() - calledAtMs)),
  );
}

/**
 * Calls `onOverdue` repeatedly while a response is overdue, so that a background loop can warn long before its request
 * times out. A single call does not prove a problem, because this thread may have been blocked while the response
 * arrived.
 */
export class OverdueTimer {
  readonly #session: Watched;
  readonly #onOverdue: (cause: TidemarkError) => void;
  #cancel: (() => void) | undefined;

  constructor(session: Watched, onOverdue: (cause: TidemarkError) => void) {
    this.#session = session;
    this.#onOverdue = onOverdue;
  }

  /** Restarts the timer for a request whose response is due after `waitMs`. */
  start(waitMs = 0): void {
    const { clock, watch } = this.#session;
    const dueMs = clock.nowMs() + waitMs;
    const report = (): void => {
      this.#cancel = clock.schedule(OVERDUE_INTERVAL_MS, report);
      const forMs = Math.round(clock.nowMs() - dueMs);
      this.#onOverdue(
        watch?.host.error?.(forMs) ??
          new TidemarkError('REQUEST_TIMED_OUT', `The cluster has not responded in ${forMs} ms.`),
      );
    };
    this.stop();
    this.#cancel = clock.schedule(waitMs + OVERDUE_INTERVAL_MS, report);
  }

  stop(): void {
    this.#cancel?.();
    this.#cancel = undefined;
  }
}

/**
 * Waits for the work of a close(). If the host stays silent or the deadline passes first, resolves to an error, and the
 * caller must abandon the work.
 */
export async function closeInTime(
  { watch }: Watched,
  work: Promise<unknown>,
  deadline?: CloseDeadline,
): Promise<TidemarkError | undefined> {
  const watched = watch?.wait(work) ?? work.then(() => undefined);
  if (deadline === undefined || (await deadline.wait('flush', watched))) return watched;
  const message = 'The timeout of close() passed before the brokers had responded.';
  return watch?.diskError ?? new TidemarkError('CLOSED', message);
}
