// time limit: 60 s
// Leaders die and hang while workers with faults of their own process a queue.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Job } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { partitionOf, sleep, until, withCluster } from './fixtures.ts';

const JOBS = 3_000;
const FAULTS = 4;
const KEYS = 60;

for (const orderBy of ['none', 'key'] as const)
  test(`no job is lost, none is held by two workers, and attempts are counted; orderBy '${orderBy}'`, () =>
    withCluster({ brokers: 3 }, async (cluster) => {
      const options = { attempts: 4, backoff: { baseMs: 1, maxMs: 20 }, orderBy };
      /** The job of each key that was begun last. */
      const latest = new Map<string | null, number>();
      const running = new Map<string, number>();
      const attempts = new Map<string, number[]>();
      const done = new Set<number>();
      const handler = async ({ id, value, key, attempt }: Job<number>): Promise<void> => {
        const before = latest.get(key) ?? -1;
        if (orderBy === 'key')
          assert.ok(attempt === 1 ? value > before : value === before, `${value} after ${before}`);
        latest.set(key, value);
        assert.not.ok(
          running.has(id),
          `job ${id} is held twice, at attempts ${running.get(id)} and ${attempt}`,
        );
        running.set(id, attempt);
        attempts.set(id, [...(attempts.get(id) ?? []), attempt]);
        await sleep(Math.random() * 4);
        running.delete(id);
        // Those that always fail become dead letters.
        if (value % 100 === 7 || (value % 10 === 3 && attempt < 3)) throw new Error('as planned');
        done.add(value);
      };
      const queues = [1, 2, 3].map(() => cluster.queue<number>('q', options));
      await queues[0].ready();
      const lost: string[] = [];
      for (const queue of queues) {
        const worker = queue.process(handler, { concurrency: 20 });
        worker.on('failed', () => undefined);
        worker.on('lost', ({ id }) => lost.push(id));
      }
      const send = async (): Promise<void> => {
        for (let value = 0; value < JOBS; value += 10) {
          await queues[0].sendBatch(
            Array.from({ length: 10 }, (_, n) => ({ value: value + n, key: String((value + n) % KEYS) })),
          );
          await sleep(5);
        }
      };
      const disturb = async (): Promise<void> => {
        for (let n = 0; n < FAULTS; n++) {
          await sleep(300);
          const { leader } = partitionOf(cluster, 0, 'q');
          if (n === 1) {
            await cluster.faults.pause(leader);
            await until('another broker leads', () => partitionOf(cluster, 0, 'q').leader !== leader);
            await cluster.faults.resume(leader);
          } else {
            await cluster.faults.kill(leader);
            await sleep(100);
            await cluster.faults.restart(leader);
          }
        }
      };
      await Promise.all([send(), disturb()]);
      await until('all jobs are done or dead', async () => {
        const { waiting, delayed, running, dead } = await queues[0].stats();
        return waiting + delayed + running === 0 && dead === JOBS / 100;
      });
      assert.is(done.size, JOBS - JOBS / 100);
      assert.equal(lost, []);
      const planned = [[1], [1, 2, 3], [1, 2, 3, 4]].map(String);
      for (const [id, counted] of attempts)
        assert.ok(planned.includes(String(counted)), `job ${id}: ${counted}`);
    }));

test('jobs survive a full disk: sends and outcomes fail or wait until there is free space', () =>
  withCluster({ brokers: 1, durability: 'os' }, async (cluster) => {
    const queue = cluster.queue<number>('q');
    for (let n = 0; n < 20; n++) await queue.send(n);
    await cluster.faults.disk(1, 'full');
    await assertRejected(queue.send(20), 'KAFKA_STORAGE_ERROR');
    const askedAtMs = performance.now();
    await assertRejected(queue.stats(), 'KAFKA_STORAGE_ERROR');
    assert.ok(performance.now() - askedAtMs < 10_000, 'at once');
    const done: number[] = [];
    const worker = queue.process(({ value }) => void done.push(value));
    worker.on('warning', () => undefined);
    await sleep(500);
    assert.equal(done, []);
    await cluster.faults.disk(1, 'sound');
    await cluster.faults.restart(1);
    await queue.send(21);
    await until('all are done', () => done.includes(21));
    assert.equal(
      done.filter((value) => value !== 20),
      [...Array(20).keys(), 21],
    );
  }));

test.run();
