import { Arena } from '../../../src/engine/shared/arena.ts';

/** Each shared memory is reused: it is freed late, and a new one costs a full garbage collection on Node.js 26. */
const free: Arena[] = [];
/** A cluster touches little of its memory, so clearing more than this would take longer than creating a new one. */
const MAX_REUSED_BYTES = 64 << 20;
const ZEROS = Buffer.alloc(64 << 10);

export function takeArena(): Arena {
  const used = free.pop();
  if (used === undefined) return new Arena();
  // Most pages were never touched. Writing zeros to them would make the system provide them.
  for (let start = 0; start < used.allocate(0); start += ZEROS.length) {
    const part = used.bytes.subarray(start, start + ZEROS.length);
    if (!part.equals(ZEROS)) part.fill(0);
  }
  return new Arena(used.memory);
}

/** Returns an arena that is no longer in use. */
export function giveArena(arena: Arena): void {
  if (arena.allocate(0) <= MAX_REUSED_BYTES) free.push(arena);
}
