/** The array is shortened once this many items have left the queue, and they take at least half of it. */
const LEFT_MIN = 1_024;

/** A queue that may get very long: Array.shift() would move all other items each time. */
export class Backlog<T> {
  #items: T[] = [];
  /** The index of the first item that is still in the queue. */
  #first = 0;

  get length(): number {
    return this.#items.length - this.#first;
  }

  get first(): T | undefined {
    return this.#items[this.#first];
  }

  push(item: T): void {
    this.#items.push(item);
  }

  /** Removes the first item and returns it. The queue must not be empty. */
  shift(): T {
    const item = this.#items[this.#first++];
    if (this.#first >= this.#items.length) {
      this.#items.length = 0;
      this.#first = 0;
    } else if (this.#first >= LEFT_MIN && this.#first * 2 >= this.#items.length) {
      this.#items.splice(0, this.#first);
      this.#first = 0;
    }
    return item;
  }

  /** Removes all wanted items, wherever they are in the queue, and returns them. */
  takeOut(isWanted: (item: T) => boolean): T[] {
    const items = this.#items.slice(this.#first);
    this.#items = items.filter((item) => !isWanted(item));
    this.#first = 0;
    return items.filter(isWanted);
  }
}
