/** Decompresses zstd on every version of Node.js, within bounds on time and memory. */
import { Buffer } from 'node:buffer';
import { CodecError } from '../kernels/codec-error.ts';
import { assertLimit } from '../kernels/scratch-memory.ts';
import { scanFrames } from './frames.ts';
import { decodeInWasm } from './wasm-decoder.ts';

export { useZstdCode } from './wasm-decoder.ts';

/** Available in zlib from Node.js 22.15 on. */
interface ZlibDecoder {
  readonly zstdDecompressSync?: (bytes: Uint8Array, options: { maxOutputLength: number }) => Uint8Array;
}

/**
 * The largest output that is decoded with node:zlib. zlib keeps a window of recent output in addition to the output
 * itself, so a large frame would need twice the memory.
 */
const MAX_ZLIB_CONTENT_BYTES = 4 << 20;

/**
 * The decoding cost (see Frames.costBytes) that is allowed per byte of input, however low the caller's limit is. The
 * slowest gzip input costs about as much.
 */
const COST_PER_INPUT_BYTE = 64;

/** The decoding cost that is allowed for any input. It covers the tables of a few blocks, even with a small limit. */
const MIN_COST_LIMIT_BYTES = 128 << 10;

/**
 * Decompresses one or more frames that need no dictionary. `limitBytes` bounds the time as well as the output:
 * unlike gzip, zstd can encode millions of sequences in a few kilobytes.
 */
export function zstdDecompress(input: Uint8Array, limitBytes: number): Uint8Array {
  assertLimit(limitBytes);
  const { count, maxContentBytes, windowBytes, costBytes } = scanFrames(input);
  if (costBytes > Math.max(limitBytes, COST_PER_INPUT_BYTE * input.length, MIN_COST_LIMIT_BYTES))
    throw new CodecError('TOO_LARGE', 'The zstd frames have too many blocks or sequences for their size.');
  // Use zlib only for a single complete frame whose output fits into its window. For other input, the result depends on
  // the version: Node.js 22.15 accepts truncated frames and stops after a skippable frame, and Node.js 24 ignores
  // garbage after a frame.
  const zlibLimitBytes = Math.min(limitBytes, windowBytes, MAX_ZLIB_CONTENT_BYTES);
  const suitsZlib = count === 1 && maxContentBytes > 0 && maxContentBytes <= zlibLimitBytes;
  const output =
    (suitsZlib ? decodeInZlib(input, maxContentBytes) : undefined) ??
    decodeInWasm(input, Math.min(maxContentBytes, limitBytes));
  if (output !== undefined) return output;
  throw maxContentBytes > limitBytes
    ? new CodecError('TOO_LARGE', `The zstd frames decompress to more than the ${limitBytes} bytes allowed.`)
    : new CodecError('CORRUPT', 'A zstd frame decompresses to more than its headers allow.');
}

/** Estimates the time to decode the input's sequences and tables, as the number of output bytes that take as long. */
export function zstdCostBytes(input: Uint8Array): number {
  return scanFrames(input).costBytes;
}

/** Returns undefined if this version of Node.js has no zstd. */
function decodeInZlib(input: Uint8Array, maxOutputLength: number): Uint8Array | undefined {
  const { zstdDecompressSync } = process.getBuiltinModule('node:zlib') as ZlibDecoder;
  if (zstdDecompressSync === undefined) return undefined;
  try {
    // Native code must not read bytes that another thread may change.
    const stable = input.buffer instanceof SharedArrayBuffer ? Buffer.from(input) : input;
    return zstdDecompressSync(stable, { maxOutputLength });
  } catch (error) {
    throw new CodecError('CORRUPT', `The zstd frame is invalid: ${(error as Error).message}.`);
  }
}
