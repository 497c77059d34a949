import { SortedSet } from './sorted-set.ts';

/**
 * Work that can take long in a large queue, written as a generator. It yields after each item, or after a few items,
 * and the broker may then pause it to serve other partitions. No other task of the same queue runs during the pause.
 * Everything that a task writes between two yields is stored atomically.
 */
export type Task<Result = void> = Generator<void, Result, void>;

/** How many jobs a hot loop handles between two yields. Yielding after every job would add about 10% to its cost. */
export const STRIDE = 16;

/** Wraps a function in a Task that runs it without a pause. Use it for work that is short, or must be atomic. */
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
