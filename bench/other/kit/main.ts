// Runs the microbenchmarks of this folder one by one: `npm run bench -- kit [NAME...]`.
import { Argument, Command } from 'commander';
import { run as codecs } from './codecs.ts';
import { run as sharedMemory } from './shared-memory.ts';

const BENCHMARKS: Readonly<Record<string, () => void | Promise<void>>> = {
  codecs,
  'shared-memory': sharedMemory,
};

const all = Object.keys(BENCHMARKS);
const [names]: string[][] = new Command('npm run bench -- kit')
  .description('Measures parts of the engine in isolation.')
  .addArgument(new Argument('[names...]', 'the microbenchmarks to run').choices(all).default(all, 'all'))
  .parse().processedArgs;
for (const name of names) {
  console.log(`\n=== ${name}`);
  await BENCHMARKS[name]();
}
