import { logPolicy, type TopicConfig } from '../../common/config.ts';
import type { PartitionInfo } from '../../common/types.ts';
import type { ClosedLog } from '../files/closed-logs.ts';
import { EpochList } from '../files/epoch-list.ts';
import type { OpenFiles } from '../files/open-files.ts';
import { Segment } from '../segments/segment.ts';
import { SegmentLog } from '../segments/segment-log.ts';

// Logs that need no recovery: new ones, and those that the last run closed. open-log.ts opens all others.

/**
 * Returns the offset that a log must reach: the lower of the two checkpoints. Neither has a checksum, so
 * corruption may have made one of them too high.
 */
export function knownEnd(recoveryPoint = 0, highWatermark = 0): number {
  return Math.min(recoveryPoint, highWatermark);
}

/**
 * Returns the log start offset. `checkpoint` may be corrupt, because its file has no checksum. It cannot lie beyond
 * the first segment: the segments below a log start are removed durably before that start is checkpointed.
 */
export function startOf(segments: readonly Segment[], leo: number, checkpoint: number): number {
  const [first, second] = segments;
  if (first === undefined) return Math.min(checkpoint, leo);
  const isPossible = checkpoint <= (second?.baseOffset ?? leo);
  return isPossible ? Math.min(Math.max(checkpoint, first.baseOffset), leo) : first.baseOffset;
}

/**
 * Whether a broker's replica keeps batches that do not match their CRC. If another replica is in sync, such a batch
 * is re-replicated instead, whatever the policy.
 */
export function keepsCorruptBatches(
  config: TopicConfig,
  { isr }: Pick<PartitionInfo, 'isr'>,
  broker: number,
): boolean {
  return logPolicy(config).mayKeepCorruptBatches && isr.length === 1 && isr[0] === broker;
}

export function newLog(files: OpenFiles, directory: string, config: TopicConfig): SegmentLog {
  files.makeDirectory(directory);
  return new SegmentLog(files, directory, config, {
    segments: [],
    epochs: new EpochList(),
    areEpochsStale: false,
    logStart: 0,
    leo: 0,
    recoveryPoint: 0,
    isNew: true,
    spares: [],
    names: [],
  });
}

/** Resumes a closed log whose files are unchanged. The files are opened only when they are needed. */
export function resumeLog(
  files: OpenFiles,
  directory: string,
  config: TopicConfig,
  logStart: number,
  { leo, epochs, spares, segments: closed }: ClosedLog,
): SegmentLog {
  const segments = closed.map((known) => {
    const segment = new Segment(files, directory, known.baseOffset, config);
    segment.adopt(known);
    return segment;
  });
  return new SegmentLog(files, directory, config, {
    segments,
    epochs: new EpochList(epochs),
    areEpochsStale: false,
    logStart: startOf(segments, leo, logStart),
    leo,
    recoveryPoint: leo,
    isNew: false,
    spares,
    names: undefined,
  });
}
