// A queue numbers the calls and dead letters that it sends to other queues, so that the receiver can drop duplicates.
// A new leader cannot continue from the last number in the log, because the log may have lost its newest entries. So
// each leader epoch has its own range of numbers, above the ranges of all earlier epochs.
//
// Epochs can become high, because restoring a backup skips thousands of them. To keep every number a safe integer up to
// the highest epoch (2^31 - 1), only the first epochs get a large range.

const EPOCHS_WITH_LARGE_RANGE = 2 ** 20;
const LARGE_RANGE_SIZE = 2 ** 32;
const SMALL_RANGE_SIZE = 2 ** 21;

/** Returns where the range of a leader epoch starts. The leader gives its calls and dead letters higher numbers. */
export function epochRangeStart(epoch: number): number {
  const largeRanges = Math.min(epoch, EPOCHS_WITH_LARGE_RANGE);
  const smallRanges = epoch - largeRanges;
  return largeRanges * LARGE_RANGE_SIZE + smallRanges * SMALL_RANGE_SIZE;
}
