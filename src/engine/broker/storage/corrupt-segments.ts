import type { ErrorCode } from '../../common/errors.ts';
import { READ_RETRY_MS } from '../../common/limits.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { type Disk, DiskError } from '../../log/files/disk.ts';
import type { RecoveryEvent } from '../../log/recovery/recovery-events.ts';
import { savedFiles } from '../../log/recovery/saved-files.ts';
import { CorruptSegmentError, type Segment } from '../../log/segments/segment.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';
import { AbortError } from '../../pool/background-client.ts';
import type { BrokerContext } from '../broker-services.ts';
import { type ReplicaLoader, segmentLogOf } from './replica-loader.ts';

/** A postponed repair waits this many times as long as its last attempt took, so that retries cost little. */
const RETRY_FACTOR = 20;
/** The disk space that a repair leaves free for appends, because a failed append would take the broker offline. */
const RESERVED_BYTES = 1 << 20;

interface CorruptSegment {
  readonly replica: Replica;
  readonly log: SegmentLog;
  readonly segment: Segment;
  /** Why the last attempt to repair the segment failed. */
  postponed?: RecoveryEvent;
  dueMs: number;
  /** When the attempts to repair the segment began to fail with read errors. */
  unreadableSinceMs?: number | undefined;
}

/**
 * Repairs the segments in which a read, the compactor or the scrubber has found corruption, one at a time. The replica
 * keeps its role meanwhile, and readers of that segment retry.
 */
export class CorruptSegments {
  readonly #context: BrokerContext;
  readonly #loader: ReplicaLoader;
  readonly #known = new Map<Segment, CorruptSegment>();
  #current:
    | { readonly log: SegmentLog; readonly abort: AbortController; readonly done: Promise<void> }
    | undefined;
  #published = '';
  #isClosed = false;

  constructor(context: BrokerContext, loader: ReplicaLoader) {
    this.#context = context;
    this.#loader = loader;
  }

  /**
   * Handles an error that a read threw, and returns the code for the client. While a corrupt segment is being repaired,
   * the code is NOT_LEADER_OR_FOLLOWER, because all clients retry after it. A disk error takes the broker's replicas
   * offline.
   */
  handleReadError(replica: Replica, error: unknown): ErrorCode {
    if (error instanceof CorruptSegmentError)
      return this.reportError(replica, error) ? 'NOT_LEADER_OR_FOLLOWER' : 'CORRUPT_MESSAGE';
    this.#context.logs.handleError(error);
    return 'KAFKA_STORAGE_ERROR';
  }

  /** Schedules the repair of the segment that the error names. Returns false if that repair is postponed. */
  reportError(replica: Replica, { path }: CorruptSegmentError): boolean {
    const segment = segmentLogOf(replica)?.segmentAt(path);
    if (segment !== undefined) this.report(replica, segment);
    return segment === undefined || this.#known.get(segment)?.postponed === undefined;
  }

