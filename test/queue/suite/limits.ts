import * as assert from 'uvu/assert';
import type { Job, JobInput, Queue, QueueOptions } from '../../../src/index.ts';
import {
  countsOf,
  HeldJobs,
  HOUR,
  ignore,
  NO_BACKOFF,
  named,
  numbers,
  quiesce,
  untilState,
} from '../api-fixtures.ts';
import { assertDelay, until } from '../time.ts';
import { everywhere, type Features, refused, type Trial } from './trial.ts';

/** Parses jobs such as 'a1' or 'b2+5': the letter is the key, unless it is '_', and the priority follows. */
function parse(jobs: string): JobInput<string>[] {
  return jobs.split(' ').map((job) => ({
    value: job.slice(0, 2),
    priority: Number(job.slice(2)),
    ...(job[0] !== '_' && { key: job[0] }),
  }));
}

async function orderOf(queue: Queue<string>, jobs: string, concurrency = 1): Promise<string> {
  const order: string[] = [];
  await queue.sendBatch(parse(jobs));
  const worker = queue.process(({ value }) => void order.push(value), { concurrency });
  await queue.idle();
  await worker.close();
  return order.join(' ');
}

const TURNS = [
  ['keys take turns in the order of their arrival', 'b1 a1 a2 a3 a4 b2 c1 c2', 'b1 a1 c1 b2 a2 c2 a3 a4'],
  ['priority goes before turns', 'a1 a2 b1+1 b2+1', 'b1 b2 a1 a2'],
  ['jobs without a key share one turn', '_1 _2 a1 a2', '_1 a1 _2 a2'],
  ['an urgent job overtakes those of its key', 'a1 a2 a3+1', 'a3 a1 a2'],
];

async function assertWarnsOfRemoval(open: Trial['open'], limit: QueueOptions['limit']): Promise<void> {
  const { name } = await open({ limit });
  const [removing, later] = [await open({ limit: null }, name), await open({ limit: null }, name)];
  await until('it has warned', () => removing.warnings.length > 0);
  assert.equal([removing.warnings, later.warnings], [['INVALID_CONFIG'], []]);
}

