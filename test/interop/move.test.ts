// What `tidemark queues move` does with each kind of job, and with what goes on around it.
// only in interop: it needs Redis and PostgreSQL
// time limit: 600 s
import { spawn } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { runCommandLine } from '../../src/cli/program.ts';
import { DirectoryLock } from '../../src/engine/data-directory/directory-lock.ts';
import {
  type Job,
  type JobInfo,
  openQueue,
  type Queue,
  TidemarkError,
  UnrecoverableError,
} from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';
import { restoreJobs } from '../../src/queue/backends/bullmq/restore.ts';
import type { StoredJob } from '../../src/queue/client/backend.ts';
import { jobOptions } from '../../src/queue/core/job-options.ts';
import { MAX_JOB_VALUE_BYTES, MAX_SCHEDULE_NAME_BYTES } from '../../src/queue/limits.ts';
import { tidemark } from '../cli/fixtures.ts';
import { launch } from '../cli/program-fixtures.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import {
  countsOf,
  eventsOf,
  fieldsOf,
  HOUR,
  NO_BACKOFF,
  named,
  numbers,
  untilState,
} from '../queue/api-fixtures.ts';
import { freePorts, sleep, until } from '../threads/fixtures.ts';
import { inTimeZone } from '../tools/date.ts';
import { readPage } from '../tools/examples.ts';
import {
  assertMove,
  bull,
  essenceOf,
  jobsOf,
  NOTHING,
  Places,
  statesOf,
  testMoves,
  testStores,
  withStore,
} from './move-fixtures.ts';
import { STORES } from './servers.ts';

const LIMIT_MS = 60_000;

async function assertRefused(args: string[], code: number, pattern: RegExp): Promise<void> {
  const { exitCode, out, err } = await tidemark(...args);
  assert.equal([exitCode, out], [code, ''], err);
  assert.match(err, pattern);
}

/** Starts the move. `isWaiting` resolves once it has printed something, or has ended. */
function startMove(args: string[]): { isWaiting: Promise<unknown>; ended: Promise<unknown[]> } {
  const printed = new EventEmitter();
  const out: string[] = [];
  const terminal = {
    out: (text: string) => void out.push(text),
    err: () => void printed.emit('err'),
    showsProgress: false,
    hasColors: false,
    keys: undefined,
  };
  const ended = runCommandLine([...args, '--json'], terminal).then((code) => [
    code,
    ...out.map((line) => JSON.parse(line)),
  ]);
  return { isWaiting: Promise.race([once(printed, 'err'), ended]), ended };
}

function untilWorkers(queue: Queue, count: number): Promise<void> {
  return until(`there are ${count} workers`, async () => (await queue.stats()).workers === count, LIMIT_MS);
}

/** Runs a worker until `done` resolves. */
async function work(
  queue: Queue,
  handler: (job: Job) => unknown,
  done: () => Promise<unknown>,
): Promise<void> {
  const worker = queue.process(handler);
  await done();
  await worker.close();
  await untilWorkers(queue, 0);
}

/** Leaves a job in each state. */
async function fill(queue: Queue): Promise<void> {
  await queue.send(1, { id: 'failed', attempts: 2, ...NO_BACKOFF });
  await queue.send(2, { id: 'retrying', attempts: 3, backoff: { baseMs: HOUR, maxMs: HOUR }, priority: 4 });
  await work(
    queue,
    () => Promise.reject(Object.assign(new TypeError('no', { cause: new Error('why') }), { code: 'E_NO' })),
    () => untilState(queue, 'failed', 'failed').then(() => untilState(queue, 'retrying', 'delayed')),
  );
  await queue.send(3, { id: 'delayed', delayMs: HOUR });
  await queue.send(4, { id: 'waiting', key: 'k', name: 'n' });
}

const essencesOf = async (queue: Queue) =>
  (await jobsOf(queue)).map(essenceOf).sort((one, other) => (one.id < other.id ? -1 : 1));

testMoves('a dead letter keeps its origin, and is not sent back there', async (places, from, to) => {
  const source = await places.open(from);
  const senders = new Places(`${places.name}-sender`, places.url);
  try {
    const sender = await senders.open(from, { deadLetter: places.name, attempts: 10, ...NO_BACKOFF });
    // The letter is larger than any job that can be sent.
    await sender.send('.'.repeat(MAX_JOB_VALUE_BYTES - 2));
    sender.process(() => Promise.reject('.'.repeat(5_000)));
    await until('the letter has arrived', async () => (await source.stats()).waiting === 1, LIMIT_MS);
    const [{ id, origin }] = await source.list();
    assert.is(origin?.queue, sender.name);
    await assertMove(places.move(from), { waiting: 1 });

    const target = await places.open(to, { deadLetter: sender.name });
    assert.ok(isDeepStrictEqual((await target.get(id))?.origin, origin), 'The origin has changed.');
    const back = await senders.open(to);
    await target.send('other', { id: 'other' });
    target.process(() => Promise.reject(new UnrecoverableError('on purpose')));
    await untilState(target, 'other', 'failed');
    await until('a letter has arrived', async () => (await back.stats()).waiting > 0, LIMIT_MS);
    assert.equal(
      (await back.list()).map(({ origin }) => origin?.id),
      ['other'],
    );
  } finally {
    await senders.close();
  }
});

