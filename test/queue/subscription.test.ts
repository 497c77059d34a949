// The subscription to a queue's events, against a leader whose responses the test decides.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Session } from '../../src/engine/client/session.ts';
import { TidemarkError } from '../../src/engine/common/errors.ts';
import { yieldToEventLoop } from '../../src/engine/platform/clock.ts';
import { TidemarkConsumer } from '../../src/queue/backends/tidemark/consumer.ts';
import { QueueLeader } from '../../src/queue/backends/tidemark/leader.ts';
import { TidemarkSubscription } from '../../src/queue/backends/tidemark/subscription.ts';
import { FakeClock, fakePlatform } from '../engine/coordinator/environment-fixtures.ts';
import { until } from '../threads/fixtures.ts';

const ignore = (): void => undefined;

interface Request {
  readonly offset: number;
  respond(offset: number | TidemarkError, events?: Uint8Array): void;
}

function subscribe() {
  const requests: Request[] = [];
  const seen = { gaps: 0, backoffs: 0, events: 0 };
  const clock = new FakeClock();
  const leader = {
    platform: { clock, newId: () => 'watcher' },
    session: { clock, isOpen: true, hold: ignore, release: ignore, topicId: () => 'id' },
    isOpen: true,
    nowMs: () => 0,
    isTransient: ({ retriable }: TidemarkError) => retriable,
    backoff: async () => seen.backoffs++,
    attempt: (_: unknown, { offset }: Request) =>
      new Promise((resolve, reject) => {
        const respond: Request['respond'] = (next, events = new Uint8Array()) =>
          typeof next === 'number' ? resolve({ offset: next, events }) : reject(next);
        requests.push({ offset, respond });
      }),
  };
  const subscription = new TidemarkSubscription(
    leader as unknown as QueueLeader,
    { onEvent: () => seen.events++, onGap: () => seen.gaps++ },
    {
      ready: () => undefined,
      waitFor: (promise) => void promise.catch(ignore),
      onWarning: ignore,
      warnThrottled: ignore,
    },
  );
  /** Responds to the next request, which must ask for `expected`, and waits for the one after it. */
  async function respond(expected: number, offset: number | TidemarkError): Promise<void> {
    await until('a request was sent', () => requests.length > 0);
    const request = requests.shift() as Request;
    assert.is(request.offset, expected);
    request.respond(offset);
    await until('another request was sent', () => requests.length > 0);
  }
  void subscription.setTypes(['completed']).catch(ignore);
  return { subscription, requests, seen, respond, clock, session: leader.session };
}

test('while a new leader cannot commit its log, the subscription backs off', async () => {
  const { subscription, seen, respond } = subscribe();
  await respond(-1, 5);
  void subscription.catchUp();
  await respond(5, 5);
  await respond(-1, 5);
  await respond(-1, 9);
  await respond(5, 5);
  assert.is(seen.backoffs, 1);
});

test('a subscription that starts late reports the gap once it has its offset, so that no result is missed', async () => {
  const { seen, respond } = subscribe();
  await respond(-1, new TidemarkError('TOPIC_AUTHORIZATION_FAILED', 'Not yet.'));
  seen.gaps = 0;
  await respond(-1, 5);
  assert.is(seen.gaps, 1);
});

test('a leader that does not respond gets one request to end the poll', async () => {
  const { subscription, requests, respond, clock } = subscribe();
  await respond(-1, 5);
  void subscription.setTypes([]);
  const pass = async (milliseconds: number): Promise<void> => {
    await yieldToEventLoop();
    clock.advance(milliseconds);
    await yieldToEventLoop();
  };
  for (let n = 0; n < 3; n++) await pass(1_000);
  assert.is(requests.length, 2);
  // That request has overtaken the poll, so it is repeated.
  requests[1].respond(5);
  await pass(49);
  assert.is(requests.length, 2);
  await pass(1);
  assert.is(requests.length, 3);
  requests[0].respond(5);
});

test("a poll's response is not used if the queue was replaced before it is handled", async () => {
  const { requests, seen, respond, session } = subscribe();
  await respond(-1, 5);
  requests.shift()?.respond(6, Uint8Array.of(0, 0, 0));
  session.topicId = () => 'another';
  await until('another request was sent', () => requests.length > 0);
  assert.equal([seen.events, requests[0].offset], [0, 0]);
});

test('a poll that has reached a restored cluster ends as soon as the client learns of the restore', async () => {
  let topicId = 'id of cluster original';
  const [offsets, warnings]: unknown[][] = [[], []];
  // The log ends at 5 in both clusters, and has no events.
  const request = (_: unknown, { offset }: Request) =>
    new Promise((resolve) => {
      offsets.push(offset);
      if (offset === -1) resolve({ errorCode: 0, offset: 5 });
    });
  const session = {
    ...{ clock: new FakeClock(), isOpen: true },
    ...{ hold: ignore, release: ignore, listen: ignore, ref: ignore, requireOpen: ignore },
    metadata: { known: () => ({ partitions: [{ leader: 1 }] }) },
    retries: { cancel: ignore, waitAfter: (_: number, { resume }: { resume(): void }) => resume() },
    topicId: () => topicId,
    link: () => ({ request }),
  };
  const leader = new QueueLeader(session as unknown as Session, 'q');
  await new TidemarkSubscription(
    leader,
    { onEvent: ignore, onGap: ignore },
    {
      ready: () => undefined,
      waitFor: ignore,
      onWarning: ({ code }) => warnings.push(code),
      warnThrottled: ({ code }) => warnings.push(code),
    },
  ).setTypes(['completed']);
  for (const id of [topicId, 'id of cluster restored']) {
    await yieldToEventLoop();
    topicId = id;
    leader.topicsChanged();
  }
  await yieldToEventLoop();
  assert.equal([offsets, warnings], [[-1, 5, -1, 5], ['OFFSET_OUT_OF_RANGE']]);
});

test('a subscription and a consumer stop trying once their queue has given up its host', async () => {
  const session = {
    ...{ clock: new FakeClock(), isOpen: true, platform: fakePlatform(new FakeClock()) },
    ...{ hold: ignore, release: ignore, listen: ignore, requireOpen: ignore, topicId: () => 'id' },
    metadata: { known: () => ({ partitions: [{ leader: 1 }] }) },
    retries: { cancel: ignore, waitAfter: ignore },
    link: () => undefined,
  };
  const leader = new QueueLeader(session as unknown as Session, 'q');
  let tries = 0;
  // A loop that spins in microtasks would never let the test go on, so its 100th try stays pending.
  const ready = () => (++tries < 100 ? Promise.resolve() : new Promise<void>(ignore));
  const onWarning = ({ code }: TidemarkError) => assert.unreachable(code);
  const subscription = new TidemarkSubscription(
    leader,
    { onEvent: ignore, onGap: ignore },
    { ready, waitFor: ignore, onWarning, warnThrottled: onWarning },
  );
  const subscribed = subscription.setTypes(['completed']).catch((error) => error);
  const options = {
    name: undefined,
    concurrency: 1,
    batchSize: 1,
    leaseMs: 1_000,
    onWarning,
    warnThrottled: onWarning,
    run: ignore,
  };
  new TidemarkConsumer(leader, options, {
    flush: async () => undefined,
    ready,
    readEntries: ignore as never,
    onStopped: ignore,
  });
  await yieldToEventLoop();
  const [before, error] = [tries, new TidemarkError('REQUEST_TIMED_OUT', 'The host does not respond.')];
  leader.abandon(error);
  await yieldToEventLoop();
  assert.is(tries - before, 2);
  assert.is(await subscribed, error);
});

test.run();
