/**
 * Reads the headers of zstd frames and their blocks (RFC 8878), to learn what decoding them would cost.
 *
 *   frame      magic 4 | descriptor 1 | window 0-1 | dictionary id 0-4 | content size 0-8 | blocks | checksum 0-4
 *   skippable  magic 4 | length 4 | anything
 *   block      last 1 bit, type 2 bits, size 21 bits | content
 *   content of a compressed block:  literals header 1-5 | literals | sequence count 1-3 | tables | sequences
 */
import { CodecError } from '../kernels/codec-error.ts';

const MAGIC = 0xfd2f_b528;
/** The magic number of a skippable frame. Its lowest four bits may have any value. */
const SKIPPABLE_MAGIC = 0x184d_2a50;
const SINGLE_SEGMENT = 0x20;
const HAS_CHECKSUM = 0x04;
const DICTIONARY_ID_BYTES = [0, 1, 2, 4];
const BlockType = { raw: 0, repeated: 1, compressed: 2 } as const;
const MAX_BLOCK_BYTES = 128 << 10;

/**
 * The largest window that a frame may need. Streaming decoders reject larger windows by default, so other consumers
 * could not decode such a frame.
 */
const MAX_WINDOW_BYTES = 128 << 20;

/**
 * The estimated time to decode one sequence, and to build the tables of one compressed block. Time is expressed as the
 * number of ordinary output bytes that take equally long to produce.
 */
const SEQUENCE_COST_BYTES = 16;
const TABLES_COST_BYTES = 8 << 10;

export interface Frames {
  /** The number of frames, including skippable frames. */
  count: number;
  /** An upper bound for the decompressed size of all frames, provided that they are valid. */
  maxContentBytes: number;
  /** The window of the last frame: how far back its matches may reach. */
  windowBytes: number;
  /** The estimated time to decode all sequences and tables, as the number of output bytes that take equally long. */
  costBytes: number;
}

/** Summarizes the frames from their headers. Throws a CodecError unless the input is one or more complete frames. */
export function scanFrames(input: Uint8Array): Frames {
  const frames = { count: 0, maxContentBytes: 0, windowBytes: 0, costBytes: 0 };
  let at = 0;
  do {
    const magic = readNumber(input, at, 4);
    if (magic === MAGIC) at = scanFrame(input, at + 4, frames);
    else if (magic >>> 4 === SKIPPABLE_MAGIC >>> 4) at += 8 + readNumber(input, at + 4, 4);
    else throw new CodecError('CORRUPT', `No zstd frame begins at byte ${at}.`);
    frames.count++;
  } while (at < input.length);
  if (at > input.length) throw truncated();
  return frames;
}

/** Adds the frame whose descriptor is at `from` to `frames`, and returns where it ends. */
function scanFrame(input: Uint8Array, from: number, frames: Frames): number {
  const descriptor = readNumber(input, from, 1);
  const hasWindow = (descriptor & SINGLE_SEGMENT) === 0;
  const sizeAt = from + 1 + Number(hasWindow) + DICTIONARY_ID_BYTES[descriptor & 3];
  const sizeBytes = hasWindow && descriptor >> 6 === 0 ? 0 : 1 << (descriptor >> 6);
  const contentBytes = readNumber(input, sizeAt, sizeBytes) + (sizeBytes === 2 ? 256 : 0);
  const window = input[from + 1];
  const windowBytes = hasWindow ? 2 ** (7 + (window >> 3)) * (8 + (window & 7)) : contentBytes;
  if (windowBytes > MAX_WINDOW_BYTES) {
    throw new CodecError(
      'TOO_LARGE',
      `The zstd frame needs a window of ${windowBytes} bytes, more than the ${MAX_WINDOW_BYTES} allowed.`,
    );
  }
  const maxBlockBytes = Math.min(windowBytes, MAX_BLOCK_BYTES);
  let maxContentBytes = 0;
  let at = sizeAt + sizeBytes;
  for (let isLast = false; !isLast; ) {
    const header = readNumber(input, at, 3);
    const type = (header >> 1) & 3;
    const size = header >> 3;
    if (type > BlockType.compressed || size > maxBlockBytes)
      throw new CodecError('CORRUPT', `The zstd block at byte ${at} has an invalid header.`);
    isLast = (header & 1) === 1;
    at += 3;
    if (type === BlockType.compressed)
      frames.costBytes += TABLES_COST_BYTES + SEQUENCE_COST_BYTES * sequenceCount(input, at);
    maxContentBytes += type === BlockType.compressed ? maxBlockBytes : size;
    at += type === BlockType.repeated ? 1 : size;
  }
  // Streaming encoders, such as that of Kafka's Java client, declare no content size.
  frames.maxContentBytes += sizeBytes === 0 ? maxContentBytes : Math.min(maxContentBytes, contentBytes);
  frames.windowBytes = windowBytes;
  return (descriptor & HAS_CHECKSUM) === 0 ? at : at + 4;
}

/** Returns the number of sequences in the compressed block whose content begins at `from`. */
function sequenceCount(input: Uint8Array, from: number): number {
  const at = from + literalsBytes(input, from);
  const first = readNumber(input, at, 1);
  if (first < 128) return first;
  if (first < 255) return ((first - 128) << 8) + readNumber(input, at + 1, 1);
  return 0x7f00 + readNumber(input, at + 1, 2);
}

/**
 * Returns the size of a block's literals section, including its header. Raw and repeated literals have the same type
 * codes as raw and repeated blocks.
 */
function literalsBytes(input: Uint8Array, at: number): number {
  const first = readNumber(input, at, 1);
  const type = first & 3;
  const format = (first >> 2) & 3;
  if (type === BlockType.raw || type === BlockType.repeated) {
    const headerBytes = format === 3 ? 3 : format === 1 ? 2 : 1;
    const count = readNumber(input, at, headerBytes) >> (headerBytes === 1 ? 3 : 4);
    return headerBytes + (type === BlockType.raw ? count : 1);
  }
  // The header of Huffman-coded literals ends with their compressed size, in 10, 14 or 18 bits.
  const headerBytes = Math.max(3, format + 2);
  return headerBytes + Math.floor(readNumber(input, at, headerBytes) / 2 ** (4 * headerBytes + 2));
}

/** Reads an unsigned little-endian number. */
function readNumber(input: Uint8Array, at: number, bytes: number): number {
  if (at + bytes > input.length) throw truncated();
  let value = 0;
  for (let index = at + bytes - 1; index >= at; index--) value = value * 256 + input[index];
  return value;
}

function truncated(): CodecError {
  return new CodecError('TRUNCATED', 'The input ends in the middle of a zstd frame.');
}
