// Requests that are repeated, or that come late.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_READ_BYTES } from '../../../src/engine/common/limits.ts';
import { Encoder, encodeBody, writeNewJob } from '../../../src/queue/core/codec.ts';
import { DEFAULT_JOB_OPTIONS, newJob } from '../../../src/queue/core/job-options.ts';
import { MAX_JOB_TRACE_BYTES, MAX_JOB_VALUE_BYTES } from '../../../src/queue/limits.ts';
import {
  alterQueue,
  encodeJson,
  pollJobs,
  readQueue,
  sendJobs,
  settleJobs,
  watchJobs,
  writeReport,
} from '../../../src/queue/protocol/requests.ts';
import { codeOf, encodeJob, JOIN, ServedQueue, stepReport } from './served-queue.ts';
import { newClient, TOPIC } from './test-leader.ts';

test('a repeated request takes effect once, also after a restart', () => {
  const queue = new ServedQueue();
  const request = { client: 'other', sequence: 2, jobs: encodeJob('a', '') };
  queue.ask(sendJobs, request);
  assert.equal(queue.work(), ['a']);
  queue.restart();
  assert.is(codeOf(queue.ask(sendJobs, request)), 'NONE');
  assert.is(codeOf(queue.ask(sendJobs, { ...request, sequence: 1 })), 'OUT_OF_ORDER_SEQUENCE_NUMBER');
  assert.equal(queue.work(), []);
});

test("the brief outcome of a completed job has its result, and not the job's value", () => {
  const queue = new ServedQueue();
  queue.send('a', '.'.repeat(10_000));
  queue.work(1, '"done"');
  const query = encodeJson({ type: 'outcomes', ids: ['a'], isBrief: true });
  const data = queue.ask(readQueue, { query })?.data ?? [];
  assert.equal([...data], [...new Encoder().data(Buffer.from('"done"')).written]);
});

test('a late copy of a rejected request is rejected too', () => {
  const queue = new ServedQueue();
  const request = { client: 'other', command: encodeJson({ type: 'change', action: 'cancel', id: 'a' }) };
  assert.is(codeOf(queue.ask(alterQueue, request)), 'JOB_NOT_FOUND');
  queue.send('a');
  queue.restart();
  assert.is(codeOf(queue.ask(alterQueue, request)), 'JOB_NOT_FOUND');
  assert.equal(queue.work(), ['a']);
});

test("a late request of a worker's earlier epoch does not release its jobs, also after a restart", () => {
  const queue = new ServedQueue();
  const join = { worker: 'w', join: encodeJson(JOIN), slots: 1 };
  queue.send('a');
  queue.ask(settleJobs, { ...join, epoch: 2 });
  for (const _ of ['before', 'after']) {
    assert.is(codeOf(queue.ask(settleJobs, { ...join, epoch: 1, slots: 0 })), 'UNKNOWN_MEMBER_ID');
    assert.equal(queue.describe(), ['a running']);
    queue.restart();
  }
});

test('a job that no handler has seen can still expire or be replaced after a restart', async () => {
  const queue = new ServedQueue();
  for (const id of ['expires', 'replaced', 'has a step']) queue.send(id, 'old', { expiresInMs: 1_000 });
  await queue.pass(600);
  const reports = new Encoder();
  queue.ask(settleJobs, { worker: 'w', join: encodeJson({ ...JOIN, concurrency: 3 }), slots: 3 });
  writeReport(reports, 2, stepReport('a'), false);
  queue.ask(settleJobs, { worker: 'w', reports: reports.written });
  queue.send('replaced', 'new', { ifExists: 'replace', delayMs: 10_000 });
  queue.restart();
  queue.ask(settleJobs, { worker: 'w', epoch: 1, join: encodeJson(JOIN) });
  await queue.pass(390);
  assert.equal(queue.describe().sort(), ['expires waiting', 'has a step waiting', 'replaced delayed']);
  await queue.pass(20);
  assert.equal(queue.describe().sort(), [
    'expires cancelled JOB_EXPIRED',
    'has a step waiting',
    'replaced delayed',
  ]);
});

