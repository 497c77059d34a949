import { MessageChannel } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { inspectReplica } from '../../../../src/engine/broker/broker-control.ts';
import {
  CATCH_UP_BYTES,
  MAX_THROTTLE_MS,
  MOVE_BYTES_PER_NEW_BYTE,
  MOVE_RESPONSE_BYTES,
  TICK_INTERVAL_MS,
} from '../../../../src/engine/common/limits.ts';
import type { PartitionInfo } from '../../../../src/engine/common/types.ts';
import { encodeEmptyBatch } from '../../../../src/engine/log/batch/empty-batch.ts';
import { NO_STAMP } from '../../../../src/engine/log/batch/stamp.ts';
import { yieldToEventLoop } from '../../../../src/engine/platform/clock.ts';
import { FakeClock } from '../../coordinator/environment-fixtures.ts';
import { restamped, TEST_SEED } from '../../log/batch/record-batch-fixtures.ts';
import { batchAt } from '../../log/log-fixtures.ts';
import { TestConnection } from '../api/fixtures.ts';
import { type Brokers, withBrokers } from '../broker-fixtures.ts';

/** Makes the follower read the leader's log, as if it had been lapped. */
function readLeaderLog(brokers: Brokers, partition: number): void {
  const replica = brokers.replica(2, partition);
  brokers.get(2).catchUp.switchToLog(replica);
}

test('a follower reads a long log in several pieces and then returns to the ring', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    for (let n = 0; n < 400; n++) brokers.append(partition, 2, 7_000);
    readLeaderLog(brokers, partition);
    await brokers.settle();
    assert.ok(brokers.counters(2).catchUps >= 2);
    assert.is(brokers.replica(2, partition).source, 'ring');
    assert.is(brokers.replica(2, partition).log.leo, 800);
    assert.is(brokers.get(1).table.loadHwm(partition), 800);
    assert.ok(brokers.isEqual(partition));
  }));

for (const [broker, peer, type] of [
  [2, 1, 'response'],
  [1, 2, 'request'],
] as const)
  test(`a broker handles one ${type} per turn of its event loop, however fast the next one arrives`, () =>
    withBrokers({}, async (brokers) => {
      const id = brokers.addPartition();
      const message = { type, results: [{ id: id + 1, error: 'NOT_LEADER_OR_FOLLOWER' }], partitions: [] };
      const { port1: port, port2: other } = new MessageChannel();
      let handled = 0;
      // This peer sends its next message at once, while the broker is still handling the previous one.
      const postMessage = (): unknown => handled++ < 100 && other.postMessage(message);
      const { catchUp } = brokers.get(broker);
      catchUp.connect(peer, Object.assign(port, { postMessage }));
      if (type === 'response') readLeaderLog(brokers, id);
      else other.postMessage(message);
      let mostPerTurn = 0;
      for (let turns = 0; handled < 100 && turns < 1_000; turns++) {
        const before = handled;
        await yieldToEventLoop();
        mostPerTurn = Math.max(mostPerTurn, handled - before);
      }
      port.close();
      assert.equal([handled >= 100, mostPerTurn], [true, 1]);
    }));

test('many partitions catch up together, several in one response', () =>
  withBrokers({}, async (brokers) => {
    const partitions = Array.from({ length: 40 }, () => brokers.addPartition());
    for (const partition of partitions) {
      for (let n = 0; n < partition; n++) brokers.append(partition, 1, 1_000);
      readLeaderLog(brokers, partition);
    }
    await brokers.settle();
    for (const partition of partitions) {
      assert.is(brokers.replica(2, partition).source, 'ring');
      assert.ok(brokers.isEqual(partition));
    }
    assert.ok(brokers.counters(2).catchUps < 20, `${brokers.counters(2).catchUps} requests`);
  }));

