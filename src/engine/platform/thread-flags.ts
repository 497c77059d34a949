// Decides which of the application's flags apply to the threads of brokers and of the pool.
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

/** An argument in NODE_OPTIONS. Spaces separate the arguments, except within double quotes. */
const ARGUMENT = /(?:"(?:\\.|[^"\\])*"|[^ "])+/g;

/**
 * Calls `start`, which starts a thread, while NODE_OPTIONS lacks the modules that it preloads. A monitoring agent would
 * slow the thread down, and a relative path would stop it after process.chdir().
 *
 * The Worker's option `env` would not do. With it, Node.js rejects flags such as --openssl-legacy-provider.
 */
export function withoutPreloads<T>(start: () => T): T {
  const given = process.env.NODE_OPTIONS;
  const args = given?.match(ARGUMENT) ?? [];
  const unquoted = args.map((arg) => arg.replaceAll('"', ''));
  const isFlag = (n: number): boolean => unquoted[n] === '--require' || unquoted[n] === '-r';
  const kept = args.filter((_, n) => !isFlag(n) && !isFlag(n - 1) && !unquoted[n].startsWith('--require='));
  if (kept.length === args.length) return start();
  process.env.NODE_OPTIONS = kept.join(' ');
  try {
    return start();
  } finally {
    process.env.NODE_OPTIONS = given;
  }
}
