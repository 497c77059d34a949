import { type Outcome, requireSuccess } from '../../engine/client/common-errors.ts';
import type { RequestLink } from '../../engine/client/link.ts';
import { type ErrorCode, TidemarkError } from '../../engine/common/errors.ts';
import { nowMs, systemClock } from '../../engine/platform/clock.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { Api } from '../../rpc/protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../../rpc/protocol/schema/types.ts';
import type { TcpLink } from './tcp-link.ts';
import type { TcpSession } from './tcp-session.ts';

/**
 * How much longer to wait than the broker does, because its response says more than a client-side timeout.
 */
const RESPONSE_GRACE_MS = 1_000;
const RETRY_MS = 50;
/**
 * A cluster has replaced a dead controller by then. One that is still unreachable has an address that is
 * wrong for this client.
 */
const FAILOVER_TIMEOUT_MS = 5_000;

/** After these errors nothing has changed, so the request can be retried, possibly on another broker. */
const RETRIABLE: ReadonlySet<ErrorCode> = new Set([
  'LEADER_NOT_AVAILABLE',
  'NOT_CONTROLLER',
  'NOT_LEADER_OR_FOLLOWER',
]);

/** Sends admin requests that change the cluster, and waits until the change has propagated. */
export class ClusterChanges {
  readonly #session: TcpSession;

  constructor(session: TcpSession) {
    this.#session = session;
  }

  /** Sends a request to the controller. Rejects with the first error among the outcomes. */
  async request<Q extends Fields, A extends Fields>(
    api: Api<Q, A>,
    request: Partially<Message<Q>>,
    timeoutMs: number,
    outcomesOf: (response: Message<A>) => readonly Outcome[],
    isIdempotent = false,
  ): Promise<Message<A>> {
    const controller = () => this.connectToController();
    return this.requestTo(controller, api, request, timeoutMs, outcomesOf, isIdempotent);
  }

  /**
   * Resolves to the controller, with an open connection. Another broker takes over from one that has died.
   * This connects first, because resending a request might apply a change twice. Any broker of Tidemark can
   * stand in for the controller, so `except` can name one that the request may end.
   */
  async connectToController(except?: number): Promise<RequestLink> {
    const deadlineMs = nowMs() + FAILOVER_TIMEOUT_MS;
    for (;;) {
      try {
        const other = except === undefined ? undefined : this.#session.brokers.find((id) => id !== except);
        const controller =
          other === undefined ? this.#session.controller : (this.#session.link(other) as TcpLink);
        await controller.connect();
        return controller;
      } catch (error) {
        const isDown = error instanceof TidemarkError && error.code === 'BROKER_FAILED';
        if (!isDown || nowMs() >= deadlineMs) throw error;
      }
      // Rejects if no broker responds.
      await this.#session.metadata.refresh();
      await pause(systemClock, RETRY_MS);
    }
  }

  /**
   * Sends a request to the broker that `broker` returns, which may differ with each attempt. Rejects with the
   * first error among the outcomes. An idempotent request is also repeated if its response is lost.
   */
  async requestTo<Q extends Fields, A extends Fields>(
    broker: () => Promise<RequestLink>,
    api: Api<Q, A>,
    request: Partially<Message<Q>>,
    timeoutMs: number,
    outcomesOf: (response: Message<A>) => readonly Outcome[],
    isIdempotent = false,
  ): Promise<Message<A>> {
    const deadlineMs = nowMs() + timeoutMs;
    const options = { timeoutMs: timeoutMs + RESPONSE_GRACE_MS };
    for (;;) {
      let link: RequestLink | undefined;
      try {
        link = await broker();
        const response = await link.request(api, request, options);
        for (const outcome of outcomesOf(response)) requireSuccess(outcome);
        return response;
      } catch (error) {
        const { code } = error as TidemarkError;
        const isLost = link !== undefined && code === 'BROKER_FAILED';
        const isRetriable = RETRIABLE.has(code) || (isIdempotent && isLost);
        if (!isRetriable || nowMs() >= deadlineMs) throw error;
      }
      this.#session.outdated();
      await pause(systemClock, RETRY_MS);
    }
  }

  /** Apache Kafka responds before a change has reached all of its brokers. */
  async waitUntilVisible(what: string, timeoutMs: number, isVisible: () => Promise<boolean>): Promise<void> {
    const deadlineMs = nowMs() + timeoutMs;
    while (!(await isVisible())) {
      if (nowMs() >= deadlineMs)
        throw new TidemarkError(
          'REQUEST_TIMED_OUT',
          `${what} has changed, but the change has not reached all brokers yet.`,
        );
      await pause(systemClock, RETRY_MS);
    }
  }
}
