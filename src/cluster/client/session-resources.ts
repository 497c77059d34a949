import { closeInTime } from '../../engine/client/host-watch.ts';
import type { ProducerOwner } from '../../engine/client/producer.ts';
import type { ProducerOptions } from '../../engine/client/producer-options.ts';
import type { Session } from '../../engine/client/session.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import { Consumer } from '../../groups/client/consumer.ts';
import type { ConsumerOptions } from '../../groups/client/consumer-options.ts';
import { TidemarkBackend } from '../../queue/backends/tidemark/backend.ts';
import { Queue, type QueueEnvironment } from '../../queue/client/queue.ts';
import { type Hold, Shutdown } from '../../queue/client/shutdown.ts';
import type { QueueOptions } from '../../queue/client/types.ts';
import { Producer } from '../../transactions/client/producer.ts';
import type { Admin } from './admin.ts';

/** The producers, consumers and queues of a session. They are closed before the session. */
export class SessionResources {
  readonly #session: Session;
  readonly #backup: QueueEnvironment['backup'];
  readonly #createdAtMs: number;
  readonly #producers: ProducerOwner = { busy: new InFlight(), isClosed: false };
  readonly #consumers = new Set<Pick<Consumer, 'closeFully' | 'deadline' | 'isWorking'>>();
  readonly #queues = new Set<Pick<Queue, 'close' | 'deadline' | 'endNow' | 'onClosed' | 'isWorking'>>();
  /** The holds of what is closed together with a cluster, for as long as the cluster waits for them. */
  #together: readonly Hold[] = [];
  /** The hold for this session's own consumers. It is taken even if none of their handlers is running. */
  #consumersClosed: Promise<unknown> | undefined;

  constructor(session: Session, backup: QueueEnvironment['backup']) {
    this.#session = session;
    this.#backup = backup;
    this.#createdAtMs = session.clock.nowMs();
  }

  /** Whether any handler is running. It may still write records. */
  get hasRunningHandlers(): boolean {
    return [...this.#queues, ...this.#consumers].some(({ isWorking }) => isWorking);
  }

  /** Whether an owner that is closing still accepts calls, because they may come from handlers that it waits for. */
  get isDraining(): boolean {
    const waitsForOthers = this.#holdsToAwait(this.#together).some(
      (drained) => drained !== this.#consumersClosed,
    );
    return this.#session.isOpen && (this.hasRunningHandlers || waitsForOthers);
  }

  producer<V>(options: ProducerOptions<V>): Producer<V> {
    return new Producer(this.#session, options, this.#producers);
  }

  consumer<V>(options: ConsumerOptions<V>): Consumer<V> {
    const consumer: Consumer<V> = new Consumer<V>(this.#session, options, () =>
      this.#consumers.delete(consumer),
    );
    this.#consumers.add(consumer);
    return consumer;
  }

  queue<V, R, I>(name: string, options: QueueOptions<V, I>, admin: Admin): Queue<V, R, I> {
    const session = this.#session;
    const { topicOwners } = session;
    const host: QueueEnvironment = {
      platform: session.platform,
      mayPrint: (warning) => session.mayPrint(warning),
      openBackend: (backendOptions) => new TidemarkBackend(session, admin, name, backendOptions),
      backup: this.#backup,
      closeInTime: (work, deadline) => closeInTime(session, work, deadline),
    };
    const queue = new Queue<V, R, I>(host, name, options);
    this.#queues.add(queue);
    topicOwners.set(name, queue);
    queue.onClosed(() => {
      this.#queues.delete(queue);
      if (topicOwners.get(name) === queue) topicOwners.delete(name);
    });
    return queue;
  }

  /**
   * Closes them all. After a timeout some may still be waiting for the cluster; closing the session fails
   * those requests. With `onDrained`, queues stay usable for all draining handlers of the thread, and it is called
   * if only such queues are left. Without it, the whole session stays usable, but only for what was closed together
   * with it, because the caller may be any other handler.
   */
  async close(onDrained?: () => void): Promise<void> {
    await this.#session.deadline.wait('flush', this.#close(onDrained));
  }

  async #close(onDrained?: () => void): Promise<void> {
    const { together } = Shutdown.of(this.#session.clock);
    if (onDrained === undefined) this.#together = together;
    // Handlers may open further consumers and queues meanwhile.
    let drained: ReadonlySet<unknown>;
    do {
      drained = new Set(this.#queues);
      await this.#drain();
      if (this.#together.length > 0)
        await this.#session.deadline.wait('handlers', Promise.allSettled(this.#holdsToAwait(this.#together)));
      this.#together = [];
    } while (this.#consumers.size > 0 || [...this.#queues].some((queue) => !drained.has(queue)));
    // All handlers may still send records.
    this.#producers.isClosed = true;
    await Promise.all(Array.from(this.#producers.busy, (producer) => producer.close()));
    if (this.#queues.size === 0) return;
    if (onDrained === undefined) {
      await Promise.allSettled(this.#holdsToAwait(together));
      await Promise.all(Array.from(this.#queues, (queue) => queue.endNow()));
    } else {
      onDrained();
      await Promise.all(Array.from(this.#queues, (queue) => new Promise<void>((end) => queue.onClosed(end))));
    }
  }

  /** Skips the handlers that started before this session. One of them may own it and await close(), which would deadlock. */
  #holdsToAwait(holds: readonly Hold[]): Promise<unknown>[] {
    return holds.filter(({ sinceMs }) => sinceMs >= this.#createdAtMs).map(({ drained }) => drained);
  }

  async #drain(): Promise<void> {
    for (const { deadline } of [...this.#consumers, ...this.#queues]) deadline.follow(this.#session.deadline);
    const consumers = Array.from(this.#consumers, (consumer) => consumer.closeFully());
    this.#consumersClosed = Promise.all(consumers);
    await Promise.all([
      // The handlers of consumers may still send jobs.
      consumers.length > 0 && Shutdown.of(this.#session.clock).hold(this.#consumersClosed),
      ...Array.from(this.#queues, (queue) => queue.close()),
    ]);
  }
}
