import { isCompacted } from '../../common/config.ts';
import { COMPACTION_MAP_BYTES } from '../../common/limits.ts';
import { sinceEpochMs, wallTime } from '../../common/wall-time.ts';
import type { Replica } from '../../core/replication/replica.ts';
import {
  type CompactionFault,
  type CompactionResult,
  type CompactionTask,
  compact,
} from '../../log/compaction/compaction.ts';
import { type CompactionPlan, planCompaction } from '../../log/compaction/compaction-plan.ts';
import { dropCleaned, SourceSegments, swapIn } from '../../log/compaction/compaction-swap.ts';
import { DiskError } from '../../log/files/disk.ts';
import { nameOf } from '../../log/files/file-names.ts';
import type { Trash } from '../../log/files/trash.ts';
import type { RecoveryEvent } from '../../log/recovery/recovery-events.ts';
import { CorruptSegmentError } from '../../log/segments/segment.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';
import { AbortError, type BackgroundClient } from '../../pool/background-client.ts';
import type { MaintenanceSettings } from '../../shared/control-messages.ts';
import type { BrokerContext } from '../broker-services.ts';
import type { Peers } from '../replication/peers.ts';
import type { CorruptSegments } from './corrupt-segments.ts';
import { runInSlices } from './log-tasks.ts';
import { segmentLogOf } from './replica-loader.ts';

export interface CompactorOptions {
  readonly peers: Pick<Peers, 'refreshHwm'>;
  readonly corruptSegments: CorruptSegments;
  readonly loader: { readonly trash: Pick<Trash, 'waitIfBusy'> };
  /**
   * The broker's directory, where the thread pool finds the files. If `root` or `background` is undefined, compaction
   * runs on this thread.
   */
  readonly root: string | undefined;
  readonly background: BackgroundClient | undefined;
  readonly settings: MaintenanceSettings;
  /** Writes the checkpoint. Called after a log's `cleanedTo`, the offset up to which it is compacted, has advanced. */
  saveCleaned(): Promise<void>;
}

interface Candidate {
  readonly replica: Replica;
  readonly log: SegmentLog;
  readonly plan: CompactionPlan;
}

/**
 * Compacts a broker's logs, one at a time, starting with the log that has the largest uncompacted share. The thread
 * pool reads the old segments and writes the new segments, and this thread swaps them in. The pool cannot access
 * in-memory logs, so this thread compacts those in short steps. Appends and reads continue meanwhile.
 */
export class LogCompactor {
  readonly #context: BrokerContext;
  readonly #options: CompactorOptions;
  readonly #closing = new AbortController();
  /**
   * The logs whose compaction failed or made no progress, each with its fingerprintOf() at that time. A log is
   * compacted again only after its fingerprint has changed.
   */
  readonly #givenUp = new WeakMap<SegmentLog, string>();
  /** Maps a log to the last reported reason why it is not compacted. */
  readonly #reported = new WeakMap<SegmentLog, string>();
  #running: Promise<void> | undefined;
  #current: SegmentLog | undefined;
  /** The compaction in progress. `#releasing` aborts it. */
  #compacting: Promise<void> = Promise.resolve();
  #releasing = new AbortController();

