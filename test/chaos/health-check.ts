// Checks that problems() is not empty when clients have been unable to write or read a partition for ten seconds.
import type { Cluster } from '../../src/index.ts';

export const STALL_MS = 10_000;
export const POLL_INTERVAL_MS = 250;

/** Counts in shared memory the writes with acks 'all' and the reads from leaders that have succeeded, by partition. */
export interface Successes {
  readonly writes: Int32Array;
  readonly reads: Int32Array;
}

export interface HealthAnomaly {
  readonly kind: 'unreported-stall';
  readonly message: string;
}

export interface HealthResult {
  /** How often the writes or the reads of a partition have stopped for STALL_MS. */
  readonly stalls: number;
  readonly anomalies: readonly HealthAnomaly[];
}

export function newSuccesses(partitions: number): Successes {
  const counters = (): Int32Array => new Int32Array(new SharedArrayBuffer(4 * partitions));
  return { writes: counters(), reads: counters() };
}

/**
 * Polls problems() until the returned function is called. Time is counted in polls, so that it leaves out when this
 * thread was blocked and nobody could ask.
 */
export function checkHealth(
  cluster: Pick<Cluster, 'problems'>,
  successes: Successes,
  sleep: (ms: number) => Promise<void>,
): () => Promise<HealthResult> {
  const watched = (['writes', 'reads'] as const).flatMap((what) =>
    Array.from(successes[what], (count, partition) => ({ what, partition, count, sinceMs: 0 })),
  );
  const anomalies: HealthAnomaly[] = [];
  let stalls = 0;
  let reportedAtMs = 0;
  let isOver = false;
  const poll = async (): Promise<void> => {
    for (let nowMs = 0; !isOver; nowMs += POLL_INTERVAL_MS) {
      // A hung broker delays the response, which must not delay the next poll.
      cluster.problems().then(
        (problems) => {
          if (problems.some(({ subject }) => subject !== 'queues'))
            reportedAtMs = Math.max(reportedAtMs, nowMs);
        },
        () => undefined,
      );
      for (const each of watched) {
        const { what, partition } = each;
        const count = Atomics.load(successes[what], partition);
        if (count !== each.count) Object.assign(each, { count, sinceMs: nowMs });
        if (nowMs - each.sinceMs === STALL_MS) stalls++;
        if (nowMs - Math.max(each.sinceMs, reportedAtMs) !== STALL_MS) continue;
        const message = `The ${what} of partition ${partition} stopped for ${STALL_MS} ms, and problems() was empty.`;
        anomalies.push({ kind: 'unreported-stall', message });
      }
      await sleep(POLL_INTERVAL_MS);
    }
  };
  const polling = poll();
  return async () => {
    isOver = true;
    await polling;
    return { stalls, anomalies };
  };
}
