/**
 * Runs zstd's reference decoder as WebAssembly, which the build copies from the package zstddec. The decoder uses its
 * output buffer as the window, so a frame that declares a huge window causes no extra allocation.
 */
// biome-ignore lint/plugin/effects: The WebAssembly file is read once, on first use.
import { readFileSync } from 'node:fs';
import { CodecError } from '../kernels/codec-error.ts';

interface Decoder {
  readonly memory: WebAssembly.Memory;
  malloc(bytes: number): number;
  free(address: number): void;
  /** Returns the size of the output, or a negative error code. */
  ZSTD_decompress(output: number, capacityBytes: number, input: number, inputBytes: number): number;
}

/** The decoder's error code for an output buffer that is too small (ZSTD_error_dstSize_tooSmall). */
const OUTPUT_FULL = -70;

let code: Uint8Array | undefined;
let compiled: WebAssembly.Module | undefined;
let cached: Decoder | undefined;

/** Supplies the contents of zstd.wasm, so that this thread need not read the file. They are compiled on first use. */
export function useZstdCode(bytes: Uint8Array): void {
  code = bytes;
}

function newDecoder(): Decoder {
  compiled ??= new WebAssembly.Module(code ?? readFileSync(new URL('./zstd.wasm', import.meta.url)));
  const env = { emscripten_notify_memory_growth() {} };
  return new WebAssembly.Instance(compiled, { env }).exports as unknown as Decoder;
}

/** Returns undefined if the output exceeds `capacityBytes`. */
export function decodeInWasm(input: Uint8Array, capacityBytes: number): Uint8Array | undefined {
  const decoder = cached ?? newDecoder();
  cached = undefined;
  const memoryBytes = decoder.memory.buffer.byteLength;
  const inputAt = decoder.malloc(input.length + capacityBytes);
  if (inputAt === 0) throw new RangeError(`There is no memory to decompress ${capacityBytes} bytes.`);
  const outputAt = inputAt + input.length;
  const memory = new Uint8Array(decoder.memory.buffer);
  memory.set(input, inputAt);
  const length = decoder.ZSTD_decompress(outputAt, capacityBytes, inputAt, input.length);
  const { buffer } = decoder.memory;
  const output = length < 0 ? undefined : new Uint8Array(buffer, outputAt, length).slice();
  decoder.free(inputAt);
  // Reuse the decoder only if its memory has not grown, because a WebAssembly memory cannot shrink again.
  if (buffer.byteLength === memoryBytes) cached = decoder;
  if (length < 0 && length !== OUTPUT_FULL)
    throw new CodecError('CORRUPT', `The zstd frame is invalid: its decoder reports error ${-length}.`);
  return output;
}
