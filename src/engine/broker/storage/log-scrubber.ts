import type { Replica } from '../../core/replication/replica.ts';
import { DiskError } from '../../log/files/disk.ts';
import { taskFor } from '../../log/recovery/install-repair.ts';
import type { Segment } from '../../log/segments/segment.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';
import { pause } from '../../platform/timers.ts';
import { AbortError } from '../../pool/background-client.ts';
import type { MaintenanceSettings } from '../../shared/control-messages.ts';
import type { BrokerContext } from '../broker-services.ts';
import type { CorruptSegments } from './corrupt-segments.ts';
import { type ReplicaLoader, segmentLogOf } from './replica-loader.ts';

/** The pause between two segments, so that many small ones do not keep a broker busy. */
const PAUSE_MS = 50;
/**
 * Segments up to this size are checked on the broker's thread. That takes about a millisecond, which is not worth
 * starting a pool thread for.
 */
const MAX_INLINE_BYTES = 256 << 10;
/**
 * The minimum interval between two checks of a log that hurry() requests. Each repair requests such a check, so a
 * series of repairs would otherwise check the same segments again and again.
 */
const MIN_RECHECK_MS = 60_000;

export interface ScrubberOptions {
  readonly corruptSegments: CorruptSegments;
  readonly loader: ReplicaLoader;
  readonly settings: MaintenanceSettings;
}

interface Candidate {
  readonly replica: Replica;
  readonly log: SegmentLog;
  readonly segment: Segment;
  readonly dueMs: number;
}

/** Checks a broker's segment files for corruption, one at a time. Each file is checked once per `scrubIntervalMs`. */
export class LogScrubber {
  readonly #context: BrokerContext;
  readonly #options: ScrubberOptions;
  readonly #closing = new AbortController();
  readonly #dueMs = new WeakMap<Segment, number>();
  /** When hurry() last scheduled an immediate check of each log. */
  readonly #hurriedMs = new WeakMap<SegmentLog, number>();
  /** The segments that were due when the logs were last listed. The most overdue one is last. */
  #due: Candidate[] = [];
  #running: Promise<void> | undefined;

  constructor(context: BrokerContext, options: ScrubberOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** Starts checking the segments that are due, unless the scrubber is already running. */
  start(): void {
    if (this.#options.loader.disk.isVolatile) return;
    this.#running ??= this.#run().finally(() => {
      this.#running = undefined;
    });
  }

  /** Checks all segments of a log ahead of other logs. A repeated check of the same log waits for MIN_RECHECK_MS. */
  hurry(log: SegmentLog): void {
    const nowMs = this.#context.clock.nowMs();
    const lastMs = this.#hurriedMs.get(log);
    const dueMs = lastMs !== undefined && nowMs < lastMs + MIN_RECHECK_MS ? lastMs + MIN_RECHECK_MS : 0;
    if (dueMs === 0) this.#hurriedMs.set(log, nowMs);
    for (const segment of log.segments)
      this.#dueMs.set(segment, Math.min(dueMs, this.#dueMsOf(segment, nowMs)));
    this.#due = [];
    this.start();
  }

  async close(): Promise<void> {
    this.#closing.abort();
    await this.#running;
  }

  async #run(): Promise<void> {
    while (!this.#closing.signal.aborted) {
      if (this.#due.length === 0) this.#due = this.#findDue();
      const candidate = this.#due.pop();
      if (candidate === undefined) return;
      if (!needsCheck(candidate)) continue;
      await this.#check(candidate);
      await pause(this.#context.clock, PAUSE_MS);
    }
  }

  async #check(candidate: Candidate): Promise<void> {
    const { replica, log, segment } = candidate;
    const { loader, settings, corruptSegments } = this.#options;
    const { truncations } = replica;
    this.#dueMs.set(segment, this.#context.clock.nowMs() + settings.scrubIntervalMs);
    try {
      const tasks = await loader.tasksFor(replica.info, {
        maxInlineBytes: MAX_INLINE_BYTES,
        signal: this.#closing.signal,
      });
      const needsRepair = await tasks.scrub(
        taskFor(log, segment),
        segment.bytes,
        settings.scrubBytesPerSecond,
      );
      if (!needsRepair || !needsCheck(candidate)) return;
      if (replica.truncations === truncations) corruptSegments.report(replica, segment);
      else this.#dueMs.set(segment, 0);
    } catch (error) {
      // scrub() reports a missing file or a bad sector in its result. So a disk error here does not mean that the
      // segment is corrupt, and is ignored.
      if (!(error instanceof AbortError || error instanceof DiskError)) throw error;
    }
  }

  #findDue(): Candidate[] {
    const nowMs = this.#context.clock.nowMs();
    const all = [...this.#context.heldReplicas].flatMap((replica) => {
      const log = segmentLogOf(replica);
      return (
        log?.segments.map((segment) => ({ replica, log, segment, dueMs: this.#dueMsOf(segment, nowMs) })) ??
        []
      );
    });
    return all
      .filter((each) => each.dueMs <= nowMs && needsCheck(each))
      .sort((one, other) => one.dueMs - other.dueMs)
      .reverse();
  }

  /**
   * Returns when a segment is due for a check. A segment created since the broker started waits a full interval,
   * because reading it from the page cache would not test the disk.
   */
  #dueMsOf(segment: Segment, nowMs: number): number {
    const dueMs =
      this.#dueMs.get(segment) ?? nowMs + (segment.isRecent ? this.#options.settings.scrubIntervalMs : 0);
    this.#dueMs.set(segment, dueMs);
    return dueMs;
  }
}

function needsCheck({ replica, log, segment }: Candidate): boolean {
  return replica.state === 'online' && segment.bytes > 0 && !segment.corruption && log.has(segment);
}
