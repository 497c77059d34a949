import { isCompacted } from '../../common/config.ts';
import type { ErrorCode } from '../../common/errors.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { batchBytes, nextOffset, readCrc, readLeaderEpoch } from '../../log/batch/record-batch.ts';
import { type Disk, type DiskError, diskErrorHint } from '../../log/files/disk.ts';
import { nameOf, parentOf } from '../../log/files/file-names.ts';
import {
  CorruptSegmentError,
  indexOfSegment,
  limitIndexes,
  type Segment,
} from '../../log/segments/segment.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';
import {
  BACKUP_CHUNK_BYTES,
  type LastBatch,
  type LedPartition,
  type LogAtBackupPoint,
} from '../../shared/backup-point.ts';
import type { BrokerServices } from '../broker-services.ts';
import { segmentLogOf } from './replica-loader.ts';

/** How many logs or links to prepare before yielding to the event loop. Each takes some tens of microseconds. */
const STEPS_PER_YIELD = 32;

/** A hard link could not be created. This error fails the backup, but does not take the broker's logs offline. */
export class BackupLinkError extends Error {
  constructor(cause: unknown) {
    const hint = ['EPERM', 'ENOTSUP', 'ENOSYS', 'EXDEV'].includes((cause as DiskError).code)
      ? 'This file system seems to have none: stop the cluster, and copy its directory instead'
      : `${diskErrorHint(cause as DiskError)}, and try again`;
    super(`A backup needs hard links in the data directory (${(cause as Error).message}). ${hint}.`, {
      cause,
    });
  }
}

type Broker = Pick<BrokerServices, 'clock' | 'replicas' | 'handleReadError'>;

interface PreparedLog {
  readonly replica: Replica;
  readonly epoch: number;
  readonly log: SegmentLog;
  /** The point in the log at which the earlier backup ends. Undefined if the whole log has to be copied. */
  readonly from:
    | { readonly segment: Segment; readonly position: number; readonly offset: number }
    | undefined;
}

/**
 * A broker's part of one backup point. It hard-links the segments of the partitions that the broker leads into a
 * separate directory. The links survive retention, compaction, the deletion of a topic, and a crash of this thread.
 */
export class BackupLinks {
  readonly directory: string;
  readonly #broker: Broker;
  readonly #disk: Disk;
  /** A flag that all brokers share. The main thread sets it to 1 at the moment of the backup point. */
  readonly #marker: Int32Array;
  readonly #links = new Map<Segment, string>();
  #logs: readonly PreparedLog[] = [];
  #captured: { readonly logs: LogAtBackupPoint[] | undefined } | { readonly error: unknown } | undefined;

  constructor(broker: Broker, disk: Disk, directory: string, marker: Int32Array) {
    this.#broker = broker;
    this.#disk = disk;
    this.directory = directory;
    this.#marker = marker;
  }

