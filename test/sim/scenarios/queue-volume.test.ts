// only in test:all: it sends many jobs, and large ones
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_JOB_RESULT_BYTES, MAX_JOB_VALUE_BYTES } from '../../../src/queue/limits.ts';
import { HeldJobs, numbers, quiesce } from '../../queue/api-fixtures.ts';
import { withQueues } from './queue-fixtures.ts';

test('keys take turns: a key with 50,000 waiting jobs does not delay the one job of another', () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open<number>({ limit: { perKey: { running: 2 } } });
    await queue.sendBatch(numbers(50_000, { key: 'large' }));
    await queue.send(0, { key: 'small' });
    const held = new HeldJobs<number>();
    const worker = queue.process(held.handler, { concurrency: 5 });
    await held.started(3);
    await quiesce(queue);
    assert.equal(
      held.jobs.map(({ key }) => key),
      ['large', 'small', 'large'],
    );
    worker.pause();
    held.release();
    await queue.close();
    await cluster.admin.deleteTopic(queue.name);
  }));

test('the largest value and the largest result get from one queue to the other', () =>
  withQueues({ brokers: 3 }, async ({ open }) => {
    const [parents, children] = [open(), open<string, string>()];
    // Each of these characters doubles whenever it is encoded as JSON.
    const result = '"'.repeat(MAX_JOB_RESULT_BYTES / 2 - 1);
    children.process(() => result);
    parents.process(
      async (job) => (await job.call('child', children, 'x'.repeat(MAX_JOB_VALUE_BYTES - 2))) === result,
    );
    assert.is(await parents.result(await parents.send('p')), true);
  }));

test('jobs that wait for their request keep their values, whether those are reused bytes or wide characters', () =>
  withQueues({}, async ({ open }) => {
    const reused = Buffer.alloc(1);
    const encode = (value: number | string) => (typeof value === 'string' ? value : reused.fill(value));
    const decode = (bytes: Buffer | null) => (bytes?.length === 1 ? bytes[0] : String(bytes));
    const queue = open<number | string>({ value: { encode, decode } });
    const values = [1, 2, ...Array.from({ length: 30 }, () => '€'.repeat(10_000)), 3];
    await Promise.all(values.map((value) => queue.send(value)));
    assert.equal(
      (await queue.list()).map(({ value }) => value),
      values,
    );
  }));

test.run();