testMoves('a dry run counts what the move then moves, and changes nothing', async (places, from, to) => {
  const source = await places.open(from);
  await fill(source);
  const before = await essencesOf(source);
  await source.schedule('yearly', { cron: '0 0 1 1 *' }, null);
  const counts = { waiting: 1, delayed: 2, failed: 1, schedules: 1 };
  const states = await statesOf(source);
  const { exitCode, out } = await tidemark(...places.move(from, '--dry-run', '--json'));
  assert.equal([exitCode, JSON.parse(out)], [0, { ...counts, problems: 0 }]);
  assert.equal([await statesOf(source), (await source.schedules()).length], [states, 1]);
  assert.is(existsSync(places.dataDir), from === places.dataDir);
  const target = await places.open(to);
  assert.equal([await statesOf(target), await target.schedules()], [[], []]);

  // This process is the host of the directory meanwhile.
  const moved = await launch(places.move(from, '--json')).ended;
  assert.equal([moved.exitCode, moved.err, JSON.parse(moved.out)], [0, '', { ...NOTHING, ...counts }]);
  assert.ok(await target.unschedule('yearly'));
  assert.equal(await essencesOf(target), before);
  await assertMove(places.move(from), {});
  assert.not.ok(readdirSync(places.dataDir).some((name) => name.startsWith('move')));

  // A job goes on with its next attempt.
  await target.promote('retrying');
  target.process(({ attempt }) => attempt);
  assert.is(await target.result('retrying'), 2);
});

testMoves(
  'a job goes on after its stored steps, with the signals that came during the move',
  async (places, from, to) => {
    const [source, target] = [await places.open(from), await places.open(to)];
    const calls: string[] = [];
    const handler = async (job: Job) => [
      await job.step('first', () => calls.push(job.id) && job.id),
      ...(await Promise.all(['early', 'late'].map((name) => job.waitFor(name, { timeoutMs: HOUR })))),
    ];
    const worker = source.process(handler);
    await source.sendBatch(named('a', 'b'));
    await until('both are suspended', async () => (await source.stats()).suspended === 2, LIMIT_MS);
    await worker.close();
    await untilWorkers(source, 0);
    await source.signal('a', 'early', 1);

    // These are the steps of a move, with a signal between them.
    const listed = (await jobsOf(source)).filter(({ id }) => id === 'a');
    assert.equal(await target.backend.restore(listed), []);
    await source.signal('a', 'late', 2);
    assert.equal(await source.backend.discard(listed), ['a']);

    await assertMove(places.move(from), { waiting: 2 });
    await target.signal('b', 'early', 3);
    await target.signal('b', 'late', 4);
    target.process(handler);
    assert.equal(await Promise.all([target.result('a'), target.result('b')]), [
      ['a', 1, 2],
      ['b', 3, 4],
    ]);
    assert.equal(calls.sort(), ['a', 'b']);
  },
);

testMoves(
  'a job stays if it has finished a step that its earlier copy still waits to retry',
  async (places, from, to) => {
    const [source, target] = [await places.open(from, { backoff: { baseMs: HOUR } }), await places.open(to)];
    const id = await source.send('a');
    const runUntilSuspended = async (attempts: number): Promise<void> => {
      const worker = source.process(async (job) => {
        await job.step('charge', ({ attempt }) => attempt > 1 || Promise.reject(new Error('once more')));
        await job.waitFor('go');
      });
      const isThere = (job?: JobInfo) => job?.state === 'suspended' && job.steps[0].attempts === attempts;
      await until('the job is suspended', async () => isThere(await source.get(id)), LIMIT_MS);
      await worker.close();
      await untilWorkers(source, 0);
    };
    await runUntilSuspended(1);
    assert.equal(await target.backend.restore(await jobsOf(source)), []);
    await source.promote(id);
    await runUntilSuspended(2);
    await places.move(from);
    assert.is((await source.get(id))?.state, 'suspended');
  },
);

testMoves(
  'unfinished children and their parents stay, and so do jobs with too much, or more than their copy',
  async (places, from, to) => {
    const [source, target] = [await places.open(from), await places.open(to)];
    await source.sendBatch(named('parent', 'large', 'ahead'));
    assert.equal(await target.backend.restore((await jobsOf(source)).slice(2)), []);
    const worker = source.process(async (job) => {
      if (job.id === 'parent') await job.call('child', source, 'child', { delayMs: HOUR });
      await job.step('first', () => 'x'.repeat(job.id === 'large' ? 450_000 : 1));
      await job.waitFor('go');
    });
    await until(
      'all wait',
      async () => isDeepStrictEqual(await countsOf(source), { suspended: 3, delayed: 1 }),
      LIMIT_MS,
    );
    await worker.close();
    await untilWorkers(source, 0);
    await assertMove(places.move(from), { left: 4, problems: 4 });
    assert.equal(await statesOf(target), ['ahead waiting']);
  },
);

testMoves(
  'a failed child and the parent that it has failed stay, and recover in the source',
  async (places, from, to) => {
    const [source, target] = [await places.open(from, { attempts: 1 }), await places.open(to)];
    let isRepaired = false;
    const handler = (job: Job) =>
      job.id === 'parent'
        ? job.call('child', source, 'child')
        : isRepaired || Promise.reject(new Error('broken'));
    await source.send('parent', { id: 'parent' });
    await work(source, handler, () => untilState(source, 'parent', 'failed'));
    await assertMove(places.move(from), { left: 2, problems: 2 });

    isRepaired = true;
    await source.retry((await source.get('parent'))?.steps[0].child?.id as string);
    const hasOutcome = async () =>
      [...((await source.backend.get('parent', true))?.entries.values() ?? [])].some((entry) =>
        entry?.includes('"completed"'),
      );
    await work(source, handler, () => until('the parent has the outcome', hasOutcome, LIMIT_MS));
    await assertMove(places.move(from), { failed: 1 });
    await target.retry('parent');
    target.process((job) => job.call('child', target, 'child'));
    assert.is(await target.result('parent'), true);
  },
);

testMoves(
  'a result() that waits in the source rejects once the target has its job',
  async (places, from, to) => {
    const [source, target] = [await places.open(from), await places.open(to)];
    const events = await eventsOf(source);
    await source.send('a', { id: 'a' });
    const result = assertRejected(source.result('a'), 'JOB_MOVED').then(() => target.result('a'));
    await assertMove(places.move(from), { waiting: 1 });
    target.process(() => 'done');
    assert.equal([await result, events], ['done', ['moved a']]);
  },
);

