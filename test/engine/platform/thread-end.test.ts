// time limit: 180 s
// real threads
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { cachedDataVersionTag } from 'node:v8';
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { afterThreadExit, terminateSafely } from '../../../src/engine/platform/thread-end.ts';
import { until, withCluster } from '../../threads/fixtures.ts';

/** V8 computes it from its flags, among other things. */
const flags = (): number => cachedDataVersionTag();
const asked = flags();
const isV8Of20 = process.versions.v8.startsWith('11.');

/** The output of a Node process, and its exit code. */
async function said(args: readonly string[]): Promise<readonly [string, number | null, string | null]> {
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'], timeout: 150_000 });
  let text = '';
  child.stdout.on('data', (chunk) => {
    text += chunk;
  });
  const [code, signal] = await once(child, 'close');
  return [text, code, signal];
}

const INDEX = JSON.stringify(new URL('../../../src/index.js', import.meta.url).href);

/** Whether V8's flags had changed when a process ended with running brokers. */
function saidAtExit(...args: readonly string[]): ReturnType<typeof said> {
  const code = `
    import { cachedDataVersionTag } from 'node:v8';
    import { Cluster } from ${INDEX};
    const asked = cachedDataVersionTag();
    await Cluster.start({ brokers: 1, durability: 'memory' });
    process.on('exit', () => console.log(cachedDataVersionTag() !== asked));
    process.exit(3);`;
  return said([...args, '--input-type=module', '--eval', code]);
}

test('a process survives ending threads for which V8 is still compiling', async () => {
  const script = fileURLToPath(new URL('./thread-end-child.js', import.meta.url));
  // Makes V8 schedule marking tasks as often as possible.
  const args = ['--single-threaded-gc', '--initial-old-space-size=40', '--min-semi-space-size=16', script];
  assert.equal(await said(args), ['all threads ended\n', 0, null]);
});

test('V8 schedules no marking tasks while threads end, and does again after the last of them', async () => {
  let end = (_: string): void => {};
  const first = terminateSafely(() => new Promise<string>((resolve) => (end = resolve)));
  const unasked = flags();
  assert.is(unasked !== asked, isV8Of20);
  let rejectWith = (_: Error): void => {};
  const second = terminateSafely(() => new Promise<never>((_, reject) => (rejectWith = reject)));
  end('ended');
  assert.is(await first, 'ended');
  assert.is(flags(), unasked);
  // A thread may have ended by itself meanwhile.
  afterThreadExit();
  assert.is(flags(), unasked);
  rejectWith(new Error('rejected'));
  assert.is(await second.catch(({ message }: Error) => message), 'rejected');
  assert.is(flags(), asked);
});

test('killed and failing brokers are ended with marking tasks switched off', () =>
  withCluster({ brokers: 2, replicationFactor: 2 }, async (cluster, { threads }) => {
    const killed = cluster.faults.kill(1);
    assert.is(flags() !== asked, isV8Of20);
    await killed;
    assert.is(flags(), asked);
    let atError = asked;
    threads[1].once('error', () => {
      atError = flags();
    });
    threads[1].postMessage(null);
    await until('its death is known', () => cluster.status().brokers[1].state === 'failed');
    assert.is(atError !== asked, isV8Of20);
    await until('it has ended', () => flags() === asked);
  }));

test('the brokers of an exiting process are ended with marking tasks switched off', async () => {
  assert.equal(await saidAtExit(), [`${isV8Of20}\n`, 3, null]);
});

test('a process that was started with the flag keeps its setting', async () => {
  assert.equal(await saidAtExit('--no-incremental-marking-task'), ['false\n', 3, null]);
  assert.equal(await saidAtExit('--incremental_marking_task'), ['false\n', 3, null]);
});

test('a worker that ends with running brokers restores the setting', async () => {
  const code = `
    const started = import(${INDEX}).then(({ Cluster }) => Cluster.start({ brokers: 1, durability: 'memory' }));
    started.then(() => process.exit(3));`;
  const host = new Worker(code, { eval: true });
  const [exitCode] = await once(host, 'exit');
  assert.is(exitCode, 3);
  assert.is(flags(), asked);
});

test.run();
