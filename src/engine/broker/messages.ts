import type { MessageServer } from '../../cluster/broker/message-server.ts';
import type { Listener } from '../../kafka/broker/listener.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import type { BrokerEndpoint } from '../common/types.ts';
import type { TlsKeys } from '../platform/tcp-server.ts';
import type { ClusterHandle } from '../shared/attach-channel.ts';
import type { ListenAddress, ListenResult } from '../shared/cluster-view.ts';
import type { ClientLimits } from '../shared/measurements.ts';
import type {
  BrokerEnvironment,
  BrokerHost,
  BrokerMetadataCache,
  InboundMessage,
  MessageSettings,
} from './broker-host.ts';
import type { ProcessLinks } from './process-links.ts';

/**
 * Serves messages of Kafka's protocol. The code for that is loaded with the first message, so that a start
 * does not wait for it.
 */
export class Messages {
  readonly #broker: BrokerHost;
  readonly #settings: MessageSettings & { readonly cluster: ClusterHandle };
  readonly #environment: BrokerEnvironment;
  /** Lets a pass follow, which writes and sends what was done on the event loop. */
  readonly #wake: () => void;
  #server: MessageServer | undefined;
  #loading: Promise<MessageServer> | undefined;
  #metadata: Promise<BrokerMetadataCache> | undefined;
  #listener: Listener | undefined;
  #processes: ProcessLinks | undefined;

  constructor(
    broker: BrokerHost,
    settings: MessageSettings & { readonly cluster: ClusterHandle },
    environment: BrokerEnvironment,
    wake: () => void,
  ) {
    this.#broker = broker;
    this.#settings = settings;
    this.#environment = environment;
    this.#wake = wake;
  }

  serve(message: InboundMessage, respond: (response: Buffer) => void): void {
    if (this.#server !== undefined) {
      this.#serve(this.#server, message, respond);
      return;
    }
    void this.prepare().then((server) => {
      this.#serve(server, message, respond);
      this.#wake();
    });
  }

  /**
   * Resolves to what the main thread knows about the cluster. Only clients in other processes and
   * transactions need it here.
   */
  metadata(): Promise<BrokerMetadataCache> {
    this.#metadata ??= this.#openMetadata();
    return this.#metadata;
  }

  /** Serves clients in other processes too. Loads the code for sockets first. */
  async listen(address: ListenAddress): Promise<ListenResult> {
    const { Listener } = await import('../../kafka/broker/listener.ts');
    const [server, metadata] = await Promise.all([this.prepare(), this.metadata()]);
    const newNonce = (): string => this.#environment.newUuid();
    const listener = new Listener(this.#broker, server, metadata, newNonce, this.#wake);
    const result = await listener.listen(address);
    if ('failure' in result) listener.close();
    else {
      this.#listener = listener;
      this.#broker.attach(listener);
    }
    return result;
  }

  /** Serves the processes that share the data directory. */
  async listenForProcesses(path: string, secret: string): Promise<void> {
    const [{ ProcessLinks }] = await Promise.all([import('./process-links.ts'), this.prepare()]);
    this.#processes ??= new ProcessLinks(this.#broker, this.#wake);
    await this.#processes.listen(path, secret);
  }

  renewKeys(keys: TlsKeys): void {
    this.#listener?.renewKeys(keys);
  }

  /** Whether clients in other processes wait for this thread's event loop. */
  get hasSockets(): boolean {
    return this.#listener?.hasConnections === true || this.#processes?.hasSockets === true;
  }

  /** How much of its limits the port for other processes uses. */
  get limits(): Omit<ClientLimits, 'groups'> {
    return (
      this.#listener?.limits ?? { connections: 0, buffers: 0, 'fetch sessions': 0, 'waiting fetches': 0 }
    );
  }

  advertise(endpoints: readonly BrokerEndpoint[]): void {
    this.#withMetadata((metadata) => metadata.advertise(endpoints));
  }

  close(): void {
    this.#processes?.close();
    this.#server?.close();
    this.#withMetadata((metadata) => metadata.close());
  }

  /**
   * Loads the code in advance, because this broker has a part of an internal topic. So the first member does
   * not wait for it.
   */
  prepare(): Promise<MessageServer> {
    this.#loading ??= this.#load();
    return this.#loading;
  }

  /** Undefined if the code for messages has not been needed yet. */
  get server(): MessageServer | undefined {
    return this.#server;
  }

  /** Called a few times a second. */
  tick(): void {
    if (this.#server?.tick() === true) this.#wake();
  }

  /** The members of groups of that client are gone, so the others need not wait until their sessions end. */
  clientEnded(client: number): void {
    if (this.#server === undefined) return;
    const host = this.#hostOf(this.#server, client);
    this.#server.groups.hostEnded(host);
    this.#server.queues.hostEnded(host);
    this.#wake();
  }

  /** Returns the name under which groups and queues know a thread, or a process that shares the directory. */
  #hostOf({ groups }: MessageServer, client: number): string {
    return this.#processes?.nameOf(client) ?? groups.hostOf(client);
  }

  async #load(): Promise<MessageServer> {
    const { MessageServer } = await import('../../cluster/broker/message-server.ts');
    this.#server = new MessageServer(
      this.#broker,
      this.#settings,
      () => this.#environment.newUuid(),
      this.#wake,
    );
    this.#broker.attach(this.#server.queues);
    return this.#server;
  }

  async #openMetadata(): Promise<BrokerMetadataCache> {
    try {
      return await this.#environment.openMetadata(this.#settings.cluster);
    } catch (error) {
      // Lets the next caller try again.
      this.#metadata = undefined;
      throw error;
    }
  }

  /** Ignores errors, because the caller that opened the metadata handles them. */
  #withMetadata(act: (metadata: BrokerMetadataCache) => void): void {
    void this.#metadata?.then(act, () => undefined);
  }

  #serve(server: MessageServer, message: InboundMessage, respond: (response: Buffer) => void): void {
    try {
      server.serve(message, message.clientHost ?? this.#hostOf(server, message.client), respond);
    } catch (error) {
      if (!(error instanceof MalformedMessageError)) throw error;
      this.#broker.metrics.count('corruptRequests');
      this.#broker.cut(message.client, error.message);
    }
  }
}
