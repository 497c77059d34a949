import type { EpochList } from '../files/epoch-list.ts';
import type { ScannedProducers } from './producer-log.ts';
import type { Segment } from './segment.ts';

/** The state in which a SegmentLog begins. It is found by opening the log's files, or empty for a new log. */
export interface LogState {
  /** The segments in the order of their offsets. All but the last are sealed. */
  readonly segments: Segment[];
  readonly epochs: EpochList;
  /** Whether the file of epochs differs from `epochs`, and has to be written again. */
  readonly areEpochsStale: boolean;
  readonly logStart: number;
  readonly leo: number;
  /** Everything below this offset is on the device. */
  readonly recoveryPoint: number;
  /** Whether the directory was just created, so that a power cut may still take it away. */
  readonly isNew: boolean;
  /** The paths of spare files. */
  readonly spares: readonly string[];
  /** The names of the files in the directory; undefined if it was not listed. */
  readonly names: Iterable<string> | undefined;
  /** The producers that scans have found in the segments. */
  readonly scanned?: readonly ScannedProducers[];
}
