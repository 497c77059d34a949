/** The array is compacted once this many items have been dequeued and they make up at least half of it. */
const MIN_COMPACTION_ITEMS = 1_024;

/** A FIFO queue that may grow very long. Array.shift() would move all other items on each call. */
export class Backlog<T> {
  #items: T[] = [];
  #head = 0;

  get length(): number {
    return this.#items.length - this.#head;
  }

  get first(): T | undefined {
    return this.#items[this.#head];
  }

  push(item: T): void {
    this.#items.push(item);
  }

  /** Removes and returns the oldest item. The queue must not be empty. */
  shift(): T {
    const item = this.#items[this.#head++];
    if (this.#head >= this.#items.length) {
      this.#items.length = 0;
      this.#head = 0;
    } else if (this.#head >= MIN_COMPACTION_ITEMS && this.#head * 2 >= this.#items.length) {
      this.#items.splice(0, this.#head);
      this.#head = 0;
    }
    return item;
  }

  /** Removes and returns all matching items. */
  removeWhere(matches: (item: T) => boolean): T[] {
    const items = this.#items.slice(this.#head);
    this.#items = items.filter((item) => !matches(item));
    this.#head = 0;
    return items.filter(matches);
  }
}
