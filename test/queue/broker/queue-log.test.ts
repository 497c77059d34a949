// Corruption of a queue's log, and its cleaning.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { wallTime } from '../../../src/engine/common/wall-time.ts';
import { encodeEmptyBatch } from '../../../src/engine/log/batch/empty-batch.ts';
import { BatchAttribute, CRC_FROM, writeBatchPrefix } from '../../../src/engine/log/batch/record-batch.ts';
import { NO_STAMP } from '../../../src/engine/log/batch/stamp.ts';
import { encodeMarker } from '../../../src/engine/log/batch/transaction-marker.ts';
import { QueueLog, READ_BYTES } from '../../../src/queue/broker/queue-log.ts';
import { JobIndex, MAX_CHANGED_PER_PAGE } from '../../../src/queue/core/job-index.ts';
import { encodeJson, sendJobs, settleJobs, watchJobs } from '../../../src/queue/protocol/requests.ts';
import { encodeBatch, restamped, TEST_SEED } from '../../engine/log/batch/record-batch-fixtures.ts';
import { finish } from '../core/test-queue.ts';
import { readEntries } from '../protocol/read-entries.ts';
import { codeOf, encodeJob, JOIN, ServedQueue } from './served-queue.ts';
import { newClient, producedBatch, SEGMENT_BYTES, TOPIC, withLostBit } from './test-leader.ts';

/** The last byte of a batch's max timestamp. */
const MAX_TIMESTAMP_BYTE = 42;
const LAG_MS = 2_000;
/** A purge has two rounds, and each may wait for a timer. */
const PURGE_MS = LAG_MS + 1_000;

const purging = (): ServedQueue => new ServedQueue({ 'max.compaction.lag.ms': LAG_MS });

function sendTogether(queue: ServedQueue, ids: readonly string[]): void {
  queue.ask(sendJobs, {
    ...queue.once,
    jobs: Buffer.concat(ids.map((id) => encodeJob(id, `value of ${id}`))),
  });
}

function sendAndRemove(queue: ServedQueue, value: string): void {
  queue.send('removed', value);
  queue.command({ type: 'change', action: 'remove', id: 'removed' });
}

/** Lets cleaning replace the whole log. */
async function purge(queue: ServedQueue): Promise<void> {
  const { leo } = queue.leader.log;
  sendAndRemove(queue, '');
  await queue.pass(PURGE_MS);
  assert.ok(queue.leader.log.logStart >= leo);
}

/** Sends the jobs a to d in a batch each. Returns the batches with others in place of those at the offsets 1 and 2. */
function sendAround(queue: ServedQueue, ...replacements: Uint8Array[]): Uint8Array[] {
  for (const id of ['a', 'b', 'c', 'd']) queue.send(id);
  return queue.leader.copy().batches.toSpliced(1, 2, ...replacements);
}

function flipText(batch: Uint8Array, text: string): Uint8Array {
  const at = Buffer.from(batch).indexOf(text);
  return at === -1 ? batch : batch.with(at, batch[at] ^ 1);
}

const askForJobs = (queue: ServedQueue): string =>
  codeOf(queue.ask(settleJobs, { worker: 'w', join: encodeJson(JOIN), slots: 9 }));

test('a replay waits for the repair, if attributes, a timestamp or a record are corrupt', () => {
  const queue = new ServedQueue({}, { startSlice: () => () => false, iterate: (work) => work() });
  queue.send('a');
  queue.leader.append(producedBatch([{ value: '' }], 1));
  queue.leader.append(encodeMarker(1, 0, { isCommit: true, coordinatorEpoch: 0 }, wallTime(1)));
  const copy = queue.leader.copy();
  for (const [index, batch] of copy.batches.entries())
    for (const at of [CRC_FROM + 1, MAX_TIMESTAMP_BYTE, batch.length - 2]) {
      const flipped = batch.with(at, batch[at] ^ BatchAttribute.TRANSACTIONAL);
      queue.restartWith({ ...copy, batches: copy.batches.with(index, flipped) });
      assert.equal([askForJobs(queue), queue.leader.log.leo], ['NOT_LEADER_OR_FOLLOWER', 3]);
      queue.leader.replaceBatches(copy.batches);
      assert.equal([queue.work(), queue.errors], [['a', 'record-1'], []]);
    }
});

