/** Small tables are replaced no more often than this, so that the copying costs little. */
const MIN_DELETIONS_PER_MAP = 32;

/**
 * A table for short-lived entries, such as requests that await their response. It keeps them in insertion order.
 *
 * A long-lived `Map` or `Set` is the wrong place for those. V8 rebuilds its hash table every few deletions, and once
 * one table has reached the old generation, all later ones are allocated there. Each discarded table keeps its entries
 * alive until the next full collection, so every request is promoted, with all that it refers to. This table
 * replaces its `Map` instead, after as many deletions as it has entries, because a new `Map` starts young again.
 */
export class InFlight<Key, Value = Key> {
  /** Undefined while the table is empty, since an idle `Map` would grow old. */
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

  /** An iteration skips the entries that are deleted before their turn. It may also skip those that are added. */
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
