import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import { TRANSACTIONS_TOPIC } from '../../engine/core/coordinator-partition.ts';
import type { Replica } from '../../engine/core/replication/replica.ts';
import { listTransactions } from '../protocol/transactions.ts';
import { writeMarkers } from './marker-writer.ts';

const CHECK_INTERVAL_MS = 500;
const REQUEST_TIMEOUT_MS = 1_000;
/**
 * The maximum number of producer ids per check, which keeps the request within its limits. The rest wait for a later
 * check.
 */
const MAX_PRODUCER_IDS = 1_000;
const UNFINISHED_STATES = ['Ongoing', 'PrepareCommit', 'PrepareAbort'];

type Broker = Pick<BrokerServices, 'clock' | 'metadata' | 'peerMessages' | 'heldReplicas'>;

/** A transaction that was already open in a partition's log when this broker became the leader. */
interface Inherited {
  readonly replica: Replica;
  readonly leaderEpoch: number;
  readonly producerId: number;
  readonly firstOffset: number;
}

/**
 * Aborts hanging transactions, which would block `read_committed` consumers forever. A transaction hangs if it is open
 * in a partition, but no coordinator will ever end it. That happens in a power failure, if the partition loses the
 * transaction's marker or the coordinator loses the record of its start.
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
   * Asks the coordinators for their unfinished transactions, and aborts each inherited transaction that is not listed
   * but still open. A healthy transaction is always listed while it is open: its coordinator stores it before its first
   * record is written, and completes it only after all its markers are written.
   */
  async #check(inherited: readonly Inherited[]): Promise<void> {
    const unfinished = await this.#unfinishedOf(inherited.map(({ producerId }) => producerId));
    if (unfinished === undefined) return;
    for (const transaction of inherited)
      if (!unfinished.has(transaction.producerId)) this.#abort(transaction);
  }

  /**
   * Returns the ids of the producers that have an unfinished transaction, or undefined if any coordinator fails to
   * respond.
   */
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
