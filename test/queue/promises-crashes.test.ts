// What a queue promises while its processes are killed.
// time limit: 120 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { DEFAULT_JOB_OPTIONS } from '../../src/queue/core/job-options.ts';
import { withSharing } from '../cluster/processes/process-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { countsOf, eventsOf, fieldsOf, HOUR, ignore, numbers } from './api-fixtures.ts';

const { maxStalls } = DEFAULT_JOB_OPTIONS;

test('every job that was acknowledged runs at least once, although its host is killed under load', () =>
  withSharing(async ({ start, open }) => {
    const host = await start();
    const client = await open();
    const queue = client.queue<number>('q', { attempts: 1, keep: { completed: null } });
    await host.run(`client.queue('q', { leaseMs: ${HOUR} }).process(
      ({ value }) => value === 100 ? process.kill(process.pid, 'SIGKILL') : value, { concurrency: 8 })`);
    const ids: string[] = [];
    for (let value = 0; value < 300; value++) ids.push(await queue.send(value));
    await until('the host has been killed', () => client.isHost);
    queue.process(({ value }) => value, { concurrency: 8 });
    assert.equal(await Promise.all(ids.map((id) => queue.result(id))), [...ids.keys()]);
    assert.equal(await countsOf(queue), { completed: 300 });
    assert.equal(await fieldsOf(queue, ids[100], 'attempts', 'stalls'), [1, 1]);
  }));

test('a job that keeps killing its process fails, and 50 short jobs beside it, in two queues, all complete', () =>
  withSharing(async ({ start, open }) => {
    const client = await open();
    const queues = ['a', 'b'].map((name) => client.queue<unknown>(name, { attempts: 1 }));
    const events = await eventsOf(queues[0]);
    await queues[0].send('poison', { id: 'poison' });
    const ids = await Promise.all(queues.map((queue) => queue.sendBatch(numbers(25))));
    const peers = await Promise.all(numbers(maxStalls + 1).map(() => start({ host: false })));
    const work = (handler: string, leaseMs = 2_000): string => `let started = 0;
      const die = () => process.kill(process.pid, 'SIGKILL');
      for (const name of ['a', 'b']) client.queue(name, { leaseMs: ${leaseMs} }).process(${handler}, { concurrency: 26 });`;
    // The first two processes die with all jobs. The others work at the same time, so no job waits for a restart.
    for (const [index, peer] of peers.slice(0, 2).entries()) {
      void peer.run(
        work('() => new Promise(() => ++started === 51 && die())', index === 0 ? HOUR : undefined),
      );
      await until('the jobs have stalled', async () => (await queues[0].get('poison'))?.stalls === index + 1);
    }
    for (const peer of peers.slice(2))
      void peer.run(
        work(`({ id }) => id === 'poison' ? die() : new Promise((resolve) => setTimeout(resolve, 5))`),
      );
    const hasFailed = async (): Promise<boolean> => {
      const [a, b] = await Promise.all(queues.map((queue) => queue.stats()));
      // Once the other jobs are done, the remaining delays would only cost time.
      if (a.completed + b.completed === 50) await queues[0].promote('poison').catch(ignore);
      return (await queues[0].get('poison'))?.state === 'failed';
    };
    await until('the job has failed', hasFailed, 60_000);
    for (const queue of queues) queue.process(ignore);
    await Promise.all(queues.flatMap((queue, index) => ids[index].map((id) => queue.result(id))));
    const fields = await fieldsOf(queues[0], 'poison', 'attempts', 'stalls', 'errors');
    assert.equal(fields, [0, maxStalls + 1, ['JOB_STALLED']]);
    await queues[0].close();
    assert.is(events.filter((event) => event === 'stalled poison').length, maxStalls);
  }));

test('a schedule fires once per tick for all processes, also after the one that set it is killed', () =>
  withSharing(async ({ start, open }) => {
    const host = await start();
    const clients = [await open(), await open()];
    const ticks: string[] = [];
    const queues = clients.map((client) => client.queue<string>('q'));
    for (const queue of queues) queue.process(({ id }) => void ticks.push(id));
    await host.run(`await client.queue('q').schedule('tick', { everyMs: 100 }, 'tock')`);
    await until('it has fired', () => ticks.length >= 3);
    await host.kill();
    await until('another process hosts', () => clients.some(({ isHost }) => isHost));
    const before = ticks.length;
    await until('it fires again', () => ticks.length >= before + 4);
    assert.equal(
      (await queues[1].schedules()).map(({ name, everyMs, value }) => [name, everyMs, value]),
      [['tick', 100, 'tock']],
    );
    assert.is(await queues[0].unschedule('tick'), true);
    await queues[0].idle();
    assert.is(new Set(ticks).size, ticks.length);
    assert.equal(await countsOf(queues[0]), { completed: ticks.length });
  }));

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

test.run();
