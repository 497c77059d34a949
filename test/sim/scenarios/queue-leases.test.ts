// Leases while workers and leaders stand still.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { fieldsOf, HeldJobs, named, quiesce, untilState } from '../../queue/api-fixtures.ts';
import { sleep, takes, until } from './fixtures.ts';
import { connectThread, withQueues } from './queue-fixtures.ts';

const LEASE_MS = 3_000;

test('a worker keeps its job beyond leaseMs, and while it closes', () =>
  withQueues({}, async ({ open }) => {
    const queue = open({ leaseMs: LEASE_MS });
    const held = new HeldJobs();
    const worker = queue.process(held.handler);
    const id = await queue.send('a');
    await held.started(1);
    open({}, queue.name).process(() => 'stolen');
    await sleep(2 * LEASE_MS);
    const closed = worker.close();
    await sleep(2 * LEASE_MS);
    held.settle('a', 'kept');
    await closed;
    assert.equal(await fieldsOf(queue, id, 'result', 'stalls'), ['kept', 0]);
  }));

test('a worker keeps its job although its lease would have ended while the leader stood still', () =>
  withQueues({}, async ({ open, simulation }) => {
    const queue = open({ leaseMs: LEASE_MS });
    const held = new HeldJobs();
    queue.process(held.handler);
    const id = await queue.send('a');
    await held.started(1);
    open({ leaseMs: LEASE_MS }, queue.name).process(held.handler);
    await quiesce(queue);
    simulation.host.main?.stall(2 * LEASE_MS);
    simulation.threadOf(1).strand.stall(2 * LEASE_MS);
    await sleep(4 * LEASE_MS);
    held.release();
    await queue.result(id);
    assert.equal([held.values, await fieldsOf(queue, id, 'stalls')], [['a'], [0]]);
  }));

test('a worker that wakes from a stall does not start the jobs whose leases have ended', () =>
  withQueues({}, async ({ cluster, open, simulation }) => {
    const queue = open({ orderBy: 'key' });
    await using peer = await connectThread(simulation, cluster);
    const [late, done]: string[][] = [[], []];
    peer
      .queue<string>(queue.name, { leaseMs: LEASE_MS })
      .process(({ value }) => void late.push(value), { concurrency: 5 });
    await queue.result(await queue.send('before'));
    await sleep(10);
    peer.strand.stall(3 * LEASE_MS);
    await queue.sendBatch(named('first', 'second').map((job) => ({ ...job, key: 'k' })));
    await untilState(queue, 'first', 'running');
    const worker = queue.process(({ value }) => void done.push(value));
    await takes(LEASE_MS - 50, LEASE_MS + 50, queue.result('second'));
    await worker.close();
    await queue.result(await queue.send('after'));
    assert.equal(
      [done, late],
      [
        ['first', 'second'],
        ['before', 'after'],
      ],
    );
  }));

test('a worker whose job went to another under an earlier leader cannot complete it, and its signal aborts', () =>
  withQueues({}, async ({ cluster, open, simulation }) => {
    const queue = open();
    await using peer = await connectThread(simulation, cluster);
    const completed: string[] = [];
    const [stale, current] = [new HeldJobs(), new HeldJobs()];
    const worker = peer.queue<string>(queue.name, { leaseMs: LEASE_MS }).process(stale.handler);
    worker.on('completed', ({ job }) => completed.push(job.id));
    await queue.send('a', { id: 'a' });
    await stale.started(1);
    peer.strand.stall(3 * LEASE_MS);
    queue.process(current.handler);
    await current.started(1);
    await cluster.faults.restart(1);
    await until('the signal has aborted', () => stale.jobs[0].signal.aborted);
    stale.release();
    await queue.result(await queue.send('b', { id: 'b' }));
    await worker.close();
    assert.equal([stale.jobs[0].signal.reason.code, completed], ['JOB_STALLED', ['b']]);
    assert.equal(await fieldsOf(queue, 'a', 'state', 'attempts', 'stalls'), ['running', 1, 1]);
    current.settle('a', 'current');
    assert.is(await queue.result('a'), 'current');
  }));

for (const outcome of ['stale', new Error('stale')])
  test(`a worker whose job another has completed emits stalled if its handler ${outcome === 'stale' ? 'returns' : 'throws'}`, () =>
    withQueues({}, async ({ cluster, open, simulation }) => {
      const queue = open();
      await using peer = await connectThread(simulation, cluster);
      const held = new HeldJobs();
      const worker = peer.queue<string>(queue.name, { leaseMs: LEASE_MS }).process(held.handler);
      const events: string[] = [];
      for (const type of ['completed', 'failed', 'stalled'] as const)
        worker.on(type, ({ job }: { job: { id: string } }) => events.push(`${type} ${job.id}`));
      await queue.send('a', { id: 'a' });
      await held.started(1);
      peer.strand.stall(3 * LEASE_MS);
      queue.process(() => 'current');
      assert.is(await queue.result('a'), 'current');
      held.settle('a', outcome);
      await until('the worker has emitted an event', () => events.length > 0);
      await worker.close();
      assert.equal(events, ['stalled a']);
    }));

test.run();
