// A log that stages batches like one on a disk. The test controls its disk.

import type {
  EpochEnd,
  Extent,
  Guard,
  KnownProducers,
  PartitionLog,
  TimestampedOffset,
} from '../../../../src/engine/common/types.ts';
import { nextOffset, readBaseOffset } from '../../../../src/engine/log/batch/record-batch.ts';
import { DiskError } from '../../../../src/engine/log/files/disk.ts';
import { TEST_SEED } from '../batch/record-batch-fixtures.ts';
import { newTestLog } from '../log-fixtures.ts';

interface Staged {
  readonly source: Uint8Array;
  readonly at: number;
  readonly length: number;
}

/** A sync that the test has to end. */
export interface HeldSync {
  end(): void;
  fail(error?: Error): void;
}

/** The error of a full disk. */
export function diskFull(): DiskError {
  return new DiskError('write', 't-0/00000000000000000000.log', 'ENOSPC');
}

export class StagedLog implements PartitionLog {
  readonly stampSeed = TEST_SEED;
  /** The written batches. */
  readonly disk = newTestLog();
  /** Syncs that have not ended. */
  readonly syncs: HeldSync[] = [];
  /** The number of writes. */
  writes = 0;
  /** Thrown by the next access to the disk. */
  failure: Error | undefined;
  committed = 0;
  readonly #staged: Staged[] = [];
  #guard: Guard | undefined;
  #guardFrom = 0;
  #leo = 0;

  get logStart(): number {
    return this.disk.logStart;
  }

  get leo(): number {
    return this.#leo;
  }

  /** The test decides when this log is synced. */
  readonly isSynced = true;
  readonly synced = { end: Number.POSITIVE_INFINITY };

  get written(): number {
    return this.disk.leo;
  }

  get bytes(): number {
    return this.disk.bytes;
  }

  get producers(): KnownProducers {
    this.#touch();
    return this.disk.producers;
  }

  get lastEpoch(): number {
    return this.disk.lastEpoch;
  }

  append(source: Uint8Array, at: number, length: number, guard?: Guard): boolean {
    const baseOffset = readBaseOffset(source, at);
    const next = nextOffset(source, at);
    if (guard !== undefined && !guard.intact()) {
      this.#unstage();
      return false;
    }
    if (baseOffset !== this.#leo)
      throw new Error(`append at ${baseOffset}, but the log ends at ${this.#leo}`);
    if (this.#staged.length === 0) {
      this.#guard = guard;
      this.#guardFrom = guard?.framePosition ?? 0;
    }
    this.#staged.push({ source, at, length });
    this.#leo = next;
    return true;
  }

  flush(): boolean {
    this.#touch();
    if (this.#staged.length === 0) return true;
    const copies = this.#staged.map(({ source, at, length }) => source.slice(at, at + length));
    const isWhole = this.#guard === undefined || this.#guard.intactSince(this.#guardFrom);
    if (isWhole) {
      this.writes++;
      for (const copy of copies) this.disk.append(copy, 0, copy.length);
      this.disk.flush();
    }
    this.#unstage();
    return isWhole;
  }

  sync(): Promise<number> {
    const { written } = this;
    return new Promise((resolve, reject) => {
      this.syncs.push({ end: () => resolve(written), fail: (error = diskFull()) => reject(error) });
    });
  }

  read(offset: number, maxBytes: number, endOffset: number): Extent | undefined {
    this.#touch();
    return this.disk.read(offset, maxBytes, endOffset);
  }

  get maxTimestamp(): number {
    return this.disk.maxTimestamp;
  }

  offsetForTimestamp(timestamp: number, endOffset: number): TimestampedOffset | undefined {
    this.#touch();
    return this.disk.offsetForTimestamp(timestamp, endOffset);
  }

  batchBytesAt(offset: number): number {
    const extent = this.read(offset, 1, this.written);
    return extent === undefined ? 0 : extent.to - extent.from;
  }

  truncateTo(offset: number): boolean {
    this.disk.truncateTo(offset);
    this.#unstage();
    return true;
  }

  restartAt(offset: number, producers?: Uint8Array): boolean {
    this.disk.restartAt(offset, producers);
    this.#unstage();
    return true;
  }

  deleteBefore(offset: number): void {
    this.disk.deleteBefore(offset);
  }

  beginEpoch(epoch: number): void {
    this.disk.beginEpoch(epoch);
  }

  endOfEpoch(epoch: number): EpochEnd {
    return this.disk.endOfEpoch(epoch);
  }

  epochAt(offset: number): number {
    return this.disk.epochAt(offset);
  }

  #touch(): void {
    const { failure } = this;
    this.failure = undefined;
    if (failure !== undefined) throw failure;
  }

  #unstage(): void {
    this.#staged.length = 0;
    this.#leo = this.disk.leo;
  }
}
