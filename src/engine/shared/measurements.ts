import type { Traffic } from '../core/replication/replica.ts';

// The measurements that a broker thread reports on request, because they are not in shared memory. The values of
// replicas are packed into one array of numbers, because cloning tens of thousands of objects would block the thread
// for too long.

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

/** The response to a 'measure' request. If the broker's extension is loaded, it adds fields of its own. */
export interface BrokerMeasurements {
  /** Encoded by packReplicas(). */
  readonly replicas: Float64Array;
  readonly requests: readonly MeasuredRequests[];
  /** How late the heartbeats were, as the counts of a Histogram. */
  readonly loopDelays: Uint32Array;
  /** The size of the thread's heap, and of its buffers outside of the heap. */
  readonly heapBytes: number;
  readonly bufferBytes: number;
  readonly futureTimestampTopics: readonly string[];
}
