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

function played() {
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
  const answers = new LostResponses({ session, topic: 'q', worker: 'w', known: () => known });
  return { answers, known, requests, list };
}

test('jobs that nobody knows are given back', async () => {
  const { answers, requests, list } = played();
  answers.suspect([0]);
  const looked = answers.check();
  list();
  await looked;
  assert.equal(requests, ['ListJobs', 'SettleJobs']);
});

test('a job is kept if its answer comes together with the list', async () => {
  const { answers, known, requests, list } = played();
  let answer: () => void = () => undefined;
  const asked = new Promise<void>((resolve) => {
    answer = resolve;
  });
  const received = answers.watch([0], asked).then(async () => {
    // The worker reads the records first.
    for (let turns = 0; turns < 10; turns++) await null;
    known.add('5 1');
  });
  answers.suspect([0]);
  const looked = answers.check();
  answer();
  list();
  await Promise.all([received, looked]);
  assert.equal(requests, ['ListJobs']);
  answers.close();
});

test('after close() nothing is looked for', async () => {
  const { answers, requests } = played();
  answers.close();
  await answers.watch([0], Promise.reject(new Error('cut off'))).catch(() => undefined);
  await new Promise((resolve) => setTimeout(resolve, 700));
  assert.equal(requests, []);
});

test.run();
