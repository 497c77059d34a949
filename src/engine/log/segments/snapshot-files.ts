import type { ProducerStates } from '../../core/replication/producer-states.ts';
import { readWhole, writeWhole } from '../files/checkpoint-files.ts';
import type { Disk, DiskFile } from '../files/disk.ts';
import { baseOffsetOf, SNAPSHOT_SUFFIX, segmentFile } from '../files/file-names.ts';
import { decodeProducers, encodeProducers } from './producer-snapshot.ts';

/**
 * How many old files are kept for reuse: about as many as a log with little retention writes in a
 * housekeeping round.
 */
const STRAYS_KEPT = 4;

/** A snapshot that is not on the disk yet. */
interface Kept {
  readonly states: ProducerStates;
  readonly leaderEpoch: number;
  /** Whether its file may exist already. */
  isBegun: boolean;
  /** Whether its file is complete. It may not be on the device yet. */
  isWritten: boolean;
}

/**
 * The snapshots of a log's producers, each at an offset. They are in memory until they are written to their
 * files.
 */
export class SnapshotFiles {
  readonly #disk: Disk;
  readonly #directory: string;
  /** Returns the leader epoch of the batch at an offset, or -1 if it is unknown. */
  readonly #epochAt: (offset: number) => number;
  /**
   * Maps an offset to its snapshot, or to undefined if that is on the disk. The map itself is undefined until
   * the directory was listed.
   */
  #snapshots: Map<number, Kept | undefined> | undefined;
  /** Offsets of files from before the log's start. They are reused, because creating a file costs more. */
  readonly #strays: number[] = [];
  readonly #unsynced = new Map<number, Kept>();

  /** `names` are the files in the directory, if they are known. */
  constructor(
    disk: Disk,
    directory: string,
    names: Iterable<string> | undefined,
    epochAt: (offset: number) => number,
  ) {
    this.#disk = disk;
    this.#directory = directory;
    this.#epochAt = epochAt;
    if (names !== undefined) this.#snapshots = snapshotsIn(names);
  }

  /** Whether it is known, without looking at the disk, that there are no snapshots. */
  get areNone(): boolean {
    return this.#snapshots?.size === 0;
  }

