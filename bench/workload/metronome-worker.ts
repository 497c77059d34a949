// Counts the calls of an open loop as they fall due. A timer's whole milliseconds would turn the load into bursts, and
// a caller that blocked or spun until the next call would delay the responses or take a core.
import { parentPort } from 'node:worker_threads';

/** The time for the caller to get ready. */
const LEAD_NS = 2_000_000n;

interface Schedule {
  /** The number of calls that are due. */
  readonly due: Int32Array;
  readonly calls: number;
  readonly intervalMs: number;
}

parentPort?.on('message', ({ due, calls, intervalMs }: Schedule) => {
  const startNs = process.hrtime.bigint() + LEAD_NS;
  parentPort?.postMessage(startNs);
  for (let count = 0; count < calls; ) {
    const elapsedMs = Number(process.hrtime.bigint() - startNs) / 1e6;
    if (elapsedMs < count * intervalMs) Atomics.wait(due, 0, count, count * intervalMs - elapsedMs);
    else {
      count = Math.min(calls, Math.max(count, Math.floor(elapsedMs / intervalMs)) + 1);
      Atomics.store(due, 0, count);
      Atomics.notify(due, 0);
    }
  }
});
