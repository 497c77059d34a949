import { SortedSet } from './sorted-set.ts';

/**
 * Work whose length depends on what a queue holds. It yields after each item or stride, and the broker may then pause
 * it to serve other partitions. No other task of the same queue runs meanwhile. What it writes between two yields is
 * stored atomically.
 */
export type Task<Result = void> = Generator<void, Result, void>;

/** A loop over every job may go on for this many without a yield, which costs as much as a tenth of a job. */
export const STRIDE = 16;

/** Makes a task of work that is short, or must be atomic. */
export function* atomically<Result>(work: () => Result): Task<Result> {
  const result = work();
  yield;
  return result;
}

/** Sorts as a task, because `Array.sort` cannot be paused. No two items may compare as equal. */
export function* sorted<T>(items: Iterable<T>, compare: (one: T, other: T) => number): Task<SortedSet<T>> {
  const set = new SortedSet(compare);
  for (const item of items) {
    set.add(item);
    yield;
  }
  return set;
}

export const compareText = (one: string, other: string): number => Number(one > other) - Number(one < other);
