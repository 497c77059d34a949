// real threads
import { spawnSync } from 'node:child_process';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { testUnless } from '../tools/platform.ts';

const MODULE = new URL('../../bench/common/machine.js', import.meta.url).href;
const PROGRAM = `const { newDirectory, removeDirectory } = await import(${JSON.stringify(MODULE)});
const directory = newDirectory();
removeDirectory(directory);
console.log(directory);`;

/** Returns the directory that the benchmark creates after these shell commands, which may mount file systems. */
function directoryAfter(commands: string): string {
  const node = [process.execPath, '--input-type=module', '-e', PROGRAM];
  const args = ['-Urm', 'sh', '-c', `unset TMPDIR TMP TEMP; ${commands} && exec "$@"`, 'sh', ...node];
  return spawnSync('unshare', args, { encoding: 'utf8', timeout: 50_000 }).stdout ?? '';
}

const IN_MEMORY = 'mount -t tmpfs tmpfs /tmp';

const testWithMounts = testUnless(
  directoryAfter(IN_MEMORY) === '' ? 'this user cannot mount, or the clone is in /tmp' : undefined,
);

testWithMounts('if /tmp is in memory, the benchmark writes to /var/tmp', () => {
  assert.match(directoryAfter(IN_MEMORY), /^\/var\/tmp\/tm-bench-/);
});

testWithMounts(
  "the benchmark stays in memory if that is the user's TMPDIR, or if /var/tmp is read-only",
  () => {
    assert.match(directoryAfter(`${IN_MEMORY} && mkdir /tmp/own && export TMPDIR=/tmp/own`), /^\/tmp\/own\//);
    assert.match(directoryAfter(`${IN_MEMORY} && mount -t tmpfs -o ro tmpfs /var/tmp`), /^\/tmp\/tm-bench-/);
  },
);

test.run();
