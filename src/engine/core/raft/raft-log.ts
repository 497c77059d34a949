// A node's in-memory log: the latest snapshot, the entries after it, and a limited number of entries before it.
import { assert } from './assert.ts';
import type { RaftEntry, Snapshot } from './types.ts';

export class RaftLog {
  /** The latest snapshot, if there is one. It contains the effect of all entries up to its index. */
  #snapshot: Snapshot | undefined;
  /** The index of `#entries[0]`. It is at most `snapshotIndex + 1`, so that no entry is missing after the snapshot. */
  #firstIndex: number;
  #entries: RaftEntry[];

  /** The entries must be consecutive. They must contain the snapshot's last entry, or start right after it. */
  constructor(snapshot: Snapshot | undefined, entries: readonly RaftEntry[]) {
    this.#snapshot = snapshot;
    this.#firstIndex = entries[0]?.index ?? this.snapshotIndex + 1;
    // The first entry bypasses the checks of append(), because it may be older than the snapshot.
    this.#entries = entries.slice(0, 1);
    assert(
      this.#firstIndex >= 1 && this.#firstIndex <= this.snapshotIndex + 1,
      'there is a gap between the snapshot and the log',
    );
    for (const entry of entries.slice(1)) this.append(entry);
    assert(this.lastIndex >= this.snapshotIndex, 'the log ends below its snapshot');
    assert(this.termAt(this.snapshotIndex) === this.snapshotTerm, 'the log and its snapshot disagree');
  }

  get snapshot(): Snapshot | undefined {
    return this.#snapshot;
  }

  get snapshotIndex(): number {
    return this.#snapshot?.index ?? 0;
  }

  get snapshotTerm(): number {
    return this.#snapshot?.term ?? 0;
  }

  get firstIndex(): number {
    return this.#firstIndex;
  }

  get lastIndex(): number {
    return this.#firstIndex + this.#entries.length - 1;
  }

  get lastTerm(): number {
    return this.#entries.at(-1)?.term ?? this.snapshotTerm;
  }

  /** Returns the term of an entry in the log, or of the snapshot's last entry. Undefined for any other entry. */
  termAt(index: number): number | undefined {
    if (index === 0) return 0;
    const entry = this.#entries[index - this.#firstIndex];
    if (entry !== undefined) return entry.term;
    return index === this.snapshotIndex ? this.snapshotTerm : undefined;
  }

  entryAt(index: number): RaftEntry {
    const entry = this.#entries[index - this.#firstIndex];
    assert(entry !== undefined, `entry ${index} is not in the log`);
    return entry;
  }

  /** Returns the entries from `index` on that fit the limits. The first is returned even if it exceeds `maxBytes`. */
  slice(index: number, maxEntries: number, maxBytes: number): RaftEntry[] {
    const entries: RaftEntry[] = [];
    let bytes = 0;
    for (let at = index; at <= this.lastIndex && entries.length < maxEntries; at++) {
      const entry = this.entryAt(at);
      bytes += entry.data.length;
      if (entries.length > 0 && bytes > maxBytes) break;
      entries.push(entry);
    }
    return entries;
  }

  /** Raft's election restriction: whether a log with this end is at least as up to date as this one. */
  isUpToDate(lastIndex: number, lastTerm: number): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex);
  }

  append(entry: RaftEntry): void {
    assert(entry.index === this.lastIndex + 1, `entry ${entry.index} does not follow ${this.lastIndex}`);
    assert(entry.term >= this.lastTerm, `the term decreases at entry ${entry.index}`);
    this.#entries.push(entry);
  }

  truncateFrom(index: number): void {
    assert(index > this.snapshotIndex, `entry ${index} is in the snapshot`);
    assert(index <= this.lastIndex, `there is no entry ${index} to remove`);
    this.#entries.length = index - this.#firstIndex;
  }

  /** Replaces the snapshot by a newer one of this log, and drops the entries below `firstIndex`. */
  compact(snapshot: Snapshot, firstIndex: number): void {
    assert(snapshot.index > this.snapshotIndex, 'a snapshot is older than the previous one');
    assert(this.termAt(snapshot.index) === snapshot.term, 'a snapshot belongs to another log');
    assert(
      firstIndex >= this.#firstIndex && firstIndex <= snapshot.index + 1,
      'entries above the snapshot are dropped',
    );
    this.#entries.splice(0, firstIndex - this.#firstIndex);
    this.#firstIndex = firstIndex;
    this.#snapshot = snapshot;
  }

  /** Replaces the whole log by the leader's snapshot. */
  restart(snapshot: Snapshot): void {
    assert(snapshot.index > this.snapshotIndex, 'a snapshot is older than the previous one');
    this.#entries = [];
    this.#firstIndex = snapshot.index + 1;
    this.#snapshot = snapshot;
  }

  /**
   * Returns the hint that a follower sends when it rejects an append: the term of its entry at `index`, and its first
   * index in that term. With this hint, the leader can skip back by a whole term.
   */
  conflictAt(index: number): { readonly term: number; readonly index: number } {
    const term = this.termAt(index);
    if (term === undefined) return { term: 0, index: this.lastIndex + 1 };
    let first = index;
    while (first > this.#firstIndex && this.termAt(first - 1) === term) first--;
    return { term, index: first };
  }

  /**
   * Returns the index from which the leader resends after a follower has rejected an append. If the leader has entries
   * of the conflicting term, it continues after the last of them. Otherwise it uses the follower's index.
   */
  nextAfter(conflict: { readonly term: number; readonly index: number }, rejectedIndex: number): number {
    if (conflict.term > 0) {
      for (let at = Math.min(rejectedIndex, this.lastIndex); at >= this.#firstIndex; at--) {
        const term = this.entryAt(at).term;
        if (term === conflict.term) return at + 1;
        if (term < conflict.term) break;
      }
    }
    return conflict.index;
  }
}
