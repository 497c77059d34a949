// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { createConsole } from '../../src/console/index.ts';
import { QueueApi } from '../../src/console/queue-api.ts';
import { Redactor } from '../../src/console/redaction.ts';
import { givenQueues } from '../../src/console/sources.ts';
import { yieldToEventLoop } from '../../src/engine/platform/clock.ts';
import { findProblems } from '../../src/monitor/problems.ts';
import { FakeClock } from '../engine/coordinator/environment-fixtures.ts';
import { ignore, numbers, shareCluster } from '../queue/api-fixtures.ts';
import { callsOf } from './fixtures.ts';

const { open } = await shareCluster();

test('a queue opens with the rates of the jobs that finished before the console existed', async () => {
  const queue = open<number>({ attempts: 1 }).on('failed', ignore);
  await queue.sendBatch(numbers(10));
  queue.process(({ value }) => value < 8 || Promise.reject(new Error('full')));
  await queue.idle();
  const handler = createConsole(queue);
  const { rates } = await callsOf(handler)('queue', { queue: queue.name });
  await handler.close();
  // Each sample covers two seconds.
  const jobs = (state: 'completed' | 'failed') =>
    rates.reduce((sum, each) => sum + 2 * (each[state] ?? 0), 0);
  assert.equal([jobs('completed'), jobs('failed')], [8, 2]);
});

test('a backlog is sampled while no page is open, so the first look finds its history and its growth', async () => {
  const [queue, clock] = [open<unknown>(), new FakeClock()];
  const source = givenQueues([queue], new Redactor());
  const counts = { ...(await queue.stats()), workers: 1, oldestWaitingMs: 60_000 };
  for (const shown of (await source.list()).values()) shown.stats = async () => counts;
  const api = new QueueApi(source, clock);
  for (counts.waiting of [1, 2, 3]) {
    clock.advance(10_000);
    await yieldToEventLoop();
  }
  const { backlog } = await api.handlers.queue.run({ queue: queue.name });
  const problems = findProblems({ queues: await api.facts() });
  await api.close();
  assert.equal(
    [backlog.map(({ waiting }) => waiting), problems.map(({ severity, state }) => [severity, state])],
    [[1, 2, 3], [['major', 'waiting']]],
  );
});

test.run();
