import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BrokerAvailability } from '../../../src/engine/coordinator/broker-availability.ts';
import { BrokerLifecycle } from '../../../src/engine/coordinator/broker-lifecycle.ts';
import type { BrokerRegistry } from '../../../src/engine/coordinator/broker-registry.ts';
import type { Command } from '../../../src/engine/core/metadata/commands.ts';
import { openLocalSession } from '../../../src/engine/open-session.ts';
import { dice } from '../../tools/seed.ts';
import { assertRejected, outcomeOf } from '../client/error-assertions.ts';
import { settled, withFakeBrokers } from './fake-brokers.ts';

/**
 * One broker, registered with epoch 7. `decisions` are the decisions about it, which the test makes when it
 * wants.
 */
function registeredBroker(): {
  lifecycle: BrokerLifecycle;
  availability: BrokerAvailability;
  decisions: (() => Command | undefined)[];
  setRunning: (runs: boolean) => void;
} {
  let isRunning = false;
  const decisions: (() => Command | undefined)[] = [];
  const find = () => ({ handle: { state: isRunning ? 'running' : 'failed' } });
  const brokers = { ids: [1], find } as unknown as BrokerRegistry;
  const availability = new BrokerAvailability(brokers);
  const cluster = {
    brokers,
    availability,
    changes: {
      change: (commandOf: () => Command | undefined) => {
        decisions.push(commandOf);
        return Promise.resolve();
      },
    },
    sessionMs: 3_000,
  };
  const lifecycle = new BrokerLifecycle(cluster as never);
  availability.registered(1, 7);
  return {
    lifecycle,
    availability,
    decisions,
    setRunning: (runs) => {
      isRunning = runs;
    },
  };
}

test('a broker that does not run is fenced, with the epoch of its registration', () => {
  const { lifecycle, decisions } = registeredBroker();
  void lifecycle.fence(1);
  assert.equal(decisions[0]?.(), { type: 'fence-broker', broker: 1, epoch: 7 });
});

test('a broker that is back when the decision comes is not fenced', () => {
  const { lifecycle, decisions, setRunning } = registeredBroker();
  void lifecycle.fence(1);
  setRunning(true);
  assert.is(decisions[0]?.(), undefined);
});

test('a decision to fence a broker names the incarnation that was lost, not a later one', () => {
  const { lifecycle, availability, decisions, setRunning } = registeredBroker();
  void lifecycle.fence(1);
  availability.registered(1, 8);
  setRunning(true);
  assert.equal(decisions[0]?.(), { type: 'fence-broker', broker: 1, epoch: 7 });
});

test('a broker can be stopped, killed, restarted or removed at every moment of its start', () =>
  withFakeBrokers(4, async ({ coordinator, hold, stateOf, soon }) => {
    const { lifecycle } = coordinator;
    for (const moment of ['online', 'partitions'] as const) {
      for (const call of ['stop', 'kill', 'restart'] as const) {
        if (stateOf(4) === 'running') await lifecycle.stop(4);
        hold(moment);
        const started = lifecycle.start(4);
        for (let n = 0; n < 50 && moment !== 'online'; n++) await settled();
        hold();
        await soon(started, lifecycle[call](4));
        const isUp = stateOf(4) === 'running';
        assert.is(isUp, call === 'restart', `${call} at ${moment}`);
      }
    }
    await lifecycle.stop(4);
    hold('partitions');
    await soon(lifecycle.start(4), lifecycle.remove(4));
    assert.is(stateOf(4), undefined);
  }));

test('a broker that is slow to stop holds up neither topics nor other brokers', () =>
  withFakeBrokers(3, async ({ coordinator, threads, hold, stateOf, soon }) => {
    const { lifecycle, topicChanges } = coordinator;
    await lifecycle.stop(2);
    hold('close');
    await lifecycle.start(2);
    hold();
    const stopped = lifecycle.stop(2);
    await soon(
      lifecycle.add().then((id) => lifecycle.remove(id)),
      lifecycle.restart(3),
    );
    await soon(topicChanges.create('t', { partitions: 3 }));
    assert.is(stateOf(2), 'closing');
    for (const thread of threads) thread.release();
    await soon(stopped);
  }));

test('a thread that has closed its files and does not end is ended', () =>
  withFakeBrokers(3, async ({ coordinator, hold, stateOf, soon }) => {
    hold('exit');
    const id = await coordinator.lifecycle.add();
    await soon(coordinator.lifecycle.stop(id));
    assert.is(stateOf(id), 'closed');
  }));

test('a broker whose thread dies before it runs fails to start at once', () =>
  withFakeBrokers(3, async ({ coordinator, threads, hold, soon }) => {
    await coordinator.lifecycle.stop(2);
    hold('online');
    const started = outcomeOf(coordinator.lifecycle.start(2));
    while (threads.length < 4) await settled();
    threads[3].end();
    await soon(assertRejected(started as Promise<never>, 'BROKER_FAILED').catch(() => undefined));
    assert.is(((await started) as { code?: string }).code, 'BROKER_FAILED');
  }));

