// A worker that runs so many jobs that their list does not fit into a request, when it joins a new leader.
// only in test:all: it takes seconds of CPU time
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Job } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { HeldJobs, numbers } from '../../queue/api-fixtures.ts';
import { sleep, until } from './fixtures.ts';
import { withQueues } from './queue-fixtures.ts';

interface Load {
  readonly jobs: number;
  readonly idBytes: number;
  /** The length of the name of a step that each job has finished. */
  readonly stepBytes?: number;
  /** The size of one result, which is on its way during the failover. */
  readonly resultBytes?: number;
}

/** Fails the leader over while all jobs run, and lets them complete. Resolves to the calls of the handler. */
async function failOver({ jobs, idBytes, stepBytes, resultBytes }: Load): Promise<Job<number>[]> {
  const held = new HeldJobs<number>();
  await withQueues({ brokers: 3 }, async ({ cluster, open }) => {
    const queue = open<number>({ keep: { completed: null } });
    await queue.sendBatch(numbers(jobs).map(({ value }) => ({ value, id: `${value}`.padEnd(idBytes, '.') })));
    const handler = async (job: Job<number>): Promise<unknown> => {
      if (stepBytes !== undefined) await job.step('s'.repeat(stepBytes), () => 1);
      return held.handler(job);
    };
    queue.process(handler, { concurrency: jobs });
    await held.started(jobs);
    const { leader } = partitionOf(cluster, 0, queue.name);
    await cluster.faults.pause(leader);
    if (resultBytes !== undefined) held.settle(0, 'x'.repeat(resultBytes));
    await cluster.faults.kill(leader);
    await sleep(1_000);
    held.release();
    await until('all jobs are completed', async () => (await queue.stats()).completed === jobs, 5_000);
  });
  return held.jobs;
}

test('a worker keeps its jobs although their ids do not fit into its join', async () => {
  assert.is((await failOver({ jobs: 8_500, idBytes: 250 })).length, 8_500);
});

test('a worker keeps the largest number of jobs, with steps whose names have 40 bytes', async () => {
  assert.is((await failOver({ jobs: 20_000, idBytes: 110, stepBytes: 40 })).length, 20_000);
});

test('a worker gives up only the jobs whose last steps do not fit, and they lose no attempt', async () => {
  const runs = await failOver({ jobs: 8_000, idBytes: 10, stepBytes: 250 });
  const aborted = runs.filter(({ signal }) => signal.reason?.code === 'JOB_STALLED').length;
  assert.ok(aborted > 0 && aborted < 2_000, `${aborted}`);
  assert.is(runs.length, 8_000 + aborted);
  assert.ok(runs.every(({ attempt }) => attempt === 1));
});

test('a large join and a large result do not share a request', async () => {
  assert.is((await failOver({ jobs: 7_000, idBytes: 250, resultBytes: 400_000 })).length, 7_000);
});

test('a worker with a large join stores outcomes while its concurrency keeps changing', () =>
  withQueues({ brokers: 1 }, async ({ open }) => {
    const [queue, held] = [open<number>(), new HeldJobs<number>()];
    await queue.sendBatch(numbers(600).map(({ value }) => ({ value, id: `${value}`.padEnd(250, '.') })));
    const worker = queue.process(held.handler, { concurrency: 600 });
    await held.started(600);
    for (let change = 0; change < 200; change++) {
      worker.concurrency++;
      if (change === 10) held.settle(0, 'done');
      await sleep(0.02);
    }
    assert.is((await queue.stats()).completed, 1);
    held.release();
  }));

test.run();
