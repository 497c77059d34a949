import { DEFAULT_SEED, SEED } from './seed.ts';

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

let samplesTaken = 0;

/** Gives the next file of this process the samples that it would get alone. */
export function resetSamples(): void {
  samplesTaken = 0;
}

/**
 * All variants of a test, or `count` evenly spaced ones. With the default seed, a file's first sample begins at the first
 * variant. Each further sample begins one later, so that tests with the same variants take turns. So does each further seed.
 */
export function sampleOf<T>(variants: readonly T[], count: number): readonly T[] {
  const { length } = variants;
  if (!isSampled || count >= length) return variants;
  const first = SEED - DEFAULT_SEED + samplesTaken++;
  return Array.from(
    { length: count },
    (_, n) => variants.at((first + Math.floor((n * length) / count)) % length) as T,
  );
}
