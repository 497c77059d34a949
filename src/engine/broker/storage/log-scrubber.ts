import { isCompacted } from '../../common/config.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { DiskError } from '../../log/files/disk.ts';
import type { ScrubFault } from '../../log/recovery/scrub.ts';
import type { Segment } from '../../log/segments/segment.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';
import { AbortError, type BackgroundClient } from '../../pool/background-client.ts';
import type { MaintenanceSettings } from '../../shared/control-messages.ts';
import type { BrokerContext } from '../broker-services.ts';
import type { CorruptSegments } from './corrupt-segments.ts';
import { segmentLogOf } from './replica-loader.ts';

/** The pause between two segments, so that many small ones do not keep a broker busy. */
const PAUSE_MS = 50;

export interface ScrubberOptions {
  readonly corruptSegments: CorruptSegments;
  /** Where the pool finds the files. Without it, or without a pool, nothing is checked. */
  readonly root: string | undefined;
  readonly background: BackgroundClient | undefined;
  readonly settings: MaintenanceSettings;
}

interface Candidate {
  readonly replica: Replica;
  readonly log: SegmentLog;
  readonly segment: Segment;
}

/**
 * Verifies a broker's sealed segments periodically, one at a time, in the pool. In-memory logs are not
 * scrubbed.
 */
export class LogScrubber {
  readonly #context: BrokerContext;
  readonly #options: ScrubberOptions;
  readonly #schedule: ScrubSchedule<Segment>;
  /** The segments that were due when the schedule was last read. The most overdue one is last. */
  #due: Candidate[] = [];
  #running: Promise<void> | undefined;
  #current: { readonly log: SegmentLog; readonly abort: AbortController } | undefined;
  #cancelPause: (() => void) | undefined;
  #isClosed = false;

  constructor(context: BrokerContext, options: ScrubberOptions) {
    this.#context = context;
    this.#options = options;
    this.#schedule = new ScrubSchedule(options.settings.scrubIntervalMs);
  }

  /** Checks the segments that are due, unless a check is in progress. Busy logs are checked later. */
  start(isBusy: (log: SegmentLog) => boolean): void {
    if (this.#running !== undefined || this.#cancelPause !== undefined || this.#isClosed) return;
    this.#running = this.#checkNext(isBusy)
      .catch((error) => {
        this.#context.logs.handleError(error);
        return false;
      })
      .then((hasMore) => {
        this.#running = undefined;
        if (hasMore && !this.#isClosed) this.#scheduleNext(isBusy);
      });
  }

  /** Aborts the check of this log's segment, if one is in progress. */
  release(log: SegmentLog): void {
    if (this.#current?.log === log) this.#current.abort.abort();
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#cancelPause?.();
    this.#current?.abort.abort();
    await this.#running;
  }

  #scheduleNext(isBusy: (log: SegmentLog) => boolean): void {
    this.#cancelPause = this.#context.clock.schedule(PAUSE_MS, () => {
      this.#cancelPause = undefined;
      this.start(isBusy);
    });
  }

