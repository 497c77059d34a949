// Changes of leader in a running cluster, one iteration at a time: which LEO counts for which leader.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { produce } from '../../../../src/engine/broker/api/produce.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import type { PartitionInfo } from '../../../../src/engine/common/types.ts';
import type { PartitionTable } from '../../../../src/engine/shared/partition-table.ts';
import { encodeBatch } from '../../log/batch/record-batch-fixtures.ts';
import { TestConnection } from '../api/fixtures.ts';
import { type Brokers, withBrokers } from '../broker-fixtures.ts';

const FIRST = 3;

function infoOf(brokers: Brokers, partition: number, change: Partial<PartitionInfo>): PartitionInfo {
  return { ...brokers.replica(1, partition).info, ...change };
}

function hwmOf(brokers: Brokers, broker: number, partition: number): number {
  return brokers.get(broker).table.loadHwm(partition);
}

test('a leader that has not heard of its successor commits nothing more, and drops what it appends', () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition, 5);
    await brokers.settle();
    assert.is(hwmOf(brokers, 1, partition), 5);
    const responses = brokers.attach(1, 7);
    const next = infoOf(brokers, partition, { leader: 2, epoch: FIRST + 1, isr: [2, 3] });
    await brokers.get(2).applyLeaderAndIsr([next]);
    assert.is(hwmOf(brokers, 2, partition), 5);
    // Broker 3 still follows broker 1 and takes its batch.
    brokers.appendStaged(partition, 1, 100, undefined, { client: 7, correlation: 1 });
    await brokers.settle();
    assert.is(brokers.replica(3, partition).log.leo, 6);
    assert.is(hwmOf(brokers, 1, partition), 5);
    assert.equal(responses, []);
    await brokers.get(1).applyLeaderAndIsr([next]);
    await brokers.get(3).applyLeaderAndIsr([next]);
    await brokers.settle();
    assert.equal(responses, [{ correlation: 1, error: 'NOT_LEADER_OR_FOLLOWER', baseOffset: 5 }]);
    for (const id of [1, 2, 3]) assert.is(brokers.replica(id, partition).log.leo, 5);
    assert.ok(brokers.isEqual(partition, 2, 1) && brokers.isEqual(partition, 2, 3));
    assert.is(brokers.replica(2, partition).log.lastEpoch, FIRST + 1);
  }));

test('a leader that transfers leadership takes no more records, and is done when the next leader has them all', () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    const [leader, successor, other] = [1, 2, 3].map((id) => brokers.get(id));
    const responses = brokers.attach(1, 7);
    const send = (correlation: number): void => {
      const bytes = encodeBatch([{ value: Buffer.from('late') }]);
      const batch = { partitionId: partition, acks: 1, timeoutMs: 1_000, bytes, at: 0, length: bytes.length };
      produce(leader, new TestConnection(7), correlation, { ...batch, origin: 'local', epoch: FIRST });
    };
    brokers.append(partition, 5);
    const next = infoOf(brokers, partition, { leader: 2, epoch: FIRST + 1 });
    let isDone = false;
    const done = leader.transferLeadership([next]).then(() => {
      isDone = true;
    });
    send(1);
    other.runOnce();
    leader.runOnce();
    await Promise.resolve();
    assert.is(isDone, false);
    successor.runOnce();
    leader.runOnce();
    await done;
    // The client gets a response when there is another leader to turn to.
    assert.equal([leader.replicas[partition]?.log.leo, responses], [5, []]);
    await successor.applyLeaderAndIsr([next]);
    assert.is(brokers.replica(2, partition).leaderEpochStart, 5);
    await leader.applyLeaderAndIsr([next]);
    assert.equal(responses, [{ correlation: 1, error: 'NOT_LEADER_OR_FOLLOWER', baseOffset: -1 }]);
  }));

test('a leader that leads again after it began a leadership transfer takes records again', () =>
  withBrokers({ count: 2 }, async (brokers) => {
    const partition = brokers.addPartition();
    const leader = brokers.get(1);
    void leader.transferLeadership([infoOf(brokers, partition, { leader: 2, epoch: FIRST + 1 })]);
    const responses = brokers.attach(1, 7);
    brokers.replica(1, partition).pending.pushLate(7, 1);
    await leader.applyLeaderAndIsr([infoOf(brokers, partition, { epoch: FIRST + 2 })]);
    assert.is(brokers.replica(1, partition).successor, undefined);
    assert.equal(responses, [{ correlation: 1, error: 'NOT_LEADER_OR_FOLLOWER', baseOffset: -1 }]);
  }));

