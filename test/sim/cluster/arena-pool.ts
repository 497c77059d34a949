import { Arena } from '../../../src/engine/shared/arena.ts';

/** Shared memories are freed late, so each is reused for many clusters. */
const free: Arena[] = [];
/** Scenarios have larger memories, and touch little of them. Clearing those would take longer than their run. */
const MAX_REUSED_BYTES = 8 << 20;

export function takeArena(): Arena {
  const used = free.pop();
  if (used === undefined) return new Arena();
  // The rest was never touched. Zeros would make the system provide all of its pages.
  used.bytes.fill(0, 0, used.allocate(0));
  return new Arena(used.memory);
}

/** Returns an arena that is no longer in use. */
export function giveArena(arena: Arena): void {
  if (arena.allocate(0) <= MAX_REUSED_BYTES) free.push(arena);
}
