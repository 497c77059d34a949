import type { CompactionJob, CompactionResult } from '../log/compaction/compaction.ts';
import type { ScrubbedSegment, ScrubFault } from '../log/recovery/scrub.ts';
import type { SegmentScan, SegmentScanOptions } from '../log/segments/segment-scan.ts';

// The messages of the pool for background work. Broker threads send their tasks to the main thread, which
// owns the pool. All of this is plain data. Paths are relative to `root`, the directory of the broker.

/** Scans a segment file whose end is unknown. Runs at full speed, because a broker waits for it. */
export interface ScanRequest {
  readonly kind: 'scan';
  readonly root: string;
  readonly path: string;
  readonly options: SegmentScanOptions;
}

/** Writes compacted segments next to those of the log. The owner of the log swaps them in. */
export interface CompactRequest {
  readonly kind: 'compact';
  readonly root: string;
  readonly job: CompactionJob;
  readonly bytesPerSecond: number;
}

/** Checks a sealed segment again. */
export interface ScrubRequest {
  readonly kind: 'scrub';
  readonly root: string;
  readonly segment: ScrubbedSegment;
  readonly bytesPerSecond: number;
}

export type BackgroundRequest = ScanRequest | CompactRequest | ScrubRequest;

interface Results {
  readonly scan: SegmentScan;
  readonly compact: CompactionResult;
  /** Undefined if the segment is undamaged. */
  readonly scrub: ScrubFault | undefined;
}

export type BackgroundResult<Request extends BackgroundRequest> = Results[Request['kind']];

/** Bytes processed so far. A compaction reads some parts twice, so this may exceed the size of the log. */
export type BackgroundProgress = (doneBytes: number) => void;

/** Why a task has failed. If there is a code, the disk has failed. */
export interface BackgroundFailure {
  readonly message: string;
  readonly isAborted?: true;
  readonly code?: string;
  readonly path?: string;
}

/** The answer of a pool thread. */
export type BackgroundAnswer =
  | { readonly result: BackgroundResult<BackgroundRequest> }
  | { readonly failure: BackgroundFailure };

/** From a broker thread to the main thread. The broker numbers its tasks. */
export type TaskMessage =
  | { readonly task: number; readonly request: BackgroundRequest }
  | { readonly task: number; readonly abort: true };

/** Back to the broker thread: any number of progress reports, and one answer. */
export type TaskReply = { readonly task: number } & (BackgroundAnswer | { readonly doneBytes: number });
