/**
 * Messages between the coordinator and a broker. While the two are cut off from each other, they wait here,
 * in order.
 */
export class HeldMessages {
  #waiting: (() => void)[] | undefined;

  get areHeld(): boolean {
    return this.#waiting !== undefined;
  }

  /** Delivers a message now, or after release(). */
  pass(deliver: () => void): void {
    if (this.#waiting === undefined) deliver();
    else this.#waiting.push(deliver);
  }

  hold(): void {
    this.#waiting ??= [];
  }

  release(): void {
    const waiting = this.#waiting;
    this.#waiting = undefined;
    for (const deliver of waiting ?? []) deliver();
  }

  /** Drops the waiting messages of a broker that has ended. */
  drop(): void {
    if (this.#waiting !== undefined) this.#waiting = [];
  }
}
