// No queue may hold its broker's thread for more than 50 ms, whatever it contains.
// only in test:all: it fills queues with up to a million jobs
// time limit: 1800 s
import { readFileSync } from 'node:fs';
import { GCProfiler } from 'node:v8';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { startSlice } from '../../../src/queue/broker/task-runner.ts';
import type { JobAction } from '../../../src/queue/core/actions.ts';
import { Decoder, Encoder } from '../../../src/queue/core/codec.ts';
import { DeadlineHeap } from '../../../src/queue/core/deadline-heap.ts';
import { IndexedJob } from '../../../src/queue/core/job.ts';
import { DEFAULT_JOB_OPTIONS, type SendOptions } from '../../../src/queue/core/job-options.ts';
import { MAX_JOB_STEPS, MAX_JOBS_PER_WORKER } from '../../../src/queue/limits.ts';
import {
  type Commands,
  encodeJson,
  MAX_COMMANDS_PER_BATCH,
  MAX_JOBS_PER_SEND,
  type Report,
  sendJobs,
  settleJobs,
  watchJobs,
  writeReport,
} from '../../../src/queue/protocol/requests.ts';
import { testWithLinux } from '../../tools/platform.ts';
import { isSampled } from '../../tools/quick.ts';
import { callReport, codeOf, encodeJob, JOIN, ServedQueue } from './served-queue.ts';
import { producedBatch } from './test-leader.ts';

const MAX_ITERATION_MS = 50;
const COUNT = isSampled ? 30_000 : 1_000_000;
const testWithProc = testWithLinux('/proc');
const HOUR = 3_600_000;
const FAILED = { type: 'unrecoverable', error: { name: 'Error', message: 'It failed.' } } as const;
const SUSPENDED = { type: 'suspended', events: 0 } as const;

/** The time that this thread has run. Other processes, and the threads of the garbage collector, do not count. */
const threadMs = (): number =>
  Number.parseInt(readFileSync('/proc/thread-self/schedstat', 'latin1'), 10) / 1e6;

/** The longest iteration of an operation. The pauses of V8's collector depend on the heap, and no slice can end them. */
interface Longest {
  ms: number;
  withGcMs: number;
}

/** Queues whose slices follow the real clock, and the longest iteration of each operation on them. */
class Measured {
  readonly #operations = new Map<string, Longest>();
  #longest: Longest = { ms: 0, withGcMs: 0 };

  newQueue(): ServedQueue {
    const slicing = {
      startSlice: () => startSlice({ nowMs: () => performance.now() }),
      iterate: this.iterate,
    };
    // The log is in memory, where a file that grows is copied. Larger segments would measure that.
    return new ServedQueue({ 'segment.bytes': 4 << 20, 'max.compaction.lag.ms': HOUR }, slicing);
  }

  begin(operation: string): void {
    this.#longest = { ms: 0, withGcMs: 0 };
    this.#operations.set(operation, this.#longest);
  }