test('a loaded queue waits for the repair of a value or a record, and no job fails', async () => {
  for (const text of ['value of a', 'produced']) {
    const queue = new ServedQueue();
    sendTogether(queue, ['a']);
    queue.leader.append(producedBatch([{ value: 'produced' }]));
    const { batches } = queue.leader.copy();
    queue.leader.replaceBatches(batches.map((batch) => flipText(batch, text)));
    assert.is(askForJobs(queue), 'NOT_LEADER_OR_FOLLOWER');
    queue.leader.replaceBatches(batches);
    queue.leader.queues.tick();
    await queue.pass(1);
    assert.equal(queue.work(), ['a', 'record-1']);
  }
});

test('a job does not fail because its batch was cached before a repair', () => {
  const queue = new ServedQueue();
  sendTogether(queue, ['a', 'b']);
  const [intact] = queue.leader.copy().batches;
  queue.leader.replaceBatches([flipText(intact, 'value of b')]);
  assert.equal(queue.work(1), ['a']);
  queue.leader.replaceBatches(queue.leader.copy().batches.with(0, intact));
  assert.equal(queue.work(), ['b']);
});

test("a hole aborts an open transaction, so the producer's next commit adds only its own jobs", async () => {
  const records = (): Uint8Array =>
    encodeBatch([{ value: Buffer.from('1') }], {
      attributes: BatchAttribute.TRANSACTIONAL,
      producer: [7, 0, 0],
    });
  const commit = encodeMarker(7, 0, { isCommit: true, coordinatorEpoch: 0 }, wallTime(1));
  const batches = [records(), encodeEmptyBatch('hole', 1, 2, 0, NO_STAMP), records(), commit];
  for (const [offset, batch] of batches.entries()) writeBatchPrefix(batch, 0, offset, batch.length, 0);
  const queue = purging();
  queue.leader.replaceBatches(batches.map((batch) => restamped(batch, TEST_SEED, NO_STAMP)));
  queue.restart();
  await queue.pass(100);
  assert.equal(queue.work(), ['record-2']);
});

test('a replay adds one failed job for a hole, and none for a filler', async () => {
  for (const [replacements, ids] of [
    [[encodeEmptyBatch('filler', 1, 3, 0, TEST_SEED)], []],
    [[encodeEmptyBatch('hole', 1, 3, 0, TEST_SEED)], ['corrupt-1-0']],
  ] as const) {
    const queue = purging();
    queue.leader.replaceBatches(sendAround(queue, ...replacements));
    queue.restart();
    queue.restart();
    assert.equal(queue.describe(), [
      'a waiting',
      'd waiting',
      ...ids.map((id) => `${id} failed CORRUPT_MESSAGE`),
    ]);
    for (const id of ids) queue.command({ type: 'change', action: 'remove', id });
    queue.restart();
    await purge(queue);
    assert.equal([queue.describe(), queue.errors], [['a waiting', 'd waiting'], []]);
  }
});

const idsOf = (prefix: string, length: number): string[] =>
  Array.from({ length }, (_, index) => prefix + index);

/** Loses the newest jobs to a hole, sends others, which get their sequence numbers, and then fills the hole again. */
function withRefilledHole(lost: readonly string[], later: readonly string[]): ServedQueue {
  const queue = new ServedQueue();
  for (const id of ['first', ...lost]) queue.send(id);
  const { batches } = queue.leader.copy();
  queue.leader.replaceBatches([batches[0], encodeEmptyBatch('hole', 1, batches.length, 0, TEST_SEED)]);
  queue.restart();
  for (const id of later) queue.send(id);
  queue.leader.replaceBatches([...batches, ...queue.leader.copy().batches.slice(2)]);
  queue.restart();
  return queue;
}

test('after a hole is filled, each job has its own cursor, keeps it, and runs in its order', () => {
  const [lost, later] = [idsOf('lost', 4), idsOf('later', 6)];
  const queue = withRefilledHole(lost, later);
  const cursors = () =>
    queue.query('list', { filter: {}, after: 0, limit: 100 }).jobs.map(({ sequence }) => sequence);
  queue.send('last');
  const before = cursors();
  queue.restart();
  assert.equal([...new Set(cursors())], before);
  queue.command({ type: 'change', action: 'cancel', id: lost.pop() });
  const ran = queue.work();
  assert.equal(
    ran.filter((id) => lost.includes(id)),
    lost,
  );
  assert.equal(
    ran.filter((id) => !lost.includes(id)),
    ['first', ...later, 'last'],
  );
  assert.equal(queue.errors, []);
});

