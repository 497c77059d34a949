import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { clusterConfig } from '../../../src/engine/common/cluster-config.ts';
import { type ErrorCode, errorNumber } from '../../../src/engine/common/errors.ts';
import { OFFSETS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import { Replica } from '../../../src/engine/core/replication/replica.ts';
import { readProducerEpoch, writeBaseOffset } from '../../../src/engine/log/batch/record-batch.ts';
import { stamp } from '../../../src/engine/log/batch/stamp.ts';
import { readMarker } from '../../../src/engine/log/batch/transaction-marker.ts';
import type { RequestContext } from '../../../src/rpc/broker/context.ts';
import { transactionHandlers, writeTxnMarkersHandler } from '../../../src/transactions/broker/handlers.ts';
import { TransactionCoordinator } from '../../../src/transactions/broker/transaction-coordinator.ts';
import {
  addOffsetsToTxn,
  addPartitionsToTxn,
  describeTransactions,
} from '../../../src/transactions/protocol/transactions.ts';
import { replicaOf, TestHost } from '../../engine/broker/api/fixtures.ts';
import { TEST_SEED } from '../../engine/log/batch/record-batch-fixtures.ts';
import { newTestLog } from '../../engine/log/log-fixtures.ts';
import { TransactionModel } from '../../engine/log/transaction-fixtures.ts';

const NONE = 0;
const end = {
  producerId: 7,
  producerEpoch: 1,
  transactionResult: true,
  coordinatorEpoch: 3,
  transactionVersion: 2,
};

/** The leader of partition 0 of a topic, where producer 7 has begun a transaction in epoch 0. */
class Scenario {
  readonly log = newTestLog();
  readonly replica: Replica;
  readonly broker: TestHost;
  readonly ended: unknown[] = [];

  constructor(topic = 't') {
    new TransactionModel().append(this.log, {
      producerId: 7,
      kind: 'records',
      records: 2,
      raisesEpoch: true,
    });
    this.log.flush();
    const { info, config } = replicaOf();
    this.replica = new Replica({ ...info, topic }, config, this.log, 1);
    this.replica.raiseHwm(2);
    this.broker = new TestHost(this.replica);
  }

  /** Returns the error of each partition, once all have responded. */
  write(marker: Partial<typeof end> = {}, partitionIndexes = [0]): { errors: number[] } {
    const outcome: { errors: number[] } = { errors: [] };
    const context = { broker: this.broker, nowMs: () => 0 } as unknown as RequestContext;
    const topics = [{ name: this.replica.info.topic, partitionIndexes }];
    const handler = writeTxnMarkersHandler((...told) => this.ended.push(told));
    handler.handle(context, { markers: [{ ...end, ...marker, topics }] }, ({ markers }) => {
      const [result] = markers as { topics: { partitions: { errorCode: number }[] }[] }[];
      outcome.errors = result.topics[0].partitions.map(({ errorCode }) => errorCode);
    });
    return outcome;
  }

  /** The broker appends the marker that it was given last. */
  append(): void {
    const { batch } = this.broker.own[this.broker.own.length - 1];
    writeBaseOffset(batch, 0, this.log.leo);
    stamp(batch, 0, TEST_SEED);
    this.log.append(batch, 0, batch.length);
    this.log.flush();
  }

  commit(): void {
    this.replica.raiseHwm(this.log.leo);
    for (const read of this.replica.reads) if (read.offset < this.replica.hwm) read.respond('NONE');
  }
}

test('the coordinator gets a response when the marker is committed', () => {
  const scenario = new Scenario();
  const outcome = scenario.write();
  const [{ batch, done }] = scenario.broker.own;
  assert.equal(readMarker(batch, 0), { isCommit: true, coordinatorEpoch: 3 });
  assert.is(readProducerEpoch(batch, 0), 1);
  assert.equal(outcome.errors, []);
  done('NONE');
  assert.equal([outcome.errors, scenario.ended], [[NONE], []]);
});

test('a repeated marker is not written again, and gets its response once the first one is committed', () => {
  const scenario = new Scenario();
  scenario.write();
  scenario.append();
  const outcome = scenario.write();
  assert.equal([scenario.broker.own.length, outcome.errors], [1, []]);
  scenario.commit();
  assert.equal(outcome.errors, [NONE]);
});

test('the group coordinator hears of the end when it is committed, even if the response was an error', () => {
  const scenario = new Scenario(OFFSETS_TOPIC);
  const outcome = scenario.write({ transactionResult: false });
  scenario.append();
  scenario.broker.own[0].done('REQUEST_TIMED_OUT');
  assert.equal([outcome.errors, scenario.ended], [[errorNumber('REQUEST_TIMED_OUT')], []]);
  scenario.commit();
  assert.equal(scenario.ended, [[0, 7, false]]);
  const another = new Scenario(OFFSETS_TOPIC);
  another.write();
  another.broker.own[0].done('NONE');
  assert.equal(another.ended, [[0, 7, true]]);
});

test('unknown partitions, and those that another broker leads, are rejected', () => {
  const scenario = new Scenario();
  const unknown = errorNumber('UNKNOWN_TOPIC_OR_PARTITION');
  assert.equal(scenario.write({}, [1]).errors, [unknown]);
  scenario.replica.update({ ...scenario.replica.info, leader: 2 });
  assert.equal(scenario.write({}, [0, 1]).errors, [errorNumber('NOT_LEADER_OR_FOLLOWER'), unknown]);
});

test('a marker of an older epoch is rejected, unless it is a repetition', () => {
  const scenario = new Scenario();
  scenario.write();
  scenario.append();
  scenario.commit();
  const fenced = errorNumber('INVALID_PRODUCER_EPOCH');
  assert.equal(scenario.write({ producerEpoch: 0, transactionVersion: 1 }).errors, [fenced]);
  assert.equal(scenario.write({ producerEpoch: 0 }).errors, [NONE]);
  const outdated = errorNumber('TRANSACTION_COORDINATOR_FENCED');
  assert.equal(scenario.write({ producerEpoch: 5, coordinatorEpoch: 2 }).errors, [outdated]);
});

test('the commit of a later transaction aborts one whose own marker a power loss has taken', () => {
  const scenario = new Scenario();
  scenario.write({ producerEpoch: 2 });
  assert.is(readMarker(scenario.broker.own[0].batch, 0)?.isCommit, false);
});

test('a commit marker that is written as an abort is confirmed only after a sync, even if it is repeated', async () => {
  const scenario = new Scenario();
  const synced = { end: 0 };
  Object.defineProperty(scenario.log, 'synced', { value: synced });
  const sync = Promise.resolve();
  Object.assign(scenario.broker, { syncUrgently: () => sync, wake: () => undefined });
  const outcome = scenario.write({ producerEpoch: 2 });
  scenario.append();
  scenario.commit();
  scenario.broker.own[0].done('NONE');
  const repeated = scenario.write({ producerEpoch: 2 });
  assert.equal([outcome.errors, repeated.errors], [[], []]);
  synced.end = scenario.log.leo;
  await sync;
  assert.equal([outcome.errors, repeated.errors], [[NONE], [NONE]]);
});

/** Sends a request to a coordinator that knows no transactional id. */
function ask(
  { key }: { key: number },
  request: Record<string, unknown>,
  broker = {},
  version = 3,
): Promise<unknown> {
  const handlers = transactionHandlers({ shardOf: () => new Map() } as never, () => undefined);
  const handler = handlers.find(({ api }) => api.key === key);
  return new Promise((resolve) => handler?.handle({ broker, version } as never, request, resolve));
}

test('no partition is added to a transaction if one of the topics does not exist', async () => {
  const find = async (name: string) => (name === 't' ? { partitions: [{}] } : undefined);
  const broker = { metadata: async () => ({ find }) };
  const request = { v3AndBelowTopics: ['t', 'missing'].map((name) => ({ name, partitions: [0] })) };
  const response = await ask(addPartitionsToTxn, request, broker);
  const result = (name: string, error: ErrorCode) => ({
    name,
    resultsByPartition: [{ partitionIndex: 0, partitionErrorCode: errorNumber(error) }],
  });
  const results = [result('t', 'OPERATION_NOT_ATTEMPTED'), result('missing', 'UNKNOWN_TOPIC_OR_PARTITION')];
  assert.equal(response, { resultsByTopicV3AndBelow: results });
});

test('a partition that its marker would not find is not added, although this broker has its replica', async () => {
  const request = { v3AndBelowTopics: [{ name: 't', partitions: [0] }] };
  for (const [find, error] of [
    [async () => undefined, 'UNKNOWN_TOPIC_OR_PARTITION'],
    [() => Promise.reject(new Error('no response')), 'COORDINATOR_NOT_AVAILABLE'],
  ] as const) {
    const broker = { replicaOf: () => ({}), metadata: async () => ({ find }) };
    const resultsByPartition = [{ partitionIndex: 0, partitionErrorCode: errorNumber(error) }];
    const topicResults = [{ name: 't', resultsByPartition }];
    assert.equal(await ask(addPartitionsToTxn, request, broker), { resultsByTopicV3AndBelow: topicResults });
    const transactions = [{ transactionalId: 'a', verifyOnly: false, topics: request.v3AndBelowTopics }];
    assert.equal(await ask(addPartitionsToTxn, { transactions }, broker, 4), {
      resultsByTransaction: [{ transactionalId: 'a', topicResults }],
    });
  }
});

test('offsets are not added to a transaction while their topic cannot be created', async () => {
  const broker = { metadata: async () => ({ findOrCreate: async () => undefined }) };
  const response = await ask(addOffsetsToTxn, { transactionalId: 'a', groupId: 'g' }, broker);
  assert.equal(response, { errorCode: errorNumber('COORDINATOR_NOT_AVAILABLE') });
});

test('an unknown transactional id is described as not found', async () => {
  assert.equal(await ask(describeTransactions, { transactionalIds: ['a'] }), {
    transactionStates: [{ transactionalId: 'a', errorCode: errorNumber('TRANSACTIONAL_ID_NOT_FOUND') }],
  });
});

test('identical concurrent requests to join a transaction share one response', async () => {
  const broker = Object.assign(new TestHost(), { metadata: async () => ({ find: async () => undefined }) });
  const coordinator = new TransactionCoordinator(
    broker as never,
    clusterConfig(undefined) as never,
    () => undefined,
  );
  const join = (id: string) => coordinator.join(id, end, [], true);
  const first = join('a');
  assert.equal([join('a') === first, join('b') === first], [true, false]);
  assert.is(await first, 'INVALID_PRODUCER_ID_MAPPING');
  assert.is.not(join('a'), first);
});

test.run();