test('whatever several callers ask for at once, each call ends, and the last one counts', () =>
  withFakeBrokers(3, async ({ coordinator, stateOf, soon }) => {
    const { lifecycle } = coordinator;
    const calls = ['start', 'stop', 'kill', 'restart', 'wipe'] as const;
    for (let round = 0; round < 25; round++) {
      const made: string[] = [];
      const ended: Promise<unknown>[] = [];
      for (let n = 0; n < 5; n++) {
        const call = dice.pick(calls);
        made.push(call);
        ended.push(outcomeOf(lifecycle[call](2)));
        for (let decisions = dice.below(4); decisions > 0; decisions--)
          await new Promise((resolve) => setImmediate(resolve));
      }
      await soon(...ended).catch((error) => assert.unreachable(`${made}: ${error.message}`));
      assert.is(stateOf(2) === 'running', !['stop', 'kill'].includes(made[4]), `${made}`);
    }
  }));

test('brokers that have lost the quorum start one after the other, even if one dies on the way', () =>
  withFakeBrokers(3, async ({ coordinator, threads, stateOf, soon }) => {
    const { lifecycle } = coordinator;
    await soon(lifecycle.kill(2), lifecycle.kill(3));
    await soon(lifecycle.start(2));
    threads.at(-1)?.end();
    while (stateOf(2) !== 'failed') await settled();
    await soon(lifecycle.start(2));
    await soon(lifecycle.start(3));
    while (stateOf(2) !== 'running' || stateOf(3) !== 'running') await settled();
  }));

test('a broker that has crashed starts again, with longer and longer pauses', () =>
  withFakeBrokers(3, async ({ threads, hold, stateOf, advance }) => {
    await advance(5);
    assert.is(threads.length, 3);
    threads[1].end();
    await advance(1);
    assert.is(threads.length, 4);
    while (stateOf(2) !== 'running') await settled();
    const starts: number[] = [];
    hold('partitions');
    threads[3].end();
    for (let second = 1; second <= 200; second++) {
      const { length } = threads;
      await advance(1);
      if (threads.length > length) starts.push(second);
      threads.at(-1)?.end();
      await settled();
    }
    const pauses = starts.slice(1).map((second, n) => second - starts[n]);
    assert.equal([pauses.slice(0, 4), Math.max(...pauses)], [[4, 8, 16, 32], 60]);
  }));

test('a broker that was stopped or killed on purpose stays down, and so does one without a working disk', () =>
  withFakeBrokers(5, async ({ coordinator, threads, stateOf, advance }) => {
    const { lifecycle, brokers } = coordinator;
    await lifecycle.stop(1);
    await lifecycle.kill(2);
    threads[2].emit('message', { type: 'disk-failed', code: 'EIO', message: 'The disk has failed.' });
    await brokers.injectDiskFault(4, 'full');
    threads[3].end();
    await advance(20);
    assert.equal([1, 2, 3, 4].map(stateOf), ['closed', 'failed', 'offline', 'failed']);
    await brokers.injectDiskFault(4, 'healthy');
    threads[4].emit('message', { type: 'disk-failed', code: 'ENOSPC', message: 'The disk is full.' });
    await advance(1);
    while (stateOf(5) !== 'running' || stateOf(4) !== 'running') await settled();
  }));

/** Has the state of a BrokerHandle. */
class WatchedHandle {
  readonly id = 1;
  incarnation = 1;
  state = 'running';
  readonly #fenced: (incarnation: number) => void;

  constructor(fenced: (incarnation: number) => void) {
    this.#fenced = fenced;
  }

  get isRunning(): boolean {
    return this.state === 'running';
  }

  fence(): void {
    this.state = 'fenced';
    this.#fenced(this.incarnation);
  }

  unfence(): void {
    this.state = 'running';
  }
}

/**
 * A running broker with a session of one second, and a clock that moves from one check of its heartbeats to
 * the next.
 */
function watchedBroker(): {
  /** Lets time pass up to the next check, which finds this incarnation and its last heartbeat. */
  check: (incarnation: number, beatMs: number | undefined) => void;
  nowMs: () => number;
  setReachable: (reachable: boolean) => void;
  /** Incarnations that were fenced, and when. */
  fenced: [incarnation: number, atMs: number][];
  state: () => string;
  /** What happens once there is a quorum. */
  decisions: (() => void)[];
} {
  let nowMs = 0;
  let due: { readonly atMs: number; readonly wake: () => void } | undefined;
  let lastBeatMs: number | undefined;
  let isReachable = true;
  const fenced: [number, number][] = [];
  const handle = new WatchedHandle((incarnation) => fenced.push([incarnation, nowMs]));
  const decisions: (() => void)[] = [];
  const cluster = {
    clock: {
      nowMs: () => nowMs,
      schedule: (delayMs: number, wake: () => void) => {
        due = { atMs: nowMs + delayMs, wake };
        return () => undefined;
      },
    },
    brokers: {
      all: [{ handle, heartbeat: { lastBeatMs: () => lastBeatMs } }],
      network: { isWithCoordinator: () => isReachable },
    },
    changes: {
      announceAllTo: () => undefined,
      change: (_: unknown, begin: () => void) => {
        decisions.push(begin);
        return new Promise<void>(() => undefined);
      },
    },
    availability: new BrokerAvailability({ find: () => undefined }),
    listeners: new Set(),
    sessionMs: 1_000,
  };
  const lifecycle = new BrokerLifecycle(cluster as never);
  lifecycle.watch();
  return {
    check: (incarnation, beatMs) => {
      handle.incarnation = incarnation;
      lastBeatMs = beatMs;
      nowMs = due?.atMs ?? nowMs;
      due?.wake();
    },
    nowMs: () => nowMs,
    setReachable: (reachable) => {
      isReachable = reachable;
    },
    fenced,
    state: () => handle.state,
    decisions,
  };
}