test('a schedule fires without a request when the wall clock is set past its tick', async () => {
  const queue = new ServedQueue();
  const rule = { everyMs: 3_600_000 };
  const schedule = { name: 's', rule, options: DEFAULT_JOB_OPTIONS.text, value: null };
  queue.command({ type: 'schedule', schedule });
  await queue.pass(1);
  assert.not(queue.isOnDisk('s@'));
  queue.stepClock(rule.everyMs);
  await queue.pass(1);
  assert.ok(queue.isOnDisk('s@'));
});

test('no lease expires while a new leader waits for its replicas', async () => {
  const queue = new ServedQueue();
  queue.send('a');
  queue.ask(settleJobs, { worker: 'w', join: encodeJson({ ...JOIN, leaseMs: 1_000 }), slots: 1 });
  await queue.restartWithoutMinIsr(5_000);
  await queue.pass(500);
  assert.equal(queue.describe(), ['a running']);
  await queue.pass(1_000);
  assert.equal(queue.describe(), ['a waiting']);
});

test('no lease expires because a new leader was suspended until just after its end', async () => {
  const queue = new ServedQueue();
  queue.send('a');
  queue.ask(settleJobs, { worker: 'w', join: encodeJson({ ...JOIN, leaseMs: 5_000 }), slots: 1 });
  queue.restart();
  await queue.pass(1);
  queue.suspend(5_100);
  assert.equal(queue.describe(), ['a running']);
  await queue.pass(5_100);
  assert.equal(queue.describe(), ['a waiting']);
});

test('a second stall delays all jobs of a worker, even if the leader changes halfway through them', async () => {
  const queue = new ServedQueue({}, { startSlice: () => () => true, iterate: (work) => work() });
  const slots = 50;
  for (let id = 0; id < slots; id++) queue.send(`job-${id}`);
  const join = encodeJson({ ...JOIN, leaseMs: 1_000 });
  const takeAll = (worker: string): void => {
    queue.ask(settleJobs, { worker, join, slots });
    for (let poll = 0; poll < slots; poll++) queue.ask(pollJobs, { worker, maxWaitMs: 0 });
  };
  const states = () => [...new Set(queue.describe().map((job) => job.split(' ')[1]))];
  takeAll('first');
  await queue.pass(1_100);
  takeAll('second');
  assert.equal(states(), ['running']);
  const { logStart, leo } = queue.leader.log;
  await queue.pass(1_001);
  assert.ok(queue.leader.log.leo > leo + 1, 'the stalls take several batches');
  queue.restartWith({ ...queue.leader.copy(logStart, leo + 1), hwm: leo + 1 });
  assert.equal(states(), ['delayed']);
});

test('the lease of a dead worker runs down although the leader keeps changing, but not between leaders', async () => {
  const queue = new ServedQueue();
  queue.send('a');
  queue.ask(settleJobs, { worker: 'w', join: encodeJson({ ...JOIN, leaseMs: 5_000 }), slots: 1 });
  let leaders = 0;
  for (; `${queue.describe()}` === 'a running' && leaders < 20; leaders++) {
    queue.suspend(60_000);
    await queue.restartWithoutMinIsr(60_000);
    await queue.pass(1_000);
  }
  assert.ok(leaders >= 5 && leaders <= 10, `the lease has lasted for ${leaders} leaders`);
});

test('a worker that joins a leader late has its whole lease again, also under the next one', async () => {
  const queue = new ServedQueue();
  const join = { ...JOIN, leaseMs: 5_000 };
  queue.send('a');
  queue.ask(settleJobs, { worker: 'w', join: encodeJson(join), slots: 1 });
  queue.restart();
  await queue.pass(4_900);
  queue.ask(settleJobs, { worker: 'w', epoch: 1, join: encodeJson({ ...join, held: [[0, 'a']] }) });
  await queue.pass(4_000);
  queue.restart();
  await queue.pass(4_900);
  assert.equal(queue.describe(), ['a running']);
});

