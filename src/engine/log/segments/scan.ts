// Checks the batches of a segment file one by one: at recovery, in `tidemark log verify`, and when sealed
// segments are checked in the background. A batch is valid if its header is plausible, its CRC matches, and
// its offset and epoch continue those of the batch before. A scan stops at the first fault and reports it.
//
// The file is read in windows into a memory on which the checksum kernel works in place. So a thousand small
// batches cost one copy, and no allocation.
import { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import { Kernels, WORKSPACE_BYTES } from '../../../../native-free/kernels/index.ts';
import {
  BATCH_HEADER_BYTES,
  BatchFault,
  batchBytes,
  batchFaultMessage,
  CRC_FROM,
  checkBatch,
  copyBytes,
  nextOffset,
  readBaseOffset,
  readCrc,
  readLeaderEpoch,
} from '../batch/record-batch.ts';
import type { DiskFile } from '../files/disk.ts';
import { MAX_OFFSETS_PER_SEGMENT } from './segment-index.ts';

export interface ScanOptions {
  /** The position in the file where the scan starts. */
  readonly position: number;
  /** The base offset of the first batch there; with gaps, the lowest that it may have. */
  readonly offset: number;
  /**
   * Whether compaction may have left gaps between batches. Otherwise each batch starts where the previous one
   * ends.
   */
  readonly gapsAllowed: boolean;
  /** The leader epoch of the batch before the first one. Default: unknown. */
  readonly lastEpoch?: number;
  /** The latest leader epoch that a batch can have. Default: no limit. */
  readonly maxEpoch?: number | undefined;
  /** The scan stops after about this many bytes. */
  readonly maxBytes?: number;
  /** Called for every valid batch, in order. `bytes` may only be used during the call. */
  readonly onBatch?: (bytes: Uint8Array, at: number, position: number) => void;
}

export interface ScanResult {
  /** The end of the last valid batch. */
  readonly position: number;
  readonly nextOffset: number;
  readonly batches: number;
  /** The leader epoch of the last valid batch, or -1 if it is unknown. */
  readonly lastEpoch: number;
  /** Why the scan stopped early. Undefined if it reached the end of the file, or `maxBytes`. */
  readonly fault: ScanFault | undefined;
}

export interface ScanFault {
  /**
   * 'end-mark': zeros, which end the batches of a preallocated or reused file. 'torn': the file ends within
   * the batch. 'epoch': the leader epoch is lower than that of the batch before, or above `maxEpoch`.
   */
  readonly kind: 'end-mark' | 'torn' | 'crc' | 'header' | 'offset' | 'epoch';
  readonly position: number;
  /** Names the file, the position, and the reason. */
  readonly message: string;
  readonly reason: string;
}

/** Whether a scan has stopped at bytes that are neither a valid batch nor the zeros that mark the end. */
export function isInvalidData(fault: ScanFault | undefined): fault is ScanFault {
  return fault !== undefined && fault.kind !== 'end-mark';
}

/**
 * Large enough for few reads, and small enough for the caches. With half the size, a scan took a fifth longer.
 */
const WINDOW_BYTES = 1 << 20;
const PAGE_BYTES = 65_536;
/** The position and value of a batch's magic byte, which findValidBatch() searches for. */
const MAGIC_AT = 16;
const MAGIC = 2;
/** findValidBatch() computes the CRC of at most this many times the file's size. Then it trusts a plausible header. */
const SEARCH_EFFORT = 4;

/** Private memory, with a checksum kernel that works in it. */
class Window {
  readonly bytes: Buffer;
  readonly #kernels: Kernels;

  constructor() {
    const pages = Math.ceil((WORKSPACE_BYTES + WINDOW_BYTES) / PAGE_BYTES);
    const memory = new WebAssembly.Memory({ initial: pages, maximum: pages, shared: true });
    this.bytes = Buffer.from(memory.buffer, WORKSPACE_BYTES, WINDOW_BYTES);
    this.#kernels = new Kernels(memory, 0);
  }

  /** Reads a part of the file into the window, and returns its size. */
  fill(file: DiskFile, position: number): number {
    const read = file.read(position, Math.min(WINDOW_BYTES, file.size - position));
    copyBytes(this.bytes, 0, read);
    return read.length;
  }

  crcMatches(at: number, size: number): boolean {
    const checksum = this.#kernels.crc32c(WORKSPACE_BYTES + at + CRC_FROM, size - CRC_FROM);
    return checksum === readCrc(this.bytes, at);
  }
}

/** The thread's window while no scan uses it. A scan within another scan's callback creates its own. */
let idleWindow: Window | undefined;

export function scan(file: DiskFile, options: ScanOptions): ScanResult {
  const window = idleWindow ?? new Window();
  idleWindow = undefined;
  try {
    return new Scanner(file, options, window).run();
  } finally {
    idleWindow = window;
  }
}

class Scanner implements ScanResult {
  readonly #file: DiskFile;
  readonly #options: ScanOptions;
  readonly #window: Window;
  position: number;
  nextOffset: number;
  batches = 0;
  lastEpoch: number;
  fault: ScanFault | undefined = undefined;

  constructor(file: DiskFile, options: ScanOptions, window: Window) {
    this.#file = file;
    this.#options = options;
    this.#window = window;
    this.position = options.position;
    this.nextOffset = options.offset;
    this.lastEpoch = options.lastEpoch ?? -1;
  }

  run(): ScanResult {
    const { position: from, maxBytes = Number.MAX_SAFE_INTEGER } = this.#options;
    const end = Math.min(this.#file.size, from + maxBytes);
    while (this.fault === undefined && this.position < end) {
      const windowBytes = this.#window.fill(this.#file, this.position);
      if (windowBytes === 0) throw new Error(`${this.#file.path} has shrunk while it was scanned`);
      if (!this.#walk(windowBytes, end)) this.#checkLargeBatch();
    }
    const { position, nextOffset, batches, lastEpoch, fault } = this;
    return { position, nextOffset, batches, lastEpoch, fault };
  }

  /** Checks the batches that are entirely in the window. Returns false if not even the first one is. */
  #walk(windowBytes: number, end: number): boolean {
    const { bytes } = this.#window;
    const start = this.position;
    let at = 0;
    while (at < windowBytes && this.position < end) {
      const fault = checkBatch(bytes, at, windowBytes - at);
      const isTruncated = fault === BatchFault.BODY_TRUNCATED || fault === BatchFault.HEADER_TRUNCATED;
      // A batch that the window truncates starts the next window. A batch that the file truncates is a fault.
      if (isTruncated && start + windowBytes < this.#file.size) return at > 0;
      if (fault !== 0) {
        this.#stopAtHeader(fault, bytes.subarray(at, Math.min(windowBytes, at + BATCH_HEADER_BYTES)));
        return true;
      }
      if (!this.#continues(bytes, at)) return true;
      const size = batchBytes(bytes, at);
      if (!this.#window.crcMatches(at, size)) {
        this.#stopAtCrc(bytes, at);
        return true;
      }
      this.#accept(bytes, at);
      at += size;
    }
    return true;
  }

  /**
   * Checks a batch that is larger than the window. Its length cannot be trusted until its CRC has matched, so
   * the CRC is computed in pieces, and only a valid batch is read as a whole.
   */
  #checkLargeBatch(): void {
    const file = this.#file;
    const { bytes } = this.#window;
    const fault = checkBatch(bytes, 0, file.size - this.position);
    if (fault !== 0) {
      this.#stopAtHeader(fault, bytes.subarray(0, BATCH_HEADER_BYTES));
      return;
    }
    if (!this.#continues(bytes, 0)) return;
    if (!crcMatchesInPieces(file, this.position, batchBytes(bytes, 0), readCrc(bytes, 0))) {
      this.#stopAtCrc(bytes, 0);
    } else if (this.#options.onBatch === undefined) {
      this.#accept(bytes, 0);
    } else {
      this.#accept(file.read(this.position, batchBytes(bytes, 0)), 0);
    }
  }

  #accept(bytes: Uint8Array, at: number): void {
    this.#options.onBatch?.(bytes, at, this.position);
    this.batches += 1;
    this.lastEpoch = readLeaderEpoch(bytes, at);
    this.nextOffset = nextOffset(bytes, at);
    this.position += batchBytes(bytes, at);
  }

  #continues(bytes: Uint8Array, at: number): boolean {
    const base = readBaseOffset(bytes, at);
    if (base !== this.nextOffset && !(this.#options.gapsAllowed && base > this.nextOffset)) {
      const expected = `${this.#options.gapsAllowed ? 'at least ' : ''}${this.nextOffset}`;
      this.#stop('offset', `The batch begins at offset ${base}, where ${expected} was expected.`);
      return false;
    }
    const epoch = readLeaderEpoch(bytes, at);
    const { maxEpoch = epoch } = this.#options;
    if (epoch >= this.lastEpoch && epoch <= maxEpoch) return true;
    const conflict =
      epoch > maxEpoch ? `but the partition has only had ${maxEpoch}` : `after one of ${this.lastEpoch}`;
    this.#stop('epoch', `The batch at offset ${base} has leader epoch ${epoch}, ${conflict}.`);
    return false;
  }

  #stopAtHeader(fault: BatchFault, header: Uint8Array): void {
    if (header.every((byte) => byte === 0)) {
      this.#stop('end-mark', `Zeros follow the last batch, which ends at offset ${this.nextOffset}.`);
      return;
    }
    const isTorn = fault === BatchFault.BODY_TRUNCATED || fault === BatchFault.HEADER_TRUNCATED;
    const message = isTorn
      ? `The file ends within the batch that should begin at offset ${this.nextOffset}.`
      : batchFaultMessage(fault);
    this.#stop(isTorn ? 'torn' : 'header', message);
  }

  #stopAtCrc(bytes: Uint8Array, at: number): void {
    const offsets = `${readBaseOffset(bytes, at)} to ${nextOffset(bytes, at) - 1}`;
    this.#stop('crc', `The batch of offsets ${offsets} does not match its CRC.`);
  }

  #stop(kind: ScanFault['kind'], reason: string): void {
    const { position } = this;
    this.fault = { kind, position, message: `${this.#file.path}, byte ${position}: ${reason}`, reason };
  }
}

