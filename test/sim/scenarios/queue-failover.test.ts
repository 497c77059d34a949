// What a queue promises while its leaders die, hang and restart.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Cluster, type Job, type Queue, UnrecoverableError } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import {
  countsOf,
  eventsOf,
  fieldsOf,
  HeldJobs,
  HOUR,
  NO_BACKOFF,
  named,
  quiesce,
  untilState,
} from '../../queue/api-fixtures.ts';
import { epochMs } from '../../queue/time.ts';
import { allInSync, assertReplicated, sleep, until } from './fixtures.ts';
import { withQueues } from './queue-fixtures.ts';

const KEYS = 20;

/** How often the job with this value runs. Those that run four times fail. */
const runsOf = (value: number): number => (value % 100 === 7 ? 4 : value % 10 === 3 ? 3 : 1);

const leaderOf = (cluster: Cluster, { name }: { name: string }): number =>
  partitionOf(cluster, 0, name).leader;

test('across failovers each attempt runs once, keys keep their order, events come once, and replicas agree', () =>
  withQueues({ brokers: 3 }, async ({ cluster }) => {
    const options = {
      attempts: 4,
      backoff: { baseMs: 1, maxMs: 20 },
      orderBy: 'key',
      keep: { completed: null },
    } as const;
    const queues = [1, 2, 3].map(() => cluster.queue<number>('q', options));
    const events = await eventsOf(queues[1]);
    const runs = Array.from({ length: KEYS }, (): string[] => []);
    const handler = async ({ value, attempt }: Job<number>): Promise<void> => {
      runs[value % KEYS].push(`start ${value} ${attempt}`);
      await sleep(value % 3);
      runs[value % KEYS].push(`end ${value} ${attempt}`);
      if (attempt < runsOf(value) || attempt === 4) throw new Error('as planned');
    };
    for (const queue of queues) queue.process(handler, { concurrency: 5 }).on('failed', () => undefined);
    await queues[0].ready();

    const ids: string[] = [];
    let isOver = false;
    const send = async (): Promise<void> => {
      while (!isOver) {
        const values = Array.from({ length: 10 }, (_, n) => ids.length + n);
        ids.push(...(await queues[0].sendBatch(values.map((value) => ({ value, key: `${value % KEYS}` })))));
        await sleep(20);
      }
    };
    const disturb = async (): Promise<void> => {
      for (const fault of ['kill', 'pause', 'kill', 'kill'] as const) {
        const before = events.length;
        await until('jobs are processed', () => events.length > before + 30);
        const { leader } = partitionOf(cluster, 0, 'q');
        await cluster.faults[fault](leader);
        await until('another broker leads', () => partitionOf(cluster, 0, 'q').leader !== leader);
        await cluster.faults[fault === 'kill' ? 'restart' : 'resume'](leader);
        await allInSync(cluster, 'q');
      }
    };
    await Promise.all([
      send(),
      disturb().finally(() => {
        isOver = true;
      }),
    ]);

    const expected = { runs: runs.map((): string[] => []), events: [] as string[], failed: 0 };
    for (const [value, id] of ids.entries())
      for (let attempt = 1; attempt <= runsOf(value); attempt++) {
        expected.runs[value % KEYS].push(`start ${value} ${attempt}`, `end ${value} ${attempt}`);
        const type = attempt < runsOf(value) ? 'retrying' : attempt === 4 ? 'failed' : 'completed';
        expected.events.push(`${type} ${id}`);
        if (type === 'failed') expected.failed++;
      }
    await until('all jobs have finished', () => events.length >= expected.events.length);
    assert.equal(runs, expected.runs);
    assert.equal(events.sort(), expected.events.sort());
    assert.equal(await countsOf(queues[2]), {
      completed: ids.length - expected.failed,
      failed: expected.failed,
    });
    await Promise.all(queues.map((queue) => queue.close()));
    await assertReplicated(cluster, partitionOf(cluster, 0, 'q').hwm, 'q');
  }));

