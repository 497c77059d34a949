// Faults of the queue that prefetched jobs, which showed when a process crashed or stood still.
// time limit: 120 s
// only in test:all: it starts processes, and waits for leases to expire
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withSharing } from '../cluster/processes/process-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { countsOf, fieldsOf, HeldJobs, named, numbers, untilState } from './api-fixtures.ts';

test('with attempts: 1, the crash of a quick worker fails no job, and stalls only the one that ran', () =>
  withSharing(async ({ start, open }) => {
    const queue = (await open()).queue<number>('q', { attempts: 1 });
    await queue.sendBatch(numbers(1_000));
    const peer = await start();
    void peer.run(
      `client.queue('q').process(({ value }) => value === 300 && process.kill(process.pid, 'SIGKILL'))`,
    );
    await until('the worker has gone', async () => {
      const { completed, workers } = await queue.stats();
      return completed > 0 && workers === 0;
    });
    assert.equal(await countsOf(queue), { waiting: 700, completed: 300 });
    const stalled = (await queue.list({ limit: 1_000 })).filter(({ stalls }) => stalls > 0);
    assert.equal(
      stalled.map(({ value, attempts }) => [value, attempts]),
      [[300, 0]],
    );
  }));

test('a worker that wakes from a stall does not start the jobs whose leases have ended', () =>
  withSharing(async ({ start, open }) => {
    const queue = (await open()).queue<string>('q', { orderBy: 'key' });
    const peer = await start();
    await peer.run(`globalThis.done = [];
      client.queue('q', { leaseMs: 1_000 }).process(({ value }) => void done.push(value), { concurrency: 5 })`);
    await queue.result(await queue.send('before'));
    // The stopped worker must have a poll waiting at the leader, and its polls end three times a second.
    await until('the stopped worker has got a job', async () => {
      await peer.pause();
      await queue.sendBatch(named('first', 'second').map((job) => ({ ...job, key: 'k' })));
      if ((await queue.get('first'))?.state === 'running') return true;
      await queue.remove({ key: 'k' });
      peer.resume();
      await queue.result(await queue.send('before'));
      return false;
    });
    const done: string[] = [];
    const worker = queue.process(({ value }) => void done.push(value));
    await queue.result('second');
    await worker.close();
    peer.resume();
    await queue.result(await queue.send('after'));
    assert.equal(done, ['first', 'second']);
    assert.equal([...new Set(await peer.run<string[]>('return done'))], ['before', 'after']);
  }));

test('a worker whose job went to another during a takeover cannot complete it, and its signal aborts', () =>
  withSharing(async ({ start, open }) => {
    const host = await start();
    const peer = await start({ host: false });
    const queue = (await open()).queue<string>('q');
    await peer.run(`globalThis.completed = [];
      globalThis.worker = client.queue('q', { leaseMs: 1_000 }).process(async (job) => {
        if (job.value !== 'a') return;
        await job.progress('started');
        await new Promise((resolve) => job.signal.addEventListener('abort', resolve));
        globalThis.reason = job.signal.reason.code;
        return 'stale';
      }).on('completed', ({ job }) => completed.push(job.id))`);
    await queue.send('a', { id: 'a' });
    await until('it has started', async () => (await queue.get('a'))?.progress === 'started');
    await peer.pause();
    const held = new HeldJobs();
    queue.process(held.handler);
    await held.started(1);
    await host.kill();
    peer.resume();
    await queue.send('b', { id: 'b' });
    await untilState(queue, 'b', 'completed');
    await peer.run('await worker.close()');
    assert.equal(await peer.run('return [reason, completed]'), ['JOB_STALLED', ['b']]);
    assert.equal(await fieldsOf(queue, 'a', 'state', 'attempts', 'stalls'), ['running', 1, 1]);
    held.settle('a', 'current');
    assert.is(await queue.result('a'), 'current');
  }));

test.run();
