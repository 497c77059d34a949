import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CloseDeadline } from '../../../src/engine/client/close-deadline.ts';
import { closeInTime, HostWatch, inTime } from '../../../src/engine/client/host-watch.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import { FakeClock } from '../coordinator/environment-fixtures.ts';

const SILENCE_MS = 8_000;
const BUSY_MS = 20_000;
/** The first check sends the ping, and the one after the silence gives up. */
const GIVES_UP_MS = SILENCE_MS + 200;

const never = (): Promise<never> => new Promise(() => undefined);

/** Watches a host that does not respond, unless `changes` say otherwise. */
function watching(changes: Partial<HostWatch['host']> = {}) {
  const clock = new FakeClock();
  const error = () => new TidemarkError('HOST_UNAVAILABLE', 'It is silent.');
  const host = { ping: never, isRunning: () => false, error, ...changes };
  /** Lets time pass, for a minute at most. Resolves to when the wait has ended, and the code of its error. */
  async function outcomeOf(wait: Promise<TidemarkError | undefined>): Promise<unknown> {
    const startMs = clock.nowMs();
    let outcome: unknown;
    void wait.then((result) => {
      outcome = [clock.nowMs() - startMs, result?.code];
    });
    while (outcome === undefined && clock.nowMs() - startMs < 60_000) {
      clock.advance(100);
      await yieldToEventLoop();
    }
    return outcome ?? 'pending';
  }
  return { clock, watch: new HostWatch(clock, host, SILENCE_MS, BUSY_MS), outcomeOf };
}

test('a wait ends when the host has been silent for the limit, and the next step of a close does not wait again', async () => {
  const { watch, outcomeOf } = watching();
  assert.equal(await outcomeOf(watch.wait(never())), [GIVES_UP_MS, 'HOST_UNAVAILABLE']);
  assert.is(watch.isSilent, true);
  assert.equal(await outcomeOf(watch.wait(never())), [100, 'HOST_UNAVAILABLE']);
});

test('a host that responds may take any time', async () => {
  const { watch, outcomeOf } = watching({ ping: async () => undefined });
  assert.is(await outcomeOf(watch.wait(never())), 'pending');
  assert.is(watch.isSilent, false);
});

test('the silence of a host whose other threads run counts only after the limit for a busy one', async () => {
  const { watch, outcomeOf } = watching({ isRunning: () => true });
  assert.equal(await outcomeOf(watch.wait(never())), [BUSY_MS + SILENCE_MS, 'HOST_UNAVAILABLE']);
});

test('a full disk counts as silence, and is the error', async () => {
  const full = new TidemarkError('KAFKA_STORAGE_ERROR', 'The disk is full.');
  const { watch, outcomeOf } = watching({ ping: async () => full, isRunning: () => true });
  assert.equal(await outcomeOf(watch.wait(never())), [GIVES_UP_MS, 'KAFKA_STORAGE_ERROR']);
});

test('a stall of the waiting thread counts as one second of silence', async () => {
  const { clock, watch, outcomeOf } = watching();
  const wait = watch.wait(never());
  clock.advance(100);
  clock.lag(SILENCE_MS);
  assert.equal(await outcomeOf(wait), [SILENCE_MS - 1_000 + 100, 'HOST_UNAVAILABLE']);
});

test('a host that was missing during an earlier wait gets the whole limit again', async () => {
  const { clock, watch, outcomeOf } = watching({
    ping: () => Promise.reject(new Error('There is no host.')),
  });
  for (let round = 0; round < 2; round++) {
    assert.equal(await outcomeOf(watch.wait(never())), [GIVES_UP_MS, 'HOST_UNAVAILABLE']);
    clock.advance(1_100);
  }
});

test('a close ends two seconds after its timeout, although the host responds', async () => {
  const session = watching({ ping: async () => undefined });
  const deadline = new CloseDeadline(session.clock);
  deadline.limit({ timeoutMs: 500 });
  assert.equal(await session.outcomeOf(closeInTime(session, never(), deadline)), [2_500, 'CLOSED']);
});

test('a close whose thread was blocked beyond the deadline still gets its two seconds', async () => {
  const session = watching({ ping: async () => undefined });
  const deadline = new CloseDeadline(session.clock);
  deadline.limit({ timeoutMs: 500 });
  const closed = closeInTime(session, never(), deadline);
  session.clock.lag(5_000);
  assert.equal(await session.outcomeOf(closed), [2_000, 'CLOSED']);
});

test('a step of a call ends one second after the time that the call has left', async () => {
  const session = watching();
  const step = inTime(session, never(), 500).catch((error) => error);
  assert.equal(await session.outcomeOf(step), [1_500, 'HOST_UNAVAILABLE']);
});

test.run();