testMoves('each tick runs once, although both sides have had the schedule', async (places, from, to) => {
  const [source, target] = [await places.open(from), await places.open(to)];
  const ticks: string[] = [];
  const handler = ({ id }: Job) => void ticks.push(id);
  const untilTwoMore = (count = ticks.length + 2) =>
    until('two ticks have run', () => ticks.length >= count, LIMIT_MS);
  for (const queue of [source, target]) await queue.schedule('s', { cron: '* * * * * *' }, null);
  await work(source, handler, untilTwoMore);
  await until('a tick waits in the source', async () => (await source.stats()).waiting > 0, LIMIT_MS);
  const { exitCode, err } = await tidemark(...places.move(from));
  assert.equal([exitCode, err], [0, '']);
  await work(target, handler, () => untilTwoMore().then(() => target.idle()));
  assert.equal(ticks, [...new Set(ticks)]);
  for (const id of ticks) assert.match(id, /^s@/);
});

testMoves(
  'the move names the ticks that the source may have run, even if the schedules differ',
  async (places, from, to) => {
    const [source, target] = [await places.open(from), await places.open(to)];
    const ticks: string[] = [];
    await source.configure({ keep: { completed: { count: 0 } } });
    for (const [value, queue] of [target, source].entries())
      await queue.schedule('s', { cron: '* * * * * *' }, value);
    await work(
      source,
      ({ id }: Job) => void ticks.push(id),
      () => until('a tick has run', () => ticks.length > 0, LIMIT_MS),
    );
    const { exitCode, err } = await tidemark(...places.move(from));
    assert.is(exitCode, 1);
    assert.ok(err.includes((await target.list({ state: 'waiting' }))[0].id), err);
  },
);

testMoves('a job whose id the target has stays in the source', async (places, from, to) => {
  const source = await places.open(from);
  const target = await places.open(to, { keep: { completed: { count: 1 } } });
  for (const id of ['reserved', 'completed']) {
    await target.send('theirs', { id, uniqueForMs: id === 'reserved' ? HOUR : 0 });
    await work(
      target,
      () => 1,
      () => untilState(target, id, 'completed'),
    );
  }
  await untilState(target, 'reserved', undefined);
  await target.send('theirs', { id: 'waiting' });
  await source.sendBatch(named('waiting', 'completed', 'free'));
  await source.send('ours', { id: 'reserved', uniqueForMs: HOUR });
  const err = await assertMove(places.move(from), { waiting: 1, left: 3, problems: 3 });
  for (const id of ['waiting', 'completed', 'reserved']) assert.match(err, `job '${id}'`);
  assert.equal(await statesOf(source), ['completed waiting', 'reserved waiting', 'waiting waiting']);
  assert.is((await target.get('waiting'))?.value, 'theirs');
  for (const id of ['waiting', 'completed', 'reserved']) await target.remove(id);
  await assertMove(places.move(from), { waiting: 3 });
});

testMoves('the move waits for running jobs, and no other job starts meanwhile', async (places, from, to) => {
  const [source, target] = [await places.open(from), await places.open(to)];
  await source.sendBatch(named('running', 'a', 'b'));
  const [gate, ran] = [new EventEmitter(), [] as string[]];
  source.process(({ id }) => ran.push(id) === 1 && once(gate, 'open'));
  await until('a job runs', () => ran.length > 0, LIMIT_MS);
  const { isWaiting, ended } = startMove(places.move(from));
  await isWaiting;
  const copied = await statesOf(target);
  gate.emit('open');
  assert.equal([copied, await ended], [[], [0, { ...NOTHING, waiting: 2 }]]);
  assert.equal([ran, await statesOf(target)], [['running'], ['a waiting', 'b waiting']]);
  // The source is no longer paused.
  await source.result(await source.send(1));
});

testStores('no job both runs and moves, although its worker is not counted', async (places) => {
  const source = await places.open(places.url);
  await source.sendBatch(numbers(300));
  const ran = new Set<string>();
  // This takes jobs as a worker does, through a connection without a name.
  await withStore(places, async ({ backend, queue }) => {
    let isMoving = true;
    const working = (async () => {
      for (; isMoving; await sleep(2)) {
        const [data, id] = await backend.moveToActive('token');
        if (!data) continue;
        ran.add(String(data.data));
        await bull.Job.fromJSON(queue, data, id)
          .moveToCompleted(1, 'token', false)
          .catch(() => undefined);
      }
    })();
    await until('a job has run', () => ran.size > 0, LIMIT_MS);
    await tidemark(...places.move(places.url));
    isMoving = false;
    await working;
  });
  const moved = (await jobsOf(await places.open(places.dataDir))).map(({ value }) => String(value));
  assert.equal([moved.filter((value) => ran.has(value)), moved.length + ran.size], [[], 300]);
});

testStores(
  'a job does not move if a fetch that began before the pause takes it',
  async (places) => {
    const source = await places.open(places.url, { limit: { running: 9 } });
    await source.sendBatch(named('taken', 'free'));
    await withStore(places, async (store) => {
      const { pool } = (store.backend as InstanceType<typeof bull.PostgresQueueBackend>).connection;
      const blocker = await pool.connect();
      // A fetch takes this lock after it has seen that the queue is not paused.
      await blocker.query(`SELECT pg_advisory_lock(hashtext('bullmq:concurrency:${places.name}'))`);
      const fetched = store.backend.moveToActive('token');
      const isBlocked = async () =>
        (await pool.query('SELECT FROM pg_locks WHERE NOT granted')).rows.length > 0;
      await until('the fetch is blocked', isBlocked, LIMIT_MS);
      const { ended } = startMove(places.move(places.url));
      // A move that did not wait for the fetch would end in this time.
      await Promise.race([ended, sleep(1_500)]);
      await blocker.query('SELECT pg_advisory_unlock_all()').finally(() => blocker.release());
      const [data, id] = await fetched;
      if (data) await bull.Job.fromJSON(store.queue, data, id).moveToCompleted(1, 'token', false);
      assert.equal([id, await ended], ['taken', [0, { ...NOTHING, waiting: 1 }]]);
    });
  },
  ['PostgreSQL'],
);

