// Transactions with real brokers, through the protocol of Kafka: what producers of different ages ask for, and clients that
// know nothing of Tidemark.
// time limit: 120 s

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ErrorCode, responseError } from '../../src/engine/common/errors.ts';
import { coordinatorPartition, TRANSACTIONS_TOPIC } from '../../src/engine/core/coordinator-partition.ts';
import { BatchAttribute } from '../../src/engine/log/batch/record-batch.ts';
import { consumerGroupHeartbeat, findCoordinator, offsetFetch } from '../../src/groups/protocol/groups.ts';
import type { Cluster } from '../../src/index.ts';
import { apiVersions } from '../../src/kafka/protocol/cluster.ts';
import { produce } from '../../src/kafka/protocol/records.ts';
import { metadata } from '../../src/kafka/protocol/topics.ts';
import type { Api } from '../../src/rpc/protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../../src/rpc/protocol/schema/types.ts';
import type { ProducerIdentity } from '../../src/transactions/core/transaction.ts';
import {
  addPartitionsToTxn,
  describeTransactions,
  endTxn,
  initProducerId,
  listTransactions,
  txnOffsetCommit,
} from '../../src/transactions/protocol/transactions.ts';
import { partitionOf } from '../cluster/helpers.ts';
import { encodeBatch } from '../engine/log/batch/record-batch-fixtures.ts';
import { newKafka } from '../tools/kafkajs.ts';
import { assertFencingResponses, assertSuccessorKeepsId } from '../transactions/fencing-checks.ts';
import { until, withCluster } from './fixtures.ts';
import { WireClient } from './wire-client.ts';

process.env.KAFKAJS_NO_PARTITIONER_WARNING = '1';
const options = { brokers: 1, listen: { port: 0 } };
const TIMEOUT_MS = 60_000;

/** A producer that says exactly what the test wants. It looks for its coordinator again after each failover. */
class WireProducer {
  readonly id: string;
  identity: ProducerIdentity = { producerId: -1, producerEpoch: -1 };
  readonly #cluster: Cluster;
  readonly #clients = new Map<string, WireClient>();

  constructor(cluster: Cluster, id: string) {
    this.#cluster = cluster;
    this.id = id;
  }

  /** Begins as a new producer. Tries again while the transaction of the last one is aborted. */
  async begin(transactionTimeoutMs = TIMEOUT_MS): Promise<ErrorCode> {
    let error: ErrorCode = 'NONE';
    await until('the producer has its id', async () => {
      const request = { transactionalId: this.id, transactionTimeoutMs };
      const { errorCode, producerId, producerEpoch } = await this.coordinate(initProducerId, 5, request);
      error = responseError(errorCode);
      this.identity = { producerId, producerEpoch };
      return !['CONCURRENT_TRANSACTIONS', 'COORDINATOR_LOAD_IN_PROGRESS', 'NOT_COORDINATOR'].includes(error);
    });
    return error;
  }

