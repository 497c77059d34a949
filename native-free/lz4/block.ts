import { CodecError } from '../kernels/codec-error.ts';
import { KernelFault, lz4BoundBytes } from '../kernels/index.ts';
import { alignToWord, assertLimit, withScratchMemory } from '../kernels/scratch-memory.ts';

/** Compresses bytes to one LZ4 block. The block does not contain its own length. */
export function lz4CompressBlock(input: Uint8Array): Uint8Array {
  return withScratchMemory((scratch) => {
    const source = scratch.copyIn(input);
    const destination = alignToWord(source + input.length);
    const capacity = lz4BoundBytes(input.length);
    scratch.reserve(destination + capacity);
    const length = scratch.kernels.lz4CompressBlock(source, input.length, destination, capacity);
    return scratch.copyOut(destination, length);
  });
}

/** Decompresses one LZ4 block to at most `limitBytes`. */
export function lz4DecompressBlock(input: Uint8Array, limitBytes: number): Uint8Array {
  assertLimit(limitBytes);
  return withScratchMemory((scratch) => {
    const source = scratch.copyIn(input);
    const destination = alignToWord(source + input.length);
    // One input byte expands to at most 255 bytes. Reserve no more than that, however high the limit is.
    const capacity = Math.min(limitBytes, input.length * 255);
    scratch.reserve(destination + capacity);
    const length = scratch.kernels.lz4DecompressBlock(source, input.length, destination, capacity);
    if (length >= 0) return scratch.copyOut(destination, length);
    if (length === KernelFault.tooLarge) {
      throw new CodecError(
        'TOO_LARGE',
        `The LZ4 block decompresses to more than the limit of ${limitBytes} bytes.`,
      );
    }
    if (length === KernelFault.truncated) {
      throw new CodecError('TRUNCATED', 'The LZ4 block ends in the middle of a sequence.');
    }
    throw new CodecError('CORRUPT', 'The LZ4 block refers to bytes before its start.');
  });
}
