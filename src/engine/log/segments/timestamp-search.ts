import type { TimestampedOffset } from '../../common/types.ts';
import {
  BatchAttribute,
  CorruptBatchError,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readBaseTimestamp,
  readMaxTimestamp,
} from '../batch/record-batch.ts';
import { RecordWalker, sectionOf } from '../compaction/compaction-records.ts';
import { limitIndexes, type Segment } from './segment.ts';

/**
 * A search must not block a broker's other clients. So it limits how much of a batch it decompresses, and how
 * many batches it reads whose header claims a newer record than they have.
 */
const MAX_SEARCH_DECOMPRESSED_BYTES = 8 << 20;
const MAX_DECODED_BATCHES = 4;

/** How many batches a search may still decode. After that it returns the start of the batch that it finds. */
export interface SearchBudget {
  batches: number;
}

/** Finds the first record of a log between `logStart` and `end` that is not older than `timestamp`. */
export function firstRecordSince(
  segments: readonly Segment[],
  timestamp: number,
  logStart: number,
  end: number,
  budget: SearchBudget = { batches: MAX_DECODED_BATCHES },
): TimestampedOffset | undefined {
  for (const segment of segments) {
    if (!segment.isIndexLoaded) limitIndexes(segments, segment);
    // A batch may have its timestamp from a record that compaction has removed, so the search goes on after it.
    for (const { bytes, at } of segment.batchesSince(timestamp)) {
      // Deleted records do not count, even those in the first batch that is left.
      const isRetained = nextOffset(bytes, at) > logStart;
      if (isRetained && budget.batches-- <= 0) {
        // A reader that starts here misses nothing.
        const offset = Math.max(readBaseOffset(bytes, at), logStart);
        return offset < end ? { offset, timestamp: readMaxTimestamp(bytes, at) } : undefined;
      }
      const record = isRetained ? firstRecordIn(bytes, at, timestamp, logStart) : undefined;
      if (record !== undefined) return record.offset < end ? record : undefined;
    }
  }
  return undefined;
}

/**
 * Finds the first record of the batch at `at`, from the offset `from` on, that is not older than `timestamp`.
 * If the batch is invalid or too large, returns the first of these offsets: a reader that starts there misses
 * nothing, and gets the error.
 */
export function firstRecordIn(
  bytes: Uint8Array,
  at: number,
  timestamp: number,
  from = 0,
): TimestampedOffset | undefined {
  const newest = readMaxTimestamp(bytes, at);
  if (newest < timestamp) return undefined;
  const base = readBaseOffset(bytes, at);
  const isAppendTime = (readAttributes(bytes, at) & BatchAttribute.LOG_APPEND_TIME) !== 0;
  const baseTimestamp = readBaseTimestamp(bytes, at);
  let found: TimestampedOffset | undefined;
  try {
    const section = sectionOf(bytes, at, MAX_SEARCH_DECOMPRESSED_BYTES);
    // The loop goes through all records, because some corrupt batches are only detected at their end.
    for (const records = new RecordWalker(section, bytes, at); records.next(); ) {
      const offset = base + records.offsetDelta;
      const recordTimestamp = isAppendTime ? newest : baseTimestamp + records.timestampDelta;
      if (found === undefined && offset >= from && recordTimestamp >= timestamp)
        found = { offset, timestamp: recordTimestamp };
    }
  } catch (error) {
    if (!(error instanceof CorruptBatchError)) throw error;
    return { offset: Math.max(base, from), timestamp: newest };
  }
  return found;
}
