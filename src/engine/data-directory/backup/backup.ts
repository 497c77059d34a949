// Copies a backup point of a running cluster to another directory, on the caller's thread.
// See "Backups" in src/engine/README.md.
import { join } from 'node:path';
import { TidemarkError } from '../../common/errors.ts';
import type { BackupOptions, BackupResult } from '../../common/status-types.ts';
import { diskErrorHint } from '../../log/files/disk.ts';
import { brokerName, CLUSTER_FILE, LOG_SUFFIX, segmentPath } from '../../log/files/file-names.ts';
import { newUuid } from '../../platform/random.ts';
import { abortable, callListener } from '../../platform/timers.ts';
import {
  type BackupPoint,
  type BackupPointRequest,
  logKey,
  type PartitionAtBackupPoint,
  type SuspectBatch,
} from '../../shared/backup-point.ts';
import { encodeClusterFile, noCopyError, originOf, readClusterFile } from '../cluster-file.ts';
import { readIfExists } from '../directory-layout.ts';
import { type BackupSegment, filesOf, MANIFEST_VERSION } from './backup-files.ts';
import { BackupTarget } from './backup-target.ts';
import { type CopiedLog, clusterFiles, directoryOf } from './cluster-files.ts';
import { type LinkedRange, SegmentCopier, StaleBackupPointError } from './segment-copy.ts';

/**
 * A backup starts again if its backup point becomes stale. That happens if the host changes during the copy, a leader
 * fails within moments of the backup point, or a batch is corrupt.
 */
const MAX_ATTEMPTS = 3;
/**
 * With two copies, one file is read while another is synced. More copies would occupy too many of libuv's four threads,
 * which the application needs too.
 */
const CONCURRENT_COPIES = 2;
/**
 * If a log's last segment in the backup is smaller than this, the next backup rewrites that segment together with the
 * new batches. Otherwise frequent backups would leave many tiny files.
 */
const MIN_FINAL_SEGMENT_BYTES = 64 << 10;

/** A running cluster, in this process or in another one on this machine. */
export interface BackupSource {
  /** The absolute path of the data directory. */
  readonly path: string;
  /** Additional text files to copy if they exist, relative to the data directory. */
  readonly files: readonly string[];
  takeBackupPoint(request: BackupPointRequest): Promise<BackupPoint>;
  release(id: string): Promise<unknown>;
  /** Throws if the cluster or the client was closed, which aborts the backup. */
  requireOpen(): void;
}

/**
 * Backs up a running cluster to the absolute `path`. If this rejects, the target holds either the earlier backup or the
 * new backup, never a mix of both.
 */
export async function backUp(
  source: BackupSource,
  path: string,
  options: BackupOptions,
): Promise<BackupResult> {
  const id = newUuid();
  let target: BackupTarget | undefined;
  try {
    options.signal?.throwIfAborted();
    target = await BackupTarget.open(path, source.path);
    let suspect: SuspectBatch | undefined;
    const suspects = new Set<string>();
    for (let attempts = 1; ; attempts++) {
      try {
        return await new BackupRun(source, target, options).run(id, suspect);
      } catch (error) {
        if (!(error instanceof StaleBackupPointError)) throw error;
        source.requireOpen();
        suspect = error.suspect;
        // The next attempt asks the leader to check the suspect batch, and to repair it. That is progress, so each
        // distinct suspect allows one more attempt.
        if (suspect !== undefined) suspects.add(`${suspect.log} ${suspect.offset}`);
        if (attempts >= MAX_ATTEMPTS + suspects.size) throw error;
      }
    }
  } catch (error) {
    throw storageError(path, error);
  } finally {
    // If release() fails, the hard links are removed later: when the connection closes, or when the cluster next
    // starts.
    if (target !== undefined) await Promise.all([target.close(), source.release(id).catch(() => undefined)]);
  }
}

/** Wraps an error of the operating system in a KAFKA_STORAGE_ERROR. Returns any other error unchanged. */
function storageError(path: string, cause: unknown): unknown {
  const { code, message, syscall, name } = Object(cause) as NodeJS.ErrnoException;
  if (code === undefined || (syscall === undefined && name !== 'DiskError')) return cause;
  const hint = diskErrorHint({ code });
  return new TidemarkError(
    'KAFKA_STORAGE_ERROR',
    `The backup to ${path} has failed (${message}). An earlier backup there is intact. ${hint} and try again, or use another directory.`,
    { cause },
  );
}

/** Copies one backup point. */
class BackupRun {
  readonly #source: BackupSource;
  readonly #target: BackupTarget;
  readonly #options: BackupOptions;
  readonly #earlier: BackupTarget['earlierLogs'];
  #copiedBytes = 0;
  #totalBytes = 0;
  #failure: { readonly error: unknown } | undefined;

  constructor(source: BackupSource, target: BackupTarget, options: BackupOptions) {
    this.#source = source;
    this.#target = target;
    this.#options = options;
    this.#earlier = target.earlierLogs;
  }

