import { parseArgs } from 'node:util';

/** Numbers the profile files, so that a restarted broker does not overwrite its earlier profile. */
let profileCount = 0;

/**
 * Returns the flags that make a worker thread write a CPU profile, if this thread was started with
 * `--cpu-prof`. The profile's file name starts with `thread`.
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
  if (thread !== undefined)
    flags.push(`--cpu-prof-name=${thread}.${process.pid}.${++profileCount}.cpuprofile`);
  return flags;
}
