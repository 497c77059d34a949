import type { Buffer } from 'node:buffer';
import type { Extent } from '../../common/types.ts';

/**
 * Copies bytes quickly to or from shared memory. There TypedArray.set copies word by word, or byte by byte if
 * the two sides are not aligned alike. Buffer.fill with a source of the same length is one plain memory copy.
 */
export function copyBytes(target: Buffer, position: number, source: Uint8Array): void {
  target.fill(source, position, position + source.length);
}

/**
 * Copies extents one after the other into a new ArrayBuffer, which can be transferred. (Buffer.slice would be
 * a view.)
 */
export function copyOf(extents: readonly Extent[]): Uint8Array<ArrayBuffer> {
  const copy = new Uint8Array(extents.reduce((sum, { from, to }) => sum + to - from, 0));
  let at = 0;
  for (const { bytes, from, to } of extents) {
    copy.set(bytes.subarray(from, to), at);
    at += to - from;
  }
  return copy;
}
