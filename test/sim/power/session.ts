import type { Broker } from '../../../src/engine/broker/broker.ts';
import { type ErrorCode, responseError } from '../../../src/engine/common/errors.ts';
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import { BatchAttribute } from '../../../src/engine/log/batch/record-batch.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../../../src/rpc/protocol/schema/types.ts';
import type { ProducerIdentity } from '../../../src/transactions/core/transaction.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { OLD_DATE_MS } from '../../tools/date.ts';
import { requestOverTcp, serverOf } from '../cluster/tcp-request.ts';
import type { World } from '../cluster/world.ts';

const TIMEOUT_MS = 1_200;
const RETRY_MS = 20;
/** No retry helps after these errors. */
const FATAL: readonly ErrorCode[] = [
  'INVALID_PRODUCER_EPOCH',
  'INVALID_PRODUCER_ID_MAPPING',
  'INVALID_TXN_STATE',
  'PRODUCER_FENCED',
  'TRANSACTION_ABORTABLE',
];

export class Fenced extends Error {}

export type Partition = readonly [topic: string, partition: number];

/** The transaction that a record belongs to. */
interface RecordOwner {
  readonly transactionalId: string;
  readonly producer: ProducerIdentity;
  /** Whether the leader adds the partition to the transaction. */
  readonly shouldAdd: boolean;
}

/** A client that calls the leaders directly. Its calls never return after a power failure. */
export class Session {
  readonly world: World;
  readonly coordinator: Coordinator;
  readonly #clock: Clock;
  readonly #isOverTcp: boolean;

  constructor(world: World, coordinator: Coordinator, isOverTcp = false) {
    this.world = world;
    this.coordinator = coordinator;
    this.#clock = world.main?.clock as Clock;
    this.#isOverTcp = isOverTcp;
  }

  /** Returns a session that the brokers see as a client over TCP. */
  overTcp(): Session {
    return new Session(this.world, this.coordinator, true);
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
  append(topic: string, partition: number, key: string, value: string, owner?: RecordOwner): Promise<number> {
    const record = { key: Buffer.from(key), value: Buffer.from(value), timestamp: OLD_DATE_MS };
    const batch = encodeBatch([record], {
      capacityBytes: 8_192,
      ...(owner && {
        producer: [owner.producer.producerId, owner.producer.producerEpoch, -1],
        attributes: BatchAttribute.TRANSACTIONAL,
      }),
    });
    return this.#atLeader(topic, partition, async (broker, replica, done) => {
      // Like the handler of Produce, the leader asks the coordinator before it accepts a transactional record.
      if (owner !== undefined && this.#isOverTcp) {
        const { transactions } = await serverOf(broker);
        const topics = [{ topic, partitions: [partition] }];
        const error = await transactions.join(owner.transactionalId, owner.producer, topics, owner.shouldAdd);
        if (error !== 'NONE') return done(error, -1);
      }
      const { leo } = replica.log;
      broker.appendOwn(replica, batch, (error) => done(error, leo));
    });
  }

  request<Q extends Fields, A extends Fields>(
    [topic, partition]: Partition,
    api: Api<Q, A>,
    version: number,
    request: Partially<Message<Q>>,
    errorOf = (response: Message<A>): number => (response as { errorCode: number }).errorCode,
  ): Promise<Message<A>> {
    return this.#atLeader(topic, partition, async (broker, { id }, done) => {
      const options = { version, timeoutMs: TIMEOUT_MS, coordinatorPartition: id };
      const response = this.#isOverTcp
        ? await requestOverTcp(broker, api, version, request)
        : await broker.peerMessages.request(broker.id, api, request, options);
      if (response !== undefined) done(responseError(errorOf(response)), response);
    });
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
