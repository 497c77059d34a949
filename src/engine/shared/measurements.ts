import type { Traffic } from '../core/replication/replica.ts';

// The load that a broker thread reports on request. Everything else can be read from shared memory.
// Partitions are packed as numbers, because cloning tens of thousands of objects would block the thread for
// too long.

/** The requests of one API since the broker started. */
export interface MeasuredRequests {
  readonly api: string;
  readonly count: number;
  /** Latencies, as the counts of a Histogram. */
  readonly times: Uint32Array;
}

export interface MeasuredReplica extends Readonly<Traffic> {
  readonly id: number;
  readonly logBytes: number;
}

const FIELDS_PER_REPLICA = 6;

export function packReplicas(replicas: readonly MeasuredReplica[]): Float64Array {
  const numbers = new Float64Array(replicas.length * FIELDS_PER_REPLICA);
  let at = 0;
  for (const { id, logBytes, recordsIn, bytesIn, recordsOut, bytesOut } of replicas) {
    numbers.set([id, logBytes, recordsIn, bytesIn, recordsOut, bytesOut], at);
    at += FIELDS_PER_REPLICA;
  }
  return numbers;
}

export function unpackReplicas(numbers: Float64Array): MeasuredReplica[] {
  return Array.from({ length: numbers.length / FIELDS_PER_REPLICA }, (_, n) => {
    const [id, logBytes, recordsIn, bytesIn, recordsOut, bytesOut] = numbers.subarray(n * FIELDS_PER_REPLICA);
    return { id, logBytes, recordsIn, bytesIn, recordsOut, bytesOut };
  });
}

export interface MeasuredGroup {
  readonly group: string;
  readonly state: 'empty' | 'rebalancing' | 'stable';
  readonly members: number;
  /**
   * Maps a topic to three numbers for each partition that the group reads or has read: the partition, its
   * committed offset or -1, and for how many milliseconds the group has committed nothing there since it
   * began.
   */
  readonly offsets: ReadonlyMap<string, Float64Array>;
}

/** The number of a queue's jobs in each state. */
export interface MeasuredQueue {
  readonly topic: string;
  readonly waiting: number;
  readonly delayed: number;
  readonly running: number;
  readonly suspended: number;
  readonly completed: number;
  readonly failed: number;
  readonly cancelled: number;
  readonly workers: number;
  readonly oldestWaitingMs: number;
  readonly isPaused: boolean;
}

export interface BrokerMeasurements {
  /** Encoded by packReplicas(). */
  readonly replicas: Float64Array;
  readonly requests: readonly MeasuredRequests[];
  /** The groups that the broker coordinates. */
  readonly groups: readonly MeasuredGroup[];
  /** The queues whose partitions the broker leads. */
  readonly queues: readonly MeasuredQueue[];
  /** The topics that clients have fetched over TCP connections that are still open. */
  readonly fetchedTopics: readonly string[];
  /** How late the heartbeats were, as the counts of a Histogram. */
  readonly loopDelays: Uint32Array;
  /** The size of the thread's heap, and of its buffers outside of the heap. */
  readonly heapBytes: number;
  readonly bufferBytes: number;
  /** How much of each limit for clients in other processes is used, from 0 to 1. */
  readonly limits: ClientLimits;
}

export type ClientLimits = Readonly<
  Record<
    'connections' | 'buffers' | 'request memory' | 'fetch sessions' | 'waiting fetches' | 'groups',
    number
  >
>;

export const UNUSED_LIMITS: ClientLimits = {
  connections: 0,
  buffers: 0,
  'request memory': 0,
  'fetch sessions': 0,
  'waiting fetches': 0,
  groups: 0,
};