testStores('the workers of another database or schema do not block a move', async (places, store) => {
  const source = await places.open(places.url);
  const connection =
    store === 'Redis' ? `${places.url}/1` : { connectionString: places.url, schema: 'other', migrate: true };
  const other = await places.open(places.url, { backend: bullmq({ connection }) });
  other.process(() => undefined);
  await untilWorkers(other, 1);
  await source.send(1);
  await assertMove(places.move(places.url), { waiting: 1 });
  if (store === 'Redis') assert.is((await source.stats()).workers, 0);
});

testMoves('the move stops if its source is resumed', async (places, from, to) => {
  const [source, target] = [await places.open(from), await places.open(to)];
  await source.sendBatch(named('running', 'waiting'));
  source.process(({ signal }) => once(signal, 'abort'));
  await untilState(source, 'running', 'running');
  const { isWaiting, ended } = startMove(places.move(from));
  await isWaiting;
  await source.resume();
  assert.equal([await ended, await statesOf(target)], [[1], []]);
});

testMoves('a paused source stays paused', async (places, from, to) => {
  const source = await places.open(from);
  await source.pause();
  await source.send(1);
  await assertMove(places.move(from), { waiting: 1 });
  const target = await places.open(to);
  assert.equal([(await source.stats()).isPaused, (await target.stats()).isPaused], [true, false]);
});

testMoves('a source with another move is refused', async (places, from, to) => {
  const [source, target] = [await places.open(from), await places.open(to)];
  await source.send(1, { id: 'a', delayMs: HOUR });
  const path = join(places.dataDir, `move-${places.name}`);
  mkdirSync(path);
  const lock = await DirectoryLock.acquire(path);
  await assertRefused(places.move(from), 1, /Another move/).finally(() => lock.release());
  assert.equal([await statesOf(source), await statesOf(target)], [['a delayed'], []]);
});

testMoves('a target that would drop failed jobs is refused', async (places, from, to) => {
  const source = await places.open(from);
  await fill(source);
  await places.open(to, { keep: { failed: { count: 0 } } });
  await assertRefused(places.move(from), 1, /keep\.failed.*null/);
  assert.is((await statesOf(source)).length, 4);
});

/** Starts a move while a job runs, and lets `handler` end that job. Resolves to the move's exit code. */
async function moveWhileRunning(source: Queue, args: string[], handler: (job: Job) => unknown) {
  const gate = new EventEmitter();
  const [hasStarted, isOpen] = [once(gate, 'start'), once(gate, 'open')];
  source.process((job) => {
    gate.emit('start');
    return isOpen.then(() => handler(job));
  });
  await source.send(1, { id: 'running', attempts: 1 });
  await hasStarted;
  const { isWaiting, ended } = startMove(args);
  await isWaiting;
  gate.emit('open');
  return (await ended)[0];
}

testMoves('the decision counts a job that fails during the wait', async (places, from, to) => {
  const source = await places.open(from);
  await places.open(to, { keep: { failed: { count: 0 } } });
  assert.is(await moveWhileRunning(source, places.move(from), () => Promise.reject(new Error('no'))), 1);
  assert.equal([await statesOf(source), (await source.stats()).isPaused], [['running failed'], false]);
});

testStores(
  'the decision sees a queue that is first called during the wait',
  async (places) => {
    const source = await places.open(places.dataDir);
    const printing = await openQueue('printing', { dataDir: places.dataDir, orderBy: 'key' });
    try {
      const call = (job: Job) => job.call('label', printing, 1);
      assert.is(await moveWhileRunning(source, places.move(places.dataDir), call), 2);
      assert.is((await source.stats()).isPaused, false);
    } finally {
      await printing.close();
    }
  },
  ['Redis'],
);

testMoves('the decision counts a failed job and its copy as one', async (places, from, to) => {
  const source = await places.open(from);
  await fill(source);
  const target = await places.open(to, { keep: { failed: { count: 1 } } });
  await target.backend.restore((await jobsOf(source)).filter(({ state }) => state === 'failed'));
  await assertMove(places.move(from), { waiting: 1, delayed: 2, failed: 1 });
});

testStores(
  'an error after the decision says that the source stays paused',
  async (places) => {
    const source = await places.open(places.dataDir);
    await source.send(1);
    const backend = Object.getPrototypeOf((await places.open(places.url)).backend);
    const { restore } = backend;
    backend.restore = () => Promise.reject(new TidemarkError('UNSUPPORTED', 'On purpose.'));
    await assertRefused(places.move(places.dataDir), 2, /stays paused/).finally(() => {
      backend.restore = restore;
    });
    assert.is((await source.stats()).isPaused, true);
  },
  ['Redis'],
);

testStores(
  'the decision of a dry run refuses a target that cannot become a data directory',
  async (places) => {
    await (await places.open(places.url)).send(1);
    const file = join(places.dataDir, 'notes');
    mkdirSync(places.dataDir);
    writeFileSync(file, '');
    for (const to of [places.dataDir, file, join(file, 'data')])
      for (const flags of [['--dry-run'], []])
        await assertRefused([...places.move(places.url).slice(0, -1), to, ...flags], 2, /notes/);
  },
  ['Redis'],
);

testStores(
  'the decision names a job whose delay is too long',
  async (places) => {
    const { id } = await places.plainQueue().add('late', 1, { delay: 1e14 });
    assert.match(await assertMove(places.move(places.url), { left: 1, problems: 1 }), `job '${id}'`);
  },
  ['Redis'],
);

testMoves("a target's worker runs each job once, even if it keeps none", async (places, from, to) => {
  const source = await places.open(from);
  const target = await places.open(to, { keep: { completed: { count: 0 } } });
  await source.sendBatch(numbers(600));
  const values: number[] = [];
  target.process(({ value }) => void values.push(value as number), { concurrency: 20 });
  await untilWorkers(target, 1);
  await assertMove(places.move(from), { waiting: 600 });
  await target.idle();
  assert.equal([values.length, new Set(values).size], [600, 600]);
});

