// Anyone who may use a queue can send it any bytes. That must not make its leader drop or corrupt its state.
// only in test:all: it takes seconds of CPU time
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Encoder } from '../../../src/queue/core/codec.ts';
import { MAX_JOB_ERROR_BYTES, MAX_JOB_VALUE_BYTES, MAX_JOBS_PER_WORKER } from '../../../src/queue/limits.ts';
import {
  alterQueue,
  encodeJson,
  MAX_JOBS_PER_SEND,
  pollJobs,
  readQueue,
  sendJobs,
  settleJobs,
  watchJobs,
  writeReport,
} from '../../../src/queue/protocol/requests.ts';
import { callReport, codeOf, encodeJob, JOIN, ServedQueue } from './served-queue.ts';
import { producedBatch } from './test-leader.ts';

/** A queue of this size splits its maps, and then reads the characters of each id. */
const MANY_JOBS = 17_000;
/** JSON texts. The objects throw when they are converted to a string or a number, or when they are named. */
const HOSTILE = [
  'null',
  'true',
  '-1',
  '0.5',
  '1e300',
  '1e999',
  '"\\ud800"',
  `"${'x'.repeat(5_000)}"`,
  '[[]]',
  '{"length":1e9}',
  '{"toString":1,"valueOf":1}',
  '{"constructor":{"name":{"toString":1,"valueOf":1}},"__proto__":1}',
  '['.repeat(3_900) + ']'.repeat(3_900),
];
const RATE = { jobs: 1_000, perMs: 1 };
const FILTER = { state: 'waiting', key: 'k', name: 'n' };
const SCHEDULE = { name: 's', key: 'k', options: '', value: 'AA==' };
const COMMANDS = [
  {
    type: 'configure',
    settings: {
      orderBy: 'key',
      limit: { rate: RATE, perKey: { running: 9 } },
      keep: { failed: { ageMs: 9 } },
    },
  },
  { type: 'pause', isPaused: false },
  { type: 'change', action: 'reschedule', id: 'target', changes: { delayMs: 1, priority: 1 } },
  { type: 'batch', commands: [{ type: 'change', action: 'promote', id: 'target' }] },
  { type: 'changeAll', action: 'retry', filter: FILTER, range: [0, 9] },
  { type: 'schedule', schedule: { ...SCHEDULE, rule: { cron: '0 3 * * *', timeZone: 'UTC' } } },
  { type: 'schedule', schedule: { ...SCHEDULE, rule: { everyMs: 1e9 } } },
  { type: 'unschedule', name: 'other' },
  {
    type: 'restore',
    jobs: encodeJob('moved', 'v').toString('base64'),
    attempts: [
      {
        failures: 1,
        hasStarted: true,
        isFailed: true,
        errors: [{ name: 'Error', message: '', attempt: 1, time: 1 }],
        entries: [['step a', '{}']],
      },
    ],
  },
  { type: 'discard', jobs: [['target', 2, 0]] },
];
const SIGNAL = { type: 'signal', id: 'target', name: 'signal go', content: '{}' };
const DELIVERY = {
  type: 'deliver',
  from: 'other',
  epoch: 0,
  calls: [{ parent: 'p', child: 'c', series: 1, sequence: 1, job: encodeJob('c', 'v').toString('base64') }],
  outcomes: [{ parent: 'target', child: 'called', event: '{}' }],
};
const QUERIES = [
  { type: 'get', id: 'target' },
  { type: 'outcomes', ids: ['target', 'unknown'] },
  { type: 'hasId', id: 'target' },
  { type: 'list', filter: FILTER, after: 0, limit: 1, isReversed: true },
  { type: 'schedules', after: '' },
  { type: 'entries', id: 'target', after: '' },
  { type: 'entries', id: 'target', after: '', lease: { worker: 'w', number: 0 } },
];

/** Yields the JSON of a value with each of its parts replaced by each hostile text. */
function* mutations(value: unknown): Generator<string> {
  yield* HOSTILE;
  if (typeof value !== 'object' || value === null) return;
  for (const [name, inner] of Object.entries(value)) {
    const marked = Object.assign(Array.isArray(value) ? [] : {}, value, { [name]: 'MARK' });
    for (const text of mutations(inner)) yield JSON.stringify(marked).replace('"MARK"', text);
  }
}

