import type { Kernels } from '../../../native-free/kernels/index.ts';
import type { BrokerEndpoint, ScramCredential } from '../common/types.ts';
import type { SteadyClock } from '../common/wall-time.ts';
import type { Replica } from '../core/replication/replica.ts';
import type { Disk } from '../log/files/disk.ts';
import type { Clock } from '../platform/ports.ts';
import type { TlsKeys } from '../platform/tcp-server.ts';
import type { ArenaView } from '../shared/arena.ts';
import type { ClusterHandle } from '../shared/attach-channel.ts';
import type { RequestType } from '../shared/client-requests.ts';
import type {
  BrokerHome,
  BrokerNotice,
  BrokerThreadData,
  CredentialRequest,
  DeletedRecords,
  ListenAddress,
  ListenResult,
} from '../shared/control-messages.ts';
import type { BrokerMeasurements } from '../shared/measurements.ts';
import type { ReadonlyPartitionTable } from '../shared/partition-table.ts';
import type { ClientConnection, HandlerHost, MetadataCache } from './api/handler-host.ts';
import type { Meters } from './meters.ts';

/**
 * Negative numbers stand for connections that are not links of clients. Client threads have numbers above 0, and
 * the processes that share the data directory from `firstProcess` on.
 */
export const CONNECTION_NUMBERS = {
  listener: -1,
  queues: -2,
  ownAppends: -3,
  peers: -4,
  firstProcess: 2 ** 29,
} as const;

/** A request of Kafka's protocol, with what is known about its connection. */
export interface InboundMessage {
  readonly client: number;
  /** The request, beginning with its header. The bytes must not change afterwards. */
  readonly bytes: Buffer;
  /** Undefined for a client with a link: the broker knows its name. */
  readonly clientHost?: string;
  /**
   * The partition of __consumer_offsets or __transaction_state that stores the request's group or
   * transactional id; -1 if the request has neither.
   */
  readonly coordinatorPartition: number;
  /** Cancels the long polls of this client. */
  readonly waits: Set<() => void>;
}

export type MessageSettings = Pick<BrokerThreadData, 'groups' | 'transactions' | 'startId'>;

/**
 * Everything that a broker serves on top of the log: consumer groups, transactions, queues and clients over TCP.
 * It joins the broker loop with `host.attach()`.
 */
export interface BrokerExtension {
  /** Serves a request of a client with a link, or of another broker. */
  serve(message: InboundMessage, clientHost: string, respond: (response: Buffer) => void): void;
  /** Runs a few times a second. Returns true if the broker loop has to run. */
  tick(): boolean;
  clientClosed(clientHost: string): void;
  listen(address: ListenAddress): Promise<ListenResult>;
  renewKeys(keys: TlsKeys): void;
  measure(): Promise<Pick<BrokerMeasurements, 'groups' | 'queues' | 'limits'>>;
  /** Whether clients wait for this thread's event loop. */
  readonly hasSockets: boolean;
  close(): void;
}

/** Loads the extension of a broker. `wake` schedules an iteration of the broker loop. */
export type ExtensionLoader = (
  host: BrokerHost,
  settings: MessageSettings,
  newUuid: () => string,
  wake: () => void,
) => Promise<BrokerExtension>;

/** Options of a request to another broker. */
export interface PeerRequestOptions {
  readonly version: number;
  readonly timeoutMs: number;
  readonly coordinatorPartition?: number;
}

/** Sends requests of Kafka's protocol to other brokers, and to this one. */
export interface PeerLink {
  /**
   * Resolves to undefined if the broker cannot be reached, or does not answer in time. It may still carry out
   * the request.
   */
  ask<Q, A>(
    broker: number,
    api: RequestType<Q, A>,
    request: NoInfer<Q>,
    options: PeerRequestOptions,
  ): Promise<A | undefined>;
}

/** What the rest of a broker may use of it, such as the coordinators of groups and queues. */
export interface BrokerHost extends HandlerHost {
  readonly clock: Clock;
  /** The clock for times that are stored, or were read from storage. */
  readonly steadyClock: SteadyClock;
  readonly arena: ArenaView;
  readonly metrics: Meters;
  /**
   * Deletes the records before `offset` from a partition led here and from its followers; -1 stands for the
   * HWM.
   */
  deleteRecords(partition: number, offset: number, timeoutMs: number): Promise<DeletedRecords>;
  /** Whether another broker may already lead the partition without this leader knowing it yet. */
  mayHaveBeenReplaced(replica: Replica): boolean;
  /** Resolves to what the main thread knows about topics and brokers. Changes to them go through it too. */
  metadata(): Promise<BrokerMetadataCache>;
  readonly peerMessages: PeerLink;
  /**
   * Serves a message of Kafka's protocol. `respond` gets the response, at once or later, possibly between two
   * passes.
   */
  serveMessage(message: InboundMessage, respond: (response: Buffer) => void): void;
  attach(connection: ClientConnection): void;
  /** The client has ended, together with its workers and members of groups. */
  detach(client: number): void;
  /** Warns the user, at most once a minute for each `kind`, because clients can cause very many warnings. */
  complain(kind: string, sentence: string): void;
  /** Closes the connection of a client that has sent invalid frames, and reports why to the main thread. */
  cut(client: number, why: string): void;
}

/** What all parts of a broker share. A part that calls other parts gets those in its constructor. */
export interface BrokerContext
  extends Pick<BrokerHost, 'id' | 'clock' | 'steadyClock' | 'arena' | 'metrics'> {
  readonly kernels: Kernels;
  /** The replicas, indexed by partition id. Only ReplicaRoles adds and removes them. */
  readonly replicas: readonly (Replica | undefined)[];
  /** The offsets that this broker publishes. Only the owner of a field gets the methods that write it. */
  readonly table: ReadonlyPartitionTable;
  /** Posts a notification to the main thread. */
  notify(notice: BrokerNotice): void;
  /** Schedules a pass of the broker loop. */
  wake(): void;
}

/** What a broker's thread provides to the broker. The simulator provides its own. */
export interface BrokerEnvironment {
  readonly clock: Clock;
  /** Makes the names of deleted directories unique. */
  newUuid(): string;
  /** Returns a disk in memory if there is no home. */
  openDisk(home: BrokerHome | undefined): Disk;
  /** Ends the sleep of the broker's own thread, for a pass. */
  wake?(): void;
  /** Connects to the main thread. */
  openMetadata(cluster: ClusterHandle): Promise<BrokerMetadataCache>;
  /** Called on first use. Without it, the broker serves only the log. */
  readonly loadExtension?: ExtensionLoader | undefined;
}

/** The cluster as the main thread describes it to a broker. */
export interface BrokerMetadataCache extends MetadataCache {
  /**
   * Resolves to what is stored of a user's password. An unknown user gets a decoy, so that a login does not
   * reveal which users exist.
   */
  credentialOf(request: CredentialRequest): Promise<ScramCredential>;
  /** Replaces the whole list of brokers. */
  advertise(endpoints: readonly BrokerEndpoint[]): void;
  close(): void;
}
