// Functions on the list of a log's segments.
import type { Extent } from '../../common/types.ts';
import { batchBytes, matchesCrc, readBaseOffset } from '../batch/record-batch.ts';
import { DamagedSegmentError, type Segment } from './segment.ts';

/** How many stored indexes of sealed segments a log keeps in memory. */
const LOADED_INDEXES_MAX = 4;

/** Returns the index of the segment that holds `offset`, or of the last one before it. */
export function indexOfSegment(segments: readonly Segment[], offset: number): number {
  let low = 0;
  let high = segments.length - 1;
  while (low < high) {
    const middle = (low + high + 1) >>> 1;
    if (segments[middle].baseOffset <= offset) low = middle;
    else high = middle - 1;
  }
  return low;
}

/** Drops stored indexes from memory, because that of `wanted` is about to be loaded. */
export function limitIndexes(segments: readonly Segment[], wanted: Segment): void {
  const loaded = segments.filter((segment) => segment.isIndexStored && segment.isIndexLoaded);
  for (const segment of loaded.slice(0, Math.max(0, loaded.length - LOADED_INDEXES_MAX + 1)))
    if (segment !== wanted) segment.forgetIndex();
}

/**
 * Returns the batches of a read up to the first that does not match its checksum. Throws if there are none.
 */
export function soundPart(segment: Segment, { bytes, from, to: end }: Extent): Extent {
  let to = from;
  while (to < end && matchesCrc(bytes, to)) to += batchBytes(bytes, to);
  if (to > from) return { bytes, from, to };
  const base = readBaseOffset(bytes, from);
  const position = segment.find(base)?.position ?? 0;
  const sentence = `The batch at offset ${base} does not match its checksum. A reader has noticed it.`;
  throw new DamagedSegmentError(segment.path, position, sentence, base);
}
