/**
 * Returns a function that resolves to the result for an item, and starts the work for the next item too. Tests run
 * one after another, and a program that starts keeps only one core busy.
 */
export function inPairs<T, R>(
  items: readonly T[],
  work: (item: T) => Promise<R>,
): (index: number) => Promise<R> {
  const started: Promise<R>[] = [];
  return (index) => {
    for (const n of [index, index + 1].filter((each) => each < items.length)) {
      started[n] ??= work(items[n]);
      // The test of this item reports its failure.
      started[n].catch(() => undefined);
    }
    return started[index];
  };
}
