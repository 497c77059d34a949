import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { ListedJob } from '../../../src/queue/client/listing.ts';
import { Schedules } from '../../../src/queue/client/schedules.ts';
import { JobOutcome } from '../../../src/queue/protocol/queues.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';

const HOUR_MS = 3_600_000;
const DAILY = { cron: '0 8 * * *', timeZone: 'UTC' };

/** Schedules whose jobs wait at a fake leader. */
function setUp() {
  const clock = new FakeClock();
  clock.advance(7 * HOUR_MS + HOUR_MS / 2 - clock.nowMs());
  const jobs: { due: string; endsMs: number; record: unknown; attempt: number }[] = [];
  const host = {
    session: { hold: () => undefined, release: () => undefined, claim: () => () => undefined },
    encode: () => ({ value: Buffer.of(1) }),
    async send(_value: unknown, { delayMs = 0 }, headers: Readonly<Record<string, string>>) {
      const due = new Date(Number(headers['tidemark-due'])).toISOString().slice(0, 16);
      const pairs = Object.entries(headers).map(([name, value]) => [name, Buffer.from(value)]);
      const record = { key: null, value: Buffer.of(1), headers: pairs };
      jobs.push({ due, endsMs: clock.nowMs() + delayMs, record, attempt: 0 });
    },
    listing: {
      async *pages() {
        yield jobs as unknown as ListedJob[];
      },
      async settle(settled: readonly unknown[], outcome: number, { delayMs = 0 } = {}) {
        for (const job of jobs.filter((each) => settled.includes(each))) {
          if (outcome === JobOutcome.REMOVE) jobs.splice(jobs.indexOf(job), 1);
          else job.endsMs = clock.nowMs() + delayMs;
        }
        return settled.length;
      },
    },
  };
  const schedules = new Schedules(host as unknown as ConstructorParameters<typeof Schedules>[0], clock);
  const waiting = (): [due: string, hours: number][] =>
    jobs.map(({ due, endsMs }) => [due, Math.round((10 * (endsMs - clock.nowMs())) / HOUR_MS) / 10]);
  return { schedules, clock, waiting };
}

const nextIteration = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

test('a schedule follows the wall clock when that is set', async () => {
  const { schedules, clock, waiting } = setUp();
  await schedules.set('report', DAILY, 1, {});
  assert.equal(waiting(), [['1970-01-01T08:00', 0.5]]);
  const setWallClock = async (hours: number): Promise<void> => {
    clock.step(hours * HOUR_MS);
    clock.advance(1_000);
    await nextIteration();
  };
  await setWallClock(-2);
  assert.equal(waiting(), [['1970-01-01T08:00', 2.5]]);
  await setWallClock(3);
  assert.equal(waiting(), [
    ['1970-01-01T08:00', 0],
    ['1970-01-02T08:00', 23.5],
  ]);
  await setWallClock(24);
  assert.equal(waiting()[2], ['1970-01-03T08:00', 23.5]);
  schedules.close();
});

test.run();
