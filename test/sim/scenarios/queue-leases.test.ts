// Leases while workers and leaders stand still.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import type { Job, Queue, QueueWorker } from '../../../src/index.ts';
import { fieldsOf, HeldJobs, HOUR, named, numbers, quiesce, untilState } from '../../queue/api-fixtures.ts';
import { sleep, takes, until } from './fixtures.ts';
import { connectThread, type Queues, withQueues } from './queue-fixtures.ts';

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

test('a worker with a short lease runs each job once, although every sync takes 1.6 seconds', () =>
  withQueues(
    { durability: 'fsync' },
    async ({ open, simulation }) => {
      const queue = open({ leaseMs: LEASE_MS });
      const warnings: string[] = [];
      queue.on('warning', ({ code }) => warnings.push(code));
      await queue.ready();
      simulation.host.storage.slowDown(1, 1_600);
      const runs: unknown[] = [];
      queue.process(
        async ({ value }) => {
          runs.push(value);
          await sleep(LEASE_MS);
        },
        { concurrency: 2 },
      );
      const values = Array.from({ length: 10 }, (_, index) => `job ${index}`);
      const ids: string[] = [];
      // The pauses differ, so that jobs arrive early and late in the wait of a poll.
      for (const [index, value] of values.entries()) {
        ids.push(await queue.send(value));
        await sleep(index * 1_100);
      }
      for (const id of ids) {
        await queue.result(id);
        assert.equal(await fieldsOf(queue, id, 'stalls'), [0]);
      }
      assert.equal([runs, warnings], [values, []]);
      simulation.host.storage.slowDown(1, 1);
    },
    { hardware: { syncMs: [1, 1] } },
  ));

test('a worker keeps a short lease while its responses wait for syncs that together outlast the lease', () =>
  withQueues(
    { durability: 'fsync' },
    async ({ open, simulation }) => {
      const queue = open({ leaseMs: LEASE_MS });
      let stalls = 0;
      await queue.on('stalled', () => stalls++).ready();
      await sleep(100);
      simulation.host.storage.slowDown(1, 1_600);
      const runs: unknown[] = [];
      const values = [...'abcdefgh'];
      // The workers join just after a sync has begun, so they wait for that sync and for the next.
      const sent = [queue.send(values[0])];
      await sleep(20);
      for (const each of [open({ leaseMs: LEASE_MS }, queue.name), queue])
        each.process((job) => job.step('work', () => runs.push(job.value) && sleep(4_000)), {
          concurrency: 2,
        });
      for (const value of values.slice(1)) {
        sent.push(queue.send(value));
        await sleep(1_000);
      }
      await sleep(60_000);
      simulation.host.storage.slowDown(1, 1);
      assert.equal([runs.toSorted(), stalls], [values, 0]);
      for (const id of await Promise.all(sent))
        assert.equal(await fieldsOf(queue, id, 'state'), ['completed']);
    },
    { hardware: { syncMs: [1, 1] } },
  ));

for (const leaseMs of [6_000, 30_000])
  test(`a worker keeps its job if one poll is lost, with a lease of ${leaseMs} ms`, () =>
    withQueues({}, async ({ open, simulation, cluster }) => {
      const queue = open({ leaseMs });
      const client = await connectThread(simulation, cluster);
      const held = new HeldJobs();
      const id = await queue.send('a');
      client.queue<string>(queue.name, { leaseMs }).process(held.handler);
      await held.started(1);
      queue.process(() => 'stolen');
      // The next request is a poll. As on a silent connection, it reaches nobody and times out.
      const link = client.session.requireLink(1);
      const { request } = link;
      link.request = async (_api, _request, { timeoutMs }) => {
        link.request = request;
        await pause(client.session.clock, timeoutMs);
        throw new TidemarkError('BROKER_FAILED', 'The connection is silent.');
      };
      await sleep(2 * leaseMs);
      assert.is(link.request, request);
      held.settle('a', 'kept');
      assert.is(await queue.result(id), 'kept');
      await client.close();
    }));

const WAYS_TO_GIVE_BACK = {
  closes: (worker: QueueWorker) => void worker.close(),
  pauses: (worker: QueueWorker) => worker.pause(),
  'joins again': (worker: QueueWorker) => {
    worker.pause();
    worker.concurrency = 5;
  },
};

