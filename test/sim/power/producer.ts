// The requests of a transactional producer, as different clients send them.
import { OFFSETS_TOPIC, TRANSACTIONS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import type { ProducerIdentity } from '../../../src/transactions/core/transaction.ts';
import {
  addOffsetsToTxn,
  addPartitionsToTxn,
  endTxn,
  initProducerId,
  txnOffsetCommit,
} from '../../../src/transactions/protocol/transactions.ts';
import type { Partition, Session } from './session.ts';

export const OUTPUT = 'out';
/** The cluster must have one partition in each internal topic. */
export const COORDINATOR: Partition = [TRANSACTIONS_TOPIC, 0];
const OFFSETS: Partition = [OFFSETS_TOPIC, 0];
/** The partitions that transactions write to. */
export const TARGETS: readonly Partition[] = [[OUTPUT, 0], [OUTPUT, 1], OFFSETS];
const VALUE = 'x'.repeat(300);

export interface ProducerKind {
  readonly transactionalId: string;
  readonly isOverTcp: boolean;
  /** Whether all its transactions have the same epoch, as before KIP-890. */
  readonly keepsEpoch: boolean;
  /** Whether it adds its partitions itself. Otherwise their leaders add them. */
  readonly addsPartitions: boolean;
}

export const KINDS = {
  inProcess: { transactionalId: 'in-process', isOverTcp: false, keepsEpoch: false, addsPartitions: true },
  tidemark: { transactionalId: 'tidemark', isOverTcp: true, keepsEpoch: false, addsPartitions: true },
  kafkaJs: { transactionalId: 'kafkajs', isOverTcp: true, keepsEpoch: true, addsPartitions: true },
  java: { transactionalId: 'java', isOverTcp: true, keepsEpoch: false, addsPartitions: false },
} as const satisfies Record<string, ProducerKind>;

/** Has no state, so that a producer can go on with its identity in another session. */
export class ProducerRequests {
  readonly #session: Session;
  readonly #kind: ProducerKind;

  constructor(session: Session, kind: ProducerKind) {
    this.#session = kind.isOverTcp ? session.overTcp() : session;
    this.#kind = kind;
  }

  async init(transactionTimeoutMs: number): Promise<ProducerIdentity> {
    const request = { transactionalId: this.#kind.transactionalId, transactionTimeoutMs };
    return identityOf(await this.#session.request(COORDINATOR, initProducerId, 5, request));
  }

  /** Adds a partition to the transaction, and writes a record with this key, or an offset of the group `key`. */
  write(producer: ProducerIdentity, target: Partition, key: string): Promise<void> {
    return target === OFFSETS ? this.#commitOffset(producer, key) : this.#send(producer, target, key);
  }

  /** Resolves to the identity for the next transaction. */
  async end(producer: ProducerIdentity, committed: boolean): Promise<ProducerIdentity> {
    const { transactionalId, keepsEpoch } = this.#kind;
    const request = { transactionalId, ...producer, committed };
    const response = await this.#session.request(COORDINATOR, endTxn, keepsEpoch ? 3 : 5, request);
    return keepsEpoch ? producer : identityOf(response);
  }

  async #send(producer: ProducerIdentity, [topic, partition]: Partition, key: string): Promise<void> {
    const { transactionalId, addsPartitions } = this.#kind;
    const request = {
      v3AndBelowTransactionalId: transactionalId,
      v3AndBelowProducerId: producer.producerId,
      v3AndBelowProducerEpoch: producer.producerEpoch,
      v3AndBelowTopics: [{ name: topic, partitions: [partition] }],
    };
    if (addsPartitions)
      await this.#session.request(
        COORDINATOR,
        addPartitionsToTxn,
        3,
        request,
        ({ resultsByTopicV3AndBelow: [result] }) => result.resultsByPartition[0].partitionErrorCode,
      );
    await this.#session.append(topic, partition, key, VALUE, {
      transactionalId,
      producer,
      shouldAdd: !addsPartitions,
    });
  }

  async #commitOffset(producer: ProducerIdentity, groupId: string): Promise<void> {
    const { transactionalId, addsPartitions } = this.#kind;
    const request = { transactionalId, groupId, ...producer };
    if (addsPartitions) await this.#session.request(COORDINATOR, addOffsetsToTxn, 3, request);
    await this.#session.request(
      OFFSETS,
      txnOffsetCommit,
      addsPartitions ? 3 : 5,
      { ...request, topics: [{ name: OUTPUT, partitions: [{ partitionIndex: 0, committedOffset: 0 }] }] },
      ({ topics: [result] }) => result.partitions[0].errorCode,
    );
  }
}

function identityOf({ producerId, producerEpoch }: ProducerIdentity): ProducerIdentity {
  return { producerId, producerEpoch };
}
