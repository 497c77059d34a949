/**
 * Hands out the records of one batch after the other. An async generator with `yield*` would do the same, at
 * four times the cost: it makes several promises for each record, and this makes one.
 */
export class RecordLoop<T> implements AsyncIterableIterator<T, void, undefined> {
  readonly #batches: AsyncGenerator<Generator<T, void, undefined>, void, undefined>;
  #records: Generator<T, void, undefined> | undefined;
  /** Set while a call waits for a batch: later calls come after it. */
  #waiting: Promise<IteratorResult<T, void>> | undefined;

  constructor(batches: AsyncGenerator<Generator<T, void, undefined>, void, undefined>) {
    this.#batches = batches;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<T, void>> {
    if (this.#waiting !== undefined) return this.#waiting.then(() => this.next());
    try {
      const next = this.#records?.next();
      if (next !== undefined && next.done !== true) return Promise.resolve(next);
    } catch (error) {
      return this.#batches.throw(error) as Promise<never>;
    }
    this.#waiting = this.#nextBatch();
    return this.#waiting;
  }

  async return(): Promise<IteratorResult<T, void>> {
    await this.#waiting?.catch(() => undefined);
    this.#records?.return();
    await this.#batches.return();
    return { done: true, value: undefined };
  }

  async #nextBatch(): Promise<IteratorResult<T, void>> {
    try {
      const next = await this.#batches.next();
      if (next.done === true) return next;
      this.#records = next.value;
    } finally {
      this.#waiting = undefined;
    }
    return this.next();
  }
}
