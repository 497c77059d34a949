// A node's in-memory log. Most entries below the snapshot are dropped.
import { assert } from './assert.ts';
import type { RaftEntry, Snapshot } from './types.ts';

export class RaftLog {
  /** Contains the effect of all entries up to its index. Undefined if there was none yet. */
  #snapshot: Snapshot | undefined;
  /** The index of `entries[0]`. At most one above the snapshot's, so that there is no gap. */
  #firstIndex: number;
  #entries: RaftEntry[];

  /** The entries must be consecutive and join the snapshot. See Persist.restartAt. */
  constructor(snapshot: Snapshot | undefined, entries: readonly RaftEntry[]) {
    this.#snapshot = snapshot;
    this.#firstIndex = entries[0]?.index ?? this.snapshotIndex + 1;
    // The first entry may lie below the snapshot.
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

  /** Returns undefined if the entry is not in the log, or was compacted. */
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

  /** Returns the entries from `index` on, within the limits, but at least one if there is any. */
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

  /** A follower's hint after a mismatch: its term at `index`, and the first index of that term. */
  conflictAt(index: number): { readonly term: number; readonly index: number } {
    const term = this.termAt(index);
    if (term === undefined) return { term: 0, index: this.lastIndex + 1 };
    let first = index;
    while (first > this.#firstIndex && this.termAt(first - 1) === term) first--;
    return { term, index: first };
  }

  /** Returns where the leader continues after a conflict: after its own last entry of that term, if any. */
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
