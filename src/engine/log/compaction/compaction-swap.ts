// Replaces segments by their compacted versions, so that a crash between any two steps leaves either the old
// ones or the new ones. The suffixes are Kafka's:
//
//   .cleaned   being written: the next start removes it
//   .swap      complete and durable under this name: the next start finishes the swap
//
//   1  X.log.cleaned is synced, and so are its indexes, which include their seal
//   2  the indexes are renamed to .swap, and the log last, so that a .log.swap always has its indexes
//   3  the directory is synced: from now on the swap happens, even after a crash
//   4  the replaced segments are removed, except for the one with the same name
//   5  the indexes are renamed to their final names, and the log last, over the old one
//
// Steps 4 and 5 run synchronously on the broker thread, so that no reader finds a segment missing.
// Journalling file systems persist the changes of one directory in order.

import { syncFile } from '../files/checkpoint-files.ts';
import type { Disk } from '../files/disk.ts';
import {
  baseOffsetsIn,
  INDEX_SUFFIXES,
  LOG_SUFFIX,
  SEAL_SUFFIX,
  segmentFile,
  segmentPath,
} from '../files/file-names.ts';
import { scan } from '../segments/scan.ts';
import { readSeal } from '../segments/seal.ts';
import { Segment } from '../segments/segment.ts';
import type { SegmentLog } from '../segments/segment-log.ts';

export const CLEANED_SUFFIX = '.cleaned';
export const SWAP_SUFFIX = '.swap';

/** The suffixes of a segment's files. The `.log` file comes last, because renaming it commits the swap. */
const SUFFIXES = [...INDEX_SUFFIXES, LOG_SUFFIX];

export interface SealedSegment {
  readonly baseOffset: number;
  /** The offset after the segment's last batch. */
  readonly nextOffset: number;
  readonly bytes: number;
}

/** A compacted segment, and the segments that it replaces. */
export interface CleanedGroup {
  /** The base offset of the new segment, and of the first one that it replaces. */
  readonly baseOffset: number;
  /** The offset after the last batch, which compaction does not change. */
  readonly nextOffset: number;
  /** The base offsets of the replaced segments. */
  readonly replaced: readonly number[];
  readonly bytes: number;
  readonly maxTimestamp: number;
}

/** The log whose segments are replaced. */
export interface SwapOwner {
  /** Whether the log still has the segments of the group, unchanged. The log can change during a sync. */
  stillHas(group: CleanedGroup): boolean;
  /** Called synchronously after the files are replaced. */
  swapped(group: CleanedGroup): void;
}

/**
 * Replaces each group of segments with its compacted version, oldest first. If the segments of a group were changed or
 * removed meanwhile, that group and all later groups are discarded. A later group may lack a tombstone that is still
 * needed for the records of the discarded group.
 *
 * Returns true if all groups were replaced. Only then may the log's `cleanedTo` advance. Each group waits for
 * `whenReady`, so that the trash can keep up.
 */
export async function swapIn(
  disk: Disk,
  directory: string,
  groups: readonly CleanedGroup[],
  owner: SwapOwner,
  whenReady?: () => Promise<void>,
): Promise<boolean> {
  let isComplete = true;
  for (const group of groups) {
    await whenReady?.();
    isComplete &&= await swapGroup(disk, directory, group, owner);
    if (!isComplete) dropCleaned(disk, directory, group.baseOffset);
  }
  return isComplete;
}

/** Returns false if the log has changed meanwhile. */
async function swapGroup(
  disk: Disk,
  directory: string,
  group: CleanedGroup,
  owner: SwapOwner,
): Promise<boolean> {
  const path = (suffix: string): string => segmentPath(directory, group.baseOffset, suffix);
  const names = disk.list(directory);
  const written = SUFFIXES.filter((suffix) =>
    names.includes(`${segmentFile(group.baseOffset, suffix)}${CLEANED_SUFFIX}`),
  );
  for (const suffix of written) await syncFile(disk, `${path(suffix)}${CLEANED_SUFFIX}`);
  if (!owner.stillHas(group)) return false;
  for (const suffix of written) {
    disk.rename(`${path(suffix)}${CLEANED_SUFFIX}`, `${path(suffix)}${SWAP_SUFFIX}`);
  }
  await disk.syncDirectory(directory);
  if (!owner.stillHas(group)) return false;
  replaceSegments(disk, directory, group.baseOffset, group.nextOffset);
  owner.swapped(group);
  return true;
}