  check(...queues: ServedQueue[]): void {
    const all = [...this.#operations];
    if (!isSampled)
      for (const [operation, { ms, withGcMs }] of all)
        console.log(`${operation}: ${ms.toFixed(0)} ms, or ${withGcMs.toFixed(0)} with garbage collection`);
    assert.equal(
      queues.flatMap(({ errors }) => errors),
      [],
    );
    assert.equal(
      all.filter(([, { ms }]) => ms > MAX_ITERATION_MS),
      [],
    );
  }

  readonly iterate = (work: () => void): void => {
    const profiler = new GCProfiler();
    profiler.start();
    const startMs = threadMs();
    work();
    const ms = threadMs() - startMs;
    const gcMs = profiler.stop().statistics.reduce((sum, { cost }) => sum + cost / 1_000, 0);
    this.#longest.ms = Math.max(this.#longest.ms, ms - gcMs);
    this.#longest.withGcMs = Math.max(this.#longest.withGcMs, ms);
  };
}

const keyedOptions = (index: number): SendOptions => ({
  delayMs: 1_000,
  key: `key ${index % 1_000}`,
  priority: index % 3,
});

function fill(
  queue: ServedQueue,
  count: number,
  optionsOf: (index: number) => SendOptions = () => ({}),
): void {
  for (let first = 0; first < count; first += MAX_JOBS_PER_SEND) {
    const length = Math.min(MAX_JOBS_PER_SEND, count - first);
    const jobs = Array.from({ length }, (_, at) =>
      encodeJob(`job-${first + at}`, '1', optionsOf(first + at)),
    );
    assert.is(codeOf(queue.ask(sendJobs, { ...queue.once, jobs: Buffer.concat(jobs) })), 'NONE');
  }
}

function changeAll(queue: ServedQueue, action: JobAction): number {
  let [changed, range]: [number, unknown] = [0, undefined];
  do {
    const { count, next } = queue.command({
      type: 'changeAll',
      action,
      filter: {},
      range,
    }) as Commands['changeAll'][1];
    [changed, range] = [changed + count, next];
  } while (range !== undefined);
  return changed;
}

/** Lets a worker join and take jobs. Returns their leases and ids. */
function take(queue: ServedQueue, worker: string, slots: number, join = {}, epoch = 0): [number, string][] {
  const held: [number, string][] = [];
  for (let request: object = { join: encodeJson({ ...JOIN, ...join }) }; ; request = {}) {
    const response = queue.ask(settleJobs, { worker, epoch, slots, ...request });
    assert.is(codeOf(response), 'NONE');
    const leased = new Decoder(response?.jobs as Uint8Array);
    if (!leased.hasMore) return held;
    while (leased.hasMore) {
      const [lease, , id] = [leased.number(), leased.number(), leased.text() as string];
      for (const _ of ['key', 'options', 'body']) leased.data();
      for (const _ of ['wait', 'entries']) leased.number();
      held.push([lease, id]);
    }
  }
}

function report(queue: ServedQueue, worker: string, reports: readonly (readonly [number, Report])[]): void {
  for (let next = 0; next < reports.length; ) {
    const encoder = new Encoder();
    while (next < reports.length && encoder.at < 128 << 10) writeReport(encoder, ...reports[next++], false);
    assert.is(codeOf(queue.ask(settleJobs, { worker, reports: encoder.written, slots: 0 })), 'NONE');
  }
}

function finishAll(queue: ServedQueue, outcome: Report): void {
  for (let worker = 0; queue.query('stats', {}).waiting > 0; worker++) {
    const held = take(queue, `finishing ${worker}`, MAX_JOBS_PER_WORKER);
    report(
      queue,
      `finishing ${worker}`,
      held.map(([lease]) => [lease, outcome]),
    );
  }
}

// The first request of a process also compiles the queue's code and the CRC kernel. That takes several times as long as
// the request itself, and does not depend on what a queue contains.
test.before(() => fill(new ServedQueue(), 5 * MAX_JOBS_PER_SEND, keyedOptions));

testWithProc(`${COUNT} jobs are sent, indexed, listed, changed and cleaned in slices`, async () => {
  const measured = new Measured();
  const queue = measured.newQueue();
  const configure = (settings: object) => queue.command({ type: 'configure', settings });
  measured.begin('send');
  fill(queue, COUNT, keyedOptions);
  measured.begin('become due');
  await queue.pass(1_100);
  assert.is(queue.query('stats', {}).waiting, COUNT);
  measured.begin('restore');
  queue.restart();
  measured.begin('configure');
  for (const orderBy of ['key', 'none']) configure({ orderBy });
  measured.begin('list');
  assert.equal(queue.query('list', { filter: { name: 'none' }, after: 0, limit: 1 }).jobs, []);
  assert.is(queue.query('list', { filter: {}, after: 0, limit: 1_000 }).jobs.length > 100, true);
  measured.begin('stall, join and leave');
  const held = take(queue, 'w', MAX_JOBS_PER_WORKER, { leaseMs: 1_000 });
  await queue.pass(1_100);
  assert.is(queue.query('stats', {}).running, 0);
  take(queue, 'w', 0, { held, nextLease: held.length }, 1);
  assert.is(queue.query('stats', {}).running, MAX_JOBS_PER_WORKER);
  queue.ask(settleJobs, { worker: 'w', epoch: 1, isLeaving: true });
  measured.begin('fail');
  const offset = queue.leader.log.leo;
  finishAll(queue, FAILED);
  measured.begin('watch');
  const from = Math.max(offset, queue.leader.log.logStart);
  assert.is(codeOf(queue.ask(watchJobs, { watcher: 'w', offset: from, types: -1 })), 'NONE');
  measured.begin('retry by filter');
  assert.is(changeAll(queue, 'retry'), COUNT);
  measured.begin('clean');
  queue.command({ type: 'change', action: 'remove', id: 'job-0' });
  const { leo } = queue.leader.log;
  await queue.pass(HOUR + 1_000);
  assert.ok(queue.leader.log.logStart >= leo);
  measured.begin('cancel by filter');
  configure({ keep: { cancelled: { count: null } } });
  assert.is(changeAll(queue, 'cancel'), COUNT - 1);
  measured.begin('evict');
  configure({ keep: { cancelled: { count: 0 } } });
  await queue.pass(100);
  assert.is(queue.query('stats', {}).cancelled, 0);
  measured.check(queue);
});

testWithProc(`the rates of ${COUNT} keys are counted, restored and forgotten in slices`, async () => {
  const measured = new Measured();
  const queue = measured.newQueue();
  const limitTo = (perMs: number) =>
    queue.command({ type: 'configure', settings: { limit: { perKey: { rate: { jobs: 1, perMs } } } } });
  limitTo(HOUR);
  measured.begin('send');
  fill(queue, COUNT, (index) => ({ key: `key ${index}` }));
  measured.begin('complete');
  finishAll(queue, { type: 'completed', result: '' });
  queue.send('again', '', { key: 'key 0' });
  measured.begin('restore');
  queue.restart();
  measured.begin('configure');
  limitTo(HOUR / 2);
  assert.equal(queue.work(), []);
  measured.begin('expire');
  await queue.pass(HOUR / 2 + 100);
  assert.equal(queue.work(), ['again']);
  measured.check(queue);
});

testWithProc(`${COUNT} children are called, restored and cancelled in slices`, async () => {
  const measured = new Measured();
  const [parents, children] = [measured.newQueue(), measured.newQueue()];
  [parents.peer, children.peer] = [children, parents];
  const until = async (isDone: () => boolean): Promise<void> => {
    while (!isDone()) for (const queue of [parents, children]) await queue.pass(100);
  };
  const ids = Array.from({ length: COUNT / MAX_JOB_STEPS }, (_, index) => `job-${index}`);
  fill(parents, ids.length);
  measured.begin('call');
  for (const [lease, id] of take(parents, 'w', ids.length)) {
    const calls = Array.from({ length: MAX_JOB_STEPS }, (_, index) => callReport(`${id}-${index}`));
    report(
      parents,
      'w',
      [...calls, SUSPENDED].map((each) => [lease, each]),
    );
  }
  measured.begin('restore');
  parents.restart();
  measured.begin('read steps');
  assert.ok(Object.keys(parents.entries('job-0')).length > 1_000);
  measured.begin('deliver');
  await until(() => children.query('stats', {}).waiting === COUNT);
  measured.begin('cancel');
  parents.command({ type: 'batch', commands: ids.map((id) => ({ type: 'change', action: 'cancel', id })) });
  await until(() => children.query('stats', {}).waiting === 0);
  measured.begin('remove');
  assert.is(changeAll(parents, 'remove'), ids.length);
  measured.check(parents, children);
});

testWithProc(`${COUNT} parents with short ids are restored in slices`, () => {
  const measured = new Measured();
  const queue = measured.newQueue();
  fill(queue, COUNT);
  measured.begin('call');
  for (let worker = 0; queue.query('stats', {}).waiting > 0; worker++) {
    const reports = take(queue, `w${worker}`, MAX_JOBS_PER_WORKER).flatMap(([lease, id]) =>
      [callReport(`child of ${id}`), SUSPENDED].map((each) => [lease, each] as const),
    );
    report(queue, `w${worker}`, reports);
  }
  measured.begin('restore');
  queue.restart();
  assert.is(queue.query('stats', {}).suspended, COUNT);
  measured.check(queue);
});

testWithProc(`${COUNT} records become jobs and dead letters in slices`, async () => {
  const measured = new Measured();
  const [queue, dead] = [measured.newQueue(), measured.newQueue()];
  queue.command({ type: 'configure', settings: { deadLetter: 'dead', keep: { failed: { count: 0 } } } });
  measured.begin('records');
  const batch = producedBatch(Array.from({ length: 10_000 }, () => ({ value: '1' })));
  for (let count = 0; count < COUNT; count += 10_000) queue.leader.append(batch);
  await queue.pass(100);
  assert.is(queue.query('stats', {}).waiting, COUNT);
  measured.begin('fail');
  finishAll(queue, FAILED);
  measured.begin('restore');
  queue.restart();
  measured.begin('deliver');
  queue.peer = dead;
  while (queue.query('stats', {}).heldDeadLetters > 0) for (const each of [queue, dead]) await each.pass(100);
  assert.is(dead.query('stats', {}).waiting, COUNT);
  measured.check(queue, dead);
});

testWithProc('a batch of changes ends before it has copied too many large values', () => {
  const measured = new Measured();
  const queue = measured.newQueue();
  const ids = Array.from({ length: MAX_COMMANDS_PER_BATCH }, (_, index) => `${index}`);
  for (const id of ids) queue.send(id, 'x'.repeat(400_000));
  measured.begin('reschedule');
  const commands = ids.map((id) => ({ type: 'change', action: 'reschedule', id, changes: { priority: 1 } }));
  assert.equal(queue.command({ type: 'batch', commands }), [true, true]);
  measured.begin('retry by filter');
  assert.equal([changeAll(queue, 'cancel'), changeAll(queue, 'retry')], [ids.length, ids.length]);
  measured.check(queue);
});

testWithProc('the heap grows to ten million deadlines without a long pause', () => {
  const measured = new Measured();
  const [heap, job] = [new DeadlineHeap(), new IndexedJob('job', undefined, DEFAULT_JOB_OPTIONS)];
  measured.begin('add');
  for (let first = 0; first < 10_000_000; first += 10_000)
    measured.iterate(() => {
      for (let deadlineMs = first; deadlineMs < first + 10_000; deadlineMs++) heap.add(job, deadlineMs);
    });
  measured.check();
});

test.run();
