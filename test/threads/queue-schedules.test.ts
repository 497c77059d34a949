import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect, type Queue } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { sleep, until, withCluster } from './fixtures.ts';

const HOURLY = { everyMs: 3_600_000 };
/** Once in some years: the tests never see it. */
const RARE = { cron: '0 0 29 2 *', timeZone: 'UTC' };

async function delayed(queue: Pick<Queue, 'stats'>): Promise<number> {
  return (await queue.stats()).delayed;
}

test('a schedule sends its jobs, each once, whichever process sends them', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    const queue = cluster.queue<string>('q');
    const client = await connect({ brokers: cluster.addresses });
    const other = client.queue<string>('q');
    const times: number[] = [];
    queue.process(({ value }) => {
      assert.is(value, 'tick');
      times.push(Date.now());
    });
    await Promise.all([queue, other].map((each) => each.schedule('s', { everyMs: 1_000 }, 'tick')));
    await until('it has come some times', () => times.length === 3);
    await client.close();
    await until('it comes without the other process', () => times.length === 5);
    assert.is(await queue.unschedule('s'), true);
    await sleep(1_500);
    assert.is(times.length, 5);
    // Each second once, or it would have taken less time. Some may have been late.
    assert.ok(times[4] - times[0] > 3_000, `${times.map((time) => time - times[0])}`);
  }));

test('a later call replaces the schedule, and the same call changes nothing', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q');
    await queue.send('an ordinary job', { delayMs: 100_000_000 });
    await queue.schedule('report', HOURLY, 'a');
    await queue.schedule('other', RARE, 'a');
    assert.is(await delayed(queue), 3);
    await queue.schedule('report', HOURLY, 'a');
    await queue.schedule('report', RARE, 'b');
    await queue.schedule('report', HOURLY, 'a');
    assert.is(await delayed(queue), 3);
    assert.is(await queue.unschedule('report'), true);
    assert.is(await queue.unschedule('report'), false);
    await queue.schedule('report', HOURLY, 'a');
    assert.is(await delayed(queue), 3);
  }));

test('the jobs of a schedule have its options, and a call with others replaces the next job', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q');
    const ids: string[] = [];
    for (const options of [{ attempts: 1, priority: 5 }, { attempts: 1, priority: 5 }, { priority: 6 }]) {
      await queue.schedule('s', RARE, 'a', options);
      const [job, ...others] = await queue.peek({ state: 'delayed' });
      assert.equal([job.priority, others.length], [options.priority, 0]);
      ids.push(job.id);
    }
    assert.is(ids[0], ids[1]);
    assert.is.not(ids[1], ids[2]);
    await assertRejected(queue.schedule('s', RARE, 'a', { delayMs: 5 } as never), 'INVALID_ARGUMENT');
  }));

test('a job of a schedule that was promoted does not come again after a restart, and a deleted one does', () =>
  withCluster({}, async (cluster) => {
    const restart = async (): Promise<Queue<string>> => {
      const queue = cluster.queue<string>('q');
      await queue.schedule('s', RARE, 'a');
      return queue;
    };
    const first = await restart();
    assert.is(await first.purge(), 1);
    await first.close();
    const second = await restart();
    assert.is(await second.promote(), 1);
    const [job] = await second.receive({ waitMs: 5_000 });
    await job.ack();
    await second.close();
    const { waiting, delayed } = await (await restart()).stats();
    assert.equal([waiting, delayed], [0, 0]);
  }));

test('schedules that make no sense are rejected', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q');
    for (const [rule, hint] of [
      [{}, /everyMs or cron/],
      [{ everyMs: 1_000, cron: '* * * * *' }, /everyMs or cron/],
      [{ everyMs: 10 }, /everyMs/],
      [{ cron: 'daily' }, /daily/],
      [{ cron: '0 3 * * *', timeZone: 'Middle/Earth' }, /Middle/],
      [{ every: 1_000 }, /everyMs/],
    ] as const)
      await assertRejected(queue.schedule('s', rule as never, 'a'), 'INVALID_ARGUMENT', hint);
    assert.is(await delayed(queue), 0);
  }));

test.run();
