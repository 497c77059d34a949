// Records and summarizes the CPU profiles of threads.
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';

export interface CpuProfile {
  readonly nodes: readonly {
    readonly id: number;
    readonly callFrame: { readonly functionName: string; readonly url: string; readonly lineNumber: number };
  }[];
  readonly samples: readonly number[];
}

const TOP_FUNCTIONS = 10;
/** The stack frames that count as idle time. The first two come from V8, and a broker waits for work in sleepSync. */
const IDLE = new Set(['(idle)', '(root)', 'sleepSync']);

/**
 * Returns the functions with the most self time, as a percentage of the thread's busy time. It counts samples, because
 * the profile's time deltas also include periods in which the process was not running.
 */
export function slowestFunctions({ nodes, samples }: CpuProfile): { name: string; percent: number }[] {
  const names = new Map<number, string>();
  for (const { id, callFrame } of nodes) {
    const { functionName, url, lineNumber } = callFrame;
    const location = url === '' ? '' : ` ${basename(url)}:${lineNumber + 1}`;
    if (!IDLE.has(functionName)) names.set(id, `${functionName || '(anonymous)'}${location}`);
  }
  const counts = new Map<string, number>();
  let busy = 0;
  for (const sample of samples) {
    const name = names.get(sample);
    if (name === undefined) continue;
    busy++;
    counts.set(name, (counts.get(name) ?? 0) + 1);
  }
  return [...counts]
    .sort(([, one], [, other]) => other - one)
    .slice(0, TOP_FUNCTIONS)
    .map(([name, count]) => ({ name, percent: (100 * count) / busy }));
}

/** Summarizes each thread's profile in a directory and its subdirectories. */
export function profileText(directory: string): string {
  const files = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  const texts = files
    .filter((file) => file.endsWith('.cpuprofile'))
    // Skips the profiles of earlier runs.
    .filter((file) => statSync(join(directory, file)).mtimeMs >= performance.timeOrigin)
    .sort()
    .map((file) => {
      const functions = slowestFunctions(JSON.parse(readFileSync(join(directory, file), 'utf8')));
      return [file, ...functions.map(({ name, percent }) => `${percent.toFixed(1).padStart(6)} %  ${name}`)];
    });
  return `${texts.map((lines) => lines.join('\n')).join('\n\n')}\n`;
}

export function writeProfileText(directory: string): { readonly path: string; readonly text: string } {
  const path = join(directory, 'functions.txt');
  const text = profileText(directory);
  writeFileSync(path, text);
  return { path, text };
}

/**
 * Starts profiling this thread, and the broker and pool threads that start later. Those threads write their profiles
 * when they exit. Resolves to a function that stops profiling this thread and writes its profile.
 */
export async function recordProfiles(directory: string): Promise<() => Promise<void>> {
  mkdirSync(directory, { recursive: true });
  // engine/platform/thread-flags.ts passes these flags on to each new broker thread and pool thread.
  process.execArgv.push('--cpu-prof', `--cpu-prof-dir=${directory}`);
  const { Session } = await import('node:inspector/promises');
  const session = new Session();
  session.connect();
  await session.post('Profiler.enable');
  await session.post('Profiler.start');
  return async () => {
    const { profile } = await session.post('Profiler.stop');
    session.disconnect();
    writeFileSync(join(directory, `main.${process.pid}.cpuprofile`), JSON.stringify(profile));
  };
}