test('after a hole is filled, a change by filter skips no job between its pages', () => {
  const queue = withRefilledHole(idsOf('lost', MAX_CHANGED_PER_PAGE), idsOf('later', MAX_CHANGED_PER_PAGE));
  let page: { next?: unknown } = {};
  do page = queue.command({ type: 'changeAll', action: 'remove', filter: {}, range: page.next }) as object;
  while (page.next !== undefined);
  assert.equal(queue.describe(), []);
});

test('a load indexes jobs in their current order, so that the indexes need no search', async () => {
  const queue = new ServedQueue();
  for (const delayMs of [30, 10, 20]) queue.send(`${delayMs}`, '', { delayMs });
  await queue.pass(100);
  const linked: string[] = [];
  const { link } = JobIndex.prototype;
  JobIndex.prototype.link = function (job) {
    linked.push(job.id);
    link.call(this, job);
  };
  try {
    queue.restart();
  } finally {
    JobIndex.prototype.link = link;
  }
  assert.equal(linked, ['10', '20', '30']);
});

test('the jobs in a new hole fail, and the others run', () => {
  const queue = new ServedQueue();
  queue.leader.replaceBatches(sendAround(queue, encodeEmptyBatch('hole', 1, 3, 0, TEST_SEED)));
  assert.equal(queue.work(), ['a', 'd']);
  const failed = () => queue.describe().filter((job) => job.includes('failed'));
  const expected = ['b', 'c', 'corrupt-1-0'].map((id) => `${id} failed CORRUPT_MESSAGE`);
  assert.equal(failed(), expected);
  queue.restart();
  assert.equal(failed(), expected);
});

test('cleaning reports a new hole before it deletes it, also one that spans regions', async () => {
  const queue = purging();
  for (const id of ['a', 'b', 'c']) queue.send(id, 'x'.repeat(SEGMENT_BYTES / 2));
  queue.leader.replaceBatches(
    queue.leader.copy().batches.toSpliced(0, 2, encodeEmptyBatch('hole', 0, 2, 0, TEST_SEED)),
  );
  await purge(queue);
  queue.restart();
  assert.equal([queue.describe(), queue.errors], [['c waiting', 'corrupt-0-0 failed CORRUPT_MESSAGE'], []]);
});

test('a corrupt value fails its own job, and its neighbours run', () => {
  const queue = new ServedQueue();
  sendTogether(queue, ['a', 'b', 'c']);
  queue.restart('value of b');
  assert.equal(queue.work(), ['a', 'c']);
  assert.equal(queue.describe(), ['b failed CORRUPT_MESSAGE', 'a completed', 'c completed']);
});

test('a job whose id is corrupt is listed as failed once, however often the log is replayed', async () => {
  const queue = purging();
  sendTogether(queue, ['a', 'victim', 'c']);
  queue.restart('victim', -'value of '.length - 9);
  queue.restart();
  const described = queue.describe();
  assert.match(described.join(), /^a waiting,c waiting,corrupt-\S+ failed CORRUPT_MESSAGE$/);
  await purge(queue);
  queue.restart();
  assert.equal(queue.describe(), described);
});

test('whichever entry is corrupt, the other jobs complete and no slot stays held', async () => {
  const queue = new ServedQueue();
  queue.send('done');
  queue.work();
  sendAndRemove(queue, '');
  sendTogether(queue, ['cancelled', 'replaced', 'waiting']);
  const worker = { worker: 'w', join: encodeJson({ ...JOIN, leaseMs: 1_000 }), slots: 2 };
  queue.ask(settleJobs, worker);
  queue.command({ type: 'change', action: 'cancel', id: 'cancelled' });
  queue.send('replaced', '', { ifExists: 'replace' });
  queue.command({ type: 'configure', settings: { limit: { running: 1 } } });
  const copy = queue.leader.copy();
  for (const [index, batch] of copy.batches.entries())
    for (const { name, position, bytes } of readEntries(batch))
      for (const at of [position, position + bytes - 1]) {
        queue.restartWith({ ...copy, batches: copy.batches.with(index, withLostBit(batch, at)) });
        await queue.pass(1_100);
        while (queue.work().length > 0);
        const others = (jobs: string[]) =>
          jobs.filter((job) => !job.startsWith(name) && !job.startsWith('corrupt-')).sort();
        const expected = ['done completed', 'cancelled cancelled', 'replaced completed', 'waiting completed'];
        assert.equal([others(queue.describe()), queue.errors], [others(expected), []], `${name} at ${index}`);
      }
});

