/** A single Map holds this many entries, which is enough for most queues. */
const MAX_UNSHARDED = 16_384;
const SHARD_BITS = 8;

/**
 * A map that never blocks its thread for long. A Map rehashes all its entries at once when it grows or shrinks, which
 * takes over 50 ms for a million. So once it is large, new keys go into shards. It has no defined order.
 */
export class LargeMap<Value> {
  /** Its entries stay here until they are deleted, because moving them all would block the thread too. */
  readonly #unsharded = new Map<string, Value>();
  #shards: Map<string, Value>[] = [];

  get(key: string): Value | undefined {
    return this.#mapOf(key).get(key);
  }

  set(key: string, value: Value): void {
    this.#mapOf(key).set(key, value);
    if (this.#shards.length === 0 && this.#unsharded.size === MAX_UNSHARDED)
      this.#shards = Array.from({ length: 1 << SHARD_BITS }, () => new Map());
  }

  delete(key: string): void {
    this.#mapOf(key).delete(key);
  }

  /** The map must not grow meanwhile. */
  *[Symbol.iterator](): Generator<[string, Value]> {
    yield* this.#unsharded;
    for (const shard of this.#shards) yield* shard;
  }

  /** Generated ids count up in their last two characters. Ignoring their low seven bits keeps neighbours in one shard, and so in the CPU's cache. */
  #mapOf(key: string): Map<string, Value> {
    const shards = this.#shards;
    if (shards.length === 0 || this.#unsharded.has(key)) return this.#unsharded;
    let hash = 0;
    for (let index = 0, last = key.length - 2; index < key.length; index++) {
      const code = key.charCodeAt(index);
      hash = Math.imul(hash ^ (index < last ? code : code >> 7), 0x9e3779b1);
    }
    return shards[hash >>> (32 - SHARD_BITS)];
  }
}
