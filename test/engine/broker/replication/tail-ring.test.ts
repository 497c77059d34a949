import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { produce } from '../../../../src/engine/broker/api/produce.ts';
import { ANY_EPOCH } from '../../../../src/engine/core/replication/partition-leader.ts';
import { writeLeaderEpoch } from '../../../../src/engine/log/batch/record-batch.ts';
import { encodeBatch } from '../../log/batch/record-batch-fixtures.ts';
import { TestConnection } from '../api/fixtures.ts';
import { withBrokers } from '../broker-fixtures.ts';

test('a follower takes what the leader has published, and publishes its LEO', () =>
  withBrokers({}, (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition, 3);
    brokers.append(partition, 2);
    const follower = brokers.get(2);
    assert.is(follower.hasWork(), true);
    assert.is(follower.runOnce(), true);
    assert.is(follower.runOnce(), false);
    assert.is(follower.table.loadLeo(partition), 5);
    assert.is(brokers.replica(2, partition).log.leo, 5);
    assert.ok(brokers.isEqual(partition));
  }));

test('a batch from outside of the shared memory is published like one from within', () =>
  withBrokers({}, async (brokers) => {
    const partitionId = brokers.addPartition();
    const leader = brokers.get(1);
    const connection = new TestConnection();
    const send = (bytes: Uint8Array, at: number, length: number): void =>
      produce(leader, connection, at, {
        origin: 'local',
        partitionId,
        epoch: ANY_EPOCH,
        acks: 1,
        timeoutMs: 0,
        bytes,
        at,
        length,
      });
    leader.attach(connection);
    const batch = encodeBatch([{ value: new Uint8Array(100).fill(7) }]);
    // As in a socket's buffer: in the midst of other bytes, wherever it happens to begin.
    for (const at of [0, 1, 13]) {
      const received = Buffer.alloc(at + batch.length + 5, 0xff);
      received.set(batch, at);
      send(received, at, batch.length);
      received[at + batch.length - 1] ^= 1;
      send(received, at, batch.length);
    }
    await brokers.settle();
    assert.equal(
      connection.responses.filter(({ error }) => error === 'NONE').map(({ baseOffset }) => baseOffset),
      [0, 1, 2],
    );
    assert.is(connection.responses.filter(({ error }) => error === 'CORRUPT_MESSAGE').length, 3);
    assert.is(brokers.counters(2).corruptFrames, 0);
    assert.is(brokers.replica(2, partitionId).log.leo, 3);
    assert.ok(brokers.isEqual(partitionId));
  }));

test('the HWM follows the slowest replica of the ISR', () =>
  withBrokers({ count: 3 }, (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition, 3);
    brokers.get(1).runOnce();
    assert.is(brokers.get(1).table.loadHwm(partition), 0);
    brokers.get(2).runOnce();
    brokers.get(1).runOnce();
    assert.is(brokers.get(1).table.loadHwm(partition), 0);
    brokers.append(partition, 4);
    brokers.get(3).runOnce();
    brokers.get(1).runOnce();
    assert.is(brokers.get(1).table.loadHwm(partition), 3);
    brokers.get(2).runOnce();
    brokers.get(1).runOnce();
    assert.is(brokers.get(1).table.loadHwm(partition), 7);
  }));

test('a follower skips batches that it already has', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition();
    for (let n = 0; n < 5; n++) brokers.append(partition, 2);
    await brokers.settle();
    brokers.get(2).peers.rejoinRing(1, 0);
    assert.is(brokers.get(2).runOnce(), true);
    assert.is(brokers.replica(2, partition).log.leo, 10);
    assert.is(brokers.replica(2, partition).source, 'ring');
    assert.ok(brokers.isEqual(partition));
  }));

test('returning to the ring never skips what other partitions still have to read', () =>
  withBrokers({}, (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition);
    brokers.get(2).peers.rejoinRing(1, brokers.get(1).ring.position);
    brokers.get(2).runOnce();
    assert.is(brokers.replica(2, partition).log.leo, 1);
  }));

test('a batch with a corrupt body is counted and not appended', () =>
  withBrokers({}, (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition, 2);
    brokers.append(partition, 2, 100, (batch) => {
      batch[batch.length - 20] ^= 1;
    });
    brokers.get(2).runOnce();
    assert.is(brokers.replica(2, partition).log.leo, 2);
    assert.is(brokers.get(2).table.loadLeo(partition), 2);
    assert.is(brokers.counters(2).corruptFrames, 1);
    assert.is(brokers.replica(2, partition).source, 'log');
  }));

test('a batch of an unknown leader epoch is not appended', () =>
  withBrokers({}, (brokers) => {
    const partition = brokers.addPartition({}, { 2: { epoch: 4 } });
    brokers.append(partition, 2);
    brokers.get(2).runOnce();
    assert.is(brokers.replica(2, partition).log.leo, 0);
    assert.is(brokers.get(2).table.loadLeo(partition), 0);
  }));

test('a batch from a broker that does not lead the partition is ignored', () =>
  withBrokers({ count: 3 }, (brokers) => {
    const partition = brokers.addPartition({}, { 2: { leader: 3 } });
    brokers.append(partition, 2);
    brokers.get(2).runOnce();
    assert.is(brokers.replica(2, partition).log.leo, 0);
    assert.is(brokers.replica(2, partition).source, 'ring');
  }));

test('stamping epoch and offset does not invalidate the checksum', () =>
  withBrokers({}, (brokers) => {
    const partition = brokers.addPartition();
    brokers.append(partition, 2, 100, (batch) => writeLeaderEpoch(batch, 0, 77));
    brokers.get(2).runOnce();
    assert.is(brokers.replica(2, partition).log.leo, 2);
    assert.ok(brokers.isEqual(partition));
  }));

test.run();
