// Real files on a small file system, which each test mounts in a namespace of its own.
// only in soak: it writes hundreds of megabytes, and waits for restarts
// real threads
// time limit: 300 s
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { testUnless } from '../tools/platform.ts';

const PROGRAM = fileURLToPath(new URL('./small-disk-program.js', import.meta.url));
const MOUNT = 'mount -t tmpfs -o size=400m tmpfs /mnt && exec "$@"';

function onSmallDisk(...command: string[]) {
  const args = ['--map-root-user', '--mount', 'sh', '-c', MOUNT, 'sh', ...command];
  return spawnSync('unshare', args, { encoding: 'utf8', timeout: 90_000, killSignal: 'SIGKILL' });
}

const testWithMount = testUnless(onSmallDisk('true').status === 0 ? undefined : 'this user cannot mount');

for (const [scenario, name] of Object.entries({
  backlog: 'a backlog of 70 % of the disk is worked off',
  expired: 'a disk that is full of expired records cleans itself, and the brokers resume',
}))
  testWithMount(name, () => {
    const { status, stderr } = onSmallDisk(process.execPath, PROGRAM, scenario, '/mnt');
    assert.is(status, 0, stderr);
  });

test.run();
