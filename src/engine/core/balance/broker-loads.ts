import type { BrokerLoad } from '../../common/status-types.ts';
import type { MetadataImage } from '../metadata/image.ts';

export type MeasuredLoad = Pick<BrokerLoad, 'bytes' | 'bytesPerSecond'>;

export const NO_LOAD: MeasuredLoad = { bytes: 0, bytesPerSecond: 0 };

export interface BalancedBroker {
  readonly id: number;
  readonly rack: string | null;
  /**
   * What a rebalance may do with the broker's replicas:
   * - 'active': the broker can gain and lose replicas.
   * - 'draining': all its replicas move away, because its disk has failed or the caller asked to drain it.
   * - 'down': its replicas stay where they are.
   */
  readonly role: 'active' | 'draining' | 'down';
  /** Brokers with the same value share one disk and its free space. */
  readonly disk: string;
  readonly freeBytes: number;
}

export interface PartitionLoad {
  readonly bytes: number;
  /** The bytes per second that producers write and consumers read. Apache Kafka does not report them. */
  readonly traffic?: { readonly written: number; readonly read: number };
}

export interface BalancedPartition extends PartitionLoad {
  readonly topic: string;
  readonly partition: number;
  /** The preferred leader comes first. */
  readonly replicas: readonly number[];
  /** The leader's broker id, or -1. A partition without a leader cannot be copied, so a rebalance does not move it. */
  readonly leader: number;
}

/**
 * Limits for the ratio of the highest broker load to the lowest. Balancing starts when the ratio exceeds MAX_IMBALANCE.
 * It then continues down to TARGET_IMBALANCE, so that another rebalance is not needed soon.
 */
export const MAX_IMBALANCE = 1.2;
export const TARGET_IMBALANCE = 1.1;
/** Brokers count as balanced if their traffic (in bytes per second) and stored bytes differ by at most this much. */
export const TRAFFIC_TOLERANCE = 100 * 1024;
const BYTES_TOLERANCE = 4 * 1024 * 1024;

/** Whether the largest number is at most `limit` times the smallest, or exceeds it by at most `tolerance`. */
export function isBalanced(numbers: readonly number[], limit: number, tolerance: number): boolean {
  const min = Math.min(...numbers);
  const max = Math.max(...numbers);
  return max <= min * limit || max - min <= tolerance;
}

type LoadedPartition = Omit<BalancedPartition, 'topic' | 'partition'>;

/**
 * Returns the bytes per second that the partition's leader sends to followers and consumers. Incoming bytes are left
 * out, because a replica receives them whether it leads or not.
 */
export function leaderTraffic({ traffic, replicas }: LoadedPartition): number {
  return traffic === undefined ? 0 : traffic.written * (replicas.length - 1) + traffic.read;
}

/** Adds up the load of each broker from its replicas. The result is sorted by broker id. */
export function loadsOf(
  brokers: readonly Pick<BalancedBroker, 'id'>[],
  partitions: readonly LoadedPartition[],
): BrokerLoad[] {
  const loads = new Map(
    brokers.map(({ id }) => [id, { broker: id, leaders: 0, replicas: 0, bytes: 0, bytesPerSecond: 0 }]),
  );
  for (const partition of partitions) {
    for (const id of partition.replicas) {
      const load = loads.get(id);
      if (load === undefined) continue;
      load.replicas += 1;
      load.bytes += partition.bytes;
      load.bytesPerSecond += partition.traffic?.written ?? 0;
      if (id !== partition.leader) continue;
      load.leaders += 1;
      load.bytesPerSecond += leaderTraffic(partition);
    }
  }
  return [...loads.values()].sort((one, other) => one.broker - other.broker);
}

/** Combines a broker's current numbers of leaders and replicas with its last measured bytes and traffic. */
export function currentLoad(
  { fields }: MetadataImage,
  broker: number,
  { bytes, bytesPerSecond }: MeasuredLoad,
): BrokerLoad {
  const [leaders, replicas] = [fields.led, fields.held].map((ids) => ids.get(broker)?.size ?? 0);
  return { broker, leaders, replicas, bytes, bytesPerSecond };
}

/**
 * Reduces each broker's load to one number, where 1 is the load of an average replica. Returns undefined if bytes and
 * traffic are already balanced.
 *
 * The number also reflects how many partitions the broker has. New partitions are empty, so if only bytes and traffic
 * counted, they would all go to the same broker.
 */
export function weighLoads(loads: readonly BrokerLoad[]): Map<number, number> | undefined {
  const uneven = [
    { values: loads.map(({ bytes }) => bytes), tolerance: BYTES_TOLERANCE },
    { values: loads.map(({ bytesPerSecond }) => bytesPerSecond), tolerance: TRAFFIC_TOLERANCE },
  ].filter(({ values, tolerance }) => !isBalanced(values, MAX_IMBALANCE, tolerance));
  if (uneven.length === 0) return undefined;
  const counts = loads.map(({ leaders, replicas }) => leaders + replicas);
  const measures = [counts, ...uneven.map(({ values }) => values)];
  const totals = measures.map((values) => sum(values) || 1);
  const scale = (sum(loads.map(({ replicas }) => replicas)) || 1) / measures.length;
  return new Map(
    loads.map(({ broker }, n) => [broker, scale * sum(measures.map((values, m) => values[n] / totals[m]))]),
  );
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, each) => total + each, 0);
}
