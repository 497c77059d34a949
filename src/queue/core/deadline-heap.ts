import type { IndexedJob } from './job.ts';

/**
 * The jobs that have a deadline, by that and then by sequence number. Deadlines arrive in no order, so in a sorted set
 * each would cost a search through jobs that are not in the CPU's cache. Here they lie side by side.
 */
export class DeadlineHeap {
  readonly #jobs: IndexedJob[] = [];
  readonly #deadlines: number[] = [];

  get first(): IndexedJob | undefined {
    return this.#jobs.length === 0 ? undefined : this.#jobs[0];
  }

  add(job: IndexedJob, deadlineMs: number): void {
    this.#jobs.push(job);
    this.#sift(job, deadlineMs, this.#deadlines.push(deadlineMs) - 1);
  }

  /** The job must be in the heap. */
  delete(job: IndexedJob): void {
    if (this.#jobs[job.heapIndex] !== job) throw new Error('The job is not in the heap.');
    const last = this.#jobs.pop() as IndexedJob;
    const deadlineMs = this.#deadlines.pop() as number;
    if (last !== job) this.#sift(last, deadlineMs, job.heapIndex);
  }

  /** Moves a gap up or down to where the job belongs, and fills it. */
  #sift(job: IndexedJob, deadlineMs: number, gap: number): void {
    const jobs = this.#jobs;
    const deadlines = this.#deadlines;
    let at = gap;
    for (
      let parent = (at - 1) >> 1;
      at > 0 && this.#isAfter(parent, job, deadlineMs);
      parent = (at - 1) >> 1
    ) {
      this.#put(at, jobs[parent], deadlines[parent]);
      at = parent;
    }
    for (let child = 2 * at + 1; child < jobs.length; child = 2 * at + 1) {
      if (child + 1 < jobs.length && this.#isAfter(child, jobs[child + 1], deadlines[child + 1])) child++;
      if (this.#isAfter(child, job, deadlineMs)) break;
      this.#put(at, jobs[child], deadlines[child]);
      at = child;
    }
    this.#put(at, job, deadlineMs);
  }

  #isAfter(at: number, job: IndexedJob, deadlineMs: number): boolean {
    const ownMs = this.#deadlines[at];
    return ownMs === deadlineMs ? this.#jobs[at].sequence > job.sequence : ownMs > deadlineMs;
  }

  #put(at: number, job: IndexedJob, deadlineMs: number): void {
    this.#jobs[at] = job;
    this.#deadlines[at] = deadlineMs;
    job.heapIndex = at;
  }
}
