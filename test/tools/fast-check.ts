// Tests import fast-check from here, because it would otherwise draw a new seed in each run.
import { configureGlobal, integer } from 'fast-check';
import { SEED } from './seed.ts';

configureGlobal({ seed: SEED });

export * from 'fast-check';

/** Any code point but a surrogate, like the unit 'binary' of `string()`, which takes a second to set up. */
export const codePoint = integer({ min: 0, max: 0x10_ffff - 0x800 }).map((n) =>
  String.fromCodePoint(n < 0xd800 ? n : n + 0x800),
);
