// Single jobs of a queue: where they are, when they begin, and what they are sent with.
// also in npm test: it covers queues
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect, json } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { partitionOf, until, valuesOf, withCluster } from './fixtures.ts';

test('a job is found by its id in each state, also after a failover', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q', { attempts: 2 });
    const stateOf = async (id: string): Promise<string> => (await queue.find(id)).state;
    const [a, b, later] = await queue.sendBatch([
      { value: 'a', priority: 2 },
      { value: 'b', key: 'k' },
      { value: 'later', delayMs: 100_000 },
    ]);
    assert.equal(
      [await stateOf(a), await stateOf(b), await stateOf(later)],
      ['waiting', 'waiting', 'delayed'],
    );
    const [first, second] = await queue.receive({ max: 2, waitMs: 5_000 });
    assert.is(await stateOf(a), 'running');
    await second.reject('no good');
    const { timestamp, ...dead } = await queue.find(b);
    const letter = { id: b, value: 'b', key: 'k', attempts: 1, reason: 'no good', priority: 0 };
    assert.equal(dead, { ...letter, state: 'dead' });
    assert.ok(Math.abs((timestamp ?? 0) - Date.now()) < 60_000);
    await first.ack();
    assert.equal(await queue.find(a), { id: a, state: 'done' });
    await cluster.faults.kill(partitionOf(cluster, 0, 'q').leader);
    assert.equal([await stateOf(a), await stateOf(b)], ['done', 'dead']);
    const { state, dueMs = 0 } = await queue.find(later);
    assert.is(state, 'delayed');
    assert.ok(Math.abs(dueMs - Date.now() - 100_000) < 60_000, `it is due at ${dueMs}`);
    for (const unknown of ['0-99999', '7-0', 'a', '', '0-', `0-${'9'.repeat(30)}`])
      assert.equal(await queue.find(unknown), { id: unknown, state: 'unknown' });
    await assertRejected(queue.find(1 as never), 'INVALID_ARGUMENT');
  }));

test('delayed jobs begin at once when they are promoted, with the attempts and errors that they had', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q', { attempts: 2, backoff: { baseMs: 3_600_000 } });
    const begun: [string, number][] = [];
    const worker = queue.process(({ value, attempt }) => {
      begun.push([value, attempt]);
      if (value === 'failing') throw new Error('not yet');
    });
    worker.on('failed', () => undefined);
    const [failing, later, , kept] = await queue.sendBatch([
      { value: 'failing' },
      { value: 'later', delayMs: 3_600_000 },
      { value: 'urgent', delayMs: 3_600_000, priority: 9 },
      { value: 'kept', delayMs: 3_600_000 },
    ]);
    await until('one has failed', async () => (await queue.stats()).delayed === 4);
    assert.is(await queue.promote([later, '0-99', later]), 1);
    await until('it has begun', () => begun.length === 2);
    await queue.pause();
    assert.is(await queue.promote([failing]), 1);
    const { state, attempts, reason } = await queue.find(failing);
    assert.equal([state, attempts, reason], ['waiting', 1, 'Error: not yet']);
    assert.is(await queue.promote([failing]), 0, 'it is not delayed any more');
    assert.is(await queue.promote(), 2);
    await queue.resume();
    await until('all have begun', () => begun.length === 5);
    assert.equal(begun, [
      ['failing', 1],
      ['later', 1],
      ['urgent', 1],
      ['failing', 2],
      ['kept', 1],
    ]);
    await until('that was its last attempt', async () => (await queue.find(failing)).state === 'dead');
    assert.is((await queue.find(kept)).state, 'done');
    assert.is(await queue.promote(), 0);
  }));

test('a job that no worker has got is rescheduled: its delay, its priority or both, also over a failover', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q');
    const [dead, running, later, urgent, now, kept] = await queue.sendBatch([
      { value: 'dead' },
      { value: 'running' },
      { value: 'later' },
      { value: 'urgent' },
      { value: 'now', delayMs: 3_600_000, priority: 5 },
      { value: 'kept', delayMs: 3_600_000 },
    ]);
    const [first, second] = await queue.receive({ max: 2, waitMs: 5_000 });
    await first.reject();
    const { dueMs } = await queue.find(kept);
    assert.is(await queue.reschedule(later, { delayMs: 7_200_000 }), true);
    assert.is(await queue.reschedule(urgent, { priority: 9 }), true);
    assert.is(await queue.reschedule(now, { delayMs: 0 }), true);
    assert.is(await queue.reschedule(kept, { priority: 3 }), true);
    for (const id of [dead, running, '0-99', 'x'])
      assert.is(await queue.reschedule(id, { delayMs: 5 }), false);
    for (const wrong of [{}, { delay: 5 }, { delayMs: -1 }, { priority: 10 }, undefined])
      await assertRejected(queue.reschedule(later, wrong as never), 'INVALID_ARGUMENT');
    await cluster.faults.kill(partitionOf(cluster, 0, 'q').leader);
    const stillKept = await queue.find(kept);
    assert.equal([stillKept.state, stillKept.dueMs, stillKept.priority], ['delayed', dueMs, 3]);
    const postponed = await queue.find(later);
    assert.is(postponed.state, 'delayed');
    assert.ok((postponed.dueMs ?? 0) > (dueMs ?? 0), `it is due at ${postponed.dueMs}`);
    const jobs = await queue.receive({ max: 10, waitMs: 5_000 });
    assert.equal(
      jobs.map(({ value, attempt }) => [value, attempt]),
      [
        ['urgent', 1],
        ['now', 1],
      ],
    );
    await second.ack();
  }));

