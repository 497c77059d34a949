import { type ErrorCode, type errorCodes, TidemarkError } from './errors.ts';

/** 'coordinator' is a request to the coordinator of a group or transaction. 'admin' changes the cluster. */
type RequestKind = 'produce' | 'fetch' | 'coordinator' | 'admin';

type RetriableCode = {
  [code in ErrorCode]: (typeof errorCodes)[code]['retriable'] extends true ? code : never;
}[ErrorCode];

/**
 * For each error, the kinds of request that a client retries automatically. Other cases are left out because a retry
 * could apply a change twice, or is unlikely to succeed in time.
 *
 * Some callers add cases of their own. For example, a producer also retries after a sequence error.
 */
const RETRIED: { readonly [code in RetriableCode]?: readonly RequestKind[] } = {
  // The partition has no leader, or the client's metadata is stale.
  LEADER_NOT_AVAILABLE: ['produce', 'fetch', 'coordinator', 'admin'],
  NOT_LEADER_OR_FOLLOWER: ['produce', 'fetch', 'admin'],
  FENCED_LEADER_EPOCH: ['produce', 'fetch'],
  UNKNOWN_LEADER_EPOCH: ['produce', 'fetch'],
  KAFKA_STORAGE_ERROR: ['produce', 'fetch'],
  UNKNOWN_TOPIC_OR_PARTITION: ['produce', 'fetch'],
  UNKNOWN_TOPIC_ID: ['fetch'],
  // The request may or may not have been applied.
  BROKER_FAILED: ['produce', 'fetch', 'coordinator'],
  REQUEST_TIMED_OUT: ['produce', 'fetch'],
  // Replicas are down or catching up.
  NOT_ENOUGH_REPLICAS: ['produce'],
  NOT_ENOUGH_REPLICAS_AFTER_APPEND: ['produce'],
  // Another broker is taking over as coordinator or controller.
  COORDINATOR_LOAD_IN_PROGRESS: ['coordinator'],
  COORDINATOR_NOT_AVAILABLE: ['coordinator'],
  NOT_COORDINATOR: ['coordinator'],
  NOT_CONTROLLER: ['admin'],
  // An earlier transaction is about to end.
  CONCURRENT_TRANSACTIONS: ['produce', 'coordinator'],
  UNSTABLE_OFFSET_COMMIT: ['coordinator'],
};

/** Whether a request of this kind is repeated after this error. */
export function isRetried(kind: RequestKind, code: ErrorCode): boolean {
  return RETRIED[code as RetriableCode]?.includes(kind) === true;
}

/**
 * Repeats `attempt` until it succeeds, or `shouldRetry` returns false for its error. `backoff` runs between the
 * attempts. Anything other than a TidemarkError is a bug, and is never retried.
 */
export async function retry<T>(
  attempt: () => Promise<T>,
  shouldRetry: (error: TidemarkError, failures: number) => boolean,
  backoff?: (failures: number) => Promise<void>,
): Promise<T> {
  for (let failures = 1; ; failures++) {
    try {
      return await attempt();
    } catch (error) {
      if (!(error instanceof TidemarkError) || !shouldRetry(error, failures)) throw error;
    }
    await backoff?.(failures);
  }
}

/** Adds the duration of the whole call to the message of a BROKER_FAILED error. Other errors are returned unchanged. */
export function withDuration<E>(last: E, durationMs: number): E | TidemarkError {
  if (!(last instanceof TidemarkError) || last.code !== 'BROKER_FAILED') return last;
  const message = `The call has failed after ${Math.round(durationMs)} ms. ${last.message}`;
  return new TidemarkError(last.code, message, { cause: last.cause ?? last });
}

/** How long an operation must keep failing before it causes a warning. An ordinary failover takes less time. */
export const WARN_AFTER_MS = 5_000;
const WARNING_INTERVAL_MS = 60_000;

type Warn = (warning: TidemarkError) => void;

/**
 * Wraps `warn` so that it is called at most once a minute for each error code. All requests of a consumer or queue
 * share one such wrapper.
 */
export function throttleWarnings(clock: { nowMs(): number }, warn: Warn): Warn {
  const quietUntilMs = new Map<ErrorCode, number>();
  return (warning) => {
    const nowMs = clock.nowMs();
    if (nowMs < (quietUntilMs.get(warning.code) ?? nowMs)) return;
    quietUntilMs.set(warning.code, nowMs + WARNING_INTERVAL_MS);
    warn(warning);
  };
}

/**
 * Warns about an operation that is being retried and has kept failing for WARN_AFTER_MS. From then on, every failure
 * calls `warn`, so pass a function from throttleWarnings().
 */
export class RetryWarning {
  readonly #clock: { nowMs(): number };
  readonly #subject: string;
  readonly #warn: Warn;
  #failingSinceMs: number | undefined;
  #failedAtMs = 0;

  /** `subject` begins the warning, such as "The commit of group 'billing'". */
  constructor(clock: { nowMs(): number }, subject: string, warn: Warn) {
    this.#clock = clock;
    this.#subject = subject;
    this.#warn = warn;
  }

  /**
   * Records a failed attempt. Pass `startedAtMs` to count its duration too, so that one long attempt can cause a
   * warning.
   */
  failed(cause: TidemarkError, startedAtMs = this.#clock.nowMs()): void {
    // If the previous failure was long ago, it belonged to an earlier operation, so start counting again.
    if (startedAtMs - this.#failedAtMs > 2 * WARN_AFTER_MS) this.reset();
    this.#failedAtMs = this.#clock.nowMs();
    this.#failingSinceMs ??= startedAtMs;
    const failingMs = this.#failedAtMs - this.#failingSinceMs;
    if (failingMs < WARN_AFTER_MS) return;
    const message = `${this.#subject} has been failing for ${Math.round(failingMs / 1_000)} s, and is retried. ${cause.message}`;
    this.#warn(new TidemarkError(cause.code, message, { cause }));
  }

  /** Call this after each success. */
  reset(): void {
    this.#failingSinceMs = undefined;
  }
}
