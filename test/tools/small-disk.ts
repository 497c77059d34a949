// Runs programs with a small file system at /mnt, which is mounted in a namespace of their own.
import { spawnSync } from 'node:child_process';
import { testUnless } from './platform.ts';

/** `size` is that of a tmpfs, such as '4m'. */
export function onSmallDisk(size: string, ...command: string[]) {
  const mount = `mount -t tmpfs -o size=${size} tmpfs /mnt && exec "$@"`;
  const args = ['--map-root-user', '--mount', 'sh', '-c', mount, 'sh', ...command];
  return spawnSync('unshare', args, { encoding: 'utf8', timeout: 90_000, killSignal: 'SIGKILL' });
}

export const testWithMount = testUnless(
  onSmallDisk('1m', 'true').status === 0 ? undefined : 'this user cannot mount',
);
