// Queues at the limit of their broker's heap.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster, Queue } from '../../../src/index.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { ignore } from '../../queue/api-fixtures.ts';
import { sleep, until } from './fixtures.ts';
import { type Queues, withQueues } from './queue-fixtures.ts';

/** The limit of a heap of 17 MiB, rounded up. */
const LIMIT = 683;

async function restartWith(heapMib: number, { cluster, simulation: { host } }: Queues): Promise<void> {
  host.heapBytes = heapMib << 20;
  host.expectedWarning = /--max-old-space-size/;
  await cluster.faults.restart(1);
}

const fill = (queue: Queue<string>, length: number) =>
  queue.sendBatch(Array.from({ length }, () => ({ value: '' })));

/** Returns the severity of each problem of the heap, and the queue that it names. */
async function problemsOf(cluster: Cluster): Promise<string[]> {
  const found = (await cluster.problems()).filter(({ message }) => message.includes('--max-old-space-size'));
  return found.map(({ severity, message }) => `${severity} ${/'(\w+)'/.exec(message)?.[1]}`);
}

test('half of the limit is a problem, and at the limit only the sends to the largest queue are rejected', () =>
  withQueues({}, async (queues) => {
    const { cluster, open } = queues;
    await restartWith(17, queues);
    const large = open({ keep: { completed: { count: 0 } } }, 'large');
    const small = open({ deadLetter: 'large', attempts: 1 }, 'small');
    await fill(large, (LIMIT - 1) / 2);
    assert.equal(await problemsOf(cluster), []);
    await small.send('fails');
    assert.equal(await problemsOf(cluster), ['major large']);
    await fill(large, (LIMIT - 1) / 2);
    await assertRejected(large.send(''), 'QUEUE_FULL');
    await small.send('calls');
    small.process((job) =>
      job.value === 'calls' ? job.call('child', large, '') : Promise.reject(new Error()),
    );
    await cluster.producer().send('large', { value: '""' });
    await large.schedule('tick', { everyMs: 10_000 }, '');
    await sleep(10_000);
    assert.is((await large.stats()).waiting, LIMIT - 1 + 4);
    large.process(ignore, { concurrency: 100 });
    await until('the jobs have run', async () => (await large.stats()).waiting === 0);
    await large.send('');
    assert.equal(await problemsOf(cluster), []);
  }));

test('keys, steps and errors count, also after a restart, until their job is removed', () =>
  withQueues({}, async (queues) => {
    await restartWith(17, queues);
    const queue = queues.open({ attempts: 1 });
    const worker = queue.process((job) => job.step('a', ignore).then(() => Promise.reject(new Error())));
    const id = await queue.send('', { key: 'k' });
    await assertRejected(queue.result(id), 'JOB_FAILED');
    await worker.close();
    await fill(queue, LIMIT - 3);
    await assertRejected(queue.send(''), 'QUEUE_FULL');
    await restartWith(17, queues);
    await assertRejected(queue.send(''), 'QUEUE_FULL');
    await queue.remove(id);
    for (const value of 'abc') await queue.send(value);
    await assertRejected(queue.send(''), 'QUEUE_FULL');
  }));

test('a queue that does not fit into a smaller heap says so, and is loaded once it fits', () =>
  withQueues({}, async (queues) => {
    const { cluster, open } = queues;
    const [huge, large, small] = ['huge', 'large', 'small'].map((name) => open({}, name));
    await Promise.all([fill(huge, 5 * LIMIT), fill(large, 4 * LIMIT - 50), fill(small, 100)]);
    await restartWith(17, queues);
    await small.send('');
    await sleep(1_000);
    assert.match(
      (await assertRejected(large.stats(), 'QUEUE_FULL')).message,
      /'large'.*--max-old-space-size/,
    );
    assert.equal((await problemsOf(cluster)).sort(), ['critical huge', 'critical large']);
    await small.remove({ state: 'waiting' });
    await cluster.admin.deleteTopic('huge');
    await sleep(1_000);
    assert.is((await large.stats()).waiting, 4 * LIMIT - 50);
    assert.equal(await problemsOf(cluster), ['major large']);
  }));

test.run();