/** Yields the bytes cut off at each position, and with each byte replaced. */
function* corruptions(bytes: Uint8Array): Generator<Uint8Array> {
  for (let at = 0; at < bytes.length; at++) {
    yield bytes.subarray(0, at);
    for (const insert of [[0], [1], [0x7f], [0xff], [...Array(9).fill(0xfe), 1], Array(12).fill(0xff)])
      yield Buffer.concat([bytes.subarray(0, at), Buffer.from(insert), bytes.subarray(at + 1)]);
  }
}

/** Makes each request, and checks that the queue has survived them, in memory and in its log. */
function assertSurvives<T>(
  inputs: Iterable<T>,
  ask: (queue: ServedQueue, input: T) => unknown,
  otherJobs = MANY_JOBS,
): void {
  const queue = new ServedQueue();
  queue.send('bystander', '', { delayMs: 1e9 });
  queue.send('target', '', { key: 'k' });
  for (let first = 0; first < otherJobs; first += MAX_JOBS_PER_SEND) {
    const jobs = Array.from({ length: MAX_JOBS_PER_SEND }, (_, n) =>
      encodeJob(`${first + n}`, '', { delayMs: 1e9 }),
    );
    assert.is(codeOf(queue.ask(sendJobs, { ...queue.once, jobs: Buffer.concat(jobs) })), 'NONE');
  }
  queue.command(COMMANDS[5]);
  queue.command({ ...SIGNAL, name: 'signal first' });
  for (const input of inputs) {
    ask(queue, input);
    assert.equal(queue.errors, [], `after ${String(input).slice(0, 300)}`);
  }
  const state = () => [
    queue.describe(),
    queue.query('settings', {}),
    queue.query('schedules', { after: '' }),
  ];
  const before = JSON.stringify(state());
  queue.restart();
  assert.is(JSON.stringify(state()), before);
  assert.is(queue.describe()[0], 'bystander delayed');
}

test('commands with wrong types and huge numbers do no harm', () =>
  assertSurvives(
    [...COMMANDS, SIGNAL, DELIVERY].flatMap((command) => [...mutations(command)]),
    (queue, text) => queue.ask(alterQueue, { ...queue.once, command: Buffer.from(text) }),
  ));

test('a hostile restore does no harm to a queue that lacks its job', () => {
  for (const text of mutations(COMMANDS[7]))
    assertSurvives(
      [text],
      (queue) => queue.ask(alterQueue, { ...queue.once, command: Buffer.from(text) }),
      0,
    );
});

test('hostile signals and deliveries do no harm, and change nothing if they are rejected', () => {
  for (const text of [SIGNAL, DELIVERY].flatMap((command) => [...mutations(command)]))
    assertSurvives(
      [text],
      (queue) => {
        queue.run(callReport('called'), { type: 'suspended', events: 1 });
        const state = () => [queue.describe(), queue.entries('target')];
        const before = state();
        if (codeOf(queue.ask(alterQueue, { ...queue.once, command: Buffer.from(text) })) !== 'NONE')
          assert.equal(state(), before, text.slice(0, 300));
      },
      0,
    );
});

test('queries with wrong types and huge numbers do no harm', () =>
  assertSurvives(
    QUERIES.flatMap((query) => [...mutations(query)]),
    (queue, text) => queue.ask(readQueue, { query: Buffer.from(text) }),
  ));

test("hostile options in a producer's record do no harm", () => {
  const options = {
    id: 'a',
    key: 'k',
    name: 'n',
    delayMs: 1,
    ifExists: 'replace',
    backoff: { baseMs: 1, maxMs: 2 },
  };
  assertSurvives(mutations(options), (queue, text) => {
    queue.leader.append(producedBatch([{ value: '', options: text }]));
    queue.query('stats', {});
  });
});

test('malformed jobs do no harm', () =>
  assertSurvives(corruptions(encodeJob('id', 'v', { key: 'k', delayMs: 1, priority: 1 })), (queue, jobs) =>
    queue.ask(sendJobs, { ...queue.once, jobs }),
  ));

test('hostile joins do no harm', () => {
  let epoch = 0;
  assertSurvives(mutations({ ...JOIN, held: [[0, 'target']] }), (queue, text) =>
    queue.ask(settleJobs, { worker: 'w', epoch: ++epoch, join: Buffer.from(text), slots: 2 ** 52 }),
  );
});