test('two jobs that corruption has left with the same lease both run again', async () => {
  const queue = new ServedQueue();
  const join = { worker: 'w', join: encodeJson({ ...JOIN, leaseMs: 1_000 }), slots: 1 };
  queue.send('stalls');
  queue.ask(settleJobs, join);
  await queue.pass(1_100);
  // The worker never got its first lease, so the next one has the same number.
  queue.send('next', '', { priority: 1 });
  queue.ask(settleJobs, join);
  queue.restart('stalls');
  assert.equal(queue.work(), ['next', 'stalls']);
});

test('corrupt content stays corrupt in its copy', async () => {
  const queue = purging();
  queue.send('done');
  queue.work(1, '"the result"');
  queue.send('late', 'the value', { delayMs: 1e6 });
  queue.restart('the result');
  queue.restart('the value');
  assert.equal(queue.describe(), ['done completed corrupt', 'late failed CORRUPT_MESSAGE']);
  await purge(queue);
  queue.restart();
  queue.command({ type: 'change', action: 'retry', id: 'late' });
  assert.equal(queue.work(), []);
  assert.equal(queue.describe(), ['done completed corrupt', 'late failed CORRUPT_MESSAGE CORRUPT_MESSAGE']);
});

test('a removed value leaves the disk within max.compaction.lag.ms, also across a restart', async () => {
  const queue = purging();
  queue.send('kept', 'stays');
  sendAndRemove(queue, 'secret');
  await queue.pass(LAG_MS - 100);
  queue.restart();
  assert.ok(queue.isOnDisk('secret'));
  await queue.pass(PURGE_MS - LAG_MS);
  assert.equal([queue.isOnDisk('secret'), queue.isOnDisk('stays')], [false, true]);
  const { leo } = queue.leader.log;
  await queue.pass(10 * PURGE_MS);
  assert.is(queue.leader.log.leo, leo, 'an idle queue writes nothing');
  queue.restart();
  assert.equal(queue.work(), ['kept']);
});

test('an old job does not keep the log from shrinking, with or without rate limits', async () => {
  const rate = { jobs: 1_000, perMs: 10 };
  for (const limit of [null, { rate, perKey: { rate } }]) {
    const queue = new ServedQueue();
    queue.command({ type: 'configure', settings: { limit, keep: { completed: { count: 0 } } } });
    queue.send('old', '', { delayMs: 1e6 });
    for (let round = 0; round < 20; round++) {
      const jobs = Array.from({ length: 100 }, (_, index) => encodeJob(`${index}`, '', { key: 'customer' }));
      queue.ask(sendJobs, { ...queue.once, jobs: Buffer.concat(jobs) });
      assert.is(queue.work().length, 100);
      await queue.pass(300);
    }
    assert.ok(queue.leader.log.bytes < 8 * SEGMENT_BYTES, `${queue.leader.log.bytes} bytes`);
    queue.restart();
    assert.equal(queue.describe(), ['old delayed']);
  }
});

test('the log shrinks while a backlog is worked off, and the jobs that stay are kept', async () => {
  const queue = new ServedQueue();
  queue.command({ type: 'configure', settings: { keep: { completed: { count: 0 } } } });
  for (let n = 0; n < 400; n++) queue.send(`${n}`, 'x'.repeat(1_000), n % 40 === 0 ? { delayMs: 1e6 } : {});
  for (let round = 0; round < 4; round++) {
    const { bytes } = queue.leader.log;
    queue.work(50);
    await queue.pass(300);
    assert.ok(queue.leader.log.bytes < bytes, `round ${round}`);
  }
  queue.restart();
  assert.is(queue.work().length, 190);
  assert.equal(
    queue.describe(),
    Array.from({ length: 10 }, (_, n) => `${40 * n} delayed`),
  );
});

