import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';

/**
 * Returns the file and line at which a module failed to load, if known. Node's SyntaxError lacks them; only
 * `node --check` prints them.
 */
export function moduleErrorLocation(error: Error, module: string): string | undefined {
  if (error.name !== 'SyntaxError') return /^.*\n +at .*?(file:[^\s)]+:\d+):\d+/.exec(error.stack ?? '')?.[1];
  if (!module.startsWith('file:')) return undefined;
  const { stderr } = spawnSync(process.execPath, ['--check', fileURLToPath(module)], { encoding: 'utf8' });
  return /^.+:\d+$/m.exec(stderr)?.[0];
}