test('the last error of a job is known while it is tried again, also after a failover', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue<string>('q', { backoff: { baseMs: 1 } });
    let finish: () => void = () => undefined;
    const worker = queue.process(({ attempt }) => {
      if (attempt === 1) throw new Error('not yet');
      return new Promise<void>((resolve) => {
        finish = resolve;
      });
    });
    worker.on('failed', () => undefined);
    const id = await queue.send('a');
    await until('it is tried again', () => worker.running === 1);
    const running = { state: 'running', attempts: 2, reason: 'Error: not yet' };
    const poll = async (): Promise<object> => {
      const { state, attempts, reason } = await queue.find(id);
      return { state, attempts, reason };
    };
    assert.equal(await poll(), running);
    await cluster.faults.kill(partitionOf(cluster, 0, 'q').leader);
    assert.equal(await poll(), running);
    finish();
    await until('it is done', async () => (await queue.find(id)).state === 'done');
  }));

test('the attempts, backoff and timeoutMs of a job count instead of those of its queue, in every process', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    const client = await connect({ brokers: cluster.addresses });
    const [sender, processor] = [client.queue<string>('q'), cluster.queue<string>('q', { attempts: 3 })];
    const failures: [string | undefined, number, boolean, boolean][] = [];
    const worker = processor.process(
      ({ value }) => (value === 'slow' ? new Promise(() => undefined) : Promise.reject(new Error('no'))),
      { concurrency: 10 },
    );
    worker.on('failed', ({ job, attempt, isLast, retryInMs }) =>
      failures.push([job?.value, attempt, isLast, retryInMs > 1_000_000]),
    );
    await sender.send('once', { attempts: 1 });
    await sender.sendBatch([
      { value: 'later', backoff: { baseMs: 3_600_000 } },
      { value: 'twice', attempts: 2, backoff: { baseMs: 0, maxMs: 0 } },
    ]);
    await client.producer().transaction((tx) => tx.sendJob(sender, 'slow', { attempts: 1, timeoutMs: 50 }));
    await until('all have failed', () => failures.length === 5);
    assert.equal(failures.sort(), [
      ['later', 1, false, true],
      ['once', 1, true, false],
      ['slow', 1, true, false],
      ['twice', 1, false, false],
      ['twice', 2, true, false],
    ]);
    const response = sender.request('asked', { attempts: 1, timeoutMs: 60_000 });
    await assertRejected(response, 'HANDLER_FAILED');
    for (const wrong of [
      { attempts: 0 },
      { backoff: 5 },
      { backoff: { baseMs: 5, maxMs: 1 } },
      { timeoutMs: 0.5 },
    ])
      await assertRejected(sender.send('a', wrong as never), 'INVALID_ARGUMENT');
    await client.close();
  }));

test('a transaction sends jobs with their options, together with records', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    const client = await connect({ brokers: cluster.addresses });
    for (const [place, each] of Object.entries({ cluster, client })) {
      const reminders = each.queue<{ to: string }>(`reminders-${place}`);
      const producer = each.producer({ value: json });
      const once = { dedupeId: 'order 7' };
      const order = (name: string, isBad = false): Promise<string[]> =>
        producer.transaction(async (tx) => {
          tx.send(`orders-${place}`, { value: name });
          const ids = await Promise.all([
            tx.sendJob(reminders, { to: `${name} later` }, { delayMs: 3_600_000 }),
            tx.sendJob(reminders, { to: name }, once),
            tx.sendJob(reminders, { to: `${name} first` }, { priority: 9, key: 'k' }),
          ]);
          assert.is((await reminders.find(ids[0])).state, 'unknown', 'it is not committed');
          if (isBad) throw new Error('on purpose');
          return ids;
        });
      await order('aborted', true).catch(({ message }) => assert.is(message, 'on purpose'));
      const [later] = await order('a');
      await order('b');
      const jobs = await reminders.receive({ max: 10, waitMs: 5_000 });
      assert.equal(
        jobs.map(({ value, key }) => [value.to, key]),
        [
          ['a first', 'k'],
          ['b first', 'k'],
          ['a', null],
        ],
      );
      const { state, value, dueMs = 0 } = await reminders.find(later);
      assert.equal([state, value], ['delayed', { to: 'a later' }]);
      assert.ok(Math.abs(dueMs - Date.now() - 3_600_000) < 60_000, `it is due at ${dueMs}`);
      assert.equal(await valuesOf(cluster, 0, `orders-${place}`), ['"a"', '"b"']);
    }
    await client.close();
  }));

test('a job that cannot be sent aborts its transaction', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    const client = await connect({ brokers: cluster.addresses });
    const queue = cluster.queue<unknown>('q');
    const producer = cluster.producer();
    const wrong = [
      [queue, 1, { delay: 5 }],
      [queue, undefined],
      ['q', 1],
      [undefined, 1],
      [client.queue('q'), 1],
    ];
    for (const call of wrong) {
      const sent = producer.transaction((tx) => {
        tx.sendJob(queue, 'good');
        // @ts-expect-error The options are checked even with an explicit type argument.
        void (() => tx.sendJob<unknown>(queue, 'never sent', { delay: 1 }));
        tx.sendJob(...(call as [typeof queue, unknown])).catch(() => undefined);
      });
      await assertRejected(sent, call[1] === undefined ? 'INVALID_RECORD' : 'INVALID_ARGUMENT');
    }
    assert.is((await queue.stats()).waiting, 0);
    await client.close();
  }));

test.run();
