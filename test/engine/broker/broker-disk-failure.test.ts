// A broker whose disk fails responds to every waiting request once, and goes on running without its partitions.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { fetch } from '../../../src/engine/broker/api/fetch.ts';
import { produce as handleProduce } from '../../../src/engine/broker/api/produce.ts';
import { ANY_EPOCH } from '../../../src/engine/core/replication/partition-leader.ts';
import { encodeBatch } from '../log/batch/record-batch-fixtures.ts';
import { diskFull } from '../log/segments/staged-log.ts';
import { TestConnection } from './api/fixtures.ts';
import { type Brokers, withBrokers } from './broker-fixtures.ts';

const CLIENT = 1;

function produce(brokers: Brokers, partition: number, correlation: number, waitsFor?: 'stored'): void {
  brokers.appendStaged(partition, 1, 100, undefined, { client: CLIENT, correlation, waitsFor });
}

/** What a client gets that produces to a partition and reads from it. */
function rejectionsOf(brokers: Brokers, brokerId: number, partitionId: number): string[] {
  const broker = brokers.get(brokerId);
  const connection = new TestConnection();
  const bytes = encodeBatch([{ value: null }]);
  const batch = {
    origin: 'local',
    partitionId,
    epoch: ANY_EPOCH,
    acks: -1,
    timeoutMs: 0,
    bytes,
    at: 0,
    length: bytes.length,
  } as const;
  handleProduce(broker, connection, 1, batch);
  const errors: string[] = connection.responses.map(({ error }) => error);
  const isolation = 'read_committed' as const;
  const read = { partitionId, offset: 0, maxBytes: 1, fromAnyReplica: true, epoch: ANY_EPOCH, isolation };
  fetch(broker, connection, [read], 0, ([{ error }]) => errors.push(error));
  return errors;
}

test('a failed write responds to every waiting request once, and is reported to the main thread once', () =>
  withBrokers({ durability: 'os' }, async (brokers) => {
    const partition = brokers.addPartition();
    const other = brokers.addPartition();
    const log = brokers.stageLog(1, partition);
    const responses = brokers.attach(1, CLIENT);
    produce(brokers, other, 1);
    brokers.get(1).runOnce();
    produce(brokers, partition, 2);
    produce(brokers, partition, 3, 'stored');
    let reads = 0;
    brokers.replica(1, other).reads.add({
      offset: 9,
      respond: (error) => {
        assert.is(error, 'KAFKA_STORAGE_ERROR');
        reads++;
      },
    });
    log.failure = diskFull();
    brokers.get(1).runOnce();
    assert.equal(
      responses.map(({ correlation, error }) => [correlation, error]).sort(),
      [1, 2, 3].map((correlation) => [correlation, 'KAFKA_STORAGE_ERROR']),
    );
    assert.is(reads, 1);
    assert.is(brokers.notifications.length, 1);
    const [notification] = brokers.notifications;
    assert.is(notification.type, 'disk-failed');
    assert.match(
      (notification as { message: string }).message,
      /Broker 1 .*00000000000000000000\.log: ENOSPC/,
    );
    await brokers.settle();
    brokers.get(1).logs.handleError(diskFull());
    assert.is(responses.length, 3);
    assert.is(brokers.notifications.length, 1);
    assert.is(brokers.get(1).table.loadHwm(partition), 0, 'nothing is committed without the leader');
    assert.is(brokers.get(1).table.loadHwm(other), 0);
    for (const each of [partition, other])
      assert.equal(rejectionsOf(brokers, 1, each), ['KAFKA_STORAGE_ERROR', 'KAFKA_STORAGE_ERROR']);
  }));

test('a failed append responds to its own producer too', () =>
  withBrokers({ durability: 'os' }, (brokers) => {
    const partition = brokers.addPartition();
    const log = brokers.stageLog(1, partition);
    const responses = brokers.attach(1, CLIENT);
    log.append = () => {
      throw diskFull();
    };
    produce(brokers, partition, 5);
    brokers.get(1).runOnce();
    assert.equal(responses, [{ correlation: 5, error: 'KAFKA_STORAGE_ERROR', baseOffset: 0 }]);
  }));

