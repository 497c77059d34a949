// time limit: 60 s
// The whole process is killed and started again on its directory: no job is lost.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { openQueue } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { until } from './fixtures.ts';

const child = fileURLToPath(new URL('./queue-child.js', import.meta.url));
const KILLS = 3;

test('each job that was stored is processed, whenever the process is killed', () =>
  withDirectory(async (dataDir) => {
    const told = { sent: new Set<number>(), done: new Set<number>() };
    for (let kill = 0; kill < KILLS; kill++) {
      const first = String(kill * 1_000_000);
      const running = spawn(process.execPath, [child, dataDir, first], {
        stdio: ['ignore', 'pipe', 'inherit'],
      });
      const exited = once(running, 'exit');
      let lines = 300 + Math.floor(Math.random() * 2_000);
      for await (const line of createInterface({ input: running.stdout })) {
        const [what, value] = line.split(' ');
        told[what as 'sent' | 'done'].add(Number(value));
        if (--lines === 0) running.kill('SIGKILL');
      }
      await exited;
    }
    const queue = await openQueue<number>('q', { dataDir });
    const startedMs = performance.now();
    queue.process(({ value }) => void told.done.add(value), { concurrency: 20 });
    await until('all jobs are done', () => [...told.sent].every((value) => told.done.has(value)));
    // Workers of a process that has died lose their jobs at once, not at the end of their leases.
    const tookMs = performance.now() - startedMs;
    assert.ok(tookMs < 10_000, `it took ${tookMs} ms`);
    await until('all are settled', async () => {
      const { waiting, delayed, running } = await queue.stats();
      return waiting + delayed + running === 0;
    });
    assert.is((await queue.stats()).dead, 0);
    await queue.close();
  }));

test('a job that kills its process is a dead letter after its last attempt', () =>
  withDirectory(async (dataDir) => {
    const poison = '5';
    for (let attempt = 1; attempt <= 5; attempt++) {
      // Only the first process sends it.
      const first = String(attempt === 1 ? 0 : attempt * 1_000_000);
      const running = spawn(process.execPath, [child, dataDir, first, poison], { stdio: 'ignore' });
      const [, signal] = await once(running, 'exit');
      assert.is(signal, 'SIGKILL');
    }
    const queue = await openQueue<number>('q', { dataDir });
    const worker = queue.process(({ value }) => assert.is.not(value, Number(poison)));
    await until('the job is a dead letter', async () => (await queue.stats()).dead > 0);
    const dead = await queue.deadLetters.list();
    assert.equal(
      dead.map(({ value, attempts }) => [value, attempts]),
      [[Number(poison), 5]],
    );
    await worker.close();
    await queue.close();
  }));

test.run();
