/** A single Map holds this many entries, which takes a few milliseconds to split. */
const MAX_UNSPLIT = 16_384;
const SHARD_BITS = 8;

/**
 * A map that never blocks its thread for long. A Map rehashes all its entries at once when it grows or shrinks, which
 * takes over 50 ms for a million. So a large one is split into shards. It has no defined order.
 */
export class LargeMap<Value> {
  #shards = [new Map<string, Value>()];

  get(key: string): Value | undefined {
    return this.#shardOf(key).get(key);
  }

  set(key: string, value: Value): void {
    const shard = this.#shardOf(key).set(key, value);
    if (shard.size <= MAX_UNSPLIT || this.#shards.length > 1) return;
    this.#shards = Array.from({ length: 1 << SHARD_BITS }, () => new Map());
    for (const [each, kept] of shard) this.#shardOf(each).set(each, kept);
  }

  delete(key: string): void {
    this.#shardOf(key).delete(key);
  }

  /** The map must not grow meanwhile. */
  *[Symbol.iterator](): Generator<[string, Value]> {
    for (const shard of this.#shards) yield* shard;
  }

  /** Generated ids count up in their last two characters. Ignoring their low seven bits keeps neighbours in one shard, and so in the CPU's cache. */
  #shardOf(key: string): Map<string, Value> {
    const shards = this.#shards;
    if (shards.length === 1) return shards[0];
    let hash = 0;
    for (let index = 0, last = key.length - 2; index < key.length; index++) {
      const code = key.charCodeAt(index);
      hash = Math.imul(hash ^ (index < last ? code : code >> 7), 0x9e3779b1);
    }
    return shards[hash >>> (32 - SHARD_BITS)];
  }
}
