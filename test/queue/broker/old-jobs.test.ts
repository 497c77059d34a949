import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { jobsToMove } from '../../../src/queue/broker/old-jobs.ts';
import { JobQueue } from '../../../src/queue/core/job-queue.ts';

test('many jobs that others have passed are moved some at a time', () => {
  const queue = new JobQueue();
  queue.append(0, 5_000);
  queue.append(5_000, 100_000, 9);
  queue.change({ from: 5_000, to: 100_000, state: 'done', attempts: 1, untilMs: 0 });
  assert.equal(
    jobsToMove(queue, 0, 50_000).map(({ from }) => from),
    [0],
  );
});

test.run();
