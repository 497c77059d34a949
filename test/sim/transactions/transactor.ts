import { type ErrorCode, responseError, type TidemarkError } from '../../../src/engine/common/errors.ts';
import {
  coordinatorPartition,
  OFFSETS_TOPIC,
  TRANSACTIONS_TOPIC,
} from '../../../src/engine/core/coordinator-partition.ts';
import { BatchAttribute } from '../../../src/engine/log/batch/record-batch.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import { offsetFetch } from '../../../src/groups/protocol/groups.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../../../src/rpc/protocol/schema/types.ts';
import type { ProducerIdentity } from '../../../src/transactions/core/transaction.ts';
import {
  addPartitionsToTxn,
  endTxn,
  initProducerId,
  txnOffsetCommit,
} from '../../../src/transactions/protocol/transactions.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { OLD_DATE_MS } from '../../tools/date.ts';
import { REQUEST_TIMEOUT_MS, RETRIED, type SimClient } from '../cluster/sim-client.ts';
import type { KnownTransaction, Ledger } from './ledger.ts';

/** The topic to which the transactions write. */
export const OUTPUT = 'out';
export const OUTPUT_PARTITIONS = 3;
/** Whose offsets the transactions commit. */
const INPUT = 'in';
const TRANSACTION_TIMEOUT_MS = 1_500;
const RETRY_MS = [2, 60] as const;
const PAUSE_MS = [0, 50] as const;

const TRANSIENT: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  ...RETRIED,
  'CONCURRENT_TRANSACTIONS',
  'COORDINATOR_LOAD_IN_PROGRESS',
  'COORDINATOR_NOT_AVAILABLE',
  'NOT_COORDINATOR',
  'UNSTABLE_OFFSET_COMMIT',
]);
/** Another producer has the id now, or the transaction took too long. */
const FENCED: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'INVALID_PRODUCER_EPOCH',
  'INVALID_PRODUCER_ID_MAPPING',
  'PRODUCER_FENCED',
]);

class Fenced extends Error {}

/** Writes transactions one after the other. Others may use the same transactional id, and fence this one. */
export class Transactor {
  readonly #client: SimClient;
  readonly #ledger: Ledger;
  readonly id: string;
  #identity: ProducerIdentity | undefined;
  #producers = 0;
  #producer = '';
  #count = 0;
  #isEnding = false;
  hasEnded = false;

  constructor(client: SimClient, ledger: Ledger, transactionalId: string) {
    this.#client = client;
    this.#ledger = ledger;
    this.id = transactionalId;
    void this.#run();
  }

  /** Finishes what is under way. */
  end(): void {
    this.#isEnding = true;
  }

