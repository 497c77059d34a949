// Every random choice of a test derives from one seed. It is fixed, so that a commit always runs the same tests.
// `npm test -- --seed S` sets another, and `npm run soak` tries fresh ones.
import { basename } from 'node:path';
import { Dice } from '../sim/dice.ts';

export const DEFAULT_SEED = 1;
/** Child processes inherit the seed through this variable. */
export const SEED_VARIABLE = 'TIDEMARK_SEED';
export const SEED = Number(process.env[SEED_VARIABLE] ?? DEFAULT_SEED);

/** The random choices of this test file. */
export let dice: Dice;

/** Gives a file in a shared process the choices that it would make alone. */
export function reseed(): void {
  // Without the name of the script, all test files would choose the same variants.
  const scriptHash = [...basename(process.argv[1] ?? '')].reduce(
    (hash, character) => (Math.imul(hash, 31) + character.charCodeAt(0)) | 0,
    0,
  );
  dice = new Dice(SEED ^ scriptHash);
}
reseed();
