import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Session } from '../../../src/engine/client/session.ts';
import { errorNumber, TidemarkError } from '../../../src/engine/common/errors.ts';
import { HeldJob } from '../../../src/queue/client/held-job.ts';
import { settingsOf } from '../../../src/queue/client/queue-options.ts';
import { Settlements } from '../../../src/queue/client/settlements.ts';
import { JobOutcome } from '../../../src/queue/protocol/queues.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';

interface SentRun {
  readonly firstOffset: number;
  readonly lastOffset: number;
  readonly outcome: number;
}
type FakeResponse = number[] | TidemarkError;

/** A leader of one partition that responds as the test says: with an error code for each run, or not at all. */
function setUp(responses: FakeResponse[] = [], isOrdered = false) {
  const requests: string[][] = [];
  const lost: string[] = [];
  let resume: () => void = () => undefined;
  const link = {
    request: async (_: unknown, { partitions }: { partitions: { jobs: SentRun[] }[] }) => {
      const { jobs } = partitions[0];
      requests.push(
        jobs.map(({ firstOffset, lastOffset, outcome }) => `${firstOffset}-${lastOffset} ${outcome}`),
      );
      await new Promise((resolve) => setImmediate(resolve));
      const response = responses.shift() ?? jobs.map(() => 0);
      if (response instanceof TidemarkError) throw response;
      return { partitions: [{ partition: 0, errorCode: 0, jobErrorCodes: response }] };
    },
  };
  const session = {
    isOpen: true,
    deliveryTimeoutMs: 1_000,
    hold: () => undefined,
    release: () => undefined,
    metadata: { known: () => ({ partitions: [{ leader: 1 }] }) },
    requireLink: () => link,
    retries: {
      waitAfter: (_: number, retried: { resume(): void }) => {
        resume = () => retried.resume();
      },
    },
  } as unknown as Session;
  const settlements = new Settlements({
    session,
    topic: 'q',
    worker: 'w',
    isOrdered,
    lost: ({ id }) => lost.push(id),
    over: () => undefined,
    warn: () => undefined,
  });
  const grant = {
    settlements,
    jobs: [],
    held: 10,
    untilMs: Number.POSITIVE_INFINITY,
    settings: settingsOf({}),
  };
  const jobs = Array.from({ length: 10 }, (_, offset) => {
    const record = { topic: 'q', partition: 0, offset, timestamp: 0, key: null, value: null, headers: [] };
    return new HeldJob(record, `0-${offset}`, 1, grant);
  });
  return { settlements, jobs, requests, lost, resume: () => resume() };
}

const { DONE, RETRY } = JobOutcome;
const REJECTED = errorNumber('INVALID_RECORD_STATE');

test('jobs that are done in any order travel as few runs', async () => {
  const { settlements, jobs, requests } = setUp();
  for (const n of [3, 1, 2, 7, 0, 8]) jobs[n].decide(DONE);
  jobs[4].decide(RETRY, 100);
  await settlements.settled();
  assert.equal(requests, [[`0-3 ${DONE}`, `4-4 ${RETRY}`, `7-8 ${DONE}`]]);
});

test('jobs that are done wait a little for others, unless others wait for them', async () => {
  const { jobs, requests } = setUp();
  jobs[0].decide(DONE);
  await new Promise((resolve) => setImmediate(resolve));
  jobs[1].decide(DONE);
  assert.equal(requests, []);
  await new Promise((resolve) => setTimeout(resolve, 50));
  assert.equal(requests, [[`0-1 ${DONE}`]]);
  jobs[2].decide(DONE);
  await jobs[3].settle(DONE);
  assert.equal(requests[1], [`2-3 ${DONE}`]);
  const ordered = setUp([], true);
  ordered.jobs[0].decide(DONE);
  await Promise.resolve();
  assert.equal(ordered.requests, [[`0-0 ${DONE}`]]);
});

test('what is decided while a request is under way goes with the next one', async () => {
  const { settlements, jobs, requests } = setUp([], true);
  jobs[0].decide(DONE);
  await Promise.resolve();
  for (const n of [1, 2, 3]) {
    await Promise.resolve();
    jobs[n].decide(DONE);
  }
  await settlements.settled();
  assert.equal(requests, [[`0-0 ${DONE}`], [`1-3 ${DONE}`]]);
});

test('a rejected run is sent again job by job, so that only the lost one is lost', async () => {
  const { settlements, jobs, requests, lost } = setUp([[REJECTED], [0, REJECTED, 0]]);
  for (const n of [0, 1, 2]) jobs[n].decide(DONE);
  await settlements.settled();
  assert.equal(requests[1], [`0-0 ${DONE}`, `1-1 ${DONE}`, `2-2 ${DONE}`]);
  assert.equal(lost, ['0-1']);
});

test('a job that its worker has got again meanwhile is settled at the new attempt', async () => {
  const { settlements, jobs, requests, lost } = setUp([[REJECTED]]);
  const acknowledged = jobs[0].settle(DONE);
  await Promise.resolve();
  assert.is(requests.length, 1);
  jobs[0].attempt = 2;
  await acknowledged;
  await settlements.settled();
  assert.equal([requests.length, lost], [2, []]);
});

test('a settlement whose response was lost is sent again, and counts as done if the leader has it already', async () => {
  const error = new TidemarkError('BROKER_FAILED', 'It died.');
  const { settlements, jobs, requests, lost, resume } = setUp([error, [REJECTED]]);
  const acknowledged = jobs[0].settle(DONE);
  await new Promise((resolve) => setTimeout(resolve, 20));
  resume();
  await acknowledged;
  await settlements.settled();
  assert.is(requests.length, 2);
  assert.equal(lost, []);
});

test('a job that is done is not lost because its renewal comes late', async () => {
  const { settlements, jobs, lost, resume } = setUp([
    new TidemarkError('BROKER_FAILED', 'It died.'),
    [0, REJECTED],
  ]);
  jobs[0].renew(1_000);
  await Promise.resolve();
  jobs[0].decide(DONE);
  await new Promise((resolve) => setTimeout(resolve, 20));
  resume();
  await settlements.settled();
  assert.equal(lost, []);
});

test('settlements end if their partition is gone, and others are sent', async () => {
  const { settlements, jobs, requests } = setUp();
  const { grant, record } = jobs[0];
  const gone = new HeldJob({ ...record, partition: 1 }, '1-0', 1, grant);
  const acknowledged = [gone.settle(DONE), jobs[0].settle(DONE)] as const;
  await assertRejected(acknowledged[0], 'CLOSED');
  await acknowledged[1];
  await settlements.settled();
  assert.equal(requests, [[`0-0 ${DONE}`]]);
});

test('a job is settled once; a late settlement is rejected', async () => {
  const { jobs } = setUp([[REJECTED]]);
  await assertRejected(jobs[0].settle(DONE), 'INVALID_RECORD_STATE');
  await assertRejected(jobs[0].settle(DONE), 'INVALID_RECORD_STATE');
  assert.is(jobs[1].signal.aborted, false);
  jobs[1].lose();
  assert.is(jobs[1].signal.aborted, true);
  await assertRejected(jobs[1].extend(100), 'INVALID_RECORD_STATE');
});

test.run();
