// Real files on a small file system, which each test mounts in a namespace of its own.
// only in soak: it writes hundreds of megabytes, and waits for restarts
// real threads
// time limit: 300 s
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { onSmallDisk, testWithMount } from '../tools/small-disk.ts';

const PROGRAM = fileURLToPath(new URL('./small-disk-program.js', import.meta.url));

for (const [scenario, name] of Object.entries({
  backlog: 'a backlog of 70 % of the disk is worked off',
  expired: 'a disk that is full of expired records cleans itself, and the brokers resume',
}))
  testWithMount(name, () => {
    const { status, stderr } = onSmallDisk('400m', process.execPath, PROGRAM, scenario, '/mnt');
    assert.is(status, 0, stderr);
  });

test.run();