test('a disk that fails while a batch is staged leaves no request without a response', () =>
  withBrokers({ durability: 'os', ringCapacity: 1 << 16 }, (brokers) => {
    const partitionId = brokers.addPartition();
    const log = brokers.stageLog(1, partitionId);
    const connection = new TestConnection();
    brokers.get(1).attach(connection);
    log.failure = diskFull();
    // The logs have to write before a quarter of the ring is staged.
    const bytes = encodeBatch([{ value: new Uint8Array(5_000) }]);
    const batch = {
      origin: 'local' as const,
      partitionId,
      epoch: ANY_EPOCH,
      acks: 1,
      timeoutMs: 0,
      bytes,
      at: 0,
      length: bytes.length,
    };
    const correlations = [1, 2, 3, 4, 5, 6];
    for (const correlation of correlations) handleProduce(brokers.get(1), connection, correlation, batch);
    assert.is(brokers.notifications.length, 1);
    assert.equal(
      connection.responses.map(({ correlation }) => correlation),
      correlations,
    );
    assert.ok(connection.responses.every(({ error }) => error === 'KAFKA_STORAGE_ERROR'));
  }));

test('a failed fsync is not repeated, and the batches that it was to cover are never acknowledged', () =>
  withBrokers({ durability: 'fsync', count: 1 }, async (brokers) => {
    const partition = brokers.addPartition();
    const log = brokers.stageLog(1, partition);
    const responses = brokers.attach(1, CLIENT);
    produce(brokers, partition, 1);
    brokers.get(1).runOnce();
    produce(brokers, partition, 2, 'stored');
    brokers.get(1).runOnce();
    log.syncs.shift()?.fail();
    await brokers.settle();
    assert.equal(
      responses.map(({ correlation, error }) => [correlation, error]),
      [
        [1, 'KAFKA_STORAGE_ERROR'],
        [2, 'KAFKA_STORAGE_ERROR'],
      ],
    );
    assert.is(brokers.get(1).table.loadLeo(partition), 0);
    assert.is(log.syncs.length, 0);
    assert.is(brokers.get(1).isWaitingForIo, false);
    assert.is(brokers.notifications.length, 1);
  }));

test('a follower whose disk fails appends nothing more, and the others go on once it is out of the ISR', () =>
  withBrokers({ durability: 'os', count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    const log = brokers.stageLog(2, partition);
    brokers.appendStaged(partition);
    await brokers.settle();
    log.failure = diskFull();
    brokers.appendStaged(partition);
    brokers.get(2).runOnce();
    assert.is(brokers.get(2).table.loadLeo(partition), 1);
    assert.is(brokers.notifications.length, 1);
    brokers.appendStaged(partition);
    await brokers.settle();
    assert.equal([log.written, log.leo], [1, 2]);
    assert.is(brokers.get(2).hasWork(), false);
    assert.is(
      brokers.get(1).table.loadHwm(partition),
      1,
      'it is in the ISR until the coordinator removes it',
    );
    const info = { ...brokers.replica(1, partition).info, isr: [1, 3] };
    brokers.get(1).applyLeaderAndIsr([info]);
    brokers.get(1).runOnce();
    assert.is(brokers.get(1).table.loadHwm(partition), 3);
  }));

test('after a failure nothing is written to the other logs either', () =>
  withBrokers({ durability: 'os' }, (brokers) => {
    const partitions = [brokers.addPartition(), brokers.addPartition()];
    const logs = partitions.map((partition) => brokers.stageLog(1, partition));
    for (const partition of partitions) brokers.appendStaged(partition);
    logs[0].failure = diskFull();
    brokers.get(1).runOnce();
    assert.is(logs[1].writes, 0);
    assert.is(brokers.get(1).table.loadLeo(partitions[1]), 0);
  }));

test('a failure during a commit ends it: no other HWM rises', () =>
  withBrokers({ durability: 'os' }, (brokers) => {
    const partitions = [brokers.addPartition(), brokers.addPartition()];
    for (const partition of partitions) brokers.appendStaged(partition);
    brokers.get(2).runOnce();
    let responded = 0;
    brokers.replica(1, partitions[0]).reads.add({
      offset: 0,
      respond: () => {
        if (responded++ === 0) brokers.get(1).logs.handleError(diskFull());
      },
    });
    brokers.get(1).runOnce();
    assert.equal(
      partitions.map((partition) => brokers.get(1).table.loadHwm(partition)),
      [1, 0],
    );
  }));

test('an error that is no disk error is thrown', () =>
  withBrokers({ durability: 'os' }, (brokers) => {
    const partition = brokers.addPartition();
    const log = brokers.stageLog(1, partition);
    brokers.appendStaged(partition);
    log.failure = new Error('a mistake');
    assert.throws(() => brokers.get(1).runOnce(), /a mistake/);
    assert.equal(brokers.notifications, []);
  }));

test('partitions that are added after the failure are offline from the start', () =>
  withBrokers({ durability: 'os' }, (brokers) => {
    brokers.get(1).logs.handleError(diskFull());
    const partition = brokers.addPartition();
    assert.is(brokers.replica(1, partition).state, 'offline');
    assert.is(brokers.replica(2, partition).state, 'online');
  }));

test.run();
