import { forceWake } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { TidemarkError } from '../common/errors.ts';
import type { Arena } from '../shared/arena.ts';
import { channelsOf, type LinkAddresses } from '../shared/client-frames.ts';
import type { Attachment, ClientEndpoint } from '../shared/client-messages.ts';
import type { BrokerIncarnation, BrokerRegistry } from './broker-registry.ts';
import type { ClusterEnvironment } from './environment.ts';

const BELL_BYTES = 128;

interface AttachedClient {
  readonly bell: number;
  readonly workspace: number;
  /** Links by broker id. The link to a stopped broker keeps its memory until the client has released it. */
  readonly endpoints: Map<number, ClientEndpoint>;
  /** Undefined for the main thread. */
  threadId?: number;
}

/**
 * Tracks the client threads that are attached to the cluster, and allocates their shared memory. Each client has a
 * bell, with which brokers wake it, and a link to each broker: one channel for requests and one for responses.
 */
export class Attachments {
  readonly #arena: Arena;
  readonly #brokers: BrokerRegistry;
  readonly #sizes: ClusterEnvironment['sizes'];
  readonly #rackOf: (broker: number) => string | null;
  readonly #byClient = new Map<number, AttachedClient>();
  #lastClientId = 0;

  constructor(
    arena: Arena,
    brokers: BrokerRegistry,
    sizes: ClusterEnvironment['sizes'],
    rackOf: (broker: number) => string | null,
  ) {
    this.#arena = arena;
    this.#brokers = brokers;
    this.#sizes = sizes;
    this.#rackOf = rackOf;
  }

  /**
   * Allocates a bell for a client thread, and a link to every running broker. If a broker hangs, this waits until the
   * broker is fenced, and leaves its link out. The client requests the missing link when the broker is back.
   */
  async attach(threadId?: number): Promise<Attachment> {
    const client = ++this.#lastClientId;
    const bell = this.#arena.allocate(BELL_BYTES);
    const workspace = this.#arena.allocateWorkspace();
    const attached: AttachedClient = { bell, workspace, endpoints: new Map() };
    if (threadId !== undefined) attached.threadId = threadId;
    this.#byClient.set(client, attached);
    const brokers = this.#brokers.alive;
    const linked = brokers.map((broker) =>
      this.#link(client, attached, broker).catch((error) => {
        if (broker.handle.isAlive) throw error;
      }),
    );
    try {
      // A broker may have exited while others were awaited. Its successor's link will reuse the memory of its link.
      const endpoints = (await Promise.all(linked))
        .filter((_, index) => !brokers[index].handle.hasEnded)
        .filter((endpoint) => endpoint !== undefined);
      return { client, bell, workspace, endpoints };
    } catch (error) {
      await Promise.allSettled(linked);
      await this.detach(client);
      throw error;
    }
  }

  /**
   * Links a client to a broker that has started. If the client had a link to an earlier thread of that broker, the old
   * link is released, so the client must have stopped using it.
   */
  async link(client: number, id: number): Promise<ClientEndpoint> {
    const attached = this.#byClient.get(client);
    const broker = this.#brokers.find(id);
    if (attached === undefined || broker === undefined || !broker.handle.isAlive)
      throw new TidemarkError('BROKER_FAILED', `Broker ${id} is not running.`);
    const previous = attached.endpoints.get(id);
    if (previous?.incarnation === broker.handle.incarnation) return previous;
    this.releaseLink(client, id);
    return this.#link(client, attached, broker);
  }

  /** Releases a client's link to an earlier thread of a broker. The client must have stopped using the link. */
  releaseLink(client: number, broker: number): void {
    const attached = this.#byClient.get(client);
    const endpoint = attached?.endpoints.get(broker);
    if (endpoint === undefined || this.#brokers.find(broker)?.handle.incarnation === endpoint.incarnation)
      return;
    attached?.endpoints.delete(broker);
    this.#release(endpoint);
  }

  /** Detaches the clients of a thread that exited without detaching. */
  threadExited(threadId: number): void {
    for (const [client, attached] of this.#byClient) {
      if (attached.threadId !== threadId) continue;
      this.wakeAll();
      this.#brokers.wakeAll();
      this.detach(client).catch(() => undefined);
    }
  }

  /** Releases the memory of a client that no longer uses it. */
  async detach(client: number): Promise<void> {
    const attached = this.#byClient.get(client);
    if (attached === undefined) return;
    this.#byClient.delete(client);
    for (const endpoint of attached.endpoints.values()) await this.#unlink(client, endpoint);
    this.#arena.releaseWorkspace(attached.workspace);
    this.#arena.release(attached.bell, BELL_BYTES);
  }

  wakeAll(): void {
    for (const { bell } of this.#byClient.values()) forceWake(this.#arena.int32, bell / 4);
  }

  async #link(
    client: number,
    attached: AttachedClient,
    { handle, addresses }: BrokerIncarnation,
  ): Promise<ClientEndpoint> {
    const endpoint = {
      broker: handle.id,
      incarnation: handle.incarnation,
      rack: this.#rackOf(handle.id),
      addresses: this.#allocate(attached.bell, addresses.bell),
    };
    attached.endpoints.set(handle.id, endpoint);
    await handle.request({ type: 'attach', client, addresses: endpoint.addresses });
    return endpoint;
  }

  async #unlink(client: number, endpoint: ClientEndpoint): Promise<void> {
    const handle = this.#brokers.find(endpoint.broker)?.handle;
    if (handle === undefined || handle.incarnation !== endpoint.incarnation || handle.hasEnded) {
      this.#release(endpoint);
      return;
    }
    // A hung broker may still write to the link, so its memory is released only when the broker responds or
    // exits.
    const detached = handle.request({ type: 'detach', client }, Number.POSITIVE_INFINITY).then(
      () => this.#release(endpoint),
      () => this.#release(endpoint),
    );
    if (handle.isAlive) await detached;
  }

  #release({ addresses }: ClientEndpoint): void {
    this.#arena.release(addresses.link, channelsOf(addresses).end - addresses.link);
  }

  #allocate(clientBell: number, brokerBell: number): LinkAddresses {
    const layout = {
      link: 0,
      requestCapacity: this.#sizes.requestChannelBytes,
      responseCapacity: this.#sizes.responseChannelBytes,
    };
    const { end } = channelsOf({ ...layout, clientBell, brokerBell });
    return { ...layout, link: this.#arena.allocate(end), clientBell, brokerBell };
  }
}
