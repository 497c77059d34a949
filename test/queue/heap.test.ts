// The limit on jobs holds in a real heap.
// only in soak: it depends on the size of V8's objects
// time limit: 600 s
// real threads
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withSharing } from '../cluster/processes/process-fixtures.ts';

const INDEX = JSON.stringify(new URL('../../package/index.js', import.meta.url).href);

async function outputOf(heapMib: number, dataDir: string, body: string, ...flags: string[]): Promise<string> {
  const program = `
    import { Cluster } from ${INDEX};
    const logger = { debug() {}, info() {}, warn() {}, error() {} };
    const cluster = await Cluster.start({ brokers: 1, dataDir: ${JSON.stringify(dataDir)}, logger });
    cluster.on('broker', ({ reason }) => reason && console.log(reason));
    const queue = cluster.queue('q', { backoff: { baseMs: 0 } });
    const printCode = ({ code }) => console.log(code);
    async function fill() {
      for (let n = 0; n < 300; n++) await queue.sendBatch(Array(1_000).fill({ value: n }));
    }
    ${body}
    await cluster.close();`;
  const args = [`--max-old-space-size=${heapMib}`, ...flags, '--input-type=module', '-e', program];
  return (await promisify(execFile)(process.execPath, args, { timeout: 280_000 })).stdout.trim();
}

test('all jobs of a full queue can fail five times in 48 MB, and be removed after a restart', () =>
  withSharing(async ({ dataDir }) => {
    const fail = `
      await fill().catch(printCode);
      const [{ waiting }, error] = [await queue.stats(), new Error()];
      queue.process(() => Promise.reject(error), { concurrency: 200 });
      while ((await queue.stats()).failed < waiting) await new Promise((resolve) => setTimeout(resolve, 100));
      console.log(waiting);`;
    const [code, sent] = (await outputOf(48, dataDir, fail)).split('\n');
    assert.equal([code, Math.round(Number(sent) / 1_000)], ['QUEUE_FULL', 22]);
    const remove = `console.log(await queue.remove({ state: 'failed' })); await queue.send(1);`;
    assert.is(await outputOf(48, dataDir, remove), sent);
  }));

test('a queue that does not fit into 48 MB stops neither its broker nor other queues, and loses nothing', () =>
  withSharing(async ({ dataDir }) => {
    await outputOf(512, dataDir, 'await fill();');
    const count = `
      await queue.stats().then(({ waiting }) => console.log(waiting), printCode);
      await cluster.queue('other').send(1);`;
    assert.is(await outputOf(48, dataDir, count), 'QUEUE_FULL');
    assert.is(await outputOf(512, dataDir, count), '300000');
  }));

test('the size of the young generation does not move the limit', () =>
  withSharing(async ({ dataDir }) => {
    const count = `
      await fill().catch(printCode);
      console.log(Math.round((await queue.stats()).waiting / 1_000));`;
    assert.is(await outputOf(48, dataDir, count, '--max-semi-space-size=2'), 'QUEUE_FULL\n22');
  }));

test('two queues that grow in turn both reject jobs before they fill 48 MB', () =>
  withSharing(async ({ dataDir }) => {
    const grow = `
      const queues = [queue, cluster.queue('other')];
      await queue.sendBatch(Array(250).fill({ value: 0 }));
      for (let n = 0; n < 100; n++)
        for (const each of queues) await each.sendBatch(Array(500).fill({ value: n })).catch(() => {});
      for (const each of queues) await each.send(0).catch(printCode);`;
    assert.is(await outputOf(48, dataDir, grow), 'QUEUE_FULL\nQUEUE_FULL');
  }));

test('a monthly quota for each customer does not fill 48 MB, and can be removed after a restart', () =>
  withSharing(async ({ dataDir }) => {
    const serve = `
      await queue.configure({ limit: { perKey: { rate: { jobs: 1, perMs: 30 * 86_400_000 } } } });
      queue.process(() => {}, { concurrency: 200 });
      try {
        for (let n = 0; n < 200; n++) {
          await queue.sendBatch(Array.from({ length: 500 }, (_, value) => ({ value, key: n + ' ' + value })));
          await queue.idle();
        }
      } catch (error) {
        printCode(error);
      }`;
    assert.is(await outputOf(48, dataDir, serve), 'QUEUE_FULL');
    const remove = `
      await queue.send(1).catch(printCode);
      await queue.configure({ limit: null });
      await queue.send(1);`;
    assert.is(await outputOf(48, dataDir, remove), 'QUEUE_FULL');
  }));

test.run();
