/** The JavaScript block codec of the package lz4, whose main module would load a native addon. */
declare module 'lz4/lib/binding.js' {
  export function compressBound(length: number): number;
  /** Returns the length of the block, or 0 if the input has no repetition. */
  export function compress(input: Uint8Array, output: Uint8Array): number;
  /** Returns the length of the content, or a negative number for an invalid block. */
  export function uncompress(block: Uint8Array, output: Uint8Array): number;
}
