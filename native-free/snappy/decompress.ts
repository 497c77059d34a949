import { CodecError } from '../kernels/codec-error.ts';
import { KernelFault } from '../kernels/index.ts';
import type { OutputConsumer, ScratchMemory } from '../kernels/scratch-memory.ts';
import { alignToWord, assertLimit, copyOutput, withScratchMemory } from '../kernels/scratch-memory.ts';
import { XERIAL_HEADER_BYTES, XERIAL_MAGIC } from './xerial-format.ts';

/** The most that Snappy data can expand, as a factor. At best, three bytes of input produce 64 bytes of output. */
const MAX_EXPANSION = 22;

/** Decodes blocks in the scratch memory, and writes the output after the input. */
class SnappyDecoder {
  readonly #scratch: ScratchMemory;
  readonly #limitBytes: number;
  readonly #start: number;
  readonly #end: number;
  readonly #output: number;
  /** The size of the output of all blocks so far. It never exceeds `#limitBytes`. */
  #decodedBytes = 0;

  constructor(scratch: ScratchMemory, input: Uint8Array, limitBytes: number) {
    this.#scratch = scratch;
    this.#limitBytes = limitBytes;
    this.#start = scratch.copyIn(input);
    this.#end = this.#start + input.length;
    this.#output = alignToWord(this.#end);
  }

  run<Result>(use: OutputConsumer<Result>): Result {
    if (this.#hasMagic(this.#start)) this.#frame();
    else this.#raw(this.#start, this.#end);
    return use(this.#scratch, this.#output, this.#decodedBytes);
  }

  #hasMagic(at: number): boolean {
    return (
      this.#end - at >= XERIAL_MAGIC.length &&
      XERIAL_MAGIC.every((byte, i) => this.#scratch.bytes[at + i] === byte)
    );
  }

  #frame(): void {
    let at = this.#start;
    while (at < this.#end) {
      // Streams can be concatenated, so there may be a header between two blocks.
      if (this.#hasMagic(at)) {
        if (this.#end - at < XERIAL_HEADER_BYTES) {
          throw new CodecError('TRUNCATED', 'The Snappy stream ends within its header.');
        }
        at += XERIAL_HEADER_BYTES;
        continue;
      }
      const block = at + 4;
      if (block > this.#end) throw new CodecError('TRUNCATED', 'The Snappy stream ends within a length.');
      const length = this.#word(at);
      if (length < 0) throw new CodecError('CORRUPT', 'A block of the Snappy stream has a negative length.');
      if (length > this.#end - block) {
        throw new CodecError('TRUNCATED', 'The Snappy stream ends within a block.');
      }
      this.#raw(block, block + length);
      at = block + length;
    }
  }

  #word(at: number): number {
    const bytes = this.#scratch.bytes;
    return (
      ((bytes[at] as number) << 24) |
      ((bytes[at + 1] as number) << 16) |
      ((bytes[at + 2] as number) << 8) |
      (bytes[at + 3] as number)
    );
  }

  #raw(start: number, end: number): void {
    let size = 0;
    let at = start;
    for (let scale = 1; ; scale *= 128) {
      if (at === end) throw new CodecError('TRUNCATED', 'The Snappy block ends within its length.');
      const byte = this.#scratch.bytes[at++] as number;
      size += (byte & 0x7f) * scale;
      if (size > 0xffff_ffff)
        throw new CodecError('CORRUPT', 'The length of the Snappy block exceeds 32 bits.');
      if (byte < 0x80) break;
      if (at - start === 5) throw new CodecError('CORRUPT', 'The length of the Snappy block is too long.');
    }
    if (size > this.#limitBytes - this.#decodedBytes) {
      throw new CodecError(
        'TOO_LARGE',
        `The Snappy block decompresses to more than the ${this.#limitBytes} bytes allowed.`,
      );
    }
    // Check the declared size before allocating, so that a tiny input cannot cause a huge allocation.
    if (size > (end - at) * MAX_EXPANSION) {
      throw new CodecError('TRUNCATED', 'The Snappy block is too short for the length in its header.');
    }
    const destination = this.#output + this.#decodedBytes;
    this.#scratch.reserve(destination + size);
    const fault = this.#scratch.kernels.snappyDecompress(at, end - at, destination, size);
    if (fault === KernelFault.truncated) {
      throw new CodecError('TRUNCATED', 'The Snappy block ends in the middle of its data.');
    }
    if (fault !== 0) throw new CodecError('CORRUPT', 'The Snappy block is corrupt.');
    this.#decodedBytes += size;
  }
}

/**
 * Decompresses a raw Snappy block, or blocks in the framing of xerial's snappy-java, to at most `limitBytes`. Returns a
 * copy of the output. To avoid the copy, pass `use`, which reads the output in the scratch memory.
 */
export function snappyDecompress(input: Uint8Array, limitBytes: number): Uint8Array;
export function snappyDecompress<Result>(
  input: Uint8Array,
  limitBytes: number,
  use: OutputConsumer<Result>,
): Result;
export function snappyDecompress(
  input: Uint8Array,
  limitBytes: number,
  use: OutputConsumer<unknown> = copyOutput,
): unknown {
  assertLimit(limitBytes);
  return withScratchMemory((scratch) => new SnappyDecoder(scratch, input, limitBytes).run(use));
}
