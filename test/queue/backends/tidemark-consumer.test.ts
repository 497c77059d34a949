import { setImmediate as settle } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { TidemarkConsumer } from '../../../src/queue/backends/tidemark/consumer.ts';
import type { Lease } from '../../../src/queue/client/backend.ts';
import { Encoder, NO_BODY } from '../../../src/queue/core/codec.ts';
import { DEFAULT_JOB_OPTIONS } from '../../../src/queue/core/job-options.ts';
import { readReports } from '../../../src/queue/protocol/requests.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { FakeClock, fakePlatform } from '../../engine/coordinator/environment-fixtures.ts';

const NO_JOBS = { jobs: new Uint8Array(0), losses: [] };

/** A worker whose PollJobs and a SettleJobs await their responses. It cannot read the steps of its jobs. */
async function waitingWorker() {
  const clock = new FakeClock();
  const requests: { reports?: Uint8Array; resolve(response: object): void; reject(error: Error): void }[] =
    [];
  const ignore = (): void => undefined;
  const leader = {
    session: { clock, platform: fakePlatform(clock), hold: ignore, release: ignore },
    isOpen: true,
    nowMs: () => clock.nowMs(),
    isTransient: () => true,
    attempt: (_api: unknown, request: object) =>
      new Promise((resolve, reject) => requests.push({ ...request, resolve, reject })),
  };
  let isStopped = false;
  const host = {
    flush: async () => undefined,
    ready: async () => undefined,
    readEntries: () => Promise.reject(new TidemarkError('CORRUPT_MESSAGE', 'The repair is postponed.')),
    onStopped: () => {
      isStopped = true;
    },
  };
  const leases: Lease[] = [];
  const options = {
    concurrency: 1,
    batchSize: 1,
    leaseMs: 30_000,
    onWarning: ignore,
    warnThrottled: ignore,
    run: (started: Lease[]) => leases.push(...started),
  };
  const consumer = new TidemarkConsumer(leader as never, options as never, host as never);
  await settle();
  requests[0].resolve(NO_JOBS);
  consumer.setPaused(false);
  await settle();
  const [, poll, settling] = requests;
  return { clock, poll, settling, consumer, requests, leases, isStopped: () => isStopped };
}

async function closingWorker() {
  const worker = await waitingWorker();
  return { ...worker, closed: worker.consumer.close() };
}

test('a closing worker waits ten seconds for a leader that does not respond', async () => {
  const { clock, closed, isStopped } = await closingWorker();
  clock.advance(9_999);
  assert.not(isStopped());
  clock.advance(1);
  assert.ok(isStopped());
  await closed;
});

test('a closing worker whose poll fails stops only after the response to its reports', async () => {
  const { poll, settling, isStopped } = await closingWorker();
  poll.reject(new TidemarkError('UNKNOWN_MEMBER_ID', 'The worker has left.'));
  await settle();
  assert.not(isStopped());
  settling.resolve(NO_JOBS);
  await settle();
  assert.ok(isStopped());
});

test('a job whose steps wait for a repair is released, and does not fail', async () => {
  const { settling, requests, leases } = await waitingWorker();
  const [lease, attempt, waitedMs, entries] = [0, 1, 0, 1];
  const job = new Encoder().number(lease).number(attempt).data('id').data(undefined);
  job.data(DEFAULT_JOB_OPTIONS.text).data(NO_BODY).number(waitedMs).number(entries);
  settling.resolve({ ...NO_JOBS, jobs: job.written });
  await settle();
  await assertRejected(leases[0].readSteps(), 'CORRUPT_MESSAGE');
  await settle();
  const sent = requests.flatMap(({ reports }) => (reports === undefined ? [] : readReports(reports)));
  assert.equal(
    sent.map(({ report }) => report.type),
    ['released'],
  );
});

test.run();
