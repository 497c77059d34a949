// A worker for bullmq-faults.test.ts. It prints a line when it works, and closes its queue when its input ends.
//   node bullmq-worker-child.js URL QUEUE TIMEOUT_MS
import { setTimeout as sleep } from 'node:timers/promises';
import { openQueue } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';

export interface Task {
  readonly n: number;
  readonly durationMs: number;
  readonly failsOnce?: boolean;
  /** The handler returns only when the queue starts to close. */
  readonly holds?: boolean;
}

export interface TaskResult {
  readonly n: number;
  readonly pid: number;
}

const [connection, name, timeoutMs] = process.argv.slice(2);
const backend = bullmq({ connection, timeoutMs: Number(timeoutMs) });
const queue = await openQueue<Task, TaskResult>(name, { backend, leaseMs: 3_000 });
const ignore = (): void => undefined;
const ended = new Promise((resolve) => process.stdin.on('end', resolve).resume());
queue.on('warning', ignore).on('retrying', ignore);
queue.process(
  async (job) => {
    const { n, durationMs, failsOnce, holds } = job.value;
    await (holds ? ended : sleep(durationMs));
    if (n % 5 === 0) await job.progress(50);
    if (failsOnce && job.attempt === 1) throw new Error('planned');
    return { n, pid: process.pid };
  },
  { concurrency: 8 },
);
console.log('working');

await ended;
// Closing must not wait forever for these calls.
const calls = [queue.send({ n: -1, durationMs: 0 }, { delayMs: 1e9 }), queue.stats(), queue.result('never')];
await Promise.all([Promise.allSettled(calls), queue.close()]);
console.log('closed');