for (const [name, bytes, minRequests] of [
  ['replica.fetch.max.bytes', 2_500, 10],
  ['replica.fetch.response.max.bytes', 2_500, 15],
  // A batch that is larger than the bound still gets through.
  ['replica.fetch.max.bytes', 0, 30],
  ['replica.fetch.response.max.bytes', 0, 60],
] as const) {
  test(`${name}=${bytes} bounds the fetches of a follower`, () =>
    withBrokers({ config: { [name]: bytes }, ringCapacity: 1 << 20 }, async (brokers) => {
      const partitions = [brokers.addPartition(), brokers.addPartition()];
      for (const partition of partitions) for (let n = 0; n < 30; n++) brokers.append(partition, 1, 1_000);
      for (const partition of partitions) readLeaderLog(brokers, partition);
      await brokers.deliver();
      for (const partition of partitions) assert.is(brokers.replica(2, partition).source, 'ring');
      await brokers.settle();
      for (const partition of partitions) assert.ok(brokers.isEqual(partition));
      assert.ok(brokers.counters(2).catchUps >= minRequests, `${brokers.counters(2).catchUps} requests`);
    }));
}

const BATCH_BYTES = 32 << 10;
const MOVING = { isr: [1], adding: [2] };

/** Returns how many batches each of the first responses brings, while the leader appends `newBatches` per turn. */
async function batchesPerResponse(brokers: Brokers, info: Partial<PartitionInfo>, newBatches = 0) {
  const partition = brokers.addPartition({}, { 1: info, 2: info });
  const other = brokers.addPartition({}, { 1: { isr: [1] }, 2: { isr: [1] } });
  for (let n = 0; n < 200; n++) brokers.append(partition, 1, BATCH_BYTES - 100);
  readLeaderLog(brokers, partition);
  const { log } = brokers.replica(2, partition);
  const counts: number[] = [];
  for (let turns = 0; counts.length < 3 && turns < 100; turns++) {
    const before = log.leo;
    for (let n = 0; n < newBatches; n++) brokers.append(other, 1, BATCH_BYTES - 100);
    brokers.clock.advance(1);
    await yieldToEventLoop();
    if (log.leo > before) counts.push(log.leo - before);
  }
  return counts;
}

/** A response ends with the batch that reaches its limit. */
const SMALL_BATCHES = MOVE_RESPONSE_BYTES / BATCH_BYTES + 1;

test('the responses for a move are small', () =>
  withBrokers({}, async (brokers) => {
    assert.equal(await batchesPerResponse(brokers, MOVING), Array(3).fill(SMALL_BATCHES));
  }));

for (const [what, ringCapacity] of [
  ['batches', 1 << 20],
  ['batches that are too large for the ring', BATCH_BYTES],
] as const)
  test(`the responses for a move grow while the leader appends ${what} to any partition`, () =>
    withBrokers({ ringCapacity }, async (brokers) => {
      const [, second] = await batchesPerResponse(brokers, MOVING, 2);
      assert.ok(second >= SMALL_BATCHES + 2 * MOVE_BYTES_PER_NEW_BYTE, `${second} batches`);
    }));

for (const [what, info] of [
  ['a throttled move', { ...MOVING, throttle: 2 ** 40 }],
  ['a new replica that commits wait for', { adding: [2] }],
  ['a restarted follower', { isr: [1] }],
] as const)
  test(`the responses for ${what} have the full size`, () =>
    withBrokers({}, async (brokers) => {
      const [first] = await batchesPerResponse(brokers, info);
      assert.is(first, CATCH_UP_BYTES / BATCH_BYTES);
    }));

for (const [who, id] of [
  ['source', 1],
  ['target', 2],
] as const)
  for (const [load, share, batches] of [
    ['light', 0.2, SMALL_BATCHES],
    ['heavy', 0.5, CATCH_UP_BYTES / BATCH_BYTES],
  ] as const)
    test(`a response for a move has ${batches} batches if its ${who} is under ${load} load`, () =>
      withBrokers({}, async (brokers) => {
        const serve = (): boolean => {
          brokers.clock.advance(share * TICK_INTERVAL_MS);
          return true;
        };
        brokers.clock.advance(TICK_INTERVAL_MS);
        brokers.get(id).attach(Object.assign(new TestConnection(1), { serve }));
        brokers.get(id).runOnce();
        brokers.clock.advance((1 - share) * TICK_INTERVAL_MS);
        const [first] = await batchesPerResponse(brokers, MOVING);
        assert.is(first, batches);
      }));

