/** A random integer from 0 to `below` - 1. */
export type Random = (below: number) => number;

/** Marsaglia's xorshift: a seed gives the same numbers on every machine. */
export function seededRandom(seed: number): Random {
  // Mixes the seed, because similar seeds would begin alike, and zero would stay zero.
  let state = Math.imul(seed + 1, 0x9e3779b1) || 1;
  const next = (): number => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return state >>> 0;
  };
  for (let n = 0; n < 8; n++) next();
  return (below) => next() % below;
}
