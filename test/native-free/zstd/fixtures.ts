/** Builds zstd frames by hand: hostile ones, and valid ones on versions of Node.js that cannot compress. */
const MAX_BLOCK_BYTES = 128 << 10;

function block(type: number, content: ArrayLike<number>, size = content.length): Buffer {
  const bytes = Buffer.alloc(3 + content.length);
  bytes.writeUIntLE((size << 3) | (type << 1), 0, 3);
  bytes.set(content, 3);
  return bytes;
}

export const rawBlock = (content: ArrayLike<number>): Buffer => block(0, content);
export const zerosBlock = (size = MAX_BLOCK_BYTES): Buffer => block(1, [0], size);

/** Copies three earlier bytes 43,690 times. The sequences are all alike, and so take no bits of input. */
export const SEQUENCES_BLOCK = block(2, [0, 0xff, 0xaa, 0x2b, 0x54, 0, 0, 0, 1]);

/** Copies three earlier bytes once, with the three largest tables that a block may have. */
export const TABLES_BLOCK = block(2, [0, 1, 0xa8, 0xf4, 0x3f, 0xf3, 0x1f, 0xf4, 0x3f, 0, 0, 0, 4]);

/** Copies 128 KiB from 3 MiB back. */
export const FAR_MATCH_BLOCK = block(2, [0, 1, 0x54, 0, 21, 52, 0xfd, 0xff, 3, 0, 0x30]);

/** A frame without content size and checksum, whose window has 2 ** `windowLog` bytes. */
export function frameOf(blocks: readonly Uint8Array[], windowLog = 21): Buffer {
  const header = Buffer.of(0x28, 0xb5, 0x2f, 0xfd, 0, (windowLog - 10) << 3);
  return Buffer.concat([header, ...blocks, Buffer.of(1, 0, 0)]);
}

/** A frame that repeats a block which copies earlier bytes. */
export function repeating(copying: Buffer, count: number): Buffer {
  return frameOf([zerosBlock(16), ...Array(count).fill(copying)]);
}

/** A frame that has up to 128 KiB of content as it is. */
export const storedFrame = (content: Uint8Array): Buffer => frameOf([rawBlock(content)]);
