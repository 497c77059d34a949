/**
 * A token that identifies a batch of changes. Nodes created with a token are mutated in place by later changes with the
 * same token, instead of being copied again.
 */
export type Owner = object;

const BITS = 5;
const MASK = 31;

class Leaf<K, V> {
  readonly hash: number;
  readonly key: K;
  readonly value: V;
  /** Other keys with the same hash. */
  readonly next: Leaf<K, V> | undefined;

  constructor(hash: number, key: K, value: V, next: Leaf<K, V> | undefined) {
    this.hash = hash;
    this.key = key;
    this.value = value;
    this.next = next;
  }
}

/**
 * A node with up to 32 children. Five bits of a key's hash select the child. `bitmap` has a bit set for each child that
 * exists, and `nodes` holds those children in the order of their bits.
 */
class Branch<K, V> {
  bitmap: number;
  readonly nodes: TrieNode<K, V>[];
  readonly owner: Owner | undefined;

  constructor(bitmap: number, nodes: TrieNode<K, V>[], owner: Owner | undefined) {
    this.bitmap = bitmap;
    this.nodes = nodes;
    this.owner = owner;
  }
}

type TrieNode<K, V> = Leaf<K, V> | Branch<K, V>;

/**
 * An immutable map with string or integer keys, implemented as a hash array mapped trie. set() and delete() return a
 * new map, which shares all unchanged nodes with the old map. Iteration follows no particular order.
 *
 * To make many changes cheaply, pass the same `owner` to all of them. Each node is then copied only once. Use only the
 * final map, because later changes mutate the intermediate maps.
 */
export class PersistentMap<K extends string | number, V> {
  readonly size: number;
  readonly #root: TrieNode<K, V> | undefined;

  private constructor(size: number, root: TrieNode<K, V> | undefined) {
    this.size = size;
    this.#root = root;
  }

  static empty<K extends string | number, V>(): PersistentMap<K, V> {
    return new PersistentMap<K, V>(0, undefined);
  }

