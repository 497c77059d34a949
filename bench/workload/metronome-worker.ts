// Counts the ticks of an open loop as they fall due. A timer's whole milliseconds would turn the load into bursts. If the
// caller itself blocked or spun until the next tick, it would delay the responses or occupy a core.
import { parentPort } from 'node:worker_threads';
import { cpuMsOf } from '../common/machine.ts';

/** The time for the caller to get ready. */
const LEAD_NS = 2_000_000n;

interface Schedule {
  /** The number of ticks that are due. */
  readonly due: Int32Array;
  readonly ticks: number;
  readonly intervalMs: number;
}

// Replies twice: first with the time of the first tick, and finally with the CPU time that this thread has used.
parentPort?.on('message', ({ due, ticks, intervalMs }: Schedule) => {
  const cpuMs = cpuMsOf('thread-self');
  const startNs = process.hrtime.bigint() + LEAD_NS;
  parentPort?.postMessage(startNs);
  for (let count = 0; count < ticks; ) {
    const elapsedMs = Number(process.hrtime.bigint() - startNs) / 1e6;
    if (elapsedMs < count * intervalMs) Atomics.wait(due, 0, count, count * intervalMs - elapsedMs);
    else {
      count = Math.min(ticks, Math.max(count, Math.floor(elapsedMs / intervalMs)) + 1);
      Atomics.store(due, 0, count);
      Atomics.notify(due, 0);
    }
  }
  parentPort?.postMessage(cpuMsOf('thread-self') - cpuMs);
});
