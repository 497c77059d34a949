// The console's calls about topics, groups and brokers. Like calls.ts, this file is also imported in the browser.

import type { Shown } from './calls.ts';

/** One page of a list. Pages count from 0. A request for a page beyond the end returns the last page. */
export interface Paged<Row> {
  readonly rows: readonly Row[];
  readonly total: number;
  readonly page: number;
  readonly pages: number;
}

/** Selects a page of a list. `filter` keeps only the rows whose name contains it, ignoring case. */
export type ListQuery = Partial<Record<'filter' | 'page', string | undefined>>;

/** How many partitions there are, and how many of them need attention. */
export type PartitionCounts = Record<'partitions' | 'leaderless' | 'underReplicated', number>;

export interface TopicRow extends PartitionCounts {
  readonly name: string;
  readonly kind: 'topic' | 'queue' | 'internal';
  /** The number of records, estimated from the offsets. It is too high after compaction or transactions. */
  readonly records: number;
  readonly perSecond: number;
}

/** Without a running leader, `leader` is -1, and `logStart` and `hwm` may be -1 too. */
export interface PartitionRow extends Record<'id' | 'leader' | 'logStart' | 'hwm', number> {
  readonly topic: string;
  readonly replicas: readonly number[];
  readonly isr: readonly number[];
  readonly adding?: readonly number[];
  /** The log end offset on each broker. Kafka's protocol does not report it. */
  readonly leo: Readonly<Record<number, number>>;
  readonly error?: string;
}

export interface RecordRow extends Record<'partition' | 'offset' | 'timestamp', number> {
  readonly key: Shown | null;
  readonly value: Shown | null;
}

export interface RecordQuery
  extends Partial<Record<'key' | 'text' | 'older' | 'newer', string | undefined>>,
    Partial<Record<'partition' | 'since' | 'until', number | undefined>> {
  readonly topic: string;
}

export interface FoundRecords {
  /** The newest first. */
  readonly records: readonly RecordRow[];
  /** The number of records that this call examined. `remaining` is the number of offsets still to search. */
  readonly searched: number;
  readonly remaining: number;
  /** The number of partitions that could not be searched, because they have no leader. */
  readonly leaderless: number;
  /** Cursors for the next query. `older` continues the search, and `newer` gets the records that arrive later. */
  readonly older: string | undefined;
  readonly newer: string;
}

/**
 * The number of partitions whose records a search merges by timestamp. A larger topic is searched in sets of this size,
 * and "Follow live" covers only the first set.
 */
export const MERGED_PARTITIONS = 100;

/** `offset` is -1 if nothing was committed, and `lag` is -1 if it is unknown. */
export type PartitionLag = { readonly topic: string } & Record<'partition' | 'offset' | 'lag', number>;

export interface GroupRow {
  readonly group: string;
  readonly state: string;
  /**
   * This field and the following ones are missing if the group could not be described. `lag` is also missing if the
   * group has no partitions, or if the lag of any partition is unknown.
   */
  readonly members?: number;
  readonly topics?: readonly string[];
  readonly lag?: number | undefined;
  readonly hasCommitted?: boolean;
}

export interface ShownGroup extends GroupRow {
  readonly time: number;
  readonly clients: readonly { memberId: string; clientId: string; partitions: number }[];
  readonly partitions: Paged<PartitionLag & { readonly clientId: string | undefined }>;
}

export interface Reset {
  readonly group: string;
  readonly topic?: string | undefined;
  readonly to: 'earliest' | 'latest' | number | { readonly shiftBy: number } | { readonly time: number };
}

export type OffsetChange = { readonly topic: string } & Record<'partition' | 'previous' | 'offset', number>;

export interface BrokerInfo {
  readonly id: number;
  readonly state: string;
  readonly endpoint: string | null;
  readonly rack?: string | null;
  readonly error?: string;
  readonly isPaused?: boolean;
  readonly isIsolated?: boolean;
}

