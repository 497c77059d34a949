import type { IndexedJob } from './job.ts';

/** The heap is split into pages, because a single array would block the thread while copying its items to grow. */
const PAGE_BITS = 12;
const PAGE_MASK = (1 << PAGE_BITS) - 1;

/**
 * A min-heap of the jobs that have a deadline, ordered by deadline and then by sequence number.
 *
 * A SortedSet would be slower. Deadlines arrive in random order, so each insertion would have to read job objects that
 * are not in the CPU cache. This heap keeps the deadlines next to each other, in arrays of numbers.
 */
export class DeadlineHeap {
  readonly #jobs: IndexedJob[][] = [];
  readonly #deadlines: number[][] = [];
  #size = 0;

  get first(): IndexedJob | undefined {
    return this.#size === 0 ? undefined : this.#jobAt(0);
  }

  add(job: IndexedJob, deadlineMs: number): void {
    if (this.#size >> PAGE_BITS === this.#jobs.length) {
      this.#jobs.push([]);
      this.#deadlines.push([]);
    }
    this.#sift(job, deadlineMs, this.#size++);
  }

  /** The job must be in the heap. */
  delete(job: IndexedJob): void {
    const gap = job.heapIndex;
    if (gap >= this.#size || this.#jobAt(gap) !== job) throw new Error('The job is not in the heap.');
    const page = --this.#size >> PAGE_BITS;
    const last = this.#jobs[page].pop() as IndexedJob;
    const deadlineMs = this.#deadlines[page].pop() as number;
    if (last !== job) this.#sift(last, deadlineMs, gap);
  }

  /** Inserts a job, starting at the empty position `gap` and moving up or down until the heap is in order. */
  #sift(job: IndexedJob, deadlineMs: number, gap: number): void {
    const size = this.#size;
    let at = gap;
    while (at > 0 && this.#isAfter((at - 1) >> 1, job, deadlineMs)) at = this.#fill(at, (at - 1) >> 1);
    for (let child = 2 * at + 1; child < size; child = 2 * at + 1) {
      if (child + 1 < size && this.#isAfter(child, this.#jobAt(child + 1), this.#deadlineAt(child + 1)))
        child++;
      if (this.#isAfter(child, job, deadlineMs)) break;
      at = this.#fill(at, child);
    }
    this.#put(at, job, deadlineMs);
  }

  #isAfter(at: number, job: IndexedJob, deadlineMs: number): boolean {
    const ownMs = this.#deadlineAt(at);
    return ownMs === deadlineMs ? this.#jobAt(at).sequence > job.sequence : ownMs > deadlineMs;
  }

  /** Moves the job at `from` into the empty position `gap`. Returns `from`, which is now the empty position. */
  #fill(gap: number, from: number): number {
    this.#put(gap, this.#jobAt(from), this.#deadlineAt(from));
    return from;
  }

  #jobAt(at: number): IndexedJob {
    return this.#jobs[at >> PAGE_BITS][at & PAGE_MASK];
  }

  #deadlineAt(at: number): number {
    return this.#deadlines[at >> PAGE_BITS][at & PAGE_MASK];
  }

  #put(at: number, job: IndexedJob, deadlineMs: number): void {
    this.#jobs[at >> PAGE_BITS][at & PAGE_MASK] = job;
    this.#deadlines[at >> PAGE_BITS][at & PAGE_MASK] = deadlineMs;
    job.heapIndex = at;
  }
}
