// How a coordinator responds to a producer whose transaction has timed out, or that has a successor. The same requests go
// to Tidemark and to Apache Kafka, and must get the same responses.
import kafkajs from 'kafkajs';
import * as assert from 'uvu/assert';
import { type ErrorCode, responseError } from '../../src/engine/common/errors.ts';
import { isRetried } from '../../src/engine/common/retry.ts';
import { findCoordinator } from '../../src/groups/protocol/groups.ts';
import type { Api } from '../../src/rpc/protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../../src/rpc/protocol/schema/types.ts';
import type { ProducerIdentity } from '../../src/transactions/core/transaction.ts';
import {
  addOffsetsToTxn,
  describeTransactions,
  endTxn,
  initProducerId,
  txnOffsetCommit,
} from '../../src/transactions/protocol/transactions.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import type { AnyClient } from '../everywhere/trial.ts';
import { until } from '../threads/fixtures.ts';
import { WireClient } from '../threads/wire-client.ts';

const SHORT_TIMEOUT_MS = 300;
const LONG_TIMEOUT_MS = 60_000;
/** The versions of EndTxn with and without a new epoch per transaction (KIP-890). */
const [NEW, OLD] = [5, 3];

interface Result extends ProducerIdentity {
  readonly error: ErrorCode;
}

/** Sends the requests of one transactional id to its coordinator. */
class Coordinator {
  readonly #client: WireClient;
  /** The coordinator of the group that has the same name. */
  readonly #groupClient: WireClient;
  readonly #topic: string;
  readonly #id: string;

  constructor([groupClient, client]: WireClient[], topic: string, id: string) {
    this.#client = client;
    this.#groupClient = groupClient;
    this.#topic = topic;
    this.#id = id;
  }

  init(last?: ProducerIdentity, transactionTimeoutMs = LONG_TIMEOUT_MS): Promise<Result> {
    return this.#send(initProducerId, 5, { ...last, transactionalId: this.#id, transactionTimeoutMs });
  }

  addOffsets(producer: ProducerIdentity): Promise<Result> {
    return this.#send(addOffsetsToTxn, 3, { ...producer, transactionalId: this.#id, groupId: this.#id });
  }

