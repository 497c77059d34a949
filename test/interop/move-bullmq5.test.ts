// What `tidemark queues move` does with a queue that BullMQ 5 has written.
// only in interop: it needs Redis
// time limit: 180 s
import { createRequire } from 'node:module';
import { join } from 'node:path';
import type * as Bull from 'bullmq';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { tidemark } from '../cli/fixtures.ts';
import { HOUR } from '../queue/api-fixtures.ts';
import { cacheOf, installCached } from '../tools/installing.ts';
import { assertMove, jobsOf, type Places, testStores, withStore } from './move-fixtures.ts';

const YEARLY = { pattern: '0 0 1 1 *', tz: 'UTC' };

const obstacle = await installCached('bullmq5');
const loadBullMQ5 = (): typeof Bull => createRequire(join(cacheOf('bullmq5'), 'package.json'))('bullmq');

/** BullMQ 6 has dropped repeatable jobs, so its types lack these calls. */
type Queue5 = Bull.Queue & {
  add(name: string, data: unknown, options: { repeat: object; attempts?: number }): Promise<Bull.Job>;
  removeRepeatableByKey(key: string): Promise<boolean>;
};

function testBullMQ5(name: string, run: (places: Places, old: Queue5) => Promise<void>): void {
  const open = (places: Places) =>
    places.plain((options) => new (loadBullMQ5().Queue)(places.name, options) as Queue5);
  if (obstacle === undefined) testStores(name, (places) => run(places, open(places)), ['Redis']);
  else console.log(`skipped: ${name}: ${obstacle}`);
}

testBullMQ5('the jobs that BullMQ 5 has paused stay until the queue is resumed', async (places, old) => {
  await old.add('mail', 1);
  await old.pause();
  await old.add('mail', 2);
  assert.match(await assertMove(places.move(places.url), { left: 2, problems: 1 }), /'paused'.*resume\(\)/);
  await old.add('mail', 3, { delay: HOUR });
  await assertMove(places.move(places.url), { delayed: 1, left: 2, problems: 1 });
  assert.ok(await old.isPaused());

  await (await places.open(places.url)).resume();
  await assertMove(places.move(places.url), { waiting: 2 });
  const waiting = (await jobsOf(await places.open(places.dataDir))).filter(
    ({ state }) => state === 'waiting',
  );
  assert.equal(
    waiting.map(({ value }) => String(value)),
    ['1', '2'],
  );
});

testBullMQ5(
  'a job that BullMQ 5 sends to a queue that Tidemark has paused is reported',
  async (places, old) => {
    await old.add('mail', 1);
    await (await places.open(places.url)).pause();
    await old.add('mail', 2);
    await assertMove(places.move(places.url), { waiting: 1, left: 1, problems: 1 });
  },
);

testBullMQ5('a repeatable job stays, and the scheduler that replaces it moves', async (places, old) => {
  const data = { format: 'pdf' };
  const { repeatJobKey = '' } = await old.add('report', data, { repeat: YEARLY });
  const err = await assertMove(places.move(places.url), { left: 1, problems: 1 });
  assert.match(err, new RegExp(`${repeatJobKey}.*'report'.*upsertJobScheduler`));
  assert.equal(
    (await old.getDelayed()).map((job) => job.data),
    [data],
  );

  await old.removeRepeatableByKey(repeatJobKey);
  await old.upsertJobScheduler('report', YEARLY, { data });
  await assertMove(places.move(places.url), { schedules: 1 });
  const moved = await (await places.open(places.dataDir)).schedules();
  assert.equal(
    moved.map(({ name, value }) => [name, value]),
    [['report', data]],
  );
});

testBullMQ5(
  'a repeatable job that has run stays if it would lose options or a limit',
  async (places, old) => {
    const ticks = [
      await old.add('value', { format: 'pdf' }, { repeat: YEARLY }),
      await old.add('options', { format: 'pdf' }, { repeat: YEARLY, attempts: 3 }),
      await old.add('limit', {}, { repeat: { ...YEARLY, limit: 3 } }),
      await old.upsertJobScheduler('scheduler', YEARLY),
    ];
    const worker = places.plain((options) => new (loadBullMQ5().Worker)(places.name, null, options));
    for (const tick of ticks) {
      await tick.promote();
      await (await worker.getNextJob('token')).moveToCompleted(null, 'token', false);
    }
    await assertMove(places.move(places.url), { schedules: 2, left: 2, problems: 2 });
    assert.equal((await old.getDelayed()).map(({ name }) => name).sort(), ['limit', 'options']);
    const moved = await (await places.open(places.dataDir)).schedules();
    assert.equal(
      moved.map(({ value }) => value),
      [{ format: 'pdf' }, {}],
    );
  },
);

testBullMQ5(
  'a repeatable job that BullMQ 6 cannot read stops the move before its pause',
  async (places, old) => {
    await old.add('mail', 1);
    // BullMQ 5.1 stores the schedule of a repeatable job as nothing but this key.
    const key = 'report::::0 0 1 1 *';
    await withStore(places, (store) =>
      store.runLua('addKey', "redis.call('ZADD', KEYS[1], 1, ARGV[1])", [old.toKey('repeat'), key]),
    );
    const { exitCode, err } = await tidemark(...places.move(places.url));
    assert.equal([exitCode, err.includes(key), await old.isPaused()], [1, true, false], err);
    await old.removeRepeatableByKey(key);
    await assertMove(places.move(places.url), { waiting: 1 });
  },
);

test.run();
