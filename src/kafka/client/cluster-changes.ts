import { type Outcome, requireSuccess } from '../../engine/client/common-errors.ts';
import type { RequestLink } from '../../engine/client/link.ts';
import { type ErrorCode, TidemarkError } from '../../engine/common/errors.ts';
import { nowMs, systemClock } from '../../engine/platform/clock.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { Api } from '../../rpc/protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../../rpc/protocol/schema/types.ts';
import type { TcpSession } from './tcp-session.ts';

/** How much longer to wait than the broker does, because its answer says more than a timeout here. */
const ANSWER_MS = 1_000;
const RETRY_MS = 50;
/**
 * After this time a cluster has another controller. What cannot be reached then has an address that is wrong
 * here.
 */
const REPLACED_MS = 5_000;

/** Nothing was changed: another broker has to be asked, or the same one a little later. */
const ELSEWHERE: ReadonlySet<ErrorCode> = new Set([
  'LEADER_NOT_AVAILABLE',
  'NOT_CONTROLLER',
  'NOT_LEADER_OR_FOLLOWER',
]);

/** Has brokers change something, and waits until the others know. */
export class ClusterChanges {
  readonly #session: TcpSession;

  constructor(session: TcpSession) {
    this.#session = session;
  }

  /** Asks the controller. Rejects with the first error among the outcomes. */
  async request<Q extends Fields, A extends Fields>(
    api: Api<Q, A>,
    request: Partially<Message<Q>>,
    timeoutMs: number,
    outcomesOf: (response: Message<A>) => readonly Outcome[],
  ): Promise<Message<A>> {
    return this.requestOf(() => this.#reachController(), api, request, timeoutMs, outcomesOf);
  }

  /**
   * Resolves to the controller, with an open connection. Another broker takes over from one that has died.
   * This waits for the connection first, because sending a request again might change something twice.
   */
  async #reachController(): Promise<RequestLink> {
    const deadlineMs = nowMs() + REPLACED_MS;
    for (;;) {
      try {
        const { controller } = this.#session;
        await controller.connect();
        return controller;
      } catch (error) {
        const isDown = error instanceof TidemarkError && error.code === 'BROKER_FAILED';
        if (!isDown || nowMs() >= deadlineMs) throw error;
      }
      // Rejects if no broker answers.
      await this.#session.metadata.refresh();
      await pause(systemClock, RETRY_MS);
    }
  }

  /**
   * Asks the broker that `broker` returns, which may be another one with each attempt. Rejects with the first
   * error among the outcomes.
   */
  async requestOf<Q extends Fields, A extends Fields>(
    broker: () => Promise<RequestLink>,
    api: Api<Q, A>,
    request: Partially<Message<Q>>,
    timeoutMs: number,
    outcomesOf: (response: Message<A>) => readonly Outcome[],
  ): Promise<Message<A>> {
    const deadlineMs = nowMs() + timeoutMs;
    const options = { timeoutMs: timeoutMs + ANSWER_MS };
    for (;;) {
      try {
        const response = await (await broker()).request(api, request, options);
        for (const outcome of outcomesOf(response)) requireSuccess(outcome);
        return response;
      } catch (error) {
        const isElsewhere = error instanceof TidemarkError && ELSEWHERE.has(error.code);
        if (!isElsewhere || nowMs() >= deadlineMs) throw error;
      }
      this.#session.outdated();
      await pause(systemClock, RETRY_MS);
    }
  }

  /** Apache Kafka answers before all of its brokers have heard of a change. */
  async seen(what: string, timeoutMs: number, isSeen: () => Promise<boolean>): Promise<void> {
    const deadlineMs = nowMs() + timeoutMs;
    while (!(await isSeen())) {
      if (nowMs() >= deadlineMs)
        throw new TidemarkError(
          'REQUEST_TIMED_OUT',
          `${what} is changed, but not all brokers have heard of it yet.`,
        );
      await pause(systemClock, RETRY_MS);
    }
  }
}
