import type { HardState, Persist, RaftEntry, Snapshot } from '../../src/engine/core/raft/index.ts';

/** What the files of a voter must hold, according to what was persisted. */
export class DurableModel {
  hardState: HardState | undefined;
  snapshot: Snapshot | undefined;
  /** Entries below it may be deleted. */
  firstIndex = 1;
  entries: RaftEntry[] = [];
  /** The write that is under way. After a crash it may be there or not. */
  inFlight: Persist | undefined;

  get end(): number {
    return this.firstIndex + this.entries.length;
  }

  entryAt(index: number): RaftEntry | undefined {
    return this.entries[index - this.firstIndex];
  }

  /** Whether the log or the snapshot has the entry. */
  holds(index: number, term: number): boolean {
    if (this.snapshot !== undefined && index <= this.snapshot.index) return true;
    return this.entryAt(index)?.term === term;
  }

  begin(persist: Persist): void {
    this.inFlight = { ...persist, entries: [...persist.entries] };
  }

  settle(): void {
    if (this.inFlight === undefined) return;
    const { hardState, snapshot, restartAt, truncateFrom, entries, firstIndex } = this.inFlight;
    this.inFlight = undefined;
    if (hardState !== undefined) this.hardState = hardState;
    if (snapshot !== undefined) this.snapshot = snapshot;
    if (restartAt !== undefined) {
      this.firstIndex = restartAt;
      this.entries = [];
    }
    if (truncateFrom !== undefined) this.entries.length = Math.max(0, truncateFrom - this.firstIndex);
    for (const entry of entries) this.entries.push(entry);
    if (firstIndex !== undefined && firstIndex > this.firstIndex) {
      this.entries.splice(0, firstIndex - this.firstIndex);
      this.firstIndex = firstIndex;
    }
  }

  /** After a crash: takes over what was found in the files. */
  adopt(
    hardState: HardState | undefined,
    snapshot: Snapshot | undefined,
    entries: readonly RaftEntry[],
  ): void {
    this.inFlight = undefined;
    this.hardState = hardState;
    this.snapshot = snapshot;
    this.firstIndex = entries[0]?.index ?? (snapshot?.index ?? 0) + 1;
    this.entries = [...entries];
  }
}
