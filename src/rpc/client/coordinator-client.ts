import { inTime, OverdueTimer } from '../../engine/client/host-watch.ts';
import type { CoordinatedKind, Session } from '../../engine/client/session.ts';
import { type ErrorCode, errorNumber, responseError, TidemarkError } from '../../engine/common/errors.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import { REQUEST_GRACE_MS } from '../../engine/common/limits.ts';
import { isRetried, RetryWarning, retry } from '../../engine/common/retry.ts';
import type { Clock } from '../../engine/platform/ports.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { Api } from '../protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../protocol/schema/types.ts';

const RETRY_MS = 20;

export interface CoordinatorRequestOptions<A extends Fields> {
  readonly timeoutMs: number;
  /**
   * If set, the request is sent again after this time without a response. Set it only for requests that are safe to
   * apply twice. By default, a request without a response fails after `timeoutMs`.
   */
  readonly attemptMs?: number;
  readonly version?: number;
  /**
   * How long the coordinator may delay its response on purpose. This time does not count toward the warning about a
   * missing response. Default: 0.
   */
  readonly waitMs?: number;
  /** Returns the error code of a response. By default, its `errorCode` field is used. */
  errorOf?(response: Message<A>): number;
  /**
   * Returns the per-partition results of a response. If they report an existing partition as unknown, the request is
   * retried, because the coordinator may learn of a new topic later than this client.
   */
  resultsOf?(response: Message<A>): TopicResults;
  /** Once this returns true, no further attempt is sent. */
  isCancelled?(): boolean;
}

export interface CoordinatorResult<A extends Fields> {
  readonly response: Message<A>;
  readonly error: ErrorCode;
  /** Whether an earlier attempt may have taken effect. */
  readonly wasResent: boolean;
}

export type TopicResults = readonly {
  readonly name: string;
  readonly partitions: readonly { readonly partitionIndex: number; readonly errorCode: number }[];
}[];

const UNKNOWN_PARTITION = errorNumber('UNKNOWN_TOPIC_OR_PARTITION');

/** The options for OffsetCommit and TxnOffsetCommit. A commit does not fail because one of its topics was deleted. */
export const COMMIT_OPTIONS = {
  resultsOf: ({ topics }: { readonly topics: TopicResults }): TopicResults => topics,
  errorOf: ({ topics }: { readonly topics: TopicResults }): number =>
    topics
      .flatMap(({ partitions }) => partitions.map(({ errorCode }) => errorCode))
      .find((error) => error !== 0 && error !== UNKNOWN_PARTITION) ?? 0,
};

/**
 * Retries `attempt` after transient errors, such as a change of coordinator. Rejects with the last error
 * after `timeoutMs`.
 */
export function retryTransient<T>(
  session: Session,
  attempt: () => Promise<T>,
  timeoutMs: number,
  isTransient: (code: ErrorCode) => boolean = (code) => isRetried('coordinator', code),
): Promise<T> {
  const { clock } = session;
  const deadlineMs = clock.nowMs() + timeoutMs;
  return retry(
    attempt,
    ({ code }) => isTransient(code) && clock.nowMs() < deadlineMs && session.isOpen,
    () => pause(clock, RETRY_MS),
  );
}

/** Sends the requests of one consumer group, or of one transactional id, to its coordinator. */
export class CoordinatorClient {
  /** The name of the group, or the transactional id. */
  readonly key: string;
  readonly clientId: string;
  readonly clock: Clock;
  readonly #kind: CoordinatedKind;
  readonly #session: Session;
  readonly #warn: ((error: TidemarkError) => void) | undefined;
  /**
   * The warnings about repeated failures, by API key. Each API is tracked separately, because heartbeats can succeed
   * while other requests keep failing.
   */
  readonly #warnings = new Map<number, RetryWarning>();
  readonly #inFlight = new InFlight<Promise<unknown>>();
  #isClosed = false;

  /** `warn` is called if requests keep failing or get no response. It is meant for callers that retry forever. */
  constructor(
    session: Session,
    key: string,
    clientId: string,
    kind: CoordinatedKind = 'group',
    warn?: (error: TidemarkError) => void,
  ) {
    this.#warn = warn;
    this.#session = session;
    this.clock = session.clock;
    this.key = key;
    this.clientId = clientId;
    this.#kind = kind;
  }

