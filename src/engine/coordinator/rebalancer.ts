import { closingError, TidemarkError } from '../common/errors.ts';
import type { Rebalance } from '../common/status-types.ts';
import type { BalancedBroker } from '../core/balance/broker-loads.ts';
import { describeRebalance, rebalanceInProgress } from '../core/balance/plan.ts';
import { isReassigning } from '../core/metadata/decide-reassignment.ts';
import type { RebalanceRequest } from '../shared/admin-requests.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { CoordinatorContext } from './context.ts';
import type { PartitionChanges } from './partition-changes.ts';
import type { Reassignments } from './reassignments.ts';

/**
 * How long to wait for a broker to report the sizes of its replicas. After that, the plan uses the sizes that other
 * brokers report for the same partitions.
 */
const SIZES_TIMEOUT_MS = 2_000;

interface RebalancerDeps extends Pick<CoordinatorContext, 'metadata' | 'brokers' | 'availability' | 'loads'> {
  readonly changes: PartitionChanges;
  readonly reassignments: Reassignments;
}

/** Spreads partitions evenly over the brokers. */
export class Rebalancer {
  readonly #deps: RebalancerDeps;
  #isPlanning = false;

  constructor(deps: RebalancerDeps) {
    this.#deps = deps;
  }

  /** Resolves when the moves have started. They are ordinary reassignments. */
  async rebalance(request: Omit<RebalanceRequest, 'type'>): Promise<Rebalance> {
    const { metadata, reassignments, changes } = this.#deps;
    const moving = metadata.image.partitions().find(isReassigning);
    if (this.#isPlanning || moving !== undefined) throw rebalanceInProgress(moving);
    this.#isPlanning = true;
    try {
      const plan = await this.#plan(request.brokers);
      if (request.dryRun) return plan;
      const targets = plan.moves.map(({ topic, partition, after }) => ({
        topic,
        partition,
        replicas: after,
      }));
      if (targets.length > 0) await reassignments.reassign(targets, request.throttle, request.timeoutMs);
      // If a move only reorders a partition's replicas, its new preferred leader can take over immediately.
      await changes.submit({ type: 'balance-leaders' }, request.timeoutMs);
      return plan;
    } finally {
      this.#isPlanning = false;
    }
  }

  /** Measures the load, and plans the moves. `chosen` lists the brokers that should hold replicas (default: all). */
  async #plan(chosen: readonly number[] | undefined): Promise<Rebalance> {
    for (const id of chosen ?? []) this.#requireRunning(id);
    const { loads } = this.#deps;
    await loads.measure(SIZES_TIMEOUT_MS);
    if (this.#deps.changes.isClosing) throw closingError();
    const partitions = this.#deps.metadata.image
      .partitions()
      .map(({ id, topic, partition, replicas, leader }) => ({
        topic,
        partition,
        replicas,
        leader,
        ...loads.ofPartition(id),
      }));
    const brokers = this.#deps.brokers.all.map(({ handle }) => this.#describe(handle, chosen));
    return describeRebalance(brokers, partitions, chosen);
  }

  #describe(handle: BrokerHandle, chosen: readonly number[] | undefined): BalancedBroker {
    const { id } = handle;
    const { metadata, brokers } = this.#deps;
    const role = this.#roleOf(handle, chosen);
    return { id, rack: metadata.image.broker(id)?.rack ?? null, role, ...brokers.diskSpaceOf(id) };
  }

  /** A broker gives up its replicas if it was not chosen, is being removed, or its disk has failed. */
  #roleOf({ id, state }: BrokerHandle, chosen: readonly number[] | undefined): BalancedBroker['role'] {
    const { availability } = this.#deps;
    const isChosen = chosen === undefined || chosen.includes(id);
    if (!isChosen || this.#deps.reassignments.isDraining(id) || state === 'offline') return 'draining';
    return availability.isLive(id) ? 'active' : 'down';
  }

  #requireRunning(id: number): void {
    const { state } = this.#deps.brokers.get(id).handle;
    if (this.#deps.availability.isLive(id)) return;
    throw new TidemarkError(
      'INVALID_REPLICA_ASSIGNMENT',
      `Broker ${id} cannot take replicas, because it is ${state}. Start it first, or leave it out.`,
    );
  }
}
