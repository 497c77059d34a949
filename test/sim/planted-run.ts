// `npm run sim -- --planted`: how soon the simulator finds each planted fault.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { FAULTS, type Finding, findFault } from './fault-run.ts';
import type { Kind } from './kinds.ts';

const SOURCES = fileURLToPath(new URL('../../../test/sim', import.meta.url));

/**
 * Plants the faults whose names contain one of `parts`, one after another, and prints a line for each. Without
 * `firstSeed`, each search begins at the fault's stored seed.
 */
export async function findPlantedFaults(
  kinds: readonly Kind[],
  parts: readonly string[],
  firstSeed: number | undefined,
  print: (line: string) => void,
): Promise<number> {
  const wanted = kinds.flatMap((kind) =>
    FAULTS[kind]
      .filter(({ name }) => parts.length === 0 || parts.some((part) => name.includes(part)))
      .map(({ name, seed }) => ({ kind, name, seed })),
  );
  if (wanted.length === 0) throw new Error(`No planted fault has ${parts.join(' or ')} in its name.`);
  const width = Math.max(...wanted.map(({ name }) => name.length));
  print(`kind         ${'fault'.padEnd(width)} seed   time  violated invariant`);
  let found = 0;
  for (const { kind, name, seed = 1 } of wanted) {
    const startedMs = performance.now();
    const finding = await findFault(kind, name, firstSeed ?? seed);
    const seconds = ((performance.now() - startedMs) / 1000).toFixed(1);
    if (finding !== undefined) found += 1;
    print(`${kind.padEnd(12)} ${name.padEnd(width)} ${describe(finding, seconds)}`);
    if (finding === undefined || finding.seed === seed || firstSeed !== undefined) continue;
    if (process.env.STORE) storeSeed(name, finding.seed);
    const hint = process.env.STORE ? 'stored' : 'STORE=1 stores it';
    print(`stale seed: ${finding.seed} instead of ${seed} finds that ${name} (${hint})`);
  }
  print(`${found} of ${wanted.length} planted faults were found.`);
  return found === wanted.length ? 0 : 1;
}

function storeSeed(name: string, seed: number): void {
  for (const path of readdirSync(SOURCES, { recursive: true, encoding: 'utf8' })) {
    if (!path.endsWith('planted-faults.ts')) continue;
    const text = readFileSync(join(SOURCES, path), 'utf8');
    const stored = text.replace(
      /(name:\s+(['"])(.+)\2,\n)( +seed: \d+,\n)?/g,
      (lines, first, _quote, found) => (found === name ? `${first}    seed: ${seed},\n` : lines),
    );
    if (stored !== text) writeFileSync(join(SOURCES, path), stored);
  }
}

function describe(finding: Finding | undefined, seconds: string): string {
  const { seed = '-', invariant = 'NOT FOUND' } = finding ?? {};
  return `${String(seed).padStart(4)} ${`${seconds} s`.padStart(7)}  ${invariant}`;
}
