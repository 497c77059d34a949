// A worker for bullmq-faults.test.ts. It prints a line when it works, and closes its queue when its input ends.
//   node bullmq-worker-child.js URL QUEUE TIMEOUT_MS
import { randomUUID } from 'node:crypto';
import { appendFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Job, openQueue, type Queue } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';

export interface Task {
  readonly n: number;
  readonly durationMs: number;
  readonly failsOnce?: boolean;
  /** The handler returns only when the queue starts to close. */
  readonly holds?: boolean;
  /** Makes the job a workflow, which notes in this file what each of its runs has seen. */
  readonly notes?: string;
  /** Makes the job a child, which notes in this file under which id it runs. */
  readonly childNotes?: string;
}

export interface TaskResult {
  readonly n: number;
  readonly pid: number;
}

const [connection, name, timeoutMs] = process.argv.slice(2);
const backend = bullmq({ connection, timeoutMs: Number(timeoutMs) });
// A short timeout is meant for the outages, but on a busy machine it may also end the opening.
const open = (): Promise<Queue<Task, TaskResult>> =>
  openQueue<Task, TaskResult>(name, { backend, leaseMs: 3_000 }).catch((error) =>
    error.cause?.code === 'REQUEST_TIMED_OUT' ? open() : Promise.reject(error),
  );
const queue = await open();
const ignore = (): void => undefined;
const ended = new Promise((resolve) => process.stdin.on('end', resolve).resume());
queue.on('warning', ignore).on('retrying', ignore);

async function runWorkflow(job: Job<Task>, notes: string): Promise<TaskResult> {
  const { n, durationMs } = job.value;
  const step = async (name: string): Promise<void> => {
    const result = await job.step(name, () => sleep(durationMs, randomUUID()));
    appendFileSync(notes, `step ${n} ${name}=${result}\n`);
  };
  await step('first');
  const calls = [0, 1, 2].map((each) =>
    job.call(
      `child ${each}`,
      queue,
      { n: 3 * n + each, durationMs, childNotes: notes },
      { delayMs: 50 * each },
    ),
  );
  const [children] = await Promise.all([Promise.all(calls), job.sleep('nap', durationMs), step('parallel')]);
  // A job that is to be cancelled gets no signal, and its last child never starts.
  const never = job.call('never', queue, { n: -1, durationMs }, { delayMs: 1e9 });
  const { value: signal } = await job.race('end', { go: job.waitFor('go', { timeoutMs: 1e9 }), never });
  await step('last');
  return { n: children.reduce((sum, child) => sum + child.n, signal as number), pid: process.pid };
}

queue.process(
  async (job) => {
    const { n, durationMs, failsOnce, holds, notes, childNotes } = job.value;
    if (notes) return runWorkflow(job, notes);
    if (childNotes) appendFileSync(childNotes, `child ${n}=${job.id}\n`);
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