test('hostile and malformed reports do no harm, and store no more than their limit', () => {
  const failure = { error: { name: 'Error', message: '' }, delayMs: 0 };
  const valid = new Encoder();
  writeReport(valid, 0, { type: 'failed', ...failure }, false);
  const hostile = [...mutations(failure)].map((text) => new Encoder().number(0).number(2).data(text).written);
  let count = 0;
  assertSurvives([...hostile, ...corruptions(valid.written)], (queue, reports) => {
    const worker = `w${++count}`;
    queue.send(worker, '', { priority: count, attempts: 1 });
    queue.ask(settleJobs, { worker, join: encodeJson(JOIN), slots: 1 });
    const { bytes } = queue.leader.log;
    queue.ask(settleJobs, { worker, reports, isLeaving: true });
    assert.ok(queue.leader.log.bytes - bytes < MAX_JOB_ERROR_BYTES + 1_000);
  });
});

test('hostile steps and suspensions do no harm, and change nothing if they are rejected', () => {
  const suspension = { type: 'suspended', events: 0, timer: { name: 'nap', delayMs: 0 } } as const;
  const call = new Encoder();
  writeReport(call, 0, callReport('c'), false);
  const hostile = [...mutations(suspension)].map(
    (text) => new Encoder().number(0).number(12).data(text).written,
  );
  let count = 0;
  assertSurvives([...hostile, ...corruptions(call.written)], (queue, reports) => {
    const worker = `w${++count}`;
    queue.send(worker, '', { priority: count });
    queue.ask(settleJobs, { worker, join: encodeJson(JOIN), slots: 1 });
    // Cleaning that is due would otherwise run before the request, and write.
    while (queue.leader.queues.serve());
    const { leo } = queue.leader.log;
    if (codeOf(queue.ask(settleJobs, { worker, reports, isLeaving: true })) !== 'NONE')
      assert.is(queue.leader.log.leo, leo);
    queue.command({ type: 'change', action: 'cancel', id: worker });
  });
});

test('polls and watches with extreme numbers do no harm', () =>
  assertSurvives([-(2 ** 31), -2, 0, 1, 2 ** 31 - 1], (queue, number) => {
    queue.ask(settleJobs, { worker: `w${number}`, epoch: number, join: encodeJson(JOIN), slots: number });
    queue.ask(pollJobs, { worker: `w${number}`, epoch: number, maxWaitMs: number });
    queue.ask(watchJobs, { watcher: 'w', offset: number, types: number, maxWaitMs: number });
  }));

test('a request that is not JSON, or names nothing known, is rejected', () => {
  const queue = new ServedQueue();
  for (const text of ['', '{', '[]', '{"type":"constructor"}']) {
    const bytes = Buffer.from(text);
    assert.is(codeOf(queue.ask(alterQueue, { ...queue.once, command: bytes })), 'INVALID_ARGUMENT');
    assert.is(codeOf(queue.ask(readQueue, { query: bytes })), 'INVALID_ARGUMENT');
  }
});

test('a request that would become a huge batch is rejected as a whole', () => {
  const queue = new ServedQueue();
  const value = 'x'.repeat(MAX_JOB_VALUE_BYTES);
  const jobs = Buffer.concat(['a', 'b'].map((id) => encodeJob(id, value)));
  const schedule = { ...SCHEDULE, rule: { everyMs: 1e9 }, value: value + value };
  assert.is(codeOf(queue.ask(sendJobs, { ...queue.once, jobs })), 'INVALID_ARGUMENT');
  const command = encodeJson({ type: 'schedule', schedule });
  assert.is(codeOf(queue.ask(alterQueue, { ...queue.once, command })), 'INVALID_ARGUMENT');
  assert.ok(queue.leader.log.bytes < 1_000);
  queue.send('largest', value);
  queue.command({
    type: 'schedule',
    schedule: { ...schedule, value: Buffer.from(value).toString('base64') },
  });
});

test('a worker can join with full slots and as many outcomes whose response it has lost', () => {
  const held = Array.from({ length: 2 * MAX_JOBS_PER_WORKER }, (_, lease) => [lease, 'id']);
  const join = encodeJson({ ...JOIN, held });
  assert.is(codeOf(new ServedQueue().ask(settleJobs, { worker: 'w', join })), 'NONE');
});

test.run();
