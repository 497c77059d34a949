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
 * Limits that keep a search from blocking the broker's other clients: the decompressed size of a batch, and the number
 * of decoded batches. A search has to decode another batch whenever a header matches the timestamp but no record does.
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
    if (segment.isKnownBefore(timestamp)) continue;
    if (!segment.isIndexLoaded) limitIndexes(segments, segment);
    // A batch can match without having a matching record, if compaction removed that record. The search then continues
    // with the next batch.
    for (const { bytes, at } of segment.batchesSince(timestamp)) {
      // Ignore the records below the log's start, which may lie in the middle of a batch.
      const isRetained = nextOffset(bytes, at) > logStart;
      if (isRetained && budget.batches-- <= 0) {
        // The budget is used up, so return the start of the batch. That may be too early, but it skips no matching
        // record.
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
 * Finds the first record of the batch at `at`, from the offset `from` on, that is not older than `timestamp`. If the
 * batch is invalid or too large, returns the batch's base offset, or `from` if that is higher. A consumer that starts
 * there misses no record, and detects an invalid batch itself.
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
