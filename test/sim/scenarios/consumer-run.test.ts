// Handlers that run side by side, fail and are tried again.
import { once } from 'node:events';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ConsumedRecord, json, UnrecoverableError } from '../../../src/index.ts';
import { numbered, text } from '../../cluster/helpers.ts';
import { assertRejected, outcomeOf } from '../../engine/client/error-assertions.ts';
import { GROUP, nextOfGroup } from '../../threads/consumer-fixtures.ts';
import { dice } from '../../tools/seed.ts';
import { sleep, until, withCluster } from './fixtures.ts';

test('a run never commits past a record whose handler has not resolved', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(50));
    const consumer = cluster.consumer({ ...GROUP, rebalanceTimeoutMs: 200, commitEveryMs: 10 });
    const warned = once(consumer, 'warning');
    const seen = new Set<number>();
    const run = consumer.run(
      ({ offset }) => {
        seen.add(offset);
        return offset === 20 ? new Promise(() => {}) : sleep(1);
      },
      { concurrency: 8, orderBy: 'none' },
    );
    await until('the rest is done', () => seen.size === 50);
    await consumer.close();
    await warned;
    await run;
    assert.is(await nextOfGroup(cluster), '20');
  }));

test('a loop and a run end once their consumer has committed and left its group', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(3));
    const looping = cluster.consumer(GROUP);
    for await (const { offset } of looping) if (offset === 2) void looping.close();
    await cluster.admin.resetOffsets(GROUP.group, { to: 'earliest' });
    const running = cluster.consumer(GROUP);
    await running.run(({ offset }) => void (offset === 2 && running.close()));
    const { partitions } = await cluster.admin.describeGroup(GROUP.group);
    assert.is(partitions[0].offset, 3);
    await cluster.admin.deleteGroup(GROUP.group);
  }));

test('a run ends with its consumer, though a handler never ends and many records wait behind it', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(100));
    const consumer = cluster.consumer({ ...GROUP, rebalanceTimeoutMs: 100 });
    const warned = once(consumer, 'warning');
    let calls = 0;
    const run = consumer.run(() => {
      calls++;
      return new Promise(() => {});
    });
    await until('a record is being processed', () => calls === 1);
    await consumer.close();
    await warned;
    let hasEnded = false;
    void run.then(() => {
      hasEnded = true;
    });
    await until('the run has ended', () => hasEnded);
    assert.is(calls, 1);
  }));

for (const orderBy of ['key', 'partition', 'none'] as const) {
  test(`a run ordered by ${orderBy} handles every record, in order where that is asked for`, () =>
    withCluster({ partitions: 2 }, async (cluster) => {
      const records = Array.from({ length: 400 }, (_, n) => ({ key: `k${n % 10}`, value: `${n}` }));
      await cluster.producer().sendBatch('t', records);
      const consumer = cluster.consumer(GROUP);
      // Otherwise one partition may be done before the records of the other arrive.
      await until(
        'both partitions are fetched',
        () => consumer.lag.filter(({ lag }) => lag > 0).length === 2,
      );
      const running = new Map<string, number>();
      const last = new Map<string, number>();
      let side = 0;
      let sideMax = 0;
      let handled = 0;
      const laneOf = ({ key, partition }: ConsumedRecord<unknown>): string =>
        orderBy === 'key' ? `${text(key)}` : `${partition}`;
      const run = consumer.run(
        async (record) => {
          const lane = laneOf(record);
          sideMax = Math.max(sideMax, ++side);
          if (orderBy !== 'none') {
            assert.is(running.get(lane) ?? 0, 0, 'two of a lane at once');
            assert.ok(record.offset > (last.get(lane) ?? -1), 'out of order');
          }
          running.set(lane, 1);
          last.set(lane, record.offset);
          await sleep(dice.fraction() * 3);
          running.set(lane, 0);
          side--;
          if (++handled === 400) void consumer.close();
        },
        { concurrency: 16, orderBy, attempts: 1 },
      );
      await run;
      assert.is(handled, 400);
      assert.is(sideMax, { key: 10, partition: 2, none: 16 }[orderBy]);
    }));
}

test('a record that fails for good stops the run; the next run loses nothing, in any partition', () =>
  withCluster({ partitions: 4 }, async (cluster) => {
    const records = Array.from({ length: 200 }, (_, n) => ({ key: `k${n}`, value: `${n}` }));
    await cluster.producer().sendBatch('t', records);
    const consumer = cluster.consumer(GROUP);
    const done = new Set<string | null>();
    for (let failAt = 5; failAt < 150; failAt += 20) {
      const run = consumer.run(
        async ({ value }) => {
          await sleep(1);
          if (done.size >= failAt) throw new Error('enough');
          done.add(text(value));
        },
        { concurrency: 3, attempts: 1 },
      );
      assert.is(((await outcomeOf(run)) as Error).message, 'enough');
    }
    const rest = consumer.run(({ value }) => void done.add(text(value)));
    await until('all are handled', () => done.size === 200);
    await consumer.close();
    await rest;
  }));

