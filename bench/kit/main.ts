// Runs the micro-benchmarks of this folder one by one: `npm run bench -- kit [NAME...]`. Each is a module
// that exports run().
import { readdirSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';

const built = dirname(fileURLToPath(import.meta.url));
const sources = join(dirname(dirname(dirname(built))), 'bench/kit');

type Benchmark = { readonly run: () => void | Promise<void> };

/** Reads the names of the sources, because dist/ may hold files of removed ones. */
function benchmarkNames(): string[] {
  return readdirSync(sources)
    .filter((name) => name.endsWith('.ts') && name !== 'main.ts')
    .map((name) => basename(name, '.ts'))
    .sort();
}

async function load(name: string): Promise<Benchmark | undefined> {
  const module: Partial<Benchmark> = await import(pathToFileURL(join(built, `${name}.js`)).href);
  return module.run === undefined ? undefined : { run: module.run };
}

async function main(wanted: readonly string[]): Promise<void> {
  const names = benchmarkNames();
  if (wanted.includes('--help')) {
    console.log(
      `npm run bench -- kit [NAME...]\n\nRuns these micro-benchmarks, or all: ${names.join(', ')}.`,
    );
    return;
  }
  const unknown = wanted.filter((name) => !names.includes(name));
  if (unknown.length > 0) {
    console.error(`There is no benchmark ${unknown.join(', ')}. Choose from: ${names.join(', ')}.`);
    process.exitCode = 1;
    return;
  }
  for (const name of wanted.length > 0 ? wanted : names) {
    const benchmark = await load(name);
    // A module without run() holds code that benchmarks share.
    if (benchmark === undefined) continue;
    console.log(`\n=== ${name}`);
    await benchmark.run();
  }
}

await main(process.argv.slice(2));