test('each child runs once, although the leaders of both queues die while calls are under way', () =>
  withQueues({ brokers: 3 }, async ({ cluster, open }) => {
    const parents = open<number>({ leaseMs: HOUR, keep: { completed: null } });
    await parents.ready();
    let children: Queue<string, string>;
    do {
      children = open<string, string>({ leaseMs: HOUR, keep: { completed: { count: 0 } } });
      await children.ready();
    } while (leaderOf(cluster, children) === leaderOf(cluster, parents));
    const runs: string[] = [];
    children.process(({ value }) => (runs.push(value) ? value : ''), { concurrency: 4 });
    const handler = async (job: Job<number>) => {
      await job.step('step', () => runs.push(`${job.value} step`));
      return Promise.all(['a', 'b'].map((name) => job.call(name, children, `${job.value} ${name}`)));
    };
    parents.process(handler, { concurrency: 8 });

    let [sent, isOver] = [0, false];
    const send = async (): Promise<void> => {
      while (!isOver) {
        const value = sent++;
        assert.equal(await parents.result(await parents.send(value)), [`${value} a`, `${value} b`]);
      }
    };
    const disturb = async (): Promise<void> => {
      for (const queue of [children, parents]) {
        const before = sent;
        await until('workflows complete', () => sent > before + 16);
        const leader = leaderOf(cluster, queue);
        await cluster.faults.kill(leader);
        await until('another broker leads', () => leaderOf(cluster, queue) !== leader);
        await cluster.faults.restart(leader);
        for (const { name } of [children, parents]) await allInSync(cluster, name);
      }
    };
    const disturbed = disturb().finally(() => {
      isOver = true;
    });
    await Promise.all([disturbed, ...Array.from({ length: 8 }, send)]);
    assert.equal([runs.length, new Set(runs).size, await countsOf(children)], [3 * sent, 3 * sent, {}]);
  }));

test('a transaction that spans a failover adds its jobs once, and a later leader does not add them again', () =>
  withQueues({ brokers: 3 }, async ({ cluster, open }) => {
    const queue = open({ keep: { completed: { count: 0 } } });
    const failOver = async (): Promise<void> => {
      await cluster.faults.restart(partitionOf(cluster, 0, queue.name).leader);
      await allInSync(cluster, queue.name);
    };
    const done: string[] = [];
    queue.process(({ value }) => void done.push(value));
    await cluster.producer().transaction(async (tx) => {
      await tx.sendJob(queue, 'before');
      await queue.send('outside');
      await failOver();
      await tx.sendJob(queue, 'after');
    });
    await queue.idle();
    await failOver();
    await queue.idle();
    assert.equal(done, ['outside', 'before', 'after']);
  }));

test('only a throw or a timeout costs an attempt: postponing, a shutdown and a new leader are free', () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open({ attempts: 3, ...NO_BACKOFF });
    const held = new HeldJobs();
    const id = await queue.send('a');
    const first = queue.process(held.handler);
    await held.started(1);
    held.settle('a', held.jobs[0].postpone(1));
    await held.started(2);
    held.jobs[1].signal.onabort = () => held.settle('a', new Error('aborted by the shutdown'));
    await first.close({ timeoutMs: 0 });
    assert.equal(await fieldsOf(queue, id, 'state', 'attempts', 'stalls', 'errors'), ['waiting', 0, 0, []]);

    const second = queue.process(held.handler);
    await held.started(3);
    await cluster.faults.restart(1);
    assert.equal(await fieldsOf(queue, id, 'state', 'attempts', 'stalls'), ['running', 1, 0]);
    second.pause();
    held.settle('a', new Error('thrown'));
    await untilState(queue, id, 'waiting');

    queue.process(
      (job) => {
        held.jobs.push(job);
        return job.attempt === 2
          ? new Promise((resolve) => job.signal.addEventListener('abort', resolve))
          : 'done';
      },
      { timeoutMs: 20 },
    );
    assert.is(await queue.result(id), 'done');
    assert.equal(
      held.jobs.map(({ attempt }) => attempt),
      [1, 1, 1, 2, 3],
    );
    assert.equal(await fieldsOf(queue, id, 'attempts', 'errors'), [3, ['thrown', 'JOB_TIMED_OUT']]);
  }));

test('settings, the pause and schedules are stored with the queue, and what is omitted stays', () =>
  withQueues({}, async ({ cluster, open }) => {
    const limit = { running: 1, rate: { jobs: 100, perMs: 1_000 }, perKey: { running: 2, rate: null } };
    const first = open({ orderBy: 'key', limit, keep: { failed: { count: 7 } } });
    await first.pause();
    await first.schedule('nightly', { cron: '0 3 * * *', timeZone: 'Asia/Tokyo' }, 'report');
    await first.sendBatch(named('a', 'b'));
    await first.close();
    await open({ keep: { completed: { count: 5 } } }, first.name).ready();
    await cluster.faults.restart(1);

    const queue = open({}, first.name);
    const { orderBy, limit: storedLimit, keep } = await queue.settings();
    assert.equal([orderBy, storedLimit, keep.failed.count, keep.completed.count], ['key', limit, 7, 5]);
    const [{ nextAt = 0, ...schedule }] = await queue.schedules();
    assert.equal(schedule, { name: 'nightly', cron: '0 3 * * *', timeZone: 'Asia/Tokyo', value: 'report' });
    assert.is(new Date(nextAt).getUTCHours(), 18);
    const held = new HeldJobs();
    queue.process(held.handler, { concurrency: 2 });
    await quiesce(queue);
    assert.equal([held.values, (await queue.stats()).isPaused], [[], true]);
    await queue.resume();
    await held.started(1);
    await quiesce(queue);
    assert.equal(held.values, ['a']);
    await queue.configure({ limit: { running: null } });
    await held.started(2);
    held.release();
  }));

