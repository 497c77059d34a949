// Checks the batches of a segment file one by one: at recovery, in `tidemark log verify`, and when sealed
// segments are checked in the background. A batch is sound if its header is plausible, its CRC matches, and
// its offset and epoch continue those of the batch before.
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
  batchFaultSentence,
  CRC_FROM,
  checkBatch,
  copyBytes,
  nextOffset,
  readBaseOffset,
  readCrc,
  readLeaderEpoch,
  readMaxTimestamp,
  readRecordCount,
} from '../batch/record-batch.ts';
import type { DiskFile } from '../files/disk.ts';

export interface ScanOptions {
  /** The position in the file where the scan starts. */
  readonly position: number;
  /** The base offset of the first batch there; with gaps, the lowest that it may have. */
  readonly offset: number;
  /**
   * Whether gaps between batches are allowed, as compaction leaves them. Otherwise each batch begins where
   * the one before ends.
   */
  readonly gapsAllowed: boolean;
  /** The scan stops after about this many bytes. */
  readonly bytesMax?: number;
  /** Called for every sound batch, in order. `bytes` are valid during the call only. */
  readonly batch?: (bytes: Uint8Array, at: number, position: number) => void;
}

export interface ScanResult {
  /** The end of the last sound batch. Everything before it is sound. */
  readonly position: number;
  readonly nextOffset: number;
  readonly batches: number;
  readonly records: number;
  /** The largest timestamp, or -1 if no batch was sound. */
  readonly maxTimestamp: number;
  /** The leader epoch of the last batch, or -1 if no batch was sound. */
  readonly lastEpoch: number;
  /** Why the scan stopped early. Undefined if it reached the end of the file, or `bytesMax`. */
  readonly fault: ScanFault | undefined;
}

export interface ScanFault {
  /**
   * 'end-mark': zeros, which end the batches of a preallocated or reused file. 'torn': the file ends within
   * the batch. 'epoch': the leader epoch is lower than that of the batch before.
   */
  readonly kind: 'end-mark' | 'torn' | 'crc' | 'header' | 'offset' | 'epoch';
  readonly position: number;
  /** Names the file, the position, and the reason. */
  readonly sentence: string;
  readonly reason: string;
}

/**
 * Large enough for few reads, and small enough for the caches. Half of it took a fifth longer on a real file.
 */
