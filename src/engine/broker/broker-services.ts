import type { Kernels } from '../../../native-free/kernels/index.ts';
import type { InFlight } from '../common/in-flight.ts';
import type { BrokerEndpoint, PartitionInfo } from '../common/types.ts';
import type { Replica } from '../core/replication/replica.ts';
import type { Disk } from '../log/files/disk.ts';
import type { Clock } from '../platform/ports.ts';
import type { TlsKeys } from '../platform/tcp-server.ts';
import type { BackgroundClient } from '../pool/background-client.ts';
import type { ArenaView } from '../shared/arena.ts';
import type { ClusterHandle } from '../shared/attach-channel.ts';
import type { RequestType } from '../shared/client-requests.ts';
import type {
  Authenticator,
  BrokerLogDir,
  BrokerNotification,
  BrokerThreadData,
  DeletedRecords,
  ListenAddress,
  ListenResult,
} from '../shared/control-messages.ts';
import type { ReadonlyPartitionTable } from '../shared/partition-table.ts';
import type { ClientConnection, LogServices, MetadataCache } from './api/log-services.ts';
import type { Meters } from './meters.ts';
import type { DurableLogs } from './storage/durable-logs.ts';

/**
 * Negative numbers identify connections other than client links. Client threads have positive numbers, and
 * processes that share the data directory start at `firstProcess`.
 */
export const CONNECTION_NUMBERS = {
  ownAppends: -1,
  peers: -2,
  /** The extension counts down from here. */
  firstOfExtension: -3,
  firstProcess: 2 ** 29,
} as const;

/** Whether a connection measures the latency of its requests itself. The broker does that only for client links. */
export function recordsOwnLatency(client: number): boolean {
  return client < 0;
}

/** A Kafka protocol request, with what is known about its connection. */
export interface InboundMessage {
  readonly client: number;
  /** The request, including its header. The bytes must not change afterwards. */
  readonly bytes: Buffer;
  /** Undefined for a client with a link, whose name the broker knows. */
  readonly clientHost?: string;
  /**
   * The partition of __consumer_offsets or __transaction_state that stores the request's group or
   * transactional id; -1 if the request has neither.
   */
  readonly coordinatorPartition: number;
  /** Cancels the long polls of this client. */
  readonly waits: InFlight<() => void>;
}

/** Takes the response to a message, which is valid only during the call. In pieces, large fields need no extra copy. */
export type MessageResponder = (pieces: readonly Buffer[]) => void;

export type MessageSettings = Pick<BrokerThreadData, 'groups' | 'transactions' | 'startId'>;

/** Everything that a broker serves on top of the log. It joins the broker loop with `BrokerServices.attach`. */
export interface BrokerExtension {
  /** Serves a request of a client with a link, or of another broker. */
  serve(message: InboundMessage, clientHost: string, respond: MessageResponder): void;
  /**
   * Runs with every tick of the broker, and soon after it starts or stops leading a partition. Returns true if the
   * broker loop has to run, which also keeps the broker from ticking at its idle interval.
   */
  tick(): boolean;
  /** Handles a control request of the type 'extension'. */
  control(request: unknown): void;
  /**
   * Decides about a fetch below the log start. Returns a later offset to fetch instead, or undefined for
   * OFFSET_OUT_OF_RANGE.
   */
  onDeletedOffset(replica: Replica, offset: number): number | undefined;
  clientClosed(clientHost: string): void;
  listen(address: ListenAddress): Promise<ListenResult>;
  renewKeys(keys: TlsKeys): void;
  /** Returns the fields to add to the broker's measurements. */
  measure(): Promise<object>;
  /** Whether clients wait for this thread's event loop. */
  readonly hasSockets: boolean;
  close(): void;
}

export type ExtensionLoader = (
  broker: BrokerServices,
  settings: MessageSettings,
  newUuid: () => string,
) => Promise<BrokerExtension>;

export interface PeerRequestOptions {
  readonly version: number;
  readonly timeoutMs: number;
  readonly coordinatorPartition?: number;
}

