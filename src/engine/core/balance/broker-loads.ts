import type { BrokerLoad } from '../../common/status-types.ts';
import type { MetadataImage } from '../metadata/image.ts';

export type MeasuredLoad = Pick<BrokerLoad, 'bytes' | 'bytesPerSecond'>;

export const NO_LOAD: MeasuredLoad = { bytes: 0, bytesPerSecond: 0 };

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
  /** -1 if there is none. Such a partition cannot be copied, and stays where it is. */
  readonly leader: number;
}

/**
 * Limits for the ratio between the most and the least loaded broker. A plan starts above the first, and
 * continues down to the second so that the next one is not needed soon.
 */
export const MAX_IMBALANCE = 1.2;
export const TARGET_IMBALANCE = 1.1;
/** Smaller differences between brokers do not matter: in bytes per second, and in stored bytes. */
export const TRAFFIC_TOLERANCE = 100 * 1024;
const BYTES_TOLERANCE = 4 * 1024 * 1024;

/** Whether no number exceeds `limit` times another. `tolerance` is the unavoidable difference. */
export function isBalanced(numbers: readonly number[], limit: number, tolerance: number): boolean {
  const min = Math.min(...numbers);
  const max = Math.max(...numbers);
  return max <= min * limit || max - min <= tolerance;
}

type LoadedPartition = Omit<BalancedPartition, 'topic' | 'partition'>;

/**
 * The bytes per second that a leader sends to followers and consumers. Incoming bytes are the same for all
 * replicas.
 */
export function leaderTraffic({ traffic, replicas }: LoadedPartition): number {
  return traffic === undefined ? 0 : traffic.written * (replicas.length - 1) + traffic.read;
}

/** Sorted by broker id. */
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

/** A broker's share of the partitions as it is now, and its bytes and traffic as last measured. */
export function currentLoad(
  { fields }: MetadataImage,
  broker: number,
  { bytes, bytesPerSecond }: MeasuredLoad,
): BrokerLoad {
  const [leaders, replicas] = [fields.led, fields.held].map((ids) => ids.get(broker)?.size ?? 0);
  return { broker, leaders, replicas, bytes, bytesPerSecond };
}

/**
 * Maps each broker to its load, as a number of average replicas. Undefined if bytes and traffic are balanced.
 * The number of partitions counts too: new ones are empty, and would otherwise all go to the same broker.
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