test("a restarted broker's replica returns to the ring during a move from another leader", () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const led = { leader: 3, isr: [3] };
    const moved = brokers.addPartition({}, { 1: MOVING, 2: MOVING });
    const restarted = brokers.addPartition({ 'min.insync.replicas': 1 }, { 1: led, 2: led, 3: led });
    for (let n = 0; n < 200; n++) brokers.append(moved, 1, BATCH_BYTES - 100);
    for (const partition of [moved, restarted]) readLeaderLog(brokers, partition);
    for (let turns = 0; turns < 20; turns++) {
      brokers.clock.advance(5);
      await yieldToEventLoop();
    }
    assert.equal(
      [moved, restarted].map((partition) => brokers.replica(2, partition).source),
      ['log', 'ring'],
    );
  }));

test('outside the ISR, no replica returns to the ring while its broker has much to read for others', () =>
  withBrokers({ ringCapacity: 8 << 20 }, async (brokers) => {
    const info = { isr: [1] };
    const [short, long] = [0, 1].map(() => brokers.addPartition({}, { 1: info, 2: info }));
    brokers.append(short);
    for (let n = 0; n < 150; n++) brokers.append(long, 1, 100_000);
    for (const partition of [short, long]) readLeaderLog(brokers, partition);
    while (brokers.replica(2, short).source !== 'ring') await yieldToEventLoop();
    const missing = 150 - brokers.replica(2, long).log.leo;
    assert.ok(missing * 100_000 < CATCH_UP_BYTES, `${missing} of 150 records were missing`);
    await brokers.deliver();
    assert.is(brokers.replica(2, long).source, 'ring');
  }));

test('a follower on its way back to the ring finds its position there not overwritten', () =>
  withBrokers({ count: 3, ringCapacity: 8 << 20 }, async (brokers) => {
    // Broker 2 has left the ISR, so the leader does not wait for it.
    const partition = brokers.addPartition();
    const replica = brokers.replica(1, partition);
    replica.update({ ...replica.info, isr: [1, 3] });
    brokers.get(1).applyLeaderAndIsr([replica.info]);
    brokers.append(partition);
    await brokers.settle();
    const leader = brokers.get(1);
    const isThrottledAfterALap = (): boolean => {
      for (let n = 0; n < 100 && !leader.isThrottled; n++) {
        brokers.append(partition, 1, 100_000);
        brokers.get(3).runOnce();
      }
      return leader.isThrottled;
    };
    assert.is(isThrottledAfterALap(), false, 'outside the ISR');
    await brokers.settle();
    leader.peers.expectRejoin(2, leader.ring.position);
    assert.is(isThrottledAfterALap(), true, 'on its way back');
    leader.peers.onRejoined(2, 1);
    brokers.get(2).runOnce();
    assert.is(leader.isThrottled, false, 'back in the ring');
  }));

test('a follower that does not come back to the ring in time is not waited for, and asking changes nothing', () => {
  const clock = new FakeClock();
  return withBrokers({ ringCapacity: 8 << 20, clock }, async (brokers) => {
    const partition = brokers.addPartition();
    const replica = brokers.replica(1, partition);
    replica.update({ ...replica.info, isr: [1] });
    const leader = brokers.get(1);
    leader.applyLeaderAndIsr([replica.info]);
    leader.peers.expectRejoin(2, leader.ring.position);
    for (let n = 0; n < 30; n++) brokers.append(partition, 1, 100_000);
    assert.is(leader.isThrottled, true);
    clock.advance(MAX_THROTTLE_MS);
    const peers = () => leader.peers.all.map((peer) => ({ ...peer }));
    const before = peers();
    assert.is(leader.isThrottled, false);
    assert.equal(peers(), before);
  });
});

