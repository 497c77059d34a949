import { lastNotAbove } from '../../common/binary-search.ts';
import type { EpochEnd } from '../../common/types.ts';
import {
  decodeChecked,
  decodeEpochs,
  type EpochStart,
  encodeEpochs,
  overwriteFileNow,
  readIfReadable,
  replaceFileNow,
} from './checkpoint-files.ts';
import type { Disk } from './disk.ts';
import { EPOCHS_FILE } from './file-names.ts';

/** The leader epoch cache: the epochs of a log, each with its start offset. Both ascend. */
export class EpochList {
  readonly #epochs: number[] = [];
  readonly #starts: number[] = [];

  constructor(entries: readonly EpochStart[] = []) {
    for (const { epoch, startOffset } of entries) this.assign(epoch, startOffset);
  }

  get entries(): EpochStart[] {
    return this.#epochs.map((epoch, index) => ({ epoch, startOffset: this.#starts[index] }));
  }

  /** The latest epoch, or -1 if there is none. */
  get last(): number {
    return this.#epochs.at(-1) ?? -1;
  }

  /**
   * Records that `epoch` starts at `offset`. Removes the epochs that start at or after `offset`, because they have no
   * batches.
   */
  assign(epoch: number, offset: number): void {
    if (epoch === this.last) return;
    if (epoch < this.last) throw new Error(`epoch ${epoch} begins after epoch ${this.last}`);
    this.truncateTo(offset);
    this.#epochs.push(epoch);
    this.#starts.push(offset);
  }

  /** Returns the epoch of the batch at `offset`, or -1 if it is no longer known. */
  at(offset: number): number {
    return this.#epochs[lastNotAbove(this.#starts, offset)] ?? -1;
  }

  /**
   * Returns the offset below which a list from a file can be trusted. That is the end of the log's checkpoint, if the
   * list and the checkpoint agree on the epoch there. Otherwise the list may be outdated, and the result is 0.
   */
  verifiedBy({ end, epoch }: { readonly end: number; readonly epoch: number }): number {
    return epoch !== -1 && this.at(end - 1) === epoch ? end : 0;
  }

  /** Returns the newest epoch that is not above `epoch`, and where it ended, in a log with these bounds. */
  endOf(epoch: number, logStart: number, leo: number): EpochEnd {
    let index = this.#epochs.length - 1;
    while (index >= 0 && this.#epochs[index] > epoch) index--;
    const endOffset = this.#starts[index + 1] ?? leo;
    return index < 0 ? { epoch: -1, endOffset: logStart } : { epoch: this.#epochs[index], endOffset };
  }

  /**
   * Removes the epochs without a batch below `leo`, the new end of the log. Returns whether there were any.
   */
  truncateTo(leo: number): boolean {
    const count = this.#epochs.length;
    while (this.#starts.length > 0 && (this.#starts.at(-1) as number) >= leo) {
      this.#starts.pop();
      this.#epochs.pop();
    }
    return this.#epochs.length < count;
  }

  /**
   * Removes the epochs that ended before `logStart`, the new start of the log. Returns whether there were
   * any. If only the first epoch's start has moved, the file need not be rewritten: the earlier start in it
   * is still correct.
   */
  startAt(logStart: number): boolean {
    const count = this.#starts.length;
    while (this.#starts.length > 1 && this.#starts[1] <= logStart) {
      this.#starts.shift();
      this.#epochs.shift();
    }
    if (this.#starts.length > 0 && this.#starts[0] < logStart) this.#starts[0] = logStart;
    return this.#starts.length < count;
  }
}

/** Reads the epoch checkpoint of a partition. The list is empty unless the file is intact and has version 0. */
export function readEpochs(disk: Disk, directory: string): EpochList {
  const path = `${directory}/${EPOCHS_FILE}`;
  const bytes = readIfReadable(disk, path);
  return new EpochList(
    bytes !== undefined && decodeChecked(bytes)?.startsWith('0\n') ? decodeEpochs(path, bytes) : [],
  );
}

/**
 * Writes the epoch checkpoint without a sync. The log's next sync makes it durable.
 *
 * Pass `isLonger` if the list has grown since it was last written. A small file is then overwritten in place, and its
 * checksum reveals a torn write. That is faster, which matters when a failover starts a new epoch in thousands of logs.
 */
export function writeEpochs(
  disk: Disk,
  directory: string,
  entries: readonly EpochStart[],
  isLonger = false,
): void {
  const write = isLonger ? overwriteFileNow : replaceFileNow;
  write(disk, `${directory}/${EPOCHS_FILE}`, encodeEpochs(entries));
}
