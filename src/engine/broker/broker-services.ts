import type { Kernels } from '../../../native-free/kernels/index.ts';
import type { InFlight } from '../common/in-flight.ts';
import type { BrokerEndpoint, Durability, PartitionInfo } from '../common/types.ts';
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
 * The numbers that identify connections within a broker. Client threads are numbered from 1, and processes that share
 * the data directory from `firstProcess`. Both are served by a ClientLink. All other connections have negative numbers.
 */
export const CONNECTION_NUMBERS = {
  ownAppends: -1,
  peers: -2,
  /** The broker's extension numbers its connections downwards from this value. */
  firstOfExtension: -3,
  firstProcess: 2 ** 29,
} as const;

/** Whether a connection records the latency of its produce requests itself. For a ClientLink, Commits records it. */
export function recordsOwnLatency(client: number): boolean {
  return client < 0;
}

/** A Kafka protocol request, with what is known about its connection. */
export interface InboundMessage {
  readonly client: number;
  /** The request, including its header. The bytes must not change afterwards. */
  readonly bytes: Buffer;
  /** The name of the sender. A ClientLink leaves it undefined, and the broker derives the name from `client`. */
  readonly clientHost?: string;
  /**
   * The partition of __consumer_offsets or __transaction_state that stores the request's group or
   * transactional id; -1 if the request has neither.
   */
  readonly coordinatorPartition: number;
  /** Cancels the long polls of this client. */
  readonly waits: InFlight<() => void>;
}

/**
 * Receives the response to a message. The response comes in pieces, so that large fields need no extra copy. The pieces
 * are valid only during the call. A response without pieces means that the broker has failed to serve the request.
 */
export type MessageResponder = (pieces: readonly Buffer[]) => void;

export type MessageSettings = Pick<BrokerThreadData, 'groups' | 'transactions' | 'startId'>;

/**
 * The features that a broker serves on top of the log. To have the broker loop serve its connections, the extension
 * calls `BrokerServices.attach`.
 */
export interface BrokerExtension {
  /** Serves a request that came from a ClientLink or from a broker. */
  serve(message: InboundMessage, clientHost: string, respond: MessageResponder): void;
  /**
   * Called on every tick of the broker, and soon after the broker starts or stops leading a partition. Returns true to
   * request an iteration of the broker loop. The broker then does not count as idle, and keeps its short tick interval.
   */
  tick(): boolean;
  /** Handles a control request of the type 'extension'. */
  control(request: unknown): void;
  /**
   * Called when a client fetches an offset below the log start. Returns a later offset to fetch instead, or undefined
   * to fail the fetch with OFFSET_OUT_OF_RANGE.
   */
  onDeletedOffset(replica: Replica, offset: number): number | undefined;
  clientClosed(clientHost: string): void;
  listen(address: ListenAddress): Promise<ListenResult>;
  renewKeys(keys: TlsKeys): void;
  /** Returns the fields to add to the broker's measurements. */
  measure(): Promise<object>;
  /** Whether clients are connected over sockets. The thread must then keep its event loop running. */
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
  /**
   * Resolves to the response, or to undefined if the broker is unreachable, does not respond in time, or fails to serve
   * the request. Even then, that broker may still execute the request.
   */
  request<Q, A>(
    broker: number,
    api: RequestType<Q, A>,
    request: NoInfer<Q>,
    options: PeerRequestOptions,
  ): Promise<A | undefined>;
}

/** What a broker provides to its extension. */
export interface BrokerServices extends LogServices {
  readonly durability: Durability;
  readonly clock: Clock;
  readonly arena: ArenaView;
  readonly metrics: Meters;
  /** The client of the background thread pool. Undefined if all work has to run on this thread. */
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
  /**
   * Returns the HWM that a partition's leader published in the given leader epoch, or -1 if that HWM is not available.
   * This broker need not hold a replica of the partition.
   */
  hwmOf(partition: PartitionInfo): number;
  /** Resolves to this broker's cached copy of the cluster's metadata. */
  metadata(): Promise<BrokerMetadataCache>;
  readonly peerMessages: PeerLink;
  /** Schedules an iteration of the broker loop. */
  readonly wake: () => void;
  /** Serves a Kafka protocol request. `respond` may be called synchronously or later, even outside the broker loop. */
  serveMessage(message: InboundMessage, respond: MessageResponder): void;
  attach(connection: ClientConnection): void;
  /** Drops a client that has closed, and tells the extension. */
  detach(client: number): void;
  /**
   * Warns the user, at most once a minute for each `kind`, because clients could otherwise cause a flood of warnings.
   */
  warn(kind: string, message: string): void;
  /** Closes a client's connection, for example after an invalid frame, and notifies the main thread. */
  disconnect(client: number, reason: string): void;
}

/**
 * The state and services that all parts of a broker share. If a part needs another part, its constructor receives it.
 */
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
  /**
   * The offsets that this broker publishes, read-only. A class that writes a field of the table receives the write
   * methods for that field in its constructor.
   */
  readonly table: ReadonlyPartitionTable;
  /** Posts a notification to the main thread. */
  notify(notification: BrokerNotification): void;
  /** Whether the broker loop has lately worked for more than HEAVY_LOAD_SHARE of the time. Catching up does not count. */
  hasHeavyLoad(): boolean;
  /** Writes the staged batches. Returns false if a leader's ring had already overwritten some of them. */
  flush(): boolean;
}

/** What a broker's thread provides to the broker. The simulator provides its own. */
export interface BrokerEnvironment {
  readonly clock: Clock;
  /** Returns a new UUID, for example to give a deleted directory a unique name. */
  readonly newUuid: () => string;
  /** Opens the broker's log directory. Returns an in-memory disk if `logDir` is undefined. */
  openDisk(logDir: BrokerLogDir | undefined): Disk;
  /** Opens the directory of another broker, from which repairs copy batches. */
  openPeerDisk(logDir: BrokerLogDir, broker: number): Disk;
  /** Returns the free space on the disk at `path`. If this method is absent, the free space counts as unlimited. */
  freeBytesAt?(path: string): number;
  /** Wakes the broker's own thread. */
  wake?(): void;
  /** Opens a metadata cache that the main thread keeps up to date. */
  openMetadata(cluster: ClusterHandle): Promise<BrokerMetadataCache>;
  /** Loads the broker's extension when it is first needed. Without a loader, the broker serves only the log. */
  readonly loadExtension?: ExtensionLoader | undefined;
}

export interface BrokerMetadataCache extends MetadataCache {
  readonly authenticator: Authenticator;
  /** Replaces the whole list of brokers. */
  advertise(endpoints: readonly BrokerEndpoint[]): void;
  close(): void;
}
