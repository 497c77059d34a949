// The data that the server sends to the web console, as JSON. Both are compiled with these types, and the page
// runs in a browser, so this file imports nothing.

/** The response to GET /api/state. The page polls it about once a second. */
export interface PageState {
  /** Changes with each start of the cluster. Then everything that the page knows is out of date. */
  readonly run: string;
  /** Changes with the page itself, in a new version of Tidemark. */
  readonly page: string;
  readonly nowMs: number;
  /** The addresses of the brokers for clients in other processes. Empty if the cluster does not listen. */
  readonly addresses: readonly string[];
  readonly hasQuorum: boolean;
  /** The processes that share the data directory, beginning with the host. */
  readonly processes: readonly PageProcess[];
  readonly brokers: readonly PageBroker[];
  readonly topics: readonly PageTopic[];
  /** The partitions of the topic that the page has asked for. */
  readonly partitions: readonly PagePartition[];
  readonly groups: readonly PageGroup[];
  readonly queues: readonly PageQueue[];
  /** Moments and events that are new since `after`. */
  readonly moments: readonly Moment[];
  readonly events: readonly PageEvent[];
  /** The value for `after` in the next request. */
  readonly last: number;
}

export interface PageProcess {
  readonly pid: number;
  readonly threadId: number;
  readonly hostname: string;
  readonly program: string;
  readonly version: string;
}

export interface PageBroker {
  readonly id: number;
  readonly state: string;
  readonly isPaused: boolean;
  readonly isIsolated: boolean;
  readonly address: string | null;
  /** Why the broker has failed or is offline. Empty otherwise. */
  readonly error: string;
  /** How many partitions the broker leads. */
  readonly leads: number;
}

export interface PageTopic {
  readonly name: string;
  readonly kind: 'topic' | 'queue' | 'internal';
  /** The leader of each partition, or 0 if it has none. The number is negative if replicas are missing. */
  readonly leaders: readonly number[];
  /** How many offsets are kept. The ends of transactions have offsets too, and compacted records. */
  readonly offsets: number;
  readonly recordsPerSecond: number;
  readonly bytesPerSecond: number;
}

export interface PagePartition {
  readonly id: number;
  /** -1 if there is no leader. */
  readonly leader: number;
  readonly replicas: readonly {
    readonly broker: number;
    readonly isInSync: boolean;
    /** Whether the replica is new here and still copies the records. */
    readonly isJoining: boolean;
    /** How many of the leader's records the replica lacks. */
    readonly lag: number;
  }[];
  readonly firstOffset: number;
  readonly nextOffset: number;
  /** Why the partition has no leader. Empty otherwise. */
  readonly error: string;
}

export interface PageGroup {
  readonly group: string;
  readonly state: string;
  readonly members: number;
  readonly lag: number;
  readonly partitions: readonly {
    readonly topic: string;
    readonly partition: number;
    readonly offset: number;
    readonly lag: number;
  }[];
}

export interface PageQueue {
  readonly name: string;
  readonly waiting: number;
  readonly delayed: number;
  readonly running: number;
  readonly failed: number;
  readonly oldestWaitingMs: number;
}

/** The data of one second in the charts. */
export interface Moment {
  readonly atMs: number;
  /** How many partitions each broker leads, by its id. -1 if the broker does not run. */
  readonly leads: Readonly<Record<number, number>>;
  /** Undefined while the brokers have not responded yet. */
  readonly traffic?: MomentTraffic;
}

export interface MomentTraffic {
  readonly recordsIn: number;
  readonly bytesIn: number;
  readonly recordsOut: number;
  /** Milliseconds from the append by the leader until all in-sync replicas have the batch. */
  readonly commitP50: number;
  readonly commitP99: number;
}

export type PageEvent = { readonly atMs: number } & (
  | { readonly what: 'action'; readonly broker: number; readonly action: BrokerAction }
  | { readonly what: 'broker'; readonly broker: number; readonly state: string }
  | { readonly what: 'leader'; readonly topic: string; readonly partition: number; readonly leader: number }
  | {
      readonly what: 'isr';
      readonly topic: string;
      readonly partition: number;
      readonly left: readonly number[];
      readonly joined: readonly number[];
    }
);

/** What a click can do to a broker. */
export type BrokerAction = 'kill' | 'stop' | 'start' | 'pause' | 'resume' | 'isolate' | 'heal';

/** The response to GET /api/records. */
export interface PageRecords {
  readonly records: readonly PageRecord[];
  /** The first offset of the requested partition. */
  readonly firstOffset: number;
  readonly nextOffset: number;
}

export interface PageRecord {
  readonly partition: number;
  readonly offset: number;
  readonly timestamp: number;
  readonly key: PageBytes;
  readonly value: PageBytes;
  readonly headers: readonly (readonly [name: string, value: PageBytes])[];
}

/** A key, a value or a header. Only the beginning of a long one is sent. */
export type PageBytes = {
  readonly text: string;
  /** The full size in bytes. */
  readonly size: number;
  /** Whether the bytes are not text, and are shown as hexadecimal digits. */
  readonly isBinary: boolean;
} | null;

/** The response to GET /api/jobs: the failed jobs of a queue. */
export interface PageJobs {
  readonly jobs: readonly PageJob[];
}

export interface PageJob {
  readonly id: string;
  readonly value: string;
  readonly key: string | null;
  readonly timestamp: number;
  readonly attempts: number;
  readonly reason: string;
}

/** The response to a request that has failed. */
export interface PageError {
  readonly code: string;
  readonly message: string;
}
