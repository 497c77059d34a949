import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Draining } from '../../src/engine/client/close-deadline.ts';
import { TidemarkError } from '../../src/engine/common/errors.ts';
import { yieldToEventLoop } from '../../src/engine/platform/clock.ts';
import { systemPlatform } from '../../src/engine/platform/system.ts';
import type { QueueBackend } from '../../src/queue/client/backend.ts';
import { Queue } from '../../src/queue/client/queue.ts';
import { Results } from '../../src/queue/client/results.ts';
import { FakeClock } from '../engine/coordinator/environment-fixtures.ts';

test('result() of a job that is not kept is not that of an earlier job with its id', async () => {
  const results: Results = new Results(
    {
      outcomes: async () => {
        results.onEvent('completed', 'a', 'earlier');
        return [undefined];
      },
      flush: async () => undefined,
    },
    {
      subscribe: async () => undefined,
      catchUp: async () => results.onEvent('completed', 'a', 'latest'),
    },
  );
  assert.is(await results.wait('a', undefined), 'latest');
});

test('jobs are read in batches, and again after an event', async () => {
  const batches: number[] = [];
  let state: 'waiting' | 'completed' = 'waiting';
  const done = async () => undefined;
  const outcomes = async (ids: readonly string[]) => {
    batches.push(ids.length);
    return ids.map(() => ({ state, result: 'read' }));
  };
  const results = new Results({ outcomes, flush: done }, { subscribe: done, catchUp: done });
  const generated = Array.from({ length: 2_500 }, (_, n) => `${n}`);
  const all = Promise.all(['own', 'retried', ...generated].map((id) => results.wait(id, undefined)));
  await yieldToEventLoop();
  state = 'completed';
  results.onEvent('failed', 'retried', {});
  for (const id of ['own', ...generated]) results.onEvent('completed', id, 'event');
  assert.equal(await all, ['read', 'read', ...generated.map(() => 'read')]);
  assert.equal(batches, [1_000, 1_000, 502, 1_000, 1_000, 502]);
});

test("a result from an event is shared with neither another call nor the event's listeners", async () => {
  const done = async () => undefined;
  const results = new Results(
    { outcomes: async (ids) => ids.map(() => undefined), flush: done },
    { subscribe: done, catchUp: done },
  );
  const both = Promise.all([results.wait('a', undefined), results.wait('a', undefined)]);
  const content = { rows: [1] };
  results.onEvent('completed', 'a', content);
  content.rows.pop();
  const [one, other] = await both;
  assert.equal([one, other], [{ rows: [1] }, { rows: [1] }]);
  assert.is.not(one, other);
});

test('a job that is removed after it has completed gives its result, unless it was retried in between', async () => {
  const done = async () => undefined;
  let job: { state: 'waiting' } | undefined = { state: 'waiting' };
  const results = new Results(
    { outcomes: async (ids) => ids.map(() => job), flush: done },
    { subscribe: done, catchUp: done },
  );
  const ids = ['completed', 'retried'];
  const outcomes = Promise.all(ids.map((id) => results.wait(id, undefined).catch(({ code }) => code)));
  results.onEvent('completed', 'retried', 'earlier');
  await yieldToEventLoop();
  job = undefined;
  results.onEvent('completed', 'completed', 'result');
  for (const id of ids) results.onEvent('removed', id, undefined);
  assert.equal(await outcomes, ['result', 'JOB_NOT_FOUND']);
});

test('a call that follows an aborted one subscribes again, and reads only after that', async () => {
  const flushed = Promise.resolve();
  const subscriptions: (() => void)[] = [];
  let reads = 0;
  const results: Results = new Results(
    { outcomes: async () => [{ state: 'completed', result: ++reads }], flush: () => flushed },
    {
      subscribe: () => new Promise((resolve) => results.isWaiting && subscriptions.push(resolve)),
      catchUp: () => flushed,
    },
  );
  const controller = new AbortController();
  const aborted = results.wait('a', controller.signal).catch((reason) => reason);
  controller.abort('aborted');
  assert.is(await aborted, 'aborted');
  const next = results.wait('a', undefined);
  subscriptions[0]();
  await yieldToEventLoop();
  assert.equal([subscriptions.length, reads], [2, 0]);
  subscriptions[1]();
  assert.equal([await next, results.isWaiting], [1, false]);
});

test('close() rejects a result() whose last read hangs, two seconds after its own or the default timeout', async () => {
  for (const [options, expectedMs] of [
    [{ timeoutMs: 1_000 }, 3_000],
    [{}, 32_000],
  ] as const) {
    const clock = new FakeClock();
    const done = async () => undefined;
    const backend: Partial<QueueBackend> = {
      outcomes: () => new Promise(() => undefined),
      subscribe: () => ({ setTypes: done, catchUp: done, close: done }),
      flush: done,
      close: done,
    };
    const platform = { ...systemPlatform, clock };
    const queue = new Queue(
      { platform, openBackend: () => backend as QueueBackend, draining: new Draining() },
      'q',
      {},
    );
    const startMs = clock.nowMs();
    const ends: Record<string, number> = {};
    const note = (what: string): void => {
      ends[what] = clock.nowMs() - startMs;
    };
    queue.result('a').catch(({ code }) => note(code));
    void queue.close(options).then(() => note('close'));
    for (let second = 0; second < 40; second++) {
      await yieldToEventLoop();
      clock.advance(1_000);
    }
    assert.equal(ends, { CLOSED: expectedMs, close: expectedMs });
  }
});

test('close() does not wait for result() calls that come after it', async () => {
  const done = async () => undefined;
  const results = new Results(
    {
      outcomes: async (ids) => ids.map(() => ({ state: 'completed' })),
      flush: (id) => (id === 'earlier' ? done() : new Promise(() => undefined)),
    },
    { subscribe: done, catchUp: done },
  );
  const settled: string[] = [];
  void results.wait('earlier', undefined).then(() => settled.push('earlier'));
  void results.close(new TidemarkError('CLOSED', 'The queue is closed.')).then(() => settled.push('close'));
  void results.wait('later', undefined);
  await yieldToEventLoop();
  assert.equal(settled, ['earlier', 'close']);
});

test.run();