test('a leader that stays throttled publishes that its writes have stalled, although all of them are committed', () => {
  const clock = new FakeClock();
  return withBrokers({ ringCapacity: 8 << 20, clock }, async (brokers) => {
    const partition = brokers.addPartition();
    const replica = brokers.replica(1, partition);
    replica.update({ ...replica.info, isr: [1] });
    const leader = brokers.get(1);
    leader.applyLeaderAndIsr([replica.info]);
    leader.peers.expectRejoin(2, leader.ring.position);
    for (let n = 0; n < 30; n++) brokers.append(partition, 1, 100_000);
    leader.runOnce();
    assert.is(replica.hwm, 30);
    for (let n = 0; n < 10; n++) {
      leader.peers.expectRejoin(2, leader.ring.position);
      leader.tick();
      clock.advance(200);
    }
    assert.ok(leader.metrics.stalledMs(clock.nowMs()) >= 1_999);
    clock.advance(MAX_THROTTLE_MS);
    leader.tick();
    assert.is(leader.metrics.stalledMs(clock.nowMs()), 0);
  });
});

test("serving a follower does not change the leader's log", () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    for (let n = 0; n < 50; n++) brokers.append(partition, 1, 1_000);
    const before = brokers.bytes(1, partition);
    readLeaderLog(brokers, partition);
    await brokers.settle();
    assert.ok(brokers.bytes(1, partition).equals(before));
    assert.ok(brokers.isEqual(partition, 1, 3));
    brokers.append(partition);
    await brokers.settle();
    assert.ok(brokers.isEqual(partition));
  }));

test('inspecting a replica returns a copy of its bytes', () =>
  withBrokers({}, (brokers) => {
    const partition = brokers.addPartition();
    for (let n = 0; n < 3; n++) brokers.append(partition);
    const { bytes } = inspectReplica(brokers.get(1), partition, 0, 1 << 20);
    assert.is(bytes.buffer.byteLength, bytes.length);
    const before = bytes.slice();
    bytes.fill(0);
    assert.ok(brokers.bytes(1, partition).equals(Buffer.from(before)));
  }));

test('a follower whose next record is gone begins again where the leader’s log begins', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition({ 'retention.bytes': 20_000, 'segment.bytes': 16_384 });
    brokers.append(partition, 2);
    await brokers.settle();
    const leader = brokers.replica(1, partition);
    for (let n = 0; n < 300; n++) {
      // As if only the leader were in sync, so that retention does not wait for the follower.
      leader.log.committed = leader.log.leo;
      brokers.append(partition, 2, 1_000);
    }
    assert.ok(leader.log.logStart > 2);
    await brokers.settle();
    const { log } = brokers.replica(2, partition);
    assert.is(log.leo, 602);
    assert.ok(log.logStart >= leader.log.logStart);
    assert.is(brokers.replica(2, partition).source, 'ring');
    assert.is(brokers.get(1).table.loadHwm(partition), 602);
    assert.ok(
      brokers
        .bytes(1, partition)
        .subarray(-brokers.bytes(2, partition).length)
        .equals(brokers.bytes(2, partition)),
    );
  }));

test('batches that pass in the ring while a response is on its way are read again', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition, 3);
    const leader = brokers.get(1);
    const expectRejoin = leader.peers.expectRejoin.bind(leader.peers);
    leader.peers.expectRejoin = (follower, position) => {
      expectRejoin(follower, position);
      // The leader has read its whole log, and the follower does not have the response yet.
      queueMicrotask(() => {
        brokers.append(partition, 2);
        brokers.get(2).runOnce();
        assert.is(brokers.replica(2, partition).log.leo, 0);
      });
    };
    readLeaderLog(brokers, partition);
    await brokers.settle();
    assert.is(brokers.counters(2).catchUps, 1);
    assert.is(brokers.replica(2, partition).log.leo, 5);
    assert.is(brokers.get(1).table.loadHwm(partition), 5);
    assert.ok(brokers.isEqual(partition));
  }));

