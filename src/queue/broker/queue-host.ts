import type { ErrorCode } from '../../engine/common/errors.ts';
import type { WallTime } from '../../engine/common/wall-time.ts';
import type { JobCounts } from '../core/job-queue.ts';
import type { Holder, JobState } from '../core/job-spans.ts';
import type { RateLimit } from '../core/rates.ts';

/** Jobs with consecutive offsets and ids. `to` is the offset after the last one. */
export interface JobRange {
  readonly from: number;
  readonly to: number;
  readonly firstId: number;
  readonly attempts: number;
}

export interface JobRequest {
  readonly topic: string;
  readonly partitions: readonly number[];
  readonly holder: Holder;
  readonly maxWaitMs: number;
  readonly maxJobs: number;
  readonly maxBytes: number;
  readonly maxAttempts: number;
  /** Whether jobs with the same key are handed out one after the other. */
  readonly byKey: boolean;
  /** Limits the rate of each partition, for all workers together. */
  readonly limit: RateLimit | undefined;
}

/** Jobs of one partition, and the batches that contain their records. */
export interface PartitionJobs<Range extends JobRange = JobRange> {
  readonly partition: number;
  readonly error: ErrorCode;
  readonly jobs: readonly Range[];
  readonly records: readonly Uint8Array[];
}

export interface ListedJobs extends JobRange {
  readonly untilMs: WallTime;
  readonly worker: string;
  readonly reason: string | undefined;
  readonly priority: number;
}

export interface QueueActivity {
  /** The number of jobs that were done in the last minute. */
  readonly donePerMinute: number;
  /** The number of attempts that failed in the last minute. */
  readonly failedPerMinute: number;
  /** How long the oldest waiting job has waited. */
  readonly oldestWaitingMs: number;
  /** Whether the partition is paused, so that workers get no jobs from it. */
  readonly isPaused: boolean;
}

export interface JobListing extends PartitionJobs<ListedJobs> {
  readonly counts: JobCounts;
  /** Defined only if the request asks for no jobs. */
  readonly activity: QueueActivity | undefined;
  /** The id of the first job with each dedupe id in the request, or -1 if there is none. */
  readonly firstIds?: readonly number[];
}

/** Limits which jobs of a partition are listed, and how many. */
export interface ListBounds {
  readonly fromOffset: number;
  readonly maxJobs: number;
  readonly maxBytes: number;
  readonly dedupeIds?: readonly string[];
}

/** The result of a search for a job by its id. */
export interface FoundJob extends JobListing {
  /** 'done' if the job no longer exists, and undefined if it never existed. */
  readonly state: JobState | 'done' | undefined;
}
