import { Cron } from 'croner';
import * as assert from 'uvu/assert';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import {
  countsOf,
  eventsOf,
  fieldsOf,
  HeldJobs,
  HOUR,
  ignore,
  NO_BACKOFF,
  untilState,
} from '../api-fixtures.ts';
import { epochMs, sleep, until } from '../time.ts';
import { everywhere, type Features, refused } from './trial.ts';

export const schedules: Features = {
  Schedules: {
    'a schedule sends jobs after its queue object has closed': everywhere({}, async (queue, other) => {
      await queue.schedule('often', { everyMs: HOUR }, 'replaced');
      await queue.schedule('often', { everyMs: 100 }, 'tick', { key: 'k', priority: 2 });
      await queue.close();
      const held = new HeldJobs();
      held.release();
      other.process(held.handler);
      await held.started(2);
      const [{ name, value, priority, key }] = held.jobs;
      assert.equal([name, value, priority, key], ['often', 'tick', 2, 'k']);
      assert.equal(
        (await other.schedules()).map((schedule) => [schedule.name, schedule.everyMs, schedule.value]),
        [['often', 100, 'tick']],
      );
      assert.equal([await other.unschedule('often'), await other.unschedule('often')], [true, false]);
      assert.equal(await other.schedules(), []);
    }),

    async 'an invalid schedule is rejected, and the one with its name stays'({ open }) {
      const queue = await open();
      await queue.schedule('s', { everyMs: HOUR }, 'good');
      const rules = [
        ...['every day', '61 * * * *', '0 0 30 2 *', '', 5].map((cron) => ({ cron })),
        ...[0, -1, 1.5, '1h'].map((everyMs) => ({ everyMs })),
        { cron: '0 3 * * *', timeZone: 'Mars/Olympus' },
        { cron: '0 3 * * *', everyMs: HOUR },
        { pattern: '0 3 * * *' },
        {},
        '0 3 * * *',
        { cron: '0 0 0 1 1 * 2001' },
        undefined,
      ];
      for (const rule of rules)
        await assertRejected(queue.schedule('s', rule as never, 'bad'), 'INVALID_ARGUMENT');
      assert.equal(
        (await queue.schedules()).map(({ everyMs, value }) => [everyMs, value]),
        [[HOUR, 'good']],
      );
    },

    async 'intervals count from 1970, cron keeps to its time zone, and setting a schedule again keeps its tick'({
      open,
      differs,
    }) {
      const queue = await open();
      const year = 365 * 24 * HOUR;
      for (const value of ['first', 'second']) {
        await queue.schedule('a:b', { everyMs: year }, value);
        await queue.schedule('new year', { cron: '0 3 1 1 *', timeZone: 'Asia/Tokyo' }, value);
      }
      const [interval, { nextAt = 0, ...cron }, ...others] = await queue.schedules();
      assert.equal(
        [interval, others],
        [{ name: 'a:b', everyMs: year, value: 'second', nextAt: Math.ceil(epochMs() / year) * year }, []],
      );
      assert.equal(cron, { name: 'new year', cron: '0 3 1 1 *', timeZone: 'Asia/Tokyo', value: 'second' });
      assert.match(new Date(nextAt).toISOString(), '-12-31T18:00:00.000Z');
      assert.equal(await countsOf(queue), differs<object>({}, { delayed: 2 }));
      assert.is(await queue.remove({}), 0);
      await Promise.all([queue.unschedule('a:b'), queue.unschedule('new year')]);
      assert.equal(await countsOf(queue), {});
    },

    async 'a schedule fires without a worker, and its jobs stay after unschedule()'({ open, differs }) {
      const queue = await open();
      await queue.schedule('often', { everyMs: 100 }, 'tick');
      await until('it has fired', async () => (await queue.stats()).waiting >= differs(3, 1));
      await sleep(200);
      await queue.unschedule('often');
      assert.is(Math.min((await queue.stats()).waiting, 3), differs(3, 1));
    },

    async 'no change of jobs moves the next tick of a schedule'({ open }) {
      const queue = await open();
      await queue.schedule('yearly', { cron: '0 0 1 1 *' }, 'tick');
      const before = [await queue.schedules(), await queue.list()];
      assert.equal([await queue.promote({}), await queue.cancel({})], [0, 0]);
      for (const { id } of await queue.list()) {
        await assertRejected(queue.promote(id), 'INVALID_JOB_STATE');
        await assertRejected(queue.reschedule(id, { delayMs: 1 }), 'INVALID_JOB_STATE');
      }
      assert.equal([await queue.schedules(), await queue.list()], before);
    },

    async 'the jobs of a schedule have its options, and an id with their tick'({ open, differs }) {
      const queue = await open();
      await queue.schedule('often', { everyMs: 100 }, 'tick', {
        name: 'n',
        attempts: 2,
        timeoutMs: 5,
        ...NO_BACKOFF,
      });
      const events = await eventsOf(queue);
      queue.process(({ signal }) => new Promise((resolve) => signal.addEventListener('abort', resolve)));
      await until('a job has failed', () => events.some((event) => event.startsWith('failed')));
      await queue.unschedule('often');
      const [{ id, times }] = await queue.list({ state: 'failed' });
      assert.match(id, differs(/^often@.+00Z$/, /^often@.+Z$/));
      assert.ok(times.sent >= Date.parse(id.slice('often@'.length)), 'The job was sent before its tick.');
      assert.equal(await fieldsOf(queue, id, 'name', 'errors'), ['n', ['JOB_TIMED_OUT', 'JOB_TIMED_OUT']]);
      assert.is(await queue.remove(id), true);
    },

    async 'a job of a schedule can be cancelled once it has started, and the schedule goes on'({ open }) {
      const queue = await open({ backoff: { baseMs: HOUR, maxMs: HOUR } });
      await queue.schedule('often', { everyMs: 100 }, 'tick');
      const ids: string[] = [];
      queue.process(({ id }) => Promise.reject(new Error(`tick ${ids.push(id)}`)));
      await until('a tick has run', () => ids.length > 0);
      await untilState(queue, ids[0], 'delayed');
      assert.is(await queue.cancel(ids[0]), true);
      const { length } = ids;
      await until('two more ticks have run', () => ids.length >= length + 2);
    },

    async 'a paused queue with a worker gets the ticks of a schedule, and expires its jobs'({
      open,
      differs,
    }) {
      const queue = await open();
      await queue.pause();
      queue.process(ignore);
      await queue.send('a', { id: 'a', expiresInMs: 1 });
      await queue.schedule('often', { everyMs: 100 }, 'tick');
      const ticks = async () => (await queue.list({ state: 'waiting', name: 'often' })).map(({ id }) => id);
      await until('it has fired', async () => (await ticks()).length >= differs(3, 1));
      await sleep(200);
      const ids = await ticks();
      assert.is(Math.min(ids.length, 3), differs(3, 1));
      assert.is((await queue.get('a'))?.state, differs('cancelled', 'waiting'));
      assert.is(
        await queue.cancel(ids[0]).catch(({ code }) => code),
        differs<unknown>(true, 'INVALID_JOB_STATE'),
      );
    },

    async 'a tick that summer time skips fires at the moment of the change'({ open }) {
      const queue = await open();
      await queue.schedule('s', { cron: '30 2 * 3 0L', timeZone: 'Europe/Berlin' }, 'a');
      const [{ nextAt = 0 }] = await queue.schedules();
      assert.match(new Date(nextAt).toISOString(), 'T01:00:00.000Z');
    },

    async 'a cron expression that only Tidemark can parse goes on after its first tick'({ open }) {
      const queue = await open();
      await queue.schedule('s', { cron: '* * * * * +0-6,7' }, 'a');
      const worker = queue.process(ignore);
      await until('two ticks have run', async () => (await queue.stats()).completed >= 2);
      await worker.close();
      assert.equal(queue.warnings, []);
    },

    async 'a cron expression has the same next tick in each place'({ open }) {
      const queue = await open();
      const crons = [
        '0 0 L 2 *',
        '0 0 * 2 5#3',
        '0 0 * 2 5L',
        '30 0 0 13 2 FRI',
        '0 0 * FEB 7',
        '@yearly',
        '0 0 29 2 *',
        '0 0 * 2 FRI#L',
        '0 0 * 2 SAT-SUN',
        '0 0 * 2 1#1,5#3',
        '0 0 * 2 0,7',
        '0 0 15W 2 *',
        '0 0 13 * +FRI',
      ];
      for (const cron of crons) {
        await queue.schedule('s', { cron, timeZone: 'Europe/Berlin' }, 'a');
        const [{ nextAt }] = await queue.schedules();
        assert.is(
          nextAt,
          new Cron(cron, { timezone: 'Europe/Berlin' }).nextRun(new Date(epochMs()))?.getTime(),
          cron,
        );
      }
    },
  },

  'Cron expressions with a year': refused(/cron expression/, {
    async 'a cron expression may have a year'({ open }) {
      const queue = await open();
      await queue.schedule('s', { cron: '0 0 0 1 1 * 2099' }, 'a');
      assert.is((await queue.schedules()).length, 1);
    },
  }),
};