  get(key: K): V | undefined {
    return find(this.#root, key)?.value;
  }

  has(key: K): boolean {
    return find(this.#root, key) !== undefined;
  }

  set(key: K, value: V, owner?: Owner): PersistentMap<K, V> {
    const before = find(this.#root, key);
    if (before !== undefined && before.value === value) return this;
    const leaf = new Leaf(hashOf(key), key, value, undefined);
    const root = this.#root === undefined ? leaf : put(this.#root, 0, leaf, owner);
    return new PersistentMap(before === undefined ? this.size + 1 : this.size, root);
  }

  delete(key: K, owner?: Owner): PersistentMap<K, V> {
    if (this.#root === undefined || !this.has(key)) return this;
    return new PersistentMap(this.size - 1, remove(this.#root, 0, hashOf(key), key, owner));
  }

  *[Symbol.iterator](): Generator<readonly [K, V], void> {
    for (const leaf of leavesOf(this.#root)) yield [leaf.key, leaf.value];
  }

  *keys(): Generator<K, void> {
    for (const leaf of leavesOf(this.#root)) yield leaf.key;
  }

  *values(): Generator<V, void> {
    for (const leaf of leavesOf(this.#root)) yield leaf.value;
  }
}

/** Hashes a key. Strings use FNV-1a. An integer is its own hash, because our ids are mostly consecutive. */
function hashOf(key: string | number): number {
  if (typeof key === 'number') return key | 0;
  let hash = 0x811c9dc5;
  for (let n = 0; n < key.length; n++) hash = Math.imul(hash ^ key.charCodeAt(n), 0x01000193);
  return hash;
}

function bitOf(hash: number, shift: number): number {
  return 1 << ((hash >>> shift) & MASK);
}

function indexOf(bitmap: number, bit: number): number {
  return popCount(bitmap & (bit - 1));
}

function popCount(bits: number): number {
  let count = bits - ((bits >>> 1) & 0x55555555);
  count = (count & 0x33333333) + ((count >>> 2) & 0x33333333);
  return Math.imul((count + (count >>> 4)) & 0x0f0f0f0f, 0x01010101) >>> 24;
}

function find<K extends string | number, V>(
  root: TrieNode<K, V> | undefined,
  key: K,
): Leaf<K, V> | undefined {
  const hash = hashOf(key);
  let node = root;
  for (let shift = 0; node instanceof Branch; shift += BITS) {
    const bit = bitOf(hash, shift);
    node = (node.bitmap & bit) === 0 ? undefined : node.nodes[indexOf(node.bitmap, bit)];
  }
  let leaf = node;
  while (leaf !== undefined && leaf.key !== key) leaf = leaf.next;
  return leaf;
}

function put<K, V>(
  node: TrieNode<K, V>,
  shift: number,
  leaf: Leaf<K, V>,
  owner: Owner | undefined,
): TrieNode<K, V> {
  if (node instanceof Leaf) {
    if (node.hash !== leaf.hash) return fork(node, leaf, shift, owner);
    return new Leaf(leaf.hash, leaf.key, leaf.value, without(node, leaf.key));
  }
  const bit = bitOf(leaf.hash, shift);
  const index = indexOf(node.bitmap, bit);
  const branch = editable(node, owner);
  if ((node.bitmap & bit) === 0) {
    branch.nodes.splice(index, 0, leaf);
    branch.bitmap |= bit;
  } else {
    branch.nodes[index] = put(branch.nodes[index], shift + BITS, leaf, owner);
  }
  return branch;
}

/** Creates branches for two leaves, down to where their hashes differ. */
function fork<K, V>(
  one: Leaf<K, V>,
  other: Leaf<K, V>,
  shift: number,
  owner: Owner | undefined,
): Branch<K, V> {
  const oneBit = bitOf(one.hash, shift);
  const otherBit = bitOf(other.hash, shift);
  if (oneBit === otherBit) return new Branch(oneBit, [fork(one, other, shift + BITS, owner)], owner);
  // Compare as unsigned numbers. Bit 31 must sort last, but is negative as a signed number.
  const isFirst = oneBit >>> 0 < otherBit >>> 0;
  return new Branch<K, V>(oneBit | otherBit, isFirst ? [one, other] : [other, one], owner);
}

/**
 * Removes a key, which must exist, and returns the remaining node. A branch that is left with a single leaf is replaced
 * by that leaf.
 */
function remove<K, V>(
  node: TrieNode<K, V>,
  shift: number,
  hash: number,
  key: K,
  owner: Owner | undefined,
): TrieNode<K, V> | undefined {
  if (node instanceof Leaf) return without(node, key);
  const bit = bitOf(hash, shift);
  const index = indexOf(node.bitmap, bit);
  const rest = remove(node.nodes[index], shift + BITS, hash, key, owner);
  if (rest === undefined && node.nodes.length === 1) return undefined;
  const branch = editable(node, owner);
  if (rest === undefined) {
    branch.nodes.splice(index, 1);
    branch.bitmap &= ~bit;
  } else {
    branch.nodes[index] = rest;
  }
  const [only] = branch.nodes;
  return branch.nodes.length === 1 && only instanceof Leaf ? only : branch;
}

function without<K, V>(leaf: Leaf<K, V>, key: K): Leaf<K, V> | undefined {
  if (leaf.key === key) return leaf.next;
  return leaf.next === undefined ? leaf : new Leaf(leaf.hash, leaf.key, leaf.value, without(leaf.next, key));
}

function editable<K, V>(branch: Branch<K, V>, owner: Owner | undefined): Branch<K, V> {
  if (owner !== undefined && branch.owner === owner) return branch;
  return new Branch(branch.bitmap, [...branch.nodes], owner);
}

function* leavesOf<K, V>(node: TrieNode<K, V> | undefined): Generator<Leaf<K, V>, void> {
  if (node instanceof Branch) {
    for (const each of node.nodes) yield* leavesOf(each);
    return;
  }
  for (let leaf = node; leaf !== undefined; leaf = leaf.next) yield leaf;
}

/** An immutable set of partition ids. The ids are mostly consecutive, so they are stored as bits of 32-bit words. */
export class IdSet {
  static readonly empty = new IdSet(0, PersistentMap.empty());

  readonly size: number;
  readonly #words: PersistentMap<number, number>;

  private constructor(size: number, words: PersistentMap<number, number>) {
    this.size = size;
    this.#words = words;
  }

  has(id: number): boolean {
    return ((this.#words.get(id >>> 5) ?? 0) & (1 << (id & 31))) !== 0;
  }

  add(id: number, owner?: Owner): IdSet {
    if (this.has(id)) return this;
    const word = (this.#words.get(id >>> 5) ?? 0) | (1 << (id & 31));
    return new IdSet(this.size + 1, this.#words.set(id >>> 5, word, owner));
  }

  delete(id: number, owner?: Owner): IdSet {
    if (!this.has(id)) return this;
    const word = (this.#words.get(id >>> 5) as number) & ~(1 << (id & 31));
    const words = word === 0 ? this.#words.delete(id >>> 5, owner) : this.#words.set(id >>> 5, word, owner);
    return new IdSet(this.size - 1, words);
  }

  /** Yields the ids in ascending order. */
  *[Symbol.iterator](): Generator<number, void> {
    const indexes = [...this.#words.keys()].sort((one, other) => one - other);
    for (const index of indexes) {
      const word = this.#words.get(index) as number;
      for (let bit = 0; bit < 32; bit++) if ((word & (1 << bit)) !== 0) yield index * 32 + bit;
    }
  }
}
