// A program ends by itself once its queue is closed, whatever the queue was doing.
// time limit: 120 s
// only in test:all: it starts processes
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withSharing } from '../cluster/processes/process-fixtures.ts';

const INDEX = JSON.stringify(new URL('../../src/index.js', import.meta.url).href);

/** Has a schedule, listeners, a call of result(), a hung handler and a handler in a thread, and then closes. */
const BUSY = `
  queue.on('completed', () => {}).on('progress', () => {}).on('warning', () => {});
  await queue.schedule('daily', { cron: '0 3 * * *' }, 'a');
  const pending = queue.result(await queue.send('a', { delayMs: 3_600_000 })).catch(({ code }) => code);
  await queue.send('hangs');
  const { signal } = await new Promise((resolve) => queue.process((job) => new Promise(() => resolve(job))));
  queue.process(new URL('data:text/javascript,export default () => 1'));
  await queue.result(await queue.send('in a thread'));
  await queue.close({ timeoutMs: 10 });
  console.log(await pending, signal.reason.code);`;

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

test('a connected process ends after close(), and the job of its hung handler waits again', () =>
  withSharing(async ({ dataDir, open }) => {
    const host = await open();
    const connect = `const queue = await openQueue('q', ${JSON.stringify({ dataDir })});`;
    assert.is(await outputOf(connect + BUSY), 'CLOSED CLOSED');
    const [{ value, attempts, stalls }] = await host.queue('q').list({ state: 'waiting' });
    assert.equal([value, attempts, stalls], ['hangs', 0, 0]);
  }));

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
