// `npm run sim -- --planted`: how soon the simulator finds each planted fault.
import { FAULTS, type Finding, findFault, MAX_SEEDS_PER_FAULT } from './fault-run.ts';
import type { Kind } from './kinds.ts';

/** Plants the faults whose names contain one of `parts`, one after another, and prints a line for each. */
export async function findPlantedFaults(
  kinds: readonly Kind[],
  parts: readonly string[],
  firstSeed: number,
  print: (line: string) => void,
): Promise<number> {
  const wanted = kinds.flatMap((kind) =>
    FAULTS[kind]
      .filter(({ name }) => parts.length === 0 || parts.some((part) => name.includes(part)))
      .map(({ name }) => ({ kind, name })),
  );
  if (wanted.length === 0) throw new Error(`No planted fault has ${parts.join(' or ')} in its name.`);
  const width = Math.max(...wanted.map(({ name }) => name.length));
  print(`kind         ${'fault'.padEnd(width)} seed   time  violated invariant`);
  let found = 0;
  for (const { kind, name } of wanted) {
    const startedMs = performance.now();
    const finding = await findFault(kind, name, firstSeed);
    const seconds = ((performance.now() - startedMs) / 1000).toFixed(1);
    if (finding !== undefined) found += 1;
    print(`${kind.padEnd(12)} ${name.padEnd(width)} ${describe(finding, seconds)}`);
  }
  print(`${found} of ${wanted.length} planted faults were found within ${MAX_SEEDS_PER_FAULT} seeds.`);
  return found === wanted.length ? 0 : 1;
}

function describe(finding: Finding | undefined, seconds: string): string {
  const { seed = '-', invariant = 'NOT FOUND' } = finding ?? {};
  return `${String(seed).padStart(4)} ${`${seconds} s`.padStart(7)}  ${invariant}`;
}