test('a handler is retried; then its record is skipped, or goes to the dead letters', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(4));
    let calls = 0;
    const handled: (string | null)[] = [];
    const handler = async ({ value }: ConsumedRecord<Buffer | null>): Promise<void> => {
      if (text(value) === '1') {
        calls++;
        throw new Error('bad record');
      }
      handled.push(text(value));
    };
    const skipping = cluster.consumer({ topics: 't' });
    const skipped = skipping.run(handler, { attempts: 3, onFailure: 'skip' });
    await until('the rest is handled', () => handled.length === 3);
    assert.is(calls, 3);
    await skipping.close();
    await skipped;
    const burying = cluster.consumer({ topics: 't' });
    const buried = burying.run(handler, { attempts: 1, onFailure: { deadLetterTopic: 'dead' } });
    await until('the rest is handled', () => handled.length === 6);
    await burying.close();
    await buried;
    const { records } = await cluster.read('dead', { partition: 0, offset: 0 });
    assert.equal(
      records.map(({ value }) => text(value)),
      ['1'],
    );
    const origin = new Map(records[0].headers.map(([name, value]) => [name, text(value)]));
    assert.is(origin.get('tidemark.offset'), '1');
    assert.is(origin.get('tidemark.error'), 'Error: bad record');
  }));

test('a record whose retries are interrupted by close() is not skipped', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(3));
    const consumer = cluster.consumer(GROUP);
    let calls = 0;
    const run = consumer.run(
      () => {
        calls++;
        throw new Error('not yet');
      },
      { attempts: 1_000, onFailure: 'skip' },
    );
    await until('it is tried again', () => calls === 3);
    await consumer.close();
    await run;
    assert.is(await nextOfGroup(cluster), '0');
  }));

test('each failed attempt is an event; without a listener the first skipped record is a warning', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(2));
    const fail = (): void => {
      throw new Error('boom');
    };
    const heard = cluster.consumer({ topics: 't' });
    const attempts: string[] = [];
    heard.on('failed', ({ record, error, attempt, isLast }) =>
      attempts.push(`${record.offset} ${(error as Error).message} ${attempt} ${isLast}`),
    );
    const run = heard.run(fail, { attempts: 2, onFailure: 'skip' });
    await until('all attempts are over', () => attempts.length === 4);
    assert.equal(attempts, ['0 boom 1 false', '0 boom 2 true', '1 boom 1 false', '1 boom 2 true']);
    await heard.close();
    await run;
    const unheard = cluster.consumer({ topics: 't' });
    const warnings: string[] = [];
    unheard.on('warning', ({ code }) => warnings.push(code));
    const other = unheard.run(fail, { attempts: 1, onFailure: 'skip' });
    await until('both are skipped', () => unheard.lag[0]?.offset === 2);
    await unheard.close();
    await other;
    assert.equal(warnings, ['HANDLER_FAILED']);
  }));

test('dead letters cannot go to a topic that the consumer reads', () =>
  withCluster({}, async (cluster) => {
    const consumer = cluster.consumer({ topics: ['t', /^dead/] });
    for (const deadLetterTopic of ['t', 'dead'])
      await assertRejected(
        consumer.run(() => {}, { onFailure: { deadLetterTopic } }),
        'INVALID_ARGUMENT',
      );
    await assertRejected(
      consumer.run(() => {}, { onFailure: { deadLetterTopic: 'a b' } }),
      'INVALID_TOPIC_EXCEPTION',
    );
    await consumer.close();
  }));

test('a record gets six attempts by default, and an UnrecoverableError goes straight to onFailure', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(2));
    const consumer = cluster.consumer(GROUP);
    const lastAttempts: number[] = [];
    consumer.on('failed', ({ attempt, isLast }) => isLast && lastAttempts.push(attempt));
    const fail = ({ offset }: { offset: number }) =>
      Promise.reject(offset === 0 ? new Error() : new UnrecoverableError());
    await assertRejected(consumer.run(fail, { retries: 2 } as never), 'INVALID_ARGUMENT', /attempts: 3/);
    await assertRejected(consumer.run(fail, { attempts: 0 }), 'INVALID_ARGUMENT');
    void consumer.run(fail, { onFailure: 'skip' });
    await until('both are skipped', () => consumer.lag[0]?.offset === 2);
    assert.equal(lastAttempts, [6, 1]);
  }));

test('a record that fails after a close or a seek is neither skipped nor sent to dead letters', () =>
  withCluster({}, async (cluster) => {
    await cluster.admin.createTopic('dead');
    await cluster.producer().sendBatch('t', numbered(2));
    for (const onFailure of ['skip', { deadLetterTopic: 'dead' }] as const)
      for (const group of ['g', undefined]) {
        const consumer = cluster.consumer({ group, topics: 't' });
        const failures: string[] = [];
        consumer.on('failed', ({ record, isLast }) => failures.push(`${record.offset} ${isLast}`));
        const cancelAndFail = (): never => {
          if (failures.length === 0) consumer.seek('t', 0, 0);
          else void consumer.close();
          throw new UnrecoverableError();
        };
        await consumer.run(cancelAndFail, { onFailure });
        assert.equal(failures, ['0 false', '0 false']);
      }
    assert.is(await nextOfGroup(cluster), '0');
    assert.equal((await cluster.read('dead', { partition: 0, offset: 0 })).records, []);
  }));

