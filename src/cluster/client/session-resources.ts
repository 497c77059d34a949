import { closeInTime } from '../../engine/client/host-watch.ts';
import type { ProducerOwner } from '../../engine/client/producer.ts';
import type { ProducerOptions } from '../../engine/client/producer-options.ts';
import type { Session } from '../../engine/client/session.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import { Consumer } from '../../groups/client/consumer.ts';
import type { ConsumerOptions } from '../../groups/client/consumer-options.ts';
import { TidemarkBackend } from '../../queue/backends/tidemark/backend.ts';
import { Queue, type QueueEnvironment } from '../../queue/client/queue.ts';
import type { QueueOptions } from '../../queue/client/types.ts';
import { Producer } from '../../transactions/client/producer.ts';
import type { Admin } from './admin.ts';

/** The producers, consumers and queues of a session. They are closed before the session. */
export class SessionResources {
  readonly #session: Session;
  readonly #backup: QueueEnvironment['backup'];
  readonly #producers: ProducerOwner = { busy: new InFlight(), isClosed: false };
  readonly #consumers = new Set<Pick<Consumer, 'closeFully' | 'deadline' | 'isWorking'>>();
  readonly #queues = new Set<Pick<Queue, 'close' | 'deadline' | 'endNow' | 'isWorking'>>();

  constructor(session: Session, backup: QueueEnvironment['backup']) {
    this.#session = session;
    this.#backup = backup;
  }

  /** Whether a handler of any queue or consumer is running. Such a handler may still write records. */
  get hasRunningHandlers(): boolean {
    return [...this.#queues, ...this.#consumers].some(({ isWorking }) => isWorking);
  }

  /**
   * Whether a closing Cluster or Client must still accept calls. Its close() waits for the running handlers, and those
   * handlers may make further calls.
   */
  get isDraining(): boolean {
    return this.#session.isOpen && this.hasRunningHandlers;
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
      openBackend: (backendOptions) => new TidemarkBackend(session, admin, name, backendOptions),
      draining: session.draining,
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
   * Closes all consumers, queues and producers. If the close times out, some of them may still have pending requests.
   * Those requests fail when the caller closes the session.
   */
  async close(): Promise<void> {
    await this.#session.deadline.wait('flush', this.#close());
  }

  async #close(): Promise<void> {
    const drained = this.#drain();
    await this.#session.draining.hold(drained);
    this.#producers.isClosed = true;
    await settleAll([
      drained,
      ...Array.from(this.#producers.busy, (producer) => producer.close()),
      ...Array.from(this.#queues, (queue) => queue.endNow()),
    ]);
  }

  async #drain(): Promise<void> {
    const queues = new Set(this.#queues);
    for (const { deadline } of [...this.#consumers, ...queues]) deadline.follow(this.#session.deadline);
    await settleAll([
      ...Array.from(this.#consumers, (consumer) => consumer.closeFully()),
      ...Array.from(queues, (queue) => queue.close()),
    ]);
    // Repeat if handlers opened further consumers or queues in the meantime.
    if (this.#consumers.size > 0 || [...this.#queues].some((queue) => !queues.has(queue)))
      await this.#drain();
  }
}

/** Like Promise.all(), but waits until all promises have settled before it rejects. */
async function settleAll(closes: Promise<void>[]): Promise<void> {
  await Promise.allSettled(closes);
  await Promise.all(closes);
}