/** The epoch of addPartition(). A read takes a batch of another one for corrupt. */
const epoch = 3;

/** Lets a follower outside the ISR catch up, when it and its leader have one batch each. Returns its log. */
async function catchUpFrom(brokers: Brokers, ofLeader: Uint8Array, ofFollower: Uint8Array): Promise<Buffer> {
  const partition = brokers.addPartition(
    { 'cleanup.policy': 'compact' },
    { 1: { isr: [1] }, 2: { isr: [1] } },
  );
  for (const [n, batch] of [ofLeader, ofFollower].entries()) {
    const { log } = brokers.replica(n + 1, partition);
    log.append(restamped(batch, log.stampSeed), 0, batch.length);
    log.flush();
  }
  readLeaderLog(brokers, partition);
  await brokers.settle();
  assert.is(brokers.replica(2, partition).source, 'ring');
  return restamped(brokers.bytes(2, partition), TEST_SEED, NO_STAMP);
}

for (const kind of ['filler', 'hole'] as const) {
  test(`a follower whose log ends within a ${kind} shortens it`, () =>
    withBrokers({}, async (brokers) => {
      const { bytes, next } = batchAt(0, { epoch });
      const log = await catchUpFrom(brokers, encodeEmptyBatch(kind, 0, 10, epoch, TEST_SEED), bytes);
      assert.equal(log, Buffer.concat([bytes, encodeEmptyBatch(kind, next, 10, epoch, TEST_SEED)]));
    }));
}

test("a follower replaces the first part of a split batch with the leader's whole one", () =>
  withBrokers({}, async (brokers) => {
    const whole = batchAt(0, { epoch, records: 4 }).bytes;
    assert.equal(
      await catchUpFrom(brokers, whole, batchAt(0, { epoch, records: 2 }).bytes),
      Buffer.from(whole),
    );
  }));

test('a batch that leaves a gap is rejected like a corrupt one, even in a compacted log', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition({ 'cleanup.policy': 'compact' });
    for (let n = 0; n < 3; n++) brokers.append(partition, 2);
    const { log } = brokers.replica(1, partition);
    const read = log.read.bind(log);
    let responses = 0;
    let leoWhenAskedAgain = -1;
    // As if the leader read from the wrong place: the first response begins two records too late.
    log.read = (offset, maxBytes, endOffset) => {
      if (responses === 1) leoWhenAskedAgain = brokers.replica(2, partition).log.leo;
      return read(responses++ === 0 ? offset + 2 : offset, maxBytes, endOffset);
    };
    readLeaderLog(brokers, partition);
    await brokers.pass(100);
    assert.is(brokers.counters(2).corruptFrames, 1);
    assert.is(leoWhenAskedAgain, 0);
    assert.is(brokers.replica(2, partition).log.leo, 6);
    assert.ok(brokers.isEqual(partition));
  }));

test('a batch that is corrupt in the leader’s log is not sent again, and the follower gets its hole', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition({}, { 1: { isr: [1] } });
    const flip = (batch: Uint8Array): void => {
      batch[batch.length - 20] ^= 1;
    };
    brokers.append(partition, 2);
    brokers.append(partition, 2, 100, flip);
    brokers.append(partition, 2);
    await brokers.pass(200);
    while (!brokers.notifications.some(({ type }) => type === 'recovered')) await brokers.settle();
    await brokers.pass(1_000);
    // Once in the ring, and once in a response.
    assert.is(brokers.counters(2).corruptFrames, 2);
    assert.is(brokers.counters(1).corruptSegments, 1);
    assert.is(brokers.replica(2, partition).log.leo, 6);
    assert.ok(brokers.isEqual(partition));
  }));

