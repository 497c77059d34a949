import { type FileHandle, open } from 'node:fs/promises';
import { TidemarkError } from '../../common/errors.ts';
import { isHole } from '../../log/batch/empty-batch.ts';
import {
  BATCH_HEADER_BYTES,
  batchBytes,
  batchFaultMessage,
  checkBatch,
  nextOffset,
  readBaseOffset,
  readCrc,
  readLeaderEpoch,
} from '../../log/batch/record-batch.ts';
import { matchesStampedCrc } from '../../log/batch/stamp.ts';
import { EpochList } from '../../log/files/epoch-list.ts';
import { partitionDirectory, stampSeedOf } from '../../log/files/file-names.ts';
import { PRIVATE_FILE } from '../../platform/file-disk.ts';
import {
  BACKUP_CHUNK_BYTES,
  logKey,
  type PartitionAtBackupPoint,
  type SegmentRange,
  type SuspectBatch,
} from '../../shared/backup-point.ts';
import { type BackupSegment, syncData } from './backup-files.ts';

/** A copy is synced after this many bytes. One large sync could stall the brokers' writes to the same file system. */
const SYNC_BYTES = 8 << 20;
/** The prime of FNV-1a. */
const DIGEST_PRIME = 0x01000193;

/**
 * Thrown if the hard-linked segments of a backup point are gone, or no longer hold the expected batches. A retry with a
 * new backup point may succeed.
 */
export class StaleBackupPointError extends TidemarkError {
  /**
   * The batch that failed its check, if any. Only its broker can tell whether the batch is corrupt or was truncated.
   */
  suspect: SuspectBatch | undefined;
}

export type SegmentSummary = Pick<BackupSegment, 'last' | 'digest' | 'holes'>;

export interface LinkedRange extends SegmentRange {
  readonly log: PartitionAtBackupPoint;
  /** The absolute path of the link. */
  readonly source: string;
}

/**
 * Reads or copies ranges of segments, one at a time, and checks each batch. The check detects corruption. It also
 * detects a segment that its broker truncated after the backup point, which can happen in a failover.
 */
export class SegmentCopier {
  readonly #onChunk: (bytes: number) => void;
  #buffer = Buffer.allocUnsafeSlow(BACKUP_CHUNK_BYTES);

  /** `onChunk` is told how many bytes were written, and can throw to end the copy. */
  constructor(onChunk: (bytes: number) => void) {
    this.#onChunk = onChunk;
  }

  /** Copies the range to a new file, and syncs it. */
  async copy(range: LinkedRange, destination: string): Promise<SegmentSummary> {
    const output = await open(destination, 'w', PRIVATE_FILE);
    try {
      const summary = await this.read(range, output);
      await syncData(output);
      return summary;
    } finally {
      await output.close();
    }
  }

  async read(range: LinkedRange, output?: FileHandle): Promise<SegmentSummary> {
    const input = await open(range.source).catch((cause) => {
      if (cause.code !== 'ENOENT') throw cause;
      const message = `The backup was interrupted, because the host has closed or changed, or ${range.source} was removed. Try again.`;
      throw new StaleBackupPointError('HOST_UNAVAILABLE', message, { cause });
    });
    try {
      const check = new BatchCheck(range);
      let unsynced = 0;
      let chunkBytes = BACKUP_CHUNK_BYTES;
      for (let left = range.bytes; left > 0; ) {
        const wanted = Math.min(left, chunkBytes);
        if (wanted > this.#buffer.length) this.#buffer = Buffer.allocUnsafeSlow(wanted);
        const { bytesRead } = await input.read(this.#buffer, 0, wanted, check.position).catch((error) => {
          throw error.code === 'EIO' ? check.error('A sector there cannot be read (EIO).') : error;
        });
        if (bytesRead === 0) throw check.error('The file ends there.');
        const bytes = check.wholeBatches(this.#buffer.subarray(0, bytesRead), left);
        if (bytes === 0 && bytesRead < wanted) throw check.error('The file ends before the batch does.');
        chunkBytes = bytes === 0 ? batchBytes(this.#buffer, 0) : BACKUP_CHUNK_BYTES;
        await output?.writeFile(this.#buffer.subarray(0, bytes));
        left -= bytes;
        unsynced += bytes;
        if (output !== undefined && unsynced >= SYNC_BYTES) {
          await syncData(output);
          unsynced = 0;
        }
        this.#onChunk(output === undefined ? 0 : bytes);
      }
      return check.finish();
    } finally {
      await input.close();
    }
  }
}

class BatchCheck {
  /** The position of the next batch in the file. */
  position: number;
  readonly #log: PartitionAtBackupPoint;
  readonly #stampSeed: number;
  #nextOffset: number;
  #epoch = -1;
  #crc = 0;
  #digest = 0;
  readonly #holes: [from: number, to: number][] = [];

  constructor({ log, position, baseOffset }: LinkedRange) {
    this.position = position;
    this.#log = log;
    this.#stampSeed = stampSeedOf(partitionDirectory(log, log.topicId));
    this.#nextOffset = baseOffset;
  }

  /**
   * Checks the complete batches at the start of a chunk, and returns their total size. `left` is the number of bytes
   * from the start of the chunk to the end of the range.
   */
  wholeBatches(chunk: Buffer, left: number): number {
    let at = 0;
    while (at < left && at + Math.min(BATCH_HEADER_BYTES, left - at) <= chunk.length) {
      const fault = checkBatch(chunk, at, left - at, left - at);
      if (fault !== 0) throw this.error(batchFaultMessage(fault));
      const bytes = batchBytes(chunk, at);
      if (at + bytes > chunk.length) break;
      if (readBaseOffset(chunk, at) !== this.#nextOffset)
        throw this.error('The batch there has another offset.');
      if (!matchesStampedCrc(chunk, at, this.#stampSeed))
        throw this.error('The batch does not match its checksum.');
      if (isHole(chunk, at)) this.#holes.push([this.#nextOffset, nextOffset(chunk, at)]);
      this.#nextOffset = nextOffset(chunk, at);
      this.#epoch = readLeaderEpoch(chunk, at);
      this.#crc = readCrc(chunk, at);
      this.#digest =
        Math.imul(this.#digest ^ this.#crc, DIGEST_PRIME) ^ this.#nextOffset ^ (this.#epoch << 16);
      this.position += bytes;
      at += bytes;
    }
    return at;
  }

  /**
   * Returns the summary of the range. Throws if the last batch has a different leader epoch than it had at the backup
   * point, which means that the log was truncated and rewritten since.
   */
  finish(): SegmentSummary {
    const epoch = new EpochList(this.#log.epochs).at(this.#nextOffset - 1);
    if (epoch !== -1 && epoch !== this.#epoch)
      throw this.error('The batch before it has another leader epoch.');
    return {
      last: { nextOffset: this.#nextOffset, epoch: this.#epoch, crc: this.#crc },
      digest: this.#digest,
      holes: this.#holes,
    };
  }

  error(problem: string): StaleBackupPointError {
    const { topic, partition, leader } = this.#log;
    const error = new StaleBackupPointError(
      'CORRUPT_MESSAGE',
      `Nothing was backed up, because partition ${partition} of '${topic}' is corrupt on broker ${leader}, at offset ${this.#nextOffset}: ${problem} Run \`npx tidemark log verify\` on the data directory.`,
    );
    error.suspect = { log: logKey(this.#log), offset: this.#nextOffset };
    return error;
  }
}
