/**
 * Per-thread scratch memory for the kernels. Input is copied in, processed in place, and the result is copied
 * out. This also protects decoders from input that another thread changes while they read it.
 */
import { Kernels, WORKSPACE_BYTES } from './index.ts';

const PAGE_BYTES = 65_536;
const MAX_PAGES = 65_536;
const INITIAL_PAGES = 8;

/** A scratch memory that has grown beyond this size is dropped after use, because WebAssembly memory cannot shrink. */
const MAX_CACHED_BYTES = 8 * 1024 * 1024;

/**
 * Shared memory is copied a word at a time only if source and destination have the same alignment (address modulo 8).
 * Otherwise it is copied byte by byte, which is five times slower.
 */
const WORD_BYTES = 8;

/** A WebAssembly memory with its own instance of the kernels. Callers may use the addresses from WORKSPACE_BYTES on. */
export class ScratchMemory {
  readonly kernels: Kernels;
  readonly #memory: WebAssembly.Memory;
  #bytes: Uint8Array;

  constructor() {
    this.#memory = new WebAssembly.Memory({ initial: INITIAL_PAGES, maximum: MAX_PAGES, shared: true });
    this.#bytes = new Uint8Array(this.#memory.buffer);
    this.kernels = new Kernels(this.#memory, 0);
  }

  /** The whole memory. Read it again after each reserve(), because a view does not grow with the memory. */
  get bytes(): Uint8Array {
    return this.#bytes;
  }

  /** Grows the memory to at least `end` bytes. It over-allocates, so that it seldom has to grow. */
  reserve(end: number): void {
    const currentBytes = this.#bytes.length;
    if (end <= currentBytes) return;
    const wanted = Math.max(Math.ceil(end / PAGE_BYTES), Math.ceil((currentBytes * 1.5) / PAGE_BYTES));
    this.#memory.grow(
      Math.max(Math.min(wanted, MAX_PAGES), Math.ceil(end / PAGE_BYTES)) - currentBytes / PAGE_BYTES,
    );
    this.#bytes = new Uint8Array(this.#memory.buffer);
  }

  /** Copies the input into the memory, and returns its address. The copy keeps the input's alignment, for speed. */
  copyIn(input: Uint8Array): number {
    const address = WORKSPACE_BYTES + (input.byteOffset % WORD_BYTES);
    this.reserve(address + input.length);
    this.#bytes.set(input, address);
    return address;
  }

  copyOut(address: number, length: number): Uint8Array {
    // Every byte is written here, so the memory does not have to be zeroed first.
    const copy = new Uint8Array(Buffer.allocUnsafeSlow(length).buffer);
    copy.set(this.#bytes.subarray(address, address + length));
    return copy;
  }
}

/** Consumes a decoder's output in place. The bytes are valid only until the next call reuses the memory. */
export type OutputConsumer<Result> = (scratch: ScratchMemory, address: number, length: number) => Result;

export const copyOutput: OutputConsumer<Uint8Array> = (scratch, address, length) =>
  scratch.copyOut(address, length);

/** The highest output limit that a decoder accepts. Its input and output must fit into one WebAssembly memory. */
const MAX_LIMIT_BYTES = 2 ** 30;

export function assertLimit(limitBytes: number): void {
  if (!(Number.isInteger(limitBytes) && limitBytes >= 0 && limitBytes <= MAX_LIMIT_BYTES)) {
    throw new RangeError(
      `A limit must be a whole number of bytes from 0 to ${MAX_LIMIT_BYTES}, not ${limitBytes}.`,
    );
  }
}

export function alignToWord(address: number): number {
  return Math.ceil(address / WORD_BYTES) * WORD_BYTES;
}

let cached: ScratchMemory | undefined;

/** Runs synchronous work with this thread's scratch memory. */
export function withScratchMemory<Result>(work: (scratch: ScratchMemory) => Result): Result {
  cached ??= new ScratchMemory();
  const scratch = cached;
  try {
    return work(scratch);
  } finally {
    if (scratch.bytes.length > MAX_CACHED_BYTES) cached = undefined;
  }
}
