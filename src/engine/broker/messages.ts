import { isManaged } from '../common/config.ts';
import type { BrokerEndpoint } from '../common/types.ts';
import type { TlsKeys } from '../platform/tcp-server.ts';
import type { ClusterHandle } from '../shared/attach-channel.ts';
import type { ListenAddress, ListenResult } from '../shared/control-messages.ts';
import type {
  BrokerEnvironment,
  BrokerExtension,
  BrokerMetadataCache,
  BrokerServices,
  InboundMessage,
  MessageResponder,
  MessageSettings,
} from './broker-services.ts';
import type { ProcessLinks } from './process-links.ts';

type Settings = MessageSettings & { readonly cluster: ClusterHandle };

const THREAD_HOST = 'thread ';
const NO_EXTENSION = 'This broker serves only the log.';

/** Whether `clientHost` names a client thread from an earlier start of the cluster. */
export function isStaleHost(clientHost: string, startId: string): boolean {
  return clientHost.startsWith(THREAD_HOST) && !clientHost.endsWith(startId);
}

/** Passes requests to the broker's extension, which is loaded on first use to keep start-up fast. */
export class Messages {
  readonly #broker: BrokerServices;
  readonly #settings: Settings;
  readonly #environment: BrokerEnvironment;
  #extension: BrokerExtension | undefined;
  #loading: Promise<BrokerExtension | undefined> | undefined;
  #metadata: Promise<BrokerMetadataCache> | undefined;
  #processes: ProcessLinks | undefined;
  #isClosed = false;

  constructor(broker: BrokerServices, settings: Settings, environment: BrokerEnvironment) {
    this.#broker = broker;
    this.#settings = settings;
    this.#environment = environment;
  }

  serve(message: InboundMessage, respond: MessageResponder): void {
    if (this.#extension !== undefined) {
      this.#extension.serve(message, message.clientHost ?? this.#hostOf(message.client), respond);
      return;
    }
    void this.loadExtension().then((extension) => {
      if (extension === undefined) this.#broker.disconnect(message.client, NO_EXTENSION);
      else this.serve(message, respond);
      this.#broker.wake();
    });
  }

  /** Returns the metadata cache, which is opened on first use. */
  metadata(): Promise<BrokerMetadataCache> {
    this.#metadata ??= this.#openMetadata();
    return this.#metadata;
  }

  /** Serves clients over TCP. */
  async listen(address: ListenAddress): Promise<ListenResult> {
    return (await this.loadExtension())?.listen(address) ?? { failure: NO_EXTENSION };
  }

  /** Serves the processes that share the data directory. */
  async listenForProcesses(path: string, secret: string): Promise<void> {
    const [{ ProcessLinks }] = await Promise.all([import('./process-links.ts'), this.loadExtension()]);
    this.#processes ??= new ProcessLinks(this.#broker);
    await this.#processes.listen(path, secret);
  }

  renewKeys(keys: TlsKeys): void {
    this.#extension?.renewKeys(keys);
  }

  /** Whether clients are connected over sockets. The thread must then keep its event loop running. */
  get hasSockets(): boolean {
    return this.#extension?.hasSockets === true || this.#processes?.hasSockets === true;
  }

  advertise(endpoints: readonly BrokerEndpoint[]): void {
    this.#withMetadata((metadata) => metadata.advertise(endpoints));
  }

  close(): void {
    this.#isClosed = true;
    this.#processes?.close();
    this.#extension?.close();
    this.#withMetadata((metadata) => metadata.close());
  }

  /** Loads the extension, once. Resolves to undefined if the broker has none. */
  loadExtension(): Promise<BrokerExtension | undefined> {
    this.#loading ??= this.#load();
    return this.#loading;
  }

  /** Undefined until the extension is loaded. */
  get extension(): BrokerExtension | undefined {
    return this.#extension;
  }

  tick(): void {
    if (!this.#isClosed && this.#extension?.tick() === true) this.#broker.wake();
  }

  /**
   * Ticks the extension after a change of leadership, so that it loads or drops its state without a request. The
   * tick is deferred, because the caller may be in the middle of an append.
   */
  onRolesChanged(): void {
    if (this.#isClosed) return;
    void (this.leadsManagedLog ? this.loadExtension() : this.#loading)?.then(() => this.tick());
  }

  /**
   * Whether this broker leads a log that the extension manages (see isManaged). The extension then has to run even if
   * no client has sent it a request.
   */
  get leadsManagedLog(): boolean {
    return [...this.#broker.heldReplicas].some((each) => each.isLeader && isManaged(each.config));
  }

  /** Tells the extension that a client has closed, so that it need not wait for the client's sessions to time out. */
  onClientClosed(client: number): void {
    if (this.#extension === undefined) return;
    this.#extension.clientClosed(this.#hostOf(client));
    this.#broker.wake();
  }

  /** Returns the name under which the extension knows a thread, or a process that shares the directory. */
  #hostOf(client: number): string {
    return this.#processes?.nameOf(client) ?? `${THREAD_HOST}${client} of ${this.#settings.startId}`;
  }

  async #load(): Promise<BrokerExtension | undefined> {
    const { loadExtension, newUuid } = this.#environment;
    this.#extension = await loadExtension?.(this.#broker, this.#settings, newUuid);
    return this.#extension;
  }

  async #openMetadata(): Promise<BrokerMetadataCache> {
    try {
      return await this.#environment.openMetadata(this.#settings.cluster);
    } catch (error) {
      // Let the next caller retry.
      this.#metadata = undefined;
      throw error;
    }
  }

  /**
   * Calls `callback` with the metadata cache, if the cache is open or being opened. A failure to open it is ignored
   * here, because the caller of metadata() handles it.
   */
  #withMetadata(callback: (metadata: BrokerMetadataCache) => void): void {
    void this.#metadata?.then(callback, () => undefined);
  }
}
