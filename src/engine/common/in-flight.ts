/** The minimum number of deletions before the `Map` is replaced, so that small tables are not copied all the time. */
const MIN_DELETIONS_PER_MAP = 32;

/**
 * A table for short-lived entries, such as requests that await their response. It keeps them in insertion order.
 *
 * A long-lived `Map` or `Set` makes such entries costly to garbage collect. V8 rebuilds the internal hash table every
 * few deletions. Once one hash table has reached the old generation, V8 allocates its successors there too. Each
 * discarded hash table keeps its entries alive until the next full collection, so every entry is promoted to the old
 * generation, along with everything that it references.
 *
 * This class avoids that by replacing its `Map` regularly, because a new `Map` starts in the young generation.
 */
export class InFlight<Key, Value = Key> {
  /** Undefined while the table is empty, because an idle `Map` would be promoted to V8's old generation. */
  #map: Map<Key, Value> | undefined;
  #deletions = 0;

  get size(): number {
    return this.#map?.size ?? 0;
  }

  has(key: Key): boolean {
    return this.#map?.has(key) ?? false;
  }

  get(key: Key): Value | undefined {
    return this.#map?.get(key);
  }

  set(key: Key, value: Value): void {
    this.#map ??= new Map();
    this.#map.set(key, value);
  }

  /** Adds an entry that is its own key, as in a `Set`. */
  add(this: InFlight<Key>, key: Key): void {
    this.set(key, key);
  }

  delete(key: Key): boolean {
    const map = this.#map;
    if (map === undefined || !map.has(key)) return false;
    if (map.size === 1) this.clear();
    else {
      map.delete(key);
      if (++this.#deletions >= Math.max(map.size, MIN_DELETIONS_PER_MAP)) this.#replaceMap(new Map(map));
    }
    return true;
  }

  clear(): void {
    this.#replaceMap(undefined);
  }

  [Symbol.iterator](): Generator<Key> {
    return this.keys();
  }

  /**
   * Iterates over the keys. Entries that are deleted meanwhile are skipped. Entries that are added may be skipped too.
   */
  *keys(): Generator<Key> {
    const map = this.#map;
    if (map === undefined) return;
    for (const key of map.keys()) if (map === this.#map || this.has(key)) yield key;
  }

  *values(): Generator<Value> {
    for (const key of this.keys()) yield this.get(key) as Value;
  }

  *entries(): Generator<[Key, Value]> {
    for (const key of this.keys()) yield [key, this.get(key) as Value];
  }

  #replaceMap(map: Map<Key, Value> | undefined): void {
    this.#map = map;
    this.#deletions = 0;
  }
}
