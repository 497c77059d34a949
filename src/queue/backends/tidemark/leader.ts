import {
  deletedTopic,
  leaderStopped,
  noLeader,
  notAuthorizedMessage,
  requireLeader,
} from '../../../engine/client/common-errors.ts';
import { inTime, OverdueTimer } from '../../../engine/client/host-watch.ts';
import type { Session, SessionListener } from '../../../engine/client/session.ts';
import { responseError, TidemarkError } from '../../../engine/common/errors.ts';
import { InFlight } from '../../../engine/common/in-flight.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS } from '../../../engine/common/limits.ts';
import { RetryWarning, retry, withDuration } from '../../../engine/common/retry.ts';
import type { PartitionInfo } from '../../../engine/common/types.ts';
import type { RequestType } from '../../../engine/shared/client-requests.ts';

/**
 * How long transient errors may continue before a waiting call or a closing worker gives up. An ordinary change of host
 * or leader takes less time.
 */
const LASTING_FAILURE_MS = 10_000;
const MIN_ATTEMPT_MS = 1_000;

export interface QueueResponse {
  readonly errorCode: number;
  readonly errorMessage: string | null;
}

/** Sends requests to the leader of a queue's partition, whichever broker that is. */
export class QueueLeader implements SessionListener {
  readonly session: Session;
  readonly topic: string;
  /**
   * Maps the `reject` function of each request in flight to its broker's id. The requests are rejected when the leader
   * changes, because the old leader may never respond.
   */
  readonly #attempts = new InFlight<(error: TidemarkError) => void, number>();
  readonly #backoffs = new Set<{ resume(): void }>();
  /** Why the session has closed, or the queue has stopped waiting for its host. */
  #endedBy: TidemarkError | undefined;
  #topicId: string | undefined;

  constructor(session: Session, topic: string) {
    this.session = session;
    this.topic = topic;
    this.#topicId = session.topicId(topic);
    session.listen(this);
  }

  get partition(): PartitionInfo | undefined {
    return this.session.metadata.known(this.topic)?.partitions[0];
  }

  /** Whether a request can still succeed. Once this is false, a loop that retries must end. */
  get isOpen(): boolean {
    return this.#endedBy === undefined && this.session.isOpen;
  }

  /** Whether a large response is arriving from the leader. */
  get isReceiving(): boolean {
    const { session, partition } = this;
    return partition !== undefined && session.link(partition.leader)?.isReceiving === true;
  }

  nowMs(): number {
    return this.session.clock.nowMs();
  }

