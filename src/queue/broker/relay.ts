import type { BrokerHost } from '../../engine/broker/broker-host.ts';
import { isQueue } from '../../engine/common/config.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { Delivery, Route } from '../core/children.ts';
import type { JobQueue } from '../core/job-queue.ts';
import { alterQueue, type Call, type Commands, encodeJson } from '../protocol/requests.ts';

const RETRY_MS = 50;
const REQUEST_TIMEOUT_MS = 5_000;
/** At this interval a queue checks the leaders of the queues in which it has children. */
const CHECK_MS = 1_000;
/** A queue counts as deleted after this time. Until then, this broker may not have heard that it was created. */
const MISSING_MS = 2_000;

export interface RelayHost {
  readonly broker: Pick<BrokerHost, 'clock' | 'metadata' | 'peerMessages'>;
  readonly topic: string;
  isOpen(): boolean;
  /** Does work on the queue as a request would. Resolves once that is committed. */
  step<T extends object>(work: (jobs: JobQueue) => T): Promise<T | TidemarkError>;
}

/** Delivers a queue's messages to the leaders of other queues, with one request in flight for each. */
export class Relay {
  readonly #host: RelayHost;
  /** Ends the wait of a route's loop. */
  readonly #wakers = new WeakMap<Route, () => void>();

  constructor(host: RelayHost) {
    this.#host = host;
  }

  /** Call this whenever the queue may have new messages. */
  wake(routes: Iterable<Route>): void {
    for (const route of routes) {
      const wake = this.#wakers.get(route);
      if (wake === undefined) void this.#follow(route);
      else if (route.unsent.size > 0) wake();
    }
  }

  async #follow(route: Route): Promise<void> {
    const { broker, step, isOpen } = this.#host;
    const { queue, topicId } = route.to;
    let epoch: number | undefined;
    let foundMs = broker.clock.nowMs();
    let delivery: Delivery | undefined;
    this.#wakers.set(route, () => undefined);
    while (isOpen() && route.messages.size > 0) {
      // Null means that the main thread has not responded.
      const topic = await broker
        .metadata()
        .then((metadata) => metadata.find(queue))
        .catch(() => null);
      const isMissing =
        topic === undefined ||
        (topic !== null && (!isQueue(topic.config) || (topicId ?? topic.topicId) !== topic.topicId));
      const partition = isMissing ? undefined : topic?.partitions[0];
      if (!isMissing) foundMs = broker.clock.nowMs();
      else if (broker.clock.nowMs() - foundMs > MISSING_MS)
        await step((jobs) => [jobs.children.abandon(route)]);
      if (partition === undefined || partition.leader === -1) {
        await pause(broker.clock, RETRY_MS);
        continue;
      }
      if (partition.epoch !== epoch) {
        epoch = partition.epoch;
        delivery = undefined;
        route.repeat();
      }
      if (delivery !== undefined) {
        const sent = delivery;
        if (await this.#send(partition.leader, queue, epoch, sent)) delivery = await this.#take(route, sent);
        else await pause(broker.clock, RETRY_MS);
      } else if (route.unsent.size > 0) delivery = await this.#take(route);
      else await this.#wait(route);
    }
  }

  /** Only committed messages may leave, because a new leader might not know the others. */
  async #take(route: Route, delivered?: Delivery): Promise<Delivery | undefined> {
    const taken = await this.#host.step((jobs) => jobs.children.take(route, delivered));
    if (!(taken instanceof TidemarkError))
      return taken.calls.length + taken.outcomes.length > 0 ? taken : undefined;
    route.repeat();
    await pause(this.#host.broker.clock, RETRY_MS);
    return undefined;
  }

  async #send(leader: number, topic: string, epoch: number, delivery: Delivery): Promise<boolean> {
    const { broker, topic: from } = this.#host;
    const command = encodeJson({ type: 'deliver', from, epoch, ...delivery } satisfies Call<Commands>);
    const options = { version: 0, timeoutMs: REQUEST_TIMEOUT_MS };
    return (
      (await broker.peerMessages.request(leader, alterQueue, { topic, command }, options))?.errorCode === 0
    );
  }

  #wait(route: Route): Promise<void> {
    return new Promise((resolve) => {
      const cancel = this.#host.broker.clock.schedule(CHECK_MS, resolve);
      this.#wakers.set(route, () => resolve(cancel()));
    });
  }
}
