// time limit: 180 s
// real threads
// A process that lacks something gets an error that it can catch, and that names what is missing.
import { execFile } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, type ClusterOptions, openQueue, type TidemarkError } from '../../../src/index.ts';
import { testWithLinux } from '../../tools/platform.ts';
import { withoutThreads } from '../../tools/thread-limit.ts';
import { outcomeOf } from '../client/error-assertions.ts';
import { withDirectory } from '../data-directory/directory-fixtures.ts';

/** Starts a cluster in another process, and sends a record. Resolves to 'works', or to the error. */
async function attempt([program, ...args]: readonly string[], options: ClusterOptions): Promise<string> {
  const script = `
    import { Cluster } from ${JSON.stringify(new URL('../../../package/index.js', import.meta.url).href)};
    try {
      const cluster = await Cluster.start(${JSON.stringify(options)});
      await cluster.producer().send('t', { value: 'v' });
      await cluster.close();
      console.log('works');
    } catch (error) {
      console.log(error.code, error.message);
    }`;
  const env = { ...process.env, NODE_OPTIONS: undefined, NODE_V8_COVERAGE: '' };
  const all = [...args, '--input-type=module', '-e', script];
  return (await promisify(execFile)(program, all, { env, timeout: 50_000 })).stdout.trim();
}

function limitedTo(gibibytes: number, ...flags: string[]): string[] {
  return ['sh', '-c', `ulimit -v ${gibibytes << 20} && exec "$@"`, 'sh', process.execPath, ...flags];
}

const testWithUlimit = testWithLinux('a limit of address space');
const NO_GUARDS = '--disable-wasm-trap-handler';

testWithUlimit('with little address space, the shared memory leaves room for the threads', async () => {
  assert.is(await attempt(limitedTo(6, NO_GUARDS), { brokers: 3 }), 'works');
});

testWithUlimit('brokers for which there is no address space are refused before V8 aborts', async () => {
  assert.match(await attempt(limitedTo(4, NO_GUARDS), { brokers: 8 }), /^UNSUPPORTED .*ulimit -v/);
});

testWithUlimit('if guard regions fill the address space, the error names the flag against them', async () => {
  // Newer versions of Node.js do without them by themselves.
  for (const gibibytes of [6, 14])
    assert.match(await attempt(limitedTo(gibibytes), { brokers: 1 }), /^works$|^UNSUPPORTED .*trap-handler/);
});

test('under the permission model, a directory works, or is refused untouched with advice that works', () =>
  withDirectory(async (dataDir) => {
    const model = process.allowedNodeEnvironmentFlags.has('--permission') ? '' : 'experimental-';
    const node = [process.execPath, `--${model}permission`, '--allow-fs-read=*', '--allow-worker'];
    const result = await attempt([...node, '--allow-fs-write=*'], { brokers: 1, dataDir });
    // Older versions of Node.js allow syncs.
    if (result === 'works') return;
    assert.match(result, /^UNSUPPORTED .*durability: 'memory'/);
    assert.equal(readdirSync(dataDir), []);
    assert.is(await attempt(node, { brokers: 1, durability: 'memory' }), 'works');
  }));

test('at the limit on threads, a start names that limit, and leaves the directory usable', () =>
  withDirectory(async (dataDir) => {
    const errors = await withoutThreads(async () => [
      (await outcomeOf(Cluster.start({ dataDir, brokers: 1 }))) as TidemarkError,
      (await outcomeOf(openQueue('q', { dataDir }))) as TidemarkError,
    ]);
    assert.equal(
      errors.map(({ code }) => code),
      ['BROKER_FAILED', 'QUEUE_UNAVAILABLE'],
    );
    for (const { message } of errors) assert.match(message, 'ulimit -u');
    await (await openQueue('q', { dataDir })).close();
  }));

test.run();
