// The pacing of acknowledgements in one broker. sim/scenarios/pacing.test.ts has it under load.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Pacer } from '../../../src/engine/broker/pacer.ts';
import { topicConfig } from '../../../src/engine/common/config.ts';
import { MAX_SYNC_BACKLOG_BYTES } from '../../../src/engine/common/limits.ts';
import type { PendingBatch } from '../../../src/engine/core/replication/commit-queue.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import { FakeClock } from '../coordinator/environment-fixtures.ts';
import { encodeBatch } from '../log/batch/record-batch-fixtures.ts';
import { FaultyDisk } from '../log/files/faulty-disk.ts';
import type { ProduceOutcome } from './api/fixtures.ts';
import { type Brokers, withBrokers } from './broker-fixtures.ts';

const UNLIMITED = Number.POSITIVE_INFINITY;

/** A pacer whose logs have a pace of 1,000 bytes per millisecond, unless `paces` has another. */
function newPacer() {
  const clock = new FakeClock();
  const startMs = clock.nowMs();
  const timers = { started: 0, pending: new Set<unknown>() };
  const schedule = clock.schedule.bind(clock);
  clock.schedule = (delayMs, callback) => {
    const timer = ++timers.started;
    timers.pending.add(timer);
    const cancel = schedule(delayMs, () => timers.pending.delete(timer) && callback());
    return () => timers.pending.delete(timer) && cancel();
  };
  const paces = new Map<Replica, number>();
  /** The client and the time of each acknowledgement. */
  const sent: [number, number][] = [];
  const pacer = new Pacer({
    clock,
    paceOf: (replica) => paces.get(replica) ?? 1_000,
    acknowledge: (_, client) => sent.push([client, clock.nowMs() - startMs]),
    wake: () => undefined,
    onLastingOverload: () => undefined,
  });
  const add = (replica: Replica, client: number, timeoutMs = 30_000): void => {
    const appendedAtMs = clock.nowMs();
    const batch = { appendedAtMs, deadlineMs: appendedAtMs + timeoutMs, pacedBytes: 100_000 };
    pacer.add(replica, batch as PendingBatch, client);
  };
  return { clock, timers, paces, sent, pacer, add, one: {} as Replica, other: {} as Replica };
}

test('a pacer has one timer for each delayed acknowledgement, and none while it is idle', () => {
  const { clock, timers, sent, add, one } = newPacer();
  for (const client of [1, 2, 3]) add(one, client);
  clock.advance(190);
  assert.equal(sent.flat(), [1, 0, 2, 90, 3, 190]);
  assert.equal([timers.started, timers.pending.size], [2, 0]);
});

test('a pace that rises applies to the acknowledgements that already wait', () => {
  const { clock, timers, paces, sent, pacer, add, one } = newPacer();
  for (const client of [1, 2, 3]) add(one, client);
  clock.advance(20);
  paces.set(one, UNLIMITED);
  pacer.sendDue();
  assert.equal([sent.flat(), timers.pending.size], [[1, 0, 2, 20, 3, 20], 0]);
});

test('a log that is no longer paced leaves the queue, in order', () => {
  const { paces, sent, add, one, other } = newPacer();
  for (const client of [1, 2]) add(one, client);
  add(other, 3);
  paces.set(other, UNLIMITED);
  add(other, 4);
  assert.equal(sent.flat(), [1, 0, 3, 0, 4, 0]);
});

test('a request with a short timeout takes the earlier acknowledgements with it', () => {
  const { clock, sent, add, one } = newPacer();
  for (const client of [1, 2]) add(one, client);
  add(one, 3, 60);
  add(one, 4);
  clock.advance(100);
  assert.equal(sent.flat(), [1, 0, 2, 30, 3, 30]);
});

const INFO = { id: 0, topic: 't', partition: 0, replicas: [1], isr: [1], leader: 1, epoch: 0 };

/** One broker at its slowest pace. Of the four batches of a client, it has acknowledged only the first. */
function withPacedBroker(run: (brokers: Brokers, responses: ProduceOutcome[]) => unknown): Promise<void> {
  const disk = new FaultyDisk();
  const logDirOf = () => ({ path: '/unused', isTemporary: false });
  const options = {
    count: 1,
    durability: 'os',
    logDirOf,
    diskOf: () => disk,
    clock: new FakeClock(),
  } as const;
  return withBrokers(options, async (brokers) => {
    const assignment = { info: INFO, topicId: 'A'.repeat(22), config: topicConfig({}), isExisting: false };
    await brokers.get(1).assign([assignment], new Map());
    const responses = brokers.attach(1, 7);
    disk.holdSyncs();
    brokers.appendStaged(0);
    // The batch counts as much larger than it is.
    brokers.get(1).logs.add(brokers.replica(1, 0), MAX_SYNC_BACKLOG_BYTES - 1_000_000);
    await brokers.settle();
    for (const waitsFor of ['committed', 'committed', 'stored', 'committed'] as const) {
      brokers.appendStaged(0, 1, 50_000, undefined, { client: 7, waitsFor });
      await brokers.settle();
    }
    assert.equal([brokers.replica(1, 0).hwm, responses.length], [5, 1]);
    const done = run(brokers, responses);
    disk.releaseSyncs();
    await done;
  });
}

const CHANGES: Record<string, (brokers: Brokers) => unknown> = {
  closes: (brokers) => brokers.get(1).close(),
  'begins a leadership transfer': (brokers) =>
    void brokers.get(1).transferLeadership([{ ...INFO, leader: 2, epoch: 1 }]),
  'loses the leadership': (brokers) => brokers.get(1).applyLeaderAndIsr([{ ...INFO, leader: -1, epoch: 1 }]),
};

for (const [name, change] of Object.entries(CHANGES))
  test(`a broker that ${name} sends its paced acknowledgements at once`, () =>
    withPacedBroker((brokers, responses) => {
      const done = change(brokers);
      assert.equal(
        responses.map(({ error }) => error),
        ['NONE', 'NONE', 'NONE', 'NONE'],
      );
      return done;
    }));

test("the broker's own batches are not paced", () =>
  withPacedBroker((brokers, responses) => {
    const errors: string[] = [];
    const batch = encodeBatch([{ value: new Uint8Array(50_000) }]);
    brokers.get(1).appendOwn(brokers.replica(1, 0), batch, (error) => errors.push(error));
    brokers.get(1).runOnce();
    assert.equal([errors, responses.length], [['NONE'], 1]);
  }));

test.run();