test('a new leader counts a follower’s LEO only after the follower has compared its log', () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    // Broker 3 gets records that broker 2 lacks.
    brokers.append(partition, 4);
    brokers.get(3).runOnce();
    const next = infoOf(brokers, partition, { leader: 2, epoch: FIRST + 1, isr: [2, 3] });
    await brokers.get(2).applyLeaderAndIsr([next]);
    assert.is(brokers.get(3).table.loadLeo(partition), 4);
    assert.is(brokers.get(3).table.loadLeoIn(FIRST, partition), 4);
    assert.is(brokers.get(3).table.loadLeoIn(FIRST + 1, partition), -1);
    brokers.get(2).runOnce();
    assert.is(hwmOf(brokers, 2, partition), 0);
    assert.is(brokers.get(2).admit(partition, FIRST + 1, 3), false);
    assert.is(brokers.get(2).admit(partition, FIRST, 3), false);
    await brokers.get(3).applyLeaderAndIsr([next]);
    await brokers.get(1).applyLeaderAndIsr([next]);
    assert.is(brokers.get(3).table.loadLeoIn(FIRST, partition), -1);
    await brokers.settle();
    for (const id of [1, 2, 3]) assert.is(brokers.replica(id, partition).log.leo, 0);
    assert.is(brokers.get(2).admit(partition, FIRST + 1, 1), true);
  }));

test('a broker that leads again takes none of its own old frames, and all logs are equal', () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    for (let epoch = FIRST; epoch < FIRST + 6; epoch++) {
      const leader = 1 + ((epoch - FIRST) % 2);
      const info = infoOf(brokers, partition, { leader, epoch, isr: [1, 2, 3] });
      await brokers.get(leader).applyLeaderAndIsr([info]);
      for (const id of [1, 2, 3]) if (id !== leader) await brokers.get(id).applyLeaderAndIsr([info]);
      if (leader === 1) brokers.append(partition, 3);
      await brokers.settle();
    }
    assert.is(hwmOf(brokers, 2, partition), 9);
    assert.ok(brokers.isEqual(partition, 1, 2) && brokers.isEqual(partition, 1, 3));
  }));

test('a replica that has left takes nothing more, so that its log can be compared when it returns', () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition, 5);
    await brokers.settle();
    const next = infoOf(brokers, partition, { epoch: FIRST + 1, isr: [1, 2], replicas: [1, 2] });
    for (const id of [1, 2, 3]) await brokers.get(id).applyLeaderAndIsr([next]);
    brokers.append(partition, 2);
    await brokers.settle();
    assert.is(brokers.replica(2, partition).log.leo, 7);
    const { log } = brokers.replica(3, partition);
    assert.equal([log.leo, log.lastEpoch], [5, FIRST]);
    // Broker 3 returns before its files are removed.
    const back = { ...next, replicas: [1, 2, 3] };
    for (const id of [1, 2, 3]) await brokers.get(id).applyLeaderAndIsr([back]);
    await brokers.settle();
    assert.is(log.leo, 7);
    assert.ok(brokers.isEqual(partition, 1, 3));
  }));

test('a follower learns the HWM with each batch, and later leads from there', () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition, 4);
    await brokers.settle();
    assert.is(hwmOf(brokers, 1, partition), 4);
    brokers.append(partition, 2);
    brokers.get(2).runOnce();
    assert.is(brokers.replica(2, partition).hwm, 4);
    // Broker 2 can no longer read the old leader's HWM.
    brokers.network.moveToSide([1], 1);
    const next = infoOf(brokers, partition, { leader: 2, epoch: FIRST + 1, isr: [2] });
    await brokers.get(2).applyLeaderAndIsr([{ ...next, eligible: [3] }]);
    assert.is(hwmOf(brokers, 2, partition), 4);
  }));

test('a follower ignores an HWM of another leader epoch', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition, 4);
    await brokers.settle();
    brokers.append(partition, 2);
    // The leader has been through another epoch, of which the follower has not heard.
    const table = brokers.get(1).table as PartitionTable;
    table.storeLeaderEpoch(partition, FIRST + 2);
    table.storeHwm(partition, 6);
    brokers.get(2).runOnce();
    brokers.get(2).refreshHwm(brokers.replica(2, partition));
    assert.is(brokers.replica(2, partition).log.leo, 6);
    assert.is(brokers.replica(2, partition).hwm, 0);
  }));

test('a follower that was removed from the ISR reports once more that it has caught up', () =>
  withBrokers({ count: 2 }, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition);
    await brokers.settle();
    const info = infoOf(brokers, partition, { isr: [1] });
    await brokers.get(1).applyLeaderAndIsr([info]);
    await brokers.get(2).applyLeaderAndIsr([info]);
    await brokers.settle();
    assert.equal(brokers.notifications, [{ type: 'caught-up', partition }]);
  }));

test('a batch keeps waiting while the ISR shrinks, and fails once min.insync.replicas is raised above it', () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    const [leader, responses] = [brokers.get(1), brokers.attach(1, 7)];
    brokers.appendStaged(partition, 1, 100, undefined, { client: 7, correlation: 1 });
    await leader.applyLeaderAndIsr([infoOf(brokers, partition, { isr: [1, 2] })]);
    await leader.configure([partition], topicConfig({ 'min.insync.replicas': 2 }));
    assert.equal(responses, []);
    await leader.configure([partition], topicConfig({ 'min.insync.replicas': 3 }));
    assert.equal(responses, [{ correlation: 1, error: 'NOT_ENOUGH_REPLICAS_AFTER_APPEND', baseOffset: 0 }]);
  }));

test.run();