for (const [way, giveBack] of Object.entries(WAYS_TO_GIVE_BACK))
  test(`a job that is on its way to a worker that ${way} has not started`, () =>
    withQueues({}, async ({ cluster, open, simulation }) => {
      const queue = open({ orderBy: 'key' });
      await using peer = await connectThread(simulation, cluster);
      const values: unknown[] = [];
      const worker = peer.queue(queue.name).process(({ value }) => values.push(value), { concurrency: 4 });
      await sleep(100);
      peer.strand.stall(700);
      await queue.sendBatch([
        { id: 'expires', value: 'old', key: 'k', expiresInMs: 1_000 },
        ...['early', 'late'].map((id) => ({ id, value: 'old', key: id })),
      ]);
      await untilState(queue, 'early', 'running');
      await queue.send('new early', { id: 'early', ifExists: 'replace' });
      await sleep(600);
      giveBack(worker);
      await takes(300, 500, untilState(queue, 'expires', 'cancelled'));
      await queue.send('new late', { id: 'late', ifExists: 'replace' });
      queue.process(({ value }) => values.push(value));
      await queue.idle();
      assert.equal(values.sort(), ['new early', 'new late']);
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

type Connect = () => ReturnType<typeof connectThread>;

/** Runs a scenario whose threads may stand still until it ends. */
function withThreads(scenario: (open: Queues['open'], connect: Connect) => Promise<void>): Promise<void> {
  return withQueues({}, async ({ cluster, open, simulation }) => {
    const peers: Awaited<ReturnType<Connect>>[] = [];
    try {
      await scenario(open, async () => peers[peers.push(await connectThread(simulation, cluster)) - 1]);
    } finally {
      const closed = peers.map((peer) => peer.close({ timeoutMs: 0 }));
      for (const { strand } of peers) strand.resume();
      await Promise.all(closed);
    }
  });
}

/** Lets two threads, one after the other, take all jobs of a queue and go silent. Resolves once those jobs are due. */
async function stallTwice(connect: Connect, queue: Queue<string>, jobs: number): Promise<void> {
  for (const _ of ['first', 'second']) {
    const peer = await connect();
    const held = new HeldJobs();
    peer.queue<string>(queue.name, { leaseMs: LEASE_MS }).process(held.handler, { concurrency: jobs });
    await held.started(jobs);
    peer.strand.stall(HOUR);
    await until('the jobs wait again', async () => (await queue.stats()).waiting === jobs);
  }
}

test('a job that has stalled twice can await another job of its queue', () =>
  withThreads(async (open, connect) => {
    const queue = open({ timeoutMs: 60_000, attempts: 1 });
    const id = await queue.send('outer');
    await stallTwice(connect, queue, 1);
    queue.process(
      async ({ value }) => (value === 'outer' ? queue.result(await queue.send('inner')) : value),
      {
        concurrency: 50,
      },
    );
    assert.is(await takes(0, 100, queue.result(id)), 'inner');
  }));

test('jobs that have stalled twice run side by side, and after a more urgent job', () =>
  withThreads(async (open, connect) => {
    const queue = open();
    await queue.sendBatch(numbers(20).map(() => ({ value: 'stalled', priority: -10 })));
    await stallTwice(connect, queue, 20);
    await queue.send('urgent', { priority: 1_000 });
    const held = new HeldJobs();
    queue.process(held.handler, { concurrency: 5 });
    await quiesce(queue);
    assert.equal(held.values, ['urgent', ...Array(4).fill('stalled')]);
  }));

test('a job that keeps stopping its thread fails, and a short job of another queue completes', () =>
  withThreads(async (open, connect) => {
    const [poisoned, other] = [open(), open()];
    const ids = [await poisoned.send('poison'), await other.send('innocent')];
    const startThread = async (): Promise<void> => {
      const peer = await connect();
      const handler = async ({ value }: Job<string>): Promise<void> => {
        await pause(peer.strand.clock, 10);
        if (value === 'innocent') return pause(peer.strand.clock, 10);
        peer.strand.stall(HOUR);
        void startThread();
        await new Promise(() => undefined);
      };
      for (const { name } of [poisoned, other])
        peer.queue<string>(name, { leaseMs: LEASE_MS }).process(handler);
    };
    await startThread();
    await Promise.allSettled([poisoned.result(ids[0]), other.result(ids[1])]);
    assert.equal(await fieldsOf(poisoned, ids[0], 'state', 'errors'), ['failed', ['JOB_STALLED']]);
    const [state, stalls] = await fieldsOf(other, ids[1], 'state', 'stalls');
    assert.equal([state, (stalls as number) >= 2], ['completed', true]);
  }));

test("a worker's timeoutMs replaces a job's default timeout, and otherwise the shorter applies", () =>
  withQueues({}, async ({ cluster, simulation }) => {
    // Hours are slow to simulate, so this reads the timer that the worker sets.
    const timerHours: number[] = [];
    await using client = await connectThread(simulation, cluster, {
      schedule(delayMs, callback) {
        if (delayMs > HOUR / 2) timerHours.push(Math.round(delayMs / HOUR));
        return simulation.strand.clock.schedule(delayMs, callback);
      },
    });
    for (const [jobHours, workerHours, expected] of [
      [undefined, undefined, 1],
      [undefined, 2, 2],
      [1, 2, 2],
      [3, undefined, 3],
      [3, 2, 2],
      [2, 3, 2],
    ]) {
      const queue = client.queue('q');
      const worker = queue.process(() => sleep(1), { timeoutMs: workerHours && workerHours * HOUR });
      await queue.result(await queue.send('a', { timeoutMs: jobHours && jobHours * HOUR }));
      await worker.close();
      assert.equal(timerHours.splice(0), [expected]);
    }
  }));

test.run();