  /**
   * Sends a request, and resolves to the response and its error code. After a transient error, such as a change of
   * coordinator, the request is retried instead. Rejects if such errors last for `timeoutMs`.
   */
  async send<Q extends Fields, A extends Fields>(
    api: Api<Q, A>,
    request: Partially<Message<Q>>,
    options: CoordinatorRequestOptions<A>,
  ): Promise<CoordinatorResult<A>> {
    const { timeoutMs, attemptMs, version } = options;
    const calledAtMs = this.clock.nowMs();
    const deadlineMs = calledAtMs + timeoutMs;
    const errorOf = options.errorOf ?? ((response) => (response as { errorCode: number }).errorCode);
    const { key, clientId } = this;
    let attempts = 0;
    let sent = 0;
    const requireWanted = (): void => {
      if (this.#isClosed || options.isCancelled?.() === true)
        throw new TidemarkError('CLOSED', `The request of ${this.#kind} '${key}' was cancelled.`);
    };
    const attempt = async (): Promise<CoordinatorResult<A>> => {
      requireWanted();
      const found = this.#session.coordinatorOf(key, attempts++ > 0, this.#kind);
      const coordinator = await inTime(this.#session, found, deadlineMs - this.clock.nowMs(), calledAtMs);
      // Check again for a cancellation, because finding the coordinator can take as long as an outage lasts.
      requireWanted();
      const leftMs = Math.max(REQUEST_GRACE_MS, Math.ceil(deadlineMs - this.clock.nowMs()));
      const settings = {
        clientId,
        version,
        timeoutMs: Math.min(attemptMs ?? timeoutMs, timeoutMs, leftMs),
        requireWanted,
      };
      const responded = coordinator.request(api, request, settings);
      sent++;
      this.#inFlight.add(responded);
      const response = await responded.finally(() => this.#inFlight.delete(responded));
      const error = responseError(errorOf(response));
      // This error means that the attempt had no effect, so it does not count toward `wasResent`.
      if (error === 'CONCURRENT_TRANSACTIONS') sent--;
      if (isRetried('coordinator', error))
        throw new TidemarkError(error, `The coordinator of ${this.#kind} '${key}' is not ready: ${error}.`);
      const hasOtherError = error !== 'NONE' && error !== 'UNKNOWN_TOPIC_OR_PARTITION';
      if (options.resultsOf !== undefined && !hasOtherError)
        await this.#requireKnown(options.resultsOf(response), deadlineMs);
      return { response, error, wasResent: sent > 1 };
    };
    const isTransient = (code: ErrorCode): boolean =>
      isRetried('coordinator', code) ||
      code === 'UNKNOWN_TOPIC_OR_PARTITION' ||
      (attemptMs !== undefined && code === 'REQUEST_TIMED_OUT');
    return retryTransient(
      this.#session,
      () => this.#watched(api.key, options.waitMs, attempt),
      timeoutMs,
      isTransient,
    );
  }

  /** Stops sending requests. Resolves when every request in flight has received its response or failed. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.allSettled(this.#inFlight);
  }

  get clusterId(): string | undefined {
    return this.#session.metadata.clusterId;
  }

  topicId(topic: string): string | undefined {
    return this.#session.topicId(topic);
  }

  isReplaced(topic: string, id: string): boolean {
    return this.#session.isReplaced(topic, id);
  }

  /** Makes one attempt. Warns if the requests of this API keep failing, or get no response. */
  async #watched<T>(apiKey: number, waitMs: number | undefined, attempt: () => Promise<T>): Promise<T> {
    const warn = this.#warn;
    if (warn === undefined) return attempt();
    const warning =
      this.#warnings.get(apiKey) ??
      new RetryWarning(this.clock, `A request of ${this.#kind} '${this.key}'`, warn);
    this.#warnings.set(apiKey, warning);
    const onFailure = (error: unknown): void => {
      if (!this.#isClosed && error instanceof TidemarkError && error.retriable) warning.failed(error);
    };
    const overdue = new OverdueTimer(this.#session, onFailure);
    overdue.start(waitMs);
    try {
      const result = await attempt();
      warning.reset();
      return result;
    } catch (error) {
      onFailure(error);
      throw error;
    } finally {
      overdue.stop();
    }
  }

  /** Rejects if the coordinator does not know a partition that exists. */
  async #requireKnown(results: TopicResults, deadlineMs: number): Promise<void> {
    const { metadata } = this.#session;
    for (const { name, partitions } of results) {
      const unknown = partitions.filter(({ errorCode }) => errorCode === UNKNOWN_PARTITION);
      if (unknown.length === 0) continue;
      const found = metadata.recheck?.(name) ?? metadata.find(name);
      const topic = await inTime(this.#session, found, deadlineMs - this.clock.nowMs());
      if (unknown.some(({ partitionIndex }) => topic?.partitions[partitionIndex] !== undefined))
        throw new TidemarkError(
          'UNKNOWN_TOPIC_OR_PARTITION',
          `The coordinator of ${this.#kind} '${this.key}' does not know all partitions of '${name}' yet.`,
        );
    }
  }
}