  report(replica: Replica, segment: Segment): void {
    if (this.#known.has(segment)) return;
    segment.corruption ??= new CorruptSegmentError(segment.path, 0, 'It waits for its repair.');
    this.#known.set(segment, { replica, log: segmentLogOf(replica) as SegmentLog, segment, dueMs: 0 });
    this.#context.metrics.count('corruptSegments');
    this.repairNext();
  }

  /**
   * Runs `action`, which uses a replica's log. If it hits a corrupt segment, schedules a repair and resolves to false.
   */
  async guard(replica: Replica, action: () => void | Promise<void>): Promise<boolean> {
    try {
      await action();
      return true;
    } catch (error) {
      if (!(error instanceof CorruptSegmentError)) throw error;
      this.reportError(replica, error);
      return false;
    }
  }

  /** Starts the next repair that is due, unless one is running. */
  repairNext(): void {
    if (this.#current !== undefined || this.#isClosed) return;
    for (const [segment, known] of this.#known) if (!isPresent(known)) this.#known.delete(segment);
    const next = [...this.#known.values()].find(({ dueMs }) => dueMs <= this.#context.clock.nowMs());
    if (next === undefined) return;
    const abort = new AbortController();
    const done = this.#attempt(next, abort.signal)
      .catch((error) => {
        if (!(error instanceof AbortError)) this.#context.logs.handleError(error);
      })
      .then(() => {
        this.#current = undefined;
        this.repairNext();
      });
    this.#current = { log: next.log, abort, done };
  }

  /** Tells the main thread about `.lost` files and postponed repairs, if they have changed. */
  publish(): void {
    const { disk } = this.#loader;
    const postponed = [...this.#known.values()].filter(isPresent).flatMap((known) => known.postponed ?? []);
    const problems = [
      ...lossesOn(disk),
      ...postponed.map(({ file, reason }) => `${disk.locate(file)}: ${reason}`),
      ...this.#loader.problems,
    ];
    if (problems.join() !== this.#published) this.#context.notify({ type: 'storage-problems', problems });
    this.#published = problems.join();
  }

  /** Aborts the repair of this log's segment, if one is running. */
  async release(log: SegmentLog | undefined): Promise<void> {
    if (this.#current?.log !== log) return;
    this.#current?.abort.abort();
    await this.#current?.done;
  }

  close(): Promise<void> {
    this.#isClosed = true;
    return this.release(this.#current?.log);
  }

  async #attempt(known: CorruptSegment, signal: AbortSignal): Promise<void> {
    const { replica, log, segment } = known;
    const { clock } = this.#context;
    // A log in memory cannot be repaired from other replicas, because their threads' memory is not readable here. If
    // another replica is in sync, stop this broker instead. It restarts empty, and fetches everything again.
    if (log.files.isVolatile && replica.info.isr.some((id) => id !== replica.brokerId))
      throw segment.corruption;
    const [{ repairInPlace }, tasks] = await Promise.all([
      import('../../log/recovery/install-repair.ts'),
      this.#loader.tasksFor(replica.info, { maxInlineBytes: -1, signal }),
    ]);
    const startMs = clock.nowMs();
    const { events, postponed, isUnreadable } = await repairInPlace(log, segment, tasks, {
      flush: () => this.#context.flush(),
      isWanted: () => isPresent(known) && !signal.aborted,
      hasSpace: this.#loader.freeBytes >= segment.bytes + RESERVED_BYTES,
      mayDropUnreadable: startMs - (known.unreadableSinceMs ?? startMs) >= READ_RETRY_MS,
    });
    known.unreadableSinceMs = isUnreadable ? (known.unreadableSinceMs ?? startMs) : undefined;
    const news =
      postponed === undefined || postponed.reason === known.postponed?.reason
        ? events
        : [...events, postponed];
    known.postponed = postponed;
    if (postponed !== undefined) known.dueMs = clock.nowMs() + RETRY_FACTOR * (1 + clock.nowMs() - startMs);
    this.publish();
    if (news.length > 0) this.#context.notify({ type: 'recovered', partition: replica.id, events: news });
  }
}

function isPresent({ replica, log, segment }: CorruptSegment): boolean {
  return replica.state === 'online' && log.has(segment);
}

function lossesOn(disk: Disk): string[] {
  try {
    const [first, ...others] = disk.isVolatile ? [] : savedFiles(disk, 'lost');
    if (first === undefined) return [];
    const more = others.length > 0 ? ` and the ${others.length} other .lost files beside it` : '';
    return [
      `Records were lost, because no replica had an intact copy, or a new leader lacked them. \`npx tidemark log dump\` shows what is left of them. Once you no longer need that, acknowledge the loss: delete ${disk.locate(first.path)}${more}.`,
    ];
  } catch (error) {
    // Ignore a disk error here. The logs on the same disk will report it.
    if (!(error instanceof DiskError)) throw error;
    return [];
  }
}