testStores('jobs with attempts move to it despite its limits, its pause and its workers', async (places) => {
  const source = await places.open(places.dataDir);
  const target = await places.open(places.url, { limit: { running: 1, rate: { jobs: 1, perMs: HOUR } } });
  await fill(source);
  const before = await essencesOf(source);
  await target.pause();
  target.process(({ attempt }) => attempt);
  await untilWorkers(target, 1);
  await assertMove(places.move(places.dataDir), { waiting: 1, delayed: 2, failed: 1 });
  assert.equal(await essencesOf(target), before);
  // The move has used nothing of the rate limit.
  await target.promote('retrying');
  await target.resume();
  assert.is(await target.result('retrying'), 2);
});

testMoves(
  'a postponed job does not expire in the target, unlike one that has not started',
  async (places, from, to) => {
    const [source, target] = [await places.open(from), await places.open(to)];
    const options = { expiresInMs: HOUR };
    await source.send(1, { id: 'postponed', ...options });
    await work(
      source,
      (job) => job.postpone(HOUR),
      () => untilState(source, 'postponed', 'delayed'),
    );
    await source.send(2, { id: 'new', delayMs: HOUR, ...options });
    // With a short expiry from the beginning, the job could expire before its first run.
    const jobs = (await jobsOf(source)).map((job) => ({
      ...job,
      options: jobOptions({ expiresInMs: 1 }, job.options),
    }));
    assert.equal(await target.backend.restore(jobs), []);
    const events = await eventsOf(target);
    await target.promote({});
    await sleep(20);
    target.process(() => undefined);
    await until('both have ended', () => events.length === 2, LIMIT_MS);
    assert.equal(events.map((event) => event.split(' ', 2).join(' ')).sort(), [
      'cancelled new',
      'completed postponed',
    ]);
  },
);

testStores(
  'a queue is refused while its jobs call one that cannot move',
  async (places) => {
    const source = await places.open(places.dataDir);
    const printing = await openQueue('printing', { dataDir: places.dataDir, orderBy: 'key' });
    try {
      printing.process(() => 1);
      const id = await source.send(1);
      await work(
        source,
        (job) => job.call('label', printing, 1),
        () => source.result(id),
      );
      await source.send(2);
      for (const flags of [['--dry-run'], []])
        await assertRefused(places.move(places.dataDir, ...flags), 2, /'printing'/);
      const { err } = await tidemark(...places.move(places.dataDir));
      const [, suggested] = /`tidemark (.*)`/.exec(err) ?? [];
      assert.is((await tidemark(...suggested.split(' '))).exitCode, 0);
      assert.match(await assertMove(places.move(places.dataDir), { waiting: 1 }), "'printing'");
    } finally {
      await printing.close();
    }
  },
  ['Redis'],
);

testStores(
  'a queue moves to and from the schema that --schema names',
  async (places) => {
    const { name, url, dataDir } = places;
    const source = await places.open(dataDir);
    await source.send('a', { id: 'a' });
    const moveTo = (place: string) => ['queues', 'move', name, '--from', dataDir, '--to', place];
    await assertRefused(moveTo(`${url}?schema=jobs`), 2, /--schema/);
    await assertRefused([...moveTo('redis://127.0.0.1:1'), '--schema', 'jobs'], 2, /--schema/);
    await assertMove(places.move(dataDir, '--schema', 'jobs'), { waiting: 1 });
    const backend = bullmq({ connection: { connectionString: url, schema: 'jobs' } });
    assert.equal(await statesOf(await places.open(url, { backend })), ['a waiting']);
    await assertMove(places.move(url, '--schema', 'jobs'), { waiting: 1 });
    assert.equal(await statesOf(source), ['a waiting']);
  },
  ['PostgreSQL'],
);

testStores('a dry run names the jobs and schedules that it cannot store', async (places) => {
  const source = await places.open(places.dataDir);
  await source.send(1, { id: 'stalls', maxStalls: 1 });
  await source.schedule('stalls', { cron: '0 0 1 1 *' }, null, { maxStalls: 1 });
  await source.schedule('year', { cron: '0 0 0 1 1 * 2099' }, null);
  await assertMove(places.move(places.dataDir), { left: 1, problems: 3 });
});

testStores('a dry run names what a new data directory cannot store', async (places) => {
  const [plain, source] = [places.plainQueue(), await places.open(places.url)];
  await plain.upsertJobScheduler('x'.repeat(MAX_SCHEDULE_NAME_BYTES + 1), { pattern: '0 0 1 1 *' });
  // These two jobs have the same id, and are in different pages.
  await source.send(1, { id: (await plain.add('plain', 1)).id, delayMs: HOUR });
  await assertMove(places.move(places.url), { delayed: 1, left: 2, problems: 2 });
});

testStores('the due tick of a schedule that stays is not copied', async (places) => {
  const source = await places.open(places.url);
  await places.plainQueue().upsertJobScheduler('limited', { every: 100, limit: 3 });
  await until('a tick is due', async () => (await source.stats()).waiting > 0, LIMIT_MS);
  await assertMove(places.move(places.url), { left: 1, problems: 2 });
  assert.equal(await statesOf(await places.open(places.dataDir)), []);
});

testMoves("a tick that has failed takes the place of the target's", async (places, from, to) => {
  const [source, target] = [await places.open(from), await places.open(to)];
  const id = 's@2020-01-01T00:00:00.000Z';
  for (const queue of [source, target]) {
    await queue.schedule('s', { cron: '0 0 1 1 *' }, null);
    await queue.send(null, { id, name: 's', attempts: 1 });
  }
  await work(
    source,
    () => Promise.reject(new Error('no')),
    () => untilState(source, id, 'failed'),
  );
  await assertMove(places.move(from), { failed: 1, schedules: 1 });
  assert.is((await target.get(id))?.state, 'failed');
});