  constructor(context: BrokerContext, options: CompactorOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** Compacts all logs that are dirty enough, or waits for the run in progress. */
  start(): Promise<void> {
    this.#running ??= this.#run()
      .catch((error) => this.#context.logs.handleError(error))
      .finally(() => {
        this.#running = undefined;
      });
    return this.#running;
  }

  /** Aborts the compaction of this log, if it is in progress. */
  async release(log: SegmentLog): Promise<void> {
    if (this.#current !== log) return;
    this.#releasing.abort();
    await this.#compacting.catch(() => undefined);
  }

  async close(): Promise<void> {
    this.#closing.abort();
    await this.#running;
  }

  async #run(): Promise<void> {
    while (!this.#closing.signal.aborted) {
      const dirtiest = this.#next();
      if (dirtiest === undefined) return;
      this.#current = dirtiest.log;
      try {
        this.#releasing = new AbortController();
        this.#compacting = this.#compact(dirtiest);
        await this.#compacting;
      } finally {
        this.#current = undefined;
      }
    }
  }

  #next(): Candidate | undefined {
    let dirtiest: Candidate | undefined;
    for (const replica of this.#context.heldReplicas) {
      if (!matchesLeader(replica)) continue;
      const log = segmentLogOf(replica);
      if (log === undefined || !isCompacted(log.config)) continue;
      if (this.#givenUp.get(log) === fingerprintOf(log)) continue;
      const plan = this.#plan(replica, log);
      if (plan !== undefined && plan.dirtyRatio > (dirtiest?.plan.dirtyRatio ?? -1))
        dirtiest = { replica, log, plan };
    }
    return dirtiest;
  }

  #plan(replica: Replica, log: SegmentLog): CompactionPlan | undefined {
    this.#options.peers.refreshHwm(replica);
    const { cleanedTo } = log;
    const { steadyClock } = this.#context;
    const ageOf = (timestamp: number): number =>
      steadyClock.nowMs() - steadyClock.fromWall(wallTime(timestamp));
    const planTo = (decided: number): CompactionPlan | undefined =>
      planCompaction(log.sealed, { cleanedTo, lastStableOffset: decided, ageOf }, log.config);
    return this.#tryRead(replica, log, () => {
      // Check with the HWM first whether there is anything to compact. The last stable offset is the real limit, but
      // finding it may require reading the log.
      const plan = planTo(replica.hwm);
      const stableEnd = plan === undefined ? replica.hwm : log.producers.stableEnd(replica.hwm);
      return stableEnd === replica.hwm ? plan : planTo(stableEnd);
    });
  }

  /** Calls `read`, which reads the log's segments. Returns undefined if one of them is corrupt. */
  #tryRead<T>(replica: Replica, log: SegmentLog, read: () => T): T | undefined {
    try {
      return read();
    } catch (error) {
      if (!(error instanceof CorruptSegmentError)) throw error;
      this.#options.corruptSegments.reportError(replica, error);
      this.#giveUp(log);
      return undefined;
    }
  }

  async #compact(candidate: Candidate): Promise<void> {
    const { log, plan, replica } = candidate;
    const { files } = log;
    const { truncations, hwm: end } = replica;
    const sources = new SourceSegments(log, plan.segments);
    const result = await this.#runTask(candidate, sources);
    if (result === undefined) return;
    // Compaction removes a record because of a newer record or a transaction marker. Sync the log first, so that a
    // power failure cannot lose the newer record after the older one is gone.
    await this.#context.logs.sync([replica]);
    if (log.synced.end < end) {
      for (const { baseOffset } of result.groups) dropCleaned(files, log.directory, baseOffset);
      this.#giveUp(log);
      return;
    }
    const { trash } = this.#options.loader;
    const isSwapped = await swapIn(files, log.directory, result.groups, sources, () => trash.waitIfBusy());
    // Do not advance `cleanedTo` if the log was truncated meanwhile. The records written since are not compacted,
    // although they may lie below `result.cleanedTo`.
    if (isSwapped && replica.truncations === truncations && result.cleanedTo > log.cleanedTo) {
      log.cleanedTo = result.cleanedTo;
      await this.#options.saveCleaned();
    }
    if (result.fault !== undefined) this.#reportFault(candidate, result.fault);
    const hasMerged = isSwapped && result.groups.some(({ replaced }) => replaced.length > 1);
    const madeProgress = hasMerged || result.cleanedTo > plan.firstDirtyOffset;
    if (result.fault !== undefined || !madeProgress) this.#giveUp(log);
  }

  /**
   * Writes the compacted segments. Resolves to undefined if that failed or was aborted. The task writes only new files,
   * so the log stays intact in either case.
   */
  async #runTask(candidate: Candidate, sources: SourceSegments): Promise<CompactionResult | undefined> {
    const { log, replica } = candidate;
    const { root, background, settings } = this.#options;
    const signal = AbortSignal.any([this.#closing.signal, this.#releasing.signal]);
    const bytesPerSecond = settings.compactionBytesPerSecond;
    const { segments, uncleanableFrom } = candidate.plan;
    const { truncations } = replica;
    // aborted() reads the seal of every segment that it has not seen yet, so show it one segment at a time.
    for (const segment of log.sealed) {
      if (!log.has(segment)) continue;
      if (!this.#tryRead(replica, log, () => log.producers.abortedIndex.listOf(segment))) return undefined;
      await this.#context.clock.yieldToEventLoop();
      if (signal.aborted || replica.state !== 'online' || replica.truncations !== truncations)
        return undefined;
    }
    const known = this.#tryRead(replica, log, () => ({
      producerEnds: log.producers.ends(),
      aborted: log.producers.aborted(segments[0].baseOffset, uncleanableFrom),
    }));
    if (known === undefined) return undefined;
    const task = taskOf(candidate, known, sinceEpochMs(this.#context.clock.wallClock()));
    try {
      if (root === undefined || background === undefined)
        return await runInSlices(this.#context.clock, compact(log.files, task), bytesPerSecond, signal);
      return await background.run({ kind: 'compact', root, task, bytesPerSecond }, { signal });
    } catch (error) {
      if (error instanceof AbortError || signal.aborted) return undefined;
      // Retention has removed a segment before it was read.
      if (error instanceof DiskError && error.code === 'ENOENT' && !sources.isIntact) return undefined;
      this.#reportError(candidate, error as Error);
      this.#giveUp(log);
      return undefined;
    }
  }

  #reportError(candidate: Candidate, error: Error): void {
    const { log, replica, plan } = candidate;
    const { message } = error;
    const { code = message, path = '' } = error instanceof DiskError ? error : {};
    const missing =
      code === 'ENOENT' ? log.segments.find((segment) => path.endsWith(nameOf(segment.path))) : undefined;
    if (missing !== undefined) this.#options.corruptSegments.report(replica, missing);
    else
      this.#report(candidate, code, {
        file: log.directory,
        position: 0,
        fromOffset: plan.firstDirtyOffset,
        message,
      });
  }

  #reportFault(
    candidate: Candidate,
    { path, position, offset, message, isCorruption }: CompactionFault,
  ): void {
    const { log, replica } = candidate;
    const segment = log.segmentAt(path);
    const fault = { position, fromOffset: offset, message };
    // Recognize a repeated fault by the batch's offset, because its file position changes when earlier batches are
    // compacted.
    if (!isCorruption) this.#report(candidate, `${offset}`, { ...fault, file: path });
    else if (segment !== undefined) this.#options.corruptSegments.report(replica, segment);
  }

  /**
   * Reports to the main thread why this log is not compacted, unless the last report had the same `reason`.
   */
  #report(
    { log, replica }: Candidate,
    reason: string,
    {
      message,
      ...place
    }: Pick<RecoveryEvent, 'file' | 'position' | 'fromOffset'> & { readonly message: string },
  ): void {
    if (this.#reported.get(log) === reason) return;
    this.#reported.set(log, reason);
    const event: RecoveryEvent = {
      ...place,
      action: 'reported',
      bytes: 0,
      toOffset: place.fromOffset,
      reason: `Compaction stopped here, and is tried again when the log has changed: ${message}`,
    };
    this.#context.notify({ type: 'recovered', partition: replica.id, events: [event] });
  }

  #giveUp(log: SegmentLog): void {
    this.#givenUp.set(log, fingerprintOf(log));
  }
}

