// Sends a queue's messages to the leaders of other queues: calls and outcomes of children, and dead letters.

import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import type { PartitionInfo } from '../../engine/common/types.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { ChildDelivery, QueueAddress, Route } from '../core/children.ts';
import type { DeadLetters } from '../core/dead-letters.ts';
import type { QueueStateMachine } from '../core/state-machine.ts';
import { atomically, type Task } from '../core/task.ts';
import { isQueue } from '../core/topic-policy.ts';
import { alterQueue, type Commands, encodeJson, type Tagged } from '../protocol/requests.ts';

const RETRY_MS = 50;
const REQUEST_TIMEOUT_MS = 5_000;
/** The interval at which a relay with pending messages checks whether the destination exists, and who leads it. */
const CHECK_MS = 1_000;
/**
 * A destination queue counts as deleted once it has been missing from the metadata for this long. Before that, it may
 * be a new queue that this broker has not learned about yet.
 */
const MISSING_MS = 2_000;

/** The queue whose messages a relay delivers. */
export interface RelaySource {
  readonly broker: Pick<BrokerServices, 'clock' | 'metadata' | 'peerMessages' | 'warn'>;
  readonly topic: string;
  isOpen(): boolean;
  /** Syncs what the queue has committed. Resolves to an error if that may have failed. */
  sync(): Promise<TidemarkError | undefined>;
  /** Does work on the queue as a request would. Resolves once that is committed. */
  run<T>(work: (jobs: QueueStateMachine) => Task<T>): Promise<T | TidemarkError>;
}

/**
 * Delivers child jobs to their queues, and their outcomes to their parents' queues. Each destination queue has a Route,
 * with at most one request in flight.
 */
export class ChildRelay {
  readonly #source: RelaySource;
  /** For each route whose `#follow` loop has started, the function that wakes the loop. */
  readonly #wakers = new WeakMap<Route, () => void>();

  constructor(source: RelaySource) {
    this.#source = source;
  }

  /** Call this whenever the queue may have new messages. */
  wake(routes: Iterable<Route>): void {
    for (const route of routes) {
      const wake = this.#wakers.get(route);
      if (wake === undefined) void this.#follow(route);
      else if (route.nextUnsent !== undefined) wake();
    }
  }

  async #follow(route: Route): Promise<void> {
    const { broker, topic: from, run, isOpen } = this.#source;
    let epoch: number | undefined;
    let foundMs = broker.clock.nowMs();
    let delivery: ChildDelivery | undefined;
    this.#wakers.set(route, () => undefined);
    while (isOpen() && route.first !== undefined) {
      const partition = await findQueue(broker, route.to);
      if (partition !== 'missing') foundMs = broker.clock.nowMs();
      else if (broker.clock.nowMs() - foundMs > MISSING_MS) await run((jobs) => jobs.children.abandon(route));
      if (typeof partition !== 'object') {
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
        const command = { type: 'deliver', from, epoch, ...sent } as const;
        if (await sendCommand(broker, partition.leader, route.to.queue, command))
          delivery = await this.#take(route, sent);
        else await pause(broker.clock, RETRY_MS);
      } else if (route.nextUnsent !== undefined) delivery = await this.#take(route);
      else await this.#wait(route);
    }
  }

  /**
   * Resolves to a route's next messages, once they are committed. Uncommitted messages must not be sent, because a
   * failover could undo them in this queue.
   */
  async #take(route: Route, delivered?: ChildDelivery): Promise<ChildDelivery | undefined> {
    const taken = await this.#source.run((jobs) => jobs.children.take(route, delivered));
    if (!(taken instanceof TidemarkError))
      return taken.calls.length + taken.outcomes.length > 0 ? taken : undefined;
    route.repeat();
    await pause(this.#source.broker.clock, RETRY_MS);
    return undefined;
  }

  #wait(route: Route): Promise<void> {
    return new Promise((resolve) => {
      const cancel = this.#source.broker.clock.schedule(CHECK_MS, resolve);
      this.#wakers.set(route, () => resolve(cancel()));
    });
  }
}

/** Delivers a queue's dead letters to the leader of its `deadLetter` queue, with one request in flight. */
export class LetterRelay {
  readonly #source: RelaySource;
  #isRunning = false;

  constructor(source: RelaySource) {
    this.#source = source;
  }

  /** Starts delivering, unless that is in progress. Call this whenever the queue holds dead letters. */
  wake(letters: DeadLetters): void {
    if (!this.#isRunning) void this.#run(letters);
  }

  async #run(letters: DeadLetters): Promise<void> {
    const { broker, topic, run, isOpen } = this.#source;
    let foundMs = broker.clock.nowMs();
    this.#isRunning = true;
    while (isOpen() && letters.destination !== undefined) {
      const to = letters.destination;
      const partition = await findQueue(broker, { queue: to });
      if (partition !== 'missing') foundMs = broker.clock.nowMs();
      if (broker.clock.nowMs() - foundMs > MISSING_MS) {
        const message = `The queue '${topic}' holds ${letters.size} dead letters, because there is no queue '${to}'. Open that queue, or set deadLetter to another.`;
        broker.warn(`dead letters ${topic}`, message);
        await run(() => atomically(() => letters.onMissing(to)));
        await pause(broker.clock, CHECK_MS);
      } else if (typeof partition !== 'object' || !(await this.#deliver(letters, to, partition.leader)))
        await pause(broker.clock, RETRY_MS);
    }
    this.#isRunning = false;
  }

  /** Sends the next dead letters to the queue `to`. Resolves to true once their delivery is confirmed and recorded. */
  async #deliver(letters: DeadLetters, to: string, leader: number): Promise<boolean> {
    const { broker, topic: from, run, sync } = this.#source;
    const taken = await run(() => letters.take(to));
    // Sync before sending. Otherwise a power failure could undo a job's failure after its dead letter was sent. The job
    // could then fail again, and produce a second dead letter.
    if (taken instanceof TidemarkError || taken.letters.length === 0 || (await sync()) !== undefined)
      return false;
    if (!(await sendCommand(broker, leader, to, { type: 'deliverLetters', from, ...taken }))) return false;
    return !((await run(() => letters.confirm(taken))) instanceof TidemarkError);
  }
}

/**
 * Looks up the partition of a queue. Resolves to 'unavailable' if the partition has no leader, or if the metadata
 * cannot be fetched from the main thread.
 */
async function findQueue(
  broker: RelaySource['broker'],
  { queue, topicId }: QueueAddress,
): Promise<PartitionInfo | 'missing' | 'unavailable'> {
  const topic = await broker
    .metadata()
    .then((metadata) => metadata.find(queue))
    .catch(() => null);
  if (topic === null) return 'unavailable';
  if (topic === undefined || !isQueue(topic.config) || (topicId ?? topic.topicId) !== topic.topicId)
    return 'missing';
  return topic.partitions[0].leader === -1 ? 'unavailable' : topic.partitions[0];
}

/**
 * Sends a command to the leader of another queue, and resolves to whether the leader confirmed it. An unconfirmed
 * command may still take effect.
 */
async function sendCommand(
  broker: RelaySource['broker'],
  leader: number,
  topic: string,
  command: Tagged<Commands>,
): Promise<boolean> {
  const request = { topic, command: encodeJson(command) };
  const options = { version: 0, timeoutMs: REQUEST_TIMEOUT_MS };
  return (await broker.peerMessages.request(leader, alterQueue, request, options))?.errorCode === 0;
}
