import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import { TRANSACTIONS_TOPIC } from '../../engine/core/coordinator-partition.ts';
import type { Replica } from '../../engine/core/replication/replica.ts';
import { listTransactions } from '../protocol/transactions.ts';
import { writeMarkers } from './marker-writer.ts';

const CHECK_INTERVAL_MS = 500;
const REQUEST_TIMEOUT_MS = 1_000;
/** Producer ids per check. More could exceed the limits of a request, so the others wait for a later check. */
const MAX_PRODUCER_IDS = 1_000;
const UNFINISHED_STATES = ['Ongoing', 'PrepareCommit', 'PrepareAbort'];

type Broker = Pick<BrokerServices, 'clock' | 'metadata' | 'peerMessages' | 'heldReplicas'>;

/** An open transaction that a leader has inherited with its log. */
interface Inherited {
  readonly replica: Replica;
  readonly leaderEpoch: number;
  readonly producerId: number;
  readonly firstOffset: number;
}

/**
 * Aborts hanging transactions: those that are open in a partition, while no coordinator will ever end them. A power
 * loss leaves one if it takes the marker from the partition, or the transaction's start from the coordinator. It
 * would block `read_committed` consumers forever.
 */
export class HangingTransactions {
  readonly #broker: Broker;
  #nextCheckMs = 0;

  constructor(broker: Broker) {
    this.#broker = broker;
  }

  tick(): void {
    const { clock, heldReplicas } = this.#broker;
    if (clock.nowMs() < this.#nextCheckMs) return;
    const inherited: Inherited[] = [];
    for (const replica of heldReplicas) {
      if (!replica.isLeader || replica.state !== 'online') continue;
      for (const [producerId, firstOffset] of replica.log.producers.loadedTransactions ?? [])
        if (firstOffset < replica.leaderEpochStart)
          inherited.push({ replica, leaderEpoch: replica.info.epoch, producerId, firstOffset });
    }
    if (inherited.length === 0) return;
    this.#nextCheckMs = Number.POSITIVE_INFINITY;
    void this.#check(inherited.slice(0, MAX_PRODUCER_IDS)).finally(() => {
      this.#nextCheckMs = clock.nowMs() + CHECK_INTERVAL_MS;
    });
  }

  /**
   * Aborts the transactions that no coordinator lists, and that are still open afterwards. This is safe because
   * a coordinator stores a transaction before its first record is written, and completes it only after its
   * markers.
   */
  async #check(inherited: readonly Inherited[]): Promise<void> {
    const unfinished = await this.#unfinishedOf(inherited.map(({ producerId }) => producerId));
    if (unfinished === undefined) return;
    for (const transaction of inherited)
      if (!unfinished.has(transaction.producerId)) this.#abort(transaction);
  }

  /** Returns the producers that have an unfinished transaction, or undefined unless all coordinators respond. */
  async #unfinishedOf(producerIdFilters: number[]): Promise<ReadonlySet<number> | undefined> {
    const topic = await this.#broker
      .metadata()
      .then((metadata) => metadata.find(TRANSACTIONS_TOPIC))
      .catch(() => undefined);
    if (topic === undefined) return undefined;
    const request = { stateFilters: UNFINISHED_STATES, producerIdFilters, durationFilter: -1 };
    const unfinished = new Set<number>();
    for (const { id, leader } of topic.partitions) {
      const options = { version: 0, timeoutMs: REQUEST_TIMEOUT_MS, coordinatorPartition: id };
      const response = await this.#broker.peerMessages.request(leader, listTransactions, request, options);
      if (response?.errorCode !== 0) return undefined;
      for (const { producerId } of response.transactionStates) unfinished.add(producerId);
    }
    return unfinished;
  }

  #abort({ replica, leaderEpoch, producerId, firstOffset }: Inherited): void {
    const { producers } = replica.log;
    const isOpen = (): boolean =>
      replica.leadsIn(leaderEpoch) && producers.loadedTransactions?.get(producerId) === firstOffset;
    const state = isOpen() ? producers.get(producerId) : undefined;
    if (state === undefined) return;
    const topics = [{ topic: replica.info.topic, partitions: [replica.info.partition] }];
    const marker = { producerId, producerEpoch: state.epoch + 1, isCommit: false, version: 2, topics };
    void writeMarkers(this.#broker, marker, Math.max(state.coordinatorEpoch, 0), isOpen);
  }
}
