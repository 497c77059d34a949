import { type CloseOptions, checkClose } from '../../engine/client/argument-checks.ts';
import { closeInTime } from '../../engine/client/host-watch.ts';
import type { ProducerOwner } from '../../engine/client/producer.ts';
import type { ProducerOptions } from '../../engine/client/producer-options.ts';
import type { Session } from '../../engine/client/session.ts';
import { FLUSH_TIMEOUT_MS } from '../../engine/common/limits.ts';
import { Consumer } from '../../groups/client/consumer.ts';
import type { ConsumerOptions } from '../../groups/client/consumer-options.ts';
import { TidemarkBackend } from '../../queue/backends/tidemark/backend.ts';
import { Queue, type QueueEnvironment } from '../../queue/client/queue.ts';
import { Shutdown } from '../../queue/client/shutdown.ts';
import type { QueueOptions } from '../../queue/client/types.ts';
import { Producer } from '../../transactions/client/producer.ts';
import type { Admin } from './admin.ts';

/** The producers, consumers and queues of a session. They are closed before the session. */
export class SessionResources {
  readonly #session: Session;
  readonly #backup: QueueEnvironment['backup'];
  readonly #producers: ProducerOwner = { busy: new Set(), isClosed: false };
  readonly #consumers = new Set<Pick<Consumer, 'closeFully' | 'isWorking'>>();
  readonly #queues = new Set<Pick<Queue, 'close' | 'onClosed' | 'isWorking'>>();
  #closing: Promise<void> | undefined;
  #stopWaiting = ignore;

  constructor(session: Session, backup: QueueEnvironment['backup']) {
    this.#session = session;
    this.#backup = backup;
  }

  /** Whether any handler is running. It may still write records. */
  get hasRunningHandlers(): boolean {
    return [...this.#queues, ...this.#consumers].some(({ isWorking }) => isWorking);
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
      named: session.named,
      backup: this.#backup,
      closeInTime: (work, closeOptions) => closeInTime(session, work, closeOptions),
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
   * those requests. Calls `onDrained` if all that is left are queues that stay usable for the handlers of others.
   */
  close(options: CloseOptions, onDrained = ignore): Promise<void> {
    this.#closing = new Promise((resolve, reject) => {
      this.#stopWaiting = resolve;
      this.#close(options, onDrained).then(resolve, reject);
    });
    this.limit(options);
    return this.#closing;
  }

  /** Applies a timeout to the close() that is under way. The earliest one holds. */
  limit(options: CloseOptions): void {
    if (this.#closing === undefined || options.timeoutMs === undefined) return;
    for (const queue of this.#queues) queue.close(options).catch(ignore);
    for (const consumer of this.#consumers) consumer.closeFully(options).catch(ignore);
    const timeoutMs = checkClose(options) + FLUSH_TIMEOUT_MS;
    const cancel = this.#session.clock.scheduleKeepAlive(timeoutMs, this.#stopWaiting);
    this.#closing.then(cancel, cancel);
  }

  async #close(options: CloseOptions, onDrained: () => void): Promise<void> {
    const consumers = Array.from(this.#consumers, (consumer) => consumer.closeFully(options));
    await Promise.all([
      // The handlers of consumers may still send jobs.
      consumers.length > 0 && Shutdown.of(this.#session.clock).hold(Promise.all(consumers)),
      ...Array.from(this.#queues, (queue) => queue.close(options)),
    ]);
    // All handlers may still send records.
    this.#producers.isClosed = true;
    await Promise.all(Array.from(this.#producers.busy, (producer) => producer.close()));
    if (this.#queues.size > 0) onDrained();
    await Promise.all(Array.from(this.#queues, (queue) => new Promise<void>((end) => queue.onClosed(end))));
  }
}

function ignore(): void {}