/**
 * Whether the replica's records below the HWM are known to match its leader's. That is true of the leader itself, and
 * of a follower that reads the ring.
 */
function matchesLeader(replica: Replica): boolean {
  const { info, state, isLeader, source } = replica;
  return state === 'online' && info.leader !== -1 && (isLeader || source === 'ring');
}

/** Returns a summary of the sealed segments, which is used to notice that they have changed. */
function fingerprintOf({ sealed, bytes }: SegmentLog): string {
  const last = sealed.at(-1);
  return [
    sealed.length,
    // Include the corruption state, so that the fingerprint changes when a segment is repaired.
    sealed.some(({ corruption }) => corruption !== undefined),
    sealed[0]?.baseOffset,
    last?.baseOffset,
    last?.bytes,
    sealed.length === 0 ? bytes : 0,
  ].join();
}

function taskOf(
  { replica: { info }, log, plan }: Candidate,
  known: Pick<CompactionTask, 'producerEnds' | 'aborted'>,
  nowMs: number,
): CompactionTask {
  const { config, directory } = log;
  return {
    directory,
    segments: plan.segments,
    epochs: log.epochs,
    firstDirtyOffset: plan.firstDirtyOffset,
    uncleanableFrom: plan.uncleanableFrom,
    deleteRetentionMs: config['delete.retention.ms'],
    keepsDeletions: info.isr.length < info.replicas.length,
    segmentBytes: config['segment.bytes'],
    indexIntervalBytes: config['index.interval.bytes'],
    maxBatchBytes: config['max.message.bytes'],
    nowMs,
    ...known,
    maxMapBytes: COMPACTION_MAP_BYTES,
  };
}