const WINDOW_BYTES = 1 << 20;
const PAGE_BYTES = 65_536;
/** A segment's index stores offsets as 32-bit distances from its base, so no batch can lie further on. */
const OFFSETS_MAX = 0x7fff_ffff;
/** The position of a batch's magic byte, and its value. A search for batches looks for it. */
const MAGIC_AT = 16;
const MAGIC = 2;
/**
 * A search may check this many bytes per byte of the file. After that it trusts the next plausible header.
 */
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
  records = 0;
  maxTimestamp = -1;
  lastEpoch = -1;
  fault: ScanFault | undefined = undefined;

  constructor(file: DiskFile, options: ScanOptions, window: Window) {
    this.#file = file;
    this.#options = options;
    this.#window = window;
    this.position = options.position;
    this.nextOffset = options.offset;
  }

  run(): ScanResult {
    const { position: from, bytesMax = Number.MAX_SAFE_INTEGER } = this.#options;
    const end = Math.min(this.#file.size, from + bytesMax);
    while (this.fault === undefined && this.position < end) {
      const held = this.#window.fill(this.#file, this.position);
      if (held === 0) throw new Error(`${this.#file.path} has shrunk while it was scanned`);
      if (!this.#walk(held, end)) this.#takeLarge();
    }
    const { position, nextOffset, batches, records, maxTimestamp, lastEpoch, fault } = this;
    return { position, nextOffset, batches, records, maxTimestamp, lastEpoch, fault };
  }

  /** Checks the batches that lie wholly in the window. Returns false if not even the first one does. */
  #walk(held: number, end: number): boolean {
    const { bytes } = this.#window;
    const start = this.position;
    let at = 0;
    while (at < held && this.position < end) {
      const fault = checkBatch(bytes, at, held - at, Number.MAX_SAFE_INTEGER);
      const isCut = fault === BatchFault.BODY_CUT || fault === BatchFault.HEADER_CUT;
      // If the window cuts a batch off, the next window begins with it. If the file does, that is a fault.
      if (isCut && start + held < this.#file.size) return at > 0;
      if (fault !== 0) {
        this.#stopAtHeader(fault, bytes.subarray(at, Math.min(held, at + BATCH_HEADER_BYTES)));
        return true;
      }
      if (!this.#continues(bytes, at)) return true;
      const size = batchBytes(bytes, at);
      if (!this.#window.crcMatches(at, size)) {
        this.#stopAtCrc(bytes, at);
        return true;
      }
      this.#take(bytes, at);
      at += size;
    }
    return true;
  }

  /**
   * Checks a batch that is larger than the window. Its length cannot be trusted until its CRC has matched, so
   * the CRC is computed in pieces, and only a sound batch is read as a whole.
   */
  #takeLarge(): void {
    const file = this.#file;
    const { bytes } = this.#window;
    const fault = checkBatch(bytes, 0, file.size - this.position, Number.MAX_SAFE_INTEGER);
    if (fault !== 0) {
      this.#stopAtHeader(fault, bytes.subarray(0, BATCH_HEADER_BYTES));
      return;
    }
    if (!this.#continues(bytes, 0)) return;
    if (!crcMatchesInPieces(file, this.position, batchBytes(bytes, 0), readCrc(bytes, 0))) {
      this.#stopAtCrc(bytes, 0);
    } else if (this.#options.batch === undefined) {
      this.#take(bytes, 0);
    } else {
      this.#take(file.read(this.position, batchBytes(bytes, 0)), 0);
    }
  }

  #take(bytes: Uint8Array, at: number): void {
    this.#options.batch?.(bytes, at, this.position);
    this.batches += 1;
    this.records += readRecordCount(bytes, at);
    this.maxTimestamp = Math.max(this.maxTimestamp, readMaxTimestamp(bytes, at));
    this.lastEpoch = readLeaderEpoch(bytes, at);
    this.nextOffset = nextOffset(bytes, at);
    this.position += batchBytes(bytes, at);
  }

  #continues(bytes: Uint8Array, at: number): boolean {
    const base = readBaseOffset(bytes, at);
    if (base !== this.nextOffset && !(this.#options.gapsAllowed && base > this.nextOffset)) {
      const wanted = `${this.#options.gapsAllowed ? 'at least ' : ''}${this.nextOffset}`;
      this.#stop('offset', `The batch begins at offset ${base}, where ${wanted} was expected.`);
      return false;
    }
    const epoch = readLeaderEpoch(bytes, at);
    if (epoch < this.lastEpoch) {
      const sentence = `The batch at offset ${base} has leader epoch ${epoch}, after one of ${this.lastEpoch}.`;
      this.#stop('epoch', sentence);
      return false;
    }
    return true;
  }

  #stopAtHeader(fault: BatchFault, header: Uint8Array): void {
    if (header.every((byte) => byte === 0)) {
      this.#stop('end-mark', `Zeros follow the last batch, which ends at offset ${this.nextOffset}.`);
      return;
    }
    const isTorn = fault === BatchFault.BODY_CUT || fault === BatchFault.HEADER_CUT;
    const sentence = isTorn
      ? `The file ends within the batch that should begin at offset ${this.nextOffset}.`
      : batchFaultSentence(fault);
    this.#stop(isTorn ? 'torn' : 'header', sentence);
  }

  #stopAtCrc(bytes: Uint8Array, at: number): void {
    const offsets = `${readBaseOffset(bytes, at)} to ${nextOffset(bytes, at) - 1}`;
    this.#stop('crc', `The batch of offsets ${offsets} does not match its CRC.`);
  }

  #stop(kind: ScanFault['kind'], reason: string): void {
    const { position } = this;
    this.fault = { kind, position, sentence: `${this.#file.path}, byte ${position}: ${reason}`, reason };
  }
}

function crcMatchesInPieces(file: DiskFile, position: number, size: number, wanted: number): boolean {
  let checksum = 0;
  for (let at = CRC_FROM; at < size; at += WINDOW_BYTES) {
    checksum = crc32c(file.read(position + at, Math.min(WINDOW_BYTES, size - at)), checksum);
  }
  return checksum === wanted;
}

/**
 * Returns the position of a sound batch at or behind `from` that may continue a log which ends at `offset`.
 * If there is one, the log is damaged in the middle, and its end is not just torn. The caller would otherwise
 * cut the log at `from`, so this function is careful: after too many false candidates it takes the next
 * plausible one for a batch.
 */
export function findSoundBatch(file: DiskFile, from: number, offset: number): number | undefined {
  let effortBytes = SEARCH_EFFORT * Math.max(WINDOW_BYTES, file.size - from);
  // Windows overlap by a header less one byte, so that each header lies as a whole in one of them.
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
  if (checkBatch(bytes, at, available, Number.MAX_SAFE_INTEGER) !== 0) return false;
  const base = readBaseOffset(bytes, at);
  return base >= offset && base - offset <= OFFSETS_MAX;
}
