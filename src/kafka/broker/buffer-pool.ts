import { Buffer } from 'node:buffer';
import { BUFFER_POOL_BYTES, MAX_POOLED_BUFFER_BYTES } from '../limits.ts';

/** Smaller buffers are cheaper to allocate than to pool. */
const MIN_POOLED_BYTES = 16 << 10;

/**
 * Pools the buffers for requests and responses. New buffers are costly: the operating system has to zero them, and V8
 * runs a garbage collection for every 64 MiB allocated, even if the heap has little garbage.
 *
 * A buffer that is never released is garbage collected. A released buffer must not be used any more.
 */
export class BufferPool {
  /** The free buffers, indexed by the base-2 logarithm of their size. */
  readonly #free: Buffer[][] = [];
  #freeBytes = 0;
  /** The ArrayBuffers of the pooled buffers that are in use. release() ignores any buffer that is not in this set. */
  readonly #used = new WeakSet<ArrayBufferLike>();

  /** Returns an uninitialized buffer of this size. */
  acquire(bytes: number): Buffer {
    if (bytes < MIN_POOLED_BYTES || bytes > MAX_POOLED_BUFFER_BYTES) return Buffer.allocUnsafe(bytes);
    const power = 32 - Math.clz32(bytes - 1);
    let buffer = this.#free[power]?.pop();
    if (buffer === undefined) buffer = Buffer.allocUnsafeSlow(2 ** power);
    else this.#freeBytes -= buffer.length;
    this.#used.add(buffer.buffer);
    return buffer.subarray(0, bytes);
  }

  /** Whether these bytes belong to a pooled buffer that is in use. */
  owns({ buffer }: Uint8Array): boolean {
    return this.#used.has(buffer);
  }

  /** Releases the whole buffer to which these bytes belong. Does nothing if it is not from this pool. */
  release({ buffer }: Uint8Array): void {
    if (!this.#used.delete(buffer) || this.#freeBytes + buffer.byteLength > BUFFER_POOL_BYTES) return;
    this.#freeBytes += buffer.byteLength;
    const power = Math.log2(buffer.byteLength);
    this.#free[power] ??= [];
    this.#free[power].push(Buffer.from(buffer));
  }
}