test('a record that fails during its revocation goes to the next owner', () =>
  withCluster({ partitions: 2 }, async (cluster) => {
    await cluster.producer().sendBatch(
      't',
      [0, 1].map((partition) => ({ partition, value: 'v' })),
    );
    const first = cluster.consumer(GROUP).on('failed', () => undefined);
    let running = 0;
    const failOnRevocation = async (): Promise<void> => {
      running++;
      await until('a partition is being revoked', () => first.assignment.length < 2);
      throw new Error();
    };
    void first.run(failOnRevocation, { concurrency: 2, attempts: 1, onFailure: 'skip' });
    await until('both records are being processed', () => running === 2);
    assert.is(await nextOfGroup(cluster), 'v');
  }));

test('the lag is -1 until it is known', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(3));
    const consumer = cluster.consumer(GROUP);
    await once(consumer, 'assigned');
    assert.is(consumer.lag[0].lag, -1);
    await until('the lag is known', () => consumer.lag[0].lag === 3);
  }));

test('a consumer that starts at the end of a partition learns its lag without waiting for a record', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(3));
    await cluster.admin.resetOffsets('g', { topics: 't', to: 'latest' });
    const consumer = cluster.consumer(GROUP);
    await once(consumer, 'assigned');
    await until('the lag is known', () => consumer.lag[0].lag === 0, 50);
  }));

for (const options of [{ orderBy: 'none' }, { orderBy: 'partition' }, { exactlyOnce: true }] as const)
  test(`a run with ${JSON.stringify(options)} starts no record of a paused partition, and serves the others`, () =>
    withCluster({ partitions: 2 }, async (cluster) => {
      for (const partition of [0, 1])
        await cluster.producer().sendBatch(
          't',
          numbered(50).map((record) => ({ ...record, partition })),
        );
      const consumer = cluster.consumer(GROUP);
      const started: number[][] = [[], []];
      void consumer.run(async ({ partition, offset }) => {
        started[partition].push(offset);
        await sleep(1);
        // At the second pause, all remaining records are queued already.
        if (partition === 0 && offset % 45 === 0) consumer.pause([{ topic: 't', partition }]);
      }, options);
      for (const expected of [1, 46, 50]) {
        await sleep(1_000);
        assert.equal([started[0].length, started[1].length], [expected, 50]);
        consumer.resume();
      }
      assert.equal(started[0], started[1]);
    }));

test('a record that has started keeps its attempts during a pause', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(5));
    const consumer = cluster.consumer(GROUP);
    const calls: number[] = [];
    void consumer.run(({ offset }) => {
      consumer.pause();
      if (calls.push(offset) < 3) throw new Error();
    });
    await sleep(2_000);
    await consumer.close();
    assert.equal([calls, await nextOfGroup(cluster)], [[0, 0, 0], '1']);
  }));

test('batches() yields the records before an undecodable one, and run() advises onFailure', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', [...numbered(2), { value: '{' }, ...numbered(1)]);
    const consumer = cluster.consumer({ ...GROUP, value: json });
    const values: unknown[] = [];
    const read = async (): Promise<void> => {
      for await (const { records } of consumer.batches()) values.push(...records.map(({ value }) => value));
    };
    const { code, topic, partition, offset } = await read().catch((error) => error);
    assert.equal([values, code, topic, partition, offset], [[0, 1], 'INVALID_RECORD', 't', 0, 2]);
    await assertRejected(
      consumer.run(() => undefined, { attempts: 1 }),
      'INVALID_RECORD',
      /onFailure/,
    );
  }));

test('a handler or loop that hangs causes a warning each minute, and one that advances or is paused causes none', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(50));
    const warnings: string[] = [];
    const [run, loop, slow, paused] = ['run', 'loop', 'slow', 'paused'].map((group) =>
      cluster
        .consumer({ group, topics: 't', rebalanceTimeoutMs: 3_000, commitEveryMs: 600_000 })
        .on('warning', ({ code, message }) =>
          warnings.push(`${group} ${code} ${/offset \d+/.exec(message)}`),
        ),
    );
    const hung = sleep(66_000);
    void run.run(({ offset }) => offset === 7 && hung, { concurrency: 2 });
    void loop[Symbol.asyncIterator]().next();
    void slow.run(() => sleep(2_000));
    void paused.run(() => paused.pause());
    await hung;
    const expected = ['loop SLOW_CONSUMER offset 0', 'run SLOW_CONSUMER offset 7'];
    assert.equal(warnings.sort(), [...expected, ...expected].sort());
    assert.is(run.assignment.length, 1);
    await cluster.close({ timeoutMs: 0 });
  }));

test.run();
