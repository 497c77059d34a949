// A coordinator whose brokers are simulated: their threads respond at once, except for what a test holds back.

import { EventEmitter } from 'node:events';
import { topicDefaults } from '../../../src/engine/common/config.ts';
import { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import type { BrokerThread } from '../../../src/engine/coordinator/environment.ts';
import { openDataDirectory } from '../../../src/engine/data-directory/data-directory.ts';
import { yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import { withTimeout } from '../../../src/engine/platform/timers.ts';
import type {
  BrokerThreadData,
  ControlRequest,
  OpenedReplica,
} from '../../../src/engine/shared/control-messages.ts';
import { clusterEnvironment, FakeClock } from './environment-fixtures.ts';

/** A request that a test can hold back, or the beginning or the end of the thread. */
type Moment = ControlRequest['type'] | 'online' | 'exit';

class FakeThread extends EventEmitter implements BrokerThread {
  readonly id: number;
  readonly #held: ReadonlySet<Moment>;
  readonly #waiting: (() => void)[] = [];
  #hasEnded = false;

  constructor({ id }: BrokerThreadData, held: Iterable<Moment>) {
    super();
    this.id = id;
    this.#held = new Set(held);
    this.#at('online', () => this.emit('online'));
  }

  postMessage(message: { readonly sequence: number; readonly request: ControlRequest }): void {
    const { sequence, request } = message;
    if (request === undefined) return;
    this.#at(request.type, () => {
      this.emit('message', { sequence, value: this.#responseTo(request) });
      if (request.type === 'close') this.#at('exit', () => this.end());
    });
  }

  terminate(): Promise<unknown> {
    return new Promise((resolve) => {
      setImmediate(() => resolve(this.end()));
    });
  }

  /** Lets everything happen that was held back. */
  release(): void {
    for (const each of this.#waiting.splice(0)) each();
  }

  end(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.emit('exit', 0);
  }

  #at(moment: Moment, act: () => void): void {
    const happen = (): void => {
      if (!this.#hasEnded) act();
    };
    if (this.#held.has(moment)) this.#waiting.push(happen);
    else setImmediate(happen);
  }

  #responseTo(request: ControlRequest): unknown {
    if (request.type !== 'partitions' && request.type !== 'add')
      return request.type === 'leader-and-isr' ? [] : undefined;
    return request.partitions
      .filter(({ info }) => info.replicas.includes(this.id))
      .map(
        ({ info: { id } }): OpenedReplica => ({
          id,
          state: 'online',
          leo: 0,
          lastEpoch: -1,
          logStart: 0,
          hwm: 0,
          events: [],
        }),
      );
  }
}

export interface FakeCluster {
  readonly coordinator: Coordinator;
  /** All threads so far. */
  readonly threads: readonly FakeThread[];
  /** What the threads that start from now on hold back. */
  hold(...moments: readonly Moment[]): void;
  stateOf(broker: number): string | undefined;
  /** Lets time pass for the checks that come every second. */
  advance(seconds: number): Promise<void>;
  /** Rejects if the calls have not ended soon. */
  soon(...calls: readonly Promise<unknown>[]): Promise<unknown>;
}

/** Much longer than anything takes here, and shorter than any time limit of a call. */
const SOON_MS = 4_000;
const ITERATIONS_PER_MS = 20;

/** A clock that counts iterations of the event loop, so that a busy machine makes nothing late. */
class IterationClock extends FakeClock {
  override yieldToEventLoop = yieldToEventLoop;
  #iterations = 0;
  #next = setImmediate(() => this.#count());

  stop(): void {
    clearImmediate(this.#next);
  }

  #count(): void {
    this.#next = setImmediate(() => this.#count());
    if (++this.#iterations % ITERATIONS_PER_MS === 0) this.advance(1);
  }
}

/** Lets everything happen that is due. */
export async function settled(): Promise<void> {
  for (let n = 0; n < 50; n++) await new Promise((resolve) => setImmediate(resolve));
}

export async function withFakeBrokers(
  brokers: number,
  run: (cluster: FakeCluster) => Promise<void>,
): Promise<void> {
  const threads: FakeThread[] = [];
  let held: readonly Moment[] = [];
  const startThread = (data: BrokerThreadData): FakeThread => {
    const thread = new FakeThread(data, held);
    threads.push(thread);
    return thread;
  };
  const clock = new IterationClock();
  const coordinator = await Coordinator.start({
    durability: 'memory',
    directory: await openDataDirectory(undefined, 'memory', brokers),
    brokers,
    controllers: undefined,
    config: topicDefaults('memory'),
    // Fake threads send no heartbeats.
    sessionMs: 3_600_000,
    restartsBrokers: true,
    environment: { ...clusterEnvironment, clock, startThread },
  });
  try {
    await run({
      coordinator,
      threads,
      hold: (...moments) => {
        held = moments;
      },
      stateOf: (broker) => coordinator.brokers.find(broker)?.handle.state,
      advance: async (seconds) => {
        for (let n = 0; n < seconds; n++) {
          clock.lag(1_000);
          await settled();
        }
      },
      soon: (...calls) =>
        withTimeout(clock, Promise.all(calls), SOON_MS, () => new Error('a call has not ended in time')),
    });
  } finally {
    held = [];
    for (const thread of threads) thread.release();
    await coordinator.close().finally(() => clock.stop());
  }
}