test('a leader of another epoch does not respond with records', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition({}, { 2: { epoch: 9 } });
    brokers.append(partition, 3);
    readLeaderLog(brokers, partition);
    await brokers.settle();
    assert.is(brokers.replica(2, partition).log.leo, 0);
    assert.is(brokers.replica(2, partition).source, 'log');
  }));

test('partitions whose leader keeps rejecting them do not crowd out others', () =>
  withBrokers({}, async (brokers) => {
    // More than fit into one request.
    const rejected = Array.from({ length: 80 }, () => brokers.addPartition({}, { 2: { epoch: 9 } }));
    const partition = brokers.addPartition();
    brokers.append(partition, 3);
    for (const each of rejected) readLeaderLog(brokers, each);
    readLeaderLog(brokers, partition);
    await brokers.pass(200);
    assert.is(brokers.replica(2, partition).log.leo, 3);
    assert.is(brokers.replica(2, rejected[0]).source, 'log');
  }));

test('a follower that sleeps when it returns to the ring is woken for what it skipped there', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition);
    await brokers.settle();
    const follower = brokers.get(2);
    const replica = brokers.replica(2, partition);
    const position = brokers.get(1).ring.position;
    // The leader appends after it has responded. The follower skips that in the ring, before it has the
    // response.
    replica.switchSource('log');
    brokers.append(partition);
    while (follower.runOnce());
    assert.is(replica.log.leo, 1);
    const asleep = brokers.sleep(2);
    assert.ok(brokers.isAsleep(2));
    replica.switchSource('ring');
    follower.peers.rejoinRing(1, position);
    assert.not(brokers.isAsleep(2));
    await asleep;
    await brokers.settle();
    assert.is(replica.log.leo, 2);
  }));

test('a response for a log that has been truncated since is ignored', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition({ 'cleanup.policy': 'compact' });
    for (let n = 0; n < 10; n++) brokers.append(partition);
    await brokers.settle();
    const replica = brokers.replica(2, partition);
    replica.switchSource('log');
    brokers.append(partition);
    while (brokers.get(2).runOnce());
    readLeaderLog(brokers, partition);
    // The log is truncated before the response arrives.
    replica.log.truncateTo(4);
    brokers.get(2).logs.republish(replica);
    await brokers.settle();
    assert.is(replica.log.leo, 11);
    assert.ok(brokers.isEqual(partition));
  }));

test('a follower whose leader cannot respond yet pauses before it asks again', () =>
  withBrokers({}, async (brokers) => {
    // Broker 1 leads, but does not know it yet.
    const partition = brokers.addPartition({}, { 1: { leader: -1 } });
    brokers.get(2).catchUp.switchToLog(brokers.replica(2, partition));
    await brokers.settle();
    for (const [n, pauseMs] of [50, 100, 200, 400, 800, 1_000, 1_000].entries()) {
      await brokers.pass(pauseMs - 1, pauseMs);
      assert.is(brokers.counters(2).catchUps, n + 1);
      await brokers.pass(1);
      assert.is(brokers.counters(2).catchUps, n + 2);
    }
  }));

test('a leader that was removed leaves no pause behind for a new broker with its id', () =>
  withBrokers({}, async (brokers) => {
    // Broker 1 leads, but does not know it yet.
    const partition = brokers.addPartition({}, { 1: { leader: -1 } });
    const { catchUp } = brokers.get(2);
    readLeaderLog(brokers, partition);
    await brokers.pass(5_000, 1_000);
    catchUp.disconnect(1);
    let requests = 0;
    let respond = (_message: unknown): void => undefined;
    catchUp.connect(1, {
      postMessage: () => requests++,
      on: (_event, listener) => (respond = listener),
      close: () => undefined,
    });
    readLeaderLog(brokers, partition);
    const result = { id: partition, epoch: 3, leo: 0, error: 'UNKNOWN_LEADER_EPOCH', logStart: 0, logEnd: 0 };
    respond({ type: 'response', results: [result] });
    assert.is(requests, 1);
    await brokers.pass(50);
    assert.is(requests, 2);
  }));

test.run();
