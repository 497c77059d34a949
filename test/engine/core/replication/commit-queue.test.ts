// own process: it measures the heap
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  CommitQueue,
  NO_CLIENT,
  type PendingBatch,
  UnpublishedBatches,
} from '../../../../src/engine/core/replication/commit-queue.ts';
import * as fc from '../../../tools/fast-check.ts';

function batch(baseOffset: number, records: number, deadlineMs = 1_000): PendingBatch {
  const nextOffset = baseOffset + records;
  return {
    baseOffset,
    nextOffset,
    appendedAtMs: 0,
    client: 1,
    correlation: baseOffset,
    waitsFor: 'committed',
    deadlineMs,
    pacedBytes: 0,
  };
}

function settled(batches: UnpublishedBatches, end: number): number[] {
  const times: number[] = [];
  batches.drain(end, (time) => times.push(time));
  return times;
}

function taken(): UnpublishedBatches {
  const batches = new UnpublishedBatches();
  for (const [end, time] of [
    [3, 100],
    [5, 101],
    [9, 102],
  ])
    batches.push(end, time);
  return batches;
}

function takeAll(queue: CommitQueue, hwm: number): number[] {
  const taken: number[] = [];
  for (let next = queue.takeCommitted(hwm); next !== undefined; next = queue.takeCommitted(hwm))
    taken.push(next.baseOffset);
  return taken;
}

test('a batch is found by its last offset and acknowledged with its first', () => {
  const queue = new CommitQueue();
  queue.push(batch(10, 5));
  assert.is(queue.takeCommitted(14), undefined);
  assert.is(queue.takeCommitted(15)?.baseOffset, 10);
});

test('an HWM within a batch does not commit it, one that passes several commits them in order', () => {
  const queue = new CommitQueue();
  for (const base of [0, 4, 8, 12]) queue.push(batch(base, 4));
  assert.equal(takeAll(queue, 3), []);
  assert.equal(takeAll(queue, 11), [0, 4]);
  assert.is(queue.size, 2);
  assert.equal(takeAll(queue, 16), [8, 12]);
  assert.is(queue.size, 0);
  assert.is(queue.takeCommitted(1_000), undefined);
});

test('the queue behaves like a plain array', () => {
  const step = fc.oneof(
    fc.record({ push: fc.integer({ min: 1, max: 400 }) }),
    fc.record({ advance: fc.integer({ min: 0, max: 2_000 }) }),
  );
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const queue = new CommitQueue();
      let model: PendingBatch[] = [];
      let end = 0;
      let hwm = 0;
      for (const each of steps) {
        if ('push' in each) {
          for (let n = 0; n < each.push; n++) {
            const next = batch(end, 1 + (n % 3));
            queue.push(next);
            model.push(next);
            end = next.nextOffset;
          }
        } else {
          hwm = Math.min(end, hwm + each.advance);
          const taken = takeAll(queue, hwm);
          assert.equal(
            taken,
            model.filter(({ nextOffset }) => nextOffset <= hwm).map(({ baseOffset }) => baseOffset),
          );
          model = model.filter(({ nextOffset }) => nextOffset > hwm);
        }
        assert.is(queue.size, model.length);
      }
    }),
    { numRuns: 60 },
  );
});

test('committed batches leave memory, even if the queue is never empty', () => {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  const queue = new CommitQueue();
  collect();
  const before = process.memoryUsage().heapUsed;
  for (let n = 0; n < 10; n++) queue.push(batch(n, 1));
  for (let n = 10; n < 500_000; n++) {
    queue.push(batch(n, 1));
    assert.is(queue.takeCommitted(n - 9)?.baseOffset, n - 10);
  }
  collect();
  assert.is(queue.size, 10);
  assert.ok(process.memoryUsage().heapUsed - before < 4 << 20, 'memory has grown');
});

test('cancelling commits returns each waiting client once, and keeps the batches', () => {
  const queue = new CommitQueue();
  queue.push(batch(0, 2));
  queue.push({ ...batch(2, 1), client: NO_CLIENT });
  queue.push(batch(3, 4));
  assert.equal(
    queue.cancelCommits().map(({ baseOffset }) => baseOffset),
    [0, 3],
  );
  assert.equal(queue.cancelCommits(), []);
  assert.equal(takeAll(queue, 7), [0, 2, 3]);
});

test('clients that wait only for the leader get responses once its log is durable, others wait', () => {
  const queue = new CommitQueue();
  for (const base of [0, 4, 8]) queue.push({ ...batch(base, 4), waitsFor: 'stored' });
  queue.push(batch(12, 4));
  queue.push({ ...batch(16, 4), waitsFor: 'stored', client: NO_CLIENT });
  const responded: number[] = [];
  const respond = (client: number, { baseOffset }: PendingBatch): void => {
    assert.is(client, 1);
    responded.push(baseOffset);
  };
  queue.completeStored(7, respond);
  assert.equal(responded, [0]);
  assert.is(queue.size, 5, 'acknowledged batches stay in the queue');
  queue.completeStored(20, respond);
  queue.completeStored(20, respond);
  assert.equal(responded, [0, 4, 8]);
  assert.equal(
    [queue.takeCommitted(20), queue.takeCommitted(20), queue.takeCommitted(20), queue.takeCommitted(20)].map(
      (taken) => taken?.client,
    ),
    [NO_CLIENT, NO_CLIENT, NO_CLIENT, 1],
  );
});