export interface ShownBrokers extends PartitionCounts {
  /** `alone` counts the partitions of which the broker has the only in-sync replica. */
  readonly brokers: readonly (BrokerInfo & Record<'leaders' | 'replicas' | 'inSync' | 'alone', number>)[];
  readonly hasFaults: boolean;
  /** `quorum` and `processes` are undefined if the console is connected over TCP. The first process is the host. */
  readonly quorum: { readonly leaderId: number | undefined; readonly voters: readonly number[] } | undefined;
  readonly processes: readonly ProcessRow[] | undefined;
}

type ProcessRow = Record<'pid' | 'threadId', number> & Record<'program' | 'hostname' | 'version', string>;

export type Fault = 'kill' | 'pause' | 'resume' | 'isolate' | 'reconnect';

/**
 * An event on the timeline: either a broker's new state, or a change of leader or ISR that involves the broker. Similar
 * changes of several partitions form one event, in which `first` names the first of `count` partitions.
 */
export type TimelineEvent = { readonly time: number; readonly broker: number } & (
  | { readonly type: 'broker'; readonly state: string; readonly previous: string }
  | { readonly type: 'elected' | 'leaderless' | 'left' | 'joined'; readonly first: string; count: number }
);

export interface ShownHistory {
  readonly now: number;
  /** When the console began to record the history. */
  readonly since: number;
  /**
   * How often the console polls the cluster's status to detect changes. Undefined if the console has the Cluster
   * itself, which emits an event for each change.
   */
  readonly comparedEveryMs: number | undefined;
  /** The newest first. */
  readonly events: readonly TimelineEvent[];
  /** The data for the charts. `lags` maps a broker id to its replication lag in records, and is empty over TCP. */
  readonly samples: readonly (PartitionCounts & {
    readonly time: number;
    readonly perSecond: number;
    readonly lags: Readonly<Record<number, number>>;
  })[];
  readonly brokers: readonly BrokerInfo[];
}

export type TrafficSample = Record<'time' | 'bytesIn' | 'bytesOut' | 'p50' | 'p99', number>;

type PartitionQuery = { readonly topic: string; readonly partition: number };

/** Each call, with its arguments and its result. */
export interface ClusterCalls {
  topics: [ListQuery & { readonly internal?: boolean }, Paged<TopicRow>];
  topic: [{ readonly topic: string }, TopicRow];
  /** Partitions that need attention come first. */
  partitions: [ListQuery & Partial<PartitionQuery>, Paged<PartitionRow>];
  records: [RecordQuery, FoundRecords];
  record: [
    PartitionQuery & { readonly offset: number },
    (RecordRow & { readonly headers: readonly (readonly [string, Shown | null])[] }) | null,
  ];
  produce: [
    Pick<RecordQuery, 'topic' | 'key' | 'partition'> & { value: string; headers: [string, string][] },
    { readonly partition: number; readonly offset: number },
  ];
  groups: [ListQuery, Paged<GroupRow>];
  group: [ListQuery & { readonly group: string }, ShownGroup];
  /**
   * Resolves to the first page of offset changes, and to the numbers of records that the group will read again
   * (`repeated`) or skip (`skipped`). `uncommitted` counts the partitions without a committed offset, which those two
   * numbers leave out.
   */
  resetGroup: [
    Reset & { readonly dryRun: boolean },
    Paged<OffsetChange> & Readonly<Record<'repeated' | 'skipped' | 'uncommitted', number>>,
  ];
  brokers: [object, ShownBrokers];
  /** Resolves to the history of the whole cluster, or of one partition. */
  history: [Partial<PartitionQuery>, ShownHistory];
  /** Null if the console was given a client instead of the Cluster itself. */
  traffic: [object, readonly TrafficSample[] | null];
  changeBroker: [{ readonly id: number; readonly action: 'start' | 'stop' }, null];
  injectFault: [{ readonly id: number; readonly fault: Fault }, null];
}
