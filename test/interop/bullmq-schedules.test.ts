// Changing a schedule on BullMQ while a worker takes its tick.
// only in interop: it needs Redis and PostgreSQL
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { prepareSchedule } from '../../src/queue/backends/bullmq/schedules.ts';
import type { Store } from '../../src/queue/backends/bullmq/store.ts';
import { DEFAULT_JOB_OPTIONS } from '../../src/queue/core/job-options.ts';
import { HOUR } from '../queue/api-fixtures.ts';
import { sleep, until } from '../threads/fixtures.ts';
import { type Places, testStores, withStore } from './move-fixtures.ts';

const EVERY_SECOND = { cron: '* * * * * *', timeZone: 'UTC' };

/** Sets the schedule 's', and calls `interfere` once, just before the change goes to the server. */
function changeSchedule(
  places: Places,
  rule: { everyMs: number } | typeof EVERY_SECOND,
  interfere: (store: Store) => Promise<unknown>,
  ready: () => Promise<unknown> = async () => undefined,
): Promise<void> {
  return withStore(places, async (store) => {
    const backend = (await store.queue.jobScheduler).getBackend();
    const add = backend.addJobScheduler.bind(backend);
    backend.addJobScheduler = async (...args) => {
      backend.addJobScheduler = add;
      await interfere(store);
      return add(...args);
    };
    const value = btoa('"new"');
    await ready();
    await prepareSchedule(
      store,
      { name: 's', rule, key: undefined, options: DEFAULT_JOB_OPTIONS.text, value },
      true,
    )();
  });
}

/** Waits until the wall clock is this far into a second. */
const untilMillisecond = (ms: number) => sleep((1_000 + ms - (Date.now() % 1_000)) % 1_000);

for (const count of [10, 0])
  testStores(
    `a due tick runs once if a worker takes it during a change, with ${count} kept`,
    async (places) => {
      const queue = await places.open(places.url, { keep: { completed: { count } } });
      await queue.schedule('s', { everyMs: 100 }, 'old');
      await sleep(110);
      const ids: string[] = [];
      await changeSchedule(places, { everyMs: 1_000 * HOUR }, async () => {
        const worker = queue.process(({ id }) => void ids.push(id));
        await until('the tick has run', () => ids.length > 0);
        await worker.close();
      });
      const waiting = (await queue.list({ state: 'waiting' })).map(({ id }) => id);
      assert.equal([...new Set([...ids, ...waiting])], [...ids, ...waiting]);
      assert.equal((await queue.schedules())[0].value, 'new');
    },
  );

testStores('a due tick that no worker has taken outlives a change', async (places) => {
  const queue = await places.open(places.url);
  await queue.schedule('s', { everyMs: 100 }, 'old');
  await sleep(110);
  await queue.schedule('s', { everyMs: 1_000 * HOUR }, 'new');
  assert.equal(
    (await queue.list({ state: 'waiting' })).map(({ value }) => value),
    ['old'],
  );
});

testStores('a tick of both rules runs once if it becomes due during the change', async (places) => {
  const queue = await places.open(places.url);
  await queue.schedule('s', EVERY_SECOND, 'old');
  const ids: string[] = [];
  const worker = queue.process(({ id }) => void ids.push(id));
  await changeSchedule(
    places,
    EVERY_SECOND,
    () => sleep(300),
    () => untilMillisecond(850),
  );
  const { length } = ids;
  await until('another tick has run', () => ids.length > length);
  await worker.close();
  assert.equal([...new Set(ids)], ids);
});

testStores('a slow change succeeds although a worker has just taken its first tick', async (places) => {
  const queue = await places.open(places.url);
  // Unlike a worker, this does not add the next tick.
  const takeTick = ({ backend }: Store) =>
    until('the tick is taken', async () => Boolean((await backend.moveToActive('token'))[0]));
  await changeSchedule(places, EVERY_SECOND, takeTick, async () => {
    await untilMillisecond(300);
    await queue.schedule('s', EVERY_SECOND, 'old');
  });
  assert.equal([(await queue.schedules())[0].value, (await queue.stats()).running], ['new', 1]);
});

test.run();
