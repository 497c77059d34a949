// Bounds the waits for brokers in another process, which may be paused, blocked or gone: the host of a data directory,
// or a server behind TCP. An ordinary call has its own timeout. Opening and closing have none, because they may take
// long, so they give up when the host stays silent: when it does not respond, or none of its disks works.
import { reportUnhandled, TidemarkError } from '../common/errors.ts';
import { REQUEST_GRACE_MS } from '../common/limits.ts';
import type { Clock } from '../platform/ports.ts';
import { withTimeout } from '../platform/timers.ts';
import { MAX_TIMEOUT_MS } from './argument-checks.ts';
import type { CloseDeadline } from './close-deadline.ts';

const CHECK_INTERVAL_MS = 100;
/** A longer gap between two checks means that this thread was stalled, so a response may be unread. */
const MAX_GAP_MS = 1_000;
/** A close() gives up after this much silence by default, so that it ends within ten seconds. */
export const MAX_SILENCE_MS = 8_000;
/**
 * The longest wait of a long poll in the background. Only after it can a client tell a silent broker from an idle
 * one, and a RetryWarning needs five more seconds. Together they stay below ten.
 */
export const LONG_POLL_MS = 4_000;
const OVERDUE_INTERVAL_MS = 250;

export interface WatchedHost {
  /**
   * Resolves when the host's main thread has responded: to undefined, or to an error if none of its disks
   * works. Rejects if there is no host.
   */
  ping(): Promise<TidemarkError | undefined>;
  /** Whether other threads of the host have shown since the last call that they run. */
  isRunning(): boolean;
  /** Says why there was no response for this long. Missing if the brokers always run in this process. */
  readonly error?: (forMs: number) => TidemarkError;
}

type GiveUp = (error: TidemarkError | undefined) => void;

/** Measures a host's silence while something waits for it. All steps of a close share one measurement. */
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
      // A host that was missing during an earlier wait may be back.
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
    // The silence grows only after the check above, so that a response that is waiting to be read can still end it.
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

/** Returns the error that a host's response to 'ping' stands for. */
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
 * Rejects if a step of a call takes longer than the call has left. The step itself continues, so it must be
 * harmless when it completes late. A grace period lets the step's own, more specific error arrive first.
 * If the call began before this step, pass `calledAtMs`, so that the error gives the time of the whole call.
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
  return withTimeout(clock, step, limitMs, () =>
    error(calledAtMs === undefined ? limitMs : Math.round(clock.nowMs() - calledAtMs)),
  );
}

/**
 * Reports again and again that a response is overdue, so that a background loop can warn long before its request
 * times out. A single report means little, because this thread may have been blocked while the response arrived.
 */
export class OverdueTimer {
  readonly #session: Watched;
  readonly #onOverdue: (cause: TidemarkError) => void;
  #cancel: (() => void) | undefined;

  constructor(session: Watched, onOverdue: (cause: TidemarkError) => void) {
    this.#session = session;
    this.#onOverdue = onOverdue;
  }

  /** Starts over, for a request whose response is due after `waitMs`. */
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

/** Waits for the work of a close(). Resolves to an error if the caller must abandon that work instead. */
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
