import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Session } from '../../../src/engine/client/session.ts';
import { LostResponses } from '../../../src/queue/client/lost-responses.ts';
import { type listJobs, settleJobs } from '../../../src/queue/protocol/queues.ts';

/** Workers hold the jobs 4 and 5, at their first attempts. The leader lists one at a time. */
const HELD = [
  { firstOffset: 4, lastOffset: 4, attempt: 1, worker: 'other' },
  { firstOffset: 5, lastOffset: 5, attempt: 1, worker: 'w' },
];

function setUp() {
  const known = new Set<string>();
  const requests: string[] = [];
  let list: () => void = () => undefined;
  const listed = new Promise<void>((resolve) => {
    list = resolve;
  });
  const link = {
    request: async (
      api: typeof listJobs | typeof settleJobs,
      { partitions }: { partitions: { fromOffset: number }[] },
    ) => {
      if (!requests.includes(api.name)) requests.push(api.name);
      if (api === settleJobs) return {};
      await listed;
      const jobs = HELD.filter(({ firstOffset }) => firstOffset >= partitions[0].fromOffset).slice(0, 1);
      return { partitions: [{ partition: 0, errorCode: 0, jobs }] };
    },
  };
  const session = {
    metadata: { known: () => ({ partitions: [{ leader: 1 }] }) },
    requireLink: () => link,
  } as unknown as Session;
  const responses = new LostResponses({ session, topic: 'q', worker: 'w', known: () => known });
  return { responses, known, requests, list };
}

test('unknown jobs are given back', async () => {
  const { responses, requests, list } = setUp();
  responses.suspect([0]);
  const looked = responses.check();
  list();
  await looked;
  assert.equal(requests, ['ListJobs', 'SettleJobs']);
});

test('a job is kept if its response comes together with the list', async () => {
  const { responses, known, requests, list } = setUp();
  let respond: () => void = () => undefined;
  const asked = new Promise<void>((resolve) => {
    respond = resolve;
  });
  const received = responses.watch([0], asked).then(async () => {
    // The worker reads the records first.
    for (let iterations = 0; iterations < 10; iterations++) await null;
    known.add('5 1');
  });
  responses.suspect([0]);
  const looked = responses.check();
  respond();
  list();
  await Promise.all([received, looked]);
  assert.equal(requests, ['ListJobs']);
  responses.close();
});

test('after close() nothing is looked for', async () => {
  const { responses, requests } = setUp();
  responses.close();
  await responses.watch([0], Promise.reject(new Error('cut off'))).catch(() => undefined);
  await new Promise((resolve) => setTimeout(resolve, 700));
  assert.equal(requests, []);
});

test.run();
