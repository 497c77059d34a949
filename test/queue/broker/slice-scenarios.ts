// Operations whose work grows with what a queue contains. slices.test.ts counts their yields, and the soak measures the
// time between them.
import * as assert from 'uvu/assert';
import type { JobAction } from '../../../src/queue/core/actions.ts';
import { Decoder, Encoder } from '../../../src/queue/core/codec.ts';
import type { SendOptions } from '../../../src/queue/core/job-options.ts';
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
import { callReport, codeOf, encodeJob, JOIN, ServedQueue, type Slicing } from './served-queue.ts';
import { producedBatch } from './test-leader.ts';

const HOUR = 3_600_000;
const FAILED = { type: 'unrecoverable', error: { name: 'Error', message: 'It failed.' } } as const;
const SUSPENDED = { type: 'suspended', events: 0 } as const;

export interface Meter extends Slicing {
  /**
   * Starts an operation. It must yield at least this often per job: once for each of its loops over all jobs, or a
   * sixteenth for a loop that yields after each stride.
   */
  begin(operation: string, yieldsPerJob?: number): void;
}

function newQueue(meter: Meter): ServedQueue {
  // The log is in memory, where a file that grows is copied. Larger segments would measure that.
  return new ServedQueue({ 'segment.bytes': 4 << 20, 'max.compaction.lag.ms': HOUR }, meter);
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

type Scenario = (meter: Meter, count: number) => Promise<void> | void;

export const scenarios: Record<string, Scenario> = {
  async 'jobs are sent, indexed, listed, changed and cleaned in slices'(meter, count) {
    const queue = newQueue(meter);
    const configure = (settings: object) => queue.command({ type: 'configure', settings });
    meter.begin('send');
    fill(queue, count, keyedOptions);
    meter.begin('become due', 1);
    await queue.pass(1_100);
    assert.is(queue.query('stats', {}).waiting, count);
    meter.begin('restore', 1 / 16);
    queue.restart();
    meter.begin('configure', 1);
    for (const orderBy of ['key', 'none']) configure({ orderBy });
    meter.begin('list', 3);
    assert.equal(queue.query('list', { filter: { name: 'none' }, after: 0, limit: 1 }).jobs, []);
    assert.is(queue.query('list', { filter: {}, after: 0, limit: 1_000 }).jobs.length > 100, true);
    meter.begin('stall, join and leave', 4);
    const held = take(queue, 'w', MAX_JOBS_PER_WORKER, { leaseMs: 1_000 });
    await queue.pass(1_100);
    assert.is(queue.query('stats', {}).running, 0);
    take(queue, 'w', 0, { held, nextLease: held.length }, 1);
    assert.is(queue.query('stats', {}).running, Math.min(count, MAX_JOBS_PER_WORKER));
    queue.ask(settleJobs, { worker: 'w', epoch: 1, isLeaving: true });
    meter.begin('fail', 2 / 16);
    const offset = queue.leader.log.leo;
    finishAll(queue, FAILED);
    meter.begin('watch');
    const from = Math.max(offset, queue.leader.log.logStart);
    assert.is(codeOf(queue.ask(watchJobs, { watcher: 'w', offset: from, types: -1 })), 'NONE');
    meter.begin('retry by filter', 0.03);
    assert.is(changeAll(queue, 'retry'), count);
    meter.begin('clean', 11);
    queue.command({ type: 'change', action: 'remove', id: 'job-0' });
    const { leo } = queue.leader.log;
    await queue.pass(HOUR + 1_000);
    assert.ok(queue.leader.log.logStart >= leo);
    meter.begin('cancel by filter', 0.02);
    configure({ keep: { cancelled: { count: null } } });
    assert.is(changeAll(queue, 'cancel'), count - 1);
    meter.begin('evict', 1);
    configure({ keep: { cancelled: { count: 0 } } });
    await queue.pass(100);
    assert.is(queue.query('stats', {}).cancelled, 0);
    assert.equal(queue.errors, []);
  },

  async 'the rates of many keys are counted, restored and forgotten in slices'(meter, count) {
    const queue = newQueue(meter);
    const limitTo = (perMs: number) =>
      queue.command({ type: 'configure', settings: { limit: { perKey: { rate: { jobs: 1, perMs } } } } });
    limitTo(HOUR);
    meter.begin('send');
    fill(queue, count, (index) => ({ key: `key ${index}` }));
    meter.begin('complete', 2 / 16);
    finishAll(queue, { type: 'completed', result: '' });
    queue.send('again', '', { key: 'key 0' });
    meter.begin('restore', 3);
    queue.restart();
    meter.begin('configure', 1);
    limitTo(HOUR / 2);
    assert.equal(queue.work(), []);
    meter.begin('expire', 1);
    await queue.pass(HOUR / 2 + 100);
    assert.equal(queue.work(), ['again']);
    assert.equal(queue.errors, []);
  },

  async 'children are called, restored and cancelled in slices'(meter, count) {
    const [parents, children] = [newQueue(meter), newQueue(meter)];
    [parents.peer, children.peer] = [children, parents];
    const until = async (isDone: () => boolean): Promise<void> => {
      while (!isDone()) for (const queue of [parents, children]) await queue.pass(100);
    };
    const steps = Math.min(count, MAX_JOB_STEPS);
    const ids = Array.from({ length: count / steps }, (_, index) => `job-${index}`);
    fill(parents, ids.length);
    meter.begin('call', 1 / 16);
    for (const [lease, id] of take(parents, 'w', ids.length)) {
      const calls = Array.from({ length: steps }, (_, index) => callReport(`${id}-${index}`));
      report(
        parents,
        'w',
        [...calls, SUSPENDED].map((each) => [lease, each]),
      );
    }
    meter.begin('restore', 6);
    parents.restart();
    meter.begin('read steps', 3);
    assert.ok(Object.keys(parents.entries('job-0')).length > 1_000);
    meter.begin('deliver', 3.5);
    await until(() => children.query('stats', {}).waiting === count);
    meter.begin('cancel', 7.5);
    parents.command({ type: 'batch', commands: ids.map((id) => ({ type: 'change', action: 'cancel', id })) });
    await until(() => children.query('stats', {}).waiting === 0);
    meter.begin('remove', 1.25);
    assert.is(changeAll(parents, 'remove'), ids.length);
    assert.equal([...parents.errors, ...children.errors], []);
  },

  'parents with short ids are restored in slices'(meter, count) {
    const queue = newQueue(meter);
    fill(queue, count);
    meter.begin('call', 3 / 16);
    for (let worker = 0; queue.query('stats', {}).waiting > 0; worker++) {
      const reports = take(queue, `w${worker}`, MAX_JOBS_PER_WORKER).flatMap(([lease, id]) =>
        [callReport(`child of ${id}`), SUSPENDED].map((each) => [lease, each] as const),
      );
      report(queue, `w${worker}`, reports);
    }
    meter.begin('restore', 6);
    queue.restart();
    assert.is(queue.query('stats', {}).suspended, count);
    assert.equal(queue.errors, []);
  },

  async 'records become jobs and dead letters in slices'(meter, count) {
    const [queue, dead] = [newQueue(meter), newQueue(meter)];
    queue.command({ type: 'configure', settings: { deadLetter: 'dead', keep: { failed: { count: 0 } } } });
    meter.begin('records', 1);
    const length = Math.min(count, 10_000);
    const batch = producedBatch(Array.from({ length }, () => ({ value: '1' })));
    for (let sent = 0; sent < count; sent += length) queue.leader.append(batch);
    await queue.pass(100);
    assert.is(queue.query('stats', {}).waiting, count);
    meter.begin('fail', 2 / 16);
    finishAll(queue, FAILED);
    meter.begin('restore', 3);
    queue.restart();
    meter.begin('deliver', 3);
    queue.peer = dead;
    while (queue.query('stats', {}).heldDeadLetters > 0)
      for (const each of [queue, dead]) await each.pass(100);
    assert.is(dead.query('stats', {}).waiting, count);
    assert.equal([...queue.errors, ...dead.errors], []);
  },

  'a batch of changes ends before it has copied too many large values'(meter, count) {
    const queue = newQueue(meter);
    const ids = Array.from(
      { length: Math.min(count / 100, MAX_COMMANDS_PER_BATCH) },
      (_, index) => `${index}`,
    );
    for (const id of ids) queue.send(id, 'x'.repeat(400_000));
    meter.begin('reschedule');
    const commands = ids.map((id) => ({
      type: 'change',
      action: 'reschedule',
      id,
      changes: { priority: 1 },
    }));
    assert.equal(queue.command({ type: 'batch', commands }), [true, true]);
    meter.begin('retry by filter', ids.length / count);
    assert.equal([changeAll(queue, 'cancel'), changeAll(queue, 'retry')], [ids.length, ids.length]);
    assert.equal(queue.errors, []);
  },
};
