// Tests import fast-check from here, because it would otherwise draw a new seed in each run.
import { configureGlobal } from 'fast-check';
import { SEED } from './seed.ts';

configureGlobal({ seed: SEED });

export * from 'fast-check';