  /** Sends a request once. Rejects if the response has an error. */
  attempt<Q, A extends QueueResponse>(
    api: RequestType<Q, A>,
    request: Q,
    waitMs = 0,
    timeoutMs = DEFAULT_REQUEST_TIMEOUT_MS,
  ): Promise<A> {
    return new Promise((resolve, reject) => {
      const { session, partition } = this;
      this.#requireOpen();
      if (partition === undefined) throw deletedTopic(this.topic);
      requireLeader(partition);
      const link = session.link(partition.leader);
      if (link === undefined) throw leaderStopped(partition);
      this.#attempts.set(reject, partition.leader);
      session.ref();
      link.request(api, request, { timeoutMs: waitMs + timeoutMs }).then(
        (response) => {
          this.#attempts.delete(reject);
          if (response.errorCode === 0) resolve(response);
          else reject(this.#errorOf(api.name, response));
        },
        (error) => {
          this.#attempts.delete(reject);
          reject(error);
        },
      );
    });
  }

  /**
   * Retries a request until it succeeds or the deadline has passed. `prepare` runs before each attempt. Errors that are
   * not transient, such as a failed disk, a corrupt log or a full queue, are not retried.
   */
  async request<Q, A extends QueueResponse>(
    api: RequestType<Q, A>,
    request: Q,
    deadlineMs: number,
    prepare?: () => Promise<void> | undefined,
    calledAtMs = this.nowMs(),
  ): Promise<A> {
    const attempt = async (): Promise<A> => {
      const preparing = prepare?.();
      if (preparing !== undefined)
        await inTime(this.session, preparing, deadlineMs - this.nowMs(), calledAtMs);
      const leftMs = Math.max(MIN_ATTEMPT_MS, deadlineMs - this.nowMs());
      const response = this.attempt(api, request, 0, Math.min(leftMs, DEFAULT_REQUEST_TIMEOUT_MS));
      // Enforce the deadline here too, because the attempt's own timeout does not include the time to connect.
      return inTime(this.session, response, deadlineMs - this.nowMs(), calledAtMs);
    };
    this.session.hold();
    try {
      return await retry(
        attempt,
        (error) => this.isOpen && this.isTransient(error) && this.nowMs() < deadlineMs,
        (failures) => this.backoff(failures),
      );
    } catch (error) {
      throw this.#endedBy ?? withDuration(error, this.nowMs() - calledAtMs);
    } finally {
      this.session.release();
    }
  }

  /** Whether an error may go away by itself. */
  isTransient(error: unknown): boolean {
    if (!(error instanceof TidemarkError) || !error.retriable) return false;
    // An error is not transient if the metadata reports it as the partition's failure.
    return !['CORRUPT_MESSAGE', 'QUEUE_FULL', 'STORAGE_FAILED', this.partition?.failure].includes(error.code);
  }

  /** Waits before the next attempt. A metadata change ends the wait early. Rejects if `isOpen` is false. */
  async backoff(failures: number): Promise<void> {
    const { retries, metadata } = this.session;
    this.#requireOpen();
    await new Promise<void>((resolve) => {
      const backoff = {
        resume: (): void => {
          retries.cancel(backoff);
          this.#backoffs.delete(backoff);
          resolve();
        },
      };
      this.#backoffs.add(backoff);
      retries.waitAfter(failures, backoff);
      metadata.refresh?.({ isBackground: true }).catch(() => undefined);
    });
  }

  topicsChanged(): void {
    const leader = this.partition?.leader;
    const topicId = this.session.topicId(this.topic);
    // The topic id changes when the queue is recreated or restored from a backup. Reject the requests in flight then
    // too, because a long poll that was meant for the old queue may be waiting in the new queue.
    const isReplaced = topicId !== this.#topicId;
    this.#topicId = topicId;
    for (const [reject, broker] of this.#attempts.entries())
      if (broker !== leader || isReplaced)
        reject(new TidemarkError('NOT_LEADER_OR_FOLLOWER', 'The queue has another leader.'));
    for (const backoff of this.#backoffs) backoff.resume();
  }

  tick(): void {}

  ended(error: TidemarkError): void {
    this.#endedBy ??= error;
  }

  /** Fails the requests in flight, and all later ones. */
  abandon(error: TidemarkError): void {
    this.ended(error);
    for (const reject of this.#attempts.keys()) reject(error);
    for (const backoff of this.#backoffs) backoff.resume();
  }

  close(): void {
    this.session.unlisten(this);
  }

  #requireOpen(): void {
    this.session.requireOpen();
    if (this.#endedBy !== undefined) throw this.#endedBy;
  }

  #errorOf(api: string, { errorCode, errorMessage }: QueueResponse): TidemarkError {
    const code = responseError(errorCode);
    if (code !== 'TOPIC_AUTHORIZATION_FAILED')
      return new TidemarkError(code, errorMessage ?? `The queue '${this.topic}' cannot be used: ${code}.`);
    const message = notAuthorizedMessage(
      api === 'SendJobs' || api === 'AlterQueue' ? 'write' : 'read',
      this.topic,
    );
    const more = api === 'AlterQueue' ? " Changing a queue or its jobs also needs 'read'." : '';
    return new TidemarkError(code, message + more);
  }
}

/**
 * Counts the consecutive failures of a loop that retries forever. Transient failures, which here include
 * UNKNOWN_MEMBER_ID, cause a warning only if they persist. Any other failure causes a warning immediately.
 */
export class Failures {
  count = 0;
  /** Detects a request that gets no response. The loop starts this timer for each request, and stops it on exit. */
  readonly overdue: OverdueTimer;
  readonly #leader: QueueLeader;
  readonly #subject: string;
  readonly #warn: (error: TidemarkError) => void;
  readonly #outage: RetryWarning;
  #sinceMs = 0;
  /** The last transient error of this outage. If a later attempt hangs, this error is reported instead of a timeout. */
  #lastError: TidemarkError | undefined;

  /** `what` begins the warning, such as "Processing the jobs". */
  constructor(leader: QueueLeader, what: string, warn: (error: TidemarkError) => void) {
    this.#leader = leader;
    this.#subject = `${what} of the queue '${leader.topic}'`;
    this.#warn = warn;
    this.#outage = new RetryWarning(leader.session.clock, this.#subject, warn);
    this.overdue = new OverdueTimer(leader.session, (cause) => {
      const { partition, isOpen } = leader;
      if (!isOpen || leader.isReceiving) return;
      this.#outage.failed(
        partition?.unavailable === undefined ? (this.#lastError ?? cause) : noLeader(partition),
      );
    });
  }

  /**
   * Records a failure. Returns true if it is not transient, or if the failures have continued for LASTING_FAILURE_MS.
   */
  add(cause: TidemarkError): boolean {
    this.overdue.stop();
    if (!this.#leader.isOpen) return true;
    if (this.count++ === 0) this.#sinceMs = this.#leader.nowMs();
    if (this.#leader.isTransient(cause) || cause.code === 'UNKNOWN_MEMBER_ID') {
      this.#lastError = cause;
      this.#outage.failed(cause);
      return this.#leader.nowMs() - this.#sinceMs >= LASTING_FAILURE_MS;
    }
    const code = cause instanceof TidemarkError ? cause.code : 'UNKNOWN_SERVER_ERROR';
    this.#warn(
      new TidemarkError(code, `${this.#subject} has failed, and is retried. ${cause.message}`, { cause }),
    );
    return true;
  }

  reset(): void {
    this.#outage.reset();
    this.#lastError = undefined;
    this.count = 0;
  }
}
