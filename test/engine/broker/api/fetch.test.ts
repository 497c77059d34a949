import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  type FetchedPartition,
  fetch,
  findRecords,
  listOffsets,
  readRecords,
} from '../../../../src/engine/broker/api/fetch.ts';
import type { ErrorCode } from '../../../../src/engine/common/errors.ts';
import type { Extent } from '../../../../src/engine/common/types.ts';
import { ANY_EPOCH } from '../../../../src/engine/core/replication/partition-leader.ts';
import type { Replica } from '../../../../src/engine/core/replication/replica.ts';
import type { FetchResponse, PartitionFetch } from '../../../../src/engine/shared/client-requests.ts';
import { withBrokers } from '../broker-fixtures.ts';
import { EPOCH, replicaOf, TestConnection, TestHost } from './fixtures.ts';

const WAIT_MS = 100;

/** The log has offsets from 10 to 30, committed up to 20, and an extent that names what was asked of it. */
function readable(brokerId: number, id = 0): Replica {
  const read = (offset: number, maxBytes: number, end: number): Extent | undefined =>
    offset < end ? { bytes: Uint8Array.of(offset, maxBytes, end), from: 0, to: 3 } : undefined;
  return replicaOf({ id, brokerId, log: { logStart: 10, leo: 30, written: 30, read }, hwm: 20 });
}

function partitionFetch(change: Partial<PartitionFetch> = {}): PartitionFetch {
  const isolation = 'read_uncommitted';
  return {
    partitionId: 0,
    offset: 15,
    maxBytes: 99,
    fromAnyReplica: false,
    epoch: EPOCH,
    isolation,
    ...change,
  };
}

/** A fetch from its handler to its response. */
class Fetch {
  readonly host: TestHost;
  readonly connection = new TestConnection();
  readonly responses: (readonly FetchedPartition[])[] = [];

  constructor(replicas: readonly (Replica | undefined)[], requests: readonly PartitionFetch[], waitMs = 0) {
    this.host = new TestHost(...replicas);
    fetch(this.host, this.connection, requests, waitMs, (partitions) => this.responses.push(partitions));
  }

  /** The records of each partition, after the only response. */
  read(): FetchResponse[] {
    assert.is(this.responses.length, 1);
    return this.responses[0].map((partition) => readRecords(this.host, partition));
  }
}

function errorOf(replica: Replica | undefined, change: Partial<PartitionFetch> = {}): ErrorCode {
  const [{ error }] = new Fetch([replica], [partitionFetch(change)]).read();
  return error;
}

test('records are read up to the HWM, in the memory of the log', () => {
  const [response] = new Fetch([readable(1)], [partitionFetch()]).read();
  assert.equal(response, {
    error: 'NONE',
    hwm: 20,
    logStart: 10,
    aborted: [],
    bytes: Uint8Array.of(15, 99, 20),
    from: 0,
    to: 3,
  });
});

test('a partition that the broker does not hold is at another one, and without an id it is unknown', () => {
  for (const fromAnyReplica of [false, true]) {
    assert.is(errorOf(undefined, { fromAnyReplica }), 'NOT_LEADER_OR_FOLLOWER');
    assert.is(errorOf(undefined, { fromAnyReplica, partitionId: -1 }), 'UNKNOWN_TOPIC_OR_PARTITION');
  }
});

test('a follower serves only clients that accept any replica', () => {
  assert.is(errorOf(readable(2)), 'NOT_LEADER_OR_FOLLOWER');
  assert.is(errorOf(readable(2), { fromAnyReplica: true }), 'NONE');
  assert.is(errorOf(readable(1), { fromAnyReplica: true }), 'NONE');
});

test('offsets from the start of the log up to its end can be read from, and no others', () => {
  // Between the HWM and the end there are no records to read yet.
  for (const offset of [10, 19, 20, 21, 30]) assert.is(errorOf(readable(1), { offset }), 'NONE', `${offset}`);
  for (const offset of [0, 9, 31, 2 ** 53 - 1])
    assert.is(errorOf(readable(1), { offset }), 'OFFSET_OUT_OF_RANGE', `${offset}`);
});

test('an offset that is deleted after its fetch was validated is out of range', () => {
  const replica = readable(1);
  const validated = new Fetch([replica], [partitionFetch({ offset: 15 })]);
  Object.assign(replica.log, { logStart: 16 });
  assert.is(validated.read()[0].error, 'OFFSET_OUT_OF_RANGE');
});

test('a replica whose disk has failed is not read', () => {
  const replica = readable(1);
  replica.becomeOffline();
  for (const fromAnyReplica of [false, true])
    assert.is(errorOf(replica, { fromAnyReplica }), 'KAFKA_STORAGE_ERROR');
});

test('a client that knows another leader epoch than the broker is rejected by every replica', () => {
  for (const fromAnyReplica of [false, true]) {
    for (const id of [1, 2]) {
      assert.is(errorOf(readable(id), { fromAnyReplica, epoch: EPOCH - 1 }), 'FENCED_LEADER_EPOCH');
      assert.is(errorOf(readable(id), { fromAnyReplica, epoch: EPOCH + 1 }), 'UNKNOWN_LEADER_EPOCH');
    }
  }
});