  /** Resolves to false if nothing is due. */
  async #checkNext(isBusy: (log: SegmentLog) => boolean): Promise<boolean> {
    const { root, background, settings, corruptSegments } = this.#options;
    if (root === undefined || background === undefined) return false;
    const candidate = this.#next(isBusy);
    if (candidate === undefined) return false;
    const { replica, log, segment } = candidate;
    const { path, baseOffset, nextOffset, bytes } = segment;
    const abort = new AbortController();
    this.#current = { log, abort };
    segment.holders += 1;
    try {
      const scrubbed = { path, baseOffset, nextOffset, bytes, gapsAllowed: isCompacted(log.config) };
      const bytesPerSecond = settings.scrubBytesPerSecond;
      const fault = await background
        .run({ kind: 'scrub', root, segment: scrubbed, bytesPerSecond }, { signal: abort.signal })
        .catch((error: unknown) => faultOf(error, candidate));
      this.#schedule.markChecked(segment, this.#context.clock.nowMs());
      const isUnchanged = log.segmentAt(path) === segment && segment.bytes === bytes;
      if (fault === undefined || !isUnchanged || replica.state !== 'online') return true;
      corruptSegments.report(replica, segment, { ...fault, fromOffset: fault.offset });
      return true;
    } catch (error) {
      // This segment is still due, and others may be due too.
      if (error instanceof AbortError) return true;
      throw error;
    } finally {
      segment.holders -= 1;
      this.#current = undefined;
    }
  }

  /** Returns the next segment that is due and whose log is not busy. Skipped ones keep their place. */
  #next(isBusy: (log: SegmentLog) => boolean): Candidate | undefined {
    if (this.#due.length === 0) this.#due = this.#findDue();
    const skipped: Candidate[] = [];
    for (let candidate = this.#due.pop(); candidate !== undefined; candidate = this.#due.pop()) {
      if (isBusy(candidate.log)) skipped.push(candidate);
      else if (this.#needsCheck(candidate)) {
        this.#due.push(...skipped.reverse());
        return candidate;
      }
    }
    return undefined;
  }

  #needsCheck({ replica, log, segment }: Candidate): boolean {
    const exists = replica.state === 'online' && log.segmentAt(segment.path) === segment;
    return exists && segment !== log.segments.at(-1) && !this.#options.corruptSegments.isReported(segment);
  }

  #findDue(): Candidate[] {
    const candidates = new Map<Segment, Candidate>();
    for (const replica of this.#context.replicas) {
      const log = replica?.state === 'online' ? segmentLogOf(replica) : undefined;
      if (replica === undefined || log === undefined) continue;
      for (const segment of log.sealed) candidates.set(segment, { replica, log, segment });
    }
    const due = this.#schedule.due(
      candidates.keys(),
      this.#context.clock.nowMs(),
      ({ isRecent }) => isRecent,
    );
    return due.map((segment) => candidates.get(segment) as Candidate).reverse();
  }
}

/** Error codes that mean that the segment is lost: the device cannot read it, or the file is gone. */
const LOST_SEGMENT_CODES = new Set(['EIO', 'ENOENT']);

/** Returns undefined for other errors, because they say nothing about the segment. */
function faultOf(error: unknown, { segment }: Candidate): ScrubFault | undefined {
  if (error instanceof AbortError) throw error;
  if (!(error instanceof DiskError) || !LOST_SEGMENT_CODES.has(error.code)) return undefined;
  const { path, baseOffset: offset } = segment;
  return { path, position: 0, offset, message: error.message };
}

/** Schedules each sealed segment for one check per interval. */
export class ScrubSchedule<T> {
  readonly #intervalMs: number;
  /** Maps a segment to when it became due, or will. */
  #dueMs = new Map<T, number>();

  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs;
  }

  /**
   * Returns the sealed segments that are due, the most overdue first. New ones are due at once, but recently
   * written ones only after an interval: their bytes are still in the page cache, and reading them there
   * would say nothing about the disk. Segments that are gone are dropped.
   */
  due(sealed: Iterable<T>, nowMs: number, isRecent: (segment: T) => boolean = () => false): T[] {
    const present = new Map<T, number>();
    for (const segment of sealed) {
      const firstMs = isRecent(segment) ? nowMs + this.#intervalMs : nowMs;
      present.set(segment, this.#dueMs.get(segment) ?? firstMs);
    }
    this.#dueMs = present;
    const due = [...present].filter(([, dueMs]) => dueMs <= nowMs);
    return due.sort(([, one], [, other]) => one - other).map(([segment]) => segment);
  }

  /** Call this after each check, whatever it found. */
  markChecked(segment: T, nowMs: number): void {
    this.#dueMs.set(segment, nowMs + this.#intervalMs);
  }
}