testMoves('a job that is replaced between its copy and its removal stays', async (places, from, to) => {
  const [source, target] = [await places.open(from), await places.open(to)];
  await fill(source);
  const listed = await source.backend.list({ state: 'failed' }, undefined, 9);
  assert.equal(await target.backend.restore(listed), []);
  await source.send('new', { id: 'failed' });
  assert.equal(await source.backend.discard(listed), ['failed']);
  await assertMove(places.move(from), { waiting: 1, delayed: 2, left: 1, problems: 1 });
  assert.equal([(await source.get('failed'))?.value, (await target.get('failed'))?.value], ['new', 1]);
});

testStores(
  'a job with a pending replacement, or with a key that it cannot store, stays',
  async (places, store) => {
    const source = await places.open(places.dataDir);
    await fill(source);
    await source.send('next', { id: 'retrying', ifExists: 'replace' });
    await source.send(1, { id: 'nul', key: '\0' });
    const left = store === 'Redis' ? 1 : 2;
    await assertMove(places.move(places.dataDir), {
      waiting: 3 - left,
      delayed: 1,
      failed: 1,
      left,
      problems: left,
    });
    assert.equal(await statesOf(source), ['nul waiting', 'retrying delayed'].slice(-left));
  },
);

testStores('the jobs of a flow stay', async (places) => {
  const { name } = places;
  const flows = places.plain((options, factory) => new bull.FlowProducer(options, factory));
  const job = (jobId: string) => ({ name: 'n', queueName: name, opts: { jobId } });
  await flows.add({ ...job('ready'), children: [job('done')] });
  const worker = places.plain((options, factory) => new bull.Worker(name, null, options, factory));
  await (await worker.getNextJob('token')).moveToCompleted('result', 'token', false);
  await worker.close();
  await flows.add({ ...job('parent'), children: [job('child')] });
  const source = await places.open(places.url);
  await untilWorkers(source, 0);
  await assertMove(places.move(places.url), { left: 3, problems: 3 });
  assert.equal(await statesOf(source), [
    'child waiting',
    'done completed',
    'parent suspended',
    'ready waiting',
  ]);
});

testMoves(
  'the job of a killed worker waits in the target, without a used attempt',
  async (places, from, to) => {
    const script = `const [{ openQueue }, { bullmq }] = await Promise.all(process.argv.slice(1, 3).map((url) => import(url)));
    const place = process.argv[4];
    const where = place.includes('://') ? { backend: bullmq({ connection: place }) } : { dataDir: place };
    const queue = await openQueue(process.argv[3], { ...where, leaseMs: 1000 });
    await queue.send(1, { id: 'a', attempts: 1 });
    queue.process(() => process.kill(process.pid, 'SIGKILL'));`;
    const modules = ['index.js', 'queue/backends/bullmq/index.js'].map(
      (path) => new URL(`../../src/${path}`, import.meta.url).href,
    );
    const child = spawn(
      process.execPath,
      ['--input-type=module', '-e', script, ...modules, places.name, from],
      { stdio: 'inherit' },
    );
    assert.equal(await once(child, 'exit'), [null, 'SIGKILL']);
    await assertMove(places.move(from), { waiting: 1 });
    assert.equal(await statesOf(await places.open(from)), []);
    assert.equal(await fieldsOf(await places.open(to), 'a', 'state', 'attempts'), ['waiting', 0]);
  },
);

testStores("a scheduler's failed and overdue ticks move with it", async (places) => {
  const source = await places.open(places.url);
  await source.schedule('tick', { everyMs: 500 }, 'v', { attempts: 1 });
  await work(
    source,
    () => Promise.reject(new Error('no')),
    () => until('a tick has failed', async () => (await source.stats()).failed > 0, LIMIT_MS),
  );
  await until('no tick is delayed', async () => (await source.stats()).delayed === 0, LIMIT_MS);
  const { waiting, failed } = await source.stats();
  const states = await statesOf(source);
  await assertMove(places.move(places.url), { waiting, failed, schedules: 1 });
  assert.equal([await statesOf(source), await source.schedules()], [[], []]);
  const arrived = await statesOf(await places.open(places.dataDir));
  assert.equal(arrived.slice(0, states.length), states);
});

testStores("a schedule does not overwrite the options of the target's", async (places) => {
  const [source, target] = [await places.open(places.dataDir), await places.open(places.url)];
  await source.schedule('yearly', { cron: '0 0 1 1 *' }, null, { attempts: 3 });
  await target.schedule('yearly', { cron: '0 0 1 1 *' }, null, { attempts: 9 });
  await assertMove(places.move(places.dataDir), { problems: 1 });
  assert.is((await target.list())[0].maxAttempts, 9);
});

test('other commands refuse the URL of a server, without printing its password', async () => {
  for (const option of ['--data', '--bootstrap'])
    await assertRefused(['queues', option, 'redis://:secret@127.0.0.1'], 2, /^(?!.*secret).*queues move/s);
});

testStores("the target's own scheduler stays as it is, if a schedule has its name", async (places) => {
  const [source, plain] = [await places.open(places.dataDir), places.plainQueue()];
  await source.schedule('s', { cron: '0 0 1 1 *' }, null);
  // Only BullMQ can parse this pattern.
  await plain.upsertJobScheduler('s', { pattern: '0/30 0 29 2 *' }, { opts: { removeOnComplete: true } });
  const before = await plain.getJobSchedulers();
  await assertMove(places.move(places.dataDir), { problems: 1 });
  assert.equal(await plain.getJobSchedulers(), before);
});

testStores(
  'a number of 19 digits moves unchanged, also from a producer in another language',
  async (places) => {
    const json = '[1234567890123456789]';
    const { id = '' } = await places.plainQueue().add('plain', 0);
    await withStore(places, async (store) =>
      store.isPostgres
        ? store.query('UPDATE job SET data = $2 WHERE queue = $1', json)
        : store.runLua('setData', "redis.call('HSET', KEYS[1], 'data', ARGV[1])", [
            store.queue.toKey(id),
            json,
          ]),
    );
    for (const [from, to] of [
      [places.url, places.dataDir],
      [places.dataDir, places.url],
    ]) {
      await assertMove(places.move(from), { waiting: 1 });
      assert.is(String((await jobsOf(await places.open(to)))[0].value), json);
    }
  },
);