  /** From version 12 on, the leader adds the partition to the transaction. */
  async send(value: string, sequence: number, version = 12, partition = 0): Promise<ErrorCode> {
    const { producerId, producerEpoch } = this.identity;
    const records = encodeBatch([{ value: Buffer.from(value) }], {
      producer: [producerId, producerEpoch, sequence],
      attributes: BatchAttribute.TRANSACTIONAL,
    });
    const topicData = [{ name: 't', partitionData: [{ index: partition, records }] }];
    const request = { transactionalId: this.id, acks: -1, timeoutMs: TIMEOUT_MS, topicData };
    const { leader } = partitionOf(this.#cluster, partition);
    const response = await (await this.#at(leader)).ask(produce, version, request);
    return responseError(response.responses[0].partitionResponses[0].errorCode);
  }

  async add(partitions: number[]): Promise<ErrorCode[]> {
    const { producerId, producerEpoch } = this.identity;
    const request = {
      v3AndBelowTransactionalId: this.id,
      v3AndBelowProducerId: producerId,
      v3AndBelowProducerEpoch: producerEpoch,
      v3AndBelowTopics: [{ name: 't', partitions }],
    };
    const { resultsByTopicV3AndBelow } = await this.coordinate(addPartitionsToTxn, 3, request);
    return resultsByTopicV3AndBelow[0].resultsByPartition.map((each) =>
      responseError(each.partitionErrorCode),
    );
  }

  /** With version 5 the producer takes a new epoch. */
  async finish(committed: boolean, version = 5): Promise<ErrorCode> {
    const request = { transactionalId: this.id, ...this.identity, committed };
    const { errorCode, producerId, producerEpoch } = await this.coordinate(endTxn, version, request);
    if (errorCode === 0 && version >= 5) this.identity = { producerId, producerEpoch };
    return responseError(errorCode);
  }

  /** A coordinator responds to finish() before the markers are written, if they take long. */
  async completed(): Promise<void> {
    await until('the transaction is complete', async () => {
      const request = { transactionalIds: [this.id] };
      const { transactionStates } = await this.coordinate(describeTransactions, 0, request);
      return transactionStates[0].transactionState.startsWith('Complete');
    });
  }

  async coordinate<Q extends Fields, A extends Fields>(
    api: Api<Q, A>,
    version: number,
    request: Partially<Message<Q>>,
    keyType = 1,
  ): Promise<Message<A>> {
    let node = -1;
    await until('there is a coordinator', async () => {
      const asked = { keyType, coordinatorKeys: [this.id] };
      const running = await this.#at(partitionOf(this.#cluster).leader);
      node = (await running.ask(findCoordinator, 5, asked)).coordinators[0].nodeId;
      return node !== -1;
    });
    return (await this.#at(node)).ask(api, version, request);
  }

  async close(): Promise<void> {
    for (const client of this.#clients.values()) await client.close();
  }

  #at(broker: number): Promise<WireClient> {
    const { endpoint } = this.#cluster.status().brokers.find(({ id }) => id === broker) ?? { endpoint: null };
    return this.#to(endpoint as string);
  }

  async #to(address: string): Promise<WireClient> {
    const known = this.#clients.get(address);
    if (known !== undefined) return known;
    const client = await WireClient.connect(address);
    this.#clients.set(address, client);
    void client.ended.then(() => this.#clients.delete(address));
    return client;
  }
}

/** With three brokers, leaders have to ask a coordinator on another one. */
function withProducer(
  brokers: 1 | 3,
  run: (producer: WireProducer, cluster: Cluster) => Promise<void>,
  partitions = 1,
): Promise<void> {
  return withCluster({ ...options, brokers, partitions }, async (cluster) => {
    const producer = new WireProducer(cluster, 'id');
    await run(producer, cluster);
    await producer.close();
  });
}

/** What a consumer sees that reads committed records only. */
async function committed(cluster: Cluster, count: number): Promise<string[]> {
  const kafka = newKafka(cluster.addresses);
  const consumer = kafka.consumer({ groupId: `reader ${crypto.randomUUID()}`, maxWaitTimeInMs: 50 });
  const found: string[] = [];
  await consumer.connect();
  await consumer.subscribe({ topic: 't', fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => void found.push(String(message.value)) });
  await until(`${count} messages have arrived`, () => found.length >= count);
  await consumer.disconnect();
  return found;
}

test('the cluster tells producers that each transaction has an epoch of its own', () =>
  withCluster(options, async (cluster) => {
    const client = await WireClient.connect(cluster.addresses[0]);
    const { finalizedFeatures } = await client.ask(apiVersions, 3, {});
    const level = finalizedFeatures.find(({ name }) => name === 'transaction.version')?.maxVersionLevel;
    assert.is(level, 2);
    await client.close();
  }));

test('a new producer writes and commits without naming its partitions', () =>
  withProducer(3, async (producer, cluster) => {
    assert.is(await producer.begin(), 'NONE');
    for (const [value, isCommit] of [
      ['a', true],
      ['b', false],
      ['c', true],
    ] as const) {
      const { producerEpoch } = producer.identity;
      assert.is(await producer.send(value, 0), 'NONE');
      assert.is(await producer.send(`${value}2`, 1), 'NONE');
      assert.is(await producer.finish(isCommit), 'NONE');
      assert.is(producer.identity.producerEpoch, producerEpoch + 1);
    }
    assert.equal(await committed(cluster, 4), ['a', 'a2', 'c', 'c2']);
  }));

test('no producer adds to the transaction of another producer, whose id is no secret', () =>
  withProducer(3, async (producer, cluster) => {
    await producer.begin();
    assert.is(await producer.send('a', 0), 'NONE');
    const other = new WireProducer(cluster, 'other');
    await other.begin();
    for (const id of ['other', 'unknown', null]) {
      const thief = new WireProducer(cluster, id as string);
      thief.identity = producer.identity;
      for (const version of [11, 12])
        assert.ok(
          ['INVALID_PRODUCER_ID_MAPPING', 'INVALID_TXN_STATE'].includes(await thief.send('x', 1, version)),
          `${id}, version ${version}`,
        );
      await thief.close();
    }
    await other.close();
    assert.is(await producer.send('b', 1), 'NONE');
    assert.is(await producer.finish(true), 'NONE');
    assert.equal(await committed(cluster, 2), ['a', 'b']);
  }));

test('an old producer has to name its partitions first, and keeps its epoch', () =>
  withProducer(3, async (producer, cluster) => {
    await producer.begin();
    assert.is(await producer.send('a', 0, 11), 'TRANSACTION_ABORTABLE');
    assert.is(await producer.send('a', 0, 9), 'INVALID_TXN_STATE');
    assert.equal(await producer.add([0]), ['NONE']);
    assert.equal(await producer.add([0, 7]), ['OPERATION_NOT_ATTEMPTED', 'UNKNOWN_TOPIC_OR_PARTITION']);
    assert.is(await producer.send('a', 0, 9), 'NONE');
    assert.is(await producer.finish(true, 3), 'NONE');
    await producer.completed();
    assert.is(await producer.finish(true, 3), 'NONE', 'it has missed the response');
    assert.is(await producer.finish(false, 3), 'INVALID_TXN_STATE');
    assert.is(await producer.send('late', 1, 9), 'INVALID_TXN_STATE');
    assert.equal(await committed(cluster, 1), ['a']);
  }));

test('a second producer of the same id fences the first one, whose transaction is aborted', () =>
  withProducer(1, async (zombie, cluster) => {
    await zombie.begin();
    await zombie.send('old', 0);
    const producer = new WireProducer(cluster, zombie.id);
    assert.is(await producer.begin(), 'NONE');
    assert.is(await producer.send('new', 0), 'NONE');
    assert.is(await zombie.send('late', 1), 'INVALID_PRODUCER_EPOCH');
    assert.is(await zombie.finish(true), 'PRODUCER_FENCED');
    assert.is(await zombie.finish(true, 1), 'INVALID_PRODUCER_EPOCH', 'old clients know no better');
    assert.is(await producer.finish(true), 'NONE');
    assert.equal(await committed(cluster, 1), ['new']);
    await producer.close();
  }));

test('a transaction that takes too long is aborted, and cannot be committed', () =>
  withProducer(1, async (producer, cluster) => {
    await producer.begin(200);
    await producer.send('a', 0);
    const state = async () => {
      const request = { transactionalIds: [producer.id] };
      return (await producer.coordinate(describeTransactions, 0, request)).transactionStates[0];
    };
    await until('it is aborted', async () => (await state()).transactionState === 'CompleteAbort');
    assert.is(await producer.finish(true), 'INVALID_TXN_STATE');
    assert.is(await producer.begin(), 'NONE');
    await producer.send('b', 0);
    await producer.finish(true);
    assert.equal(await committed(cluster, 1), ['b']);
  }));

test('a producer whose transaction has timed out, or that has a successor, gets the responses of Apache Kafka', () =>
  withCluster(options, (cluster) => assertFencingResponses(cluster.addresses[0], 't', 'fencing')));

test('a fenced producer does not disturb a KafkaJS successor', () =>
  withCluster(options, (cluster) => assertSuccessorKeepsId(cluster, cluster.addresses, 't')));

test('offsets become valid with the transaction that commits them', () =>
  withProducer(3, async (producer) => {
    const commit = async (offset: number, name = 't'): Promise<ErrorCode> => {
      const topics = [{ name, partitions: [{ partitionIndex: 0, committedOffset: offset }] }];
      const request = { transactionalId: producer.id, groupId: producer.id, ...producer.identity, topics };
      const response = await producer.coordinate(txnOffsetCommit, 5, request, 0);
      return responseError(response.topics[0].partitions[0].errorCode);
    };
    const fetch = async (requireStable: boolean): Promise<[ErrorCode, number]> => {
      const topics = [{ name: 't', partitionIndexes: [0] }];
      const request = { groups: [{ groupId: producer.id, topics }], requireStable };
      const { groups } = await producer.coordinate(offsetFetch, 8, request, 0);
      const { errorCode, committedOffset } = groups[0].topics[0].partitions[0];
      return [responseError(errorCode), committedOffset];
    };
    await producer.begin();
    await until('the group has a coordinator', async () => (await commit(5)) === 'NONE');
    assert.equal(await fetch(true), ['UNSTABLE_OFFSET_COMMIT', -1]);
    assert.equal(await fetch(false), ['NONE', -1]);
    const late = { ...producer.identity };
    assert.is(await producer.finish(true), 'NONE');
    await producer.completed();
    assert.equal(await fetch(true), ['NONE', 5]);
    assert.is(await commit(6), 'NONE');
    assert.is(await commit(6, 'absent'), 'UNKNOWN_TOPIC_OR_PARTITION');
    assert.is(await producer.finish(false), 'NONE');
    await producer.completed();
    assert.equal(await fetch(true), ['NONE', 5]);
    producer.identity = late;
    assert.is(await commit(7), 'INVALID_PRODUCER_EPOCH');
  }));

test("TxnOffsetCommit reports a member's wrong epoch as ILLEGAL_GENERATION before version 6", () =>
  withProducer(1, async (producer) => {
    await producer.begin();
    const member = { groupId: producer.id, memberId: 'm' };
    const join = {
      ...member,
      rebalanceTimeoutMs: TIMEOUT_MS,
      subscribedTopicNames: ['t'],
      topicPartitions: [],
    };
    await until(
      'the member has joined',
      async () => (await producer.coordinate(consumerGroupHeartbeat, 1, join, 0)).errorCode === 0,
    );
    const [{ topicId }] = (await producer.coordinate(metadata, 12, { topics: [{ name: 't' }] })).topics;
    const request = {
      ...member,
      ...producer.identity,
      transactionalId: producer.id,
      generationIdOrMemberEpoch: 99,
      topics: [{ name: 't', topicId, partitions: [{ partitionIndex: 0, committedOffset: 0 }] }],
    };
    for (const version of [6, 5, 3]) {
      const { topics } = await producer.coordinate(txnOffsetCommit, version, request, 0);
      const expected = version === 6 ? 'STALE_MEMBER_EPOCH' : 'ILLEGAL_GENERATION';
      assert.is(responseError(topics[0].partitions[0].errorCode), expected);
    }
    assert.is(await producer.finish(false), 'NONE');
  }));

test('a transaction survives the death of its coordinator, and of a leader that it has written to', () =>
  withProducer(
    3,
    async (producer, cluster) => {
      await producer.begin();
      for (const partition of [0, 1, 2])
        assert.is(await producer.send(`${partition}`, 0, 12, partition), 'NONE');
      const { partitions = [] } =
        cluster.status().topics.find(({ name }) => name === TRANSACTIONS_TOPIC) ?? {};
      const { leader } = partitions[coordinatorPartition(producer.id, partitions.length)];
      await cluster.faults.kill(leader);
      const finish = async (): Promise<ErrorCode> => producer.finish(true).catch(() => 'BROKER_FAILED');
      await until('the transaction is committed', async () => (await finish()) === 'NONE');
      assert.equal((await committed(cluster, 3)).sort(), ['0', '1', '2']);
    },
    3,
  ));

test('a broker lists and describes the transactions that it coordinates', () =>
  withProducer(1, async (producer) => {
    await producer.begin();
    await producer.send('a', 0);
    const list = async (stateFilters: string[]) =>
      (await producer.coordinate(listTransactions, 1, { stateFilters })).transactionStates;
    const { producerId } = producer.identity;
    assert.equal(await list(['Ongoing']), [
      { transactionalId: producer.id, producerId, transactionState: 'Ongoing' },
    ]);
    assert.equal(await list(['Empty']), []);
    const request = { transactionalIds: [producer.id] };
    const { transactionState, topics } = (await producer.coordinate(describeTransactions, 0, request))
      .transactionStates[0];
    assert.equal([transactionState, topics], ['Ongoing', [{ topic: 't', partitions: [0] }]]);
  }));

test('kafkajs consumes, transforms and produces in one transaction', () =>
  withCluster(options, async (cluster) => {
    const kafka = newKafka(cluster.addresses);
    const producer = kafka.producer({ transactionalId: 'copy', maxInFlightRequests: 1, idempotent: true });
    await producer.connect();
    for (const isCommit of [false, true]) {
      const transaction = await producer.transaction();
      await transaction.send({ topic: 't', messages: [{ value: `${isCommit}` }] });
      const topics = [{ topic: 't', partitions: [{ partition: 0, offset: isCommit ? '9' : '3' }] }];
      await transaction.sendOffsets({ consumerGroupId: 'g', topics });
      await (isCommit ? transaction.commit() : transaction.abort());
    }
    await producer.disconnect();
    assert.equal(await committed(cluster, 1), ['true']);
    const admin = kafka.admin();
    await admin.connect();
    const [{ partitions }] = await admin.fetchOffsets({ groupId: 'g', topics: ['t'] });
    await admin.disconnect();
    assert.equal(
      partitions.map(({ offset }) => offset),
      ['9'],
    );
  }));

test.run();
