/** The maximum length of a chunk. At this length, shifting a chunk's items costs about as much as finding the chunk. */
const CHUNK_ITEMS = 128;

/**
 * A set in sorted order, stored as a list of short arrays. It takes about eight bytes per item, and adding the
 * last item or deleting the first needs no search. No two items may compare as equal, and an item's order must
 * not change while it is in the set.
 */
export class SortedSet<T> {
  readonly #compare: (one: T, other: T) => number;
  /** The items in sorted order, split into short arrays. No chunk is empty. */
  readonly #chunks: T[][] = [];
  /** The number of deleted items at the start of the first chunk. Leaving a gap avoids a shift on each deletion. */
  #gap = 0;
  #size = 0;

  constructor(compare: (one: T, other: T) => number) {
    this.#compare = compare;
  }

  get size(): number {
    return this.#size;
  }

  get first(): T | undefined {
    return this.#size === 0 ? undefined : this.#chunks[0][this.#gap];
  }

  has(item: T): boolean {
    return this.values((other) => this.#compare(other, item) < 0).next().value === item;
  }

  add(item: T): void {
    const chunks = this.#chunks;
    const last = this.#size++ === 0 ? undefined : chunks[chunks.length - 1];
    if (last === undefined || this.#compare(last[last.length - 1], item) < 0) {
      if (last === undefined || last.length >= CHUNK_ITEMS) chunks.push([item]);
      else last.push(item);
      return;
    }
    const [index, position] = this.#find((other) => this.#compare(other, item) < 0);
    const chunk = chunks[index];
    chunk.splice(position, 0, item);
    if (chunk.length > CHUNK_ITEMS) chunks.splice(index + 1, 0, chunk.splice(CHUNK_ITEMS / 2));
  }

  /** The item must be in the set. */
  delete(item: T): void {
    const chunks = this.#chunks;
    if (item === this.first) {
      chunks[0][this.#gap++] = undefined as T;
      if (this.#gap === chunks[0].length) {
        chunks.shift();
        this.#gap = 0;
      }
    } else {
      const [index, position] = this.#find((other) => this.#compare(other, item) < 0);
      if (chunks[index]?.[position] !== item) throw new Error('The item is not in the sorted set.');
      if (chunks[index].length === 1) chunks.splice(index, 1);
      else chunks[index].splice(position, 1);
    }
    this.#size--;
  }

  /**
   * Iterates in order, starting at the first item for which `isBefore` is false. Do not change the set during the
   * iteration.
   */
  *values(isBefore: (item: T) => boolean = () => false): Generator<T, undefined> {
    let [index, position] = this.#find(isBefore);
    for (; index < this.#chunks.length; index++, position = 0)
      for (const chunk = this.#chunks[index]; position < chunk.length; position++) yield chunk[position];
  }

  /**
   * Iterates backwards, starting at the last item for which `isBefore` is true. Do not change the set during the
   * iteration.
   */
  *valuesBefore(isBefore: (item: T) => boolean): Generator<T, undefined> {
    const [last, end] = this.#find(isBefore);
    for (let index = last; index >= 0; index--)
      yield* (this.#chunks[index] ?? []).slice(0, index === last ? end : undefined).reverse();
  }

  /** Finds the first item for which `isBefore` is false. Returns the index of its chunk, and its position there. */
  #find(isBefore: (item: T) => boolean): [index: number, position: number] {
    if (this.#gap > 0) this.#chunks[0].splice(0, this.#gap);
    this.#gap = 0;
    const index = countLeading(this.#chunks, (chunk) => isBefore(chunk[chunk.length - 1]));
    return [index, index === this.#chunks.length ? 0 : countLeading(this.#chunks[index], isBefore)];
  }
}

function countLeading<T>(items: readonly T[], isBefore: (item: T) => boolean): number {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isBefore(items[middle])) low = middle + 1;
    else high = middle;
  }
  return low;
}
