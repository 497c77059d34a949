import { crc32c } from '../../../native-free/crc32c/index.ts';
import { DEFAULT_MESSAGE_BYTES } from '../../engine/common/limits.ts';
import type { Replica } from '../../engine/core/replication/replica.ts';
import { decompressAny } from '../../engine/log/batch/codecs.ts';
import { BatchAttribute, batchBytes } from '../../engine/log/batch/record-batch.ts';
import { readRecords } from '../../engine/log/batch/record-batch-reader.ts';
import { BatchWriter } from '../../engine/log/batch/record-batch-writer.ts';
import type { JobMove, JobQueue } from '../core/job-queue.ts';
import type { JobSpan } from '../core/job-spans.ts';
import type { JobReader } from './job-batches.ts';

/**
 * A deletion costs a file write and a round trip to the followers, so it has to free at least this much, or
 * this fraction of a segment.
 */
const MIN_DELETE_BYTES = 1 << 20;
const MIN_DELETE_FRACTION = 1 / 16;
/** Jobs are only copied if the log has more than this many segments. */
const MIN_SEGMENTS = 2;
/** The fraction of a log, from its start, whose jobs are copied together. */
const OLD_FRACTION = 1 / 4;
/**
 * Jobs are only copied if at most this share of that fraction is unfinished, so copies are few compared with
 * new jobs.
 */
const MAX_UNFINISHED_SHARE = 1 / 8;
const MAX_COPIES = 1_000;

/** Whether deleting the log up to this offset frees enough. */
export function isWorthDeleting({ log, config }: Replica, end: number): boolean {
  const bytes = ((end - log.logStart) / Math.max(1, log.leo - log.logStart)) * log.bytes;
  return bytes >= Math.min(MIN_DELETE_BYTES, MIN_DELETE_FRACTION * config['segment.bytes']);
}

/** Returns where the oldest part of a log ends, or -1 if the log is short. */
export function endOfOldPart({ log, config }: Replica): number {
  if (log.bytes < MIN_SEGMENTS * config['segment.bytes']) return -1;
  return log.logStart + (log.leo - log.logStart) * OLD_FRACTION;
}

/**
 * Returns the old jobs that keep the start of a log from being deleted: jobs with a long delay, and dead
 * letters. Returns none if they are too many.
 */
export function jobsToMove(queue: JobQueue, logStart: number, end: number): JobSpan[] {
  const found: JobSpan[] = [];
  let unfinished = 0;
  for (let span = queue.oldest; span !== undefined && span.from < end; span = queue.since(span.to)) {
    // copyJobs() takes as many of the last ones as fit.
    if (unfinished < MAX_COPIES) found.push(span);
    unfinished += Math.min(span.to, end) - span.from;
    // A running job cannot move, because its worker knows it by its offset.
    if (span.state === 'running' || unfinished > (end - logStart) * MAX_UNFINISHED_SHARE) return [];
  }
  return found;
}

/**
 * Copies jobs into a new batch, which will begin at offset `base`. The copies only count as jobs once the
 * moves are logged, after the batch. So a crash between the two does no harm.
 */
export function copyJobs(
  spans: readonly JobSpan[],
  reader: JobReader,
  base: number,
): { readonly batch: Uint8Array; readonly moves: readonly JobMove[] } | undefined {
  const writer = new BatchWriter(DEFAULT_MESSAGE_BYTES);
  writer.setAttributes(BatchAttribute.JOB_COPIES);
  const moves: JobMove[] = [];
  const capacity = { jobs: MAX_COPIES, bytes: DEFAULT_MESSAGE_BYTES, isEmpty: true };
  let isFull = false;
  for (const { from, to, state, attempts, untilMs, reason, priority, maxAttempts, idShift } of spans) {
    const pieces: Uint8Array[] = [];
    const end = reader.read(from, to, capacity, pieces);
    for (const bytes of pieces) {
      for (let at = 0; at < bytes.length; at += batchBytes(bytes, at)) {
        readRecords(
          bytes,
          at,
          bytes.length,
          (offset, timestamp, key, value, headers) => {
            if (isFull || offset < from || offset >= end) return;
            isFull = !writer.tryAppend(timestamp, key, value, headers);
            if (isFull) return;
            const copy = base + moves.length;
            const id = offset + idShift;
            moves.push({ from: offset, state, attempts, untilMs, reason, copy, id, priority, maxAttempts });
          },
          { decompress: decompressAny },
        );
      }
    }
    if (isFull || end < to) break;
  }
  if (moves.length === 0) return undefined;
  writer.finishWithCrc(crc32c);
  return { batch: writer.bytesView(), moves };
}
