import type { CloseOptions } from '../../engine/client/argument-checks.ts';
import type { CloseDeadline } from '../../engine/client/close-deadline.ts';
import type { ProducerOptions } from '../../engine/client/producer-options.ts';
import { type ReadOptions, read } from '../../engine/client/read.ts';
import type { ValueDecoder, ValueEncoder } from '../../engine/client/serializers.ts';
import type { Session } from '../../engine/client/session.ts';
import { type Closed, closedError } from '../../engine/common/errors.ts';
import type { ReadResult } from '../../engine/common/types.ts';
import type { AdminRequest } from '../../engine/shared/admin-requests.ts';
import type { Consumer } from '../../groups/client/consumer.ts';
import type { ConsumerOptions } from '../../groups/client/consumer-options.ts';
import type { Queue, QueueEnvironment } from '../../queue/client/queue.ts';
import type { QueueOptions } from '../../queue/client/types.ts';
import type { Producer } from '../../transactions/client/producer.ts';
import { Admin } from './admin.ts';
import { SessionResources } from './session-resources.ts';

/** A client of a cluster that runs in another thread or process. */
export class Client {
  readonly admin: Admin;
  /** @internal */
  readonly deadline: CloseDeadline;
  readonly #session: Session;
  readonly #resources: SessionResources;
  /** Which was closed first: this client or the cluster. */
  #closed: Closed = 'client';
  #closing: Promise<void> | undefined;

  /** @internal */
  constructor(
    session: Session,
    sendAdminRequest: (request: AdminRequest) => Promise<unknown>,
    backup?: QueueEnvironment['backup'],
  ) {
    this.#session = session;
    this.deadline = session.deadline;
    this.#resources = new SessionResources(session, backup);
    this.admin = new Admin(sendAdminRequest, session);
  }

  /** @internal */
  get session(): Session {
    return this.#session;
  }

  /** Creates a producer. A serializer sets the value type: `producer<Order>({ value: json })`. */
  producer<V>(options: ProducerOptions<V> & { readonly value: ValueEncoder<V> }): Producer<V>;
  producer(options?: ProducerOptions): Producer;
  producer<V>(options: ProducerOptions<V> = {}): Producer<V> {
    this.#checkOpen();
    return this.#resources.producer(options);
  }

  /** Creates a consumer, either standalone or as a member of a group. */
  consumer<V>(options: ConsumerOptions<V> & { readonly value: ValueDecoder<V> }): Consumer<V>;
  consumer(options: ConsumerOptions): Consumer;
  consumer<V>(options: ConsumerOptions<V>): Consumer<V> {
    this.#checkOpen();
    return this.#resources.consumer(options);
  }

  /**
   * Opens a queue, creating it if it does not exist. Each job is delivered at least once, to a worker in any
   * thread or process.
   */
  queue<Value = unknown, Result = unknown, Input = Value>(
    name: string,
    options: QueueOptions<Value, Input> = {},
  ): Queue<Value, Result, Input> {
    this.#checkOpen();
    return this.#resources.queue(name, options, this.admin);
  }

  /** Reads committed records from one partition. */
  read(topic: string, options: ReadOptions): Promise<ReadResult> {
    return read(this.#session, topic, options);
  }

  /** Waits for running handlers, flushes the producers, and disconnects. The cluster keeps running. */
  close(options: CloseOptions = {}): Promise<void> {
    this.deadline.limit(options);
    this.#closing ??= this.#close();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Called when the cluster was closed while this client was connected.
   *
   * @internal
   */
  async abandon(): Promise<void> {
    if (this.#closing === undefined) this.#closed = 'cluster';
    this.#closing ??= Promise.resolve();
    // Closing the session fails all pending requests, so that a close() in progress stops waiting for them.
    await this.#session.close('cluster');
  }

  #checkOpen(): void {
    if (this.#closing !== undefined && !this.#resources.isDraining) throw closedError(this.#closed);
  }

  #close(): Promise<void> {
    return this.#resources
      .close()
      .finally(() => this.#session.close('client'))
      .finally(() => this.leave());
  }

  /** Lets a subclass release its connection to the cluster. close() calls it after the session has closed. */
  protected async leave(): Promise<void> {}
}
