import { Arena } from '../../../src/engine/shared/arena.ts';

/** Shared memories are freed late, so each is reused for many clusters. */
const free: Arena[] = [];

export function takeArena(): Arena {
  const used = free.pop();
  if (used === undefined) return new Arena();
  // The rest was never touched. Zeros would make the system provide all of its pages.
  used.bytes.fill(0, 0, used.allocate(0));
  return new Arena(used.memory);
}

/** Returns an arena that is no longer in use. */
export function giveArena(arena: Arena): void {
  free.push(arena);
}