function crcMatchesInPieces(file: DiskFile, position: number, size: number, expected: number): boolean {
  let checksum = 0;
  for (let at = CRC_FROM; at < size; at += WINDOW_BYTES) {
    checksum = crc32c(file.read(position + at, Math.min(WINDOW_BYTES, size - at)), checksum);
  }
  return checksum === expected;
}

/**
 * Returns the position of a valid batch at or after `from` that may continue a log which ends at `offset`. If
 * there is one, the log is corrupt in the middle, and not just torn at its tail. The caller would otherwise
 * truncate the log at `from`, so this function is conservative: after too many false candidates it accepts
 * the next plausible one.
 */
export function findValidBatch(file: DiskFile, from: number, offset: number): number | undefined {
  let effortBytes = SEARCH_EFFORT * Math.max(WINDOW_BYTES, file.size - from);
  // Windows overlap by a header less one byte, so that each header is entirely in one of them.
  const step = WINDOW_BYTES - BATCH_HEADER_BYTES + 1;
  for (let start = from; start + BATCH_HEADER_BYTES <= file.size; start += step) {
    // The bytes are copied, because checking a candidate reads from the same disk again.
    const bytes = Buffer.from(file.read(start, Math.min(WINDOW_BYTES, file.size - start)));
    const last = bytes.length - BATCH_HEADER_BYTES;
    for (let magicAt = bytes.indexOf(MAGIC, MAGIC_AT); magicAt >= 0; ) {
      const at = magicAt - MAGIC_AT;
      if (at > last) break;
      if (isPlausible(bytes, at, file.size - start - at, offset)) {
        const size = batchBytes(bytes, at);
        effortBytes -= size;
        if (effortBytes < 0 || crcMatchesInPieces(file, start + at, size, readCrc(bytes, at))) {
          return start + at;
        }
      }
      magicAt = bytes.indexOf(MAGIC, magicAt + 1);
    }
  }
  return undefined;
}

function isPlausible(bytes: Uint8Array, at: number, available: number, offset: number): boolean {
  if (checkBatch(bytes, at, available) !== 0) return false;
  const base = readBaseOffset(bytes, at);
  return base >= offset && base - offset <= MAX_OFFSETS_PER_SEGMENT;
}
