import type { ClusterConfigDescription } from '../../common/cluster-config.ts';
import type { ErrorCode } from '../../common/errors.ts';
import type { BrokerEndpoint } from '../../common/types.ts';
import type { SteadyClock } from '../../common/wall-time.ts';
import type { Authorizer } from '../../core/access/authorizer.ts';
import type { PendingBatch } from '../../core/replication/commit-queue.ts';
import type { Replica } from '../../core/replication/replica.ts';
import type { Clock } from '../../platform/ports.ts';
import type { AdminRequest } from '../../shared/admin-requests.ts';
import type { NewProducer, TopicInfo } from '../../shared/client-messages.ts';
import type { InboundBatch } from '../../shared/client-requests.ts';
import type { Metrics } from '../../shared/metrics.ts';
import type { RequestTimes } from '../meters.ts';

/** The parts of a broker that handlers use. */
export interface HandlerHost {
  readonly id: number;
  readonly clock: Pick<Clock, 'nowMs' | 'schedule' | 'wallClock'>;
  readonly steadyClock: SteadyClock;
  readonly metrics: Pick<Metrics, 'count'> & { readonly requests: RequestTimes };
  /** The directory that holds the logs. Undefined if they are in memory. */
  readonly home: string | undefined;
  /** This broker's replicas, indexed by partition id. */
  readonly replicas: readonly (Replica | undefined)[];
  /** Returns undefined if this broker has no replica of the partition. */
  replicaOf(topic: string, partition: number): Replica | undefined;
  /**
   * Stages a batch for append(), and returns the CRC-32C of the bytes that the batch's checksum covers.
   * Nothing is published before append(), so the next batch may overwrite a staged one.
   */
  readonly prepare: (bytes: Uint8Array, at: number, length: number) => number;
  /**
   * Gives the staged batch its offset and epoch, appends it to the replica's log, and publishes it to the
   * followers. Unless `client` is NO_CLIENT, the client gets its answer once the batch is durable here or
   * committed, as `waitsFor` says, or after `timeoutMs`.
   */
  append(
    replica: Replica,
    length: number,
    client: number,
    correlation: number,
    waitsFor: PendingBatch['waitsFor'],
    timeoutMs: number,
  ): void;
  /** Appends a batch of a client in another process. Calls `done` once, but never with acks 0. */
  produce(batch: InboundBatch, done: (error: ErrorCode, baseOffset: number) => void): void;
  /**
   * Appends a batch that the broker itself has encoded to a log that it leads. Calls `done` once, possibly
   * before it returns: when the batch is committed, or with an error. The errors are those of a produce
   * request with acks 'all'. Checks the epoch of the batch's producer, but no sequence numbers. With
   * `isForced`, checks nothing, not even whether enough replicas are in sync.
   */
  appendOwn(replica: Replica, batch: Uint8Array, done: (error: ErrorCode) => void, isForced?: boolean): void;
  /** Updates a follower's HWM to the one that its leader has published. */
  refreshHwm(replica: Replica): void;
  /** Makes a follower ask its leader to wake it, because a read has begun to wait in `replica.reads`. */
  readWaits(replica: Replica): void;
  /** Handles an error that a read of the replica's log has thrown. Returns the error code for the client. */
  readFailed(replica: Replica, error: unknown): ErrorCode;
  /**
   * Warns the user that a handler has thrown an exception, and lets the broker go on. If the exception comes
   * from replication or a log, their state may be half changed. Then this throws it again, and the broker
   * must end.
   */
  requestFailed(api: string, error: unknown): void;
}

/** A client that waits for its batches to be appended. */
export interface AppendClient {
  /**
   * Identifies the connection within its broker. The main thread numbers the clients in this process from 1.
   * Connections that a broker accepts itself have negative numbers. 0 is NO_CLIENT.
   */
  readonly client: number;
  /**
   * Answers the produce request with this correlation number. The client may get the answer only after the
   * next flush().
   */
  respondProduced(correlation: number, error: ErrorCode, baseOffset: number): void;
}

/** A client that waits for records. */
export interface FetchClient {
  /** Functions that cancel the client's long polls. The connection calls all of them when it closes. */
  readonly waits: Set<() => void>;
  /** Sends the answers given since the last call. */
  flush(): void;
}

/** A connection whose requests a broker serves in its passes. */
export interface ClientConnection {
  readonly client: number;
  /** Undefined if the client does not send its records over this connection. */
  readonly respondProduced?: AppendClient['respondProduced'];
  /** Returns whether serve() would find a request, or room for an answer that had to wait. */
  hasWork(): boolean;
  /** Serves some requests. The broker calls it in each pass, unless its followers are too far behind. */
  serve(): boolean;
  /** Sends the answers given since the last call. The broker calls it at the end of each pass. */
  flush(): void;
  close(): void;
}

/** A broker's copy of the cluster's metadata. Changes go through the main thread. */
export interface MetadataCache {
  readonly clusterId: string;
  readonly config: ClusterConfigDescription;
  /** The running brokers, by id. */
  readonly brokers: ReadonlyMap<number, BrokerEndpoint>;
  readonly topics: ReadonlyMap<string, TopicInfo>;
  /** The number of partitions of all topics. */
  readonly partitionCount: number;
  /** Decides what clients may do. Replaced when the ACLs change. */
  readonly authorizer: Authorizer;
  topicById(id: string): TopicInfo | undefined;
  /** Finds a topic. Asks the main thread if this broker does not know the topic or the partition yet. */
  find(name: string, partition?: number): Promise<TopicInfo | undefined>;
  /** Finds a topic, or creates it if that is allowed. */
  provide(name: string): Promise<TopicInfo | undefined>;
  /** Sends a request to the main thread, which carries it out as for the Admin of the in-process client. */
  administer(request: AdminRequest): Promise<unknown>;
  newProducer(): Promise<NewProducer>;
}
