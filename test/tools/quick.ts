/**
 * `npm test` runs the tests that most often find mistakes, in a few minutes. Long ones take fewer rounds there, or are left
 * out. `npm run test:all`, and a run of named files, runs them in full.
 */
export const isQuick = process.env.TIDEMARK_TESTS === 'quick';

/** All variants of a test, or only the first one in a quick run. */
export function oneIfQuick<T>(variants: readonly T[]): readonly T[] {
  return isQuick ? variants.slice(0, 1) : variants;
}