test('results, the last progress, and each error with stack, cause and time survive a crash', () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open(NO_BACKOFF);
    const sentAt = epochMs();
    const worker = queue.process(async function sendMail(job) {
      await job.progress({ attempt: job.attempt });
      if (job.attempt === 1) throw new RangeError('outer', { cause: new TypeError('inner') });
      if (job.value === 'fails') throw new UnrecoverableError('hopeless');
      return { receipt: 7 };
    });
    await queue.sendBatch(named('completes', 'fails'));
    await assertRejected(queue.result('fails'), 'JOB_FAILED');
    await worker.close();
    const before = await queue.list();
    await cluster.faults.restart(1);
    const [completed, failed] = await queue.list();
    assert.equal([completed.result, completed.progress], [{ receipt: 7 }, { attempt: 2 }]);
    assert.equal(await queue.result('completes'), { receipt: 7 });
    assert.equal([completed.errors, failed.errors], [before[0].errors, before[1].errors]);
    assert.equal(
      failed.errors.map(({ attempt, name, message, cause }) => [attempt, name, message, cause?.message]),
      [
        [1, 'RangeError', 'outer', 'inner'],
        [2, 'UnrecoverableError', 'hopeless', undefined],
      ],
    );
    for (const { stack = '', time } of failed.errors) {
      assert.match(stack, 'sendMail');
      assert.ok(Math.abs(time - sentAt) < 100, `the error has the time ${time}`);
    }
  }));

test('rate limits do not start again with a new leader', () =>
  withQueues({}, async ({ cluster, open }) => {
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
  }));

test('without its broker, the calls and warnings of a queue say that it is unavailable', () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open();
    await queue.send('a', { id: 'a', delayMs: 3_600_000 });
    queue.on('completed', () => undefined).process(() => undefined);
    await quiesce(queue);
    await cluster.faults.kill(1);
    const calls = [queue.send('b'), queue.get('a'), queue.result('a'), queue.cancel({}), queue.pause()];
    for (const { cause, message } of await Promise.all(
      calls.map((call) => assertRejected(call, 'QUEUE_UNAVAILABLE')),
    )) {
      assert.instance(cause, Error);
      assert.not.match(message, /partition|topic/i);
    }
    assert.equal([...new Set(queue.warnings)], ['QUEUE_UNAVAILABLE']);
  }));

test('on a full disk, calls reject and outcomes wait, and no job is lost or runs twice', () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open({ attempts: 1 });
    const held = new HeldJobs();
    await queue.sendBatch(named('running', 'waiting'));
    queue.process(held.handler);
    await held.started(1);
    await cluster.faults.disk(1, 'full');
    await assertRejected(queue.send('rejected'), 'STORAGE_FAILED');
    const { cause, message } = await assertRejected(queue.stats(), 'STORAGE_FAILED');
    assert.is((cause as { code: string }).code, 'KAFKA_STORAGE_ERROR');
    assert.not.match(message, /partition/i);
    held.settle('running', 'stored later');
    held.release();
    await until('the worker has warned', () => queue.warnings.includes('STORAGE_FAILED'));
    await cluster.faults.disk(1, 'healthy');
    await cluster.faults.restart(1);
    await queue.result('waiting');
    assert.is(await queue.result('running'), 'stored later');
    assert.equal([held.values, await countsOf(queue)], [['running', 'waiting'], { completed: 2 }]);
  }));

test('a send whose signal aborts does not wait for a frozen leader, and only the job on its way is stored', () =>
  withQueues({}, async ({ cluster, open }) => {
    const queue = open();
    await queue.send('before', { id: 'before' });
    await cluster.faults.pause(leaderOf(cluster, queue));
    for (const id of ['on its way', 'behind it']) {
      const controller = new AbortController();
      const outcome = queue.send(id, { id, signal: controller.signal }).catch((reason) => reason);
      await sleep(100);
      controller.abort('too late');
      assert.is(await outcome, 'too late');
    }
    await cluster.faults.resume(leaderOf(cluster, queue));
    await assertRejected(queue.send('again', { id: 'on its way', ifExists: 'reject' }), 'JOB_EXISTS');
    assert.equal(
      (await queue.list()).map(({ value }) => value),
      ['before', 'on its way'],
    );
  }));

test.run();