test('a rate limit with a shorter period takes effect within that period, also across a restart', async () => {
  const queue = new ServedQueue();
  const limitTo = (perMs: number) =>
    queue.command({ type: 'configure', settings: { limit: { rate: { jobs: 1, perMs } } } });
  for (const id of ['a', 'b', 'c']) queue.send(id);
  limitTo(86_400_000);
  assert.equal(queue.work(), ['a']);
  limitTo(1_000);
  assert.equal(queue.work(), []);
  await queue.pass(1_100);
  assert.equal(queue.work(), ['b']);
  queue.restart();
  assert.equal(queue.work(), []);
  await queue.pass(1_100);
  assert.equal(queue.work(), ['c']);
});

const limitKeysTo = (queue: ServedQueue, perMs: number | null) =>
  queue.command({
    type: 'configure',
    settings: { limit: { perKey: { rate: perMs && { jobs: 1, perMs } } } },
  });

/** Returns a queue in which the job 'b' waits, because its key has used up its rate for a day. */
function queueWithBlockedKey(): ServedQueue {
  const queue = new ServedQueue();
  limitKeysTo(queue, 86_400_000);
  for (const id of ['a', 'b']) queue.send(id, '', { key: 'k' });
  assert.equal(queue.work(), ['a']);
  return queue;
}

for (const isInterrupted of [false, true])
  test(`a start that a shorter period has ended stays ended after a restart${isInterrupted ? ', even if the leader stopped right after the change' : ''}`, async () => {
    const queue = queueWithBlockedKey();
    limitKeysTo(queue, 1_000);
    if (isInterrupted) queue.restart();
    await queue.pass(1_100);
    queue.restart();
    assert.equal(queue.work(), ['b']);
  });

for (const restarts of [false, true])
  test(`a rate that is removed and set again counts from zero${restarts ? ', also after a restart' : ''}`, () => {
    const queue = queueWithBlockedKey();
    limitKeysTo(queue, null);
    limitKeysTo(queue, 86_400_000);
    if (restarts) queue.restart();
    assert.equal(queue.work(), ['b']);
  });

test('a job with the largest value and the largest trace context is accepted', () => {
  const queue = new ServedQueue();
  const [trace, value] = [MAX_JOB_TRACE_BYTES, MAX_JOB_VALUE_BYTES].map((bytes) => 'x'.repeat(bytes));
  const body = encodeBody({ sentAt: Date.UTC(2027, 0), trace, value });
  const jobs = writeNewJob(new Encoder(), newJob({ id: 'a' }, DEFAULT_JOB_OPTIONS, String), body).written;
  assert.is(codeOf(queue.ask(sendJobs, { ...queue.once, jobs })), 'NONE');
});

test('a page of jobs or schedules fits into a response, even if JSON escapes all their names', () => {
  const queue = new ServedQueue();
  const escaped = (index: number, length = 256) => `${index}`.padEnd(length, '\x01');
  const options = JSON.stringify({ name: escaped(0) });
  for (let index = 0; index < 700; index++) {
    const [name, key] = [escaped(index, 200), escaped(index)];
    queue.send(key, '', { key });
    queue.command({
      type: 'schedule',
      schedule: { name, key, rule: { everyMs: 1e9 }, options, value: null },
    });
  }
  const pages = [
    queue.query('list', { filter: {}, after: 0, limit: 700 }),
    queue.query('schedules', { after: '' }),
  ];
  assert.equal(
    pages.map((page) => encodeJson(page).length < MAX_READ_BYTES),
    [true, true],
  );
  const schedule = { name: 's', rule: { everyMs: 1e9 }, options, value: escaped(0, MAX_JOB_VALUE_BYTES) };
  assert.throws(() => queue.command({ type: 'schedule', schedule }), /INVALID_ARGUMENT/);
});