testStores('a failed job that has moved to it lines up last when it is retried', async (places) => {
  await fill(await places.open(places.dataDir));
  await assertMove(places.move(places.dataDir), { waiting: 1, delayed: 2, failed: 1 });
  const target = await places.open(places.url);
  await target.retry('failed');
  assert.equal(
    (await target.list({ state: 'waiting' })).map(({ id }) => id),
    ['waiting', 'failed'],
  );
});

testStores(
  'the move warns of dead letters that the source still holds',
  async (places) => {
    const source = await places.open(places.dataDir, { deadLetter: 'missing' });
    await fill(source);
    await source.configure({ deadLetter: null });
    const err = await assertMove(places.move(places.dataDir), { waiting: 1, delayed: 2, failed: 1 });
    assert.match(err, /dead letters.*: 1\b/);
  },
  ['Redis'],
);

testStores('the schedulers of plain BullMQ move, unless they end or start later', async (places) => {
  const plain = places.plainQueue();
  const pattern = '0 0 1 1 *';
  await plain.upsertJobScheduler('moves', { pattern, tz: 'UTC' }, { name: 'report', data: { a: 1 } });
  await plain.upsertJobScheduler('limit', { pattern, limit: 3 });
  await plain.upsertJobScheduler('end', { pattern, endDate: Date.now() + 20_000 * HOUR });
  await plain.upsertJobScheduler('start', { every: 1_000, startDate: Date.now() + HOUR });
  await assertMove(places.move(places.url), { schedules: 1, left: 3, problems: 3 });
  const [moved, ...others] = await (await places.open(places.dataDir)).schedules();
  assert.equal([moved.name, moved.value, others], ['moves', { a: 1 }, []]);
  assert.equal((await plain.getJobSchedulers()).map(({ key }) => key).sort(), ['end', 'limit', 'start']);
});

testStores('a scheduler without tz causes a warning if its next tick changes', async (places) => {
  const plain = places.plainQueue();
  const pattern = '0 0 1 1 *';
  await inTimeZone('Asia/Tokyo', async () => {
    await plain.upsertJobScheduler('shifted', { pattern });
    await plain.upsertJobScheduler('zoned', { pattern, tz: 'Asia/Tokyo' });
  });
  const before = await plain.getJobScheduler('shifted');
  await inTimeZone('Europe/Berlin', async () => {
    await plain.upsertJobScheduler('local', { pattern });
    const dry = await tidemark(...places.move(places.url, '--dry-run'));
    const err = await assertMove(places.move(places.url), { schedules: 3 });
    assert.is(dry.err, err);
    assert.equal(err.match(/shifted|zoned|local|Europe\/Berlin/g), ['shifted', 'Europe/Berlin']);
    const moved = await (await places.open(places.dataDir)).schedules();
    const after = moved.find(({ name }) => name === 'shifted');
    assert.equal(err.match(/\d{4}-\S+Z/g)?.map(Date.parse), [before?.next, after?.nextAt]);
  });
});

testStores('an overdue tick of a scheduler without tz is not taken for a changed one', async (places) => {
  const source = await places.open(places.url);
  await places.plainQueue().upsertJobScheduler('overdue', { pattern: '* * * * * *' });
  await until('a tick is due', async () => (await source.stats()).waiting > 0, LIMIT_MS);
  const { exitCode, err } = await tidemark(...places.move(places.url, '--dry-run'));
  assert.equal([exitCode, err], [0, '']);
});

testStores('the immediate run of a scheduler moves, and is not taken for a changed tick', async (places) => {
  const plain = places.plainQueue();
  // A run at a whole second would look like a tick.
  do {
    await plain.obliterate();
    await plain.upsertJobScheduler('eager', { pattern: '0 0 1 1 *', immediately: true });
  } while (Number((await plain.getJobScheduler('eager'))?.next) % 1_000 === 0);
  assert.is(await assertMove(places.move(places.url), { schedules: 1, waiting: 1 }), '');
});

testMoves('a misspelt queue is refused, and not created', async (places, from) => {
  await (await places.open(from)).send(1);
  const args = places.move(from).map((arg) => (arg === places.name ? 'misspelt' : arg));
  await assertRefused(args, 2, /'misspelt'/);
  assert.is(existsSync(places.dataDir), from === places.dataDir);
});

testStores('a server that cannot be used is reported without its password', async (shared, store) => {
  const password = 's3cret/p@ss';
  const server = await STORES[store]({ password });
  const places = new Places(shared.name, server.url);
  try {
    const source = await places.open(places.dataDir);
    await source.send(1, { id: 'a' });
    const { url } = server;
    const moveTo = (to: string) => [...places.move(places.dataDir).slice(0, -1), to];
    for (const [to, code] of [
      [url.replace(/\d{5}/, `${await freePorts()}`), 1],
      [url.replace('s3cret', 's3cret-wrong'), 1],
      [url.replace('://', ':/'), 2],
      [url.replace('://', '//'), 2],
      [url.replace(/^\w+/, 'reddis'), 2],
      [url.replace(/\d{5}/, 'port'), 2],
    ] as const) {
      const { exitCode, out, err } = await launch(moveTo(to)).ended;
      assert.equal([to, exitCode, out], [to, code, ''], err);
      assert.match(err, /^tidemark: .*\n$/);
      assert.not.match(err, 's3cret');
    }
    assert.equal(await statesOf(source), ['a waiting']);
    const withoutPassword = Object.assign(new URL(url), { password: '' }).href;
    const { exitCode, err } = await launch(moveTo(withoutPassword), '', LIMIT_MS, {
      TIDEMARK_PASSWORD: password,
    }).ended;
    assert.equal([exitCode, err, await statesOf(source)], [0, '', []]);
  } finally {
    await places.close();
    await server.stop();
  }
});

