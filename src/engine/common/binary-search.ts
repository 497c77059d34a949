/** Returns the index of the last value that is <= `target`, or -1. The values must be sorted in ascending order. */
export function lastNotAbove(values: readonly number[], target: number): number {
  let low = -1;
  let high = values.length - 1;
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    if (values[middle] <= target) low = middle;
    else high = middle - 1;
  }
  return low;
}
