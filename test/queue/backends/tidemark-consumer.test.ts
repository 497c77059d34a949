import { setImmediate as settle } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { TidemarkConsumer } from '../../../src/queue/backends/tidemark/consumer.ts';
import { FakeClock, fakePlatform } from '../../engine/coordinator/environment-fixtures.ts';

const NO_JOBS = { jobs: new Uint8Array(0), losses: [] };

/** A worker that is closed while its PollJobs and a SettleJobs await their responses. */
async function closingWorker() {
  const clock = new FakeClock();
  const requests: { resolve(response: object): void; reject(error: Error): void }[] = [];
  const ignore = (): void => undefined;
  const leader = {
    session: { clock, platform: fakePlatform(clock), hold: ignore, release: ignore },
    isOpen: true,
    nowMs: () => clock.nowMs(),
    isTransient: () => true,
    attempt: () => new Promise((resolve, reject) => requests.push({ resolve, reject })),
  };
  let isStopped = false;
  const host = {
    ready: async () => undefined,
    onStopped: () => {
      isStopped = true;
    },
  };
  const options = { concurrency: 1, batchSize: 1, leaseMs: 30_000 };
  const consumer = new TidemarkConsumer(leader as never, options as never, host as never);
  await settle();
  requests[0].resolve(NO_JOBS);
  consumer.setPaused(false);
  await settle();
  const [, poll, settling] = requests;
  return { clock, poll, settling, closed: consumer.close(), isStopped: () => isStopped };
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

test.run();
