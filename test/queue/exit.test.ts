// A program ends by itself once its queue is closed, whatever the queue was doing.
// time limit: 120 s
// real threads
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withSharing } from '../cluster/processes/process-fixtures.ts';
import { BUSY } from './api-fixtures.ts';

const INDEX = JSON.stringify(new URL('../../package/index.js', import.meta.url).href);

/** Rejects if the program does not end by itself, or ends with a top-level await pending. */
async function outputOf(program: string): Promise<string> {
  const args = ['--input-type=module', '-e', `import { connect, openQueue } from ${INDEX}; ${program}`];
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args, { timeout: 25_000 });
  return (stdout + stderr).trim();
}

test('a host ends after close()', () =>
  withSharing(async ({ dataDir }) => {
    const open = `const queue = await openQueue('q', ${JSON.stringify({ dataDir })});`;
    assert.is(await outputOf(open + BUSY), 'CLOSED CLOSED');
  }));

test('a program ends after close() in the middle of a step, with a sleeping job and a call under way', async () => {
  const program = `
    const queue = await openQueue('q', { durability: 'memory' });
    queue.on('warning', () => {});
    await queue.sendBatch([{ value: 'sleeps', id: 'a' }, { value: 'hangs' }]);
    const { signal } = await new Promise((resolve) => queue.process((job) => job.value === 'sleeps'
      ? Promise.all([job.sleep('a day', 86_400_000), job.call('child', queue, '', { delayMs: 86_400_000 })])
      : job.step('hangs', () => new Promise(() => resolve(job)))));
    console.log((await queue.get('a')).state);
    await queue.close({ timeoutMs: 10 });
    console.log(signal.reason.code);`;
  assert.is(await outputOf(program), 'suspended\nCLOSED');
});

test('a call of result() keeps a program alive until it settles, and a listener until it is removed', async () => {
  const program = `
    const queue = await openQueue('q', { durability: 'memory' });
    const send = () => queue.send('a', { delayMs: 100, expiresInMs: 1 });
    console.log(await queue.result(await send()).catch(({ code }) => code));
    queue.once('cancelled', ({ error }) => console.log(error.code));
    await send();`;
  assert.is(await outputOf(program), 'JOB_CANCELLED\nJOB_EXPIRED');
});

test.run();
