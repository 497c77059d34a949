/** Up to this many entries are kept in a single Map, which is enough for most queues. */
const MAX_UNSHARDED = 16_384;
const SHARD_BITS = 8;

/**
 * A map that never blocks its thread for long. A native Map rehashes all its entries in one go when it grows or
 * shrinks, which takes over 50 ms for a million entries. So beyond MAX_UNSHARDED entries, this class spreads new keys
 * over many small Maps, called shards. The order of iteration is undefined.
 */
export class LargeMap<Value> {
  /** The entries that were added before sharding began. They stay here, because moving them would block the thread. */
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

  /** Do not add entries during the iteration. */
  *[Symbol.iterator](): Generator<[string, Value]> {
    yield* this.#unsharded;
    for (const shard of this.#shards) yield* shard;
  }

  /**
   * Returns the Map that is responsible for a key. The hash ignores the low seven bits of the last two characters,
   * which is where consecutive generated ids differ. Such ids then share a shard, which stays in the CPU cache.
   */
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
