import type { BrokerLoad } from '../../common/status-types.ts';

export interface BalancedBroker {
  readonly id: number;
  readonly rack: string | null;
  /**
   * 'active': gains and loses replicas. 'draining': loses all of them, because its disk has failed or the
   * caller asked for it. 'down': keeps the ones it has.
   */
  readonly role: 'active' | 'draining' | 'down';
  /** Brokers with the same value share one disk and its free space. */
  readonly disk: string;
  readonly freeBytes: number;
}

export interface BalancedPartition {
  readonly topic: string;
  readonly partition: number;
  /** The preferred leader comes first. */
  readonly replicas: readonly number[];
  /** -1 if there is none. Such a partition cannot be copied, and stays where it is. */
  readonly leader: number;
  readonly bytes: number;
}

/**
 * Limits for the ratio between the most and the least loaded broker. A plan starts above the first, and
 * continues down to the second so that the next one is not needed soon.
 */
export const MAX_IMBALANCE = 1.2;
export const TARGET_IMBALANCE = 1.1;

/** Whether no number exceeds `limit` times another. `tolerance` is the unavoidable difference. */
export function isBalanced(numbers: readonly number[], limit: number, tolerance: number): boolean {
  const min = Math.min(...numbers);
  const max = Math.max(...numbers);
  return max <= min * limit || max - min <= tolerance;
}

/** Sorted by broker id. */
export function loadsOf(
  brokers: readonly Pick<BalancedBroker, 'id'>[],
  partitions: readonly Pick<BalancedPartition, 'replicas' | 'leader' | 'bytes'>[],
): BrokerLoad[] {
  const loads = new Map(brokers.map(({ id }) => [id, { broker: id, leaders: 0, replicas: 0, bytes: 0 }]));
  for (const { replicas, leader, bytes } of partitions) {
    for (const id of replicas) {
      const load = loads.get(id);
      if (load === undefined) continue;
      load.replicas += 1;
      load.bytes += bytes;
      if (id === leader) load.leaders += 1;
    }
  }
  return [...loads.values()].sort((one, other) => one.broker - other.broker);
}
