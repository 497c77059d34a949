import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { DeadlineHeap } from '../../../src/queue/core/deadline-heap.ts';
import { IndexedJob } from '../../../src/queue/core/job.ts';
import { DEFAULT_JOB_OPTIONS } from '../../../src/queue/core/job-options.ts';
import { seededRandom } from '../../engine/log/seeded-random.ts';
import { SEED } from '../../tools/seed.ts';

const newJob = (sequence: number, timeMs: number): IndexedJob =>
  Object.assign(new IndexedJob(`${sequence}`, undefined, DEFAULT_JOB_OPTIONS), { sequence, timeMs });

test('the first job is that of a sorted array, whichever jobs are added and deleted', () => {
  const random = seededRandom(SEED);
  const heap = new DeadlineHeap();
  const model: IndexedJob[] = [];
  for (let step = 0; step < 6_000; step++) {
    if (random(6_000) >= step || model.length === 0) {
      const job = newJob(random(1_000) * 10_000 + step, random(50));
      heap.add(job, job.timeMs);
      model.push(job);
      model.sort((one, other) => one.timeMs - other.timeMs || one.sequence - other.sequence);
    } else heap.delete(model.splice(random(2) * random(model.length), 1)[0]);
    assert.is(heap.first, model[0]);
  }
});

test('a heap of several pages returns its jobs in order, also when it is filled again', () => {
  const random = seededRandom(SEED);
  const heap = new DeadlineHeap();
  for (let round = 0; round < 2; round++) {
    const jobs = Array.from({ length: 13_000 }, (_, sequence) => newJob(sequence, random(5_000)));
    for (const job of jobs) heap.add(job, job.timeMs);
    for (const job of jobs.splice(0, 3_000)) heap.delete(job);
    for (const job of jobs.sort((one, other) => one.timeMs - other.timeMs)) {
      assert.is(heap.first, job);
      heap.delete(job);
    }
    assert.is(heap.first, undefined);
  }
});

test('deleting a job that is not in the heap throws, and removes no other', () => {
  const [heap, job] = [new DeadlineHeap(), newJob(1, 1)];
  heap.add(job, 1);
  assert.throws(() => heap.delete(newJob(2, 1)));
  assert.is(heap.first, job);
});

test.run();