test('a client that names no leader epoch is served in any', () => {
  assert.is(errorOf(readable(1), { epoch: ANY_EPOCH }), 'NONE');
  assert.is(errorOf(readable(2), { epoch: ANY_EPOCH, fromAnyReplica: true }), 'NONE');
  assert.is(errorOf(readable(2), { epoch: ANY_EPOCH }), 'NOT_LEADER_OR_FOLLOWER');
  assert.is(errorOf(readable(1), { epoch: ANY_EPOCH, offset: 31 }), 'OFFSET_OUT_OF_RANGE');
});

test('a corrupt log is an error of its partition alone', () => {
  const corrupted = readable(1);
  corrupted.log.read = () => {
    throw new Error('damaged');
  };
  const both = [partitionFetch(), partitionFetch({ partitionId: 1 })];
  const responses = new Fetch([corrupted, readable(1, 1)], both).read();
  assert.equal(
    responses.map(({ error, to }) => [error, to]),
    [
      ['CORRUPT_MESSAGE', 0],
      ['NONE', 3],
    ],
  );
});

/** Two partitions, both read from their HWM on. */
function longPoll(fromAnyReplica = false): { fetch: Fetch; replicas: readonly Replica[] } {
  const replicas = [readable(1), readable(1, 1)];
  const requests = [0, 1].map((partitionId) => partitionFetch({ partitionId, offset: 20, fromAnyReplica }));
  return { fetch: new Fetch(replicas, requests, WAIT_MS), replicas };
}

function assertOver({ fetch, replicas }: ReturnType<typeof longPoll>, responses: number): void {
  fetch.host.clock.advance(2 * WAIT_MS);
  for (const replica of replicas) for (const read of replica.reads) read.respond('NONE');
  assert.is(fetch.responses.length, responses);
  assert.is(fetch.connection.waits.size, 0);
  for (const { reads } of replicas) assert.is(reads.size, 0);
}

test('a fetch waits until one of its partitions has records', () => {
  const poll = longPoll();
  const { fetch, replicas } = poll;
  assert.is(fetch.responses.length, 0);
  assert.equal(fetch.host.readers, replicas);
  replicas[1].raiseHwm(25);
  for (const read of replicas[1].reads) if (read.offset < 25) read.respond('NONE');
  assert.equal(
    fetch.read().map(({ error, hwm, to }) => [error, hwm, to]),
    [
      ['NONE', 20, 0],
      ['NONE', 25, 3],
    ],
  );
  assertOver(poll, 1);
});

test('a fetch does not wait where one partition has records or an error', () => {
  for (const offset of [19, 31]) {
    const requests = [partitionFetch({ offset: 20 }), partitionFetch({ partitionId: 1, offset })];
    assert.is(new Fetch([readable(1), readable(1, 1)], requests, WAIT_MS).responses.length, 1);
  }
});

test('a fetch completes without records after its time, and the response is sent at once', () => {
  const poll = longPoll();
  poll.fetch.host.clock.advance(WAIT_MS - 1);
  assert.is(poll.fetch.responses.length, 0);
  poll.fetch.host.clock.advance(1);
  assert.is(poll.fetch.connection.flushes, 1);
  for (const { error, to } of poll.fetch.read()) assert.equal([error, to], ['NONE', 0]);
  assertOver(poll, 1);
});

test('a replica that leads no more ends the wait, with an error for clients that want the leader', () => {
  for (const fromAnyReplica of [false, true]) {
    const poll = longPoll(fromAnyReplica);
    for (const read of poll.replicas[0].reads) read.respond('NOT_LEADER_OR_FOLLOWER');
    const errors = poll.fetch.read().map(({ error }) => error);
    assert.equal(errors, [fromAnyReplica ? 'NONE' : 'NOT_LEADER_OR_FOLLOWER', 'NONE']);
    assertOver(poll, 1);
  }
});

test('a connection that closes cancels its fetches', () => {
  const poll = longPoll();
  poll.fetch.connection.close();
  assertOver(poll, 0);
});

test('a negative timestamp without a special meaning finds no record', () => {
  const response = listOffsets(new TestHost(readable(1)), { ...partitionFetch(), timestamp: -99 });
  assert.equal(response, { error: 'NONE', offset: -1, timestamp: -1, hwm: 20 });
});

test('a search for records finds none in a replica that is offline or missing, and stops after 256 batches', () =>
  withBrokers({ count: 1 }, async (brokers) => {
    for (const partition of [brokers.addPartition(), brokers.addPartition()]) brokers.append(partition);
    await brokers.settle();
    brokers.replica(1, 1).becomeOffline();
    const starts = (partitions: number[]) => partitions.map((partition) => ({ partition, offset: 0 }));
    const found = [true, false, false].map((isFound) => ({ offset: 0, isFound }));
    assert.equal(findRecords(brokers.get(1), starts([0, 1, 2])), found);
    assert.is(findRecords(brokers.get(1), starts(new Array(300).fill(0))).length, 256);
  }));

test.run();
