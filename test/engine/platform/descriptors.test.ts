// time limit: 60 s
// real threads
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_CONNECTIONS, MAX_OPEN_FILES } from '../../../src/engine/common/limits.ts';
import { connectionsPerBroker, openFilesPerBroker } from '../../../src/engine/platform/descriptors.ts';
import { testUnless } from '../../tools/platform.ts';

test('brokers share the descriptors of the process, and leave some for others', () => {
  assert.is(openFilesPerBroker(3, 1_000_000), MAX_OPEN_FILES);
  assert.is(openFilesPerBroker(3, Number.POSITIVE_INFINITY), MAX_OPEN_FILES);
  assert.is(openFilesPerBroker(4, 4_096), 512);
  assert.is(openFilesPerBroker(8, 4_096), 256);
  assert.is(openFilesPerBroker(1, 3_000), 500, 'others may join');
  assert.is(openFilesPerBroker(100, 64), 1);
  assert.is(connectionsPerBroker(3, 1_000_000), MAX_CONNECTIONS);
  assert.is(connectionsPerBroker(4, 4_096), 256);
});

/** Systems without such limits have nothing to test. */
const few = process.platform === 'linux' ? test : test.skip;

few('a cluster with more logs than a process may have files open keeps them all in sync', async () => {
  const script = fileURLToPath(new URL('./few-files-child.js', import.meta.url));
  const command = `ulimit -n 400 && exec "${process.execPath}" "${script}"`;
  const child = spawn('/bin/sh', ['-c', command], { stdio: ['ignore', 'pipe', 'inherit'], timeout: 50_000 });
  let said = '';
  child.stdout.on('data', (chunk) => {
    said += chunk;
  });
  const [code] = await once(child, 'close');
  assert.is(said, '600 records, all replicas in sync\n');
  assert.is(code, 0);
});

/** Runs a command that sees a file system with much space and few inodes at /mnt. */
function withFewInodes(...command: string[]) {
  const script = 'mount -t tmpfs -o size=64m,nr_inodes=100 tmpfs /mnt && exec "$@"';
  return spawnSync('unshare', ['-Urm', 'sh', '-c', script, 'sh', ...command], {
    encoding: 'utf8',
    timeout: 50_000,
  });
}

const testWithMounts = testUnless(withFewInodes('true').status === 0 ? undefined : 'this user cannot mount');

testWithMounts('a broker that runs out of inodes says so, and does not ask for space', () => {
  const program = `import(process.argv[1]).then(async ({ Cluster }) => {
    const cluster = await Cluster.start({ brokers: 1, dataDir: '/mnt/data' });
    process.on('warning', ({ code }) => code === 'BROKER_FAILED' && process.exit());
    cluster.admin.createTopic('t', { partitions: 100 }).catch(() => undefined);
  });`;
  const entry = new URL('../../../package/index.js', import.meta.url).href;
  const { stderr } = withFewInodes(process.execPath, '-e', program, entry);
  assert.match(stderr, 'NO_INODES');
  assert.not.match(stderr, /MiB|disk failed/);
});

test.run();
