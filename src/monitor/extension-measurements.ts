import type { BrokerMeasurements } from '../engine/shared/measurements.ts';
import type { QueueCounts } from '../queue/protocol/requests.ts';

export interface MeasuredGroup {
  readonly group: string;
  readonly state: 'empty' | 'rebalancing' | 'stable';
  readonly members: number;
  /**
   * Maps a topic to three numbers for each partition that the group reads or has read: the partition, its
   * committed offset or -1, and 1 if the partition is assigned to a member or else 0.
   */
  readonly offsets: ReadonlyMap<string, Float64Array>;
}

/** The number of a queue's jobs in each state. */
export interface MeasuredQueue extends QueueCounts {
  readonly topic: string;
}

/** The measurements of the broker's parts outside the engine, such as groups, queues and the TCP listener. */
export interface ExtensionMeasurements {
  /** The groups that the broker coordinates. */
  readonly groups: readonly MeasuredGroup[];
  /** The queues whose partitions the broker leads. */
  readonly queues: readonly MeasuredQueue[];
  readonly problems: readonly { severity: 'critical' | 'major'; subject: 'brokers'; message: string }[];
  /** The topics that clients have fetched over TCP connections that are still open. */
  readonly fetchedTopics: readonly string[];
  /** The broker's limits on clients in other processes, each with the fraction that is in use, from 0 to 1. */
  readonly limits: Partial<typeof UNUSED_LIMITS>;
}

/** A broker's response to 'measure'. */
export type Measurements = BrokerMeasurements & Partial<ExtensionMeasurements>;

export const UNUSED_LIMITS = {
  connections: 0,
  buffers: 0,
  'request memory': 0,
  'fetch sessions': 0,
  'waiting fetches': 0,
  groups: 0,
};
