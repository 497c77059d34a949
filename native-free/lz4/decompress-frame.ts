import { CodecError } from '../kernels/codec-error.ts';
import { KernelFault } from '../kernels/index.ts';
import type { OutputConsumer, ScratchMemory } from '../kernels/scratch-memory.ts';
import { alignToWord, assertLimit, copyOutput, withScratchMemory } from '../kernels/scratch-memory.ts';
import {
  DESCRIPTOR_RESERVED,
  FLAG_BLOCK_CHECKSUMS,
  FLAG_CONTENT_CHECKSUM,
  FLAG_CONTENT_SIZE,
  FLAG_DICTIONARY,
  FLAG_INDEPENDENT,
  FLAG_RESERVED,
  FLAG_VERSION,
  FLAG_VERSION_MASK,
  FRAME_MAGIC,
  MIN_BLOCK_BYTES,
  MIN_BLOCK_CODE,
  SKIPPABLE_MAGIC,
  SKIPPABLE_MAGIC_MASK,
  STORED,
} from './frame-format.ts';

interface FrameHeader {
  readonly flags: number;
  readonly blockBytes: number;
  readonly contentBytes: number | undefined;
}

/** Decodes frames in the scratch memory, and writes the output after the input. */
class FrameDecoder {
  readonly #scratch: ScratchMemory;
  readonly #limitBytes: number;
  readonly #end: number;
  readonly #output: number;
  #at: number;
  /** The size of the output of all frames so far. It never exceeds `#limitBytes`. */
  #decodedBytes = 0;

  constructor(scratch: ScratchMemory, input: Uint8Array, limitBytes: number) {
    this.#scratch = scratch;
    this.#limitBytes = limitBytes;
    this.#at = scratch.copyIn(input);
    this.#end = this.#at + input.length;
    this.#output = alignToWord(this.#end);
  }

  run<Result>(use: OutputConsumer<Result>): Result {
    do {
      const magic = this.#word('magic number');
      if (magic === FRAME_MAGIC) this.#frame();
      else if ((magic & SKIPPABLE_MAGIC_MASK) >>> 0 === SKIPPABLE_MAGIC) this.#skip();
      else throw new CodecError('CORRUPT', 'The input is not an LZ4 frame: its magic number is wrong.');
    } while (this.#at < this.#end);
    return use(this.#scratch, this.#output, this.#decodedBytes);
  }

  /** Consumes `length` bytes of the input, and returns their address. */
  #consume(length: number, what: string): number {
    const at = this.#at;
    if (length > this.#end - at) throw new CodecError('TRUNCATED', `The LZ4 frame ends within its ${what}.`);
    this.#at = at + length;
    return at;
  }

  #word(what: string): number {
    const at = this.#consume(4, what);
    const bytes = this.#scratch.bytes;
    return (
      ((bytes[at] as number) |
        ((bytes[at + 1] as number) << 8) |
        ((bytes[at + 2] as number) << 16) |
        ((bytes[at + 3] as number) << 24)) >>>
      0
    );
  }

  #skip(): void {
    this.#consume(this.#word('skippable frame'), 'skippable frame');
  }