  async run(id: string, suspect: SuspectBatch | undefined): Promise<BackupResult> {
    const target = this.#target;
    await target.begin();
    const earlier = Array.from(this.#earlier).flatMap(([key, segments]) =>
      finalOf(segments)
        .slice(-1)
        .map(({ last }) => [key, last] as const),
    );
    const point = await abortable(
      this.#source.takeBackupPoint({ id, earlier: new Map(earlier), suspect }),
      this.#options.signal,
    );
    const logs = await this.#copyLogs(point.partitions);
    for (const log of logs) this.#requireNoNewHole(log);
    const cluster = readClusterFile(this.#source.path);
    if (cluster === undefined) throw noCopyError(this.#source.path);
    const marked = encodeClusterFile({ ...cluster, isBackup: true, cutId: point.id, dataDir: undefined });
    const files = [await target.write(CLUSTER_FILE, marked)];
    for (const { id } of point.brokers)
      files.push(await target.write(`${brokerName(id)}/${CLUSTER_FILE}`, marked));
    for await (const [path, bytes] of clusterFiles(originOf(cluster), point, logs))
      files.push(await target.write(path, bytes));
    for (const path of this.#source.files) {
      const text = readIfExists(join(this.#source.path, path));
      if (text !== undefined) files.push(await target.write(path, Buffer.from(text)));
    }
    const manifest = {
      version: MANIFEST_VERSION,
      cutId: point.id,
      files,
      logs: Object.fromEntries(logs.map((log) => [logKey(log.original), log.segments])),
      replicas: point.partitions.flatMap((log) => log.replicas.map((broker) => directoryOf(log, broker))),
    };
    this.#options.signal?.throwIfAborted();
    await target.commit(manifest);
    const bytes = filesOf(manifest).reduce((sum, file) => sum + file.bytes, 0);
    return { path: target.path, bytes, copiedBytes: this.#copiedBytes };
  }

  async #copyLogs(partitions: readonly PartitionAtBackupPoint[]): Promise<CopiedLog[]> {
    const ranges = partitions.flatMap((log) =>
      log.ranges.map((range) => ({
        ...range,
        log,
        source: join(this.#source.path, brokerName(log.leader), range.link),
      })),
    );
    this.#totalBytes = ranges.reduce((sum, { bytes }) => sum + bytes, 0);
    this.#advance(0);
    const copied: BackupSegment[] = [];
    const waiting = ranges.entries();
    const work = async (): Promise<void> => {
      const copier = new SegmentCopier((bytes) => this.#advance(bytes));
      try {
        for (const [n, range] of waiting) copied[n] = await this.#copy(copier, range);
      } catch (error) {
        this.#failure ??= { error };
      }
    };
    // Wait for all copies before throwing. After an error their files are removed, so no copy may still be writing.
    await Promise.all(Array.from({ length: CONCURRENT_COPIES }, work));
    if (this.#failure !== undefined) throw this.#failure.error;
    let next = 0;
    return partitions.map((original) => {
      const kept = original.isContinued ? finalOf(this.#earlier.get(logKey(original)) ?? []) : [];
      const retained = kept.filter(({ last }) => last.nextOffset > original.logStart);
      const added = original.ranges.map(() => copied[next++]);
      const segments = [...retained.map((segment) => this.#keep(original, segment)), ...added];
      // The kept segments may begin after this leader's log start, if they came from another leader that had already
      // deleted more records. The copied log then starts at its first segment.
      return {
        original: { ...original, logStart: Math.max(original.logStart, segments.at(0)?.baseOffset ?? 0) },
        segments,
      };
    });
  }

  /**
   * Throws if the new copy of a log has a hole (a range of lost records) where the earlier backup still has the
   * records. Updating the backup could destroy their last copy.
   */
  #requireNoNewHole({ original, segments }: CopiedLog): void {
    for (const [from, to] of segments.flatMap(({ holes }) => holes)) {
      for (const { baseOffset, last, holes } of this.#earlier.get(logKey(original)) ?? []) {
        const [first, end] = [Math.max(from, baseOffset, original.logStart), Math.min(to, last.nextOffset)];
        const lostBefore = holes.reduce(
          (sum, hole) => sum + Math.max(0, Math.min(end, hole[1]) - Math.max(first, hole[0])),
          0,
        );
        if (end - first <= lostBefore) continue;
        throw new TidemarkError(
          'INVALID_ARGUMENT',
          `Nothing was backed up, because ${this.#target.path} has the records at offsets ${first} to ${end - 1} of partition ${original.partition} of '${original.topic}', which the cluster has lost since. Keep that backup, and use a new target.`,
        );
      }
    }
  }

  /** Copies a range, unless the earlier backup has a file with the same batches. */
  async #copy(copier: SegmentCopier, range: LinkedRange): Promise<BackupSegment> {
    const { log, baseOffset, bytes } = range;
    const earlier = this.#earlier.get(logKey(log))?.find((segment) => segment.baseOffset === baseOffset);
    if (earlier?.bytes === bytes && earlier.digest === (await copier.read(range)).digest) {
      this.#totalBytes -= bytes;
      this.#advance(0);
      return this.#keep(log, earlier);
    }
    const path = pathOf(log, baseOffset);
    return { path, bytes, baseOffset, ...(await copier.copy(range, this.#target.add(path))) };
  }

  /**
   * Reuses a segment of the earlier backup. If the leader has changed, the file moves to the new leader's directory.
   */
  #keep(log: PartitionAtBackupPoint, segment: BackupSegment): BackupSegment {
    const path = pathOf(log, segment.baseOffset);
    this.#target.keep(segment, path);
    return { ...segment, path };
  }

  #advance(bytes: number): void {
    if (this.#failure !== undefined) throw this.#failure.error;
    this.#options.signal?.throwIfAborted();
    this.#source.requireOpen();
    this.#copiedBytes += bytes;
    const progress = { copiedBytes: this.#copiedBytes, totalBytes: this.#totalBytes };
    callListener(() => this.#options.onProgress?.(progress));
  }
}

/** Returns the segments of an earlier backup that need not be rewritten: all except a small last segment. */
function finalOf(segments: readonly BackupSegment[]): readonly BackupSegment[] {
  return (segments.at(-1)?.bytes ?? 0) < MIN_FINAL_SEGMENT_BYTES ? segments.slice(0, -1) : segments;
}

function pathOf(log: PartitionAtBackupPoint, baseOffset: number): string {
  return segmentPath(directoryOf(log, log.leader), baseOffset, LOG_SUFFIX);
}