/** Removes the files that compaction has written for a group, complete or not. */
export function dropCleaned(disk: Disk, directory: string, baseOffset: number): void {
  for (const kind of [SWAP_SUFFIX, CLEANED_SUFFIX]) {
    // Remove the `.log` file first. If a crash then leaves the indexes behind, the next start removes them.
    for (const suffix of [LOG_SUFFIX, ...INDEX_SUFFIXES])
      disk.remove(`${directory}/${segmentFile(baseOffset, suffix)}${kind}`);
  }
}

/**
 * Finishes swaps that a crash interrupted. Call it before opening a log. A corrupt `.swap` file is left in place. If
 * some of the old segments are already gone, the repair of the log can copy valid batches from that file.
 */
export function finishSwaps(disk: Disk, directory: string): void {
  const suffix = `${LOG_SUFFIX}${SWAP_SUFFIX}`;
  for (const base of baseOffsetsIn(disk.list(directory), suffix)) {
    const seal = segmentPath(directory, base, SEAL_SUFFIX);
    const file = disk.open(segmentPath(directory, base, suffix));
    let end: number | undefined;
    try {
      const sealed = readSeal(disk, `${seal}${SWAP_SUFFIX}`, file.size) ?? readSeal(disk, seal, file.size);
      if (scan(file, { position: 0, offset: base }).nextOffset === sealed?.nextOffset)
        end = sealed.nextOffset;
    } finally {
      file.close();
    }
    if (end !== undefined) replaceSegments(disk, directory, base, end);
  }
}

/** Does steps 4 and 5 from the top of this file, or what is left of them after a crash. */
function replaceSegments(disk: Disk, directory: string, baseOffset: number, nextOffset: number): void {
  const names = disk.list(directory);
  for (const base of baseOffsetsIn(names, LOG_SUFFIX)) {
    if (base <= baseOffset || base >= nextOffset) continue;
    for (const suffix of SUFFIXES) disk.remove(segmentPath(directory, base, suffix));
  }
  for (const suffix of SUFFIXES) {
    const name = segmentFile(baseOffset, suffix);
    if (names.includes(`${name}${SWAP_SUFFIX}`))
      disk.rename(`${directory}/${name}${SWAP_SUFFIX}`, `${directory}/${name}`);
  }
}

/** The segments that a compaction reads. Retention and truncation may remove them from the log meanwhile. */
export class SourceSegments implements SwapOwner {
  readonly #log: SegmentLog;
  /** The size of each segment when the compaction began. */
  readonly #bytes = new Map<Segment, number>();

  constructor(log: SegmentLog, segments: readonly SealedSegment[]) {
    this.#log = log;
    const bases = new Set(segments.map(({ baseOffset }) => baseOffset));
    for (const segment of log.sealed)
      if (bases.has(segment.baseOffset)) this.#bytes.set(segment, segment.bytes);
  }

  /** Whether the log still has all of these segments, unchanged. */
  get isIntact(): boolean {
    const present = new Set(this.#log.sealed);
    for (const segment of this.#bytes.keys())
      if (!present.has(segment) || !this.#isUnchanged(segment)) return false;
    return true;
  }

  stillHas(group: CleanedGroup): boolean {
    const segments = this.#segmentsOf(group);
    return (
      segments.length === group.replaced.length &&
      segments.every(
        (segment, index) => segment.baseOffset === group.replaced[index] && this.#isUnchanged(segment),
      )
    );
  }

  swapped(group: CleanedGroup): void {
    const replaced = this.#segmentsOf(group);
    const { files, directory, config } = this.#log;
    const cleaned = new Segment(files, directory, group.baseOffset, config);
    cleaned.adopt(group);
    this.#log.replace(replaced, cleaned);
    this.#log.producers.onCompacted(cleaned.nextOffset);
  }

  #segmentsOf({ baseOffset: from, nextOffset }: CleanedGroup): Segment[] {
    return this.#log.sealed.filter(({ baseOffset }) => baseOffset >= from && baseOffset < nextOffset);
  }

  #isUnchanged(segment: Segment): boolean {
    return this.#bytes.get(segment) === segment.bytes && segment.corruption === undefined;
  }
}
