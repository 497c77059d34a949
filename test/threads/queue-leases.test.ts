// How long workers hold their jobs, with real brokers.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Job } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { sleep, until, withCluster } from './fixtures.ts';

const QUICK = { backoff: { baseMs: 1, maxMs: 5 } };

test('a lease ends: another worker gets the job, and the late acknowledgement is rejected', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q', { leaseMs: 1_000 });
    const other = cluster.queue<string>('q');
    await queue.send('a');
    const [first] = await queue.receive({ waitMs: 5_000 });
    const [second] = await other.receive({ waitMs: 5_000 });
    assert.equal([second.value, second.attempt], ['a', 2]);
    await assertRejected(first.ack(), 'INVALID_RECORD_STATE');
    await second.ack();
  }));

test('a worker renews its leases for as long as its handler takes', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q', { leaseMs: 1_000 });
    let calls = 0;
    let isDone = false;
    const handler = async (): Promise<void> => {
      calls++;
      await new Promise((resolve) => setTimeout(resolve, 2_500));
      isDone = true;
    };
    queue.process(handler);
    queue.process(handler);
    await queue.send('slow');
    await until('it is done', () => isDone);
    await until('it is settled', async () => (await queue.stats()).running === 0);
    assert.is(calls, 1);
  }));

test('a worker renews its other leases after a handler has extended one', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const queue = cluster.queue<string>('q', { leaseMs: 1_000 });
    await queue.sendBatch([{ value: 'extended' }, { value: 'other' }]);
    const attempts: number[] = [];
    const handle = async (job: Job<string>): Promise<void> => {
      attempts.push(job.attempt);
      if (job.value === 'extended') await job.extend(60_000);
      await sleep(2_500);
    };
    queue.process(handle, { concurrency: 2 });
    queue.process(handle, { concurrency: 2 });
    await queue.idle();
    assert.equal(attempts, [1, 1]);
  }));

test('a worker whose thread is blocked loses its job to another one, and hears of it', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q', { leaseMs: 1_000 });
    const attempts: number[] = [];
    const lost: string[] = [];
    const handler = ({ attempt }: Job<string>): void => {
      attempts.push(attempt);
      const endMs = performance.now() + 1_500;
      while (attempt === 1 && performance.now() < endMs);
    };
    for (const worker of [queue.process(handler), queue.process(handler)])
      worker.on('lost', ({ attempt }) => lost.push(`lost at attempt ${attempt}`));
    await queue.send('a');
    await until('the other one has it', () => attempts.length === 2 && lost.length === 1);
    assert.equal([attempts, lost], [[1, 2], ['lost at attempt 1']]);
    await until('it is done', async () => (await queue.stats()).running === 0);
  }));

for (const [concurrency, attempts] of [
  [1, 5],
  [4, 5],
  [1, 1],
  [4, 1],
]) {
  test(`a worker that is alone keeps its jobs however long they block its thread: ${concurrency} at a time, with ${attempts} attempts`, () =>
    withCluster({}, async (cluster) => {
      const queue = cluster.queue<number>('q', { leaseMs: 1_000, attempts });
      const [begun, completed, lost]: number[][] = [[], [], []];
      const worker = queue.process(
        async ({ value }) => {
          begun.push(value);
          // By then the worker waits for more jobs.
          await sleep(50);
          const endMs = performance.now() + 1_500;
          while (performance.now() < endMs);
        },
        { concurrency },
      );
      worker.on('completed', ({ job }) => completed.push(job.value));
      worker.on('lost', ({ value }) => lost.push(value));
      await queue.sendBatch([{ value: 1 }, { value: 2 }]);
      await until('both have ended', () => completed.length + lost.length === 2);
      await until('no job is left', async () => {
        const { waiting, running, dead } = await queue.stats();
        return waiting + running + dead === 0;
      });
      assert.equal([begun, completed, lost], [[1, 2], [1, 2], []]);
    }));
}

test('an attempt that takes too long has failed: its signal aborts', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q', { ...QUICK, timeoutMs: 100, attempts: 2 });
    const reasons: string[] = [];
    const worker = queue.process(
      ({ signal }) =>
        new Promise((_, reject) => {
          signal.addEventListener('abort', () => {
            reasons.push(signal.reason.code);
            reject(signal.reason);
          });
        }),
    );
    worker.on('failed', () => undefined);
    await queue.send('hangs');
    await until('it is dead', async () => (await queue.stats()).dead === 1);
    assert.equal(reasons, ['REQUEST_TIMED_OUT', 'REQUEST_TIMED_OUT']);
  }));

test.run();
