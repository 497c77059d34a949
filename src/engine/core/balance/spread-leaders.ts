// The last phase of planning a rebalance: choosing each partition's preferred leader among its planned replicas.
import {
  type BalancedBroker,
  type BalancedPartition,
  isBalanced,
  leaderTraffic,
  loadsOf,
  MAX_IMBALANCE,
  TARGET_IMBALANCE,
  TRAFFIC_TOLERANCE,
} from './broker-loads.ts';

/** spreadBusyLeaders() gives up after this many busy partitions for which it finds no useful exchange of leaders. */
const MAX_FAILED_EXCHANGES = 200;

/** A partition with the replicas that the plan has given it so far. */
export interface PlacedPartition {
  /** The partition as it was before the plan. */
  readonly source: BalancedPartition;
  /** The preferred leader comes first. */
  replicas: readonly number[];
}

/**
 * Spreads preferred leaders evenly by reordering replicas, which copies nothing. If an overloaded broker
 * shares no partition with an underloaded one, leaderships shift along a chain of brokers.
 */
export function spreadLeaders(partitions: readonly PlacedPartition[], brokers: readonly number[]): void {
  const led = new Map(brokers.map((id) => [id, new Set<PlacedPartition>()]));
  for (const partition of partitions) {
    const leader = partition.replicas.find((id) => led.has(id));
    if (leader !== undefined) assignLeader(partition, leader, led);
  }
  const counts = (): number[] => brokers.map((id) => led.get(id)?.size ?? 0);
  if (isBalanced(counts(), MAX_IMBALANCE, 1)) return;
  while (!isBalanced(counts(), TARGET_IMBALANCE, 1)) {
    const path = shortestPath(led);
    if (path === undefined) return;
    for (const { partition, from, to } of path) {
      led.get(from)?.delete(partition);
      assignLeader(partition, to, led);
    }
  }
}

interface LeaderStep {
  readonly partition: PlacedPartition;
  readonly from: number;
  readonly to: number;
}

function assignLeader(
  partition: PlacedPartition,
  leader: number,
  led: ReadonlyMap<number, Set<PlacedPartition>>,
): void {
  led.get(leader)?.add(partition);
  setPreferredLeader(partition, leader);
}

function setPreferredLeader(partition: PlacedPartition, leader: number): void {
  partition.replicas = [leader, ...partition.replicas.filter((id) => id !== leader)];
}

/**
 * Finds a chain of leader changes that takes one leadership from a broker with many, and gives one to a broker that
 * leads at least two partitions fewer. The chain is as short as possible.
 */
function shortestPath(led: ReadonlyMap<number, ReadonlySet<PlacedPartition>>): LeaderStep[] | undefined {
  const size = (id: number): number => led.get(id)?.size ?? 0;
  const sources = [...led.keys()].sort((one, other) => size(other) - size(one));
  for (const source of sources) {
    const reached = new Map<number, LeaderStep | undefined>([[source, undefined]]);
    // This is a breadth-first search: the loop also visits the brokers that it adds to the map.
    for (const from of reached.keys()) {
      if (size(from) <= size(source) - 2) return stepsTo(from, reached);
      for (const partition of led.get(from) ?? []) {
        for (const to of partition.replicas)
          if (led.has(to) && !reached.has(to)) reached.set(to, { partition, from, to });
      }
    }
  }
  return undefined;
}

/** Traces the search back from the broker `end` to its start, and returns the steps in that order. */
function stepsTo(end: number, reached: ReadonlyMap<number, LeaderStep | undefined>): LeaderStep[] {
  const steps: LeaderStep[] = [];
  for (let step = reached.get(end); step !== undefined; step = reached.get(step.from)) steps.push(step);
  return steps;
}

/**
 * Evens out the traffic by exchanging the leaders of a busy and a quiet partition. That copies nothing, and
 * each broker leads as many partitions as before.
 */
export function spreadBusyLeaders(
  partitions: readonly PlacedPartition[],
  brokers: readonly BalancedBroker[],
): void {
  const planned = partitions.map(({ source, replicas }) => ({ ...source, replicas, leader: replicas[0] }));
  const traffic = new Map(loadsOf(brokers, planned).map((load) => [load.broker, load.bytesPerSecond]));
  const trafficOf = (id: number): number => traffic.get(id) ?? 0;
  const sent = ({ source }: PlacedPartition): number => leaderTraffic(source);
  const quietFirst = partitions.toSorted((one, other) => sent(one) - sent(other));
  const tolerance = quietFirst.reduce((max, each) => Math.max(max, sent(each)), TRAFFIC_TOLERANCE);
  const isEven = (limit: number): boolean => isBalanced([...traffic.values()], limit, tolerance);
  if (isEven(MAX_IMBALANCE)) return;
  let failures = 0;
  for (const busy of quietFirst.toReversed()) {
    const [from, ...followers] = busy.replicas;
    const [to] = followers
      .filter((id) => traffic.has(id))
      .sort((one, other) => trafficOf(one) - trafficOf(other));
    if (to === undefined || trafficOf(to) >= trafficOf(from)) continue;
    // An exchange shifts traffic from broker `from` to broker `to`. It helps only if the shifted amount is less than
    // the current difference between the two brokers.
    const shiftWith = (other: PlacedPartition): number => sent(busy) - sent(other);
    const helping = quietFirst.filter(
      (other) =>
        other.replicas[0] === to &&
        other.replicas.includes(from) &&
        shiftWith(other) > 0 &&
        shiftWith(other) < trafficOf(from) - trafficOf(to),
    );
    if (helping.length === 0) {
      failures += 1;
      if (failures === MAX_FAILED_EXCHANGES) return;
      continue;
    }
    // Prefer a partition of the same topic, because that keeps the topic's leaders spread over the brokers. It must
    // shift at least half as much traffic as the quietest partition would.
    const [quietest] = helping;
    const quiet =
      helping.find(
        (other) => other.source.topic === busy.source.topic && shiftWith(other) >= shiftWith(quietest) / 2,
      ) ?? quietest;
    traffic.set(from, trafficOf(from) - shiftWith(quiet)).set(to, trafficOf(to) + shiftWith(quiet));
    setPreferredLeader(busy, to);
    setPreferredLeader(quiet, from);
    if (isEven(TARGET_IMBALANCE)) return;
  }
}
