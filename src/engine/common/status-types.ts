// The types that describe a cluster: its brokers, topics and partitions, counters, moves and elections.
import type { ErrorCode } from './errors.ts';

/**
 * The counters of a broker. `replicaFetchesRejected` counts fetches of followers that it refused as a leader,
 * and `replicaFetchesFenced` those among them that named another leader epoch. As a follower it counts bad
 * frames in a leader's ring: `corruptFrames`, and `unfitFrames`, which are intact but do not continue its
 * log. `requestsFenced` and `sequencesRefused` are also contained in the other counters of refusals.
 */
export type CounterName =
  | 'batchesAppended'
  | 'batchesRefused'
  | 'duplicateBatches'
  | 'corruptFrames'
  | 'laps'
  | 'catchUps'
  | 'damagedSegments'
  | 'readsRefused'
  | 'requestsFenced'
  | 'requestsTimedOut'
  | 'isrShrinks'
  | 'isrExpansions'
  | 'corruptRequests'
  | 'unfitFrames'
  | 'replicaFetchesRejected'
  | 'replicaFetchesFenced'
  | 'sequencesRefused';

/** How far a follower lags behind a leader, in the partition where it lags most. */
export interface FollowerLag {
  readonly follower: number;
  /** How long the follower has not been caught up, if it is in sync. Measured every 200 ms. */
  readonly behindMs: number;
  readonly records: number;
}

/** The time that batches took, in milliseconds. The percentiles are at most 6 % too high. */
export interface LagPercentiles {
  /** The number of batches. If it is 0, the percentiles are 0 too. */
  readonly count: number;
  readonly p50: number;
  readonly p99: number;
  readonly max: number;
}

/** A broker's counters and lags since it started. */
export interface BrokerMetrics {
  readonly broker: number;
  readonly counters: Readonly<Record<CounterName, number>>;
  /**
   * The time from the append of this broker, as the leader, until the high watermark has passed the batch.
   */
  readonly lagHwm: LagPercentiles;
  /** The time from the leader's append to the append of this broker, as a follower. */
  readonly lagFollower: LagPercentiles;
  /** The followers of the partitions that the broker leads. */
  readonly followers: readonly FollowerLag[];
}

/**
 * Offline: the broker's thread runs, but its disk has failed. Fenced: the broker has sent no heartbeat for
 * a while, and leads nothing until it does again. Stopping: it hands its partitions over. Closing: its thread
 * ends.
 */
export type BrokerState =
  | 'starting'
  | 'running'
  | 'fenced'
  | 'offline'
  | 'stopping'
  | 'closing'
  | 'closed'
  | 'failed';

/** A change of a broker's state. */
export interface BrokerChange {
  readonly broker: number;
  readonly state: BrokerState;
  readonly previous: BrokerState;
  /** Why the broker has failed, is fenced or is offline. */
  readonly reason?: string;
}

/**
 * Faults of a broker's disk. Slow: each call takes 20 ms and blocks the broker. Full: files can be read and
 * overwritten, but not grow. Failing: every call fails. Wiped: replaced by an empty disk, once. Sound: the
 * end of the others.
 */
export type DiskFault = 'slow' | 'full' | 'failing' | 'wiped' | 'sound';

/** The lasting state of a disk. A wiped disk is sound. */
export type DiskCondition = Exclude<DiskFault, 'wiped'>;

/** Torn or damaged bytes in a replica's files, which a start has removed or a check has found. */
export interface RecoveryReport {
  readonly broker: number;
  readonly topic: string;
  readonly partition: number;
  readonly file: string;
  readonly position: number;
  readonly bytes: number;
  /** The first offset that is missing or cannot be read. */
  readonly fromOffset: number;
  /** 'reported' changes nothing: `reason` says what to do. */
  readonly action: 'cut' | 'removed' | 'set aside' | 'reported';
  readonly reason: string;
}

/** The replicas and bytes that a broker holds. */
export interface BrokerLoad {
  readonly broker: number;
  /** How many partitions the broker leads. */
  readonly leaders: number;
  readonly replicas: number;
  readonly bytes: number;
}

/** A partition whose replicas or preferred leader a rebalance changes. */
export interface PlannedMove {
  readonly topic: string;
  readonly partition: number;
  /** The brokers that hold the partition, the preferred leader first. */
  readonly before: readonly number[];
  readonly after: readonly number[];
  /** How many bytes are copied. */
  readonly bytes: number;
}