  /** What the group of this transactional id has committed. */
  async committedOffset(): Promise<number> {
    const groups = [{ groupId: this.id, topics: [{ name: INPUT, partitionIndexes: [0] }] }];
    const response = await this.#request(
      OFFSETS_TOPIC,
      offsetFetch,
      9,
      { groups, requireStable: true },
      (response) => {
        const [group] = response.groups;
        return group.errorCode || (group.topics[0]?.partitions[0]?.errorCode ?? 0);
      },
    );
    return response.groups[0].topics[0].partitions[0].committedOffset;
  }

  async #run(): Promise<void> {
    const { dice, strand } = this.#client;
    while (!this.#isEnding) {
      try {
        this.#identity ??= await this.#initialize();
        await this.#transaction();
      } catch (error) {
        if (!(error instanceof Fenced)) throw error;
        this.#ledger.fenced++;
        this.#identity = undefined;
      }
      await pause(strand.clock, dice.percent(10) ? dice.below(1_000) : dice.between(...PAUSE_MS));
    }
    this.hasEnded = true;
  }

  async #initialize(): Promise<ProducerIdentity> {
    this.#producer = `${this.#client.name}.${++this.#producers}`;
    const request = { transactionalId: this.id, transactionTimeoutMs: TRANSACTION_TIMEOUT_MS };
    const { producerId, producerEpoch } = await this.#request(TRANSACTIONS_TOPIC, initProducerId, 5, request);
    this.#ledger.initialized(this.id, this.#producer, producerId, producerEpoch);
    return { producerId, producerEpoch };
  }

  async #transaction(): Promise<void> {
    const { dice, strand } = this.#client;
    const name = `${this.#producer}-${++this.#count}`;
    const transaction = this.#ledger.begin(name, this.id);
    const sequences = Array.from({ length: OUTPUT_PARTITIONS }, () => 0);
    for (let batches = 1 + dice.below(5); batches > 0; batches--) {
      const partition = dice.below(OUTPUT_PARTITIONS);
      if (sequences[partition] === 0) await this.#add(partition);
      await this.#write(transaction, partition, sequences[partition]++);
      if (dice.percent(20)) await pause(strand.clock, dice.between(...PAUSE_MS));
    }
    if (dice.percent(50)) await this.#commitOffset(transaction);
    // It forgets the transaction, and the coordinator has to end it.
    if (dice.percent(3)) {
      await pause(strand.clock, dice.below(2 * TRANSACTION_TIMEOUT_MS));
      if (dice.percent(50)) throw new Fenced();
    }
    await this.#finish(transaction, dice.percent(80));
  }

  async #add(partition: number): Promise<void> {
    const { producerId, producerEpoch } = this.#present;
    const request = {
      v3AndBelowTransactionalId: this.id,
      v3AndBelowProducerId: producerId,
      v3AndBelowProducerEpoch: producerEpoch,
      v3AndBelowTopics: [{ name: OUTPUT, partitions: [partition] }],
    };
    await this.#request(
      TRANSACTIONS_TOPIC,
      addPartitionsToTxn,
      3,
      request,
      ({ resultsByTopicV3AndBelow: [topic] }) => topic.resultsByPartition[0].partitionErrorCode,
    );
  }

  async #write(transaction: KnownTransaction, partition: number, sequence: number): Promise<void> {
    const { producerId, producerEpoch } = this.#present;
    const id = `${transaction.name}/${partition}.${sequence}`;
    const bytes = encodeBatch([{ value: Buffer.from(id), timestamp: OLD_DATE_MS }], {
      producer: [producerId, producerEpoch, sequence],
      attributes: BatchAttribute.TRANSACTIONAL,
    });
    await this.#retry(async () => {
      const info = this.#client.partitions(OUTPUT)[partition];
      const link = info && this.#client.link(info.leader);
      if (info === undefined || link === undefined) return 'LEADER_NOT_AVAILABLE';
      const { id: partitionId, epoch } = info;
      return new Promise<ErrorCode>((resolve) =>
        link.produce({
          ...{ partitionId, epoch, acks: -1, timeoutMs: REQUEST_TIMEOUT_MS, bytes },
          sent: () => undefined,
          settle: () => resolve('NONE'),
          fail: ({ code }) => resolve(code),
        }),
      );
    });
    transaction.records.set(partition, [...(transaction.records.get(partition) ?? []), id]);
  }

  async #commitOffset(transaction: KnownTransaction): Promise<void> {
    const offset = Math.round(this.#client.world.nowMs * 1_000);
    const partitions = [{ partitionIndex: 0, committedOffset: offset }];
    const request = { transactionalId: this.id, groupId: this.id, ...this.#present };
    await this.#request(
      OFFSETS_TOPIC,
      txnOffsetCommit,
      5,
      { ...request, topics: [{ name: INPUT, partitions }] },
      ({ topics: [topic] }) => topic.partitions[0].errorCode,
    );
    transaction.offset = offset;
  }

  async #finish(transaction: KnownTransaction, committed: boolean): Promise<void> {
    const isPresent = this.#ledger.isPresent(this.id, this.#producer);
    if (committed) transaction.outcome = 'maybe';
    const request = { transactionalId: this.id, ...this.#present, committed };
    const { producerId, producerEpoch } = await this.#request(TRANSACTIONS_TOPIC, endTxn, 5, request);
    if (committed) transaction.outcome = 'committed';
    if (committed && !isPresent)
      this.#ledger.violate('A producer that was replaced commits nothing', transaction.name);
    this.#identity = { producerId, producerEpoch };
  }

  get #present(): ProducerIdentity {
    return this.#identity as ProducerIdentity;
  }

  /** Asks the coordinator of this transactional id, or of the group with the same name, until it says yes. */
  async #request<Q extends Fields, A extends Fields>(
    topic: string,
    api: Api<Q, A>,
    version: number,
    request: Partially<Message<Q>>,
    errorOf = (response: Message<A>): number => (response as { errorCode: number }).errorCode,
  ): Promise<Message<A>> {
    let response: Message<A> | undefined;
    // The coordinator rejects a commit this way after it has aborted the transaction on timeout.
    const rejection = 'committed' in request && request.committed === true ? 'INVALID_TXN_STATE' : undefined;
    await this.#retry(async () => {
      const partitions = this.#client.partitions(topic);
      const info = partitions[coordinatorPartition(this.id, partitions.length)];
      const link = info && this.#client.link(info.leader);
      if (info === undefined || link === undefined) return 'COORDINATOR_NOT_AVAILABLE';
      try {
        const options = { timeoutMs: 2 * REQUEST_TIMEOUT_MS, version };
        response = await link.request(api, request, options, info.id);
      } catch (error) {
        return (error as TidemarkError).code;
      }
      return responseError(errorOf(response));
    }, rejection);
    return response as Message<A>;
  }

  /** `rejection` is a further error that ends the producer's epoch. */
  async #retry(attempt: () => Promise<ErrorCode>, rejection?: ErrorCode): Promise<void> {
    const { dice, strand, world, name } = this.#client;
    for (;;) {
      const error = await attempt();
      world.scheduler.mix(error.length + 17);
      if (error === 'NONE') return;
      if (FENCED.has(error) || error === rejection) throw new Fenced(error);
      if (!TRANSIENT.has(error))
        this.#ledger.violate('A producer gets only errors that it can expect', `${name}: ${error}`);
      await pause(strand.clock, dice.between(...RETRY_MS));
    }
  }
}
