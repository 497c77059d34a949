// A move that is killed at random points and repeated ends with each job in the target once, and unchanged.
// MOVED_JOBS sets the number of jobs.
// only in interop: it needs Redis and PostgreSQL
// time limit: 600 s
import { isDeepStrictEqual } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Queue } from '../../src/index.ts';
import type { StoredJob } from '../../src/queue/client/backend.ts';
import { DEFAULT_JOB_OPTIONS, jobOptions } from '../../src/queue/core/job-options.ts';
import { launch } from '../cli/program-fixtures.ts';
import { countsOf, HOUR } from '../queue/api-fixtures.ts';
import { Dice } from '../sim/dice.ts';
import { sleep, until } from '../threads/fixtures.ts';
import { SEED } from '../tools/seed.ts';
import { essenceOf, jobsOf, type Places, testMoves, testStores } from './move-fixtures.ts';

const JOBS = Number(process.env.MOVED_JOBS ?? 1_500);
const KILLS = JOBS > 10_000 ? 12 : 4;
const LIMIT_MS = 1_800_000;

const ODD_IDS = [
  (n: number) => `${n}`,
  (n: number) => `a:${n}`,
  (n: number) => `~${n}`,
  (n: number) => `é 😀/%${n}`,
];
const RESERVED_IDS = ['meta', 'wait', 'events', 'id', 'a\0b', '-1'];
const ENTRIES: [string, string][] = [
  ['step a', '{"type":"step","position":0,"started":1,"finished":2,"result":"\\u0000é"}'],
  ['step "\0', '{"type":"sleep","position":1,"started":2,"due":3}'],
  ['timer "\0', '{"time":3}'],
  ['signal go', '{"time":4,"content":{"b":1,"a":2}}'],
];

function randomJob(dice: Dice, n: number): StoredJob {
  const kind = dice.below(100);
  const state = kind < 65 ? 'waiting' : kind < 90 ? 'delayed' : 'failed';
  const attempts = state === 'failed' || dice.percent(state === 'delayed' ? 30 : 3) ? 1 + dice.below(3) : 0;
  const [name, priority] = [
    dice.pick([undefined, 'invoice', 'é']),
    dice.pick([0, 0, 0, 7, -1_000_000, 1_000_000]),
  ];
  const options = jobOptions(
    { name, priority, attempts: 5, uniqueForMs: dice.pick([0, 0, HOUR]) },
    DEFAULT_JOB_OPTIONS,
  );
  const text = dice.pick([`{"n":${n}}`, `[${n},"é"]`, `${n}`, '"\\u0000"', 'null', `text ${n}`, '']);
  const hasEntries = dice.percent(5);
  const sent = Date.now() - dice.below(HOUR);
  return {
    id: RESERVED_IDS[n] ?? (dice.percent(20) ? dice.pick(ODD_IDS)(n) : `job-${n}`),
    name,
    key: dice.pick([undefined, `key-${n % 50}`]),
    state,
    value: dice.percent(90) ? Buffer.from(text) : dice.pick([null, Buffer.from([0xff, 0, n])]),
    priority,
    attempts,
    maxAttempts: 5,
    stalls: 0,
    progress: undefined,
    result: undefined,
    errors: Array.from({ length: attempts }, (_, index) => ({
      name: 'RangeError',
      message: `failure ${index} of ${n}`,
      code: 'E_TEST',
      stack: 'RangeError\n    at handler',
      attempt: index + 1,
      time: sent + index,
    })),
    times: { sent, ...(state === 'delayed' && { due: Date.now() + 2 * HOUR + dice.below(HOUR) }) },
    entries: new Map(ENTRIES.filter(() => hasEntries && dice.percent(70))),
    cursor: '',
    options,
    trace: undefined,
    nonce: undefined,
    origin: undefined,
    tiedTo: undefined,
  };
}

async function totalOf(queue: Queue): Promise<number> {
  return Object.values(await countsOf(queue)).reduce((sum, count) => sum + count, 0);
}