/** The plan of a rebalance. */
export interface Rebalance {
  /** Empty if the brokers are even enough. */
  readonly moves: readonly PlannedMove[];
  /** How many bytes are copied in all. */
  readonly bytes: number;
  /** Each broker as it is now. `after` has each broker as it will be. */
  readonly before: readonly BrokerLoad[];
  readonly after: readonly BrokerLoad[];
}

/** A partition whose replicas are being moved. */
export interface Reassignment {
  readonly topic: string;
  readonly partition: number;
  /**
   * All present replicas: first the future ones, with the preferred leader at the head, then those to remove.
   */
  readonly replicas: readonly number[];
  readonly adding: readonly number[];
  readonly removing: readonly number[];
  readonly throttleBytesPerSecond?: number;
  /** The progress of each replica that is added. */
  readonly progress: readonly ReplicaProgress[];
}

export interface ReplicaProgress {
  readonly broker: number;
  /** How many of the leader's present records the replica has. */
  readonly doneRecords: number;
  readonly totalRecords: number;
  /** Whether the replica is in sync, and waits for the other new ones. */
  readonly inSync: boolean;
}

/** The outcome of a partition's leader election. */
export interface ElectionResult {
  readonly topic: string;
  readonly partition: number;
  /** The present leader, or -1 if there is none. */
  readonly leader: number;
  /** Why nothing was changed. */
  readonly code?: ErrorCode;
  readonly error?: string;
}

/** How far a start has checked the log of a replica. */
export interface RecoveryProgress {
  readonly broker: number;
  readonly topic: string;
  readonly partition: number;
  readonly doneBytes: number;
  readonly totalBytes: number;
}

/** The state of the quorum that keeps the metadata. */
export interface QuorumStatus {
  /** The broker whose voter leads. Undefined if none does. */
  readonly leaderId: number | undefined;
  readonly term: number;
  /** The last committed entry of the metadata log. */
  readonly offset: number;
  /** Problems of voters since the start: files that were damaged, or could not be written. */
  readonly notes: readonly string[];
  /** Brokers with a vote. */
  readonly voters: readonly number[];
}

/** A process that uses a data directory. */
export interface ProcessInfo {
  /** The pid as the process sees it. Containers may have the same. */
  readonly pid: number;
  /** 0 for the main thread. Each worker thread that opens the directory counts as a process. */
  readonly threadId: number;
  /** The name of its machine or container. */
  readonly hostname: string;
  /** The name of its script, such as 'server.js'. */
  readonly program: string;
  /** Its version of Tidemark. */
  readonly version: string;
}

/** The processes that share a data directory. Clients that connect over TCP are not among them. */
export interface Processes {
  /** The process that runs the brokers. */
  readonly host: ProcessInfo;
  readonly connected: readonly ProcessInfo[];
}

/** The result of `status()`. */
export interface ClusterStatus {
  readonly clusterId: string;
  readonly processes: Processes;
  readonly quorum: QuorumStatus;
  readonly brokers: readonly {
    readonly id: number;
    readonly state: BrokerState;
    readonly endpoint: string | null;
    readonly rack: string | null;
    /** The last entry of the metadata log that the broker has applied. */
    readonly metadataOffset: number;
    /** Why the broker has failed or is offline. */
    readonly error?: string;
    /** Whether `faults.pause` or `faults.isolate` was called, until `resume` or `heal`. */
    readonly isPaused?: boolean;
    readonly isIsolated?: boolean;
  }[];
  readonly topics: readonly TopicStatus[];
}

export interface TopicStatus {
  readonly name: string;
  /**
   * True for the topics in which Tidemark keeps the offsets of consumer groups, and the state of
   * transactions.
   */
  readonly isInternal: boolean;
  readonly partitions: readonly PartitionStatus[];
}

export interface PartitionStatus {
  readonly id: number;
  /** The id of the leader, or -1 if no replica can lead the partition. `error` then says why. */
  readonly leader: number;
  readonly epoch: number;
  readonly replicas: readonly number[];
  readonly isr: readonly number[];
  /** During a reassignment: the replicas to add and to remove. */
  readonly adding?: readonly number[];
  readonly removing?: readonly number[];
  /** The first offset that can be read. Without a leader this and hwm are -1. */
  readonly logStart: number;
  readonly hwm: number;
  /** The end offset of each replica's log, by broker id. */
  readonly leo: Readonly<Record<number, number>>;
  readonly error?: string;
}
