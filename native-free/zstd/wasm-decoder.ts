/**
 * Runs zstd's reference decoder, which the build takes as WebAssembly from the package zstddec. It decodes in a
 * single pass, with its output as the window, so it allocates nothing that a frame asks for.
 */
// biome-ignore lint/plugin/effects: The WebAssembly file is read once, at the start.
import { readFileSync } from 'node:fs';
import { CodecError } from '../kernels/codec-error.ts';

interface Decoder {
  readonly memory: WebAssembly.Memory;
  malloc(bytes: number): number;
  free(address: number): void;
  /** Returns the size of the output, or a negative error code. */
  ZSTD_decompress(output: number, capacityBytes: number, input: number, inputBytes: number): number;
}

/** ZSTD_error_dstSize_tooSmall. */
const OUTPUT_FULL = -70;

let code: Uint8Array | undefined;
let compiled: WebAssembly.Module | undefined;
let cached: Decoder | undefined;

/** Spares this thread reading zstd.wasm. It is compiled only when a frame needs it. */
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
  // A WebAssembly memory cannot shrink, so one that has grown is not used again.
  if (buffer.byteLength === memoryBytes) cached = decoder;
  if (length < 0 && length !== OUTPUT_FULL)
    throw new CodecError('CORRUPT', `The zstd frame is invalid: its decoder reports error ${-length}.`);
  return output;
}