test('a client that waits only for the leader gets a response once, however HWM and stored end move', () => {
  const step = fc.oneof(
    fc.record({ push: fc.integer({ min: 1, max: 300 }) }),
    fc.record({ storedEnd: fc.integer({ min: 0, max: 1_000 }) }),
    fc.record({ commit: fc.integer({ min: 0, max: 1_000 }) }),
  );
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const queue = new CommitQueue();
      const responded: number[] = [];
      const expected: number[] = [];
      let end = 0;
      let storedEnd = 0;
      let hwm = 0;
      for (const each of steps) {
        if ('push' in each) {
          for (let n = 0; n < each.push; n++) queue.push({ ...batch(end++, 1), waitsFor: 'stored' });
        } else if ('storedEnd' in each) {
          while (storedEnd < Math.min(end, hwm + each.storedEnd)) expected.push(storedEnd++);
          queue.completeStored(storedEnd, (_, { baseOffset }) => responded.push(baseOffset));
        } else {
          hwm = Math.min(storedEnd, hwm + each.commit);
          takeAll(queue, hwm);
        }
        assert.equal(responded, expected);
        assert.is(queue.size, end - hwm);
      }
    }),
    { numRuns: 60 },
  );
});

test('a client that waits only for the leader is not affected by a small ISR', () => {
  const queue = new CommitQueue();
  queue.push({ ...batch(0, 1), waitsFor: 'stored' });
  queue.push(batch(1, 1));
  assert.equal(
    queue.cancelCommits().map(({ baseOffset }) => baseOffset),
    [1],
  );
});

test('a client that joins a batch is acknowledged with it, even if an earlier leader appended the batch', () => {
  const queue = new CommitQueue();
  // This leader took everything up to 8 as a follower.
  queue.push(batch(8, 4));
  queue.push({ ...batch(12, 4), waitsFor: 'stored' });
  queue.completeStored(12, () => {});
  queue.join({ ...batch(4, 4), correlation: 100 });
  queue.join({ ...batch(8, 4), correlation: 101 });
  queue.join({ ...batch(12, 4), correlation: 102, waitsFor: 'stored' });
  const responded: number[] = [];
  queue.completeStored(16, (_, { correlation }) => responded.push(correlation));
  assert.equal(responded, [12, 102]);
  const taken = [8, 12, 12, 16, 16].map((hwm) => queue.takeCommitted(hwm)?.correlation);
  assert.equal(taken, [100, 8, 101, 12, 102]);
  assert.is(queue.size, 0);
});

test('cancelling all returns each client that got no response, and empties the queue', () => {
  const queue = new CommitQueue();
  for (const base of [0, 1, 2]) queue.push({ ...batch(base, 1), waitsFor: 'stored' });
  for (const base of [3, 4]) queue.push(batch(base, 1));
  queue.push({ ...batch(5, 1), client: NO_CLIENT });
  queue.completeStored(2, () => {});
  queue.takeCommitted(1);
  assert.equal(
    queue.cancelAll().map(({ baseOffset, client }) => [baseOffset, client]),
    [
      [2, 1],
      [3, 1],
      [4, 1],
    ],
  );
  assert.is(queue.size, 0);
  assert.equal(queue.cancelAll(), []);
});

test('a client times out once, and its batch stays in the queue', () => {
  const queue = new CommitQueue();
  queue.push(batch(0, 2, 500));
  queue.push(batch(2, 1, 300));
  queue.push({ ...batch(3, 1, 100), client: NO_CLIENT });
  queue.push(batch(4, 1, 900));
  const late = (nowMs: number): number[] => queue.expire(nowMs).map(({ correlation }) => correlation);
  assert.equal(late(299), []);
  assert.equal(late(300), [2]);
  assert.equal(late(300), []);
  assert.equal(late(899), [0]);
  assert.is(queue.size, 4);
  const responded: number[] = [];
  for (let next = queue.takeCommitted(4); next !== undefined; next = queue.takeCommitted(4))
    responded.push(next.client);
  assert.equal(responded, [NO_CLIENT, NO_CLIENT, NO_CLIENT]);
  assert.equal(late(2_000), [4]);
});

test('a client that got a response in time does not time out', () => {
  const queue = new CommitQueue();
  queue.push({ ...batch(0, 1, 100), waitsFor: 'stored' });
  queue.push(batch(1, 1, 100));
  queue.completeStored(1, () => {});
  queue.takeCommitted(1);
  queue.push(batch(2, 1, 50));
  assert.equal(
    queue.expire(60).map(({ correlation }) => correlation),
    [2],
  );
  assert.equal(
    queue.expire(100).map(({ correlation }) => correlation),
    [1],
  );
});

test('taken batches below the end are settled in order, each once', () => {
  const batches = taken();
  assert.equal(settled(batches, 2), []);
  assert.equal(settled(batches, 5), [100, 101]);
  assert.equal(settled(batches, 8), []);
  batches.push(11, 103);
  assert.equal(settled(batches, 20), [102, 103]);
  assert.equal(settled(batches, 20), []);
});

test('taken batches that were not kept are never settled', () => {
  const batches = taken();
  batches.truncateTo(5);
  batches.push(6, 200);
  assert.equal(settled(batches, 20), [100, 101, 200]);
  const others = taken();
  others.clear();
  assert.equal(settled(others, 20), []);
});

test.run();