  /**
   * Links the existing segments in advance, so that only new segments have to be linked at the backup point. Resolves
   * to false if this broker does not lead one of the partitions, or if a segment has to be repaired first. It may be
   * called again with other partitions.
   */
  async prepare(partitions: readonly LedPartition[]): Promise<boolean> {
    const logs: PreparedLog[] = [];
    let steps = 0;
    for (const { id, epoch, earlier, suspect } of partitions) {
      const replica = this.#broker.replicas[id];
      if (replica?.leadsIn(epoch) !== true) return false;
      if (suspect !== undefined && this.#check(replica, suspect) === 'NOT_LEADER_OR_FOLLOWER') return false;
      const log = segmentLogOf(replica) as SegmentLog;
      const prepared: PreparedLog = { replica, epoch, log, from: this.#continuation(replica, log, earlier) };
      logs.push(prepared);
      // The segments are listed again after each yield, because retention and compaction may have changed them.
      for (let isDone = false; !isDone; ) {
        const missing = segmentsOf(prepared).filter((segment) => !this.#links.has(segment));
        if (!missing.slice(0, STEPS_PER_YIELD).every((segment) => this.#tryLink(replica, segment)))
          return false;
        isDone = missing.length <= STEPS_PER_YIELD;
        steps += 1 + missing.length;
        if (steps < STEPS_PER_YIELD) continue;
        steps = 0;
        await this.#broker.clock.yieldToEventLoop();
        if (!replica.leadsIn(epoch)) return false;
      }
    }
    this.#logs = logs;
    return true;
  }

  /**
   * Records where the logs end, the first time that it finds the marker set. Call this before each append. Then no
   * broker includes a batch that arrived after the marker was set. So if a batch is in the backup, any earlier batch
   * that caused it is in the backup too.
   */
  captureIfMarked(): void {
    if (this.#captured !== undefined || Atomics.load(this.#marker, 0) === 0) return;
    try {
      const isLeader = this.#logs.every(({ replica, epoch }) => replica.leadsIn(epoch));
      this.#captured = { logs: isLeader ? this.#logs.map((log) => this.#capture(log)) : undefined };
    } catch (error) {
      // The error must not fail the caller's append, so keep it for take() to throw.
      this.#captured = { error };
    }
  }

  /**
   * Returns the logs at the backup point, or undefined if a leader changed before it. Throws a BackupLinkError if a
   * segment could not be linked.
   */
  take(): LogAtBackupPoint[] | undefined {
    this.captureIfMarked();
    if (this.#captured !== undefined && 'error' in this.#captured) throw this.#captured.error;
    return this.#captured?.logs;
  }

  /**
   * Reads and verifies the batches at an offset where the backup failed to copy the log. If the read finds corruption
   * or a bad sector, that starts a repair, as it would for a client's read.
   */
  #check(replica: Replica, offset: number): ErrorCode {
    try {
      // Compare with the first segment instead of the log start, because a backup copies that segment whole. A lower
      // offset means that retention has deleted the batch since.
      if (offset >= (segmentLogOf(replica)?.segments[0]?.baseOffset ?? 0))
        replica.log.read(offset, BACKUP_CHUNK_BYTES, replica.log.written, true);
      return 'NONE';
    } catch (error) {
      return this.#broker.handleReadError(replica, error);
    }
  }

  #capture(prepared: PreparedLog): LogAtBackupPoint {
    const { replica, log, from } = prepared;
    const segments = segmentsOf(prepared);
    const ranges = segments.map((segment) => {
      const { position, offset } =
        segment === from?.segment ? from : { position: 0, offset: segment.baseOffset };
      return { link: this.#link(segment), baseOffset: offset, position, bytes: segment.bytes - position };
    });
    return {
      id: replica.id,
      logStart: log.logStart,
      isContinued: from !== undefined && segments[0] === from.segment,
      ranges: ranges.filter(({ bytes }) => bytes > 0),
      epochs: log.epochs,
    };
  }

  /**
   * Finds the point in this log at which the earlier backup ends, or returns undefined if the log does not match that
   * backup. Comparing the backup's last batch is enough: if two uncompacted replicas have the same batch at an offset,
   * all their earlier batches match too.
   */
  #continuation(replica: Replica, log: SegmentLog, earlier: LastBatch | undefined): PreparedLog['from'] {
    if (earlier === undefined || isCompacted(log.config)) return undefined;
    const { nextOffset: offset, epoch, crc } = earlier;
    if (offset <= log.logStart || offset > log.written) return undefined;
    const segment = log.segments[indexOfSegment(log.segments, offset - 1)];
    try {
      if (!segment.isIndexLoaded) limitIndexes(log.segments, segment);
      const found = segment.find(offset - 1);
      if (found === undefined) return undefined;
      const { bytes, at, position } = found;
      const isSame =
        nextOffset(bytes, at) === offset &&
        readLeaderEpoch(bytes, at) === epoch &&
        readCrc(bytes, at) === crc;
      return isSame ? { segment, position: position + batchBytes(bytes, at), offset } : undefined;
    } catch (error) {
      this.#broker.handleReadError(replica, error);
      return undefined;
    }
  }

  /** Links a segment. Returns false if its file is missing and is now being repaired. Throws for other failures. */
  #tryLink(replica: Replica, segment: Segment): boolean {
    try {
      this.#link(segment);
      return true;
    } catch (error) {
      const { code, operation } = (error as BackupLinkError).cause as DiskError;
      const isMissing =
        code === 'ENOENT' &&
        operation.startsWith('link') &&
        !this.#disk.list(parentOf(segment.path)).includes(nameOf(segment.path));
      const corruption = new CorruptSegmentError(segment.path, 0, 'The file is missing.');
      if (isMissing && this.#broker.handleReadError(replica, corruption) === 'NOT_LEADER_OR_FOLLOWER')
        return false;
      throw error;
    }
  }

  #link(segment: Segment): string {
    let link = this.#links.get(segment);
    if (link === undefined) {
      link = `${this.directory}/${this.#links.size}`;
      try {
        if (this.#links.size === 0) this.#disk.makeDirectory(this.directory);
        this.#disk.link?.(segment.path, link);
      } catch (cause) {
        throw new BackupLinkError(cause);
      }
      this.#links.set(segment, link);
    }
    return link;
  }
}

/** Returns the segments with records that the backup lacks. */
function segmentsOf({ log, from }: PreparedLog): Segment[] {
  const first = from?.segment.baseOffset ?? 0;
  return log.segments.filter(
    ({ baseOffset, nextOffset }) => baseOffset >= first && nextOffset > log.logStart,
  );
}
