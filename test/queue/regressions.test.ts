// Faults of the queue that prefetched jobs. Those that need other processes are in regressions-processes.test.ts.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { partitionOf } from '../cluster/helpers.ts';
import { until } from '../threads/fixtures.ts';
import { isQuick } from '../tools/quick.ts';
import { HeldJobs, HOUR, named, numbers, quiesce, shareCluster, untilState } from './api-fixtures.ts';

const { cluster, open } = await shareCluster({ durability: 'os' });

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

test('schedule() does not depend on the number of delayed jobs', async () => {
  const queue = open<number>();
  await queue.sendBatch(numbers(isQuick ? 20_000 : 200_000, { delayMs: HOUR }));
  let value = 0;
  // A busy machine slows down some calls, and a search through the jobs all of them.
  await until('a call takes less than 100 ms', async () => {
    const sinceMs = performance.now();
    await queue.schedule('hourly', { everyMs: HOUR + ++value }, value);
    return performance.now() - sinceMs < 100;
  });
});

test.run();
