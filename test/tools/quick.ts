import { sampleDice } from './seed.ts';

/**
 * `npm test` runs the tests that most often find mistakes, in about a minute. Long ones take fewer rounds there, or are left
 * out.
 */
export const isQuick = process.env.TIDEMARK_TESTS === 'quick';

/** All variants of a test, or only the first one in a quick run. */
export function oneIfQuick<T>(variants: readonly T[]): readonly T[] {
  return isQuick ? variants.slice(0, 1) : variants;
}

/** `npm run test:all` takes a sample of the longest sweeps. A run of named files takes all of them. */
export const isSampled = process.env.TIDEMARK_TESTS === 'all';

/** All variants of a test, or `count` of them that the seed chooses. */
export function sampleOf<T>(variants: readonly T[], count: number): readonly T[] {
  const chosen = [...variants];
  while (isSampled && chosen.length > count) chosen.splice(sampleDice.below(chosen.length), 1);
  return chosen;
}
