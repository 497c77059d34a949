import { isCompacted } from '../../common/config.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { DiskError } from '../../log/files/disk.ts';
import type { ScrubFault } from '../../log/recovery/scrub.ts';
import type { Segment } from '../../log/segments/segment.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';
import { AbortError, type BackgroundClient } from '../../pool/background-client.ts';
import type { MaintenanceSettings } from '../../shared/control-messages.ts';
import type { BrokerContext } from '../broker-host.ts';
import type { DurableLogs } from './durable-logs.ts';
import { segmentLogOf } from './replica-opening.ts';
import type { SegmentDamages } from './segment-damages.ts';

/** The pause between two segments, so that many small ones do not keep a broker busy. */
const REST_MS = 50;

export interface ScrubberTools {
  readonly logs: Pick<DurableLogs, 'failed'>;
  readonly damages: SegmentDamages;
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

/** Checks a broker's sealed segments again, one at a time, in the pool. Logs in memory are not checked. */
export class LogScrubber {
  readonly #context: BrokerContext;
  readonly #tools: ScrubberTools;
  readonly #schedule: ScrubSchedule<Segment>;
  /** The segments that were due when the schedule was last asked. The one that has waited longest is last. */
  #due: Candidate[] = [];
  #running: Promise<void> | undefined;
  #current: { readonly log: SegmentLog; readonly abort: AbortController } | undefined;
  #stopResting: (() => void) | undefined;
  #state: 'open' | 'closed' = 'open';

  constructor(context: BrokerContext, tools: ScrubberTools) {
    this.#context = context;
    this.#tools = tools;
    this.#schedule = new ScrubSchedule(tools.settings.scrubIntervalMs);
  }

  /**
   * Checks the segments that are due, unless a check is in progress. Logs that are `busy` are checked later.
   */
  start(busy: (log: SegmentLog) => boolean): void {
    if (this.#running !== undefined || this.#stopResting !== undefined || this.#state === 'closed') return;
    this.#running = this.#checkNext(busy)
      .catch((error) => {
        this.#tools.logs.failed(error);
        return false;
      })
      .then((isMore) => {
        this.#running = undefined;
        if (isMore && this.#state === 'open') this.#rest(busy);
      });
  }

  /** Ends the check of this log's segment, if one is in progress. */
  release(log: SegmentLog): void {
    if (this.#current?.log === log) this.#current.abort.abort();
  }

  async close(): Promise<void> {
    this.#state = 'closed';
    this.#stopResting?.();
    this.#current?.abort.abort();
    await this.#running;
  }

  #rest(busy: (log: SegmentLog) => boolean): void {
    this.#stopResting = this.#context.clock.schedule(REST_MS, () => {
      this.#stopResting = undefined;
      this.start(busy);
    });
  }

  /** Resolves to false if nothing is due. */
  async #checkNext(busy: (log: SegmentLog) => boolean): Promise<boolean> {
    const { root, background, settings, damages } = this.#tools;
    if (root === undefined || background === undefined) return false;
    const candidate = this.#next(busy);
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
      this.#schedule.checked(segment, this.#context.clock.nowMs());
      const isUnchanged = log.segmentAt(path) === segment && segment.bytes === bytes;
      if (fault === undefined || !isUnchanged || replica.state !== 'online') return true;
      const { position, offset: fromOffset, message: sentence } = fault;
      damages.report(replica, segment, { position, fromOffset, sentence });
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

  /** The next segment that is due and whose log is not busy. Those that are passed over keep their place. */
  #next(busy: (log: SegmentLog) => boolean): Candidate | undefined {
    if (this.#due.length === 0) this.#due = this.#findDue();
    const passedOver: Candidate[] = [];
    for (let each = this.#due.pop(); each !== undefined; each = this.#due.pop()) {
      if (busy(each.log)) passedOver.push(each);
      else if (this.#isToBeChecked(each)) {
        this.#due.push(...passedOver.reverse());
        return each;
      }
    }
    return undefined;
  }

  #isToBeChecked({ replica, log, segment }: Candidate): boolean {
    const isThere = replica.state === 'online' && log.segmentAt(segment.path) === segment;
    return isThere && segment !== log.segments.at(-1) && !this.#tools.damages.isKnown(segment);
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

/** Errors which mean that the segment is lost: the device cannot read it, or the file is gone. */
const LOST = new Set(['EIO', 'ENOENT']);

/** Returns undefined for other errors, because they say nothing about the segment. */
function faultOf(error: unknown, { segment }: Candidate): ScrubFault | undefined {
  if (error instanceof AbortError) throw error;
  if (!(error instanceof DiskError) || !LOST.has(error.code)) return undefined;
  const { path, baseOffset: offset } = segment;
  return { path, position: 0, offset, message: error.message };
}

/**
 * Decides which sealed segments are checked next: each once in an interval, the one that has been due for
 * longest first.
 */
export class ScrubSchedule<T> {
  readonly #intervalMs: number;
  /** Maps a segment to when it became due, or will. */
  #dueMs = new Map<T, number>();

  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs;
  }

  /**
   * Returns the sealed segments that are due, the longest due first. Those that are not known yet are due at once, and
   * recent ones after an interval: their bytes are still in the page cache, and reading them there would say nothing
   * about the disk. Segments that are gone are forgotten.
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
  checked(segment: T, nowMs: number): void {
    this.#dueMs.set(segment, nowMs + this.#intervalMs);
  }
}