  /** Returns the offset of the newest snapshot up to `end`, or -1 if there is none. */
  newest(end = Number.POSITIVE_INFINITY): number {
    let newest = -1;
    for (const offset of this.#listed().keys()) if (offset > newest && offset <= end) newest = offset;
    return newest;
  }

  has(offset: number): boolean {
    return this.#listed().has(offset);
  }

  /** Whether a snapshot from `first` up to `end` is at least written, or synced too. */
  hasStored(first: number, end: number, least: 'written' | 'synced'): boolean {
    for (const [offset, kept] of this.#listed()) {
      if (offset < first || offset > end) continue;
      if (kept === undefined || (kept.isWritten && least === 'written')) return true;
    }
    return false;
  }

  /**
   * Returns the newest snapshot from `first` up to `end`. Removes those that are damaged, or belong to
   * another leader epoch.
   */
  latest(
    first: number,
    end: number,
  ): { readonly offset: number; readonly states: ProducerStates } | undefined {
    const offsets = [...this.#listed().keys()].filter((offset) => offset >= first && offset <= end);
    for (const offset of offsets.sort((one, other) => other - one)) {
      const states = this.#read(offset);
      if (states !== undefined) return { offset, states };
    }
    return undefined;
  }

  keep(offset: number, states: ProducerStates, leaderEpoch = this.#epochAt(offset - 1)): void {
    const listed = this.#listed();
    const isBegun = listed.has(offset) && listed.get(offset)?.isBegun !== false;
    listed.set(offset, { states: states.copy(), leaderEpoch, isBegun, isWritten: false });
  }

  /** Writes and syncs the snapshots in memory whose offsets are wanted. Returns whether there were any. */
  async write(isWanted: (offset: number) => boolean = () => true): Promise<boolean> {
    const unwritten = [...(this.#snapshots ?? [])].filter(
      ([offset, kept]) => kept !== undefined && isWanted(offset),
    );
    await Promise.all(unwritten.map(([offset, kept]) => this.#write(offset, kept as Kept)));
    return unwritten.length > 0;
  }

  /** Writes the snapshot at this offset. It is synced with the log. */
  writeNow(offset: number): void {
    const kept = this.#listed().get(offset);
    if (kept === undefined) return;
    this.#begin(offset, kept).close();
    kept.isWritten = true;
    if (this.#disk.isKept) this.#unsynced.set(offset, kept);
    else this.#listed().set(offset, undefined);
  }

  /** Syncs the snapshots that writeNow() has written. */
  async sync(): Promise<void> {
    if (this.#unsynced.size === 0) return;
    await Promise.all([...this.#unsynced].map(([offset, kept]) => this.#sync(offset, kept)));
  }

  /** Removes all snapshots but the newest one, and those at these offsets. */
  removeOthers(offsets: ReadonlySet<number>): void {
    const newest = this.newest();
    for (const offset of [...this.#listed().keys()])
      if (offset !== newest && !offsets.has(offset)) this.#remove(offset);
  }

  /** Removes the snapshots beyond `end`. */
  truncateTo(end: number): void {
    for (const offset of this.#listed().keys()) if (offset > end) this.#remove(offset);
  }

  /** Notes that the log begins at `offset`. The files of earlier snapshots may be reused. */
  dropBelow(offset: number): void {
    for (const [known, kept] of this.#listed()) {
      if (known >= offset) continue;
      this.#listed().delete(known);
      if (kept === undefined || kept.isBegun) this.#strays.push(known);
    }
  }

  /** Removes files that were kept for reuse: all of them, or only the surplus. */
  removeStrays(which: 'all' | 'surplus'): void {
    this.#removeFiles(this.#strays.splice(which === 'all' ? 0 : STRAYS_KEPT));
  }

  #read(offset: number): ProducerStates | undefined {
    const kept = this.#listed().get(offset);
    if (kept !== undefined) return kept.states.copy();
    const bytes = readWhole(this.#disk, this.#path(offset));
    const snapshot = bytes === undefined ? undefined : decodeProducers(bytes);
    const { states, place } = snapshot ?? {};
    const epoch = this.#epochAt(offset - 1);
    const isAnother = epoch !== -1 && place !== undefined && place.leaderEpoch !== epoch;
    if (states !== undefined && (place === undefined || (place.offset === offset && !isAnother))) {
      states.restoredAt(offset);
      return states;
    }
    this.#remove(offset);
    return undefined;
  }

  async #write(offset: number, kept: Kept): Promise<void> {
    const file = this.#begin(offset, kept);
    try {
      if (this.#disk.isKept) await file.sync();
    } finally {
      file.close();
    }
    this.#synced(offset, kept);
  }

  async #sync(offset: number, kept: Kept): Promise<void> {
    // The snapshot may have been removed since.
    const listed = this.#listed();
    if (listed.has(offset) && listed.get(offset)?.isBegun !== false) {
      const file = this.#disk.open(this.#path(offset));
      await file.sync().finally(() => file.close());
    }
    this.#synced(offset, kept);
  }

  #synced(offset: number, kept: Kept): void {
    if (this.#unsynced.get(offset) === kept) this.#unsynced.delete(offset);
    // A truncation may have removed the snapshot meanwhile.
    if (this.#snapshots?.get(offset) === kept) this.#snapshots.set(offset, undefined);
  }

  /** Writes the file of a snapshot, without a sync. */
  #begin(offset: number, kept: Kept): DiskFile {
    kept.isBegun = true;
    const { states, leaderEpoch } = kept;
    const stray = this.#strays.pop();
    if (stray !== undefined) this.#disk.rename(this.#path(stray), this.#path(offset));
    const file = this.#disk.open(this.#path(offset), 'create');
    try {
      writeWhole(file, encodeProducers(states, { offset, leaderEpoch }));
    } catch (error) {
      file.close();
      throw error;
    }
    return file;
  }

  #remove(offset: number): void {
    const kept = this.#listed().get(offset);
    this.#listed().delete(offset);
    if (kept === undefined || kept.isBegun) this.#removeFiles([offset]);
  }

  #removeFiles(offsets: readonly number[]): void {
    for (const offset of offsets) this.#disk.remove(this.#path(offset));
  }

  #listed(): Map<number, Kept | undefined> {
    this.#snapshots ??= snapshotsIn(this.#disk.list(this.#directory));
    return this.#snapshots;
  }

  #path(offset: number): string {
    return `${this.#directory}/${segmentFile(offset, SNAPSHOT_SUFFIX)}`;
  }
}

function snapshotsIn(names: Iterable<string>): Map<number, undefined> {
  const found = new Map<number, undefined>();
  for (const name of names) {
    const offset = baseOffsetOf(name, SNAPSHOT_SUFFIX);
    if (offset !== undefined) found.set(offset, undefined);
  }
  return found;
}