test('an open transaction holds cleaning back, and its jobs are added once when it commits', async () => {
  const queue = purging();
  queue.leader.append(producedBatch([{ value: 'open', options: { id: 'a' } }], 1));
  queue.leader.append(producedBatch([{ value: 'aborted' }], 2));
  queue.leader.append(encodeMarker(2, 0, { isCommit: false, coordinatorEpoch: 0 }, wallTime(1)));
  sendAndRemove(queue, 'secret');
  await queue.pass(PURGE_MS);
  queue.restart();
  assert.equal([queue.describe(), queue.isOnDisk('open')], [[], true]);
  queue.leader.append(encodeMarker(1, 0, { isCommit: true, coordinatorEpoch: 0 }, wallTime(1)));
  assert.equal(queue.work(), ['a']);
  queue.restart();
  await queue.pass(PURGE_MS);
  assert.equal([queue.work(), queue.isOnDisk('secret'), queue.isOnDisk('aborted')], [[], false, false]);
});

test('a record that is not a valid job fails, and its neighbours run', () => {
  const queue = new ServedQueue();
  queue.leader.append(producedBatch([{ value: '' }, { value: '', options: { attempts: 0 } }, { value: '' }]));
  assert.equal(queue.work(), ['record-0', 'record-2']);
  assert.is(queue.describe()[0], 'record-1 failed INVALID_RECORD');
});

test('a watcher holds cleaning back, but not for long once it is gone', async () => {
  const queue = purging();
  const watch = { watcher: 'w', offset: 0, types: -1, maxWaitMs: 0 };
  queue.ask(watchJobs, watch);
  sendAndRemove(queue, 'secret');
  await queue.pass(PURGE_MS);
  assert.ok(Buffer.from(queue.ask(watchJobs, watch)?.events ?? []).includes('removed'));
  await queue.pass(10_000 + PURGE_MS);
  assert.equal(
    [queue.isOnDisk('secret'), codeOf(queue.ask(watchJobs, watch))],
    [false, 'OFFSET_OUT_OF_RANGE'],
  );
});

test('a watcher that has had no events misses none if the log is cleaned and its leader changes', async () => {
  const queue = purging();
  let offset = 0;
  const watch = (): void => {
    const request = { topic: TOPIC, watcher: 'w', offset, types: 1, maxWaitMs: 30_000 };
    queue.leader.request(watchJobs, request, newClient('client'), (response) => {
      if (response.errorCode !== 0) return;
      offset = response.offset;
      queueMicrotask(watch);
    });
  };
  watch();
  sendAndRemove(queue, 'secret');
  await queue.pass(3 * PURGE_MS);
  queue.restart();
  const response = queue.ask(watchJobs, { watcher: 'w', offset, types: 1, maxWaitMs: 0 });
  assert.equal([queue.isOnDisk('secret'), codeOf(response)], [false, 'NONE']);
});

test('a watcher that comes while its events are being deleted hears of the gap', async () => {
  const queue = new ServedQueue();
  for (let count = 0; count < 10; count++) sendAndRemove(queue, 'x'.repeat(SEGMENT_BYTES));
  queue.leader.queues.serve();
  const watch = { topic: TOPIC, watcher: 'w', offset: 0, types: 1, maxWaitMs: 100 };
  let code = '';
  queue.leader.request(watchJobs, watch, newClient('client'), (response) => {
    code = codeOf(response);
  });
  await queue.pass(200);
  assert.equal([code, queue.errors], ['OFFSET_OUT_OF_RANGE', []]);
});

test('retrying a job whose value was never stored fails it again, instead of running it with null', () => {
  const queue = new ServedQueue();
  queue.leader.append(producedBatch([{ value: 'lost', options: { attempts: 0 } }]));
  queue.command({ type: 'changeAll', action: 'retry', filter: { state: 'failed' } });
  assert.equal([queue.work(), queue.describe()], [[], ['record-0 failed INVALID_RECORD INVALID_RECORD']]);
});

test('a replay does not skip removals that are deleted while it runs', () => {
  const queue = new ServedQueue();
  for (const id of ['a', 'b']) queue.send(id, 'x'.repeat(0.75 * READ_BYTES));
  queue.command({ type: 'changeAll', action: 'remove', filter: {} });
  const { queues, replica, log } = queue.leader;
  const replayed = new QueueLog(queues.broker, replica);
  finish(replayed.scan(true, () => undefined));
  assert.ok(replayed.jobs.get('a'));
  log.deleteBefore(log.leo);
  assert.throws(() => finish(replayed.scan(true, () => undefined)));
});

test.run();
