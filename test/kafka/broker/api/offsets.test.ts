import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { listOffsets } from '../../../../src/engine/broker/api/fetch.ts';
import type { Replica } from '../../../../src/engine/core/replication/replica.ts';
import type {
  ListOffsetsRequest,
  ListOffsetsResponse,
} from '../../../../src/engine/shared/client-requests.ts';
import { partitionHandlers } from '../../../../src/kafka/broker/api/offsets.ts';
import { describeProducers } from '../../../../src/kafka/protocol/records.ts';
import { EPOCH, replicaOf, TestHost } from '../../../engine/broker/api/fixtures.ts';
import { newTestLog } from '../../../engine/log/log-fixtures.ts';
import { TransactionModel } from '../../../engine/log/transaction-fixtures.ts';

const LOG_START = 2;
const HWM = 7;

/** Offsets from 2 on; those from 7 on are not committed. */
const TIMESTAMPS = [100, 300, 200, 1_700_000_000_000, 1_700_000_000_000, 900, 0x7fff_ffff_ffff];

function replicaWith(timestamps: readonly number[], brokerId = 1): Replica {
  const offsetForTimestamp = (
    timestamp: number,
    end: number,
  ): { offset: number; timestamp: number } | undefined => {
    const index = timestamps.findIndex((each) => each >= timestamp);
    const offset = LOG_START + index;
    return index === -1 || offset >= end ? undefined : { offset, timestamp: timestamps[index] };
  };
  return replicaOf({ brokerId, log: { logStart: LOG_START, offsetForTimestamp }, hwm: HWM });
}

function list(replica: Replica | undefined, change: Partial<ListOffsetsRequest> = {}): ListOffsetsResponse {
  const isolation = 'read_uncommitted' as const;
  const request = {
    partitionId: 0,
    timestamp: 150,
    fromAnyReplica: false,
    epoch: EPOCH,
    isolation,
    ...change,
  };
  return listOffsets(new TestHost(replica), request);
}

function place(timestamp: number, timestamps = TIMESTAMPS): readonly number[] {
  const response = list(replicaWith(timestamps), { timestamp });
  assert.is(response.error, 'NONE');
  assert.is(response.hwm, HWM);
  return [response.offset, response.timestamp];
}

test('the first committed record that is not older than a timestamp is found', () => {
  assert.equal(place(0), [2, 100]);
  assert.equal(place(101), [3, 300]);
  assert.equal(place(1_700_000_000_001), [-1, -1]);
});

test('-1 asks for the end of the committed records, and -2 for the start of the log', () => {
  assert.equal(place(-1), [HWM, -1]);
  assert.equal(place(-2), [LOG_START, -1]);
});

test('-3 asks for the first committed record with the largest timestamp', () => {
  assert.equal(place(-3), [5, 1_700_000_000_000]);
  assert.equal(place(-3, []), [-1, -1]);
  assert.equal(place(-3, [0]), [2, 0]);
  assert.equal(place(-3, [1, 2, 3, 3, 2]), [4, 3]);
  assert.equal(place(-3, [1, Number.MAX_SAFE_INTEGER]), [3, Number.MAX_SAFE_INTEGER]);
});

test('a partition that the broker does not hold is at another one', () => {
  assert.is(list(undefined, { fromAnyReplica: true }).error, 'NOT_LEADER_OR_FOLLOWER');
});

test('a follower serves only clients that accept any replica', () => {
  assert.is(list(replicaWith(TIMESTAMPS, 2)).error, 'NOT_LEADER_OR_FOLLOWER');
  assert.is(list(replicaWith(TIMESTAMPS, 2), { fromAnyReplica: true }).error, 'NONE');
});

test('a replica whose disk has failed does not respond', () => {
  const replica = replicaWith(TIMESTAMPS);
  replica.becomeOffline();
  const { error, offset } = list(replica);
  assert.equal([error, offset], ['KAFKA_STORAGE_ERROR', -1]);
});

test('a client that knows a newer leader epoch than the broker is rejected', () => {
  assert.is(list(replicaWith(TIMESTAMPS), { epoch: EPOCH + 1 }).error, 'UNKNOWN_LEADER_EPOCH');
});

test('a producer of which the log has only a marker is described without a sequence or a timestamp', async () => {
  const log = newTestLog();
  new TransactionModel().append(log, { producerId: 7, kind: 'abort', records: 0, raisesEpoch: true });
  const context = {
    broker: new TestHost(replicaOf({ log: { producers: log.producers } })),
    cluster: { topics: new Map() },
  };
  const handler = partitionHandlers.find(({ api }) => api.key === describeProducers.key);
  const request = { topics: [{ name: 't', partitionIndexes: [0] }] };
  const response = await new Promise((resolve) => handler?.handle(context as never, request, resolve));
  const unknown = { lastSequence: -1, lastTimestamp: -1, currentTxnStartOffset: -1 };
  const activeProducers = [{ producerId: 7, producerEpoch: 1, coordinatorEpoch: 0, ...unknown }];
  assert.equal(response, {
    topics: [{ name: 't', partitions: [{ partitionIndex: 0, errorCode: 0, activeProducers }] }],
  });
});

test.run();
