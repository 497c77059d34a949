// Faults of the queue that prefetched jobs. Those that need other processes are in regressions-processes.test.ts.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { partitionOf, until } from '../threads/fixtures.ts';
import { isQuick } from '../tools/quick.ts';
import {
  countsOf,
  fieldsOf,
  HeldJobs,
  HOUR,
  NO_BACKOFF,
  named,
  numbers,
  quiesce,
  shareCluster,
  untilState,
} from './api-fixtures.ts';

const { cluster, open } = await shareCluster({ durability: 'os' });

test('a worker that was quick takes no jobs ahead, so pause, priority, remove and other workers act on them', async () => {
  const queue = open<number>();
  const held = new HeldJobs<number>();
  const ids = await queue.sendBatch(numbers(300));
  queue.process((job) => job.value < 200 || held.handler(job));
  await held.started(1);
  assert.equal(await countsOf(queue), { waiting: 99, running: 1, completed: 200 });
  assert.is(await queue.remove(ids[201]), true);
  await queue.reschedule(ids[299], { priority: 1 });
  await queue.pause();
  held.settle(200);
  await quiesce(queue);
  assert.equal(held.values, [200]);
  await queue.resume();
  await held.started(2);
  queue.process(held.handler);
  await held.started(3);
  assert.equal(held.values, [200, 299, 202]);
  held.release();
});

test("the sender's attempts, backoff and timeoutMs hold, whatever the worker's defaults are", async () => {
  const sender = open({ attempts: 3, timeoutMs: 5, ...NO_BACKOFF });
  open({ attempts: 1, timeoutMs: HOUR, backoff: { baseMs: HOUR } }, sender.name).process(
    ({ signal }) => new Promise((resolve) => signal.addEventListener('abort', resolve)),
  );
  const id = await sender.send('a');
  await assertRejected(sender.result(id), 'JOB_FAILED');
  assert.equal(await fieldsOf(sender, id, 'errors'), [new Array(3).fill('JOB_TIMED_OUT')]);
});

test('rate limits do not start again with a new leader', async () => {
  const rate = (jobs: number) => ({ rate: { jobs, perMs: HOUR } });
  const queue = open({ limit: { ...rate(3), perKey: rate(2) } });
  const done: string[] = [];
  queue.process(({ value }) => void done.push(value));
  await queue.sendBatch(['a1', 'a2', 'a3'].map((value) => ({ value, key: 'a' })));
  await until('two are done', async () => (await queue.stats()).completed === 2);
  await cluster.faults.restart(1);
  await queue.sendBatch(['b1', 'b2'].map((value) => ({ value, key: 'b' })));
  await until('a third is done', () => done.length >= 3);
  await quiesce(queue);
  assert.equal(done, ['a1', 'a2', 'b1']);
});

test('get tells a cancelled job from a completed one, and from an id that never existed', async () => {
  const queue = open();
  await queue.sendBatch(named('cancelled', 'removed', 'completed'));
  await queue.cancel('cancelled');
  await queue.remove('removed');
  queue.process(() => undefined);
  await queue.idle();
  const ids = ['cancelled', 'completed', 'removed', 'never sent', '0-0', ''];
  assert.equal(await Promise.all(ids.map(async (id) => (await queue.get(id))?.state)), [
    'cancelled',
    'completed',
    undefined,
    undefined,
    undefined,
    undefined,
  ]);
  await assertRejected(queue.result('never sent'), 'JOB_NOT_FOUND');
});

test('get is right while old jobs are copied to the end of the log', async () => {
  const queue = open({ attempts: 1, keep: { completed: { count: 0 } } });
  await queue.send('delayed', { id: 'delayed', delayMs: HOUR });
  await cluster.admin.alterTopicConfig(queue.name, { set: { 'segment.bytes': 65_536 } });
  await queue.sendBatch(named('failed', 'running'));
  const held = new HeldJobs();
  queue.process(
    async (job) => {
      if (job.id === 'failed') throw new Error('on purpose');
      if (job.id === 'running') await job.progress(50).then(() => held.handler(job));
    },
    { concurrency: 10 },
  );
  await held.started(1);
  await untilState(queue, 'failed', 'failed');
  const read = () => Promise.all(['delayed', 'failed', 'running'].map((id) => queue.get(id)));
  const before = await read();
  const starts = new Set<number>();
  await until('the start of the log has moved several times', async () => {
    await queue.sendBatch(new Array(5).fill({ value: '.'.repeat(10_000) }));
    assert.equal(await read(), before);
    return starts.add(partitionOf(cluster, 0, queue.name).logStart).size > 3;
  });
  held.release();
});

test("a send that adds nothing resolves to its own id, and never to another job's", async () => {
  const queue = open();
  await queue.send('first', { id: 'a' });
  const [ids, alone] = await Promise.all([
    queue.sendBatch([{ value: 'x' }, ...named('a', 'b', 'b'), { value: 'y' }]),
    open({}, queue.name).send('again', { id: 'a' }),
  ]);
  assert.equal([ids.slice(1, 4), alone], [['a', 'b', 'b'], 'a']);
  const values = await Promise.all(ids.map(async (id) => (await queue.get(id))?.value));
  assert.equal(values, ['x', 'first', 'b', 'b', 'y']);
});

test('schedule() does not depend on the number of delayed jobs', async () => {
  const queue = open<number>();
  await queue.sendBatch(numbers(isQuick ? 20_000 : 200_000, { delayMs: HOUR }));
  // The quickest of several calls leaves out the pauses of a busy machine.
  let quickestMs = Number.POSITIVE_INFINITY;
  for (let value = 0; value < 5; value++) {
    const sinceMs = performance.now();
    await queue.schedule('hourly', { everyMs: HOUR + value }, value);
    quickestMs = Math.min(quickestMs, performance.now() - sinceMs);
  }
  assert.ok(quickestMs < 100, `it took ${quickestMs} ms`);
});

test.run();
