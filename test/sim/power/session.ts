import type { Broker } from '../../../src/engine/broker/broker.ts';
import { type ErrorCode, responseError } from '../../../src/engine/common/errors.ts';
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import { coordinatorPartition, TRANSACTIONS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import { BatchAttribute } from '../../../src/engine/log/batch/record-batch.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../../../src/rpc/protocol/schema/types.ts';
import type { ProducerIdentity } from '../../../src/transactions/core/transaction.ts';
import {
  addPartitionsToTxn,
  endTxn,
  initProducerId,
} from '../../../src/transactions/protocol/transactions.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { OLD_DATE_MS } from '../../tools/date.ts';
import type { World } from '../cluster/world.ts';

const TIMEOUT_MS = 1_200;
const RETRY_MS = 20;
const TRANSACTION_TIMEOUT_MS = 2_000;
/** No retry helps after these errors. */
const FATAL: readonly ErrorCode[] = [
  'INVALID_PRODUCER_EPOCH',
  'INVALID_PRODUCER_ID_MAPPING',
  'PRODUCER_FENCED',
];

export class Fenced extends Error {}

/** A client in the cluster's process, which calls the leaders directly. Its calls never return after a power cut. */
export class Session {
  readonly world: World;
  readonly coordinator: Coordinator;
  readonly #clock: Clock;

  constructor(world: World, coordinator: Coordinator) {
    this.world = world;
    this.coordinator = coordinator;
    this.#clock = world.main?.clock as Clock;
  }

  pause(durationMs: number): Promise<void> {
    return pause(this.#clock, durationMs);
  }

  leaderOf(topic: string, partition = 0): Replica | undefined {
    const { id = -1, leader = -1 } = this.coordinator.topics.get(topic)?.partitions[partition] ?? {};
    const thread = this.world.threads.get(leader);
    const replica = thread?.isDead === false ? thread.broker?.replicas[id] : undefined;
    return replica?.isLeader === true ? replica : undefined;
  }

  /** Resolves to the offset of the record, once it is committed. */
  append(
    topic: string,
    partition: number,
    key: string,
    value: string,
    producer?: ProducerIdentity,
  ): Promise<number> {
    const record = { key: Buffer.from(key), value: Buffer.from(value), timestamp: OLD_DATE_MS };
    const batch = encodeBatch([record], {
      capacityBytes: 8_192,
      ...(producer && {
        producer: [producer.producerId, producer.producerEpoch, -1],
        attributes: BatchAttribute.TRANSACTIONAL,
      }),
    });
    return this.#atLeader(topic, partition, (broker, replica, done) => {
      const { leo } = replica.log;
      broker.appendOwn(replica, batch, (error) => done(error, leo));
    });
  }

  request<Q extends Fields, A extends Fields>(
    [topic, partition]: readonly [string, number],
    api: Api<Q, A>,
    version: number,
    request: Partially<Message<Q>>,
    errorOf = (response: Message<A>): number => (response as { errorCode: number }).errorCode,
  ): Promise<Message<A>> {
    return this.#atLeader(topic, partition, async (broker, { id }, done) => {
      const options = { version, timeoutMs: TIMEOUT_MS, coordinatorPartition: id };
      const response = await broker.peerMessages.request(broker.id, api, request, options);
      if (response !== undefined) done(responseError(errorOf(response)), response);
    });
  }

  initProducer(transactionalId: string): Promise<ProducerIdentity> {
    const request = { transactionalId, transactionTimeoutMs: TRANSACTION_TIMEOUT_MS };
    return this.request(this.#coordinatorOf(transactionalId), initProducerId, 5, request);
  }

  /** Writes a record to each partition of the topic in a transaction. Resolves to the producer's next identity. */
  async transact(
    transactionalId: string,
    { producerId, producerEpoch }: ProducerIdentity,
    topic: string,
    key: string,
    committed: boolean,
  ): Promise<ProducerIdentity> {
    const coordinator = this.#coordinatorOf(transactionalId);
    const partitions = this.coordinator.topics.get(topic)?.partitions.map(({ partition }) => partition) ?? [];
    const added = {
      v3AndBelowTransactionalId: transactionalId,
      v3AndBelowProducerId: producerId,
      v3AndBelowProducerEpoch: producerEpoch,
      v3AndBelowTopics: [{ name: topic, partitions }],
    };
    await this.request(
      coordinator,
      addPartitionsToTxn,
      3,
      added,
      ({ resultsByTopicV3AndBelow: [result] }) => result.resultsByPartition[0].partitionErrorCode,
    );
    for (const partition of partitions) {
      await this.append(topic, partition, key, 'x'.repeat(300), { producerId, producerEpoch });
      await this.pause(RETRY_MS);
    }
    return this.request(coordinator, endTxn, 5, { transactionalId, producerId, producerEpoch, committed });
  }

  #coordinatorOf(transactionalId: string): readonly [string, number] {
    const { length } = this.coordinator.topics.get(TRANSACTIONS_TOPIC)?.partitions ?? [];
    return [TRANSACTIONS_TOPIC, coordinatorPartition(transactionalId, length)];
  }

  /** Repeats `act` on the leader's thread until it succeeds. */
  async #atLeader<T>(
    topic: string,
    partition: number,
    act: (broker: Broker, replica: Replica, done: (error: ErrorCode, result: T) => void) => unknown,
  ): Promise<T> {
    for (; ; await this.pause(RETRY_MS)) {
      const replica = this.leaderOf(topic, partition);
      const thread = replica && this.world.threads.get(replica.brokerId);
      if (replica === undefined || thread === undefined) continue;
      const [error, result] = await new Promise<readonly [ErrorCode, T?]>((resolve) => {
        this.#clock.schedule(TIMEOUT_MS, () => resolve(['REQUEST_TIMED_OUT']));
        thread.strand.run(() => act(thread.broker as Broker, replica, (...outcome) => resolve(outcome)));
      });
      if (error === 'NONE') return result as T;
      if (FATAL.includes(error)) throw new Fenced(error);
    }
  }
}