  async commitOffset(producer: ProducerIdentity): Promise<ErrorCode> {
    const topics = [{ name: this.#topic, partitions: [{ partitionIndex: 0, committedOffset: 1 }] }];
    const request = { ...producer, transactionalId: this.#id, groupId: this.#id, topics };
    let error: ErrorCode = 'NONE';
    await until('the coordinator of the group is ready', async () => {
      const response = await this.#groupClient.ask(txnOffsetCommit, 5, request);
      error = responseError(response.topics[0].partitions[0].errorCode);
      return !isRetried('coordinator', error) && error !== 'UNKNOWN_TOPIC_OR_PARTITION';
    });
    return error;
  }

  end(producer: ProducerIdentity, committed: boolean, version = NEW): Promise<Result> {
    return this.#send(endTxn, version, { ...producer, transactionalId: this.#id, committed });
  }

  /** Resolves to a producer whose transaction the coordinator has aborted. */
  async timedOut(): Promise<ProducerIdentity> {
    const producer = await this.init(undefined, SHORT_TIMEOUT_MS);
    assert.is((await this.addOffsets(producer)).error, 'NONE');
    await until('the transaction is aborted', async () => {
      const response = await this.#client.ask(describeTransactions, 0, { transactionalIds: [this.#id] });
      return response.transactionStates[0].transactionState === 'CompleteAbort';
    });
    return producer;
  }

  async #send<Q extends Fields, A extends Fields>(
    api: Api<Q, A>,
    version: number,
    request: Partially<Message<Q>>,
  ): Promise<Result> {
    let result: Result | undefined;
    await until('the coordinator is ready', async () => {
      const response = await this.#client.ask(api, version, request);
      const { errorCode, producerId, producerEpoch } = response as unknown as Result & { errorCode: number };
      result = { error: responseError(errorCode), producerId, producerEpoch };
      return !isRetried('coordinator', result.error);
    });
    return result as Result;
  }
}

const CONVERSATIONS: Readonly<Record<string, (coordinator: Coordinator) => Promise<void>>> = {
  async 'after a timeout, only the abort is accepted'(coordinator) {
    const producer = await coordinator.timedOut();
    assert.is((await coordinator.end(producer, true)).error, 'INVALID_TXN_STATE');
    assert.is((await coordinator.addOffsets(producer)).error, 'PRODUCER_FENCED');
    assert.is(await coordinator.commitOffset(producer), 'INVALID_PRODUCER_EPOCH');
    assert.is((await coordinator.end(producer, false, OLD)).error, 'PRODUCER_FENCED');
    const next = await coordinator.end(producer, false);
    assert.equal([next.error, next.producerEpoch], ['NONE', producer.producerEpoch + 1]);
    assert.is((await coordinator.addOffsets(next)).error, 'NONE');
    assert.is((await coordinator.end(next, true)).error, 'NONE');
  },

  async 'after a timeout, the producer gets a new epoch for its own'(coordinator) {
    const producer = await coordinator.timedOut();
    const next = await coordinator.init(producer);
    assert.equal([next.error, next.producerEpoch], ['NONE', producer.producerEpoch + 1]);
    assert.is((await coordinator.addOffsets(next)).error, 'NONE');
  },

  async 'a successor fences a producer whose transaction has timed out'(coordinator) {
    const producer = await coordinator.timedOut();
    await coordinator.init();
    assert.is((await coordinator.end(producer, false)).error, 'PRODUCER_FENCED');
    assert.is((await coordinator.init(producer)).error, 'PRODUCER_FENCED');
  },

  async 'a successor that keeps its epoch fences an idle producer'(coordinator) {
    const producer = await coordinator.init();
    const successor = await coordinator.init();
    await coordinator.addOffsets(successor);
    assert.is((await coordinator.end(successor, false, OLD)).error, 'NONE');
    assert.is((await coordinator.addOffsets(producer)).error, 'PRODUCER_FENCED');
    assert.is((await coordinator.init(producer)).error, 'PRODUCER_FENCED');
    assert.is((await coordinator.addOffsets(successor)).error, 'NONE');
  },
};

/** `address` is that of any broker. The transactional ids begin with `prefix`. */
export async function assertFencingResponses(address: string, topic: string, prefix: string): Promise<void> {
  const conversations = Object.entries(CONVERSATIONS).map(async ([name, converse], n) => {
    const id = `${prefix}-${n}`;
    const clients = await Promise.all([0, 1].map((keyType) => connectToCoordinator(address, keyType, id)));
    try {
      await converse(new Coordinator(clients, topic, id));
    } catch (cause) {
      // The runner prints the message and the details of an assertion, but no cause.
      (cause as Error).message = `${name}: ${(cause as Error).message}`;
      throw cause;
    } finally {
      for (const client of clients) await client.close();
    }
  });
  await Promise.all(conversations);
}

async function connectToCoordinator(address: string, keyType: number, id: string): Promise<WireClient> {
  const client = await WireClient.connect(address);
  try {
    let found = '';
    await until('there is a coordinator', async () => {
      const { coordinators } = await client.ask(findCoordinator, 4, { keyType, coordinatorKeys: [id] });
      found = `${coordinators[0].host}:${coordinators[0].port}`;
      return coordinators[0].errorCode === 0;
    });
    return await WireClient.connect(found);
  } finally {
    await client.close();
  }
}

/** KafkaJS keeps its epoch from one transaction to the next, so it looks like its predecessor one transaction later. */
export async function assertSuccessorKeepsId(
  client: AnyClient,
  brokers: readonly string[],
  topic: string,
): Promise<void> {
  const kafka = new kafkajs.Kafka({ brokers: [...brokers], logLevel: kafkajs.logLevel.NOTHING });
  const checks = (['commit', 'abort', 'open'] as const).map(async (last) => {
    const transactionalId = `${topic}-${last}`;
    const fenced = client.producer({ transactionalId });
    const transact = (): Promise<unknown> => fenced.transaction((tx) => tx.send(topic, { value: 'old' }));
    await transact();
    const successor = kafka.producer({
      transactionalId,
      createPartitioner: kafkajs.Partitioners.DefaultPartitioner,
    });
    const begin = async () => {
      const transaction = await successor.transaction();
      await transaction.send({ topic, messages: [{ value: 'new' }] });
      return transaction;
    };
    await successor.connect();
    try {
      const first = await begin();
      if (last !== 'open') await first[last]();
      await assertRejected(transact(), 'PRODUCER_FENCED');
      await assertRejected(transact(), 'PRODUCER_FENCED');
      await (last === 'open' ? first : await begin()).commit();
    } finally {
      await successor.disconnect();
    }
  });
  await Promise.all(checks);
}
