import { type PartResult, requireSuccess } from '../../engine/client/common-errors.ts';
import type { RequestLink } from '../../engine/client/link.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { isRetried, retry } from '../../engine/common/retry.ts';
import type { Clock } from '../../engine/platform/ports.ts';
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
 * How long to try to reach the controller. A dead one is replaced sooner, so after this its address must be
 * wrong for this client.
 */
const FAILOVER_TIMEOUT_MS = 5_000;

/** Sends admin requests that change the cluster, and waits until the change has propagated. */
export class ClusterChanges {
  readonly #session: TcpSession;
  readonly #clock: Clock;

  constructor(session: TcpSession) {
    this.#session = session;
    this.#clock = session.clock;
  }

  /** Sends a request to the controller. Rejects with the first error among the outcomes. */
  async request<Q extends Fields, A extends Fields>(
    api: Api<Q, A>,
    request: Partially<Message<Q>>,
    timeoutMs: number,
    outcomesOf: (response: Message<A>) => readonly PartResult[],
    isIdempotent = false,
  ): Promise<Message<A>> {
    const controller = () => this.connectToController();
    return this.requestTo(controller, api, request, timeoutMs, outcomesOf, isIdempotent);
  }

  /**
   * Resolves to the controller, with an open connection: connecting can be retried, whereas resending a request
   * might apply a change twice. Any broker of Tidemark can stand in for the controller, so `except` can exclude
   * one that the request may stop.
   */
  connectToController(except?: number): Promise<RequestLink> {
    const deadlineMs = this.#clock.nowMs() + FAILOVER_TIMEOUT_MS;
    return retry(
      async () => {
        const other = except === undefined ? undefined : this.#session.brokers.find((id) => id !== except);
        const controller =
          other === undefined ? this.#session.controller : (this.#session.link(other) as TcpLink);
        await controller.connect();
        return controller;
      },
      ({ code }) => code === 'BROKER_FAILED' && this.#clock.nowMs() < deadlineMs,
      async () => {
        // Rejects if no broker responds.
        await this.#session.metadata.refresh();
        await pause(this.#clock, RETRY_MS);
      },
    );
  }

  /**
   * Sends a request to the broker that `broker` returns, which may differ with each attempt. Rejects with the
   * first error among the outcomes. An idempotent request is also repeated if its response is lost.
   */
  requestTo<Q extends Fields, A extends Fields>(
    broker: () => Promise<RequestLink>,
    api: Api<Q, A>,
    request: Partially<Message<Q>>,
    timeoutMs: number,
    outcomesOf: (response: Message<A>) => readonly PartResult[],
    isIdempotent = false,
  ): Promise<Message<A>> {
    const deadlineMs = this.#clock.nowMs() + timeoutMs;
    const options = { timeoutMs: timeoutMs + RESPONSE_GRACE_MS };
    let isSent = false;
    return retry(
      async () => {
        isSent = false;
        const link = await broker();
        isSent = true;
        const response = await link.request(api, request, options);
        for (const outcome of outcomesOf(response)) requireSuccess(outcome);
        return response;
      },
      ({ code }) => {
        const isLost = isSent && code === 'BROKER_FAILED';
        return (isRetried('admin', code) || (isIdempotent && isLost)) && this.#clock.nowMs() < deadlineMs;
      },
      () => {
        this.#session.outdated();
        return pause(this.#clock, RETRY_MS);
      },
    );
  }

  /** Apache Kafka responds before a change has reached all of its brokers. */
  async waitUntilVisible(what: string, timeoutMs: number, isVisible: () => Promise<boolean>): Promise<void> {
    const deadlineMs = this.#clock.nowMs() + timeoutMs;
    while (!(await isVisible())) {
      if (this.#clock.nowMs() >= deadlineMs)
        throw new TidemarkError(
          'REQUEST_TIMED_OUT',
          `${what} has changed, but the change has not reached all brokers yet.`,
        );
      await pause(this.#clock, RETRY_MS);
    }
  }
}
