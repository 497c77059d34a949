import { groupSegments } from './compaction.ts';
import type { SealedSegment } from './compaction-swap.ts';

export interface AgedSegment extends SealedSegment {
  /** The largest timestamp of the first batch. `maxTimestamp` is the largest of all batches. */
  readonly firstTimestamp: number;
  readonly maxTimestamp: number;
}

export interface CompactionSettings {
  readonly 'min.cleanable.dirty.ratio': number;
  readonly 'min.compaction.lag.ms': number;
  readonly 'max.compaction.lag.ms': number;
  readonly 'segment.bytes': number;
}

/** Small segments are merged if that saves this many files, or at least half of them. */
const MIN_FILES_SAVED = 8;

export interface CompactionState {
  /** The offset up to which the log is already compacted. The rest of the log is called *dirty*. */
  readonly cleanedTo: number;
  readonly lastStableOffset: number;
  /** Returns the age of a record timestamp, in milliseconds. */
  ageOf(timestamp: number): number;
}

export interface CompactionPlan {
  readonly segments: readonly SealedSegment[];
  readonly firstDirtyOffset: number;
  readonly uncleanableFrom: number;
  /** The fraction of the bytes that is not compacted yet. The log with the largest ratio is compacted first. */
  readonly dirtyRatio: number;
}

/**
 * Plans the next compaction of a log. If too little of the log is dirty, or the dirty part is too recent, plans only a
 * merge of small segments. Returns undefined if there is nothing to do.
 */
export function planCompaction(
  sealed: readonly AgedSegment[],
  state: CompactionState,
  settings: CompactionSettings,
): CompactionPlan | undefined {
  const { cleanedTo, lastStableOffset } = state;
  const lagMs = settings['min.compaction.lag.ms'];
  const segments: SealedSegment[] = [];
  let cleanBytes = 0;
  let dirtyBytes = 0;
  let cleanSegments = 0;
  const dirty: AgedSegment[] = [];
  for (const segment of sealed) {
    const { baseOffset, nextOffset, bytes } = segment;
    // Stop at the first segment that is too recent. `maxTimestamp` may have to read an index file, so it is used only
    // if a minimum lag is set.
    if (nextOffset > lastStableOffset || (lagMs > 0 && state.ageOf(segment.maxTimestamp) < lagMs)) break;
    if (bytes === 0) continue;
    segments.push({ baseOffset, nextOffset, bytes });
    if (nextOffset <= cleanedTo) {
      cleanBytes += bytes;
      cleanSegments += 1;
    } else {
      dirtyBytes += bytes;
      dirty.push(segment);
    }
  }
  const merge = (): CompactionPlan | undefined =>
    planMerge(segments.slice(0, cleanSegments), cleanedTo, settings['segment.bytes']);
  if (dirtyBytes === 0) return merge();
  const dirtyRatio = dirtyBytes / (cleanBytes + dirtyBytes);
  // `firstTimestamp` may have to read the segment, so it is used only if the ratio does not decide.
  const isOverdue = ({ firstTimestamp }: AgedSegment): boolean =>
    state.ageOf(firstTimestamp) > settings['max.compaction.lag.ms'];
  if (dirtyRatio < settings['min.cleanable.dirty.ratio'] && !dirty.some(isOverdue)) return merge();
  const [first] = segments;
  const last = segments[segments.length - 1];
  return {
    segments,
    // Retention may have dropped segments beyond the checkpoint.
    firstDirtyOffset: Math.max(cleanedTo, first.baseOffset),
    uncleanableFrom: last.nextOffset,
    dirtyRatio,
  };
}

/**
 * Plans a merge of the small segments that earlier compactions left behind. A compaction groups segments by their
 * original sizes, so its output can be far smaller than `segment.bytes`. Returns undefined if a merge would save too
 * few files.
 */
function planMerge(
  segments: readonly SealedSegment[],
  cleanedTo: number,
  segmentBytes: number,
): CompactionPlan | undefined {
  const groups = groupSegments({ segments, segmentBytes }, cleanedTo).length;
  const saved = segments.length - groups;
  if (saved < MIN_FILES_SAVED && (saved === 0 || groups > saved)) return undefined;
  return { segments, firstDirtyOffset: cleanedTo, uncleanableFrom: cleanedTo, dirtyRatio: 0 };
}