/** The fencing must have come when the session that began at `sinceMs` was over. */
function assertFencedOnce(
  { fenced }: ReturnType<typeof watchedBroker>,
  incarnation: number,
  sinceMs: number,
): void {
  assert.is(fenced.length, 1);
  const [[fencedIncarnation, atMs]] = fenced;
  assert.is(fencedIncarnation, incarnation);
  assert.ok(atMs >= sinceMs + 1_000 && atMs <= sinceMs + 1_010, `it was at ${atMs}, silent since ${sinceMs}`);
}

test('a broker that is restarted again and again before its first heartbeat is not fenced', () => {
  const { check, nowMs, fenced } = watchedBroker();
  for (let incarnation = 2; nowMs() < 5_000; incarnation++) check(incarnation, undefined);
  assert.equal(fenced, []);
});

test('a broker that never sends a heartbeat is fenced after a session, in every incarnation', () => {
  const broker = watchedBroker();
  while (broker.nowMs() < 1_500) broker.check(1, undefined);
  assertFencedOnce(broker, 1, 0);
  broker.fenced.length = 0;
  broker.check(2, undefined);
  const sinceMs = broker.nowMs();
  while (broker.nowMs() < sinceMs + 2_000) broker.check(2, undefined);
  assertFencedOnce(broker, 2, sinceMs);
});

test('a broker that stops sending heartbeats is fenced one session after the last', () => {
  const broker = watchedBroker();
  while (broker.nowMs() < 4_000) broker.check(1, broker.nowMs());
  assert.equal(broker.fenced, []);
  const lastMs = broker.nowMs() - 100;
  while (broker.nowMs() < 6_000) broker.check(1, lastMs);
  assertFencedOnce(broker, 1, lastMs);
});

test('a broker that hangs again before it has rejoined stays fenced until it wakes again', () => {
  const { check, nowMs, decisions, state } = watchedBroker();
  while (nowMs() < 1_500) check(1, undefined);
  assert.is(state(), 'fenced');
  check(1, nowMs());
  assert.is(decisions.length, 1);
  const wokenMs = nowMs();
  while (nowMs() < wokenMs + 2_000) check(1, wokenMs);
  decisions.shift()?.();
  assert.is(state(), 'fenced');
  check(1, nowMs());
  decisions.shift()?.();
  assert.is(state(), 'running');
});

test('a broker that is isolated is fenced one session after the last heartbeat that arrived', () => {
  const broker = watchedBroker();
  while (broker.nowMs() < 4_000) broker.check(1, broker.nowMs());
  const heardMs = broker.nowMs();
  broker.check(1, heardMs);
  broker.setReachable(false);
  while (broker.nowMs() < 6_000) broker.check(1, broker.nowMs());
  assertFencedOnce(broker, 1, heardMs);
});

test('a broker that dies while a client detaches does not hold up the client, and accepts no new link', () =>
  withFakeBrokers(3, async ({ coordinator: { attachments, lifecycle }, threads, hold, soon }) => {
    hold('detach');
    const id = await lifecycle.add();
    const [leaving, staying] = [await attachments.attach(), await attachments.attach()];
    const detached = attachments.detach(leaving.client);
    await settled();
    threads[3].end();
    await soon(detached);
    await assertRejected(attachments.link(staying.client, id), 'BROKER_FAILED');
  }));

for (const isRestarted of [false, true])
  test(`a session that waits for one broker ${isRestarted ? 'links to the successor of' : 'has no link to'} another that dies`, () =>
    withFakeBrokers(3, async ({ coordinator, threads, soon }) => {
      const slow = coordinator.brokers.all[1].handle;
      const request = slow.request.bind(slow);
      let resume = (): void => undefined;
      const resumed = new Promise<void>((resolve) => {
        resume = resolve;
      });
      Object.assign(slow, { request: () => resumed });
      const opening = openLocalSession(coordinator, 1_000);
      Object.assign(slow, { request });
      await settled();
      threads[0].end();
      await settled();
      if (isRestarted) await soon(coordinator.lifecycle.start(1));
      resume();
      const session = await opening;
      await settled();
      // This closes a link only if it leads to the first incarnation.
      if (isRestarted) session.brokerEnded(1, 1, undefined);
      const isLinked = [1, 2, 3].map((id) => session.link(id) !== undefined);
      await session.close('cluster');
      assert.equal(isLinked, [isRestarted, true, true]);
    }));

test.run();
