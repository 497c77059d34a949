import { parseArgs } from 'node:util';

/** How many profiles have got a name. It keeps a broker that starts again from replacing its first profile. */
let named = 0;

/**
 * Returns the flags with which a worker thread writes a CPU profile, if this thread was started with `--cpu-prof`.
 * The file of a thread with a name begins with it.
 */
export function profileFlags(thread?: string): string[] {
  if (!process.execArgv.includes('--cpu-prof')) return [];
  const { values } = parseArgs({
    args: process.execArgv,
    strict: false,
    options: { 'cpu-prof-dir': { type: 'string' }, 'cpu-prof-interval': { type: 'string' } },
  });
  const { 'cpu-prof-dir': directory, 'cpu-prof-interval': interval } = values;
  const flags = ['--cpu-prof'];
  if (directory !== undefined) flags.push(`--cpu-prof-dir=${directory}`);
  if (interval !== undefined) flags.push(`--cpu-prof-interval=${interval}`);
  if (thread !== undefined) flags.push(`--cpu-prof-name=${thread}.${process.pid}.${++named}.cpuprofile`);
  return flags;
}
