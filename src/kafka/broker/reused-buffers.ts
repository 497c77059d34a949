import { Buffer } from 'node:buffer';
import { BUFFER_POOL_BYTES, MAX_POOLED_BUFFER_BYTES } from '../../engine/common/limits.ts';

/** It is cheaper to allocate a smaller buffer than to look for one here. */
const REUSED_MIN_BYTES = 16 << 10;

/**
 * Buffers for the requests and answers of connections, which are used again. New ones would have to be cleared
 * by the system, and would make V8 collect garbage every 64 MiB, however little of it there is on the heap.
 *
 * A buffer that is never given back is collected as garbage. One that is given back must not be used any more.
 */
export class ReusedBuffers {
  /** The buffers that are free, by the logarithm of their size. */
  readonly #free: Buffer[][] = [];
  #freeBytes = 0;
  /** The memory of the buffers that are in use. Others are not taken back. */
  readonly #used = new WeakSet<ArrayBufferLike>();

  /** Returns a buffer of this size, with any content. */
  take(bytes: number): Buffer {
    if (bytes < REUSED_MIN_BYTES || bytes > MAX_POOLED_BUFFER_BYTES) return Buffer.allocUnsafe(bytes);
    const power = 32 - Math.clz32(bytes - 1);
    let buffer = this.#free[power]?.pop();
    if (buffer === undefined) buffer = Buffer.allocUnsafeSlow(2 ** power);
    else this.#freeBytes -= buffer.length;
    this.#used.add(buffer.buffer);
    return buffer.subarray(0, bytes);
  }

  /** Whether giveBack() would take this buffer, or part of one. */
  owns({ buffer }: Uint8Array): boolean {
    return this.#used.has(buffer);
  }

  /** Takes back the whole buffer to which these bytes belong. Does nothing if it is not from here. */
  giveBack({ buffer }: Uint8Array): void {
    if (!this.#used.delete(buffer) || this.#freeBytes + buffer.byteLength > BUFFER_POOL_BYTES) return;
    this.#freeBytes += buffer.byteLength;
    const power = Math.log2(buffer.byteLength);
    this.#free[power] ??= [];
    this.#free[power].push(Buffer.from(buffer));
  }
}
