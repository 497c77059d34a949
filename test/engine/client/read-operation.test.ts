import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Link } from '../../../src/engine/client/link.ts';
import { ReadOperation } from '../../../src/engine/client/read-operation.ts';
import { Retries, type Session, type SessionListener } from '../../../src/engine/client/session.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import type { FetchResponse } from '../../../src/engine/shared/client-requests.ts';
import { FakeClock, fakePlatform } from '../coordinator/environment-fixtures.ts';
import { assertRejected, outcomeOf } from './error-assertions.ts';

/** A session whose brokers respond to every fetch with the same error. */
class RejectingSession {
  readonly listeners = new Set<SessionListener>();
  readonly clock = new FakeClock();
  readonly retries = new Retries(fakePlatform(this.clock));
  readonly isOpen = true;
  readonly metadata: { known(): unknown };
  holders = 0;
  fetches = 0;
  readonly #error: FetchResponse['error'];

  constructor(error: FetchResponse['error'], replicas: readonly number[]) {
    this.#error = error;
    const info = { topic: 't', partition: 0, id: 0, leader: 1, epoch: 0, replicas, isr: replicas };
    this.metadata = { known: () => ({ partitions: [info] }) };
  }

  listen(listener: SessionListener): void {
    this.listeners.add(listener);
  }

  unlisten(listener: SessionListener): void {
    this.listeners.delete(listener);
  }

  tickSoon(): void {}

  hold(): void {
    this.holders++;
  }

  release(): void {
    this.holders--;
  }

  ref(): void {}

  topicId(): undefined {}

  isReplaced(): boolean {
    return false;
  }

  rackOf(): null {
    return null;
  }

  link(): Pick<Link, 'fetch'> {
    const bounds = { hwm: 0, logStart: 0, from: 0, to: 0 };
    const response = { error: this.#error, ...bounds, aborted: [], bytes: new Uint8Array(0) };
    return {
      fetch: (_request, take) => {
        this.fetches++;
        queueMicrotask(() => take(response));
        return () => undefined;
      },
    };
  }
}

function readFrom(session: RejectingSession, broker: number | undefined, timeoutMs: number): ReadOperation {
  const request = { topic: 't', partition: 0, offset: 0, maxBytes: 1, waitMs: 0, timeoutMs, broker };
  const options = { rack: undefined, isolation: 'read_committed' } as const;
  return new ReadOperation(session as unknown as Session, { ...request, ...options });
}

for (const error of ['CORRUPT_MESSAGE', 'KAFKA_STORAGE_ERROR'] as const) {
  test(`a read from a named broker fails at once with ${error}, and names another replica`, async () => {
    const session = new RejectingSession(error, [1, 2]);
    await assertRejected(readFrom(session, 1, 60_000).result, error, /broker: 2/);
    assert.equal([session.fetches, session.holders, session.listeners.size], [1, 0, 0]);
  });
}

test('a read of a corrupt log without another replica says that its repair is postponed', async () => {
  const session = new RejectingSession('CORRUPT_MESSAGE', [1]);
  await assertRejected(readFrom(session, undefined, 60_000).result, 'CORRUPT_MESSAGE', /postponed/);
});

test('a read tries its leader again until the session ends, and has no other end than that', async () => {
  const session = new RejectingSession('NOT_LEADER_OR_FOLLOWER', [1, 2]);
  const { result } = readFrom(session, undefined, 60_000);
  const outcome = outcomeOf(result);
  for (let fetches = 1; fetches <= 3; fetches++) {
    await yieldToEventLoop();
    assert.is(session.fetches, fetches);
    session.clock.advance(1_000);
  }
  await yieldToEventLoop();
  for (const listener of session.listeners) {
    listener.ended(new TidemarkError('CLOSED', 'The session was closed.'));
    listener.topicsChanged();
    listener.tick();
  }
  assert.is(((await outcome) as TidemarkError).code, 'CLOSED');
  assert.equal([session.holders, session.listeners.size], [0, 0]);
});

test('a read by time looks its offset up again if the records there are deleted before its fetch', async () => {
  let logStart = 0;
  const link: Pick<Link, 'fetch' | 'offsetForTime'> = {
    offsetForTime(_request, take) {
      const offset = logStart;
      logStart = 7;
      queueMicrotask(() => take({ error: 'NONE', offset, hwm: 7 } as Parameters<typeof take>[0]));
      return () => undefined;
    },
    fetch({ offset }, take) {
      const error = offset < logStart ? 'OFFSET_OUT_OF_RANGE' : 'NONE';
      queueMicrotask(() =>
        take({ error, hwm: 7, logStart, from: 0, to: 0, aborted: [], bytes: new Uint8Array(0) }),
      );
      return () => undefined;
    },
  };
  const session = Object.assign(new RejectingSession('NONE', [1]), { link: () => link });
  const { result } = new ReadOperation(session as unknown as Session, {
    ...{ topic: 't', partition: 0, timestamp: 0, maxBytes: 1, waitMs: 0, timeoutMs: 1_000 },
    ...{ broker: undefined, rack: undefined, isolation: 'read_uncommitted' },
  });
  assert.is((await result).nextOffset, 7);
});

test.run();
