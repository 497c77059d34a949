import type { BrokerLoad } from '../../common/status-types.ts';

/** A broker as the plan of a rebalance sees it. */
export interface BalancedBroker {
  readonly id: number;
  readonly rack: string | null;
  /**
   * 'shares': takes and gives replicas. 'empties': gives all away, because its disk has failed, or because
   * the caller wants that. 'rests': it is down, and keeps those that it has.
   */
  readonly part: 'shares' | 'empties' | 'rests';
  /** Brokers with the same name here share one disk, and its free bytes. */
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
 * How far apart brokers may be: the most loaded has at most this many times what the least loaded has. A plan
 * begins beyond the first number, and then goes on to the second, so that the next one is not needed soon.
 */
export const EVEN_ENOUGH = 1.2;
export const EVEN_AGAIN = 1.1;

/**
 * Whether no number is more than `limit` times another one. `grain` is the difference that cannot be avoided.
 */
export function areEven(numbers: readonly number[], limit: number, grain: number): boolean {
  const least = Math.min(...numbers);
  const most = Math.max(...numbers);
  return most <= least * limit || most - least <= grain;
}

/** Returns what each broker has, sorted by broker id. */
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