/** Each run is killed some time after the target has got a random number of jobs. The last one ends by itself. */
async function moveWithKills(places: Places, from: string, dice: Dice): Promise<void> {
  // Only the server's side is watched, so that the command is the host of the directory and dies with it.
  const server = await places.open(places.url);
  const moved = async () => (from === places.url ? JOBS - (await totalOf(server)) : totalOf(server));
  const marks = Array.from({ length: KILLS }, (_, n) => ((n + dice.fraction()) / KILLS) * 0.7 * JOBS);
  const startMs = performance.now();
  let kills = 0;
  for (const mark of marks) {
    const before = await moved();
    const { child, ended } = launch(places.move(from), '', LIMIT_MS);
    const isReached = async (): Promise<boolean> => {
      await sleep(JOBS / 200);
      return child.exitCode !== null || (await moved()) > Math.max(mark, before);
    };
    await until('the move has got further', isReached, LIMIT_MS);
    await sleep(dice.below(100));
    child.kill('SIGKILL');
    const { exitCode, err } = await ended;
    assert.ok(exitCode <= 0, err);
    kills += Number(exitCode === -1);
  }
  const { exitCode, err } = await launch(places.move(from), '', LIMIT_MS).ended;
  // A killed run leaves the source paused.
  assert.equal([exitCode, err.replace(/^The source is paused.*\n/, '')], [0, '']);
  assert.ok(kills > 0, 'no run was killed');
  console.log(
    `${JOBS} jobs from ${from}, ${kills} kills: ${Math.round((performance.now() - startMs) / 1_000)} s`,
  );
}

function waitingOrderOf(jobs: readonly StoredJob[]): string {
  const waiting = jobs.filter(({ state }) => state === 'waiting');
  return waiting
    .sort((one, other) => one.priority - other.priority)
    .map(({ id }) => id)
    .join();
}

testMoves('mixed jobs and schedules arrive once and unchanged', async (places, from, to) => {
  const dice = new Dice(SEED);
  const jobs = Array.from({ length: JOBS }, (_, n) => randomJob(dice, n));
  const filled = await places.open(from);
  const startMs = Date.now();
  for (let at = 0; at < JOBS; at += 500)
    assert.equal(await filled.backend.restore(jobs.slice(at, at + 500)), []);
  await filled.schedule(
    'interval',
    { everyMs: (1_000_000 * HOUR) / 10 },
    { n: 1 },
    { priority: 3, key: 'k' },
  );
  await filled.schedule('leap day', { cron: '0 3 29 2 *', timeZone: 'Asia/Tokyo' }, null, { name: 'report' });
  const schedules = await filled.schedules();
  await filled.close();

  await moveWithKills(places, from, dice);

  const [source, target] = [await places.open(from), await places.open(to)];
  assert.equal([await countsOf(source), await source.schedules()], [{}, []]);
  assert.equal(await target.schedules(), schedules);
  const arrived = (await jobsOf(target)).filter(({ tiedTo }) => tiedTo !== 'schedule');
  const tookMs = Date.now() - startMs;
  const byId = new Map(arrived.map((job) => [job.id, job]));
  assert.equal([arrived.length, byId.size], [JOBS, JOBS]);
  for (const job of jobs) {
    const copy = byId.get(job.id) as StoredJob;
    assert.ok(copy, `${job.id} is lost`);
    if (!isDeepStrictEqual(essenceOf(copy), essenceOf(job))) assert.equal(essenceOf(copy), essenceOf(job));
    // A delay is stored as a duration, so it grows by the time that storing it takes.
    const lateMs = (copy.times.due ?? 0) - (job.times.due ?? 0);
    assert.ok(lateMs >= 0 && lateMs <= tookMs, `${job.id} is due ${lateMs} ms later`);
  }
  assert.ok(waitingOrderOf(arrived) === waitingOrderOf(jobs), 'the waiting jobs have another order');
});

testStores('the jobs of plain BullMQ arrive once and in order', async (places) => {
  const plain = places.plainQueue();
  const values = Array.from({ length: JOBS }, (_, n) => n);
  for (let at = 0; at < JOBS; at += 1_000)
    await plain.addBulk(values.slice(at, at + 1_000).map((n) => ({ name: 'plain', data: { n } })));
  await moveWithKills(places, places.url, new Dice(SEED));
  assert.is(await plain.count(), 0);
  const arrived = await jobsOf(await places.open(places.dataDir));
  assert.ok(arrived.map(({ value }) => JSON.parse(String(value)).n).join() === values.join());
});

test.run();