export const limits: Features = {
  '`pause()`, `configure()`, `limit.running`': {
    async 'the pause holds for every way in which a job comes to wait'({ open }) {
      const queue = await open(NO_BACKOFF);
      const held = new HeldJobs();
      const first = queue.process(ignore);
      await queue.result(await queue.send('retried', { id: 'retried' }));
      await first.close();
      queue.process(held.handler, { concurrency: 10 });
      await queue.sendBatch(named('thrown', 'postponed'));
      await held.started(2);
      await queue.pause();
      held.settle('thrown', new Error('once more'));
      held.settle('postponed', held.jobs[1].postpone(0));
      await queue.send('due', { delayMs: 1 });
      await queue.promote(await queue.send('promoted', { delayMs: HOUR }));
      await queue.reschedule(await queue.send('rescheduled', { delayMs: HOUR }), { delayMs: 0 });
      await queue.retry('retried');
      await until('all wait', async () => (await queue.stats()).waiting === 6);
      await quiesce(queue);
      assert.is(held.jobs.length, 2);
      await queue.resume();
      await held.started(8);
      held.release();
    },

    async 'opening a queue with a retention that removes its jobs gets a warning, even if the default applied'({
      open,
    }) {
      const first = await open({ attempts: 1 });
      first.process(() => Promise.reject(new Error('on purpose')));
      await untilState(first, await first.send('a'), 'failed');
      const harmless = await open({ keep: { completed: { count: 0 } } }, first.name);
      const last = await open({ keep: { failed: { count: 0 } } }, first.name);
      await until('it has warned', () => last.warnings.length > 0);
      assert.equal([harmless.warnings, last.warnings], [[], ['INVALID_CONFIG']]);
    },

    async 'opening a queue with limit: null gets a warning if that removes a limit'({ open }) {
      for (const limit of [{ running: 1 }, { rate: { jobs: 1, perMs: HOUR } }])
        await assertWarnsOfRemoval(open, limit);
    },

    async 'of two that disagree about a setting, the last to open the queue wins, and gets a warning'({
      open,
    }) {
      const first = await open({ limit: { running: 1 }, keep: { completed: { count: 3 } } });
      const agreeing = await open({ limit: { running: 1 }, keep: { failed: { count: 9 } } }, first.name);
      const last = await open({ limit: { running: 2 } }, first.name);
      await until('it has warned', () => last.warnings.length > 0);
      assert.equal([first.warnings, agreeing.warnings, last.warnings], [[], [], ['INVALID_CONFIG']]);
      await first.send('a');
      const { limit, keep } = await first.settings();
      assert.equal([limit.running, keep.completed.count, keep.failed.count], [2, 3, 9]);
    },

    async 'workers share limit.running, batches too, and its removal acts at once'({ open }) {
      const queue = await open<number>({ limit: { running: 3 } });
      const other = await open<number>({}, queue.name);
      const held = new HeldJobs<number>();
      await queue.sendBatch(numbers(8));
      queue.process(held.handler, { concurrency: 2 });
      await held.started(2);
      other.processBatch((jobs) => Promise.all(jobs.map(held.handler)), { concurrency: 2, size: 100 });
      await held.started(3);
      await quiesce(queue);
      assert.equal(await countsOf(queue), { waiting: 5, running: 3 });
      await other.configure({ limit: { running: null } });
      await held.started(8);
      assert.equal((await queue.settings()).limit, { running: null, rate: null, perKey: null });
      held.release();
    },

    async 'after a timeout, a handler holds its slot and its share of limit.running until it has settled'({
      open,
      differs,
    }) {
      const queue = await open({ limit: { running: 1 }, attempts: 1 });
      const [one, other] = [new HeldJobs(), new HeldJobs()];
      queue.process(one.handler);
      await queue.sendBatch([{ id: 'slow', value: 'slow', timeoutMs: 10 }, { value: 'next' }]);
      await untilState(queue, 'slow', 'failed');
      await quiesce(queue);
      queue.process(other.handler);
      const started = differs([], ['next']);
      await other.started(started.length);
      await quiesce(queue);
      assert.equal([one.values, other.values], [['slow'], started]);
      one.release();
      other.release();
      await queue.idle();
    },
  },

  '`limit.rate`': {
    async 'workers share a rate limit, which a hung job does not block, and whose removal acts at once'({
      open,
      differs,
    }) {
      const queue = await open<number>({ limit: { rate: { jobs: 3, perMs: 60 } } });
      const held = new HeldJobs<number>();
      for (const each of [queue, await open<number>({}, queue.name)])
        each.process(held.handler, { concurrency: 10 });
      await queue.sendBatch(numbers(9));
      await held.started(9);
      const starts = (await queue.list()).map(({ times }) => times.started ?? 0).sort((a, b) => a - b);
      // Two fixed windows can start their jobs close together. Each conversion to the wall clock may be off by a millisecond.
      const apart = differs(3, 6);
      for (let n = apart; n < 9; n++) assertDelay(starts[n] - starts[n - apart], 58);

      await queue.configure({ limit: { rate: { jobs: 1, perMs: HOUR } } });
      await queue.sendBatch(numbers(3));
      await held.started(10);
      await quiesce(queue);
      assert.is(held.jobs.length, 10);
      await queue.configure({ limit: null });
      await held.started(12);
      held.release();
    },
  },

  "`orderBy: 'key'`": refused(/orderBy/, {
    async 'a suspended job keeps its place in its key'({ open }) {
      const queue = await open({ orderBy: 'key' });
      const order: string[] = [];
      queue.process(async (job) => {
        if (job.id === 'a1') await job.waitFor('go');
        order.push(job.id);
      });
      await queue.sendBatch(named('a1', 'a2', 'b1').map((job) => ({ ...job, key: job.id[0] })));
      await queue.result('b1');
      await queue.signal('a1', 'go');
      await queue.result('a2');
      assert.equal(order, ['b1', 'a1', 'a2']);
    },

    async "a child with its parent's key is refused, because it would wait for ever"({ open }) {
      const queue = await open({ orderBy: 'key' });
      queue.process((job) =>
        job.call('child', queue, 'c', { key: job.key }).catch(({ cause }) => cause.code),
      );
      assert.is(await queue.result(await queue.send('p', { key: 'k' })), 'INVALID_STEP');
    },

    async 'turning the order on fails the children that would wait for an ancestor, even those that are sent later'({
      open,
    }) {
      const [queue, other] = [await open(), await open()];
      const call = (job: Job<string>, key: string) =>
        job.call(key, queue, 'leaf', { key, delayMs: HOUR }).catch(({ cause }) => cause.code);
      queue.process((job) => (job.value === 'direct' ? call(job, 'a') : job.call('middle', other, 'm')));
      const ids = [await queue.send('direct', { key: 'a' }), await queue.send('indirect', { key: 'b' })];
      await until('both children are sent', async () => {
        const [{ delayed }, { waiting }] = [await queue.stats(), await other.stats()];
        return delayed + waiting === 2;
      });
      await queue.configure({ orderBy: 'key' });
      other.process((job) => call(job, 'b'));
      for (const id of ids) {
        await untilState(queue, id, 'completed');
        assert.is(await queue.result(id), 'INVALID_STEP');
      }
    },

    async "a grandchild with its ancestor's key is refused too, whichever queue lies between"({ open }) {
      const [ordered, other] = [await open({ orderBy: 'key' }), await open()];
      for (const queue of [ordered, other])
        queue.process((job) => {
          if (job.value === 'leaf') return 'done';
          if (job.value !== 'middle')
            return job.call('child', job.value === 'same' ? ordered : other, 'middle', { key: 'm' });
          const call = (key: string) =>
            job.call(key, ordered, 'leaf', { key }).catch(({ cause }) => cause.code);
          return Promise.all([call('k'), call('free')]);
        });
      for (const between of ['same', 'other'])
        assert.equal(await ordered.result(await ordered.send(between, { key: 'k' })), [
          'INVALID_STEP',
          'done',
        ]);
    },

    async "with orderBy: 'key', a key waits for its job's backoff, and goes on after its final failure"({
      open,
    }) {
      const queue = await open({ orderBy: 'key', attempts: 2, backoff: { baseMs: HOUR } });
      const [first] = await queue.sendBatch(parse('a1 a2+9 b1'));
      const order: string[] = [];
      const handler = ({ value }: { value: string }): void => {
        order.push(value);
        if (value === 'a1') throw new Error('on purpose');
      };
      queue.process(handler, { concurrency: 5 });
      await untilState(queue, first, 'delayed');
      await quiesce(queue);
      assert.equal(order, ['a1', 'b1']);
      await queue.promote(first);
      await queue.idle();
      assert.equal(order, ['a1', 'b1', 'a1', 'a2']);
    },

    'settings and the pause hold for every worker': everywhere({ orderBy: 'key' }, async (queue, other) => {
      await other.configure({ limit: { running: 2 }, keep: { completed: { count: 1, ageMs: null } } });
      const { orderBy, limit, keep } = await queue.settings();
      assert.equal(
        [orderBy, limit, keep.completed],
        ['key', { running: 2, rate: null, perKey: null }, { count: 1, ageMs: null }],
      );
      await other.pause();
      const held = new HeldJobs();
      queue.process(held.handler, { concurrency: 9 });
      await queue.sendBatch(['a1', 'a2', 'b1', 'c1'].map((value) => ({ value, key: value[0] })));
      await until('the worker has joined', async () => (await other.stats()).workers === 1);
      await quiesce(other);
      assert.equal([held.values, (await queue.stats()).isPaused], [[], true]);
      await other.resume();
      await held.started(2);
      await quiesce(other);
      assert.equal(held.values, ['a1', 'b1']);
      held.release();
      await other.idle();
      assert.equal(await countsOf(other), { completed: 1 });
    }),

    async 'after a timeout or a cancellation, the slot, the key and the limit are held until the handler has settled'({
      open,
    }) {
      for (const ending of ['a timeout', 'a cancellation']) {
        const queue = await open({ orderBy: 'key', limit: { running: 2 }, attempts: 1 });
        const [one, other] = [new HeldJobs(), new HeldJobs()];
        queue.process(one.handler);
        await queue.send('slow', { id: 'slow', key: 'k', timeoutMs: ending === 'a timeout' ? 10 : HOUR });
        await one.started(1);
        if (ending === 'a cancellation') await queue.cancel('slow');
        await untilState(queue, 'slow', ending === 'a timeout' ? 'failed' : 'cancelled');
        await queue.sendBatch([
          { value: 'same key', key: 'k' },
          { value: 'free' },
          { value: 'over the limit' },
        ]);
        await quiesce(queue);
        assert.equal(one.values, ['slow']);
        (await open({}, queue.name)).process(other.handler, { concurrency: 5 });
        await other.started(1);
        await quiesce(queue);
        assert.equal(other.values, ['free']);
        one.settle('slow');
        await until('the key is free', () => [...one.values, ...other.values].includes('same key'));
        one.release();
        other.release();
      }
    },
  }),

  '`limit.perKey`': refused(/limit.perKey/, {
    'opening a queue with limit: null gets a warning if that removes the limits of keys': ({ open }) =>
      assertWarnsOfRemoval(open, { perKey: { running: 1 } }),

    async 'with perKey, keys take turns, also within one fetch'({ open }) {
      for (const [rule, jobs, expected] of TURNS)
        for (const concurrency of [1, 3])
          assert.is(await orderOf(await open({ limit: { perKey: {} } }), jobs, concurrency), expected, rule);
    },

    async 'a key at its limit hides no other key from a batch, and jobs without a key have no such limit'({
      open,
    }) {
      const queue = await open({ limit: { perKey: { running: 1 } } });
      await queue.sendBatch(parse('a1 a2 a3 b1 _1 _2'));
      const batches: string[] = [];
      queue.processBatch((jobs) => void batches.push(`${jobs.map(({ value }) => value).sort()}`), {
        size: 5,
      });
      await queue.idle();
      assert.equal(batches, ['_1,_2,a1,b1', 'a2', 'a3']);
    },

    async 'configure() sets a rate limit per key'({ open }) {
      const queue = await open();
      await queue.configure({ limit: { perKey: { rate: { jobs: 1, perMs: HOUR } } } });
      const ids = await queue.sendBatch(parse('a1 a2 b1'));
      queue.process(ignore);
      await queue.result(ids[2]);
      assert.equal(await countsOf(queue), { waiting: 1, completed: 2 });
    },
  }),
};
