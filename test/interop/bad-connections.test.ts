// Queues keep their promises on connections that break, fall silent or are slow.
// SEEDS sets the number of seeds for each backend, and BACKEND chooses one backend.
// only in interop: it needs Redis and PostgreSQL
// mostly waits: a silence has to outlast a lease
// time limit: 600 s
import { inspect } from 'node:util';
import { test } from 'uvu';
import { isSampled } from '../tools/quick.ts';
import { DEFAULT_SEED, SEED } from '../tools/seed.ts';
import { FAULTS, faultOf, runRound } from './bad-connections/round.ts';
import { testBackends } from './bad-connections/test-backends.ts';

/** Over TCP, seed 12 silences the connection of the worker's poll, which CI should not leave to chance. */
const FIRST_SEED = isSampled && SEED === DEFAULT_SEED ? 12 : SEED;
const SEEDS = Number(process.env.SEEDS ?? (isSampled ? 4 : FAULTS.length));
/** So many rounds of each backend run side by side. */
const CONCURRENT_ROUNDS = 6;

testBackends('random faults lose no job, repeat no stored step, and hang no close', async (backend) => {
  const seeds = Array.from({ length: SEEDS }, (_, n) => FIRST_SEED + n).values();
  const failures: string[] = [];
  const inconclusive: number[] = [];
  const run = async (seed: number, isLastTry: boolean): Promise<void> => {
    const { violations, isInconclusive } = await runRound(backend, seed).catch((error) => ({
      violations: [inspect(error)],
      isInconclusive: false,
    }));
    const summary = `${backend}, seed ${seed}, ${faultOf(seed).name}: ${violations.join('; ')}`;
    if (isInconclusive && !isLastTry) {
      console.log(`The machine was busy, so this runs again: ${summary}`);
      inconclusive.push(seed);
    } else if (violations.length > 0)
      failures.push(`${summary}\n  BACKEND=${backend} SEEDS=1 npm test -- bad-connections --seed ${seed}`);
  };
  const runRemaining = async (): Promise<void> => {
    for (const seed of seeds) await run(seed, false);
  };
  await Promise.all(Array.from({ length: CONCURRENT_ROUNDS }, runRemaining));
  for (const seed of inconclusive) await run(seed, true);
  return failures;
});

test.run();