test('a worker that takes up many leases again does not make one huge batch', async () => {
  const queue = new ServedQueue();
  const held = Array.from({ length: 1_000 }, (_, lease) => [lease, `${lease}`.padEnd(256)] as const);
  const join = { ...JOIN, leaseMs: 1_000 };
  for (const [, id] of held) queue.send(id);
  queue.ask(settleJobs, { worker: 'w', join: encodeJson(join), slots: held.length });
  await queue.pass(1_100);
  const { leo } = queue.leader.log;
  queue.ask(settleJobs, { worker: 'w', epoch: 1, join: encodeJson({ ...join, held }) });
  assert.is(queue.query('stats', {}).running, held.length);
  assert.ok(queue.leader.copy(leo).batches.every(({ length }) => length < 100_000));
});

/** A queue whose slices end wherever they can, so that each item of a step is a batch of its own. */
function pausingQueue(): ServedQueue {
  return new ServedQueue({}, { startSlice: () => () => true, iterate: (work) => work() });
}

for (const cause of ['a stall', 'a cancellation'])
  test(`after ${cause}, no failover in the middle of a step makes a discarded outcome count as stored`, async () => {
    const queue = pausingQueue();
    const held = ['a', 'b'].map((id, lease) => [lease, id] as const);
    const join = (epoch: number, leases: typeof held) => ({
      worker: 'w',
      epoch,
      join: encodeJson({ ...JOIN, leaseMs: 1_000, held: leases }),
    });
    for (const [, id] of held) queue.send(id);
    queue.ask(settleJobs, { ...join(0, []), slots: 2 });
    const from = queue.leader.log.leo;
    if (cause === 'a stall') await queue.pass(1_100);
    queue.command({ type: 'changeAll', action: 'cancel', filter: {} });
    const reports = new Encoder();
    for (const [lease] of held) writeReport(reports, lease, { type: 'completed', result: '1' }, false);
    queue.ask(settleJobs, {
      ...join(1, held),
      reports: reports.written,
      ...(cause !== 'a stall' && { epoch: 0, join: new Uint8Array() }),
    });
    const copies = Array.from({ length: queue.leader.log.leo - from }, (_, index) => from + index + 1).map(
      (end) => ({ ...queue.leader.copy(0, end), hwm: end }),
    );
    for (const copy of copies) {
      queue.restartWith(copy);
      const response = queue.ask(settleJobs, join(2, held));
      assert.is(codeOf(response), 'NONE');
      assert.not.match(Buffer.from(response?.losses ?? []).toString(), 'settled');
    }
  });

test('a poll whose client has gone while it waited for its turn gets no job', async () => {
  const queue = pausingQueue();
  const client = newClient('gone');
  queue.ask(settleJobs, { worker: 'w', join: encodeJson(JOIN), slots: 1 });
  const send = { topic: TOPIC, ...queue.once, jobs: encodeJob('a', '') };
  queue.leader.request(sendJobs, send, newClient('other'), () => undefined);
  queue.leader.request(pollJobs, { topic: TOPIC, worker: 'w', maxWaitMs: 1_000 }, client, () => undefined);
  for (const cancel of client.waits) cancel();
  assert.equal(queue.describe(), ['a waiting']);
  await queue.pass(6_000);
  assert.is(queue.query('stats', {}).workers, 0);
});

test('a watch whose client has gone while it was queued does not wait for events', async () => {
  const queue = pausingQueue();
  const client = newClient('gone');
  let responses = 0;
  queue.send('a');
  const request = { topic: TOPIC, watcher: 'w', offset: queue.leader.log.leo, types: -1, maxWaitMs: 30_000 };
  queue.leader.request(watchJobs, request, client, () => responses++);
  for (const cancel of client.waits) cancel();
  await queue.pass(1);
  assert.is(client.waits.size, 0);
  queue.command({ type: 'change', action: 'cancel', id: 'a' });
  await queue.pass(31_000);
  assert.is(responses, 0);
});

const LARGE = 'x'.repeat(300_000);