/** Sends Kafka protocol requests to other brokers, or to this one. */
export interface PeerLink {
  /** Resolves to undefined if the broker is unreachable or times out. It may still execute the request. */
  request<Q, A>(
    broker: number,
    api: RequestType<Q, A>,
    request: NoInfer<Q>,
    options: PeerRequestOptions,
  ): Promise<A | undefined>;
}

/** What a broker provides to its extension. */
export interface BrokerServices extends LogServices {
  readonly clock: Clock;
  readonly arena: ArenaView;
  readonly metrics: Meters;
  /** Undefined if all work has to run on this thread. */
  readonly background: BackgroundClient | undefined;
  /** Writes the staged batches, so that they can be read. */
  flush(): void;
  /** Syncs what this replica has written, whatever the durability. If that fails, the replica is offline afterwards. */
  sync(replica: Replica): Promise<void>;
  /** Like sync(), but does not wait for the background syncs of other logs. Use it if a client waits for the sync. */
  syncUrgently(replica: Replica): Promise<void>;
  /** Deletes the records before `offset` on this leader and its followers. -1 means the HWM. */
  deleteRecords(partition: number, offset: number, timeoutMs: number): Promise<DeletedRecords>;
  /** Whether another broker may already lead the partition without this leader knowing it yet. */
  mayHaveBeenReplaced(replica: Replica): boolean;
  /** Returns the HWM that the leader of any partition has published in this leader epoch, or -1. */
  hwmOf(partition: PartitionInfo): number;
  /** Resolves to the cache of the main thread's topics and brokers. */
  metadata(): Promise<BrokerMetadataCache>;
  readonly peerMessages: PeerLink;
  /** Schedules an iteration of the broker loop. */
  readonly wake: () => void;
  /**
   * Serves a Kafka protocol request. `respond` is called at once or later, possibly between two iterations.
   */
  serveMessage(message: InboundMessage, respond: MessageResponder): void;
  attach(connection: ClientConnection): void;
  /** Drops a client that has closed, and tells the extension. */
  detach(client: number): void;
  /** Warns the user, at most once a minute for each `kind`, because clients can cause very many warnings. */
  warn(kind: string, message: string): void;
  /** Closes the connection of a client that has sent invalid frames, and notifies the main thread. */
  disconnect(client: number, reason: string): void;
}

/** What all parts of a broker share. A part that calls other parts gets those in its constructor. */
export interface BrokerContext
  extends Pick<
    BrokerServices,
    'id' | 'clock' | 'steadyClock' | 'arena' | 'metrics' | 'wake' | 'handleReadError'
  > {
  readonly kernels: Kernels;
  readonly logs: DurableLogs;
  /** The replicas, indexed by partition id. Only ReplicaRoles adds and removes them. */
  readonly replicas: readonly (Replica | undefined)[];
  readonly heldReplicas: LogServices['heldReplicas'];
  /** The offsets that this broker publishes. Only the owner of a field gets the methods that write it. */
  readonly table: ReadonlyPartitionTable;
  /** Posts a notification to the main thread. */
  notify(notification: BrokerNotification): void;
  /** Writes the staged batches. Returns false if a leader's ring had already overwritten some of them. */
  flush(): boolean;
}

/** What a broker's thread provides to the broker. The simulator provides its own. */
export interface BrokerEnvironment {
  readonly clock: Clock;
  /** Makes the names of deleted directories unique. */
  readonly newUuid: () => string;
  /** Returns an in-memory disk if there is no log directory. */
  openDisk(logDir: BrokerLogDir | undefined): Disk;
  /** Opens the directory of another broker, from which repairs copy batches. */
  openPeerDisk(logDir: BrokerLogDir, broker: number): Disk;
  /** Without it, a disk is full only when a write fails. */
  freeBytesAt?(path: string): number;
  /** Wakes the broker's own thread. */
  wake?(): void;
  /** Connects to the main thread. */
  openMetadata(cluster: ClusterHandle): Promise<BrokerMetadataCache>;
  /** Called on first use. Without it, the broker serves only the log. */
  readonly loadExtension?: ExtensionLoader | undefined;
}

export interface BrokerMetadataCache extends MetadataCache {
  readonly authenticator: Authenticator;
  /** Replaces the whole list of brokers. */
  advertise(endpoints: readonly BrokerEndpoint[]): void;
  close(): void;
}