testStores(
  'a terminal shows a progress bar, and nothing of it remains',
  async (places) => {
    await (await places.open(places.dataDir)).sendBatch(numbers(1_000));
    let shown = '';
    const show = (text: string): void => {
      shown += text;
    };
    const terminal = { out: show, err: show, showsProgress: true, hasColors: false, keys: undefined };
    assert.is(await runCommandLine(places.move(places.dataDir), terminal), 0);
    assert.match(shown, /^\r\[#{15} {15}\] 500 of 1000 jobs.*\r +\rMoved 1000 waiting[^\r]*\n$/s);
  },
  ['Redis'],
);

testStores(
  'a move whose output is closed or full moves everything, and does not exit with 0',
  async (places) => {
    const source = await places.open(places.dataDir);
    for (const [code, exitCode] of Object.entries({ EPIPE: 141, ENOSPC: 1 })) {
      await source.sendBatch(numbers(1_000));
      const fail = (): never => {
        throw Object.assign(new Error(code), { code });
      };
      const terminal = { out: fail, err: fail, showsProgress: true, hasColors: false, keys: undefined };
      assert.is(await runCommandLine(places.move(places.dataDir), terminal), exitCode);
      assert.is((await source.stats()).waiting, 0);
    }
  },
  ['Redis'],
);

/** Restores the jobs, and makes only this many changes. Resolves to whether that was too few. */
function interrupted(places: Places, changes: number, jobs: readonly StoredJob[]): Promise<boolean> {
  return withStore(places, async (store) => {
    const calls: Promise<unknown>[] = [];
    const limited =
      <Parameters extends unknown[], T>(method: (...parameters: Parameters) => Promise<T>) =>
      (...parameters: Parameters) =>
        calls.length === changes
          ? Promise.reject(new Error('interrupted'))
          : (calls[calls.push(method(...parameters)) - 1] as Promise<T>);
    store.queue.addBulk = limited(store.queue.addBulk.bind(store.queue));
    store.runScript = limited(store.runScript.bind(store));
    try {
      await restoreJobs(store, jobs);
      return false;
    } catch (error) {
      assert.match((error as Error).message, 'interrupted');
      return true;
    } finally {
      await Promise.allSettled(calls);
    }
  });
}

testStores('a move to it may stop after any step, and no worker runs what that leaves', async (places) => {
  const [source, target] = [await places.open(places.dataDir), await places.open(places.url)];
  await fill(source);
  const [failed, retrying, waiting] = (await Promise.all(
    ['failed', 'retrying', 'waiting'].map((id) => source.backend.get(id)),
  )) as StoredJob[];
  const entries = new Map([
    ['step a', '{"type":"step","position":0,"started":1,"finished":2}'],
    ['signal go', '{"time":4}'],
  ]);
  const due = { ...waiting, id: 'due', attempts: 1, errors: retrying.errors, entries };
  for (const jobs of [[failed], [retrying], [waiting, due, { ...waiting, id: 'last' }]])
    for (const startsWorker of jobs.length === 1 ? [false, true] : [false]) {
      for (let changes = 1; await interrupted(places, changes, jobs); changes++) {
        if (startsWorker) {
          let runs = 0;
          // The worker takes the jobs that are in front of this one first.
          await target.promote({});
          await target.send(0, { id: 'probe' });
          await work(
            target,
            () => runs++,
            () => untilState(target, 'probe', 'completed'),
          );
          assert.is(runs, 1);
          await target.remove('probe');
        }
        assert.equal(await target.backend.restore(jobs), []);
        assert.equal((await jobsOf(target)).map(essenceOf), jobs.map(essenceOf));
        assert.is(await target.remove({}), jobs.length);
      }
      assert.is(await target.remove({}), jobs.length);
    }
});

testMoves(
  'the steps of the guide switch a running service without losing a job',
  async (places, from, to) => {
    const steps = readPage('queue/moving.md').match(/^\d\. \*\*.*?\*\*/gm);
    assert.equal(steps, [
      '1. **Try the move**',
      '2. **Switch the producers**',
      '3. **Stop the workers**',
      '4. **Move the queue**',
      '5. **Start the workers**',
    ]);
    const [source, target] = [await places.open(from), await places.open(to)];
    const [sent, completed] = [[] as string[], [] as string[]];
    const handler = async ({ id, attempt, value }: Job): Promise<void> => {
      await sleep(20);
      if (value === 0 && attempt === 1) throw new Error('once');
      completed.push(id);
    };
    let queue: Queue | undefined = source;
    const producing = (async () => {
      for (; queue !== undefined; await sleep(5))
        sent.push(
          await queue.send(sent.length % 4, { delayMs: (sent.length % 3) * 100, backoff: { baseMs: 300 } }),
        );
    })();
    const untilMoreAreSent = (mark = sent.length + 20) =>
      until('more jobs are sent', () => sent.length > mark, LIMIT_MS);
    try {
      const worker = source.process(handler);
      await untilMoreAreSent();
      assert.is((await tidemark(...places.move(from, '--dry-run'))).exitCode, 0);
      queue = target;
      await untilMoreAreSent();
      await worker.close();
      await untilWorkers(source, 0);
      // The guide says that a late producer only makes the move take another run.
      queue = source;
      await untilMoreAreSent();
      assert.ok((await tidemark(...places.move(from))).exitCode <= 1);
      queue = target;
      await untilMoreAreSent();
      assert.is((await tidemark(...places.move(from))).exitCode, 0);
      target.process(handler, { concurrency: 50 });
      await untilMoreAreSent();
    } finally {
      queue = undefined;
      await producing;
    }
    await until('all jobs have completed', () => completed.length >= sent.length, LIMIT_MS);
    assert.equal(completed.sort(), sent.sort());
    assert.equal(
      Object.keys(await countsOf(source)).filter((state) => state !== 'completed'),
      [],
    );
  },
);

test.run();
