// real threads
import { spawnSync } from 'node:child_process';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { processorText } from '../../bench/common/machine.ts';
import { testUnless } from '../tools/platform.ts';

const MODULE = new URL('../../bench/common/machine.js', import.meta.url).href;
const PROGRAM = `const { newDirectory, removeDirectory } = await import(${JSON.stringify(MODULE)});
const directory = newDirectory();
removeDirectory(directory);
console.log(directory);`;

/** Runs Node.js after these shell commands, which may mount file systems, and returns what it prints. */
function outputAfter(commands: string, program = PROGRAM): string {
  const node = [process.execPath, '--input-type=module', '-e', program];
  const args = ['-Urm', 'sh', '-c', `unset TMPDIR TMP TEMP; ${commands} && exec "$@"`, 'sh', ...node];
  return spawnSync('unshare', args, { encoding: 'utf8', timeout: 50_000 }).stdout ?? '';
}

const inMemory = (path: string): string => `mount -t tmpfs tmpfs ${path}`;

/** The mounts must be allowed, and must not hide the clone. */
const canRun =
  outputAfter(
    `test -w /var/tmp && test "$(stat -fc %T /var/tmp)" != tmpfs && ${inMemory('/tmp')} && ${inMemory('/var/tmp')}`,
    `console.log(process.getBuiltinModule('node:fs').existsSync(new URL(${JSON.stringify(MODULE)})))`,
  ) === 'true\n';

const testWithMounts = testUnless(
  canRun ? undefined : 'it needs mounts, /var/tmp on a disk, and a clone outside the temporary directories',
);

testWithMounts('if /tmp is in memory, the benchmark writes to /var/tmp', () => {
  assert.match(outputAfter(inMemory('/tmp')), /^\/var\/tmp\/tm-bench-/);
});

testWithMounts(
  'the benchmark stays in /tmp if TMPDIR names a part of it, or if /var/tmp is no better',
  () => {
    for (const commands of [
      'mkdir /tmp/own && export TMPDIR=/tmp/own',
      inMemory('/var/tmp'),
      'mount -t tmpfs -o ro tmpfs /var/tmp',
    ])
      assert.match(outputAfter(`${inMemory('/tmp')} && ${commands}`), /^\/tmp\//);
  },
);

test("a processor's description has its family and model, and says whether it is virtual", () => {
  const x86 = 'cpu family\t: 26\nmodel\t\t: 2\nmodel name\t: AMD EPYC\nflags\t\t: fpu sse2';
  assert.is(processorText('AMD EPYC ', x86), 'AMD EPYC, family 26 model 2');
  assert.is(processorText('AMD EPYC', `${x86} hypervisor avx`), 'AMD EPYC, family 26 model 2, virtual');
  const arm = 'CPU implementer\t: 0x41\nCPU part\t: 0xd0c';
  assert.is(processorText('Neoverse-N1', arm), 'Neoverse-N1, family 0x41 model 0xd0c');
  assert.is(processorText('Apple M2', ''), 'Apple M2');
});

test.run();
