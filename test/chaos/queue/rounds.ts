// `npm run chaos -- --queue`: the queue's model test, and with `--planted`, a trial of it on known faults.
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { bundleBroker, withPlanted } from '../../sim/planted-tree.ts';
import { takeCrashes } from '../crashes.ts';
import { addUp } from '../round.ts';
import { checkHistory } from './checker.ts';
import { Driver, readHistory } from './driver.ts';
import { plantedFaults } from './planted-faults.ts';

const ROUND_MS = 20_000;
/** How many rounds are added while some check has had nothing to check, or a planted fault is not found. */
const MAX_EXTRA_ROUNDS = 3;
/** How many violations of each check are printed. */
const MAX_SHOWN = 3;

type Print = (line: string) => void;

/** Resolves to the exit code. Each round has a new directory and the next seed. */
export async function testQueueModel(forMs: number, seed: number, print: Print): Promise<number> {
  const planned = Math.max(1, Math.round(forMs / ROUND_MS));
  const shown: string[] = [];
  let [checked, faults, violations]: Record<string, number>[] = [{}, {}, {}];
  let unchecked: string[] = [];
  let rounds = 0;
  while (rounds < planned + (unchecked.length > 0 ? MAX_EXTRA_ROUNDS : 0)) {
    const root = mkdtempSync(join(tmpdir(), 'tidemark-queue-'));
    const roundSeed = seed + rounds++;
    const driver = new Driver(root, roundSeed);
    const failure = await driver.run(forMs / planned).catch((error: Error) => error);
    const verdict = checkHistory(readHistory(root));
    if (failure) verdict.violations.push({ check: 'the round ends', message: String(failure.stack) });
    for (const { message } of takeCrashes()) verdict.violations.push({ check: 'no broker crashes', message });
    checked = addUp([checked, verdict.checked]);
    faults = addUp([faults, driver.faults]);
    unchecked = Object.keys(checked).filter((name) => checked[name] === 0);
    for (const { check, message } of verdict.violations) {
      violations[check] = (violations[check] ?? 0) + 1;
      if (violations[check] <= MAX_SHOWN) shown.push(`${check}: ${message}`);
    }
    if (verdict.violations.length > 0) {
      shown.push(`Seed ${roundSeed} FAILED. Its histories are in ${root}.`);
      break;
    }
    print(
      `Seed ${roundSeed} passed.${unchecked.length > 0 ? ` Not checked yet: ${unchecked.join(', ')}.` : ''}`,
    );
    rmSync(root, { recursive: true, force: true });
  }
  for (const [name, count] of Object.entries(checked)) print(`${String(count).padStart(7)}  ${name}`);
  // These come last, because the soak shows only the end of the output.
  for (const line of shown) print(line);
  print(JSON.stringify({ seed, rounds, faults, unchecked, violations }));
  return unchecked.length + Object.keys(violations).length === 0 ? 0 : 1;
}

/** Plants the faults whose names contain `only`, one after another, and prints which checks find each. */
export async function findPlantedFaults(seed: number, only: string, print: Print): Promise<number> {
  const wanted = plantedFaults.filter(({ name }) => name.includes(only));
  if (wanted.length === 0) throw new Error(`No planted fault has '${only}' in its name.`);
  let found = 0;
  for (const fault of wanted) {
    let checks: string[] = [];
    let round = 0;
    while (checks.length === 0 && round <= MAX_EXTRA_ROUNDS)
      checks = await withPlanted(fault, (built) => violatedChecks(built, seed + round++));
    if (checks.length > 0) found++;
    print(`${fault.name}: ${checks.length > 0 ? `round ${round}, ${checks.join('; ')}` : 'NOT FOUND'}`);
  }
  print(`${found} of ${wanted.length} planted faults were found.`);
  return found === wanted.length ? 0 : 1;
}

function violatedChecks(built: string, seed: number): Promise<string[]> {
  bundleBroker(built);
  const args = [join(built, 'test/chaos/main.js'), '--queue', '--seconds', '10', '--seed', String(seed)];
  // The histories of a failed round are removed with the copy.
  const env = { ...process.env, TMPDIR: built };
  return new Promise((resolve, reject) =>
    execFile(process.execPath, args, { env }, (error, out) => {
      const last = out.trim().split('\n').at(-1);
      if (last?.startsWith('{')) resolve(Object.keys(JSON.parse(last).violations));
      else reject(error);
    }),
  );
}