  #frame(): void {
    const header = this.#header();
    const start = this.#decodedBytes;
    for (let mark = this.#word('block length'); mark !== 0; mark = this.#word('block length')) {
      this.#block(mark, header, start);
    }
    const contentBytes = this.#decodedBytes - start;
    if (header.contentBytes !== undefined && header.contentBytes !== contentBytes) {
      throw new CodecError('CORRUPT', 'The length of the LZ4 frame does not match its header.');
    }
    if ((header.flags & FLAG_CONTENT_CHECKSUM) !== 0) {
      this.#checkHash(this.#output + start, contentBytes, 'content');
    }
  }

  #header(): FrameHeader {
    const start = this.#consume(2, 'header');
    const flags = this.#scratch.bytes[start] as number;
    const descriptor = this.#scratch.bytes[start + 1] as number;
    if ((flags & FLAG_VERSION_MASK) !== FLAG_VERSION) {
      throw new CodecError('CORRUPT', 'The LZ4 frame has an unknown version.');
    }
    const blockCode = descriptor >> 4;
    if ((flags & FLAG_RESERVED) !== 0 || (descriptor & DESCRIPTOR_RESERVED) !== 0) {
      throw new CodecError('CORRUPT', 'The LZ4 frame has reserved bits set.');
    }
    if (blockCode < MIN_BLOCK_CODE) {
      throw new CodecError('CORRUPT', 'The LZ4 frame has an unknown block size.');
    }
    let contentBytes: number | undefined;
    if ((flags & FLAG_CONTENT_SIZE) !== 0) {
      const low = this.#word('header');
      contentBytes = this.#word('header') * 2 ** 32 + low;
    }
    if ((flags & FLAG_DICTIONARY) !== 0) this.#consume(4, 'header');
    const checkAt = this.#consume(1, 'header');
    const check = (this.#scratch.kernels.xxhash32(start, checkAt - start) >>> 8) & 0xff;
    if (this.#scratch.bytes[checkAt] !== check) {
      throw new CodecError('CORRUPT', 'The header of the LZ4 frame does not match its checksum.');
    }
    if ((flags & FLAG_DICTIONARY) !== 0) {
      throw new CodecError('CORRUPT', 'The LZ4 frame needs a dictionary. Dictionaries are not supported.');
    }
    if (contentBytes !== undefined && contentBytes > this.#limitBytes - this.#decodedBytes)
      throw this.#tooLarge();
    return {
      flags,
      blockBytes: MIN_BLOCK_BYTES << (2 * (blockCode - MIN_BLOCK_CODE)),
      contentBytes,
    };
  }

  #block(mark: number, header: FrameHeader, frameStart: number): void {
    const stored = mark >= STORED;
    const length = stored ? mark - STORED : mark;
    if (length > header.blockBytes) {
      throw new CodecError('CORRUPT', 'A block of the LZ4 frame is larger than its header allows.');
    }
    const source = this.#consume(length, 'block');
    if ((header.flags & FLAG_BLOCK_CHECKSUMS) !== 0) this.#checkHash(source, length, 'block');
    const remaining = this.#limitBytes - this.#decodedBytes;
    const capacity = Math.min(header.blockBytes, remaining);
    const destination = this.#output + this.#decodedBytes;
    this.#scratch.reserve(destination + capacity);
    if (stored) {
      if (length > remaining) throw this.#tooLarge();
      this.#scratch.bytes.copyWithin(destination, source, source + length);
      this.#decodedBytes += length;
      return;
    }
    const history = (header.flags & FLAG_INDEPENDENT) !== 0 ? 0 : this.#decodedBytes - frameStart;
    const decoded = this.#scratch.kernels.lz4DecompressBlock(source, length, destination, capacity, history);
    if (decoded >= 0) {
      this.#decodedBytes += decoded;
      return;
    }
    if (decoded === KernelFault.tooLarge && capacity === remaining) throw this.#tooLarge();
    throw new CodecError('CORRUPT', 'A block of the LZ4 frame is corrupt.');
  }

  #checkHash(address: number, length: number, what: string): void {
    if (this.#word(`${what} checksum`) !== this.#scratch.kernels.xxhash32(address, length)) {
      throw new CodecError('CORRUPT', `The ${what} of the LZ4 frame does not match its checksum.`);
    }
  }

  #tooLarge(): CodecError {
    return new CodecError(
      'TOO_LARGE',
      `The LZ4 frame decompresses to more than the ${this.#limitBytes} bytes allowed.`,
    );
  }
}

/**
 * Decompresses one or more LZ4 frames that need no dictionary, to at most `limitBytes`. Returns a copy of the output.
 * To avoid the copy, pass `use`, which reads the output in the scratch memory.
 */
export function lz4DecompressFrame(input: Uint8Array, limitBytes: number): Uint8Array;
export function lz4DecompressFrame<Result>(
  input: Uint8Array,
  limitBytes: number,
  use: OutputConsumer<Result>,
): Result;
export function lz4DecompressFrame(
  input: Uint8Array,
  limitBytes: number,
  use: OutputConsumer<unknown> = copyOutput,
): unknown {
  assertLimit(limitBytes);
  return withScratchMemory((scratch) => new FrameDecoder(scratch, input, limitBytes).run(use));
}