/** Makes a queue whose slices end wherever they can, and returns how many large values the longest one of `act` reads. */
function largeReadsPerSlice(
  prepare: (queue: ServedQueue) => void,
  act: (queue: ServedQueue) => void,
): number {
  let [bytes, most] = [0, 0];
  const iterate = (work: () => void): void => {
    bytes = 0;
    work();
    most = Math.max(most, bytes);
  };
  const queue = new ServedQueue({ 'segment.bytes': 64 << 20 }, { startSlice: () => () => true, iterate });
  prepare(queue);
  const { log } = queue.leader;
  const read = log.read.bind(log);
  log.read = (...range) => {
    const extent = read(...range);
    if (extent !== undefined) bytes += extent.to - extent.from;
    return extent;
  };
  act(queue);
  assert.equal(queue.errors, []);
  return Math.floor(most / LARGE.length);
}

test('a slice can end after each large job that goes to another idle worker', () => {
  const prepare = (queue: ServedQueue): void => {
    queue.command({ type: 'pause', isPaused: true });
    for (const worker of 'abcde') {
      queue.send(worker, LARGE);
      queue.ask(settleJobs, { worker, join: encodeJson(JOIN), slots: 1 });
      queue.ask(pollJobs, { worker, maxWaitMs: 1_000 });
    }
  };
  const resume = (queue: ServedQueue): void => {
    queue.command({ type: 'pause', isPaused: false });
    assert.is(queue.query('stats', {}).running, 5);
  };
  assert.is(largeReadsPerSlice(prepare, resume), 1);
});

test('a slice can end after each small job that is read from a large batch', () => {
  const prepare = (queue: ServedQueue): void => {
    for (const id of 'abcde') {
      const jobs = Buffer.concat([encodeJob(id, ''), encodeJob(`after ${id}`, LARGE, { delayMs: 1e9 })]);
      queue.ask(sendJobs, { ...queue.once, jobs });
    }
  };
  assert.is(
    largeReadsPerSlice(prepare, (queue) => assert.equal(queue.work(), [...'abcde'])),
    1,
  );
});

test('a slice can end after each completion that copies a large successor', () => {
  const reports = new Encoder();
  const prepare = (queue: ServedQueue): void => {
    for (const id of 'abcde') queue.send(id);
    queue.ask(settleJobs, { worker: 'w', join: encodeJson(JOIN), slots: 5 });
    for (const [lease, id] of [...'abcde'].entries()) {
      queue.send(id, LARGE, { ifExists: 'replace' });
      writeReport(reports, lease, { type: 'completed', result: '' }, false);
    }
  };
  const complete = (queue: ServedQueue): void => {
    queue.ask(settleJobs, { worker: 'w', reports: reports.written, slots: 5 });
    assert.is(queue.query('stats', {}).waiting, 5);
  };
  assert.is(largeReadsPerSlice(prepare, complete), 1);
});

test('the requests of one iteration share a slice', () => {
  const startSlice = () => {
    let checks = 0;
    return () => ++checks > 100;
  };
  const queue = new ServedQueue({}, { startSlice, iterate: (work) => work() });
  for (let id = 0; id < 20; id++) queue.send(`${id}`);
  const request = {
    topic: TOPIC,
    query: encodeJson({ type: 'list', filter: { name: 'none' }, after: 0, limit: 1 }),
  };
  let served = 0;
  for (let count = 0; count < 64; count++)
    queue.leader.request(readQueue, request, newClient('c'), () => served++, false);
  assert.ok(served > 0 && served <= 5, `${served}`);
  while (queue.leader.queues.serve());
  assert.is(served, 64);
});

test('a leader that hands its partition over rejects new jobs', () => {
  const queue = new ServedQueue();
  queue.leader.replica.transferTo(2);
  const response = queue.ask(sendJobs, { ...queue.once, jobs: encodeJob('a', '') });
  assert.is(codeOf(response), 'NOT_LEADER_OR_FOLLOWER');
});

test('a queue whose leader resigns before it is loaded is left out of the metrics', async () => {
  const { leader } = new ServedQueue();
  leader.replica.update({ ...leader.replica.info, epoch: 1 });
  const measured = leader.queues.measure();
  leader.resign({ ...leader.replica.info, leader: -1 });
  leader.queues.serve();
  assert.equal(await measured, []);
});

test.run();
